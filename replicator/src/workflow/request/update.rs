//! Update an open run, or poll the status of an update.

use alloc::{boxed::Box, format, vec::Vec};

use prost::Message;
use proto::temporal::api::{
    common::v1::Callback,
    enums::v1::{ResourceExhaustedCause, UpdateWorkflowExecutionLifecycleStage as Stage},
    history::v1::{
        WorkflowExecutionOptionsUpdatedEventAttributes as OptionsUpdated,
        workflow_execution_options_updated_event_attributes::WorkflowUpdateOptionsUpdate,
    },
    update::v1::{Request as UpdateRequest, WaitPolicy},
    workflowservice::v1::{
        PollWorkflowExecutionUpdateRequest, StartWorkflowExecutionResponse, UpdateWorkflowExecutionRequest,
    },
};

use super::{Handled, find, pause, queries::FAILING_ATTEMPT, repeated_updates, updates};
use crate::{
    history::event::Attributes,
    ids::RunId,
    io::{Failure, Request, RequestId, UpdateStage},
    version::Feature,
    workflow::{
        EventMeta,
        messages::updates_in_memory::{Caller, id_of},
        transaction::{
            draft::{Draft, Run},
            limits::RunLimits,
        },
        workflow_tasks::speculative,
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    id: RequestId,
    request: &Request,
    params: &UpdateWorkflowExecutionRequest,
) -> Result<Handled, Failure> {
    let run = find::run_of_chain(draft, request, &params.first_execution_run_id)?;
    let update = update_request(params)?;
    if updates::status(&draft.runs[&run], id_of(update)).is_none() {
        match repeated_updates::find(draft, run, update) {
            Err(until) => return Ok(Handled::Postponed(until)),
            Ok(Some(earlier)) => return wait(draft, id, earlier, params, None),
            Ok(None) => {}
        }
        check(draft, Some(run), update)?;
        admit(draft, run, update);
    } else {
        repeat(draft, run, update)?;
    }
    wait(draft, id, run, params, None)
}

/// Handle a request for an update that the run already knows. Its callbacks are added to the update's, unless the
/// update has completed.
pub(super) fn repeat(draft: &mut Draft<'_>, run: RunId, update: &UpdateRequest) -> Result<(), Failure> {
    let (entry, id) = (&draft.runs[&run], id_of(update));
    let is_open = entry.state.execution.is_running() && entry.state.updates.get(id).is_none_or(|it| !it.is_completed());
    let in_memory = entry.updates.get(id).map_or(&[][..], |first| &first.completion_callbacks);
    let is_new = |callback: &&Callback| !entry.state.callbacks.has(Some(id), callback) && !in_memory.contains(callback);
    let callbacks: Vec<_> = update.completion_callbacks.iter().filter(|_| is_open).filter(is_new).cloned().collect();
    check_callbacks(draft, Some(entry), callbacks.len())?;
    let mut transition = draft.transition(run).expect("the run is loaded");
    if let Some(first) = transition.run.updates.admitted.iter_mut().find(|first| id_of(first) == id) {
        first.completion_callbacks.extend(callbacks);
    } else if !callbacks.is_empty() {
        // The event would be buffered, and the worker might complete the update before it is written.
        if transition.is_buffering() {
            return Err(Failure::ResourceExhausted {
                message: "callbacks cannot be attached to an update while a worker has a workflow task".into(),
                cause: ResourceExhaustedCause::BusyWorkflow.into(),
            });
        }
        let options = WorkflowUpdateOptionsUpdate {
            update_id: id.into(),
            attached_request_id: update.request_id.clone(),
            attached_completion_callbacks: callbacks,
        };
        let attributes = OptionsUpdated { workflow_update_options: [options].into(), ..OptionsUpdated::default() };
        transition.record_or_buffer(
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attributes),
            EventMeta::default(),
        );
    }
    speculative::renew(&mut transition);
    Ok(())
}

/// Reject `more` callbacks if they exceed the run's limit, or if a cluster would not deliver them.
fn check_callbacks(draft: &Draft<'_>, run: Option<&Run>, more: usize) -> Result<(), Failure> {
    if more == 0 {
        return Ok(());
    }
    draft.check_callback_limit(run.map_or(0, Run::callback_count), more)?;
    draft.require_feature(Feature::UpdateCallbacks)
}

