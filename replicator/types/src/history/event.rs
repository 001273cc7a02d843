//! Helpers for the event messages of the public API, which the core mostly passes through unchanged.

pub use proto::temporal::api::{
    enums::v1::EventType,
    history::v1::{HistoryEvent, history_event::Attributes},
};

use crate::ids::EventId;

/// Id of an event.
#[must_use]
pub fn id(event: &HistoryEvent) -> EventId {
    EventId(event.event_id)
}

/// The event type of the attributes; `None` for events that this release neither writes nor applies.
#[must_use]
pub fn event_type(attributes: &Attributes) -> Option<EventType> {
    use Attributes as A;
    Some(match attributes {
        A::WorkflowExecutionStartedEventAttributes(_) => EventType::WorkflowExecutionStarted,
        A::WorkflowExecutionCompletedEventAttributes(_) => EventType::WorkflowExecutionCompleted,
        A::WorkflowExecutionFailedEventAttributes(_) => EventType::WorkflowExecutionFailed,
        A::WorkflowExecutionTimedOutEventAttributes(_) => EventType::WorkflowExecutionTimedOut,
        A::WorkflowExecutionCanceledEventAttributes(_) => EventType::WorkflowExecutionCanceled,
        A::WorkflowExecutionTerminatedEventAttributes(_) => EventType::WorkflowExecutionTerminated,
        A::WorkflowExecutionContinuedAsNewEventAttributes(_) => EventType::WorkflowExecutionContinuedAsNew,
        A::WorkflowExecutionSignaledEventAttributes(_) => EventType::WorkflowExecutionSignaled,
        A::WorkflowExecutionCancelRequestedEventAttributes(_) => EventType::WorkflowExecutionCancelRequested,
        A::WorkflowExecutionOptionsUpdatedEventAttributes(_) => EventType::WorkflowExecutionOptionsUpdated,
        A::WorkflowExecutionPausedEventAttributes(_) => EventType::WorkflowExecutionPaused,
        A::WorkflowExecutionUnpausedEventAttributes(_) => EventType::WorkflowExecutionUnpaused,
        A::WorkflowTaskScheduledEventAttributes(_) => EventType::WorkflowTaskScheduled,
        A::WorkflowTaskStartedEventAttributes(_) => EventType::WorkflowTaskStarted,
        A::WorkflowTaskCompletedEventAttributes(_) => EventType::WorkflowTaskCompleted,
        A::WorkflowTaskFailedEventAttributes(_) => EventType::WorkflowTaskFailed,
        A::WorkflowTaskTimedOutEventAttributes(_) => EventType::WorkflowTaskTimedOut,
        A::ActivityTaskScheduledEventAttributes(_) => EventType::ActivityTaskScheduled,
        A::ActivityTaskStartedEventAttributes(_) => EventType::ActivityTaskStarted,
        A::ActivityTaskCompletedEventAttributes(_) => EventType::ActivityTaskCompleted,
        A::ActivityTaskFailedEventAttributes(_) => EventType::ActivityTaskFailed,
        A::ActivityTaskTimedOutEventAttributes(_) => EventType::ActivityTaskTimedOut,
        A::ActivityTaskCancelRequestedEventAttributes(_) => EventType::ActivityTaskCancelRequested,
        A::ActivityTaskCanceledEventAttributes(_) => EventType::ActivityTaskCanceled,
        A::TimerStartedEventAttributes(_) => EventType::TimerStarted,
        A::TimerFiredEventAttributes(_) => EventType::TimerFired,
        A::TimerCanceledEventAttributes(_) => EventType::TimerCanceled,
        A::MarkerRecordedEventAttributes(_) => EventType::MarkerRecorded,
        A::UpsertWorkflowSearchAttributesEventAttributes(_) => EventType::UpsertWorkflowSearchAttributes,
        A::WorkflowPropertiesModifiedEventAttributes(_) => EventType::WorkflowPropertiesModified,
        A::StartChildWorkflowExecutionInitiatedEventAttributes(_) => EventType::StartChildWorkflowExecutionInitiated,
        A::StartChildWorkflowExecutionFailedEventAttributes(_) => EventType::StartChildWorkflowExecutionFailed,
        A::ChildWorkflowExecutionStartedEventAttributes(_) => EventType::ChildWorkflowExecutionStarted,
        A::ChildWorkflowExecutionCompletedEventAttributes(_) => EventType::ChildWorkflowExecutionCompleted,
        A::ChildWorkflowExecutionFailedEventAttributes(_) => EventType::ChildWorkflowExecutionFailed,
        A::ChildWorkflowExecutionCanceledEventAttributes(_) => EventType::ChildWorkflowExecutionCanceled,
        A::ChildWorkflowExecutionTimedOutEventAttributes(_) => EventType::ChildWorkflowExecutionTimedOut,
        A::ChildWorkflowExecutionTerminatedEventAttributes(_) => EventType::ChildWorkflowExecutionTerminated,
        A::SignalExternalWorkflowExecutionInitiatedEventAttributes(_) => {
            EventType::SignalExternalWorkflowExecutionInitiated
        }
        A::SignalExternalWorkflowExecutionFailedEventAttributes(_) => EventType::SignalExternalWorkflowExecutionFailed,
        A::ExternalWorkflowExecutionSignaledEventAttributes(_) => EventType::ExternalWorkflowExecutionSignaled,
        A::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(_) => {
            EventType::RequestCancelExternalWorkflowExecutionInitiated
        }
        A::RequestCancelExternalWorkflowExecutionFailedEventAttributes(_) => {
            EventType::RequestCancelExternalWorkflowExecutionFailed
        }
        A::ExternalWorkflowExecutionCancelRequestedEventAttributes(_) => {
            EventType::ExternalWorkflowExecutionCancelRequested
        }
        A::WorkflowExecutionUpdateAdmittedEventAttributes(_) => EventType::WorkflowExecutionUpdateAdmitted,
        A::WorkflowExecutionUpdateAcceptedEventAttributes(_) => EventType::WorkflowExecutionUpdateAccepted,
        A::WorkflowExecutionUpdateCompletedEventAttributes(_) => EventType::WorkflowExecutionUpdateCompleted,
        A::NexusOperationScheduledEventAttributes(_) => EventType::NexusOperationScheduled,
        A::NexusOperationStartedEventAttributes(_) => EventType::NexusOperationStarted,
        A::NexusOperationCompletedEventAttributes(_) => EventType::NexusOperationCompleted,
        A::NexusOperationFailedEventAttributes(_) => EventType::NexusOperationFailed,
        A::NexusOperationCanceledEventAttributes(_) => EventType::NexusOperationCanceled,
        A::NexusOperationTimedOutEventAttributes(_) => EventType::NexusOperationTimedOut,
        A::NexusOperationCancelRequestedEventAttributes(_) => EventType::NexusOperationCancelRequested,
        A::NexusOperationCancelRequestCompletedEventAttributes(_) => EventType::NexusOperationCancelRequestCompleted,
        A::NexusOperationCancelRequestFailedEventAttributes(_) => EventType::NexusOperationCancelRequestFailed,
        _ => return None,
    })
}

