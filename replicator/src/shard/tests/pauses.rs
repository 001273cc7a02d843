//! An operator pauses a workflow. None of its tasks is dispatched, in any cluster, until it is unpaused.

use std::{string::String, vec};

use proto::temporal::api::{enums::v1::WorkflowExecutionStatus, workflowservice::v1 as api};

use super::world::{A, B, World, activity, continue_as_new};
use crate::io::{Call, DispatchQueue, Failure, Reply};

fn pause(world: &mut World, cluster: usize) -> Reply {
    world.call(cluster, None, Call::Pause(api::PauseWorkflowExecutionRequest::default().into()))
}

fn unpause(world: &mut World, cluster: usize) -> Reply {
    world.call(cluster, None, Call::Unpause(api::UnpauseWorkflowExecutionRequest::default().into()))
}

/// The tasks dispatched since the last call: `w` for a workflow task, `a` for an activity.
fn dispatched(world: &mut World, cluster: usize) -> String {
    let offers = std::mem::take(&mut world.clusters[cluster].dispatches);
    offers.iter().map(|offer| if matches!(offer.queue, DispatchQueue::Activity(_)) { 'a' } else { 'w' }).collect()
}

fn is_paused(world: &World, cluster: usize) -> bool {
    world.current(cluster).expect("a run").status() == WorkflowExecutionStatus::Paused
}

#[test]
fn a_paused_workflow_dispatches_nothing_until_it_is_unpaused() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    dispatched(&mut world, A);
    pause(&mut world, A).expect("paused");
    world.signal(A, "one");
    world.deliver_all();
    assert_eq!((dispatched(&mut world, A), is_paused(&world, A), is_paused(&world, B)), (String::new(), true, true));
    world.assert_converged();
    assert!(matches!(pause(&mut world, A), Err(Failure::FailedPrecondition(_))));
    unpause(&mut world, A).expect("it goes on");
    assert_eq!((dispatched(&mut world, A), is_paused(&world, A)), ("aw".into(), false));
    assert!(matches!(unpause(&mut world, A), Err(Failure::FailedPrecondition(_))));
    world.deliver_all();
    world.assert_converged();
}

/// The workflow task that was waiting for a worker is failed, and the next one starts again at attempt 1.
#[test]
fn a_scheduled_workflow_task_is_withdrawn() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    pause(&mut world, A).expect("paused");
    unpause(&mut world, A).expect("it goes on");
    let history = "1@1:Started 2@1:TaskScheduled 3@1:TaskFailed 4@1:Paused 5@1:Unpaused 6@1:TaskScheduled";
    assert_eq!(world.story(A, run), history);
    let state = world.current(A).expect("a run");
    assert_eq!(state.workflow_task.pending.map(|task| task.attempt), Some(1));
    world.work(A, vec![]);
    world.deliver_all();
    world.assert_converged();
}

/// The namespace fails over. The new active cluster neither dispatches nor loses any task.
#[test]
fn a_pause_survives_a_failover() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    pause(&mut world, A).expect("paused");
    world.signal(A, "one");
    world.deliver_all();
    world.failover(B, &[A, B]);
    world.tick(1_000);
    assert_eq!((dispatched(&mut world, B), is_paused(&world, B)), (String::new(), true));
    world.restart(B);
    assert_eq!(dispatched(&mut world, B), "");
    unpause(&mut world, B).expect("it goes on");
    assert_eq!(dispatched(&mut world, B), "aw");
    world.deliver_all();
    world.assert_converged();
}

/// The next run of the workflow is not paused.
#[test]
fn a_started_workflow_task_can_still_be_completed() {
    let mut world = World::new(1);
    let first = world.start(A, 0);
    let task = world.poll(A);
    pause(&mut world, A).expect("paused");
    assert!(is_paused(&world, A), "before any event says so");
    world.complete(A, &task, vec![activity("pack")]).expect("the task is taken");
    assert!(world.story(A, first).ends_with("Paused"), "{}", world.story(A, first));
    dispatched(&mut world, A);
    world.tick(1_000);
    assert_eq!(dispatched(&mut world, A), "");
    unpause(&mut world, A).expect("it goes on");
    world.work(A, vec![continue_as_new()]);
    assert!(!is_paused(&world, A));
}

#[test]
fn a_workflow_paused_during_its_start_delay_writes_nothing_until_it_is_unpaused() {
    let mut world = World::new(2);
    let run = world.start(A, 5);
    pause(&mut world, A).expect("paused");
    let record = world.state(A, run).local.record_version;
    world.tick_far(10);
    assert_eq!(world.state(A, run).local.record_version, record);
    unpause(&mut world, A).expect("it goes on");
    world.tick(1);
    assert_eq!(dispatched(&mut world, A), "w");
}
