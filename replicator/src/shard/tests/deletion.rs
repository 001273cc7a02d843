//! A run that a caller deletes disappears for callers immediately, is removed in every cluster, and is not resurrected
//! by late tasks.
//!
//! No cluster waits for another here, as after an eviction. `erasure` tests the normal case.

use std::{format, string::ToString, vec, vec::Vec};

use super::{
    resync::{exchange, streaming_world},
    world::{A, B, C, World, activity, done, workflow},
};
use crate::{
    ids::RunId,
    io::{Call, Failure, Request},
    task::Category,
};

/// A closed run that every cluster has.
fn closed_run(clusters: usize) -> (World, RunId) {
    let mut world = World::new(clusters).without_barriers();
    let run = world.start(A, 0);
    world.signal(A, "one");
    world.work(A, vec![done()]);
    world.deliver_all();
    (world, run)
}

fn is_missing(world: &mut World, cluster: usize, run: Option<RunId>) -> bool {
    matches!(world.call(cluster, run, Call::Describe), Err(Failure::NotFound(_)))
}

#[test]
fn an_open_run_is_terminated_and_gone() {
    let mut world = World::new(1).without_barriers();
    let run = world.start(A, 0);
    world.delete(A, None);
    assert!(is_missing(&mut world, A, None) && is_missing(&mut world, A, Some(run)) && !world.has(A, run));
    assert!(matches!(world.call(A, None, Call::Delete), Err(Failure::NotFound(_))));
    assert!(matches!(world.call(A, Some(run), Call::Delete), Err(Failure::NotFound(_))));
    assert_eq!(world.clusters[A].store.categories(), "[]", "no task is left, and no peer that could bring it back");
    let next = world.start(A, 0);
    assert_eq!(world.phase(A, next), "running");
}

#[test]
fn a_deletion_that_a_crash_interrupted_is_finished() {
    let mut world = World::new(1).without_barriers();
    let run = world.start(A, 0);
    world.clusters[A].store.fails_after(1);
    assert!(world.call(A, None, Call::Delete).is_ok(), "it is durable that it will be done");
    assert!(world.has(A, run));
    world.clusters[A].store.stop_failing();
    world.restart(A);
    assert!(!world.has(A, run) && is_missing(&mut world, A, Some(run)));
}

#[test]
fn a_deletion_is_replicated_to_every_cluster() {
    let (mut world, run) = closed_run(3);
    world.delete(A, None);
    world.deliver_all();
    for cluster in [A, B, C] {
        assert!(!world.has(cluster, run), "cluster {cluster}");
        assert_eq!(world.current(cluster).map(|state| state.run.run), None);
    }
    assert!(world.error_reports().is_empty(), "{:?}", world.error_reports());
}

/// A peer receives the close of an open run and its deletion in either order, repeatedly, and once more after the run
/// is removed.
#[test]
fn late_tasks_do_not_resurrect_a_deleted_run() {
    let scenario = || {
        let mut world = World::new(2).without_barriers();
        let run = world.start(A, 0);
        world.signal(A, "one");
        world.delete(A, None);
        world.flush();
        (world, run)
    };
    let count = scenario().0.wires.len();
    assert!(count >= 3, "the start, the end, the deletion");
    for order in super::world::permutations(count) {
        let (mut world, run) = scenario();
        let wires: Vec<_> = std::mem::take(&mut world.wires);
        order.iter().for_each(|index| world.deliver(&wires[*index]));
        world.tick(3_000);
        assert!(!world.has(B, run), "{order:?}");
        world.restart(B);
        wires.iter().for_each(|wire| world.deliver(wire));
        world.tick(400_000);
        assert!(!world.has(B, run) && world.clusters[B].shard.quarantined().count() == 0, "{order:?}");
    }
}

#[test]
fn a_fetch_in_flight_does_not_resurrect_a_deleted_run() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.deliver_all();
    for name in ["one", "two"] {
        world.signal(A, name);
        world.flush();
    }
    let after_gap = world.wires.pop().unwrap();
    world.failover(B, &[B]);
    world.tick(1_000);
    world.delay_fetches(B, Some(run));
    world.deliver(&after_gap);
    world.delete(B, None);
    world.tick(3_000);
    assert!(!world.has(B, run));
    world.delay_fetches(B, None);
    assert!(!world.has(B, run) && world.clusters[B].shard.quarantined().count() == 0);
}

