//! Eviction loses nothing: everything is in the store, and state that exists only in memory is not evicted.

use core::time::Duration;
use std::{format, string::ToString, vec, vec::Vec};

use proto::temporal::api::{
    enums::v1::ResourceExhaustedCause,
    query::v1::WorkflowQuery,
    taskqueue::v1::{StickyExecutionAttributes, TaskQueue},
    workflowservice::v1 as api,
};

use super::world::{A, World, activity, continue_as_new, signal_call, timer, workflow};
use crate::{
    ids::{EventId, RunId},
    io::{Call, Dispatch, Failure, Reply, Request, Response, StartedWorkflowTask},
    time::{Timestamp, proto_duration},
    workflow::MutableState,
};

/// A sticky worker takes the run through everything that has no events: attempts of workflow tasks and of an activity,
/// heartbeats, its sticky queue, and a buffered signal. The result is the same if the run is evicted after each step.
#[test]
fn attempts_heartbeats_and_sticky_queues_survive_eviction() {
    let (cached, evicted) = (run_scenario(1 << 30), run_scenario(0));
    assert_eq!(cached.0, evicted.0, "state");
    assert_eq!(cached.1, evicted.1, "answers");
    assert_eq!(cached.2, evicted.2, "offers");
}

fn run_scenario(limit: usize) -> (MutableState, Vec<Reply>, Vec<Dispatch>) {
    let mut world = World::new(1);
    world.clusters[A].shard.set_cache_limit(limit);
    let run = world.start(A, 0);
    let mut replies = Vec::new();
    let task = world.poll(A);
    replies.push(complete_sticky(&mut world, &task));
    replies.extend(world.try_start_activity(A));
    replies.extend(world.try_end_activity(A, 0));
    replies.extend(world.try_end_activity(A, 2));
    world.tick(10_000);
    replies.extend(world.try_start_activity(A));
    replies.extend(world.try_end_activity(A, 0));
    world.signal(A, "one");
    for attempt in 0..3 {
        let task = world.poll(A);
        world.signal(A, &format!("while a worker has attempt {attempt}"));
        let failed =
            Call::FailWorkflowTask(task.claim.clone(), api::RespondWorkflowTaskFailedRequest::default().into());
        replies.push(world.call(A, Some(run), failed));
        world.tick(15_000);
    }
    let is_empty = world.clusters[A].shard.cache_stats().workflows == 0;
    assert_eq!(is_empty, limit == 0);
    (world.state(A, run), replies, world.clusters[A].dispatches.clone())
}

fn complete_sticky(world: &mut World, task: &StartedWorkflowTask) -> Reply {
    let completion = api::RespondWorkflowTaskCompletedRequest {
        commands: vec![activity("x"), timer("t", 3_600)],
        sticky_attributes: Some(StickyExecutionAttributes {
            worker_task_queue: Some(TaskQueue { name: "own".to_string(), ..TaskQueue::default() }),
            schedule_to_start_timeout: Some(proto_duration(Duration::from_secs(5))),
        }),
        ..api::RespondWorkflowTaskCompletedRequest::default()
    };
    world.call(A, Some(task.view.run.run), Call::CompleteWorkflowTask(task.claim.clone(), completion.into()))
}

/// A query waits for the next workflow task, and the cache has no capacity for its run.
#[test]
fn a_pending_query_pins_its_run() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.work(A, vec![]);
    world.signal(A, "something to do");
    world.clusters[A].shard.set_cache_limit(0);
    let asked = world.send(A, query_request(run, "how"));
    world.clusters[A].shard.trim_cache();
    assert_eq!(world.reply(A, asked), None);
    let task = world.poll(A);
    assert_eq!(task.queries.len(), 1);
    world.complete(A, &task, vec![]).expect("the completion is taken");
    assert!(world.reply(A, asked).is_some());
    assert_eq!(world.clusters[A].shard.cache_stats().workflows, 0);
}

/// A caller sends a query while no worker is polling, and gives up. So does one whose query waits for a write. Neither
/// blocks the next query, and neither is delivered to a worker.
#[test]
fn an_abandoned_query_is_dropped() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    let first = world.send(A, query_request(run, "first"));
    world.clusters[A].shard.handle_caller_gone(&workflow(), first);
    world.delay_writes(A, true);
    world.send(A, Request { workflow: workflow(), run: None, call: signal_call("in the way") });
    let second = world.send(A, query_request(run, "second"));
    world.clusters[A].shard.handle_caller_gone(&workflow(), second);
    let third = world.send(A, query_request(run, "third"));
    world.commit_delayed(A);
    world.delay_writes(A, false);
    let task = world.poll(A);
    assert_eq!(task.queries.values().map(|query| query.query_type.as_str()).collect::<Vec<_>>(), ["third"]);
    world.complete(A, &task, vec![]).expect("the completion is taken");
    assert_eq!((world.reply(A, first), world.reply(A, second)), (None, None));
    assert!(world.reply(A, third).is_some());
}

fn query_request(run: RunId, query_type: &str) -> Request {
    let query = WorkflowQuery { query_type: query_type.to_string(), ..WorkflowQuery::default() };
    let request = api::QueryWorkflowRequest { query: Some(query), ..api::QueryWorkflowRequest::default() };
    let call =
        Call::Query { query: request.into(), deadline: Timestamp::MAX, consistency: crate::io::Consistency::Local };
    Request { workflow: workflow(), run: Some(run), call }
}

