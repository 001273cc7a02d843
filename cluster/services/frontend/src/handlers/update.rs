//! Workflow updates, and polls for their outcomes.
//!
//! A caller names the stage that the update must reach before the call returns. If that takes too long, the caller gets
//! the current stage and polls again.

use proto::temporal::api::{
    common::v1::{
        Link, WorkflowExecution,
        link::{
            self, Variant, WorkflowEvent,
            workflow_event::{Reference, RequestIdReference},
        },
    },
    enums::v1::{EventType, UpdateWorkflowExecutionLifecycleStage as Stage},
    history::v1::history_event::Attributes,
    update::v1::{Outcome, UpdateRef},
    workflowservice::v1::{
        PollWorkflowExecutionUpdateRequest, PollWorkflowExecutionUpdateResponse, StartWorkflowExecutionResponse,
        UpdateWorkflowExecutionRequest, UpdateWorkflowExecutionResponse,
    },
};
use replicator::{
    ids::{RunId, WorkflowKey},
    io::{self, Failure, Response, UpdateOutcome, UpdateStage, Updated},
};
use tokio::time::timeout;

use super::{Call, history};
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

pub(crate) async fn update(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: UpdateWorkflowExecutionRequest,
) -> Result<UpdateWorkflowExecutionResponse, Error> {
    let named = request.workflow_execution.as_ref();
    let (workflow, run) = validation::chain(call.id(), named, &request.first_execution_run_id)?;
    validation::update(&mut request, call.sizes)?;
    prepare(frontend, call, &mut request)?;
    let named = UpdateIds::from_request(&request);
    let non_blocking = UpdateWorkflowExecutionRequest { wait_policy: None, ..request.clone() };
    let calls = [io::Call::Update(Box::new(request)), io::Call::Update(Box::new(non_blocking))];
    let updated = call_with_timeout(frontend, call, &workflow, run, calls).await?;
    to_response(frontend, call, &workflow, named, updated).await
}

pub(crate) async fn poll(
    frontend: &Frontend,
    call: Call<'_>,
    request: PollWorkflowExecutionUpdateRequest,
) -> Result<PollWorkflowExecutionUpdateResponse, Error> {
    let named = validation::update_ref(request.update_ref.as_ref(), call.sizes)?.clone();
    let (workflow, run) = validation::execution(call.id(), named.workflow_execution.as_ref())?;
    let non_blocking = PollWorkflowExecutionUpdateRequest { wait_policy: None, ..request.clone() };
    let calls = [io::Call::PollUpdate(Box::new(request)), io::Call::PollUpdate(Box::new(non_blocking))];
    let updated = call_with_timeout(frontend, call, &workflow, run, calls).await?;
    let named = UpdateIds { update: named.update_id, request: String::new() };
    let response = to_response(frontend, call, &workflow, named, updated).await?;
    Ok(PollWorkflowExecutionUpdateResponse {
        outcome: response.outcome,
        stage: response.stage,
        update_ref: response.update_ref,
        propagated_nexus_serialization_context: response.propagated_nexus_serialization_context,
    })
}

/// Validates the callbacks of an update, and generates an update id if it has none.
pub(super) fn prepare(
    frontend: &Frontend,
    call: Call<'_>,
    request: &mut UpdateWorkflowExecutionRequest,
) -> Result<(), Error> {
    let inner = request.request.get_or_insert_default();
    let meta = inner.meta.get_or_insert_default();
    if meta.update_id.is_empty() {
        meta.update_id = frontend.fresh_id();
    }
    validation::callbacks(
        &mut inner.completion_callbacks,
        &frontend.allowed_destinations,
        &call.namespace.name,
        call.sizes,
    )
}

/// The update id and the request id that a caller gave.
pub(super) struct UpdateIds {
    update: String,
    request: String,
}

impl UpdateIds {
    /// Reads the ids from a request.
    pub(super) fn from_request(request: &UpdateWorkflowExecutionRequest) -> Self {
        let inner = request.request.clone().unwrap_or_default();
        Self { update: inner.meta.unwrap_or_default().update_id, request: inner.request_id }
    }
}