/// Whether the event is about a workflow task.
#[must_use]
pub fn is_workflow_task_event(attributes: &Attributes) -> bool {
    use Attributes as A;
    matches!(
        attributes,
        A::WorkflowTaskScheduledEventAttributes(_)
            | A::WorkflowTaskStartedEventAttributes(_)
            | A::WorkflowTaskCompletedEventAttributes(_)
            | A::WorkflowTaskFailedEventAttributes(_)
            | A::WorkflowTaskTimedOutEventAttributes(_)
    )
}

/// The id of the update that the event delivers to the workflow.
#[must_use]
pub fn delivered_update_id(attributes: &Attributes) -> Option<&str> {
    let request = match attributes {
        Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(a) => &a.request,
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(a) => &a.accepted_request,
        _ => return None,
    };
    request.as_ref()?.meta.as_ref().map(|meta| meta.update_id.as_str())
}

/// Whether the event is a message to the workflow: a signal or an update. Other inputs ask a run to stop.
#[must_use]
pub fn is_message(attributes: &Attributes) -> bool {
    matches!(attributes, Attributes::WorkflowExecutionSignaledEventAttributes(_))
        || delivered_update_id(attributes).is_some()
}

/// If the event closes an activity, returns the activity's scheduled event id.
#[must_use]
pub fn closes_activity(attributes: &Attributes) -> Option<EventId> {
    use Attributes as A;
    Some(EventId(match attributes {
        A::ActivityTaskCompletedEventAttributes(a) => a.scheduled_event_id,
        A::ActivityTaskFailedEventAttributes(a) => a.scheduled_event_id,
        A::ActivityTaskTimedOutEventAttributes(a) => a.scheduled_event_id,
        A::ActivityTaskCanceledEventAttributes(a) => a.scheduled_event_id,
        _ => return None,
    }))
}

