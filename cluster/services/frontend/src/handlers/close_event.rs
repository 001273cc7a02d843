//! The event that a caller gets who waits for the result of a run.

use proto::temporal::api::{
    enums::v1::EventType,
    history::v1::{HistoryEvent, WorkflowExecutionContinuedAsNewEventAttributes, history_event::Attributes},
};
use replicator::workflow::failure::workflow_timeout;

use crate::caller::Caller;

/// Shows a close that a retry or a cron run follows as continue-as-new, unless the caller says that it follows any close.
/// The Java SDK would take the failure of the first attempt for the result.
pub(super) fn for_caller(caller: &Caller, event: HistoryEvent) -> HistoryEvent {
    let (next, result, failure) = match &event.attributes {
        Some(Attributes::WorkflowExecutionCompletedEventAttributes(it)) => {
            (&it.new_execution_run_id, it.result.as_ref(), None)
        }
        Some(Attributes::WorkflowExecutionFailedEventAttributes(it)) => {
            (&it.new_execution_run_id, None, it.failure.clone())
        }
        Some(Attributes::WorkflowExecutionTimedOutEventAttributes(it)) => {
            (&it.new_execution_run_id, None, Some(workflow_timeout()))
        }
        _ => return event,
    };
    if next.is_empty() || caller.follows_next_run_id() {
        return event;
    }
    #[allow(deprecated, reason = "Temporal fills it in here")]
    let continued = WorkflowExecutionContinuedAsNewEventAttributes {
        new_execution_run_id: next.clone(),
        last_completion_result: result.cloned(),
        failure,
        ..Default::default()
    };
    HistoryEvent {
        event_type: EventType::WorkflowExecutionContinuedAsNew.into(),
        attributes: Some(Attributes::WorkflowExecutionContinuedAsNewEventAttributes(continued)),
        ..event
    }
}