/// A signal is being written, and another is parked behind it, when everything evictable is evicted.
#[test]
fn a_write_in_flight_and_parked_work_are_not_evicted() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.clusters[A].shard.set_cache_limit(0);
    world.delay_writes(A, true);
    let ask =
        |world: &mut World, name| world.send(A, Request { workflow: workflow(), run: None, call: signal_call(name) });
    let asked = [ask(&mut world, "first"), ask(&mut world, "second")];
    world.clusters[A].shard.trim_cache();
    assert_eq!(world.clusters[A].shard.cache_stats().workflows, 1);
    world.commit_delayed(A);
    assert!(asked.iter().all(|asked| matches!(world.reply(A, *asked), Some(Ok(Response::Signaled { .. })))));
    assert_eq!(world.signals(A, run), "first second");
    assert_eq!(world.clusters[A].shard.cache_stats().workflows, 0);
}

/// A read is in flight when everything evictable is evicted.
#[test]
fn a_slot_with_a_read_in_flight_is_not_evicted() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.restart(A);
    world.clusters[A].shard.set_cache_limit(0);
    let request = Request { workflow: workflow(), run: None, call: signal_call("late") };
    let (now, id) = (world.now, crate::io::RequestId(1 << 40));
    world.clusters[A].shard.handle_request(now, id, request);
    world.clusters[A].shard.trim_cache();
    world.run_outputs(A);
    assert!(matches!(world.reply(A, id), Some(Ok(_))));
    assert_eq!(world.signals(A, run), "late");
}

/// Workflows keep starting, and the cache stays within its limit, holding the most recently used.
#[test]
fn the_cache_stays_within_its_limit() {
    let mut world = World::new(1);
    world.start(A, 0);
    let one = world.clusters[A].shard.cache_stats().bytes;
    world.clusters[A].shard.set_cache_limit(10 * one);
    for number in 0..200 {
        let mut key = workflow();
        key.workflow = format!("{number}").as_str().into();
        let call = world.start_call(0);
        world.send(A, Request { workflow: key, run: None, call });
        assert!(world.clusters[A].shard.cache_stats().bytes <= 10 * one);
    }
    let cache = world.clusters[A].shard.cache_stats();
    assert!((5..=10).contains(&cache.workflows), "{cache:?}");
    assert_eq!(cache.evicted, 201 - cache.workflows as u64);
}

/// The estimated size of a run grows with its pending activities, and is about the same after a reload.
#[test]
fn pending_activities_count_towards_the_estimated_size() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    let bytes = |world: &World| world.clusters[A].shard.cache_stats().bytes;
    let before = bytes(&world);
    world.work(A, (0..100).map(|number| activity(&format!("{number}"))).collect());
    let with = bytes(&world);
    assert!(100 * 500 < with - before && with - before < 100 * 5_000, "{before} {with}");
    world.restart(A);
    world.signal(A, "read again");
    let read = bytes(&world);
    assert!(with.abs_diff(read) < with / 20, "{with} when written, {read} when read");
    assert!(world.has(A, run));
}

/// A workflow continues as new indefinitely. Its earlier runs do not stay in memory, but can still be read.
#[test]
fn a_workflow_that_keeps_continuing_as_new_stays_small() {
    let mut world = World::new(1);
    let first = world.start(A, 0);
    let mut peak = [0, 0];
    for round in 0..40 {
        world.work(A, vec![continue_as_new()]);
        world.tick(1_000);
        let peak = &mut peak[usize::from(round >= 20)];
        *peak = (*peak).max(world.clusters[A].shard.cache_stats().bytes);
    }
    assert!(peak[1] <= peak[0] + peak[0] / 10, "{peak:?}");
    assert!(matches!(world.call(A, Some(first), Call::View), Ok(Response::View(view)) if !view.is_open));
    assert!(!matches!(world.try_signal(A, None, "goes on"), Err(Failure::NotFound(_))));
}

/// Callers signal a workflow faster than it can be written. They are throttled, but the worker is not.
#[test]
fn a_busy_workflow_throttles_callers_but_not_its_worker() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.delay_writes(A, true);
    let ask = |world: &mut World, call| world.send(A, Request { workflow: workflow(), run: Some(run), call });
    let asked: Vec<_> = (0..2_010).map(|number| ask(&mut world, signal_call(&format!("{number}")))).collect();
    let (scheduled, poll) = (EventId(2), api::PollWorkflowTaskQueueRequest::default().into());
    let taken = ask(&mut world, Call::StartWorkflowTask { scheduled, request_id: "poll".to_string(), poll });
    let busy = ResourceExhaustedCause::BusyWorkflow.into();
    let is_busy = |reply: &Reply| matches!(reply, Err(Failure::ResourceExhausted { cause, .. }) if *cause == busy);
    let refused = asked.iter().filter_map(|asked| world.reply(A, *asked)).filter(is_busy).count();
    assert_eq!(refused, 9, "one is under way, and 2,000 wait");
    world.commit_delayed(A);
    assert!(matches!(world.reply(A, taken), Some(Ok(_))));
    assert_eq!(world.signals(A, run).split(' ').count(), 2_001);
}
