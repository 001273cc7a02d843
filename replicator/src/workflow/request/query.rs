//! Query a workflow.

use alloc::boxed::Box;

use proto::temporal::api::{
    enums::v1::{QueryRejectCondition, ResourceExhaustedCause, WorkflowExecutionStatus},
    query::v1::QueryRejected,
    workflowservice::v1::{QueryWorkflowRequest, QueryWorkflowResponse},
};

use super::{find, queries};
use crate::{
    ids::EventId,
    io::{Failure, Request, RequestId, Response},
    time::Timestamp,
    workflow::{MutableState, transaction::draft::Draft},
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    id: RequestId,
    request: &Request,
    query: &QueryWorkflowRequest,
    deadline: Timestamp,
) -> Result<Option<Response>, Failure> {
    let run = find::run(draft, request)?;
    let is_active = draft.require_active().is_ok();
    let state = &draft.runs[&run].state;
    if state.status() == WorkflowExecutionStatus::Paused || is_rejected(query.query_reject_condition(), state) {
        let rejected = QueryRejected { status: state.status().into() };
        let response = QueryWorkflowResponse { query_rejected: Some(rejected), ..QueryWorkflowResponse::default() };
        return Ok(Some(Response::Queried(Box::new(response))));
    }
    if !begins_by(state, deadline) {
        queries::check_ready(state)?;
    }
    let has_completed = state.workflow_task.last_completed_started > EventId::NONE;
    let is_idle = !state.execution.is_running() || state.workflow_task.pending.is_none();
    if has_completed && (is_idle || !is_active) {
        return Ok(Some(Response::QueryDirectly(Box::new(queries::direct(state)))));
    }
    if !is_active {
        return Err(Failure::WorkflowNotReady("Workflow task has not completed yet.".into()));
    }
    if draft.runs[&run].queries.len() >= MAX_BUFFERED_QUERIES {
        return Err(Failure::ResourceExhausted {
            message: "consistent query buffer is full, cannot accept new consistent queries".into(),
            cause: ResourceExhaustedCause::BusyWorkflow.into(),
        });
    }
    let Some(query) = &query.query else { return Err(Failure::InvalidArgument("Query not set on request.".into())) };
    queries::buffer(&mut draft.transition(run).expect("the run is loaded"), id, query.clone());
    Ok(None)
}

/// Whether the first workflow task is still delayed, but due before the query's deadline.
fn begins_by(state: &MutableState, deadline: Timestamp) -> bool {
    state.execution.is_running() && state.execution.backoff_pending && state.execution_time() <= deadline
}

fn is_rejected(condition: QueryRejectCondition, state: &MutableState) -> bool {
    let status = state.execution.status();
    match condition {
        QueryRejectCondition::Unspecified | QueryRejectCondition::None => false,
        QueryRejectCondition::NotOpen => status != WorkflowExecutionStatus::Running,
        QueryRejectCondition::NotCompletedCleanly => {
            !matches!(status, WorkflowExecutionStatus::Running | WorkflowExecutionStatus::Completed)
        }
    }
}

/// Maximum number of buffered queries per run.
const MAX_BUFFERED_QUERIES: usize = 1;
