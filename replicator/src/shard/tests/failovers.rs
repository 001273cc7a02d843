//! What is replicated when a namespace fails over while writes are in flight.

use super::world::{A, B, World, name, signal_call, workflow};
use crate::{
    ids::ClusterId,
    io::{Failure, Request},
    shard::Standing,
    version::FailoverVersion,
};

/// A write of one namespace is slow, and writes of another overtake it. The other namespace fails over. It must not be
/// announced as quiesced before its own tasks, and those cannot be sent yet, because a lower task id is still being
/// written.
#[test]
fn a_namespace_settles_behind_everything_it_wrote() {
    let mut world = World::new(2);
    world.stream();
    let other = world.another_namespace();
    let run = world.start(A, 0);
    world.exchange();
    world.slow(A, true);
    let start = world.start_call(0);
    world.ask(A, Request { workflow: other, run: None, call: start });
    world.slow(A, false);
    world.signal(A, "late");
    world.failover(B, &[A]);
    assert_eq!(world.settled_on_the_way(), 0);
    world.written(A);
    world.exchange();
    assert_eq!(world.signals(B, run), "late");
}

/// `a` has learned of the failover to `b`. The cluster that initiated it is gone before it could replicate it to `b`.
#[test]
fn a_cluster_that_hears_that_a_namespace_settled_asks_where_it_is() {
    let mut world = World::new(2);
    world.stream();
    world.failover(B, &[A]);
    world.exchange();
    assert_eq!(world.clusters[B].asked, [ClusterId(1)]);
}

/// A namespace becomes active here and fails over again before the old active cluster has announced it as quiesced.
/// Waiting callers are redirected to the active cluster immediately.
#[test]
fn who_waits_for_a_namespace_that_does_not_stay_is_told() {
    let mut world = World::new(2);
    world.stream();
    world.start(A, 0);
    world.exchange();
    moves(&mut world, B, 2);
    let asked = world.ask(B, Request { workflow: workflow(), run: None, call: signal_call("early") });
    assert_eq!(world.reply(B, asked), None, "it is not known yet what a wrote");
    moves(&mut world, A, 11);
    let told = world.reply(B, asked);
    assert!(matches!(&told, Some(Err(Failure::NotActive { active, .. })) if active == "a"), "{told:?}");
}

/// `b` learns in which cluster the namespace is active. No time passes.
fn moves(world: &mut World, to: usize, version: i64) {
    world.namespace.active = name(to).into();
    world.namespace.failover_version = FailoverVersion(version);
    let namespace = world.namespace.clone();
    world.clusters[B].shard.handle_namespace(world.now, namespace);
    world.carry_out(B);
}

/// A signal is buffered behind a started workflow task, and the process crashes. The signal was acknowledged, so the
/// new active cluster receives it.
#[test]
fn what_was_kept_back_is_told_after_a_restart_too() {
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
fn a_run_of_a_namespace_that_was_local_goes_to_the_other_side() {
    let mut world = World::new(2);
    world.stream();
    let workflow = world.local_namespace();
    let call = world.start_call(0);
    world.ask(A, Request { workflow: workflow.clone(), run: None, call });
    world.promote_namespace(&workflow);
    world.ask(A, Request { workflow: workflow.clone(), run: None, call: signal_call("shared") });
    world.exchange();
    let states = |cluster: usize| world.clusters[cluster].store.states(&workflow);
    let digests =
        |cluster| states(cluster).iter().map(crate::workflow::MutableState::digest).collect::<std::vec::Vec<_>>();
    assert_eq!((states(A).len(), digests(A)), (1, digests(B)));
}

/// A peer's unreplicated data is what a failover would lose: the unacknowledged tasks and the buffered events.
#[test]
fn what_a_peer_lacks_is_counted() {
    let mut world = World::new(2);
    world.stream();
    world.start(A, 0);
    world.exchange();
    check_lacks(&world, (0, 0));
    world.link(false);
    world.signal(A, "one");
    world.signal(A, "two");
    check_lacks(&world, (2, 1));
    let standing = lacks(&world);
    assert!(!standing.is_open && standing.stored.is_none() && standing.acked < standing.next);
    world.poll(A);
    world.signal(A, "behind a task");
    check_lacks(&world, (4, 1));
    // The link is back, and the buffered signal would still be lost.
    world.link(true);
    world.exchange();
    check_lacks(&world, (1, 1));
    // After a restart the tasks come from the store.
    world.link(false);
    world.restart(A);
    world.link(true);
    world.exchange();
    assert_eq!(lacks(&world).stored, None);
}

fn lacks(world: &World) -> Standing {
    world.clusters[A].shard.standings().next().expect("the other cluster")
}

#[track_caller]
fn check_lacks(world: &World, expected: (u64, usize)) {
    let exposures = lacks(world).exposures;
    let exposure = exposures.values().next().cloned().unwrap_or_default();
    assert_eq!((exposure.events, exposure.workflows.len()), expected);
}
