//! A cluster loses its store, which is restored from an older backup.

use std::{format, string::String, vec::Vec};

use super::{
    resync::{count_reports, cut, exchange, reconnect, streaming_world},
    store::Store,
    world::{A, B, C, World, continue_as_new, done},
};
use crate::{
    ids::{RangeId, RunId},
    io::{Failure, Report},
    namespace::{Federation, Namespace, recovery::resume},
};

/// Resumes the namespace in a restored cluster that has consulted all its peers. Returns its namespace record.
pub(super) fn resume_namespace(world: &mut World, cluster: usize, backup: &(Store, Namespace)) -> Namespace {
    let store_incarnation = world.clusters[cluster].store.store_incarnation();
    let federation = Federation::standalone(super::world::topology(cluster, world.clusters.len()));
    let known = if world.namespace.home().version > backup.1.home().version { &world.namespace } else { &backup.1 };
    let resumed = resume(known, store_incarnation, world.now, &federation).expect("it rests").namespace;
    // Peers do not receive the fields that are local to this cluster.
    let replicated = Namespace { resumed_in: None, version_floor: Default::default(), ..resumed.clone() };
    world.namespace = replicated;
    for peer in (0..world.clusters.len()).filter(|peer| *peer != cluster) {
        let own = world.clusters[peer].shard.meta.namespaces.get(&resumed.id);
        let resumed_in = own.and_then(|own| own.resumed_in);
        deliver_namespace(world, peer, Namespace { resumed_in, ..world.namespace.clone() });
    }
    // Let any gate time out.
    world.tick(300);
    deliver_namespace(world, cluster, resumed.clone());
    resumed
}

fn deliver_namespace(world: &mut World, cluster: usize, namespace: Namespace) {
    world.clusters[cluster].shard.handle_namespace(world.now, namespace);
    world.run_outputs(cluster);
}

/// `count` clusters, of which `lost` loses its store. Its backup predates a signal that the others have.
fn with_stale_backup(count: usize, lost: usize) -> (World, RunId, (Store, Namespace)) {
    let mut world = streaming_world(count);
    let run = world.start(A, 0);
    exchange(&mut world);
    let backup = world.back_up(lost);
    if count > 2 {
        // One of the others is not connected.
        cut(&mut world, C);
    }
    world.signal(A, "one");
    exchange(&mut world);
    (world, run, backup)
}

fn recovered(world: &World, cluster: usize) -> bool {
    !world.clusters[cluster].shard.is_recovering()
}

/// `b` is a standby. The stream does not resend what `b` had received after the backup, but `b` eventually has all of
/// it.
#[test]
fn a_restored_standby_is_resynced() {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    exchange(&mut world);
    let backup = world.back_up(B);
    world.signal(A, "one");
    world.work(A, [done()].into());
    let second = world.start(A, 0);
    exchange(&mut world);
    world.tick(5_000);
    world.restore(B, &backup);
    assert!(!world.has(B, second));
    reconnect(&mut world, B);
    exchange(&mut world);
    world.assert_converged();
    assert!(world.has(B, run) && world.has(B, second) && recovered(&world, B));
    assert_eq!(count_reports(&world, B, |report| matches!(report, Report::Restored { namespaces: 1 })), 1);
}

/// `a` is active. It had written `one` as event 3@1 and replicated it to `b`, and then lost it. Its next event must
/// have a different version.
#[test]
fn no_event_reuses_the_id_and_version_of_a_lost_one() {
    let (mut world, run, backup) = with_stale_backup(2, A);
    world.restore(A, &backup);
    let has_skipped_ahead =
        |report: &Report| matches!(report, Report::Ready { range, .. } if *range > RangeId(1).next(true));
    assert_eq!(count_reports(&world, A, has_skipped_ahead), 1, "nor does any id of a task come twice");
    assert_eq!(refusal(&mut world), RECOVERING);
    reconnect(&mut world, A);
    exchange(&mut world);
    assert_eq!(refusal(&mut world), RECOVERING);
    resume_namespace(&mut world, A, &backup);
    world.signal(A, "two");
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(world.story(B, run), "1@1:Started 2@1:TaskScheduled 3@1:!one 4@10001:!two");
}

#[test]
fn a_second_restore_of_one_backup_skips_the_task_ids_of_the_first() {
    let (mut world, run, backup) = with_stale_backup(2, A);
    let mut skips = std::vec::Vec::new();
    for signal in ["two", "three"] {
        world.restore(A, &backup);
        reconnect(&mut world, A);
        exchange(&mut world);
        reconnect(&mut world, A);
        exchange(&mut world);
        skips.push(world.clusters[A].shard.storage.range().unwrap().0 / RangeId(0).next(true).0);
        let newest = (backup.0.clone(), world.namespace.clone());
        resume_namespace(&mut world, A, &newest);
        world.signal(A, signal);
        exchange(&mut world);
    }
    assert!(skips[0] < skips[1], "{skips:?}");
    world.assert_converged();
    assert!(world.signals(B, run).ends_with("three"));
}

