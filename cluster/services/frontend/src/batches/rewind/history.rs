//! What a rewind needs to know of one run's history. Payloads are dropped as the pages arrive.

use std::collections::BTreeMap;

use proto::temporal::api::{
    enums::v1::{ParentClosePolicy, WorkflowTaskFailedCause},
    history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator::{
    history::event::{ExternalEvent, external_event},
    time::Timestamp,
};

/// The events of a run, without their payloads.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) run_id: String,
    pub(super) first_run_id: String,
    /// The runs before and after this one in its chain.
    pub(super) previous_run_id: Option<String>,
    pub(super) next_run_id: Option<String>,
    /// The parent's workflow ID, and its event that initiated the chain.
    pub(super) initiator: Option<(String, i64)>,
    events: Vec<Event>,
}

#[derive(Debug)]
struct Event {
    id: i64,
    time: Timestamp,
    kind: Kind,
}

#[derive(Debug, PartialEq)]
enum Kind {
    TaskScheduled,
    TaskStarted,
    TaskEnded,
    /// Also ends a workflow task.
    Reset {
        base_run_id: String,
        reason: String,
    },
    ActivityScheduled {
        activity_type: String,
    },
    ActivityStarted {
        scheduled: i64,
    },
    ActivityClosed {
        scheduled: i64,
    },
    LocalActivity,
    ChildInitiated {
        namespace_id: String,
        workflow_id: String,
        policy: ParentClosePolicy,
    },
    ChildStarted {
        initiated: i64,
        first_run_id: String,
    },
    ChildRefused {
        initiated: i64,
    },
    ChildClosed {
        initiated: i64,
    },
    Closed,
    Other,
}

/// Where a run is reset.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ResetPoint {
    pub(super) run_id: String,
    /// When the workflow task was scheduled.
    pub(super) task_time: Timestamp,
    /// The first event that is dropped.
    pub(super) finish_event: i64,
    /// A reset cannot split a batch, and the API does not show batches. These events also end the task, and one begins a batch.
    pub(super) alternatives: Vec<i64>,
}

/// A child whose close its parent has not recorded at the reset point.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Child {
    pub(super) namespace_id: String,
    pub(super) workflow_id: String,
    /// `None` if the parent has not recorded the start.
    pub(super) first_run_id: Option<String>,
    pub(super) initiated: i64,
    pub(super) initiated_time: Timestamp,
    pub(super) relation: Relation,
    pub(super) ending: Option<Ending>,
}

/// What a parent's reset means for a child.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Relation {
    /// Initiated before the reset point. The new run waits for the child.
    Inherited,
    /// Initiated after the reset point. The new run knows nothing of the child.
    Discarded,
}

/// Why, and since when, a parent no longer waits for a child.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// The parent has recorded the child's close.
    Reported(Timestamp),
    /// The parent has closed, and its policy closes the child.
    ParentClosed(Timestamp),
}

/// How far an activity has come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    Finished,
    Unfinished,
}

impl History {
    pub(super) fn push(&mut self, event: HistoryEvent) {
        let Some(attributes) = event.attributes else { return };
        let time = event.event_time.map_or(Timestamp::ZERO, Timestamp::from);
        let kind = self.classify(attributes);
        self.events.push(Event { id: event.event_id, time, kind });
    }

