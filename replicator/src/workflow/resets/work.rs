//! What a run has done after the cut of a rewind: the activities that would run again, the workflows that it has called, and who has
//! asked it to stop.

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
    vec::Vec,
};

use proto::{
    meridian::rewind::v1::{Activities, Callee, Relation, RepeatedActivity},
    temporal::api::{
        enums::v1::{ParentClosePolicy, WorkflowTaskFailedCause},
        history::v1::WorkflowExecutionTerminatedEventAttributes,
    },
};

use super::selection::{is_change, time_of};
use crate::{
    batch,
    history::event::{self, Attributes, ExternalEvent, HistoryEvent, OperationEvent},
    ids::{EventId, RunId},
    time::Timestamp,
    workflow::nexus::lost_handlers::linked_handler,
};

/// Follows the events of one run.
#[derive(Clone, Debug)]
pub(super) struct Work {
    to: Timestamp,
    /// The activities without an outcome so far, by their scheduled events.
    open: BTreeMap<EventId, OpenActivity>,
    /// Those whose outcomes are dropped.
    dropped: Repeated,
    /// The children and operations without an outcome at the cut, by their initiating events.
    pub(super) calls: BTreeMap<EventId, Call>,
    /// When something first happened after the time.
    pub(super) first_change: Option<Timestamp>,
    /// The time and the base run of the last reset by a rewind to the same time.
    pub(super) rewind: Option<(Timestamp, RunId)>,
    /// The time of a later cancellation request, and the ID of the workflow that has sent it, if any.
    pub(super) cancellation: Option<(Timestamp, Option<String>)>,
    pub(super) termination: Option<WorkflowExecutionTerminatedEventAttributes>,
}

#[derive(Clone, Debug)]
struct OpenActivity {
    /// Lacks the run ID.
    name: RepeatedActivity,
    /// When its last attempt began. That is recorded only with the outcome.
    began: Option<Timestamp>,
    /// The event that says so, if it follows the cut.
    start: Option<HistoryEvent>,
}

/// A child or a Nexus operation.
#[derive(Clone, Debug)]
pub(super) struct Call {
    /// Has no workflow ID while the handler of an operation is unknown.
    pub(super) callee: Callee,
    /// The ID of a child's namespace, or the name of a handler's.
    pub(super) namespace: String,
    pub(super) closes_with_parent: bool,
}

/// Activities that run again.
#[derive(Clone, Debug, Default)]
pub(super) struct Repeated {
    /// The empty type stands for those beyond [`MAX_TYPES`].
    pub(super) by_type: BTreeMap<String, Activities>,
    /// The first of them.
    pub(super) named: Vec<RepeatedActivity>,
}

impl Work {
    pub(super) fn new(to: Timestamp) -> Self {
        Self {
            to,
            open: BTreeMap::new(),
            dropped: Repeated::default(),
            calls: BTreeMap::new(),
            first_change: None,
            rewind: None,
            cancellation: None,
            termination: None,
        }
    }

    /// Takes an event before the cut.
    pub(super) fn add_shared(&mut self, event: &HistoryEvent) {
        let Some(attributes) = &event.attributes else { return };
        self.follow(event, attributes, Relation::Inherited);
        if let Some(scheduled) = event::closes_activity(attributes) {
            self.open.remove(&scheduled);
        } else if let Some((initiated, _)) = outcome_of_call(attributes) {
            self.calls.remove(&initiated);
        }
    }

