//! Successor runs: what they inherit, and how a workflow is retried or repeated by its cron schedule.

use alloc::string::{String, ToString};
use core::time::Duration;

use proto::temporal::api::{
    common::v1::Payloads,
    enums::v1::{ContinueAsNewInitiator, RetryState},
    failure::v1::Failure,
    history::v1::WorkflowExecutionStartedEventAttributes,
};

use super::cron::Cron;
use crate::{
    ids::RunId,
    time::{Timestamp, proto_duration},
    workflow::{
        EventMeta, MutableState,
        retry::{Attempt, Decision},
        transaction::draft::{Draft, Transition},
    },
};

/// The next run of a chain, before it is started.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::workflow) struct Successor {
    /// The run.
    pub(in crate::workflow) run: RunId,
    /// Its first event.
    pub(in crate::workflow) started: WorkflowExecutionStartedEventAttributes,
}

/// The run that retries this failed run, or the reason why there is no retry.
pub(in crate::workflow) fn retry(transition: &mut Transition<'_>, failure: &Failure) -> Result<Successor, RetryState> {
    let start = &transition.run.state.execution.start;
    let attempt = Attempt {
        policy: start.retry_policy(),
        number: start.attributes.attempt.max(1),
        failure,
        now: transition.now,
        expiration: transition.run.state.execution_expiration(),
    };
    let delay = match decide_retry(&attempt) {
        Decision::Retry(delay) => delay,
        Decision::GiveUp(state) => return Err(state),
    };
    let attempt = attempt.number.saturating_add(1);
    Ok(build_successor(transition, delay, |next| WorkflowExecutionStartedEventAttributes {
        initiator: ContinueAsNewInitiator::Retry.into(),
        continued_failure: Some(failure.clone()),
        attempt,
        ..next
    }))
}

/// The next run of a cron workflow. `outcome` is this run's result or failure.
pub(in crate::workflow) fn next_cron_run(
    transition: &mut Transition<'_>,
    outcome: Result<Option<&Payloads>, &Failure>,
) -> Option<Successor> {
    let start = &transition.run.state.execution.start.attributes;
    if start.cron_schedule.is_empty() {
        return None;
    }
    let cron = Cron::parse(&start.cron_schedule).ok()?;
    let delay = cron.backoff(transition.run.state.execution_time(), transition.now)?;
    let (last_completion_result, continued_failure) = match outcome {
        Ok(result) => (result.cloned(), None),
        Err(failure) => (start.last_completion_result.clone(), Some(failure.clone())),
    };
    Some(build_successor(transition, delay, |next| WorkflowExecutionStartedEventAttributes {
        initiator: ContinueAsNewInitiator::CronSchedule.into(),
        last_completion_result,
        continued_failure,
        attempt: 1,
        // Each cron run starts on the worker version that new runs get.
        inherited_pinned_version: None,
        inherited_auto_upgrade_info: None,
        declined_target_version_upgrade: None,
        ..next
    }))
}

/// A successor with this run's start attributes, whose first workflow task is delayed by `delay`.
fn build_successor(
    transition: &mut Transition<'_>,
    delay: Duration,
    change: impl FnOnce(WorkflowExecutionStartedEventAttributes) -> WorkflowExecutionStartedEventAttributes,
) -> Successor {
    let run = transition.entropy.run_id_at(transition.now);
    let removal_time = transition.now + transition.namespace.retention;
    let inherited = inherited_attributes(&transition.run.state, run, removal_time);
    let started = change(WorkflowExecutionStartedEventAttributes {
        continued_execution_run_id: inherited.continued_execution_run_id,
        original_execution_run_id: inherited.original_execution_run_id,
        first_execution_run_id: inherited.first_execution_run_id,
        priority: inherited.priority,
        versioning_override: transition.run.state.versioning_override().cloned(),
        completion_callbacks: inherited.completion_callbacks,
        prev_auto_reset_points: inherited.prev_auto_reset_points,
        identity: String::new(),
        first_workflow_task_backoff: Some(proto_duration(delay)),
        ..transition.run.state.execution.start.attributes.clone()
    });
    Successor { run, started }
}

/// The execution timeout ends retries, regardless of the retry policy.
fn decide_retry(attempt: &Attempt<'_>) -> Decision {
    match attempt.expiration {
        Some(expiration) if attempt.now >= expiration => Decision::GiveUp(RetryState::Timeout),
        _ => attempt.decide(),
    }
}

/// The start attributes that the next run of a chain inherits. `removal_time` is when the previous run will be removed.
pub(in crate::workflow) fn inherited_attributes(
    state: &MutableState,
    run: RunId,
    removal_time: Timestamp,
) -> WorkflowExecutionStartedEventAttributes {
    let before = &state.execution.start.attributes;
    WorkflowExecutionStartedEventAttributes {
        parent_workflow_namespace: before.parent_workflow_namespace.clone(),
        parent_workflow_namespace_id: before.parent_workflow_namespace_id.clone(),
        parent_workflow_execution: before.parent_workflow_execution.clone(),
        parent_initiated_event_id: before.parent_initiated_event_id,
        parent_initiated_event_version: before.parent_initiated_event_version,
        root_workflow_execution: before.root_workflow_execution.clone(),
        propagated_nexus_serialization_context: before.propagated_nexus_serialization_context.clone(),
        workflow_execution_timeout: before.workflow_execution_timeout,
        workflow_execution_expiration_time: state.execution_expiration().map(Into::into),
        continued_execution_run_id: state.run.run.to_string(),
        original_execution_run_id: run.to_string(),
        first_execution_run_id: state.execution.start.first_run.to_string(),
        workflow_id: before.workflow_id.clone(),
        priority: state.priority().cloned(),
        completion_callbacks: state.waiting_callbacks(),
        prev_auto_reset_points: state.points_for_next_run(removal_time),
        ..WorkflowExecutionStartedEventAttributes::default()
    }
}

/// Start the successor of the closed run `old`.
///
/// The successor keeps the id of the request that started the chain: a caller that got no response retries the start,
/// and by then the successor may be the current run.
pub(in crate::workflow) fn start_successor(draft: &mut Draft<'_>, old: RunId, successor: Successor) {
    let request_id = draft.runs[&old].state.execution.start.request_id.clone();
    let chain = draft.runs[&old].state.record_for_successor(draft.now);
    draft.create_run(successor.run, request_id, successor.started, EventMeta::default());
    draft.runs.get_mut(&successor.run).expect("it was just created").state.chain = chain;
    draft.runs.get_mut(&old).expect("the run is loaded").changes.new_run = Some(successor.run);
    draft.transition(successor.run).expect("it was just created").schedule_workflow_task();
}

/// The successor's run id as written in close events; empty for none.
pub(in crate::workflow) fn run_id(successor: Option<&Successor>) -> String {
    successor.map(|successor| successor.run.to_string()).unwrap_or_default()
}

/// If a run continues as new sooner than this after its first workflow task was due, the next run is delayed by the
/// remainder.
pub(in crate::workflow) const MIN_CONTINUE_AS_NEW_INTERVAL: Duration = Duration::from_secs(1);