    fn classify(&mut self, attributes: Attributes) -> Kind {
        use Attributes as A;
        let non_empty = |id: String| Some(id).filter(|id| !id.is_empty());
        let mut closed = |next_run_id| {
            self.next_run_id = non_empty(next_run_id);
            Kind::Closed
        };
        match attributes {
            A::WorkflowExecutionCompletedEventAttributes(it) => closed(it.new_execution_run_id),
            A::WorkflowExecutionFailedEventAttributes(it) => closed(it.new_execution_run_id),
            A::WorkflowExecutionTimedOutEventAttributes(it) => closed(it.new_execution_run_id),
            A::WorkflowExecutionContinuedAsNewEventAttributes(it) => closed(it.new_execution_run_id),
            A::WorkflowExecutionCanceledEventAttributes(_) | A::WorkflowExecutionTerminatedEventAttributes(_) => {
                Kind::Closed
            }
            A::WorkflowExecutionStartedEventAttributes(it) => {
                self.run_id = it.original_execution_run_id;
                self.first_run_id = it.first_execution_run_id;
                self.previous_run_id = non_empty(it.continued_execution_run_id);
                let initiated = it.parent_initiated_event_id;
                self.initiator = it.parent_workflow_execution.map(|parent| (parent.workflow_id, initiated));
                Kind::Other
            }
            A::WorkflowTaskScheduledEventAttributes(_) => Kind::TaskScheduled,
            A::WorkflowTaskStartedEventAttributes(_) => Kind::TaskStarted,
            A::WorkflowTaskFailedEventAttributes(it) if it.cause() == WorkflowTaskFailedCause::ResetWorkflow => {
                self.run_id = it.new_run_id;
                Kind::Reset { base_run_id: it.base_run_id, reason: it.failure.unwrap_or_default().message }
            }
            A::WorkflowTaskCompletedEventAttributes(_)
            | A::WorkflowTaskFailedEventAttributes(_)
            | A::WorkflowTaskTimedOutEventAttributes(_) => Kind::TaskEnded,
            A::ActivityTaskScheduledEventAttributes(it) => {
                Kind::ActivityScheduled { activity_type: it.activity_type.unwrap_or_default().name }
            }
            A::ActivityTaskStartedEventAttributes(it) => Kind::ActivityStarted { scheduled: it.scheduled_event_id },
            A::ActivityTaskCompletedEventAttributes(it) => Kind::ActivityClosed { scheduled: it.scheduled_event_id },
            A::ActivityTaskFailedEventAttributes(it) => Kind::ActivityClosed { scheduled: it.scheduled_event_id },
            A::ActivityTaskTimedOutEventAttributes(it) => Kind::ActivityClosed { scheduled: it.scheduled_event_id },
            A::ActivityTaskCanceledEventAttributes(it) => Kind::ActivityClosed { scheduled: it.scheduled_event_id },
            A::MarkerRecordedEventAttributes(it) if LOCAL_ACTIVITY_MARKERS.contains(&it.marker_name.as_str()) => {
                Kind::LocalActivity
            }
            A::StartChildWorkflowExecutionInitiatedEventAttributes(it) => {
                let policy = it.parent_close_policy();
                Kind::ChildInitiated { namespace_id: it.namespace_id, workflow_id: it.workflow_id, policy }
            }
            A::ChildWorkflowExecutionStartedEventAttributes(it) => Kind::ChildStarted {
                initiated: it.initiated_event_id,
                first_run_id: it.workflow_execution.unwrap_or_default().run_id,
            },
            A::StartChildWorkflowExecutionFailedEventAttributes(it) => {
                Kind::ChildRefused { initiated: it.initiated_event_id }
            }
            other => match external_event(&other) {
                Some((initiated, ExternalEvent::ChildClosed)) => Kind::ChildClosed { initiated: initiated.0 },
                _ => Kind::Other,
            },
        }
    }

    /// The time of the first event. A run that a reset has created shares that event with its base run.
    pub(super) fn start_time(&self) -> Timestamp {
        self.events.first().map_or(Timestamp::ZERO, |event| event.time)
    }

    pub(super) fn close_time(&self) -> Option<Timestamp> {
        self.events.last().filter(|event| event.kind == Kind::Closed).map(|event| event.time)
    }

    /// When something first happened after `time`. A workflow task counts once it has ended.
    pub(super) fn first_change_after(&self, time: Timestamp) -> Option<Timestamp> {
        let changes = self.events.iter().filter(|event| !matches!(event.kind, Kind::TaskScheduled | Kind::TaskStarted));
        changes.map(|event| event.time).filter(|at| time < *at).min()
    }

    /// The time and the base run of the last reset whose reason begins with `prefix`.
    pub(super) fn reset_with_reason(&self, prefix: &str) -> Option<(Timestamp, &str)> {
        self.events.iter().rev().find_map(|event| match &event.kind {
            Kind::Reset { base_run_id, reason } if reason.starts_with(prefix) => Some((event.time, &**base_run_id)),
            _ => None,
        })
    }

