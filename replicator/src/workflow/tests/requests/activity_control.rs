//! Operator commands on pending activities.

use std::{
    string::{String, ToString},
    vec::Vec,
};

use proto::temporal::api::{
    activity::v1::ActivityOptions,
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        PauseActivityRequest, ResetActivityRequest, UnpauseActivityRequest, UpdateActivityOptionsRequest,
        pause_activity_request, reset_activity_request, unpause_activity_request, update_activity_options_request,
    },
};

use super::world::*;
use crate::{
    io::{Call, Reply, Response},
    task::{TaskKind, TransferTask},
};

const GONE: &str = "NotFound: invalid activityID or activity already timed out or invoking workflow is completed";

#[test]
fn a_paused_activity_is_offered_to_nobody() {
    let mut world = scheduled();
    assert_eq!(offers(&world), 1);
    pause(&mut world, "first").unwrap();
    assert_eq!(offers(&world), 0);
    pause(&mut world, "first").unwrap();
    assert_eq!(refusal(pause(&mut world, "second")), "FailedPrecondition(\"activity is already paused\")");
    unpause(&mut world, false).unwrap();
    assert_eq!(offers(&world), 1);
    world.take_activity("a");
}

#[test]
fn a_running_attempt_learns_that_it_is_paused() {
    let mut world = scheduled();
    let task = world.take_activity("a");
    pause(&mut world, "").unwrap();
    let paused = Response::Heartbeat { cancel_requested: false, is_paused: true, is_reset: false };
    assert_eq!(world.heartbeat(task.claim(), "half"), Ok(paused));
    world.fail_activity(task.claim()).unwrap();
    world.pass(100);
    assert_eq!(offers(&world), 0, "there is no other attempt while it is paused");
    unpause(&mut world, false).unwrap();
    let next = world.take_activity("a");
    assert_eq!((next.poll.attempt, next.poll.heartbeat_details), (2, Some(payloads("half"))));
}

#[test]
fn a_reset_counts_attempts_from_one() {
    let mut world = scheduled();
    let first = world.take_activity("a");
    world.fail_activity(first.claim()).unwrap();
    world.pass(1);
    let second = world.take_activity("a");
    assert_eq!(second.poll.attempt, 2);
    reset(&mut world, true).unwrap();
    let expected = Response::Heartbeat { cancel_requested: false, is_paused: false, is_reset: true };
    assert_eq!(world.heartbeat(second.claim(), "half"), Ok(expected));
    world.fail_activity(second.claim()).unwrap();
    world.pass(1);
    let third = world.take_activity("a");
    assert_eq!((third.poll.attempt, third.poll.heartbeat_details.clone()), (2, None));
    world.fail_activity(third.claim()).unwrap();
    reset(&mut world, false).unwrap();
    let fourth = world.take_activity("a");
    assert_eq!(fourth.poll.attempt, 1, "it does not wait for its next attempt");
    assert_eq!(refusal(world.complete_activity(first.claim())), GONE, "a token is about one attempt alone");
    world.complete_activity(fourth.claim()).unwrap();
}

#[test]
fn options_change_and_are_restored() {
    let mut world = scheduled();
    let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
    let requested = ActivityOptions {
        task_queue: Some(TaskQueue { name: "other".to_string(), ..Default::default() }),
        start_to_close_timeout: seconds(3),
        heartbeat_timeout: seconds(99),
        ..Default::default()
    };
    change(&mut world, &requested, &["task_queue.name", "start_to_close_timeout"]).unwrap();
    let activity = world.cluster.state().activities.by_id("a").unwrap();
    assert_eq!(activity.attributes.task_queue.as_ref().unwrap().name, "other");
    assert_eq!(activity.attributes.start_to_close_timeout, seconds(3));
    assert_ne!(activity.attributes.heartbeat_timeout, seconds(99), "the mask does not name it");
    let text = refusal(change(&mut world, &requested, &["start_to_close_timeout", "colour"]));
    assert_eq!(text, "InvalidArgument: UpdateMask: activity options have no \"colour\" that can be changed");

    world.take_activity("a");
    world.pass(3);
    let activity = world.cluster.state().activities.by_id("a").unwrap();
    assert_eq!(activity.attempt, 2, "the new timeout ended the attempt");
    let restore = update_activity_options_request::Activity::MatchAll(true);
    let restore =
        UpdateActivityOptionsRequest { activity: Some(restore), restore_original: true, ..Default::default() };
    world.ask(Call::UpdateActivityOptions(restore.into())).unwrap();
    let activity = world.cluster.state().activities.by_id("a").unwrap();
    assert_eq!(activity.as_scheduled(), *activity.attributes);
    assert_ne!(activity.attributes.task_queue.as_ref().unwrap().name, "other");
}

#[test]
fn nothing_changes_for_activities_that_are_not_there() {
    let mut world = scheduled();
    let activity = Some(pause_activity_request::Activity::Type("unknown".to_string()));
    let unknown = PauseActivityRequest { activity, ..Default::default() };
    let text = "NotFound: Can't find pending activity with such ID. Invalid activityID or activity already completed";
    assert_eq!(refusal(world.ask(Call::PauseActivity(unknown.into()))), text);
    let text = "InvalidArgument: Either Activity.Id or Activity.Type should be set on request.";
    assert_eq!(refusal(world.ask(Call::PauseActivity(Default::default()))), text);
    assert_eq!(offers(&world), 1);
}

fn scheduled() -> World {
    let mut world = World::taken();
    world.complete([activity("a")]).unwrap();
    world
}

/// The number of transfer tasks that dispatch activities to workers.
fn offers(world: &World) -> usize {
    let is_offer = |kind: &TaskKind| matches!(kind, TaskKind::Transfer(TransferTask::Dispatch(offer)) if matches!(offer.queue, crate::io::DispatchQueue::Activity(_)));
    world.cluster.tasks.values().filter(|task| is_offer(&task.kind)).count()
}

fn pause(world: &mut World, request_id: &str) -> Reply {
    let activity = Some(pause_activity_request::Activity::Id("a".to_string()));
    let request = PauseActivityRequest { activity, request_id: request_id.to_string(), ..Default::default() };
    world.ask(Call::PauseActivity(request.into()))
}

fn unpause(world: &mut World, reset_attempts: bool) -> Reply {
    let activity = Some(unpause_activity_request::Activity::Id("a".to_string()));
    let request = UnpauseActivityRequest { activity, reset_attempts, ..Default::default() };
    world.ask(Call::UnpauseActivity(request.into()))
}

fn reset(world: &mut World, reset_heartbeat: bool) -> Reply {
    let activity = Some(reset_activity_request::Activity::Id("a".to_string()));
    let request = ResetActivityRequest { activity, reset_heartbeat, ..Default::default() };
    world.ask(Call::ResetActivity(request.into()))
}

fn change(world: &mut World, options: &ActivityOptions, mask: &[&str]) -> Reply {
    let paths: Vec<String> = mask.iter().map(ToString::to_string).collect();
    let request = UpdateActivityOptionsRequest {
        activity: Some(update_activity_options_request::Activity::Id("a".to_string())),
        activity_options: Some(options.clone()),
        update_mask: Some(prost_types::FieldMask { paths }),
        ..Default::default()
    };
    world.ask(Call::UpdateActivityOptions(request.into()))
}