/// If the event is the deferred start of an activity, returns the activity's scheduled event id.
#[must_use]
pub fn starts_activity(attributes: &Attributes) -> Option<EventId> {
    match attributes {
        Attributes::ActivityTaskStartedEventAttributes(a) => Some(EventId(a.scheduled_event_id)),
        _ => None,
    }
}

/// How an event affects a pending external: a child, or a signal or cancellation request to another workflow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ExternalEvent {
    /// A child has started.
    ChildStarted,
    /// A started child has closed.
    ChildClosed,
    /// A child failed to start, or a signal or cancellation request succeeded or failed.
    Resolved,
}

/// If the event concerns a pending external, returns its initiating event id and how it is affected.
#[must_use]
pub fn external_event(attributes: &Attributes) -> Option<(EventId, ExternalEvent)> {
    use Attributes as A;
    use ExternalEvent::{ChildClosed, ChildStarted, Resolved};
    let (initiated, kind) = match attributes {
        A::ChildWorkflowExecutionStartedEventAttributes(a) => (a.initiated_event_id, ChildStarted),
        A::ChildWorkflowExecutionCompletedEventAttributes(a) => (a.initiated_event_id, ChildClosed),
        A::ChildWorkflowExecutionFailedEventAttributes(a) => (a.initiated_event_id, ChildClosed),
        A::ChildWorkflowExecutionCanceledEventAttributes(a) => (a.initiated_event_id, ChildClosed),
        A::ChildWorkflowExecutionTimedOutEventAttributes(a) => (a.initiated_event_id, ChildClosed),
        A::ChildWorkflowExecutionTerminatedEventAttributes(a) => (a.initiated_event_id, ChildClosed),
        A::StartChildWorkflowExecutionFailedEventAttributes(a) => (a.initiated_event_id, Resolved),
        A::SignalExternalWorkflowExecutionFailedEventAttributes(a) => (a.initiated_event_id, Resolved),
        A::ExternalWorkflowExecutionSignaledEventAttributes(a) => (a.initiated_event_id, Resolved),
        A::RequestCancelExternalWorkflowExecutionFailedEventAttributes(a) => (a.initiated_event_id, Resolved),
        A::ExternalWorkflowExecutionCancelRequestedEventAttributes(a) => (a.initiated_event_id, Resolved),
        _ => return None,
    };
    Some((EventId(initiated), kind))
}

