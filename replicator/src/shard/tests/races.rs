//! A namespace fails over, or a shard changes hosts, while work is in flight.

use std::{mem, vec, vec::Vec};

use proto::temporal::api::{
    command::v1::{RequestCancelActivityTaskCommandAttributes, command::Attributes},
    enums::v1::CommandType,
    workflowservice::v1::{SignalWorkflowExecutionRequest, TerminateWorkflowExecutionRequest},
};

use super::world::{A, B, World, activity, command, continue_as_new, topology, workflow};
use crate::{
    ids::ShardId,
    io::{Call, Failure, Report, Request, RequestId},
    shard::Shard,
};

/// A signal was acknowledged and is buffered behind a started workflow task. Its run is not in memory when the
/// namespace fails over, or the cluster learns of the failover only at its next start. The signal is written under the
/// version that it was accepted under, and is replicated.
#[test]
fn buffered_events_are_flushed_although_their_run_is_not_cached() {
    for learns_late in [false, true] {
        let mut world = World::new(2);
        let run = world.start(A, 0);
        let _held = world.poll(A);
        world.signal(A, "kept");
        world.deliver_all();
        if learns_late {
            world.failover(B, &[B]);
            world.restart(A);
        } else {
            world.restart(A);
            world.failover(B, &[A, B]);
        }
        world.deliver_all();
        // If `a` dies before it answers the failover, `b` retries the task, and so has to reapply the signal.
        let (signals, forks) = if learns_late { ("kept~", 1) } else { ("kept", 0) };
        assert_eq!(world.signals(B, run), signals);
        assert_eq!(world.tree(B, run).matches('|').count(), forks);
        world.assert_converged();
    }
}

/// A signal is buffered behind a transient workflow task, which has no events. The task times out, but the store
/// rejects writes. Meanwhile the other cluster is promoted, starts an activity attempt, and writes further events. All
/// of that arrives together, and the failover only afterwards. The signal is still replicated.
#[test]
fn buffered_events_are_replicated_although_a_newer_attempt_and_events_arrive_first() {
    let mut world = World::new(2);
    world.enable_streaming();
    let run = world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    world.signal(A, "first");
    world.poll(A);
    world.tick_far(11);
    world.poll(A);
    world.exchange();
    world.set_link(false);
    world.signal(A, "kept");
    world.failover(B, &[B]);
    world.try_start_activity(B).unwrap().unwrap();
    world.signal(B, "later");
    world.clusters[A].store.fails_after(0);
    world.tick_far(11);
    world.set_link(true);
    while world.deliver_frame() {}
    world.deliver_namespace(&[A]);
    world.clusters[A].store.stop_failing();
    world.exchange();
    assert_eq!((world.tree(B, run), world.tree(B, run).matches('|').count()), (world.tree(A, run), 1));
    world.assert_converged();
}

/// A host continues from its cached state while another host owns the shard, and reads a run that the other host wrote.
/// It detects that it has lost the shard, and has done no harm.
#[test]
fn a_host_that_lost_its_shard_is_not_misled_by_the_next_owners_writes() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.deliver_all();
    let lost = mem::replace(&mut world.clusters[B].shard, Shard::new(ShardId(1), topology(B, 2), 77));
    world.open(B);
    world.work(A, vec![continue_as_new()]);
    world.deliver_all();
    world.signal(A, "late");
    world.clusters[B].shard = lost;
    world.deliver_all();
    world.tick(500);
    world.deliver_all();
    world.assert_converged();
}

/// A promoted cluster has started an activity, which has no event, and then receives earlier events. The other cluster
/// does not know of the start, yet no digest mismatch is reported.
#[test]
fn attempts_under_another_version_are_not_compared() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("x")]);
    world.deliver_all();
    world.failover(B, &[B]);
    world.try_start_activity(B).unwrap().expect("it starts");
    world.signal(A, "before");
    world.deliver_to(B);
    assert!(world.error_reports().is_empty());
}

/// The event is older than the attempt, although it arrives later.
#[test]
fn a_late_request_to_cancel_hides_no_attempt_under_a_newer_version() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("x")]);
    world.try_start_activity(A).unwrap().expect("it starts");
    world.deliver_all();
    world.failover(B, &[B]);
    world.try_end_activity(B, 0).unwrap().expect("a heartbeat");
    world.signal(A, "stop");
    let cancel = RequestCancelActivityTaskCommandAttributes { scheduled_event_id: 5 };
    let cancel = Attributes::RequestCancelActivityTaskCommandAttributes(cancel);
    world.work(A, vec![command(CommandType::RequestCancelActivityTask, cancel)]);
    world.failover(A, &[B]);
    world.deliver_to(B);
    assert_eq!(world.current(B).unwrap().newest_version().0, 2, "states are compared unless this shows");
}

/// A worker started an activity under the earlier version, and heartbeats under this one. The other cluster does not
/// know that, and sends the earlier state.
#[test]
fn a_heartbeat_under_another_version_is_not_compared() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    world.try_start_activity(A).unwrap().unwrap();
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "late");
    world.tick(100);
    world.try_end_activity(B, 0).unwrap().unwrap();
    world.deliver_to(B);
    assert_eq!(world.error_reports(), Vec::<&Report>::new());
    let version =
        |world: &World, cluster| world.current(cluster).unwrap().activities.table.iter().next().unwrap().1.version.0;
    assert_eq!((version(&world, A), version(&world, B)), (1, 2));
}

