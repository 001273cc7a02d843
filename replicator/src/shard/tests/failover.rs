//! A namespace fails over while a workflow task is started and signals are buffered behind it. Also, a stream restarts.

use core::time::Duration;
use std::{string::ToString, vec};

use proto::temporal::api::{
    taskqueue::v1::{StickyExecutionAttributes, TaskQueue},
    workflowservice::v1::RespondWorkflowTaskCompletedRequest,
};

use super::world::{A, B, C, World};
use crate::{
    io::{Call, DispatchQueue},
    time::proto_duration,
};

/// A run in `a` with a started workflow task, replicated to every cluster.
fn with_started_task(clusters: usize) -> (World, crate::ids::RunId) {
    let mut world = World::new(clusters);
    let run = world.start(A, 0);
    world.poll(A);
    world.deliver_all();
    (world, run)
}

/// The buffered events are flushed under the version that they were accepted under.
#[test]
fn active_to_passive() {
    let (mut world, run) = with_started_task(2);
    world.signal(A, "kept");
    world.failover(B, &[A, B]);
    world.deliver_all();
    let history = "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted 4@1:TaskFailed 5@1:!kept 6@1:TaskScheduled";
    assert_eq!([A, B].map(|cluster| world.story(cluster, run)), [history, history]);
    world.assert_converged();
}

/// Temporal writes the buffered events under the old version, and the others under the new one. Here all events behind
/// one task share the new version: no other cluster can have written under the old one.
#[test]
fn active_to_active() {
    let (mut world, run) = with_started_task(2);
    world.signal(A, "kept");
    world.failover(B, &[]);
    world.failover(A, &[A, B]);
    world.signal(A, "new");
    world.deliver_all();
    let history = world.story(A, run);
    assert!(history.contains("3@1:TaskStarted 4@11:TaskFailed"), "{history}");
    assert_eq!((world.signals(A, run), world.signals(B, run)), ("kept new".to_string(), "kept new".to_string()));
    assert!(history.contains("!kept") && !history.contains("@1:!"), "{history}");
    world.assert_converged();
}

/// The other cluster's workflow task is failed under this cluster's version, with its first change.
#[test]
fn passive_to_active() {
    let (mut world, run) = with_started_task(2);
    world.failover(B, &[B]);
    assert_eq!(world.story(B, run), "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted", "nothing is touched before that");
    world.signal(B, "new");
    assert_eq!(
        world.story(B, run),
        "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted 4@2:TaskFailed 5@2:TaskScheduled 6@2:!new"
    );
    world.deliver_all();
    world.deliver_namespace(&[A]);
    world.assert_converged();
}

/// A cluster that stays a standby writes nothing.
#[test]
fn passive_to_passive() {
    let (mut world, run) = with_started_task(3);
    world.failover(B, &[A, B, C]);
    assert_eq!(world.story(C, run), "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted");
    world.signal(B, "new");
    world.deliver_all();
    assert_eq!(world.story(C, run), world.story(B, run));
    world.assert_converged();
}

/// A source has lost its peer's watermark, and resends everything. The tasks change nothing, and are acknowledged.
#[test]
fn a_source_restarts_from_an_older_cursor() {
    let (mut world, run) = with_started_task(2);
    world.signal(A, "one");
    world.deliver_all();
    let before = world.snapshot(B);
    world.restart(A);
    world.flush();
    assert!(!world.wires.is_empty(), "it tells again");
    world.deliver_all();
    assert_eq!(world.snapshot(B), before);
    assert_eq!(world.tree(B, run), world.tree(A, run));
    assert!(world.error_reports().is_empty());
}

/// A worker of `a` has the run in its cache, and then a worker of `b` continues it. Back in `a`, the next worker must
/// get the whole history: the cached state ends before the events that a sticky task would carry.
#[test]
fn stickiness_is_cleared_when_the_run_continues_elsewhere() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    let task = world.poll(A);
    let completion = RespondWorkflowTaskCompletedRequest {
        sticky_attributes: Some(StickyExecutionAttributes {
            worker_task_queue: Some(TaskQueue { name: "own".to_string(), ..TaskQueue::default() }),
            schedule_to_start_timeout: Some(proto_duration(Duration::from_secs(5))),
        }),
        ..RespondWorkflowTaskCompletedRequest::default()
    };
    world.call(A, Some(run), Call::CompleteWorkflowTask(task.claim, completion.into())).expect("it is taken");
    world.deliver_all();
    world.failover(B, &[A, B]);
    let is_cached = |world: &World| world.state(A, run).local.sticky.is_some();
    assert!(is_cached(&world));
    world.signal(B, "one");
    world.work(B, vec![]);
    world.deliver_all();
    assert!(!is_cached(&world));
    world.failover(A, &[A, B]);
    world.signal(A, "two");
    let offer = world.clusters[A].dispatches.last().expect("a task waits");
    assert_eq!(offer.queue, DispatchQueue::Workflow("orders".to_string()));
}
