//! What is replicated when a namespace fails over while writes are in flight.

use super::world::{A, B, World, name, signal_call, workflow};
use crate::{
    ids::ClusterId,
    io::{Failure, Request},
    placement::Placement,
    shard::PeerReplicationStatus,
    version::FailoverVersion,
};

/// A write of one namespace is slow, and writes of another overtake it. The other namespace fails over. It must not be
/// announced as quiesced before its own tasks, and those cannot be sent yet, because a lower task id is still being
/// written.
#[test]
fn a_namespace_is_announced_as_quiesced_after_all_its_tasks() {
    let mut world = World::new(2);
    world.enable_streaming();
    let other = world.another_namespace();
    let run = world.start(A, 0);
    world.exchange();
    world.delay_writes(A, true);
    let start = world.start_call(0);
    world.send(A, Request { workflow: other, run: None, call: start });
    world.delay_writes(A, false);
    world.signal(A, "late");
    world.failover(B, &[A]);
    assert_eq!(world.quiesced_frames(), 0);
    world.commit_delayed(A);
    world.exchange();
    assert_eq!(world.signals(B, run), "late");
}

/// `a` has learned of the failover to `b`. The cluster that initiated it is gone before it could replicate it to `b`.
#[test]
fn an_announcement_with_a_newer_version_refreshes_the_namespace() {
    let mut world = World::new(2);
    world.enable_streaming();
    world.failover(B, &[A]);
    world.exchange();
    assert_eq!(world.clusters[B].refreshed_from, [ClusterId(1)]);
}

/// A namespace becomes active here and fails over again before the old active cluster has announced it as quiesced.
/// Waiting callers are redirected to the active cluster immediately.
#[test]
fn callers_at_a_gate_are_redirected_when_the_namespace_fails_over_again() {
    let mut world = World::new(2);
    world.enable_streaming();
    world.start(A, 0);
    world.exchange();
    set_active_in_b(&mut world, B, 2);
    let request = world.send(B, Request { workflow: workflow(), run: None, call: signal_call("early") });
    assert_eq!(world.reply(B, request), None, "it is not known yet what a wrote");
    set_active_in_b(&mut world, A, 11);
    let reply = world.reply(B, request);
    assert!(matches!(&reply, Some(Err(Failure::NotActive { active, .. })) if active == "a"), "{reply:?}");
}

/// `b` learns in which cluster the namespace is active. No time passes.
fn set_active_in_b(world: &mut World, to: usize, version: i64) {
    world.namespace.placement = Placement::whole(name(to).into(), FailoverVersion(version));
    let namespace = world.namespace.clone();
    world.clusters[B].shard.handle_namespace(world.now, namespace);
    world.run_outputs(B);
}

/// A signal is buffered behind a started workflow task, and the process crashes. The signal was acknowledged, so the
/// new active cluster receives it.
#[test]
fn buffered_events_are_replicated_after_a_restart() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.poll(A);
    world.signal(A, "kept");
    world.restart(A);
    world.failover(B, &[A]);
    world.deliver_all();
    assert_eq!(world.signals(B, run), "kept");
}

/// A namespace was local when a run started, and is shared with another cluster later. That cluster receives the run
/// with its next change. The run's first events have version 0.
#[test]
fn a_run_of_a_formerly_local_namespace_is_replicated() {
    let mut world = World::new(2);
    world.enable_streaming();
    let workflow = world.local_namespace();
    let call = world.start_call(0);
    world.send(A, Request { workflow: workflow.clone(), run: None, call });
    world.promote_namespace(&workflow);
    world.send(A, Request { workflow: workflow.clone(), run: None, call: signal_call("shared") });
    world.exchange();
    let states = |cluster: usize| world.clusters[cluster].store.states(&workflow);
    let digests =
        |cluster| states(cluster).iter().map(crate::workflow::MutableState::digest).collect::<std::vec::Vec<_>>();
    assert_eq!((states(A).len(), digests(A)), (1, digests(B)));
}

/// A peer's unreplicated data is what a failover would lose: the unacknowledged tasks and the buffered events.
#[test]
fn unreplicated_data_is_counted() {
    let mut world = World::new(2);
    world.enable_streaming();
    world.start(A, 0);
    world.exchange();
    check_unreplicated(&world, (0, 0));
    world.set_link(false);
    world.signal(A, "one");
    world.signal(A, "two");
    check_unreplicated(&world, (2, 1));
    let status = peer_status(&world);
    assert!(!status.is_open && status.uncounted_through.is_none() && status.acked < status.next_task_id);
    world.poll(A);
    world.signal(A, "behind a task");
    check_unreplicated(&world, (4, 1));
    // The link is back, and the buffered signal would still be lost.
    world.set_link(true);
    world.exchange();
    check_unreplicated(&world, (1, 1));
    // After a restart the tasks come from the store.
    world.set_link(false);
    world.restart(A);
    world.set_link(true);
    world.exchange();
    assert_eq!(peer_status(&world).uncounted_through, None);
}

fn peer_status(world: &World) -> PeerReplicationStatus {
    world.clusters[A].shard.peer_statuses().next().expect("the other cluster")
}

#[track_caller]
fn check_unreplicated(world: &World, expected: (u64, usize)) {
    let by_namespace = peer_status(world).unreplicated;
    let unreplicated = by_namespace.values().next().cloned().unwrap_or_default();
    assert_eq!((unreplicated.events, unreplicated.workflows.len()), expected);
}
