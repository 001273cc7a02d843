//! Updates across failovers, resets and restarts: an update that a worker accepted is recorded exactly once, wherever
//! the workflow continues.

use std::{
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use prost_types::Any;
use proto::temporal::api::{
    enums::v1::UpdateWorkflowExecutionLifecycleStage as Stage,
    protocol::v1::Message,
    update::v1::{Acceptance, Input, Meta, Outcome, Request as Asked, Response as Answered, UpdateRef, WaitPolicy},
    workflowservice::v1 as api,
};

use super::world::{A, B, World, continue_as_new, done, workflow};
use crate::{
    ids::RunId,
    io::{Call, Failure, Reply, Request, RequestId, Response, StartedWorkflowTask, UpdateStage},
    workflow::messages::updates_in_memory::id_of,
};

fn wait(stage: Stage) -> Option<WaitPolicy> {
    Some(WaitPolicy { lifecycle_stage: stage.into() })
}

/// Sends an update. The reply comes once a worker has accepted it.
pub(super) fn update(world: &mut World, cluster: usize, id: &str) -> RequestId {
    update_until(world, cluster, id, Stage::Accepted)
}

fn update_until(world: &mut World, cluster: usize, id: &str, stage: Stage) -> RequestId {
    let asked = Asked {
        meta: Some(Meta { update_id: id.to_string(), ..Default::default() }),
        input: Some(Input { name: "add".to_string(), ..Default::default() }),
        ..Default::default()
    };
    let request =
        api::UpdateWorkflowExecutionRequest { request: Some(asked), wait_policy: wait(stage), ..Default::default() };
    world.send(cluster, Request { workflow: workflow(), run: None, call: Call::Update(request.into()) })
}

/// The lifecycle stage of an update.
fn stage(world: &mut World, cluster: usize, id: &str) -> Option<UpdateStage> {
    let update_ref = Some(UpdateRef { update_id: id.to_string(), ..Default::default() });
    let request = api::PollWorkflowExecutionUpdateRequest { update_ref, ..Default::default() };
    match world.call(cluster, None, Call::PollUpdate(request.into())) {
        Ok(Response::Updated(updated)) => Some(updated.stage),
        _ => None,
    }
}

/// A worker accepts the updates that come with its task, and completes them if `completes`. Returns their ids.
pub(super) fn work(world: &mut World, cluster: usize, completes: bool) -> String {
    let task = world.poll(cluster);
    let ids = updates_in(world, cluster, &task);
    accept_updates(world, cluster, &task, completes).expect("the completion is taken");
    ids.join(" ")
}

/// The updates that a worker learns of with its task: from events, and from messages.
fn updates_in(world: &World, cluster: usize, task: &StartedWorkflowTask) -> Vec<String> {
    let state = world.current(cluster).expect("a run");
    let admitted = state.updates.admitted().map(|update| id_of(update).to_string());
    admitted.chain(task.messages.iter().map(|message| message.protocol_instance_id.clone())).collect()
}

fn accept_updates(world: &mut World, cluster: usize, task: &StartedWorkflowTask, completes: bool) -> Reply {
    let message = |id: &str, body: Any| Message {
        id: format!("{id} {}", body.type_url),
        protocol_instance_id: id.to_string(),
        body: Some(body),
        sequencing_id: None,
    };
    let messages = updates_in(world, cluster, task).into_iter().flat_map(|id| {
        let accepted = Acceptance {
            accepted_request_message_id: format!("{id}/request"),
            accepted_request_sequencing_event_id: task.claim.scheduled.0,
            accepted_request: None,
        };
        let meta = Some(Meta { update_id: id.clone(), ..Default::default() });
        let answered = Answered { meta, outcome: Some(Outcome::default()) };
        let accepted = message(&id, Any::from_msg(&accepted).unwrap());
        let completed = completes.then(|| message(&id, Any::from_msg(&answered).unwrap()));
        [Some(accepted), completed].into_iter().flatten()
    });
    let messages = messages.collect();
    let completion = api::RespondWorkflowTaskCompletedRequest { messages, ..Default::default() };
    let call = Call::CompleteWorkflowTask(task.claim.clone(), completion.into());
    world.call(cluster, Some(task.view.run.run), call)
}

#[test]
fn a_repeat_of_an_update_gets_its_first_result_after_many_runs_and_a_failover() {
    let (mut world, first) = idle(2);
    update(&mut world, A, "charge");
    assert_eq!(work(&mut world, A, true), "charge");
    for number in 0..40 {
        world.signal(A, &format!("s{number}"));
        world.tick(1_100);
        world.work(A, vec![continue_as_new()]);
    }
    world.deliver_all();
    world.failover(B, &[A, B]);
    let repeat = update_until(&mut world, B, "charge", Stage::Completed);
    let Some(Ok(Response::Updated(updated))) = world.reply(B, repeat) else { panic!("the update runs again") };
    assert_eq!((updated.run, updated.stage), (first, UpdateStage::Completed));
}

/// `clusters` clusters with a workflow that has completed its first task. It is active in `a`.
fn idle(clusters: usize) -> (World, RunId) {
    let mut world = World::new(clusters);
    let run = world.start(A, 0);
    world.work(A, vec![]);
    world.deliver_all();
    (world, run)
}

#[test]
fn every_cluster_knows_an_update_that_was_accepted() {
    let (mut world, _) = idle(2);
    let asked = update(&mut world, A, "u");
    assert_eq!(work(&mut world, A, false), "u");
    assert!(matches!(world.reply(A, asked), Some(Ok(Response::Updated(_)))));
    world.deliver_all();
    world.assert_converged();
    assert_eq!(stage(&mut world, B, "u"), Some(UpdateStage::Accepted));
    for cluster in [A, B] {
        world.restart(cluster);
        assert_eq!(stage(&mut world, cluster, "u"), Some(UpdateStage::Accepted));
    }
}

/// `b` takes over without having received the update that `a` accepted.
#[test]
fn an_update_that_a_losing_branch_accepted_is_reapplied_to_the_winner() {
    for completes in [false, true] {
        let (mut world, run) = idle(2);
        world.failover(B, &[B]);
        update(&mut world, A, "lost");
        assert_eq!(work(&mut world, A, completes), "lost");
        world.signal(B, "won");
        world.deliver_all();
        assert!(world.story(B, run).contains("UpdateAdmitted"), "{}", world.story(B, run));
        world.restart(B);
        assert_eq!(work(&mut world, B, true), "lost");
        world.deliver_all();
        world.assert_converged();
        assert_eq!(stage(&mut world, A, "lost"), Some(UpdateStage::Completed));
        assert_eq!(world.story(A, run).matches("UpdateAdmitted").count(), 1);
        assert_eq!(world.story(A, run).matches("UpdateAccepted").count(), 1);
    }
}

/// The caller got no reply from `a`, and sent the same update to `b`.
#[test]
fn an_update_that_both_sides_had_counts_once() {
    let (mut world, run) = idle(2);
    world.failover(B, &[B]);
    update(&mut world, A, "same");
    work(&mut world, A, true);
    update(&mut world, B, "same");
    work(&mut world, B, true);
    world.deliver_all();
    world.assert_converged();
    assert!(!world.story(B, run).contains("UpdateAdmitted"), "{}", world.story(B, run));

    // The worker of `b` holds the update when the acceptance from `a` arrives.
    let (mut world, run) = idle(2);
    world.failover(B, &[B]);
    world.signal(B, "won");
    world.work(B, vec![]);
    update(&mut world, A, "same");
    work(&mut world, A, true);
    update(&mut world, B, "same");
    let task = world.poll(B);
    world.deliver_all();
    accept_updates(&mut world, B, &task, true).unwrap();
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.story(B, run).matches("UpdateAccepted").count(), 1, "{}", world.story(B, run));
}

