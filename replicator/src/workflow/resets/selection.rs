//! Which of the events after a cut are reapplied to the new run.

use alloc::{collections::BTreeSet, string::String};

use proto::temporal::api::history::v1::WorkflowExecutionCancelRequestedEventAttributes as CancelRequested;

use crate::{
    history::event::{self, Attributes, EventType, HistoryEvent, OperationEvent},
    ids::EventId,
    time::Timestamp,
};

/// The kinds of input that are reapplied. The responses of other workflows always are.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Selection {
    /// Signals.
    pub signals: bool,
    /// Updates.
    pub updates: bool,
    /// The starts and outcomes of the Nexus operations that the new run waits for.
    pub operations: bool,
    /// Changes of options, and the callbacks that callers have attached.
    pub options: bool,
    /// What a rewind reapplies besides.
    pub rewind: Option<RewindSelection>,
}

/// A rewind reapplies every input that had arrived by its time, whatever the operator excludes.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct RewindSelection {
    /// The time.
    pub to: Timestamp,
    /// Whether later cancellation requests are reapplied.
    pub cancellations: bool,
    /// Whether later pauses are.
    pub pauses: bool,
    /// The workflow ID and the cut of a parent that is rewound too.
    pub parent: Option<(String, EventId)>,
    /// The operations whose handlers are rewound too.
    pub rewound_operations: BTreeSet<EventId>,
}

impl Selection {
    /// Selects no input.
    pub const NOTHING: Self = Self { signals: false, updates: false, operations: false, options: false, rewind: None };

    /// That of the reset which reopens a closed run for the inputs of a losing branch.
    pub const AFTER_CONFLICT: Self =
        Self { signals: true, updates: true, operations: true, options: false, rewind: None };

    /// Whether an event of this time is reapplied, if it follows the cut.
    pub(super) fn takes(&self, attributes: &Attributes, time: Timestamp, cut: EventId) -> bool {
        let rewind = self.rewind.as_ref();
        let had_arrived = rewind.is_some_and(|it| time <= it.to);
        if let Some((initiated, _)) = event::external_event(attributes) {
            return initiated < cut;
        }
        if let Some((scheduled, kind)) = event::operation_event(attributes) {
            let is_undone = matches!(kind, OperationEvent::Closed(_))
                && rewind.is_some_and(|it| it.rewound_operations.contains(&scheduled));
            return self.operations && scheduled < cut && !is_undone;
        }
        match attributes {
            Attributes::WorkflowExecutionSignaledEventAttributes(_) => self.signals || had_arrived,
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(_) => self.options,
            Attributes::WorkflowExecutionCancelRequestedEventAttributes(request) => {
                had_arrived || rewind.is_some_and(|it| it.cancellations && !it.is_undone_with_parent(request))
            }
            Attributes::WorkflowExecutionPausedEventAttributes(_) => had_arrived || rewind.is_some_and(|it| it.pauses),
            Attributes::WorkflowExecutionUnpausedEventAttributes(_) => rewind.is_some(),
            other => event::delivered_update_id(other).is_some() && (self.updates || had_arrived),
        }
    }
}

impl RewindSelection {
    /// Whether the parent has sent the request after its own cut. A parent close policy names no event.
    fn is_undone_with_parent(&self, request: &CancelRequested) -> bool {
        let (initiated, sender) = (EventId(request.external_initiated_event_id), &request.external_workflow_execution);
        self.parent.as_ref().zip(sender.as_ref()).is_some_and(|((parent, cut), sender)| {
            sender.workflow_id == *parent && (initiated == EventId::NONE || *cut <= initiated)
        })
    }
}

/// A workflow task counts as a change once it has ended.
pub(super) fn is_change(event: &HistoryEvent) -> bool {
    !matches!(event.event_type(), EventType::WorkflowTaskScheduled | EventType::WorkflowTaskStarted)
}

pub(super) fn time_of(event: &HistoryEvent) -> Timestamp {
    event.event_time.map_or(Timestamp::ZERO, Timestamp::from)
}
