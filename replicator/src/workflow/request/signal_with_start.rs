//! Signal the open run, or start one and signal it.

use alloc::string::ToString;

use proto::temporal::api::{
    common::v1::link::workflow_event::{Reference, RequestIdReference},
    enums::v1::{EventType, WorkflowIdConflictPolicy},
    workflowservice::v1::{
        SignalWithStartWorkflowExecutionRequest, SignalWithStartWorkflowExecutionResponse,
        StartWorkflowExecutionRequest,
    },
};

use super::{
    signal::{self, Signal},
    start::{self, Plan},
    unsupported,
};
use crate::{
    ids::RunId,
    io::{Failure, Response},
    workflow::transaction::draft::Draft,
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &SignalWithStartWorkflowExecutionRequest,
) -> Result<Response, Failure> {
    unsupported::check_signal_with_start_fields(request)?;
    let start = as_start(request);
    start::check(&start)?;
    let start = &*start::with_types(draft.namespace, &start)?;
    if start.workflow_id_conflict_policy() == WorkflowIdConflictPolicy::Fail {
        return Err(Failure::InvalidArgument(
            "Invalid WorkflowIDConflictPolicy: WORKFLOW_ID_CONFLICT_POLICY_FAIL is not supported for this operation."
                .into(),
        ));
    }
    draft.check_override(start.versioning_override.as_ref(), start::queue(start))?;
    let (run, started) = match start::plan(draft, start, WorkflowIdConflictPolicy::UseExisting)? {
        // A run that this same request started already has its signal.
        Plan::Repeated(run) => return Ok(response(draft, run, false, &request.request_id)),
        Plan::Use(run) => {
            let transition = draft.transition(run).expect("the run is loaded");
            if !as_signal(request).is_known(&transition) {
                signal::check_count(&transition)?;
                super::updates::check_not_closing(transition.run)?;
            }
            (run, false)
        }
        Plan::Create => (start::create(draft, start, None), true),
        Plan::Replace(old) => (start::replace(draft, old, start, None), true),
    };
    let mut transition = draft.transition(run).expect("the run is loaded or was just created");
    let signal = as_signal(request);
    if !signal.is_known(&transition) {
        signal.receive(&mut transition);
        if started {
            transition.schedule_workflow_task();
        } else if !transition.is_buffering() {
            // A run whose first workflow task is still delayed starts immediately.
            transition.schedule_workflow_task_ignoring_backoff();
        }
    }
    Ok(response(draft, run, started, &request.request_id))
}

/// The start part of a request.
fn as_start(request: &SignalWithStartWorkflowExecutionRequest) -> StartWorkflowExecutionRequest {
    StartWorkflowExecutionRequest {
        namespace: request.namespace.clone(),
        workflow_id: request.workflow_id.clone(),
        workflow_type: request.workflow_type.clone(),
        task_queue: request.task_queue.clone(),
        input: request.input.clone(),
        workflow_execution_timeout: request.workflow_execution_timeout,
        workflow_run_timeout: request.workflow_run_timeout,
        workflow_task_timeout: request.workflow_task_timeout,
        identity: request.identity.clone(),
        request_id: request.request_id.clone(),
        workflow_id_reuse_policy: request.workflow_id_reuse_policy,
        workflow_id_conflict_policy: request.workflow_id_conflict_policy,
        retry_policy: request.retry_policy.clone(),
        cron_schedule: request.cron_schedule.clone(),
        memo: request.memo.clone(),
        search_attributes: request.search_attributes.clone(),
        header: request.header.clone(),
        workflow_start_delay: request.workflow_start_delay,
        user_metadata: request.user_metadata.clone(),
        links: request.links.clone(),
        priority: request.priority.clone(),
        versioning_override: request.versioning_override.clone(),
        ..StartWorkflowExecutionRequest::default()
    }
}

/// The signal part of a request.
fn as_signal(request: &SignalWithStartWorkflowExecutionRequest) -> Signal<'_> {
    Signal {
        name: &request.signal_name,
        input: request.signal_input.as_ref(),
        identity: &request.identity,
        request_id: &request.request_id,
        header: request.header.as_ref(),
        sender: None,
        links: &request.links,
    }
}

fn response(draft: &Draft<'_>, run: RunId, started: bool, request_id: &str) -> Response {
    let reference = Reference::RequestIdRef(RequestIdReference {
        request_id: request_id.into(),
        event_type: EventType::WorkflowExecutionSignaled.into(),
    });
    Response::SignaledWithStart(SignalWithStartWorkflowExecutionResponse {
        run_id: run.to_string(),
        first_execution_run_id: draft.runs[&run].state.execution.start.first_run.to_string(),
        started,
        signal_link: Some(start::link_to(draft, run, reference)),
    })
}