/// `a` starts before `b` is reachable. It has only the backup, and waits.
#[test]
fn a_restored_cluster_rejects_requests_until_it_is_resynced() {
    let (mut world, _, backup) = with_stale_backup(2, A);
    world.restore(A, &backup);
    let resumed = resume_namespace(&mut world, A, &backup);
    world.tick(60_000);
    assert_eq!(refusal(&mut world), RECOVERING);
    world.restart(A);
    deliver_namespace(&mut world, A, resumed);
    assert_eq!(refusal(&mut world), RECOVERING);
    reconnect(&mut world, A);
    exchange(&mut world);
    world.signal(A, "two");
    exchange(&mut world);
    world.assert_converged();
}

/// `b` has everything that `a` wrote after the backup, and `c` nothing. `b` sends it to `a`, and `a` to `c`.
#[test]
fn writes_that_only_one_peer_has_reach_every_peer() {
    let (mut world, _, backup) = with_stale_backup(3, A);
    world.restore(A, &backup);
    reconnect(&mut world, A);
    reconnect(&mut world, C);
    exchange(&mut world);
    resume_namespace(&mut world, A, &backup);
    exchange(&mut world);
    world.assert_converged();
}

/// `b` has received what `a` wrote after the backup, but its store rejects writes. It resyncs `a` only once it has
/// written that, too.
#[test]
fn a_resync_includes_tasks_that_the_peer_has_received_but_not_written() {
    let mut world = streaming_world(2);
    let backup = world.back_up(A);
    world.clusters[B].store.fails_after(0);
    let run = world.start(A, 0);
    exchange(&mut world);
    world.restore(A, &backup);
    reconnect(&mut world, A);
    resume_namespace(&mut world, A, &backup);
    exchange(&mut world);
    assert!(!recovered(&world, A));
    world.clusters[B].store.stop_failing();
    world.tick(5_000);
    exchange(&mut world);
    assert!(world.has(A, run) && recovered(&world, A));
    world.assert_converged();
}

/// Both clusters lost their stores at the same time. Each waits for the other's resync.
#[test]
fn two_restored_clusters_resync_each_other_and_resume() {
    let mut world = streaming_world(2);
    world.start(A, 0);
    exchange(&mut world);
    let backups = [A, B].map(|cluster| world.back_up(cluster));
    world.signal(A, "one");
    exchange(&mut world);
    world.restore(A, &backups[A]);
    world.restore(B, &backups[B]);
    reconnect(&mut world, A);
    exchange(&mut world);
    resume_namespace(&mut world, A, &backups[A]);
    exchange(&mut world);
    assert!(recovered(&world, A) && recovered(&world, B));
    world.signal(A, "two");
    exchange(&mut world);
    world.assert_converged();
}

/// `b` was made active while `a` had no store. `a` learns of it, and is a standby.
#[test]
fn a_failover_during_the_outage_survives_the_restore() {
    let (mut world, run, backup) = with_stale_backup(2, A);
    cut(&mut world, A);
    take_over(&mut world, &backup);
    assert!(recovered(&world, A));
    assert_eq!(world.signals(A, run), "one two");
}

/// `a` has a second run that no other cluster knows, with a signal buffered behind a started workflow task. `b` takes
/// over while `a` has no store, so the second run has lost when `a` returns. The signal is not lost, and is not written
/// to a zombie.
#[test]
fn a_run_that_lost_during_recovery_is_abandoned_and_its_buffered_signal_survives() {
    let mut world = streaming_world(2);
    let first = world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, A);
    world.work(A, [continue_as_new()].into());
    world.tick(5_000);
    world.poll(A);
    world.signal(A, "kept");
    let second = world.current(A).expect("it went on").run.run;
    let backup = world.back_up(A);
    take_over(&mut world, &backup);
    (0..3).for_each(|_| world.stabilize());
    assert_eq!(world.story(A, second), "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted 4@2:TaskFailed 5@2:Terminated");
    assert_eq!(world.signals(A, first), "two kept");
    assert_eq!(world.current(A).map(|it| it.run.run), Some(first));
}

