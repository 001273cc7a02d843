//! With a synchronous replica, nothing leaves the cluster before the replica has what it depends on.

use std::{collections::VecDeque, format, vec, vec::Vec};

use proto::temporal::api::{command::v1::command::Attributes, common::v1::RetryPolicy};

use super::world::{A, B, C, World, activity, signal_call, workflow};
use crate::io::{ActivityClaim, Call, Failure, Reply, Request, RequestId, Response};

/// Both clusters have a run with a scheduled activity. `b` is the synchronous replica of `a`.
fn world(maximum_attempts: i32) -> World {
    let (mut world, mut command) = (World::new(2), activity("pack"));
    if let Some(Attributes::ScheduleActivityTaskCommandAttributes(attributes)) = &mut command.attributes {
        attributes.retry_policy = Some(RetryPolicy { maximum_attempts, ..RetryPolicy::default() });
    }
    world.enable_streaming();
    world.start(A, 0);
    world.work(A, vec![command]);
    world.exchange();
    world.set_sync_replica(Some(B));
    world
}

fn send(world: &mut World, call: Call) -> RequestId {
    world.send(A, Request { workflow: workflow(), run: None, call })
}

/// Sends the calls. None is answered until `b` has acknowledged, and then all are.
#[track_caller]
fn confirmed<const N: usize>(world: &mut World, calls: [Call; N]) -> [Reply; N] {
    let requests = calls.map(|call| send(world, call));
    assert_eq!(Vec::from_iter(requests.iter().filter_map(|request| world.reply(A, *request))), []);
    world.exchange();
    requests.map(|request| world.reply(A, request).expect("it is confirmed"))
}

fn start_activity(world: &World) -> Call {
    let scheduled = *world.current(A).unwrap().activities.table.iter().next().unwrap().0;
    Call::StartActivity { scheduled, attempt: 1, request_id: "poll".into(), poll: Default::default() }
}

#[test]
fn reads_errors_and_tasks_wait_for_the_writes_that_they_reveal() {
    let mut world = world(0);
    assert!(world.call(A, None, Call::Describe).is_ok(), "a confirmed state is read at once");
    let Call::Start(mut again) = world.start_call(0) else { unreachable!("it is a start") };
    again.request_id = "another".into();
    let calls = [signal_call("one"), Call::Describe, Call::View, Call::Start(again), start_activity(&world)];
    let replies = confirmed(&mut world, calls);
    assert!(matches!(replies, [Ok(_), Ok(_), Ok(_), Err(Failure::AlreadyStarted { .. }), Ok(_)]), "{replies:?}");
}

#[test]
fn a_restart_forgets_no_unconfirmed_write() {
    let mut world = world(0);
    world.set_link(false);
    send(&mut world, signal_call("one"));
    world.restart(A);
    let read = send(&mut world, Call::Describe);
    assert_eq!(world.reply(A, read), None);
}

#[test]
fn only_an_activity_with_limited_attempts_waits_for_its_own_start() {
    let mut unlimited = world(0);
    assert!(matches!(unlimited.try_start_activity(A), Some(Ok(Response::ActivityTask(_)))));
    assert!(matches!(unlimited.try_end_activity(A, 0), Some(Ok(Response::Heartbeat { .. }))));

    let mut limited = world(1);
    let start = start_activity(&limited);
    assert!(matches!(confirmed(&mut limited, [start]), [Ok(Response::ActivityTask(_))]));
    limited.failover(B, &[B]);
    assert_eq!(limited.try_start_activity(B), None, "its only attempt is used");
}

#[test]
fn a_deletion_is_acknowledged_when_the_replica_has_hidden_the_run() {
    let mut world = world(0);
    let run = world.current(A).unwrap().run.run;
    let request = send(&mut world, Call::Delete);
    while world.reply(A, request).is_none() {
        world.tick(1);
        world.deliver_frame();
    }
    assert!(!world.state(B, run).is_visible());
}

#[test]
fn buffered_events_are_confirmed_during_the_workflow_task_and_survive_their_cluster() {
    let mut world = world(0);
    let Some(Ok(Response::ActivityTask(task))) = world.try_start_activity(A) else { panic!("it starts") };
    assert!(confirmed(&mut world, [signal_call("one")])[0].is_ok());
    world.poll(A);
    let activity =
        ActivityClaim::Task { scheduled: task.scheduled, attempt: 1, version: task.version, started_time: None };
    let result = Call::CompleteActivity { activity, result: None, identity: "worker".into() };
    assert!(
        confirmed(&mut world, [result, Call::RequestCancel(Default::default()), Call::Describe])
            .iter()
            .all(Result::is_ok)
    );

    world.set_link(false);
    world.namespace.sync_replica = None;
    world.failover(B, &[B]);
    world.tick(300);
    world.signal(B, "two");
    let state = world.current(B).unwrap();
    assert!(state.execution.cancel_requested.is_some() && state.activities.table.iter().next().is_none());

    let story = world.story(B, state.run.run);
    world.deliver_namespace(&[A]);
    world.set_link(true);
    world.exchange();
    world.assert_converged();
    assert_eq!(world.story(A, state.run.run), story, "the originals are not applied again");
}

