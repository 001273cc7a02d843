//! A store is restored from a backup that is older than the retention period.
//!
//! No cluster waits for another here, as after an eviction. `erasure` tests the normal case.

use std::{format, string::String, vec::Vec};

use super::{
    recovery::resume_namespace,
    resync::{cut, exchange, reconnect, streaming_world},
    store::Store,
    world::{A, B, World},
};
use crate::{history::HistoryBatch, ids::RunId, namespace::Namespace, task::TaskKind};

const TWO_DAYS: u64 = 2 * 86_400;

/// Backs a cluster up while a run is open. Then the run closes, and is removed everywhere.
fn with_removed_run(cluster: usize, is_acknowledged: bool) -> (World, RunId, (Store, Namespace)) {
    let mut world = streaming_world(2).without_barriers();
    let run = world.start(A, 0);
    if is_acknowledged {
        exchange(&mut world);
        world.tick(5_000);
    }
    let backup = world.back_up(cluster);
    world.terminate(A);
    exchange(&mut world);
    world.tick_far(TWO_DAYS);
    exchange(&mut world);
    assert!(!world.has(A, run) && !world.has(B, run));
    (world, run, backup)
}

fn recover(world: &mut World, cluster: usize, backup: &(Store, Namespace)) {
    world.restore(cluster, backup);
    reconnect(world, cluster);
    resume_namespace(world, cluster, backup);
    for _ in 0..3 {
        exchange(world);
        world.tick(200);
    }
    assert!(!world.clusters[cluster].shard.is_recovering());
}

fn caveats(world: &World, cluster: usize) -> Vec<String> {
    let status = world.clusters[cluster].shard.namespace_status(world.namespace.id).expect("the shard is ready");
    status.caveats.iter().map(|caveat| format!("{:?} {}", caveat.kind(), caveat.cluster)).collect()
}

#[test]
fn a_run_that_was_removed_since_does_not_reopen() {
    for (cluster, is_acknowledged) in [(A, true), (A, false), (B, true)] {
        let (mut world, run, backup) = with_removed_run(cluster, is_acknowledged);
        recover(&mut world, cluster, &backup);
        assert!(!world.has(A, run) && !world.has(B, run), "{cluster} {is_acknowledged}");
    }
}

/// The shard sees only the latest namespace record, in which the cluster has already resumed the namespace.
#[test]
fn a_namespace_that_was_rejoined_since_is_recovered() {
    let mut world = streaming_world(2).without_barriers();
    let run = world.start(A, 0);
    exchange(&mut world);
    let members = world.namespace.clusters.clone();
    let set_members = |world: &mut World, count: usize| {
        world.namespace.clusters = members[..count].into();
        world.deliver_namespace(&[A, B]);
        exchange(world);
        world.tick(5_000);
    };
    set_members(&mut world, 1);
    let backup = world.back_up(B);
    set_members(&mut world, 2);
    world.terminate(A);
    exchange(&mut world);
    world.tick_far(TWO_DAYS);
    exchange(&mut world);
    let rejoined = world.back_up(B);
    world.restore(B, &backup);
    reconnect(&mut world, B);
    resume_namespace(&mut world, B, &rejoined);
    for _ in 0..3 {
        exchange(&mut world);
        world.tick(200);
    }
    assert!(!world.has(B, run) && !world.clusters[B].shard.is_recovering());
}

#[test]
fn a_run_that_the_peer_never_had_is_kept() {
    let mut world = streaming_world(2).without_barriers();
    cut(&mut world, B);
    let run = world.start(A, 0);
    let backup = world.back_up(A);
    world.tick_far(TWO_DAYS);
    recover(&mut world, A, &backup);
    assert!(world.has(A, run) && world.has(B, run));
}

/// `b` lacks the run because it lost it, and its last resync was from a backup of `a` that predates the run.
#[test]
fn a_peer_that_was_restored_since_proves_nothing() {
    let mut world = streaming_world(2).without_barriers();
    let (first_of_a, first_of_b) = (world.back_up(A), world.back_up(B));
    let run = world.start(A, 0);
    exchange(&mut world);
    world.tick(5_000);
    let backup = world.back_up(A);
    world.tick_far(TWO_DAYS);
    world.restore(A, &first_of_a);
    world.restore(B, &first_of_b);
    reconnect(&mut world, A);
    resume_namespace(&mut world, A, &first_of_a);
    exchange(&mut world);
    assert!(!world.has(B, run));
    recover(&mut world, A, &backup);
    assert!(world.has(A, run) && world.has(B, run));
}

#[test]
fn both_clusters_report_the_restore_also_after_a_restart() {
    let (mut world, _, backup) = with_removed_run(B, true);
    assert_eq!(caveats(&world, A), [""; 0]);
    recover(&mut world, B, &backup);
    for cluster in [A, B] {
        world.restart(cluster);
        assert_eq!(caveats(&world, cluster), ["Restored b"]);
    }
}

#[test]
fn the_history_of_a_removed_run_is_kept_for_the_report() {
    let (mut world, run, backup) = with_removed_run(A, false);
    recover(&mut world, A, &backup);
    let rows = world.clusters[A].store.tasks.values().filter(|row| row.run.run == run);
    let kept = rows.filter_map(|row| match row.kind.unwrapped() {
        TaskKind::ExpiredBranch(branch) => Some(HistoryBatch::from_bytes(branch.salvaged.clone()).unwrap()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(kept.map(|events| (events.first().0, events.last().0))), [(1, 2)]);
}