/// The test store checks that the queued tasks match those that the runs track.
#[test]
fn a_deletion_that_overtakes_the_end_of_a_run_leaves_no_task_of_its_activities() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.work(A, vec![activity("one")]);
    world.deliver_all();
    world.delete(A, None);
    world.flush();
    let wires = std::mem::take(&mut world.wires);
    wires.iter().rev().for_each(|wire| world.deliver(wire));
    assert!(!world.has(B, run));
}

/// Temporal issue 11411: a deletion from before a failover does not remove what the new active cluster has written
/// since.
#[test]
fn a_stale_deletion_deletes_nothing_that_is_newer() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.delete(A, None);
    world.signal(B, "one");
    world.deliver_to(B);
    assert_eq!((world.phase(B, run), world.signals(B, run)), ("running".into(), "one".into()));
    // The cluster that deleted the run has all of it again.
    world.deliver_all();
    world.deliver_namespace(&[A]);
    world.signal(B, "two");
    world.deliver_all();
    assert_eq!((world.phase(A, run), world.signals(A, run)), ("running".into(), "one two".into()));
    assert_eq!(world.story(A, run), world.story(B, run));
}

/// A run is marked for deletion, but its row still exists when events arrive from another cluster that did not know of
/// the deletion. Callers see the run again, and no second run is started beside it.
#[test]
fn a_run_that_continued_elsewhere_survives_its_deletion() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(B, "one");
    world.flush();
    world.delay_writes(A, true);
    world.send(A, Request { workflow: workflow(), run: None, call: Call::Delete });
    world.deliver_namespace(&[A]);
    world.deliver_to(A);
    world.delay_writes(A, false);
    world.commit_delayed(A);
    assert_eq!((world.phase(A, run), world.signals(A, run)), ("running".into(), "one".into()));
    world.failover(A, &[A, B]);
    let start = world.start_call(0);
    assert!(matches!(world.call(A, None, start), Err(Failure::AlreadyStarted { .. })));
    world.tick(60_000);
    world.deliver_all();
    world.assert_converged();
    assert!(world.has(A, run));
}

/// Two clusters start the same workflow, and the winning run is deleted. The other run continues: both where the
/// deleted run was never known, and, once the deletion arrives, where it had lost.
#[test]
fn the_run_that_lost_to_a_deleted_one_continues_everywhere() {
    let mut world = World::new(3).without_barriers();
    let lost = world.start(A, 0);
    world.deliver_to(C);
    world.failover(B, &[B]);
    let won = world.start(B, 0);
    world.flush();
    let to_c = |wire: &super::world::Wire| wire.to == C;
    let (to_c, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut world.wires).into_iter().partition(to_c);
    to_c.iter().for_each(|wire| world.deliver(wire));
    assert_eq!((world.phase(C, lost), world.phase(C, won)), ("zombie".into(), "running".into()));
    world.delete(B, None);
    world.deliver_to(C);
    assert!(!world.has(C, won));
    // `b` receives the run that `a` started, and continues it.
    rest.iter().filter(|wire| wire.to == B).for_each(|wire| world.deliver(wire));
    world.signal(B, "one");
    world.deliver_to(C);
    assert_eq!((world.phase(B, lost), world.phase(C, lost)), ("running".into(), "running".into()));
    assert_eq!(world.current(C).map(|state| state.run.run), Some(lost));
}

/// A run was deleted under one version and continued under a higher one. It is restored in full, not in part.
#[test]
fn newer_events_of_a_deleted_run_restore_it_in_full() {
    let mut world = World::new(3).without_barriers();
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(B, "one");
    world.delete(A, None);
    // `c` gets the deletion first.
    world.flush();
    let (of_b, of_a): (Vec<_>, Vec<_>) = std::mem::take(&mut world.wires).into_iter().partition(|wire| wire.from == B);
    of_a.iter().for_each(|wire| world.deliver(wire));
    assert!(!world.has(C, run));
    of_b.iter().for_each(|wire| world.deliver(wire));
    world.deliver_all();
    assert_eq!((world.phase(C, run), world.signals(C, run)), ("running".into(), "one".into()));
    assert_eq!(world.fetches.last().map(|fetch| fetch.starts_with("-..")), Some(true), "{:?}", world.fetches);
}

