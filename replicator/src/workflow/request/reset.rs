//! Reset a workflow: start a new run from a point in the history of one of its runs.

use alloc::{format, string::ToString, vec::Vec};

use proto::temporal::api::{
    enums::v1::{ResetReapplyExcludeType, ResetReapplyType},
    workflow::v1::{PostResetOperation, VersioningOverride, post_reset_operation::Variant},
    workflowservice::v1::{
        ResetWorkflowExecutionRequest, ResetWorkflowExecutionResponse, SignalWorkflowExecutionRequest,
    },
};

use super::{Handled, find, signal, update_options};
use crate::{
    ids::{EventId, RunId},
    io::{Failure, Request, Response},
    workflow::{
        chains::reset::{self, ResetParams},
        resets::{
            chain::{Chain, Obstacle},
            selection::Selection,
        },
        transaction::draft::Draft,
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &ResetWorkflowExecutionRequest,
) -> Result<Handled, Failure> {
    let overrides = check_operations(&params.post_reset_operations)?;
    // If the last run was deleted there is no current run, and the new run becomes current.
    if let Some(run) =
        draft.resolve(None).and_then(|current| draft.runs[&current].state.run_of_reset(&params.request_id))
    {
        return Ok(Handled::Replied(response(run)));
    }
    let base = find::run(draft, request)?;
    for given in &overrides {
        draft.check_override(Some(given), draft.runs[&base].state.execution.start.task_queue())?;
    }
    let finish_event = EventId(params.workflow_task_finish_event_id);
    if finish_event <= EventId::FIRST || finish_event >= draft.runs[&base].state.next_event_id() {
        return Err(Failure::InvalidArgument(
            "Workflow task finish ID must be > 1 && <= workflow last event ID.".into(),
        ));
    }
    let chain = match Chain::from_base(draft, base, finish_event, &selection(params)?) {
        Ok(chain) => chain,
        Err(Obstacle::Postponed(until)) => return Ok(Handled::Postponed(until)),
        Err(Obstacle::Refused(reason)) => return Err(Failure::FailedPrecondition(reason)),
    };
    let id = reset::reset(draft, &chain, ResetParams { reason: &params.reason, request_id: &params.request_id })?;
    for operation in &params.post_reset_operations {
        operate(draft, id, operation, &params.identity)?;
    }
    draft.transition(id).expect("it was just created").schedule_workflow_task();
    Ok(Handled::Replied(response(id)))
}

/// What the caller has not excluded from reapplication. Cancellation requests are never reapplied: a reset is meant to make the
/// workflow run.
fn selection(params: &ResetWorkflowExecutionRequest) -> Result<Selection, Failure> {
    let unknown = |field: &str| Failure::InvalidArgument(format!("{field} has a value that is not known"));
    #[expect(deprecated, reason = "callers still use it")]
    let reapply = ResetReapplyType::try_from(params.reset_reapply_type).map_err(|_| unknown("reset_reapply_type"))?;
    let mut selection = Selection {
        signals: reapply != ResetReapplyType::None,
        updates: !matches!(reapply, ResetReapplyType::None | ResetReapplyType::Signal),
        operations: true,
        options: true,
        rewind: None,
    };
    for kind in &params.reset_reapply_exclude_types {
        let kind = ResetReapplyExcludeType::try_from(*kind).map_err(|_| unknown("reset_reapply_exclude_types"))?;
        selection.signals &= kind != ResetReapplyExcludeType::Signal;
        selection.updates &= kind != ResetReapplyExcludeType::Update;
        selection.operations &= kind != ResetReapplyExcludeType::Nexus;
    }
    Ok(selection)
}

/// Reject post-reset operations that could not be executed. Returns the versioning overrides that they set.
fn check_operations(operations: &[PostResetOperation]) -> Result<Vec<VersioningOverride>, Failure> {
    let mut overrides = Vec::new();
    for operation in operations {
        match &operation.variant {
            Some(Variant::SignalWorkflow(signal)) if signal.signal_name.is_empty() => {
                return Err(Failure::InvalidArgument("SignalName is not set on request.".into()));
            }
            Some(Variant::SignalWorkflow(_)) => {}
            Some(Variant::UpdateWorkflowOptions(change)) => {
                let given = change.workflow_execution_options.as_ref();
                let options = update_options::changed(Default::default(), None, given, change.update_mask.as_ref())?;
                overrides.extend(options.versioning_override);
            }
            None => return Err(Failure::InvalidArgument("unsupported post reset operation: <nil>".into())),
        }
    }
    Ok(overrides)
}

/// Execute a post-reset operation on the new run, before a worker gets it.
fn operate(draft: &mut Draft<'_>, run: RunId, operation: &PostResetOperation, identity: &str) -> Result<(), Failure> {
    match &operation.variant {
        Some(Variant::SignalWorkflow(params)) => {
            let request = SignalWorkflowExecutionRequest {
                signal_name: params.signal_name.clone(),
                input: params.input.clone(),
                header: params.header.clone(),
                links: params.links.clone(),
                identity: identity.into(),
                ..SignalWorkflowExecutionRequest::default()
            };
            signal::signal(draft, run, &request, None).map(drop)
        }
        Some(Variant::UpdateWorkflowOptions(change)) => {
            let given = change.workflow_execution_options.as_ref();
            update_options::change(draft, run, given, change.update_mask.as_ref(), "").map(drop)
        }
        None => Ok(()),
    }
}

fn response(run: RunId) -> Response {
    Response::Reset(ResetWorkflowExecutionResponse { run_id: run.to_string() })
}
