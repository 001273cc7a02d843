//! Tasks that were with the workers of a lost cluster do not wait for their timeouts.

use std::vec;

use proto::temporal::api::{command::v1::command::Attributes, common::v1::RetryPolicy};

use super::world::{A, B, World, activity};
use crate::namespace::Namespace;

#[test]
fn a_started_workflow_task_goes_out_again() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.poll(A);
    world.deliver_all();
    world.set_link(false);
    world.failover(B, &[B]);
    assert_eq!(world.story(B, run), "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted 4@2:TaskFailed 5@2:TaskScheduled");
}

#[test]
fn the_workflow_task_of_a_slow_cluster_is_left_alone_until_it_answers_or_disconnects() {
    for answers in [false, true] {
        let mut world = World::new(2);
        world.enable_streaming();
        let run = world.start(A, 0);
        world.poll(A);
        world.exchange();
        world.failover(B, &[B]);
        world.tick(300);
        assert!(world.story(B, run).ends_with("3@1:TaskStarted"));
        if answers {
            world.deliver_namespace(&[A]);
            world.exchange();
        } else {
            world.set_link(false);
        }
        assert!(world.story(B, run).ends_with("4@2:TaskFailed 5@2:TaskScheduled"), "answers: {answers}");
    }
}

/// The attempt of an activity in `b`, after `a` has started the first and `failover` has happened.
fn attempt_after(option: &str, maximum_attempts: i32, failover: impl Fn(&mut World)) -> i32 {
    let (mut world, mut command) = (World::new(2), activity("pack"));
    if let Some(Attributes::ScheduleActivityTaskCommandAttributes(attributes)) = &mut command.attributes {
        attributes.retry_policy = Some(RetryPolicy { maximum_attempts, ..RetryPolicy::default() });
    }
    world.enable_streaming();
    world.set_data(Namespace::RETRY_ACTIVITIES_KEY, option);
    world.start(A, 0);
    world.work(A, vec![command]);
    assert!(matches!(world.try_start_activity(A), Some(Ok(_))));
    world.exchange();
    failover(&mut world);
    world.tick(300);
    world.current(B).unwrap().activities.table.iter().next().unwrap().1.attempt
}

fn killed(world: &mut World) {
    world.set_link(false);
    world.failover(B, &[B]);
}

#[test]
fn an_activity_is_retried_if_the_namespace_and_its_retry_policy_allow_it() {
    assert_eq!(attempt_after("true", 2, killed), 2);
    assert_eq!(attempt_after("true", 1, killed), 1);
    assert_eq!(attempt_after("false", 2, killed), 1);
}

#[test]
fn a_frozen_cluster_counts_as_lost_once_its_stream_is_closed_unless_the_worker_has_reported() {
    for (has_heartbeat, attempt) in [(false, 2), (true, 1)] {
        let frozen = |world: &mut World| {
            world.failover(B, &[B]);
            world.tick(300);
            assert!(!has_heartbeat || matches!(world.try_end_activity(B, 0), Some(Ok(_))));
            world.set_link(false);
        };
        assert_eq!(attempt_after("true", 0, frozen), attempt);
    }
}

#[test]
fn a_cluster_that_has_answered_the_failover_is_not_lost() {
    let connected = |world: &mut World| {
        world.failover(B, &[B, A]);
        world.exchange();
        world.tick(300);
        world.set_link(false);
    };
    assert_eq!(attempt_after("true", 0, connected), 1);
}