/// `b` takes over before it receives what `a` accepted, and has no conflicting events of its own.
#[test]
fn late_events_resolve_waiting_callers() {
    let (mut world, run) = idle(2);
    world.failover(B, &[B]);
    update(&mut world, A, "same");
    work(&mut world, A, true);
    let [same, other] = ["same", "other"].map(|id| update(&mut world, B, id));
    world.poll(B);
    world.deliver_all();
    assert!(matches!(world.reply(B, same), Some(Ok(Response::Updated(_)))));
    assert_eq!(world.reply(B, other), None);
    assert_eq!(work(&mut world, B, true), "other");
    assert!(matches!(world.reply(B, other), Some(Ok(Response::Updated(_)))));
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.story(B, run).matches("UpdateAccepted").count(), 2, "{}", world.story(B, run));
}

/// `a` learns from the events of `b` that the run has continued as new, before it learns of the failover.
#[test]
fn an_update_that_will_be_reapplied_is_not_refused() {
    let (mut world, _) = idle(2);
    world.failover(B, &[B]);
    let asked = update_until(&mut world, A, "lost", Stage::Completed);
    assert_eq!(work(&mut world, A, false), "lost");
    world.signal(B, "won");
    world.work(B, vec![continue_as_new()]);
    world.deliver_all();
    let reply = world.reply(A, asked);
    assert!(matches!(reply, Some(Err(Failure::Unavailable(_)))), "{reply:?}");
    world.tick(1_000);
    assert_eq!(work(&mut world, B, true), "lost");
}

