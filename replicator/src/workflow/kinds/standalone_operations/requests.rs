//! API requests on standalone Nexus operations.

use alloc::{boxed::Box, format, string::ToString};
use core::time::Duration;

use proto::{
    meridian::activity::v1::Order,
    temporal::api::{
        command::v1::ScheduleNexusOperationCommandAttributes,
        common::v1::{Memo, Payloads, WorkflowType},
        workflow::v1::OnConflictOptions,
        workflowservice::v1::{StartNexusOperationExecutionRequest, StartWorkflowExecutionRequest},
    },
};

use crate::{
    history::event::Attributes,
    ids::RunId,
    io::{Failure, Request, Response},
    nexus,
    workflow::{
        api_values::normal_queue,
        command::normalized_operation,
        kinds::{
            definition::KindState,
            standalone::{is_repeated, start_run},
            standalone_operations::state::OperationState,
        },
        request::find,
        transaction::draft::Draft,
    },
};

pub(in crate::workflow) fn start(
    draft: &mut Draft<'_>,
    params: &StartNexusOperationExecutionRequest,
) -> Result<Response, Failure> {
    draft.require_no_temporal("standalone Nexus operations")?;
    // The operation's input is the run's input.
    let command = ScheduleNexusOperationCommandAttributes {
        endpoint: params.endpoint.clone(),
        service: params.service.clone(),
        operation: params.operation.clone(),
        input: None,
        schedule_to_close_timeout: params.schedule_to_close_timeout,
        schedule_to_start_timeout: params.schedule_to_start_timeout,
        start_to_close_timeout: params.start_to_close_timeout,
        nexus_header: params.nexus_header.clone(),
    };
    let mut scheduled = normalized_operation(&command, Duration::ZERO).map_err(Failure::InvalidArgument)?;
    let unknown = || Failure::NotFound(format!("could not find Nexus endpoint by name: {}", params.endpoint));
    scheduled.endpoint_id.clone_from(draft.endpoints.get(&params.endpoint).ok_or_else(unknown)?);
    let request = StartWorkflowExecutionRequest {
        workflow_id: nexus::workflow_id(&params.operation_id),
        // Visibility finds the operation by these two.
        workflow_type: Some(WorkflowType { name: params.operation.clone() }),
        task_queue: Some(normal_queue(&params.service)),
        input: params.input.clone().map(|input| Payloads { payloads: [input].into() }),
        identity: params.identity.clone(),
        request_id: params.request_id.clone(),
        // These policies have the same enum values as those for workflows.
        workflow_id_reuse_policy: params.id_reuse_policy().into(),
        workflow_id_conflict_policy: params.id_conflict_policy().into(),
        memo: Some(Memo { fields: OperationState::default().encode() }),
        search_attributes: params.search_attributes.clone(),
        user_metadata: params.user_metadata.clone(),
        links: params.links.clone(),
        completion_callbacks: params.completion_callbacks.clone(),
        on_conflict_options: params.on_conflict_options.map(|options| OnConflictOptions {
            attach_request_id: options.attach_request_id,
            attach_completion_callbacks: options.attach_completion_callbacks,
            attach_links: options.attach_links,
        }),
        ..StartWorkflowExecutionRequest::default()
    };
    start_run(draft, &request, |transition| {
        scheduled.request_id = transition.entropy.uuid().to_string();
        transition.record(Attributes::NexusOperationScheduledEventAttributes(scheduled));
    })
}

pub(in crate::workflow) fn describe(draft: &Draft<'_>, request: &Request) -> Result<Response, Failure> {
    let run = find_operation(draft, request)?;
    Ok(Response::DescribedOperation(Box::new(draft.runs[&run].state.describe_operation(draft.now))))
}

pub(in crate::workflow) fn cancel(
    draft: &mut Draft<'_>,
    request: &Request,
    order: &Order,
) -> Result<Response, Failure> {
    let run = find_operation(draft, request)?;
    if is_new_request(draft, run, order, |state| state.cancel, "cancellation already requested")? {
        draft.transition(run).expect("the run is loaded").cancel_operation(order.clone());
    }
    Ok(Response::Done)
}

pub(in crate::workflow) fn terminate(
    draft: &mut Draft<'_>,
    request: &Request,
    order: &Order,
) -> Result<Response, Failure> {
    let run = find_operation(draft, request)?;
    if is_new_request(draft, run, order, |state| state.terminate, "already terminated")? {
        draft.transition(run).expect("the run is loaded").terminate_operation(order.clone());
    }
    Ok(Response::Done)
}

/// Whether a cancel or terminate request still has to be executed. A retry does not, and a second, different request is
/// rejected.
fn is_new_request(
    draft: &Draft<'_>,
    run: RunId,
    order: &Order,
    before: fn(OperationState) -> Option<Order>,
    refusal: &str,
) -> Result<bool, Failure> {
    let state = &draft.runs[&run].state;
    if is_repeated(before(state.operation_state()), &order.request_id, refusal)? {
        return Ok(false);
    }
    if state.execution.is_running() {
        Ok(true)
    } else {
        Err(Failure::FailedPrecondition("operation already completed".into()))
    }
}

fn find_operation(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    let run = find::run(draft, request).ok().filter(|run| draft.runs[run].state.is_operation());
    run.ok_or_else(|| {
        let id = request.workflow.workflow.as_str().strip_prefix(nexus::PREFIX).unwrap_or_default();
        Failure::NotFound(format!("operation not found for ID: {id}"))
    })
}
