//! Closed runs are archived before retention removes them.

use super::world::{A, B, World, done, workflow};
use crate::ids::RunId;

fn closed_in_both() -> (World, RunId) {
    let mut world = World::new(2);
    world.enable_archival();
    let run = world.start(A, 0);
    world.terminate(A);
    world.deliver_all();
    world.tick(1);
    (world, run)
}

/// Completes a cluster's pending archival attempts, and returns their number.
fn complete_archival(world: &mut World, cluster: usize, is_archived: bool) -> usize {
    let attempts = std::mem::take(&mut world.clusters[cluster].archiving);
    for key in &attempts {
        world.clusters[cluster].shard.handle_archived(world.now, workflow().namespace, *key, is_archived);
    }
    world.run_outputs(cluster);
    attempts.len()
}

#[test]
fn the_active_cluster_archives_immediately_and_the_standby_a_minute_later() {
    let (mut world, _) = closed_in_both();
    assert_eq!((complete_archival(&mut world, A, true), complete_archival(&mut world, B, true)), (1, 0));
    world.restart(A);
    world.tick_far(61);
    assert_eq!((complete_archival(&mut world, A, true), complete_archival(&mut world, B, true)), (0, 1));
}

#[test]
fn retention_waits_for_a_failing_archive() {
    let (mut world, run) = closed_in_both();
    world = world.without_barriers();
    complete_archival(&mut world, A, false);
    world.tick_far(86_400 + 100);
    assert!(world.has(A, run));
    assert_eq!(world.clusters[A].shard.archival_backlog().map(|(_, runs, _)| runs).sum::<usize>(), 1);
    assert_eq!(complete_archival(&mut world, A, true), 1);
    world.tick_far(3600);
    assert!(!world.has(A, run));
}

#[test]
fn a_restart_retries_the_attempts_in_flight() {
    let (mut world, _) = closed_in_both();
    world.clusters[A].archiving.clear();
    world.restart(A);
    world.tick(1);
    assert_eq!(complete_archival(&mut world, A, true), 1);
}

#[test]
fn both_clusters_withdraw_a_close_that_has_lost() {
    let mut world = World::new(2);
    world.enable_archival();
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(B, "won");
    world.work(A, [done()].into());
    world.tick(1);
    assert_eq!(complete_archival(&mut world, A, true), 1);
    world.deliver_namespace(&[A]);
    world.deliver_all();
    world.tick_far(61);
    assert!(world.state(A, run).is_open());
    assert_eq!([A, B].map(|cluster| complete_archival(&mut world, cluster, true)), [1, 1]);
    world.deliver_all();
    world.assert_converged();
}