#[test]
fn a_replica_that_has_taken_over_confirms_nothing() {
    let mut world = world(0);
    world.namespace.sync_replica = Some("a".into());
    world.failover(B, &[B]);
    let request = send(&mut world, signal_call("one"));
    world.exchange();
    world.deliver_namespace(&[A]);
    assert!(format!("{:?}", world.reply(A, request)).contains("another cluster has taken over"));
}

#[test]
fn a_replica_stays_late_after_the_caller_has_given_up() {
    let mut world = world(0);
    let waited = |world: &mut World| {
        world.clusters[A].shard.poll_confirmation(world.now, world.namespace.id).unwrap().oldest_wait.as_secs()
    };
    world.set_link(false);
    let request = send(&mut world, signal_call("one"));
    world.tick(7_000);
    assert!(matches!(world.reply(A, request), Some(Err(Failure::Unavailable(_)))));
    assert_eq!(waited(&mut world), 7);
    world.set_link(true);
    world.exchange();
    assert_eq!(waited(&mut world), 0);
}

#[test]
fn waiting_for_the_replica_uses_up_no_attempt() {
    let mut world = world(1);
    world.set_link(false);
    let start = start_activity(&world);
    let request = send(&mut world, start.clone());
    (0..5).for_each(|_| world.tick(1_000));
    assert!(matches!(world.reply(A, request), Some(Err(Failure::Unavailable(_)))));
    world.tick(3_600_000);
    world.set_link(true);
    world.exchange();
    world.assert_converged();
    assert!(matches!(confirmed(&mut world, [start]), [Ok(Response::ActivityTask(task))] if task.poll.attempt == 1));
}

#[test]
fn an_eager_activity_that_was_never_delivered_is_offered_to_other_workers() {
    let (mut world, mut command) = (World::new(2), activity("pack"));
    if let Some(Attributes::ScheduleActivityTaskCommandAttributes(attributes)) = &mut command.attributes {
        attributes.retry_policy = Some(RetryPolicy { maximum_attempts: 1, ..RetryPolicy::default() });
        attributes.request_eager_execution = true;
    }
    world.enable_streaming();
    world.start(A, 0);
    let task = world.poll(A);
    world.set_sync_replica(Some(B));
    let completion = world.send_completion(A, &task, vec![command]);
    assert_eq!(world.try_start_activity(A), None, "it has started");
    (0..5).for_each(|_| world.tick(1_000));
    assert!(matches!(world.reply(A, completion), Some(Err(Failure::Unavailable(_)))));
    let start = start_activity(&world);
    assert!(matches!(confirmed(&mut world, [start]), [Ok(Response::ActivityTask(task))] if task.poll.attempt == 1));
}

#[test]
fn a_start_stands_while_a_retry_of_its_request_may_deliver_it() {
    let mut world = world(1);
    world.set_link(false);
    let start = start_activity(&world);
    let first = send(&mut world, start.clone());
    world.tick(900);
    let retry = send(&mut world, start);
    while world.reply(A, first).is_none() {
        world.tick(100);
    }
    world.set_link(true);
    world.exchange();
    assert!(matches!(world.reply(A, retry), Some(Ok(Response::ActivityTask(_)))));
    assert_eq!(world.try_start_activity(A), None, "its only attempt is running");
}

#[test]
fn a_run_is_not_found_only_once_the_replica_has_hidden_it() {
    let mut world = world(0);
    let run = world.current(A).unwrap().run.run;
    send(&mut world, Call::Delete);
    let read = send(&mut world, Call::Describe);
    let reply = loop {
        match world.reply(A, read) {
            Some(reply) => break reply,
            None => world.tick(1),
        }
        world.deliver_frame();
    };
    assert!(matches!(reply, Err(Failure::NotFound(_))) && !world.state(B, run).is_visible(), "{reply:?}");
}

#[test]
fn a_late_write_of_a_third_cluster_is_shown_only_once_the_replica_has_it() {
    let mut world = World::new(3);
    world.enable_streaming();
    world.failover(C, &[A, B, C]);
    world.exchange();
    world.failover(A, &[A, B]);
    world.tick(300);
    world.set_sync_replica(Some(B));
    let (id, versions) = (world.namespace.id, world.namespace.placement.versions());
    assert_eq!(world.clusters[A].shard.poll_earlier_writes(world.now, id, Some(&versions)), Some(versions));
    let deliver = |world: &mut World, link: (usize, usize)| {
        world.tick(50);
        let (taken, others): (_, VecDeque<_>) = world.frames.drain(..).partition(|it| (it.0, it.1) == link);
        world.frames = taken;
        (0..world.frames.len()).for_each(|_| assert!(world.deliver_frame()));
        others.into_iter().rev().for_each(|frame| world.frames.push_front(frame));
    };

    let run = world.start(C, 0);
    deliver(&mut world, (C, A));
    let read = send(&mut world, Call::Describe);
    assert!(world.has(A, run) && world.reply(A, read).is_none());
    deliver(&mut world, (A, B));
    deliver(&mut world, (B, A));
    assert!(world.has(B, run) && world.reply(A, read).is_some_and(|reply| reply.is_ok()));
}
