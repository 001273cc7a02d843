//! The steps that make a plan smaller.

use simulations::{
    shrink::{drop_cluster, drop_namespace},
    swarm, written,
};

#[test]
fn removing_clusters_and_namespaces_leaves_a_valid_plan() {
    for seed in 0..100 {
        let mut plan = swarm::plan(seed);
        while plan.clusters() > 1 {
            let gone = seed as usize % plan.clusters();
            drop_cluster(&mut plan, gone);
            assert_eq!(written::read(&written::write(&plan)).as_ref(), Ok(&plan), "seed {seed}");
        }
        assert!(!plan.has_sync_replica, "seed {seed}: a single cluster has no synchronous replica");
        while plan.namespaces.len() > 1 {
            drop_namespace(&mut plan, 0);
            assert_eq!(written::read(&written::write(&plan)).as_ref(), Ok(&plan), "seed {seed}");
        }
    }
}