/// How an external event affects a Nexus operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OperationEvent<'a> {
    /// The operation with this request id has started.
    Started(&'a str),
    /// The operation with this request id has closed.
    Closed(&'a str),
    /// The handler has responded to the cancellation request.
    CancelResolved,
}

/// If the event concerns a Nexus operation, returns its scheduled event id and how it is affected.
#[must_use]
pub fn operation_event(attributes: &Attributes) -> Option<(EventId, OperationEvent<'_>)> {
    use Attributes as A;
    use OperationEvent::{CancelResolved, Closed, Started};
    let (scheduled, kind) = match attributes {
        A::NexusOperationStartedEventAttributes(a) => (a.scheduled_event_id, Started(&a.request_id)),
        A::NexusOperationCompletedEventAttributes(a) => (a.scheduled_event_id, Closed(&a.request_id)),
        A::NexusOperationFailedEventAttributes(a) => (a.scheduled_event_id, Closed(&a.request_id)),
        A::NexusOperationCanceledEventAttributes(a) => (a.scheduled_event_id, Closed(&a.request_id)),
        A::NexusOperationTimedOutEventAttributes(a) => (a.scheduled_event_id, Closed(&a.request_id)),
        A::NexusOperationCancelRequestCompletedEventAttributes(a) => (a.scheduled_event_id, CancelResolved),
        A::NexusOperationCancelRequestFailedEventAttributes(a) => (a.scheduled_event_id, CancelResolved),
        _ => return None,
    };
    Some((EventId(scheduled), kind))
}

/// Sets the started event id in an event that closes a child. Other events are unchanged.
pub fn set_child_started(attributes: &mut Attributes, started: EventId) {
    use Attributes as A;
    let field = match attributes {
        A::ChildWorkflowExecutionCompletedEventAttributes(a) => &mut a.started_event_id,
        A::ChildWorkflowExecutionFailedEventAttributes(a) => &mut a.started_event_id,
        A::ChildWorkflowExecutionCanceledEventAttributes(a) => &mut a.started_event_id,
        A::ChildWorkflowExecutionTimedOutEventAttributes(a) => &mut a.started_event_id,
        A::ChildWorkflowExecutionTerminatedEventAttributes(a) => &mut a.started_event_id,
        _ => return,
    };
    *field = started.0;
}

/// Sets the started event id in an event that closes an activity. Other events are unchanged.
pub fn set_activity_started(attributes: &mut Attributes, started: EventId) {
    use Attributes as A;
    match attributes {
        A::ActivityTaskCompletedEventAttributes(a) => a.started_event_id = started.0,
        A::ActivityTaskFailedEventAttributes(a) => a.started_event_id = started.0,
        A::ActivityTaskTimedOutEventAttributes(a) => a.started_event_id = started.0,
        A::ActivityTaskCanceledEventAttributes(a) => a.started_event_id = started.0,
        _ => {}
    }
}

/// Whether the event closes the run.
#[must_use]
pub fn closes_run(attributes: &Attributes) -> bool {
    matches!(
        event_type(attributes),
        Some(
            EventType::WorkflowExecutionCompleted
                | EventType::WorkflowExecutionFailed
                | EventType::WorkflowExecutionTimedOut
                | EventType::WorkflowExecutionCanceled
                | EventType::WorkflowExecutionTerminated
                | EventType::WorkflowExecutionContinuedAsNew
        )
    )
}

/// The id of the successor run, as text; `None` if the event cannot have a successor, empty if it has none.
#[must_use]
pub fn next_run(attributes: &Attributes) -> Option<&str> {
    use Attributes as A;
    match attributes {
        A::WorkflowExecutionCompletedEventAttributes(a) => Some(&a.new_execution_run_id),
        A::WorkflowExecutionFailedEventAttributes(a) => Some(&a.new_execution_run_id),
        A::WorkflowExecutionTimedOutEventAttributes(a) => Some(&a.new_execution_run_id),
        A::WorkflowExecutionContinuedAsNewEventAttributes(a) => Some(&a.new_execution_run_id),
        _ => None,
    }
}

/// Whether the event is buffered while a workflow task is started. External events are; events of the workflow or its
/// task are not.
#[must_use]
pub fn is_bufferable(attributes: &Attributes) -> bool {
    use Attributes as A;
    closes_activity(attributes).is_some()
        || external_event(attributes).is_some()
        || operation_event(attributes).is_some()
        || matches!(
            attributes,
            A::ActivityTaskStartedEventAttributes(_)
                | A::TimerFiredEventAttributes(_)
                | A::WorkflowExecutionSignaledEventAttributes(_)
                | A::WorkflowExecutionCancelRequestedEventAttributes(_)
                | A::WorkflowExecutionOptionsUpdatedEventAttributes(_)
                | A::WorkflowExecutionPausedEventAttributes(_)
                | A::WorkflowExecutionUnpausedEventAttributes(_)
                | A::WorkflowExecutionUpdateAdmittedEventAttributes(_)
        )
}