#[test]
fn waiting_callers_are_redirected_to_the_new_active_cluster() {
    let (mut world, _) = idle(2);
    let asked = update(&mut world, A, "u");
    world.failover(B, &[A, B]);
    let reply = world.reply(A, asked);
    assert!(matches!(&reply, Some(Err(Failure::NotActive { active, .. })) if active == "b"), "{reply:?}");
    world.deliver_all();
    update(&mut world, B, "u");
    assert_eq!(work(&mut world, B, true), "u");
    world.deliver_all();
    world.assert_converged();
}

#[test]
fn a_reset_reapplies_accepted_updates() {
    let (mut world, run) = idle(2);
    update(&mut world, A, "before");
    work(&mut world, A, true);
    update(&mut world, A, "after");
    work(&mut world, A, true);
    // 5 TaskScheduled, 6 TaskStarted, 7 TaskCompleted, 8 and 9 "before", 10 TaskScheduled, 11 TaskStarted
    let new = world.reset(A, run, 12);
    let history = world.story(A, new);
    assert!(history.ends_with("12@1:TaskFailed 13@1:UpdateAdmitted 14@1:TaskScheduled"), "{history}");
    world.restart(A);
    assert_eq!(stage(&mut world, A, "before"), Some(UpdateStage::Completed));
    assert_eq!(stage(&mut world, A, "after"), Some(UpdateStage::Admitted));
    assert_eq!(work(&mut world, A, true), "after");
    world.signal(A, "enough");
    world.work(A, vec![done()]);
    world.deliver_all();
    world.assert_converged();
}

#[test]
fn an_update_takes_one_write() {
    let (mut world, run) = idle(2);
    let before = world.state(A, run).local.record_version;
    update(&mut world, A, "u");
    assert_eq!(work(&mut world, A, true), "u");
    assert_eq!(world.state(A, run).local.record_version.0, before.0 + 1);
}

#[test]
fn a_speculative_task_times_out() {
    let (mut world, _) = idle(2);
    let asked = update(&mut world, A, "u");
    world.poll(A);
    world.tick_far(200);
    assert_eq!(work(&mut world, A, true), "u");
    assert!(matches!(world.reply(A, asked), Some(Ok(Response::Updated(_)))));
}

#[test]
fn a_speculative_task_is_dequeued_when_its_workflow_is_evicted() {
    let (mut world, _) = idle(2);
    let asked = update(&mut world, A, "u");
    let shard = &mut world.clusters[A].shard;
    assert_eq!(shard.queues.reprocess(workflow().namespace).len(), 1);
    shard.set_cache_limit(0);
    shard.handle_caller_gone(&workflow(), asked);
    assert_eq!(shard.queues.reprocess(workflow().namespace), []);
}

#[test]
fn a_signal_that_is_decided_with_an_update_gets_a_task_that_peers_know() {
    let (mut world, run) = idle(2);
    world.delay_writes(A, true);
    let first = Request { workflow: workflow(), run: None, call: Call::Pause(Default::default()) };
    world.send(A, first.clone());
    world.send(A, Request { call: Call::Unpause(Default::default()), ..first.clone() });
    world.send(A, Request { call: super::world::signal_call("one"), ..first });
    update(&mut world, A, "u");
    world.delay_writes(A, false);
    world.commit_delayed(A);
    world.deliver_all();
    assert!(world.story(B, run).ends_with("TaskScheduled"), "{}", world.story(B, run));
}