/// Sends the first call, which waits for the stage. If that times out, sends the second one, which does not wait.
pub(super) async fn call_with_timeout(
    frontend: &Frontend,
    call: Call<'_>,
    workflow: &WorkflowKey,
    run: Option<RunId>,
    [waiting, non_blocking]: [io::Call; 2],
) -> Result<Updated, Error> {
    let _waiting = frontend.long_polls.enter(call.namespace, call.caller.rpc.name)?;
    let (sent, with_start) = match &waiting {
        io::Call::Update(sent) => (Some(UpdateIds::from_request(sent)), false),
        io::Call::UpdateWithStart(_, sent) => (Some(UpdateIds::from_request(sent)), true),
        _ => (None, false),
    };
    let response = tokio::select! {
        biased;
        response = frontend.call_shard(workflow.clone(), run, waiting) => response,
        _ = timeout(call.long_poll_time(frontend), frontend.outlooks.until_unavailable(call.id())) => {
            frontend.call_shard(workflow.clone(), run, non_blocking).await
        }
    };
    let is_served_locally =
        frontend.is_active_for(call.caller, call.namespace) && !frontend.may_forward(call.caller, call.namespace);
    match (response, sent) {
        (Ok(Response::Updated(updated)), _) => Ok(*updated),
        (Ok(other), _) => Err(unexpected(&other)),
        (Err(refusal @ Error::Refused(Failure::NotActive { .. })), Some(sent)) if is_served_locally => {
            let mut updated = find_accepted(frontend, workflow, run, sent.update).await?.ok_or(refusal)?;
            let start = StartWorkflowExecutionResponse { run_id: updated.run.to_string(), ..Default::default() };
            updated.start = with_start.then(|| start.into());
            Ok(updated)
        }
        (Err(error), _) => Err(error),
    }
}

/// Returns the update if it was accepted, for a caller whose namespace failed over while it waited. "Not active"
/// implies that nothing was written, so the caller of an accepted update gets its stage instead.
async fn find_accepted(
    frontend: &Frontend,
    workflow: &WorkflowKey,
    run: Option<RunId>,
    update_id: String,
) -> Result<Option<Updated>, Error> {
    let update_ref = Some(UpdateRef { workflow_execution: None, update_id });
    let poll = PollWorkflowExecutionUpdateRequest { update_ref, ..Default::default() };
    match frontend.call_shard(workflow.clone(), run, io::Call::PollUpdate(Box::new(poll))).await {
        Ok(Response::Updated(updated)) => Ok(Some(*updated).filter(|it| UpdateStage::Accepted <= it.stage)),
        Ok(other) => Err(unexpected(&other)),
        Err(Error::Refused(Failure::NotActive { .. } | Failure::NotFound(_))) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds the response for an update.
pub(super) async fn to_response(
    frontend: &Frontend,
    call: Call<'_>,
    workflow: &WorkflowKey,
    named: UpdateIds,
    updated: Updated,
) -> Result<UpdateWorkflowExecutionResponse, Error> {
    let execution = WorkflowExecution { workflow_id: workflow.workflow.to_string(), run_id: updated.run.to_string() };
    let link = link(call.namespace.name.clone(), &execution, named.request, &updated);
    let outcome = match updated.outcome {
        None => None,
        Some(UpdateOutcome::Known(outcome)) => Some(*outcome),
        Some(UpdateOutcome::Written { view, batch, event }) => {
            let event = history::event(frontend, &view, batch, event).await?;
            Some(outcome(event.attributes)?)
        }
    };
    let stage = match updated.stage {
        UpdateStage::Admitted => Stage::Admitted,
        UpdateStage::Accepted => Stage::Accepted,
        UpdateStage::Completed => Stage::Completed,
    };
    Ok(UpdateWorkflowExecutionResponse {
        update_ref: Some(UpdateRef { workflow_execution: Some(execution), update_id: named.update }),
        outcome,
        stage: stage.into(),
        link,
        propagated_nexus_serialization_context: updated.serialization_context.map(|context| *context),
    })
}

/// A link to the event that accepted the update; to the workflow if it was rejected.
fn link(namespace: String, execution: &WorkflowExecution, request_id: String, updated: &Updated) -> Option<Link> {
    let WorkflowExecution { workflow_id, run_id } = execution.clone();
    let variant = match updated.stage {
        UpdateStage::Admitted => return None,
        _ if updated.is_rejected => {
            Variant::Workflow(link::Workflow { namespace, workflow_id, run_id, reason: "Update rejected".into() })
        }
        UpdateStage::Accepted | UpdateStage::Completed => {
            let event_type = EventType::WorkflowExecutionUpdateAccepted.into();
            let reference = Some(Reference::RequestIdRef(RequestIdReference { request_id, event_type }));
            Variant::WorkflowEvent(WorkflowEvent { namespace, workflow_id, run_id, reference })
        }
    };
    Some(Link { variant: Some(variant) })
}

fn outcome(attributes: Option<Attributes>) -> Result<Outcome, Error> {
    match attributes {
        Some(Attributes::WorkflowExecutionUpdateCompletedEventAttributes(completed)) => {
            Ok(completed.outcome.unwrap_or_default())
        }
        other => Err(Error::Internal(format!("unexpected event for an update's outcome: {other:?}"))),
    }
}
