//! Resolves the run, task or activity that a request targets, and builds the not-found errors.

use alloc::{
    format,
    string::{String, ToString},
};

use crate::{
    ids::{EventId, RunId},
    io::{ActivityClaim, Failure, Request, TaskClaim},
    workflow::{
        MutableState,
        activities::activity::Activity,
        transaction::draft::{Draft, Transition},
        workflow_tasks::workflow_task::WorkflowTask,
    },
};

/// The run that a request names, or the current one.
pub(in crate::workflow) fn run(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    draft.resolve(request.run).ok_or_else(|| missing(request))
}

/// Like `run`, but a hidden run is found by its id. For peers and for the conflict report.
pub(super) fn stored_run(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    request.run.filter(|run| draft.runs.contains_key(run)).map_or_else(|| run(draft, request), Ok)
}

/// Like `run`, but the run must be open.
pub(in crate::workflow) fn open_run(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    let run = run(draft, request)?;
    if draft.runs[&run].state.execution.is_running() { Ok(run) } else { Err(completed()) }
}

/// The current run, if it belongs to the chain that `first_run` started; for requests that name a chain instead of a
/// run.
pub(super) fn run_of_chain(draft: &Draft<'_>, request: &Request, first_run: &str) -> Result<RunId, Failure> {
    if first_run.is_empty() {
        return run(draft, request);
    }
    let current = draft.resolve(None).ok_or_else(|| missing(&Request { run: None, ..request.clone() }))?;
    if draft.runs[&current].state.execution.start.first_run.to_string() == first_run {
        return Ok(current);
    }
    Err(Failure::NotFound("workflow execution not found".into()))
}

/// The started workflow task that a worker's token identifies.
pub(super) fn started_task<'a>(state: &'a MutableState, claim: &TaskClaim) -> Result<&'a WorkflowTask, Failure> {
    let task = state.workflow_task.pending.as_ref().filter(|task| {
        let started =
            task.started.as_ref().is_some_and(|start| start.event == claim.started && start.time == claim.started_time);
        started && task.scheduled == claim.scheduled && task.attempt == claim.attempt && task.version == claim.version
    });
    task.filter(|_| state.execution.is_running()).ok_or_else(no_task)
}

/// The pending activity that a caller names. A token is valid only for the attempt for which it was issued.
pub(super) fn activity(transition: &Transition<'_>, claim: &ActivityClaim) -> Result<EventId, Failure> {
    match claim {
        ActivityClaim::Task { scheduled, attempt, version, started_time } => {
            let claimed = |activity: &&Activity| {
                // Earlier releases of Temporal put no version into the token.
                let start = activity.started.as_ref().filter(|start| [start.version.0, 0].contains(&version.0));
                activity.attempt == *attempt
                    && start.is_some_and(|start| started_time.is_none_or(|time| time == start.time))
            };
            let activity = transition.activity(*scheduled).filter(claimed);
            activity.map(|activity| activity.scheduled).ok_or_else(no_activity)
        }
        ActivityClaim::ById(id) => {
            let activity = transition.run.state.activities.by_id(id);
            let scheduled = activity.and_then(|activity| transition.activity(activity.scheduled));
            scheduled.map(|activity| activity.scheduled).ok_or_else(|| {
                Failure::NotFound(format!(
                    "cannot find pending activity with ActivityID {id}, check workflow execution history for more details"
                ))
            })
        }
    }
}

/// Like `activity`, but for a report about an attempt: an activity without a running attempt is not found.
pub(super) fn started_activity(transition: &Transition<'_>, claim: &ActivityClaim) -> Result<EventId, Failure> {
    let scheduled = activity(transition, claim)?;
    let waits = transition.activity(scheduled).is_some_and(|activity| activity.started.is_none());
    if waits { Err(no_activity()) } else { Ok(scheduled) }
}

/// The error for a run that does not exist.
pub(in crate::workflow) fn missing(request: &Request) -> Failure {
    let workflow = &request.workflow.workflow;
    Failure::NotFound(match request.run {
        None => format!("workflow not found for ID: {workflow}"),
        Some(run) => format!("workflow execution not found for workflow ID \"{workflow}\" and run ID \"{run}\""),
    })
}

/// The error for a run that has closed.
pub(super) fn completed() -> Failure {
    Failure::NotFound("workflow execution already completed".into())
}

/// The error for a workflow task that does not exist or has ended.
pub(super) fn no_task() -> Failure {
    Failure::NotFound("Workflow task not found.".into())
}

/// The error for an activity that does not exist or has closed.
pub(super) fn no_activity() -> Failure {
    let text = "invalid activityID or activity already timed out or invoking workflow is completed";
    Failure::NotFound(String::from(text))
}
