//! Update the open run, or start one and update it, in one transaction.

use alloc::boxed::Box;

use proto::temporal::api::{
    enums::v1::WorkflowIdConflictPolicy,
    workflowservice::v1::{
        StartWorkflowExecutionRequest, StartWorkflowExecutionResponse, UpdateWorkflowExecutionRequest,
    },
};

use super::{
    Handled, repeated_updates,
    start::{self, Plan},
    update, updates,
};
use crate::{
    ids::RunId,
    io::{Failure, RequestId},
    workflow::{
        messages::{update::Update, updates_in_memory::id_of},
        transaction::draft::Draft,
    },
};

/// An error says which half of the request it concerns. In both cases nothing was started.
pub(super) fn handle(
    draft: &mut Draft<'_>,
    id: RequestId,
    start: &StartWorkflowExecutionRequest,
    params: &UpdateWorkflowExecutionRequest,
) -> Result<Handled, Failure> {
    let start_error = |failure| Failure::StartRejected(Box::new(failure));
    let update_error = |failure| Failure::UpdateRejected(Box::new(failure));
    let asked = update::update_request(params).map_err(update_error)?;
    let is_known = |run: &RunId| {
        let run = &draft.runs[run];
        // The id of an update that a closed run left unfinished can be reused by another request.
        let counts = run.state.execution.is_running()
            || run.state.updates.get(id_of(asked)).is_some_and(Update::is_completed)
            || run.state.execution.start.request_id == start.request_id;
        counts && updates::status(run, id_of(asked)).is_some()
    };
    if let Some(run) = draft.resolve(None).filter(is_known) {
        let is_open = draft.runs[&run].state.updates.get(id_of(asked)).is_none_or(|update| !update.is_completed());
        // The caller that started the workflow is retrying, because the update is taking long.
        let is_repeated = draft.runs[&run].state.execution.start.request_id == start.request_id;
        let found = start::start_response(draft, run, true);
        let response = Box::new(match is_open && is_repeated {
            true => found,
            // Leave out how the workflow was started.
            false => {
                StartWorkflowExecutionResponse { run_id: found.run_id, status: found.status, ..Default::default() }
            }
        });
        update::repeat(draft, run, asked).map_err(update_error)?;
        return update::wait(draft, id, run, params, Some(response)).map_err(update_error);
    }
    let is_addressed = |run: &RunId| {
        let execution = &draft.runs[run].state.execution;
        execution.is_running() || execution.start.request_id == start.request_id
    };
    match draft.resolve(None).filter(is_addressed).map_or(Ok(None), |run| repeated_updates::find(draft, run, asked)) {
        Err(until) => return Ok(Handled::Postponed(until)),
        Ok(Some(earlier)) => {
            let StartWorkflowExecutionResponse { run_id, status, .. } = start::start_response(draft, earlier, false);
            let response = Box::new(StartWorkflowExecutionResponse { run_id, status, ..Default::default() });
            return update::wait(draft, id, earlier, params, Some(response)).map_err(update_error);
        }
        Ok(None) => {}
    }
    start::check(start).map_err(start_error)?;
    let start = &*start::with_types(draft.namespace, start).map_err(start_error)?;
    draft.check_override(start.versioning_override.as_ref(), start::queue(start)).map_err(start_error)?;
    let plan = start::plan(draft, start, WorkflowIdConflictPolicy::Fail).map_err(start_error)?;
    let used = match plan {
        Plan::Repeated(run) | Plan::Use(run) => Some(run),
        Plan::Create | Plan::Replace(_) => None,
    };
    update::check(draft, used, asked).map_err(update_error)?;
    let (run, is_started) = match plan {
        Plan::Repeated(run) => (run, true),
        Plan::Use(run) => (run, false),
        Plan::Create => (start::create(draft, start, None), true),
        Plan::Replace(old) => (start::replace(draft, old, start, None), true),
    };
    if used.is_none() {
        draft.transition(run).expect("it was just created").schedule_workflow_task();
    }
    update::admit(draft, run, asked);
    let mut response = Box::new(start::start_response(draft, run, is_started));
    if !is_started {
        response.first_execution_run_id.clear();
    }
    update::wait(draft, id, run, params, Some(response)).map_err(update_error)
}