    /// The last workflow task that was scheduled by `time`, or else the first. `None` if there is none, or nothing has followed it.
    pub(super) fn reset_point(&self, time: Timestamp) -> Option<ResetPoint> {
        let mut tasks = self.events.iter().enumerate().filter(|(_, event)| event.kind == Kind::TaskScheduled);
        let first = tasks.next()?;
        let (index, task) = tasks.take_while(|(_, event)| event.time <= time).last().unwrap_or(first);
        let later = &self.events[index + 1..];
        let is_end = |event: &Event| matches!(event.kind, Kind::TaskEnded | Kind::Reset { .. } | Kind::Closed);
        let is_dropped = |event: &Event| is_end(event) || time < event.time && event.kind != Kind::TaskStarted;
        let dropped = later.iter().position(is_dropped)?;
        // An activity's start is written together with its close.
        let is_close_of_activity =
            later[..dropped].last().is_some_and(|event| matches!(event.kind, Kind::ActivityStarted { .. }));
        let finish_event = later[dropped - usize::from(is_close_of_activity)].id;
        let started = later.iter().take_while(|event| !is_end(event)).find(|event| event.kind == Kind::TaskStarted);
        let alternatives = [Some(task), started].into_iter().flatten().map(|event| event.id.saturating_add(1));
        let alternatives = alternatives.filter(|event| *event != finish_event).collect();
        Some(ResetPoint { run_id: self.run_id.clone(), task_time: task.time, finish_event, alternatives })
    }

    /// The types of the activities that have no outcome before `finish_event`.
    pub(super) fn activities_from(&self, finish_event: i64) -> Vec<(&str, Stage)> {
        let mut found = BTreeMap::new();
        for event in &self.events {
            match &event.kind {
                Kind::ActivityScheduled { activity_type } => {
                    found.insert(event.id, (activity_type.as_str(), Stage::Unfinished));
                }
                Kind::LocalActivity if finish_event <= event.id => {
                    found.insert(event.id, (LOCAL_ACTIVITIES, Stage::Finished));
                }
                Kind::ActivityClosed { scheduled } if event.id < finish_event => drop(found.remove(scheduled)),
                // Only an attempt that has ended has this event.
                Kind::ActivityStarted { scheduled } => {
                    found.entry(*scheduled).and_modify(|(_, stage)| *stage = Stage::Finished);
                }
                _ => {}
            }
        }
        found.into_values().collect()
    }

    /// The children that have no close before `finish_event`.
    pub(super) fn children_from(&self, finish_event: i64) -> Vec<Child> {
        let mut found = BTreeMap::new();
        for event in &self.events {
            match &event.kind {
                Kind::ChildInitiated { namespace_id, workflow_id, policy } => {
                    let parent_closed = self.close_time().filter(|_| *policy != ParentClosePolicy::Abandon);
                    let child = Child {
                        namespace_id: namespace_id.clone(),
                        workflow_id: workflow_id.clone(),
                        first_run_id: None,
                        initiated: event.id,
                        initiated_time: event.time,
                        relation: if event.id < finish_event { Relation::Inherited } else { Relation::Discarded },
                        ending: parent_closed.map(Ending::ParentClosed),
                    };
                    found.insert(event.id, child);
                }
                Kind::ChildStarted { initiated, first_run_id } => {
                    found.entry(*initiated).and_modify(|child| child.first_run_id = Some(first_run_id.clone()));
                }
                Kind::ChildRefused { initiated } => drop(found.remove(initiated)),
                Kind::ChildClosed { initiated } if event.id < finish_event => drop(found.remove(initiated)),
                Kind::ChildClosed { initiated } => {
                    found.entry(*initiated).and_modify(|child| child.ending = Some(Ending::Reported(event.time)));
                }
                _ => {}
            }
        }
        found.into_values().collect()
    }
}

impl Ending {
    pub(super) fn time(self) -> Timestamp {
        let (Self::Reported(time) | Self::ParentClosed(time)) = self;
        time
    }
}

/// The markers by which the SDKs record the outcome of a local activity.
const LOCAL_ACTIVITY_MARKERS: [&str; 2] = ["LocalActivity", "core_local_activity"];