/// Activity attempts may differ between a cluster that had the losing branch and one that never had it.
#[test]
fn a_diverged_run_is_replicated_without_a_digest_while_activities_are_pending() {
    for is_pending in [false, true] {
        let mut world = World::new(2);
        world.start(A, 0);
        world.work(A, if is_pending { vec![activity("pack")] } else { vec![] });
        world.deliver_all();
        world.failover(B, &[B]);
        world.signal(A, "lost");
        world.signal(B, "won");
        world.deliver_all();
        world.failover(A, &[A, B]);
        world.deliver_all();
        world.signal(A, "next");
        world.flush();
        let extensions = world.wires.iter().filter_map(|wire| wire.task.meridian.as_ref());
        let digests: Vec<bool> = extensions.map(|extension| !extension.state_digest.is_empty()).collect();
        assert_eq!(digests, [!is_pending], "pending: {is_pending}");
    }
}

/// Attempts have no events, so a cluster that does not know of a failover would consider the run its own. A newer
/// attempt therefore counts like a newer event. Otherwise two workers would get the activity.
#[test]
fn a_cluster_that_received_a_newer_attempt_starts_none_under_an_older_version() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    world.deliver_all();
    // `b` becomes active, and its first attempt fails. `a` does not know of the failover.
    world.failover(B, &[B]);
    world.try_start_activity(B).unwrap().unwrap();
    world.try_end_activity(B, 2).unwrap().unwrap();
    world.deliver_all();
    world.tick(2_000);
    assert_eq!(world.current(A).unwrap().activities.table.iter().next().unwrap().1.attempt, 2);
    let refused = world.try_start_activity(A).unwrap();
    assert!(matches!(refused, Err(Failure::NotActive { ref active, .. }) if active == "b"), "{refused:?}");
}

/// A worker completes a task of a run that has since lost to another, in the cluster that knows this: nothing is
/// written. The first change under a new version fails an older task, but not in a zombie: that event would have a
/// version under which no cluster ever closes the run.
#[test]
fn a_late_completion_changes_no_zombie() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.work(A, vec![continue_as_new()]);
    // A run that is continued as new immediately starts after a short delay.
    world.tick_far(2);
    let late = world.poll(A);
    world.signal(B, "won");
    world.deliver_to(B);
    let next = late.view.run.run;
    assert_ne!(next, run);
    assert_eq!((world.phase(B, next), world.tree(B, next)), ("zombie".into(), "*3@1".into()));
    world.complete(B, &late, vec![]).expect_err("there is no such task");
    assert_eq!(world.tree(B, next), "*3@1");
    world.deliver_all();
    world.assert_converged();
}

/// The last update of a run is being written when the namespace becomes active here. Its task is dispatched.
#[test]
fn a_task_that_was_being_written_during_promotion_is_dispatched() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.flush();
    world.clusters[B].held = Some(vec![]);
    world.deliver_to(B);
    world.failover(B, &[B]);
    assert_eq!(world.clusters[B].dispatches.len(), 0, "nothing is durable yet");
    world.commit_held(B);
    assert_eq!(world.clusters[B].dispatches.iter().map(|offer| offer.run.run).collect::<Vec<_>>(), [run]);
}

/// A task must be redispatched while a write is in flight, and a caller terminates the run. Both are decided in one
/// turn.
#[test]
fn a_task_of_a_run_that_closed_in_the_same_turn_is_not_dispatched() {
    let mut world = World::new(2);
    world.start(A, 0);
    let ask = |world: &mut World, id, call| {
        let request = Request { workflow: workflow(), run: None, call };
        world.clusters[A].shard.handle_request(world.now, RequestId(id), request);
        world.run_outputs(A);
    };
    world.clusters[A].held = Some(vec![]);
    ask(&mut world, 901, Call::Signal(SignalWorkflowExecutionRequest::default().into()));
    // Failing back under a newer version redispatches all pending tasks.
    world.failover(B, &[]);
    world.failover(A, &[A]);
    ask(&mut world, 902, Call::Terminate(TerminateWorkflowExecutionRequest::default().into()));
    world.clusters[A].dispatches.clear();
    world.commit_held(A);
    assert_eq!(world.clusters[A].dispatches, []);
    assert!(world.current(A).is_some_and(|state| !state.is_open()));
}

/// A task must be redispatched while its workflow has a write in flight, which the store then rejects.
#[test]
fn a_task_is_redispatched_although_a_write_of_its_workflow_fails() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    let signal = |world: &mut World, id| {
        let call = Call::Signal(SignalWorkflowExecutionRequest::default().into());
        let request = Request { workflow: workflow(), run: None, call };
        world.clusters[A].shard.handle_request(world.now, RequestId(id), request);
        world.run_outputs(A);
    };
    world.clusters[A].held = Some(vec![]);
    signal(&mut world, 901);
    world.clusters[A].dispatches.clear();
    // Failing back under a newer version redispatches all pending tasks.
    world.failover(B, &[]);
    world.failover(A, &[A]);
    signal(&mut world, 902);
    world.clusters[A].store.writes_left = Some(0);
    world.commit_held(A);
    world.tick(1_000);
    world.clusters[A].store.writes_left = None;
    world.tick(1_000);
    assert_eq!(world.clusters[A].dispatches.iter().map(|offer| offer.run.run).collect::<Vec<_>>(), [run]);
}