/// Return the status of an update, immediately or once it reaches the requested stage.
pub(super) fn poll(
    draft: &mut Draft<'_>,
    id: RequestId,
    request: &Request,
    params: &PollWorkflowExecutionUpdateRequest,
) -> Result<Handled, Failure> {
    let run = find::run(draft, request)?;
    let update = params.update_ref.as_ref().map(|reference| reference.update_id.clone()).unwrap_or_default();
    let stage = stage(params.wait_policy);
    let has_reached_stage = updates::status(&draft.runs[&run], &update).is_some_and(|(reached, _)| stage <= reached);
    if !has_reached_stage {
        // Another cluster may have a newer status.
        draft.require_active()?;
    }
    let caller = Caller { request: id, update, stage, start: None };
    updates::reply_or_wait(draft, run, caller)
        .transpose()
        .map(|response| response.map_or(Handled::Deferred, Handled::Replied))
}

/// The update request within an API request.
pub(super) fn update_request(params: &UpdateWorkflowExecutionRequest) -> Result<&UpdateRequest, Failure> {
    params.request.as_ref().ok_or_else(|| Failure::InvalidArgument("Update request is not set on request.".into()))
}

/// Reject an update that the run cannot admit. `run` is `None` if it has yet to be started.
pub(super) fn check(draft: &Draft<'_>, run: Option<RunId>, update: &UpdateRequest) -> Result<(), Failure> {
    let run = run.map(|run| &*draft.runs[&run]);
    check_callbacks(draft, run, update.completion_callbacks.len())?;
    let Some(run) = run else { return Ok(()) };
    if !run.state.execution.is_running() {
        return Err(find::completed());
    }
    pause::check_update(&run.state)?;
    let task = run.state.workflow_task.pending.as_ref();
    updates::check_not_closing(run)?;
    if task.is_some_and(|task| task.attempt >= FAILING_ATTEMPT) {
        return Err(Failure::WorkflowNotReady(
            "Unable to perform workflow execution update due to Workflow Task in failed state.".into(),
        ));
    }
    check_limits(run, update, draft.limits)
}

fn check_limits(run: &Run, update: &UpdateRequest, limits: &RunLimits) -> Result<(), Failure> {
    let (max_total, max_open) = (limits.updates, limits.open_updates);
    let refuse =
        |message, cause: ResourceExhaustedCause| Err(Failure::ResourceExhausted { message, cause: cause.into() });
    if max_open > 0 && run.state.updates.open.len() + run.updates.admitted.len() >= max_open {
        let message = format!("limit on number of concurrent in-flight updates has been reached ({max_open})");
        return refuse(message, ResourceExhaustedCause::ConcurrentLimit);
    }
    if run.updates.admitted.iter().map(Message::encoded_len).sum::<usize>() + update.encoded_len() > MAX_IN_FLIGHT_BYTES
    {
        let message = format!("limit on total size of in-flight updates has been reached ({MAX_IN_FLIGHT_BYTES})");
        return refuse(message, ResourceExhaustedCause::ConcurrentLimit);
    }
    if max_total > 0 && run.state.updates.table.len() + run.updates.admitted.len() >= max_total {
        return Err(Failure::FailedPrecondition(format!(
            "The limit on the total number of distinct updates in this workflow has been reached ({max_total}). Make sure \
             any duplicate updates share an Update ID so the server can deduplicate them, and consider rejecting \
             updates that you aren't going to process"
        )));
    }
    Ok(())
}

/// Admit an update, which the next workflow task delivers.
pub(super) fn admit(draft: &mut Draft<'_>, run: RunId, update: &UpdateRequest) {
    let mut transition = draft.transition(run).expect("the run is loaded");
    transition.run.updates.admitted.push(update.clone());
    speculative::schedule(&mut transition);
}

/// Reply once the update reaches the stage that the caller requested. `start`: the result of the start, for
/// update-with-start.
pub(super) fn wait(
    draft: &mut Draft<'_>,
    id: RequestId,
    run: RunId,
    params: &UpdateWorkflowExecutionRequest,
    start: Option<Box<StartWorkflowExecutionResponse>>,
) -> Result<Handled, Failure> {
    let update = id_of(update_request(params)?).into();
    let caller = Caller { request: id, update, stage: stage(params.wait_policy), start };
    updates::reply_or_wait(draft, run, caller)
        .transpose()
        .map(|response| response.map_or(Handled::Deferred, Handled::Replied))
}

/// The stage to wait for. A caller that names no stage does not wait.
fn stage(policy: Option<WaitPolicy>) -> UpdateStage {
    match policy.unwrap_or_default().lifecycle_stage() {
        Stage::Unspecified | Stage::Admitted => UpdateStage::Admitted,
        Stage::Accepted => UpdateStage::Accepted,
        Stage::Completed => UpdateStage::Completed,
    }
}

/// Maximum total size in bytes of the updates that are waiting for a worker.
const MAX_IN_FLIGHT_BYTES: usize = 20 << 20;
