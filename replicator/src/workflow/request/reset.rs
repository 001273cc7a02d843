//! Reset a workflow: start a new run from a point in the history of one of its runs.

use alloc::{format, string::ToString, vec::Vec};

use proto::temporal::api::{
    enums::v1::{ResetReapplyExcludeType, ResetReapplyType},
    workflow::v1::{PostResetOperation, VersioningOverride, post_reset_operation::Variant},
    workflowservice::v1::{
        ResetWorkflowExecutionRequest, ResetWorkflowExecutionResponse, SignalWorkflowExecutionRequest,
    },
};

use super::{
    Handled, find,
    reset_chain::{Obstacle, chain},
    signal, update_options,
};
use crate::{
    history::event::{self, Attributes, HistoryEvent},
    ids::{EventId, RunId},
    io::{Failure, Request, Response},
    workflow::{
        chains::reset::{self, ResetParams},
        transaction::draft::Draft,
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &ResetWorkflowExecutionRequest,
) -> Result<Handled, Failure> {
    let overrides = check_operations(&params.post_reset_operations)?;
    let base = find::run(draft, request)?;
    for given in &overrides {
        draft.check_override(Some(given), draft.runs[&base].state.execution.start.task_queue())?;
    }
    // If the last run was deleted there is no current run, and the new run becomes current.
    let is_retry = |run: &RunId| draft.runs[run].state.reset_request_id == params.request_id;
    if !params.request_id.is_empty()
        && let Some(current) = draft.resolve(None).filter(is_retry)
    {
        return Ok(Handled::Replied(response(current)));
    }
    let finish_event = EventId(params.workflow_task_finish_event_id);
    if finish_event <= EventId::FIRST || finish_event >= draft.runs[&base].state.next_event_id() {
        return Err(Failure::InvalidArgument(
            "Workflow task finish ID must be > 1 && <= workflow last event ID.".into(),
        ));
    }
    let excluded = excluded(params)?;
    let chain = match chain(draft, base, !(excluded.signals && excluded.updates)) {
        Ok(chain) => chain,
        Err(Obstacle::Postponed(until)) => return Ok(Handled::Postponed(until)),
        Err(Obstacle::Refused(failure)) => return Err(failure),
    };
    let id = draft.entropy.run_id_at(draft.now);
    let order = ResetParams { base, finish_event, reason: &params.reason, request_id: &params.request_id };
    reset::reset(draft, order, id)?;

    reset::reapply_events(draft, id, &chain, finish_event, |event| excluded.allows(event));
    for operation in &params.post_reset_operations {
        operate(draft, id, operation, &params.identity)?;
    }
    draft.transition(id).expect("it was just created").schedule_workflow_task();
    Ok(Handled::Replied(response(id)))
}

/// The kinds of event that the caller excludes from reapplication. Cancellation requests are never reapplied: a reset
/// is meant to make the workflow run.
#[derive(Clone, Copy, Debug)]
struct Excluded {
    signals: bool,
    updates: bool,
    operations: bool,
}

impl Excluded {
    /// Whether this event is reapplied to the new run.
    fn allows(self, event: &HistoryEvent) -> bool {
        event.attributes.as_ref().is_some_and(|attributes| match event::delivered_update_id(attributes) {
            Some(_) => !self.updates,
            None if event::operation_event(attributes).is_some() => !self.operations,
            None if matches!(attributes, Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(_)) => true,
            None => !self.signals && event::is_message(attributes),
        })
    }
}

fn excluded(params: &ResetWorkflowExecutionRequest) -> Result<Excluded, Failure> {
    let unknown = |field: &str| Failure::InvalidArgument(format!("{field} has a value that is not known"));
    #[expect(deprecated, reason = "callers still use it")]
    let reapply = ResetReapplyType::try_from(params.reset_reapply_type).map_err(|_| unknown("reset_reapply_type"))?;
    let mut excluded = Excluded {
        signals: reapply == ResetReapplyType::None,
        updates: matches!(reapply, ResetReapplyType::None | ResetReapplyType::Signal),
        operations: false,
    };
    for kind in &params.reset_reapply_exclude_types {
        let kind = ResetReapplyExcludeType::try_from(*kind).map_err(|_| unknown("reset_reapply_exclude_types"))?;
        excluded.signals |= kind == ResetReapplyExcludeType::Signal;
        excluded.updates |= kind == ResetReapplyExcludeType::Update;
        excluded.operations |= kind == ResetReapplyExcludeType::Nexus;
    }
    Ok(excluded)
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