    /// Takes an event after the cut. If it is the outcome of an activity that need not run again, returns the events that say so.
    pub(super) fn add_dropped(&mut self, event: &HistoryEvent, cut: EventId) -> Vec<HistoryEvent> {
        let Some(attributes) = &event.attributes else { return Vec::new() };
        self.follow(event, attributes, Relation::Discarded);
        if let Some((initiated, run_id)) = outcome_of_call(attributes)
            && let Some(Call { callee, .. }) = self.calls.get_mut(&initiated)
        {
            (callee.report_time, callee.reporting_run_id) = (Some(time_of(event).into()), run_id.into());
        }
        match attributes {
            Attributes::MarkerRecordedEventAttributes(it) if LOCAL_ACTIVITY_MARKERS.contains(&&*it.marker_name) => {
                let activity_type = LOCAL_ACTIVITIES.into();
                self.dropped.add(RepeatedActivity { activity_type, is_finished: true, ..Default::default() });
            }
            Attributes::ActivityTaskStartedEventAttributes(it) => {
                let activity = self.open.get_mut(&EventId(it.scheduled_event_id));
                activity.into_iter().for_each(|activity| activity.start = Some(event.clone()));
            }
            _ => {}
        }
        let closed = event::closes_activity(attributes).and_then(|scheduled| self.open.remove_entry(&scheduled));
        let Some((scheduled, OpenActivity { name, began, start })) = closed else { return Vec::new() };
        let is_result = matches!(
            attributes,
            Attributes::ActivityTaskCompletedEventAttributes(_) | Attributes::ActivityTaskFailedEventAttributes(_)
        );
        let had_begun = time_of(event) <= self.to || is_result && began.is_some_and(|began| began <= self.to);
        if scheduled < cut && had_begun {
            return start.into_iter().chain([event.clone()]).collect();
        }
        self.dropped.add(RepeatedActivity { is_finished: began.is_some(), ..name });
        Vec::new()
    }

    /// Notes what an event says on either side of the cut. `relation`: that of a child that it initiates.
    fn follow(&mut self, event: &HistoryEvent, attributes: &Attributes, relation: Relation) {
        use Attributes as A;
        let (id, time) = (event::id(event), time_of(event));
        if self.to < time && is_change(event) {
            self.first_change = Some(self.first_change.map_or(time, |first| first.min(time)));
        }
        match attributes {
            A::ActivityTaskScheduledEventAttributes(it) => {
                let name = RepeatedActivity {
                    activity_id: it.activity_id.clone(),
                    activity_type: it.activity_type.as_ref().map(|it| it.name.clone()).unwrap_or_default(),
                    was_scheduled_earlier: time <= self.to,
                    ..Default::default()
                };
                self.open.insert(id, OpenActivity { name, began: None, start: None });
            }
            A::ActivityTaskStartedEventAttributes(it) => {
                self.open.entry(EventId(it.scheduled_event_id)).and_modify(|activity| activity.began = Some(time));
            }
            A::StartChildWorkflowExecutionInitiatedEventAttributes(it) => {
                let callee = Callee { workflow_id: it.workflow_id.clone(), ..callee(id, relation) };
                let closes_with_parent = it.parent_close_policy() != ParentClosePolicy::Abandon;
                self.calls.insert(id, Call { callee, namespace: it.namespace_id.clone(), closes_with_parent });
            }
            A::ChildWorkflowExecutionStartedEventAttributes(it) => {
                let run_id = it.workflow_execution.as_ref().map(|it| it.run_id.clone()).unwrap_or_default();
                self.calls.entry(EventId(it.initiated_event_id)).and_modify(|call| call.callee.run_id = run_id);
            }
            A::StartChildWorkflowExecutionFailedEventAttributes(it) => {
                _ = self.calls.remove(&EventId(it.initiated_event_id))
            }
            // The handler of a later operation does not belong to its caller, and is judged by itself.
            A::NexusOperationScheduledEventAttributes(_) if relation == Relation::Inherited => {
                let callee = callee(id, Relation::Handler);
                self.calls.insert(id, Call { callee, namespace: String::new(), closes_with_parent: false });
            }
            A::WorkflowTaskFailedEventAttributes(it) if it.cause() == WorkflowTaskFailedCause::ResetWorkflow => {
                let prefix = batch::rewind_reason_prefix(self.to);
                if it.failure.as_ref().is_some_and(|failure| failure.message.starts_with(&prefix)) {
                    self.rewind = RunId::parse(&it.base_run_id).ok().map(|base| (time, base));
                }
            }
            A::WorkflowExecutionCancelRequestedEventAttributes(it) if self.to < time => {
                let sender = it.external_workflow_execution.as_ref().map(|it| it.workflow_id.clone());
                self.cancellation.get_or_insert((time, sender));
            }
            A::WorkflowExecutionTerminatedEventAttributes(it) => {
                self.termination = Some(WorkflowExecutionTerminatedEventAttributes { details: None, ..it.clone() });
            }
            other => {
                let call = event::operation_event(other).and_then(|(scheduled, _)| self.calls.get_mut(&scheduled));
                if let Some((call, handler)) = call.zip(linked_handler(&event.links)) {
                    (call.callee.workflow_id, call.callee.run_id) =
                        (handler.workflow_id.clone(), handler.run_id.clone());
                    call.namespace.clone_from(&handler.namespace);
                }
            }
        }
    }