/// `b` is permanently gone. `a` waits for it until an operator removes it from the namespace. Then `a` resumes, also
/// after a restart.
#[test]
fn a_cluster_whose_only_peer_is_gone_resumes_when_the_peer_is_removed() {
    let (mut world, _, backup) = with_stale_backup(2, A);
    cut(&mut world, B);
    world.restore(A, &backup);
    assert_eq!(awaited(&world, A), ["b"]);
    let alone = Namespace { clusters: ["a".into()].into(), config_version: 1, ..backup.1.clone() };
    deliver_namespace(&mut world, A, alone.clone());
    assert_eq!(
        (awaited(&world, A), refusal(&mut world)),
        (Vec::new(), RECOVERING.into()),
        "its version is still to change"
    );
    world.namespace = alone.clone();
    world.restart_before_load(A);
    assert_eq!(refusal(&mut world), RECOVERING);
    let resumed = resume_namespace(&mut world, A, &(backup.0, alone));
    assert_eq!(refusal(&mut world), RECOVERING, "the peer may still respond");
    world.tick(10_000);
    world.signal(A, "two");
    assert!(recovered(&world, A));
    world.restart(A);
    deliver_namespace(&mut world, A, resumed);
    world.signal(A, "three");
}

#[test]
fn a_cluster_that_has_left_since_the_backup_returns_what_only_it_has() {
    let (mut world, run, (store, namespace)) = with_stale_backup(2, A);
    let backup = (store, Namespace { clusters: ["a".into()].into(), config_version: 1, ..namespace });
    world.restore(A, &backup);
    resume_namespace(&mut world, A, &backup);
    reconnect(&mut world, A);
    exchange(&mut world);
    assert!(recovered(&world, A));
    assert_eq!(world.signals(A, run), "one");
}

/// One of two peers is permanently gone. The cluster still waits for the other's resync.
#[test]
fn a_cluster_that_left_is_waited_for_only_briefly() {
    let (mut world, run, backup) = with_stale_backup(3, A);
    world.restore(A, &backup);
    assert_eq!(awaited(&world, A), ["b", "c"]);
    let left = Namespace { clusters: ["a".into(), "b".into()].into(), config_version: 1, ..backup.1 };
    deliver_namespace(&mut world, A, left.clone());
    assert_eq!(awaited(&world, A), ["b"]);
    resume_namespace(&mut world, A, &(backup.0, left));
    assert_eq!(refusal(&mut world), RECOVERING);
    reconnect(&mut world, A);
    cut(&mut world, C);
    exchange(&mut world);
    world.tick(10_000);
    assert_eq!(
        world.clusters[A].reports.iter().filter(|it| matches!(it, Report::FormerMemberSilent { .. })).count(),
        1
    );
    world.signal(A, "two");
    exchange(&mut world);
    assert_eq!((world.signals(A, run), world.signals(B, run)), ("one two".into(), "one two".into()));
}

/// An operator disconnects `b`, which is not gone after all. It sends what it has once it is reconnected.
#[test]
fn a_disconnected_cluster_is_not_waited_for_and_resyncs_later() {
    let (mut world, _, backup) = with_stale_backup(2, A);
    cut(&mut world, B);
    world.restore(A, &backup);
    resume_namespace(&mut world, A, &backup);
    assert_eq!(refusal(&mut world), RECOVERING);
    let mut apart = super::world::topology(A, 2);
    apart.disconnect("b".into());
    world.clusters[A].shard.handle_topology(world.now, apart);
    world.run_outputs(A);
    world.signal(A, "two");
    world.clusters[A].shard.handle_topology(world.now, super::world::topology(A, 2));
    reconnect(&mut world, A);
    exchange(&mut world);
    world.assert_converged();
}

/// The clusters that a cluster waits for.
fn awaited(world: &World, cluster: usize) -> Vec<&'static str> {
    let statuses = world.clusters[cluster].shard.peer_statuses().filter(|status| !status.recovering.is_empty());
    statuses.map(|status| super::world::name(usize::try_from(status.peer.0).unwrap() - 1)).collect()
}

/// `b` takes over while `a` is unreachable. Then `a` returns with its backup, and the clusters converge.
fn take_over(world: &mut World, backup: &(Store, Namespace)) {
    world.failover(B, &[B]);
    world.signal(B, "two");
    world.restore(A, backup);
    world.deliver_namespace(&[A]);
    reconnect(world, A);
    exchange(world);
    world.assert_converged();
}

/// The error with which `a` rejects a signal.
fn refusal(world: &mut World) -> String {
    match world.try_signal(A, None, "refused") {
        Err(Failure::Unavailable(text)) => text,
        reply => format!("{reply:?}"),
    }
}

/// The error that callers get during recovery.
const RECOVERING: &str = "the store was restored from a backup and is catching up";