/// The type under which local activities are counted. Their own types are in payloads, which the server does not read.
const LOCAL_ACTIVITIES: &str = "(local activities)";

#[cfg(test)]
mod tests {
    use super::*;

    /// A history from its events, each with its time.
    fn history(events: impl IntoIterator<Item = (i64, Kind)>) -> History {
        let events = events.into_iter().zip(1..).map(|((time, kind), id)| Event { id, time: Timestamp(time), kind });
        History { events: events.collect(), ..History::default() }
    }

    fn first_task() -> [(i64, Kind); 4] {
        [(10, Kind::Other), (10, Kind::TaskScheduled), (11, Kind::TaskStarted), (12, Kind::TaskEnded)]
    }

    fn activity(name: &str) -> Kind {
        Kind::ActivityScheduled { activity_type: name.into() }
    }

    fn finish_event(history: &History, time: i64) -> Option<i64> {
        history.reset_point(Timestamp(time)).map(|point| point.finish_event)
    }

    #[test]
    fn the_reset_point_keeps_what_had_arrived_and_drops_what_came_later() {
        let history = history(first_task().into_iter().chain([
            (12, activity("reserve")),
            (12, activity("charge")),
            (13, Kind::ActivityStarted { scheduled: 5 }),
            (20, Kind::ActivityClosed { scheduled: 5 }),
            (20, Kind::TaskScheduled),
            (13, Kind::ActivityStarted { scheduled: 6 }),
            (30, Kind::ActivityClosed { scheduled: 6 }),
            (40, Kind::TaskStarted),
            (41, Kind::TaskEnded),
            (41, Kind::LocalActivity),
            (41, activity("ship")),
        ]));
        assert_eq!([5, 19, 25, 35, 50].map(|time| finish_event(&history, time)), [4, 4, 10, 13, 13].map(Some));
        let [local, ship] = [(LOCAL_ACTIVITIES, Stage::Finished), ("ship", Stage::Unfinished)];
        assert_eq!(history.activities_from(10), [("charge", Stage::Finished), local, ship]);
        assert_eq!(history.activities_from(13), [local, ship]);
    }

    #[test]
    fn a_task_that_no_worker_has_taken_is_a_reset_point_once_something_follows() {
        let waiting = || [(10, Kind::Other), (10, Kind::TaskScheduled)];
        assert_eq!(finish_event(&history(waiting()), 15), None);
        assert_eq!(finish_event(&history(waiting().into_iter().chain([(20, Kind::Closed)])), 15), Some(3));
        assert_eq!(finish_event(&history([(10, Kind::Other), (20, Kind::Closed)]), 15), None);
    }

    #[test]
    fn a_child_is_inherited_if_it_is_pending_at_the_reset_point() {
        let child =
            |id: &str, policy| Kind::ChildInitiated { namespace_id: "n".into(), workflow_id: id.into(), policy };
        let history = history(first_task().into_iter().chain([
            (12, child("done", ParentClosePolicy::Terminate)),
            (12, child("reported", ParentClosePolicy::Terminate)),
            (12, child("open", ParentClosePolicy::Terminate)),
            (13, Kind::ChildClosed { initiated: 5 }),
            (13, Kind::TaskScheduled),
            (14, Kind::TaskStarted),
            (15, Kind::TaskEnded),
            (15, child("abandoned", ParentClosePolicy::Abandon)),
            (15, child("refused", ParentClosePolicy::Terminate)),
            (16, Kind::ChildRefused { initiated: 13 }),
            (30, Kind::ChildClosed { initiated: 6 }),
            (40, Kind::Closed),
        ]));
        let children = history.children_from(11);
        let expected = [
            ("reported", Relation::Inherited, Some(Ending::Reported(Timestamp(30)))),
            ("open", Relation::Inherited, Some(Ending::ParentClosed(Timestamp(40)))),
            ("abandoned", Relation::Discarded, None),
        ];
        assert_eq!(Vec::from_iter(children.iter().map(|it| (&*it.workflow_id, it.relation, it.ending))), expected);
    }
}