    /// Adds the activities of this run that run again.
    pub(super) fn add_activities_to(&self, all: &mut Repeated, run: RunId) {
        let mut own = self.dropped.clone();
        self.open.values().for_each(|activity| own.add(activity.name.clone()));
        own.by_type.into_values().for_each(|counts| all.add_counts(&counts));
        let named = own.named.into_iter().map(|it| RepeatedActivity { run_id: run.to_string(), ..it });
        all.named.extend(named.take(MAX_NAMED - all.named.len()));
    }
}

impl Repeated {
    fn add(&mut self, activity: RepeatedActivity) {
        self.add_counts(&Activities {
            activity_type: activity.activity_type.clone(),
            finished: activity.is_finished.into(),
            unfinished: (!activity.is_finished).into(),
            scheduled_earlier: activity.was_scheduled_earlier.into(),
        });
        if self.named.len() < MAX_NAMED {
            self.named.push(activity);
        }
    }

    fn add_counts(&mut self, more: &Activities) {
        let has_room = self.by_type.len() < MAX_TYPES || self.by_type.contains_key(&more.activity_type);
        let activity_type = if has_room { more.activity_type.clone() } else { String::new() };
        let sum =
            self.by_type.entry(activity_type.clone()).or_insert(Activities { activity_type, ..Default::default() });
        sum.finished += more.finished;
        sum.unfinished += more.unfinished;
        sum.scheduled_earlier += more.scheduled_earlier;
    }
}

fn callee(initiated: EventId, relation: Relation) -> Callee {
    Callee { event_id: initiated.0, relation: relation.into(), ..Callee::default() }
}

/// If the event is the outcome of a child or an operation: the initiating event, and the run of a child.
fn outcome_of_call(attributes: &Attributes) -> Option<(EventId, &str)> {
    use Attributes as A;
    if let Some((scheduled, OperationEvent::Closed(_))) = event::operation_event(attributes) {
        return Some((scheduled, ""));
    }
    let (initiated, _) = event::external_event(attributes).filter(|(_, kind)| *kind == ExternalEvent::ChildClosed)?;
    let child = match attributes {
        A::ChildWorkflowExecutionCompletedEventAttributes(it) => it.workflow_execution.as_ref(),
        A::ChildWorkflowExecutionFailedEventAttributes(it) => it.workflow_execution.as_ref(),
        A::ChildWorkflowExecutionCanceledEventAttributes(it) => it.workflow_execution.as_ref(),
        A::ChildWorkflowExecutionTimedOutEventAttributes(it) => it.workflow_execution.as_ref(),
        A::ChildWorkflowExecutionTerminatedEventAttributes(it) => it.workflow_execution.as_ref(),
        _ => None,
    };
    Some((initiated, child.map_or("", |child| &child.run_id)))
}

/// The markers by which the SDKs record the outcome of a local activity.
const LOCAL_ACTIVITY_MARKERS: [&str; 2] = ["LocalActivity", "core_local_activity"];

/// The type under which local activities are counted. Their own types are in payloads, which the server does not read.
const LOCAL_ACTIVITIES: &str = "(local activities)";

/// For one workflow.
const MAX_TYPES: usize = 100;
const MAX_NAMED: usize = 50;