/// In Temporal, this response deletes the run.
#[test]
fn not_found_from_a_peer_deletes_nothing() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.deliver_all();
    world.signal(A, "one");
    world.flush();
    world.wires.clear();
    world.signal(A, "two");
    world.flush();
    world.clusters[A].store.lose_run(&crate::ids::RunKey { workflow: workflow(), run });
    let wires: Vec<_> = std::mem::take(&mut world.wires);
    wires.iter().for_each(|wire| world.deliver(wire));
    world.tick(3_000);
    assert!(world.has(B, run));
    assert_eq!(world.story(B, run), "1@1:Started 2@1:TaskScheduled");
    assert_eq!(world.clusters[B].shard.quarantined().count(), 1, "what cannot be applied is kept");
}

/// A reset run and its base stay readable in every cluster, whichever of the two is deleted.
#[test]
fn a_shared_history_prefix_survives_the_deletion_of_either_run() {
    for delete_base in [true, false] {
        let mut world = World::new(2).without_barriers();
        let run = world.start(A, 0);
        world.work(A, vec![]);
        world.signal(A, "one");
        world.deliver_all();
        let new = world.reset(A, run, 4);
        world.deliver_all();
        let history = world.story(A, if delete_base { new } else { run });
        world.delete(A, Some(if delete_base { run } else { new }));
        world.deliver_all();
        for cluster in [A, B] {
            assert_eq!((world.has(cluster, run), world.has(cluster, new)), (!delete_base, delete_base));
            assert_eq!(world.story(cluster, if delete_base { new } else { run }), history);
        }
    }
}

/// The peer has already deleted the base run of a reset, so it fetches the shared events.
#[test]
fn a_run_made_by_a_reset_of_a_deleted_one_is_fetched_whole() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.work(A, vec![]);
    world.deliver_all();
    let new = world.reset(A, run, 4);
    world.delete(A, Some(run));
    world.flush();
    let text = new.to_string();
    let (of_new, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut world.wires)
        .into_iter()
        .partition(|wire| format!("{:?}", wire.task.attributes).contains(&text));
    rest.iter().chain(&of_new).for_each(|wire| world.deliver(wire));
    world.deliver_all();
    assert_eq!((world.has(B, run), world.phase(B, new)), (false, "running".into()));
    assert_eq!(world.story(A, new), world.story(B, new));
}

/// Quarantine does not block a deletion, and the run's quarantined tasks are removed with it.
#[test]
fn a_deletion_overtakes_quarantined_tasks() {
    let (mut world, run) = closed_run(2);
    world.delete(A, None);
    world.flush();
    let mut wires: Vec<_> = std::mem::take(&mut world.wires);
    let mut bad = wires[0].clone();
    bad.task.source_task_id -= 1;
    bad.task.raw_task_info.as_mut().unwrap().run_id = run.to_string();
    bad.task.task_type = proto::temporal::server::api::enums::v1::ReplicationTaskType::SyncHsmTask.into();
    world.deliver(&bad);
    assert_eq!(world.clusters[B].shard.quarantined().count(), 1);
    wires.drain(..).for_each(|wire| world.deliver(&wire));
    assert!(!world.has(B, run));
}

/// A tombstone is kept for as long as the run would have been retained.
#[test]
fn tombstones_expire() {
    let mut world = streaming_world(2).without_barriers();
    world.start(A, 0);
    world.delete(A, None);
    exchange(&mut world);
    let tombstones = |world: &World, cluster: usize| {
        world.clusters[cluster].store.tasks.keys().filter(|(category, _)| *category == Category::Tombstone).count()
    };
    assert_eq!((tombstones(&world, A), tombstones(&world, B)), (1, 1));
    world.tick_far(2 * 86_400);
    assert_eq!((tombstones(&world, A), tombstones(&world, B)), (0, 0));
}

#[test]
fn a_run_that_lost_ends_though_the_winner_was_deleted_before_its_events_came() {
    let mut world = World::new(2).without_barriers();
    let loser = world.start(A, 0);
    world.failover(B, &[B]);
    world.start(B, 0);
    world.delete(B, None);
    world.flush();
    let deletion = world.wires.iter().rfind(|wire| wire.from == B).expect("it is told").clone();
    world.deliver(&deletion);
    assert!(!world.state(A, loser).is_open());
}
