//! What it means that an event lost. Every event type is an input, has no effect outside its run, or has one.

use proto::{
    meridian::divergence::v1::EventClass,
    temporal::api::{
        enums::v1::EventType,
        history::v1::{HistoryEvent, history_event::Attributes},
    },
};
use replicator::workflow::conflicts::reapplied::{LOST_REASON, is_input};

/// The class of an event of a losing branch or run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Class {
    /// A request to the workflow, whose outcome the shard decides. It may have had an effect as well.
    Input(Option<Subject>),
    /// The event is discarded for this reason, and nothing outside its run depends on it.
    Internal(&'static str),
    /// The event is discarded, but it causes or records something outside its run.
    Effect(Subject),
}

/// What an event with an effect is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Subject {
    /// A child, or a schedule's action.
    Child,
    /// A signal or a cancel request to another workflow.
    Request,
    Activity,
    NexusOperation,
    UpdateResult,
    Close,
}

/// The class of an event. The match has no default arm, so a new event type has to be classified before it compiles.
pub(super) fn classify(event: &HistoryEvent) -> Class {
    use Class::{Effect, Input, Internal};
    use EventType as E;
    let is_input = event.attributes.as_ref().is_some_and(is_input);
    match event.event_type() {
        E::WorkflowExecutionSignaled
        | E::WorkflowExecutionCancelRequested
        | E::WorkflowExecutionOptionsUpdated
        | E::WorkflowExecutionPaused
        | E::WorkflowExecutionUnpaused
        | E::WorkflowExecutionUpdateAdmitted
        | E::WorkflowExecutionUpdateAccepted => {
            if is_input {
                Input(None)
            } else {
                Internal("it carries no request of its own")
            }
        }
        E::WorkflowExecutionTerminated if is_input => Input(Some(Subject::Close)),
        E::WorkflowExecutionTerminated if is_termination_of_loser(event) => Internal("it ended the run that lost"),
        E::WorkflowExecutionTerminated
        | E::WorkflowExecutionCompleted
        | E::WorkflowExecutionFailed
        | E::WorkflowExecutionTimedOut
        | E::WorkflowExecutionCanceled
        | E::WorkflowExecutionContinuedAsNew => Effect(Subject::Close),
        E::WorkflowExecutionStarted => Internal("another run of the workflow won, with its own input"),

        E::WorkflowTaskScheduled
        | E::WorkflowTaskStarted
        | E::WorkflowTaskCompleted
        | E::WorkflowTaskFailed
        | E::WorkflowTaskTimedOut => Internal("the winner decided in workflow tasks of its own"),
        E::TimerStarted | E::TimerFired | E::TimerCanceled | E::WorkflowExecutionTimeSkippingTransitioned => {
            Internal("the winner keeps timers of its own")
        }
        E::MarkerRecorded if is_local_activity(event) => Effect(Subject::Activity),
        E::MarkerRecorded | E::UpsertWorkflowSearchAttributes | E::WorkflowPropertiesModified => {
            Internal("the winner decides that by itself")
        }

        E::ActivityTaskScheduled
        | E::ActivityTaskStarted
        | E::ActivityTaskCompleted
        | E::ActivityTaskFailed
        | E::ActivityTaskTimedOut
        | E::ActivityTaskCancelRequested
        | E::ActivityTaskCanceled => Effect(Subject::Activity),

        E::StartChildWorkflowExecutionInitiated | E::ChildWorkflowExecutionStarted => Effect(Subject::Child),
        E::ChildWorkflowExecutionCompleted
        | E::ChildWorkflowExecutionFailed
        | E::ChildWorkflowExecutionCanceled
        | E::ChildWorkflowExecutionTimedOut
        | E::ChildWorkflowExecutionTerminated => Internal("the winner asks its own children for their results"),
        E::SignalExternalWorkflowExecutionInitiated
        | E::ExternalWorkflowExecutionSignaled
        | E::RequestCancelExternalWorkflowExecutionInitiated
        | E::ExternalWorkflowExecutionCancelRequested => Effect(Subject::Request),
        E::StartChildWorkflowExecutionFailed
        | E::SignalExternalWorkflowExecutionFailed
        | E::RequestCancelExternalWorkflowExecutionFailed => Internal("the request failed, and changed nothing"),

        E::NexusOperationScheduled
        | E::NexusOperationStarted
        | E::NexusOperationCompleted
        | E::NexusOperationFailed
        | E::NexusOperationCanceled
        | E::NexusOperationTimedOut
        | E::NexusOperationCancelRequested
        | E::NexusOperationCancelRequestCompleted
        | E::NexusOperationCancelRequestFailed => Effect(Subject::NexusOperation),

        E::WorkflowExecutionUpdateCompleted => Effect(Subject::UpdateResult),
        E::WorkflowExecutionUpdateRejected => Internal("a rejected update changes nothing"),

        E::WorkflowPropertiesModifiedExternally | E::ActivityPropertiesModifiedExternally | E::Unspecified => {
            Internal("this release neither writes nor applies events of its type")
        }
    }
}

impl Class {
    /// What the event did outside its run, if anything.
    pub(super) fn subject(self) -> Option<Subject> {
        match self {
            Self::Input(subject) => subject,
            Self::Internal(_) => None,
            Self::Effect(subject) => Some(subject),
        }
    }

    pub(super) fn is_input(self) -> bool {
        matches!(self, Self::Input(_))
    }
}

impl From<Class> for EventClass {
    fn from(class: Class) -> Self {
        match class {
            Class::Input(_) => Self::Input,
            Class::Internal(_) => Self::Internal,
            Class::Effect(_) => Self::Effect,
        }
    }
}

impl Subject {
    /// Why an event about this is discarded.
    pub(super) fn discard_reason(self) -> &'static str {
        match self {
            Self::Child => "the winner starts workflows of its own",
            Self::Request => "the winner sends requests of its own",
            Self::Activity => "the winner runs activities by itself",
            Self::NexusOperation => "the winner calls Nexus operations by itself",
            Self::UpdateResult => "the winner answers updates by itself",
            Self::Close => "the winner ends by itself",
        }
    }
}

/// Whether the event terminated a run because it lost. Such a close is not passed on as the workflow's result.
pub(super) fn is_termination_of_loser(event: &HistoryEvent) -> bool {
    matches!(&event.attributes, Some(attributes @ Attributes::WorkflowExecutionTerminatedEventAttributes(end))
        if end.reason == LOST_REASON && !is_input(attributes))
}

fn is_local_activity(event: &HistoryEvent) -> bool {
    matches!(&event.attributes, Some(Attributes::MarkerRecordedEventAttributes(marker))
        if LOCAL_ACTIVITY_MARKERS.contains(&marker.marker_name.as_str()))
}

/// The names of the markers with which SDKs record local activities: Go and Java, and those built on the Rust core.
const LOCAL_ACTIVITY_MARKERS: [&str; 2] = ["LocalActivity", "core_local_activity"];
