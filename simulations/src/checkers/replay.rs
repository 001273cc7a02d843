//! Replays a history as an SDK would. This model shares no code with the core. It checks that every event refers to
//! something pending, and that no timeout fires early.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::temporal::api::{
    common::v1::Payload,
    enums::v1::{RetryState, TimeoutType, WorkflowExecutionStatus as Status, WorkflowTaskFailedCause},
    failure::v1::failure::FailureInfo,
    history::v1::{self as api, HistoryEvent, history_event::Attributes as E},
};
use replicator::{
    ids::EventId,
    time::{Timestamp, duration},
    workflow::MutableState,
};

use super::verdict::{Verdict, require, same};
use crate::store::Store;

pub(super) const INVARIANT: &str = "an SDK can replay every history";

/// The state of a run according to its history. Events are identified by their ids.
#[derive(Default)]
pub struct Replay<'a> {
    pub(super) events: Vec<&'a HistoryEvent>,
    /// The pending workflow task: its scheduled event, and its started event or zero.
    pub(super) task: Option<(i64, i64)>,
    /// The started event of the last completed workflow task.
    pub(super) last_seen_event: i64,
    /// The last event that a worker must see.
    pub(super) last_external_event: i64,
    /// The workflow task completion whose commands may follow.
    completed: i64,
    pub(super) activities: BTreeMap<i64, Activity<'a>>,
    /// When each timer is due.
    pub(super) timers: BTreeMap<i64, Timestamp>,
    /// Children with their started events, or zero.
    pub(super) children: BTreeMap<i64, i64>,
    /// Pending signals and cancellation requests to other workflows.
    pub(super) calls: BTreeSet<i64>,
    /// Nexus operations, and whether each has started.
    pub(super) operations: BTreeMap<i64, bool>,
    updates: BTreeSet<i64>,
    pub(super) memo: BTreeMap<&'a String, &'a Payload>,
    pub(super) attributes: BTreeMap<&'a String, &'a Payload>,
    /// Start requests that attached to the run.
    pub(super) attached: BTreeSet<&'a String>,
    pub(super) priority: i32,
    pub(super) is_cancelled: bool,
    pub(super) is_paused: bool,
    /// The run's start time and execution time.
    pub(super) began: (Timestamp, Timestamp),
    /// When the run timeout and the execution timeout expire.
    pub(super) expires: [Option<Timestamp>; 2],
    pub(super) close: Option<(Status, Timestamp)>,
}

/// A pending activity.
pub(super) struct Activity<'a> {
    pub(super) scheduled: &'a api::ActivityTaskScheduledEventAttributes,
    started: i64,
    pub(super) cancel_requested: i64,
    /// The cancellation request before the latest one.
    earlier_request: i64,
}

/// The stored events of a run's current branch.
#[must_use]
pub fn history<'a>(state: &MutableState, store: &'a Store) -> Vec<&'a HistoryEvent> {
    store
        .events(&state.histories.current().branch, EventId::FIRST, state.next_event_id())
        .flat_map(|batch| batch.iter())
        .collect()
}

/// The time of an event.
pub(super) fn time(event: &HistoryEvent) -> Timestamp {
    event.event_time.map_or(Timestamp::ZERO, Timestamp::from)
}

impl<'a> Replay<'a> {
    pub(super) fn of(state: &MutableState, store: &'a Store) -> Result<Self, String> {
        let mut replay = Self::default();
        history(state, store).into_iter().try_for_each(|event| replay.read(event))?;
        Ok(replay)
    }

    /// Applies the next event.
    pub(super) fn read(&mut self, event: &'a HistoryEvent) -> Verdict {
        self.events.push(event);
        let mut read = || {
            let attributes = event.attributes.as_ref().ok_or("it is empty")?;
            same("its id", event.event_id, self.events.len() as i64)?;
            require(self.close.is_none(), "the run is open")?;
            let was_started = self.task.is_some_and(|(_, started)| started != 0);
            self.apply_task_event(event, attributes)?;
            require(!was_started || self.task.is_none(), "the end of a workflow task follows its start")?;
            self.apply_command_event(event, attributes)?;
            self.apply_external_event(event, attributes)?;
            self.apply_run_event(event, attributes)
        };
        read().map_err(|text| format!("{:?} {}: {text}", event.event_type(), event.event_id))
    }

    /// An earlier event, and its time.
    pub(super) fn event(&self, id: i64) -> Option<(&'a E, Timestamp)> {
        let event = self.events.get(usize::try_from(id - 1).ok()?)?;
        Some((event.attributes.as_ref()?, time(event)))
    }

    /// The attributes of the run's started event.
    pub(super) fn start(&self) -> Result<&'a api::WorkflowExecutionStartedEventAttributes, String> {
        match self.event(1) {
            Some((E::WorkflowExecutionStartedEventAttributes(start), _)) => Ok(start),
            _ => Err("the history does not begin with a start".into()),
        }
    }

    fn begin(&mut self, began: (Timestamp, Timestamp), chain: Option<Timestamp>) -> Verdict {
        let timeout = duration(self.start()?.workflow_run_timeout.as_ref());
        (self.began, self.expires) = (began, [(!timeout.is_zero()).then(|| began.1 + timeout), chain]);
        Ok(())
    }

    fn apply_task_event(&mut self, event: &HistoryEvent, attributes: &E) -> Verdict {
        let (id, now) = (event.event_id, time(event));
        let ended = match attributes {
            E::WorkflowTaskScheduledEventAttributes(a) => {
                let is_retry = matches!(
                    self.event(id - 1),
                    Some((E::WorkflowTaskFailedEventAttributes(_) | E::WorkflowTaskTimedOutEventAttributes(_), _))
                );
                require(
                    a.attempt == 1 || 1 < a.attempt && is_retry,
                    "attempts count the failures since the last event",
                )?;
                return same("the pending task", self.task.replace((id, 0)), None);
            }
            E::WorkflowTaskStartedEventAttributes(a) => {
                return same(
                    "the pending task",
                    self.task.replace((a.scheduled_event_id, id)),
                    Some((a.scheduled_event_id, 0)),
                );
            }
            E::WorkflowTaskCompletedEventAttributes(a) => {
                (self.last_seen_event, self.completed) = (a.started_event_id, id);
                let Some((E::WorkflowTaskStartedEventAttributes(start), _)) = self.event(a.started_event_id) else {
                    return Err("it has not started".into());
                };
                require(
                    start.identity.is_empty() || start.identity == a.identity,
                    "the worker that started it ends it",
                )?;
                (a.scheduled_event_id, a.started_event_id)
            }
            E::WorkflowTaskFailedEventAttributes(a) => {
                // A worker may report any cause.
                if a.cause() == WorkflowTaskFailedCause::ResetWorkflow && !a.new_run_id.is_empty() {
                    let timeout = duration(self.start()?.workflow_execution_timeout.as_ref());
                    self.begin((now, now), self.expires[1].map(|_| now + timeout))?;
                }
                self.last_external_event = id;
                (a.scheduled_event_id, a.started_event_id)
            }
            E::WorkflowTaskTimedOutEventAttributes(a) => {
                let started = self.event(a.started_event_id);
                same("its kind is start-to-close", a.timeout_type() == TimeoutType::StartToClose, started.is_some())?;
                if let (Some((E::WorkflowTaskScheduledEventAttributes(task), _)), Some((_, began))) =
                    (self.event(a.scheduled_event_id), started)
                {
                    let end =
                        (began + duration(task.start_to_close_timeout.as_ref())).min(self.began.0 + MAX_TASK_DURATION);
                    require(end <= now, "its timeout has expired")?;
                }
                self.last_external_event = id;
                (a.scheduled_event_id, a.started_event_id)
            }
            _ => return Ok(()),
        };
        same("the pending task", self.task.take(), Some(ended))
    }

    /// Applies events that result from a worker's commands.
    fn apply_command_event(&mut self, event: &HistoryEvent, attributes: &'a E) -> Verdict {
        let id = event.event_id;
        let completed = match attributes {
            E::ActivityTaskScheduledEventAttributes(a) => {
                self.activities
                    .insert(id, Activity { scheduled: a, started: 0, cancel_requested: 0, earlier_request: 0 });
                a.workflow_task_completed_event_id
            }
            E::ActivityTaskCancelRequestedEventAttributes(a) => {
                let activity = self.activities.get_mut(&a.scheduled_event_id).ok_or(NOT_PENDING)?;
                activity.earlier_request = std::mem::replace(&mut activity.cancel_requested, id);
                a.workflow_task_completed_event_id
            }
            E::TimerStartedEventAttributes(a) => {
                self.timers.insert(id, time(event) + duration(a.start_to_fire_timeout.as_ref()));
                a.workflow_task_completed_event_id
            }
            E::TimerCanceledEventAttributes(a) => {
                self.timers.remove(&a.started_event_id).ok_or(NOT_PENDING)?;
                a.workflow_task_completed_event_id
            }
            E::StartChildWorkflowExecutionInitiatedEventAttributes(a) => {
                self.children.insert(id, 0);
                a.workflow_task_completed_event_id
            }
            E::SignalExternalWorkflowExecutionInitiatedEventAttributes(a) => {
                self.calls.insert(id);
                a.workflow_task_completed_event_id
            }
            E::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(a) => {
                self.calls.insert(id);
                a.workflow_task_completed_event_id
            }
            E::NexusOperationScheduledEventAttributes(a) => {
                self.operations.insert(id, false);
                a.workflow_task_completed_event_id
            }
            E::WorkflowPropertiesModifiedEventAttributes(a) => {
                upsert(&mut self.memo, a.upserted_memo.iter().flat_map(|memo| &memo.fields));
                a.workflow_task_completed_event_id
            }
            E::UpsertWorkflowSearchAttributesEventAttributes(a) => {
                upsert(&mut self.attributes, a.search_attributes.iter().flat_map(|all| &all.indexed_fields));
                a.workflow_task_completed_event_id
            }
            E::MarkerRecordedEventAttributes(a) => a.workflow_task_completed_event_id,
            E::NexusOperationCancelRequestedEventAttributes(a) => a.workflow_task_completed_event_id,
            E::WorkflowExecutionCompletedEventAttributes(a) => a.workflow_task_completed_event_id,
            E::WorkflowExecutionFailedEventAttributes(a) => a.workflow_task_completed_event_id,
            E::WorkflowExecutionCanceledEventAttributes(a) => a.workflow_task_completed_event_id,
            E::WorkflowExecutionContinuedAsNewEventAttributes(a) => a.workflow_task_completed_event_id,
            _ => return Ok(()),
        };
        require(
            self.last_external_event <= self.last_seen_event && self.task.is_none(),
            "its worker has seen everything before it",
        )?;
        same("its workflow task", completed, self.completed)
    }

    /// Applies events that a worker must see.
    fn apply_external_event(&mut self, event: &HistoryEvent, attributes: &E) -> Verdict {
        let id = event.event_id;
        match attributes {
            E::ActivityTaskStartedEventAttributes(a) => {
                let activity = self.activities.get_mut(&a.scheduled_event_id).ok_or(NOT_PENDING)?;
                let max_attempts = activity.scheduled.retry_policy.as_ref().map_or(0, |policy| policy.maximum_attempts);
                require(
                    1 <= a.attempt && (max_attempts == 0 || a.attempt <= max_attempts),
                    "the policy allows the attempt",
                )?;
                require(
                    a.request_id == a.identity || !a.request_id.starts_with("poll"),
                    "it names the poll of its worker",
                )?;
                return same("an earlier start", std::mem::replace(&mut activity.started, id), 0);
            }
            E::ActivityTaskCompletedEventAttributes(a) => {
                let Some((E::ActivityTaskStartedEventAttributes(start), _)) = self.event(a.started_event_id) else {
                    return Err("it has not started".into());
                };
                same("its worker", &a.identity, &start.identity)?;
                self.end_activity(a.scheduled_event_id, a.started_event_id)?;
            }
            E::ActivityTaskFailedEventAttributes(a) => {
                self.end_activity(a.scheduled_event_id, a.started_event_id)?;
            }
            E::ActivityTaskCanceledEventAttributes(a) => {
                let activity = self.end_activity(a.scheduled_event_id, a.started_event_id)?;
                // The close may have been buffered during the workflow task that requested the cancellation again.
                let requested = self.event(activity.cancel_requested).map(|(_, time)| time);
                let was_buffered = activity.earlier_request != 0 && requested.is_some_and(|it| time(event) <= it);
                if !was_buffered || a.latest_cancel_requested_event_id != activity.earlier_request {
                    same("its cancellation request", a.latest_cancel_requested_event_id, activity.cancel_requested)?;
                }
            }
            E::ActivityTaskTimedOutEventAttributes(a) => self.time_out_activity(a, time(event))?,
            E::TimerFiredEventAttributes(a) => require(self.timers.remove(&a.started_event_id).is_some(), PENDING)?,
            E::ChildWorkflowExecutionStartedEventAttributes(a) => {
                same("an earlier start", self.children.insert(a.initiated_event_id, id), Some(0))?
            }
            E::StartChildWorkflowExecutionFailedEventAttributes(a) => self.end_child(a.initiated_event_id, 0)?,
            E::ChildWorkflowExecutionCompletedEventAttributes(a) => {
                self.end_child(a.initiated_event_id, a.started_event_id)?
            }
            E::ChildWorkflowExecutionFailedEventAttributes(a) => {
                self.end_child(a.initiated_event_id, a.started_event_id)?
            }
            E::ChildWorkflowExecutionCanceledEventAttributes(a) => {
                self.end_child(a.initiated_event_id, a.started_event_id)?
            }
            E::ChildWorkflowExecutionTimedOutEventAttributes(a) => {
                self.end_child(a.initiated_event_id, a.started_event_id)?
            }
            E::ChildWorkflowExecutionTerminatedEventAttributes(a) => {
                self.end_child(a.initiated_event_id, a.started_event_id)?
            }
            E::ExternalWorkflowExecutionSignaledEventAttributes(a) => {
                require(self.calls.remove(&a.initiated_event_id), PENDING)?
            }
            E::SignalExternalWorkflowExecutionFailedEventAttributes(a) => {
                require(self.calls.remove(&a.initiated_event_id), PENDING)?
            }
            E::ExternalWorkflowExecutionCancelRequestedEventAttributes(a) => {
                require(self.calls.remove(&a.initiated_event_id), PENDING)?
            }
            E::RequestCancelExternalWorkflowExecutionFailedEventAttributes(a) => {
                require(self.calls.remove(&a.initiated_event_id), PENDING)?
            }
            E::NexusOperationCompletedEventAttributes(a) => self.end_operation(a.scheduled_event_id)?,
            E::NexusOperationFailedEventAttributes(a) => self.end_operation(a.scheduled_event_id)?,
            E::NexusOperationCanceledEventAttributes(a) => self.end_operation(a.scheduled_event_id)?,
            E::NexusOperationTimedOutEventAttributes(a) => self.end_operation(a.scheduled_event_id)?,
            E::NexusOperationStartedEventAttributes(a) => {
                same("an earlier start", self.operations.insert(a.scheduled_event_id, true), Some(false))?
            }
            E::WorkflowExecutionCancelRequestedEventAttributes(_) => {
                require(!std::mem::replace(&mut self.is_cancelled, true), "it is the first cancellation request")?
            }
            E::WorkflowExecutionUnpausedEventAttributes(_) => {
                require(std::mem::take(&mut self.is_paused), "the run is paused")?
            }
            E::WorkflowExecutionSignaledEventAttributes(_)
            | E::WorkflowExecutionUpdateAdmittedEventAttributes(_)
            | E::WorkflowExecutionStartedEventAttributes(_) => {}
            _ => return Ok(()),
        }
        self.last_external_event = id;
        Ok(())
    }

    fn end_activity(&mut self, scheduled: i64, started: i64) -> Result<Activity<'a>, String> {
        let activity = self.activities.remove(&scheduled).ok_or(NOT_PENDING)?;
        same("its start", started, activity.started).map(|()| activity)
    }

    fn end_child(&mut self, initiated: i64, started: i64) -> Verdict {
        same("its start", Some(started), self.children.remove(&initiated))
    }

    fn end_operation(&mut self, scheduled: i64) -> Verdict {
        require(self.operations.remove(&scheduled).is_some(), PENDING)
    }

    fn time_out_activity(&mut self, end: &api::ActivityTaskTimedOutEventAttributes, now: Timestamp) -> Verdict {
        let activity = self.end_activity(end.scheduled_event_id, end.started_event_id)?.scheduled;
        let Some(FailureInfo::TimeoutFailureInfo(info)) =
            end.failure.as_ref().and_then(|failure| failure.failure_info.as_ref())
        else {
            return Err("its failure is no timeout".into());
        };
        same("the source of its failure", end.failure.as_ref().map(|failure| failure.source.as_str()), Some("Server"))?;
        match (info.timeout_type(), self.event(end.started_event_id)) {
            (TimeoutType::StartToClose, Some((_, began))) => {
                require(began + duration(activity.start_to_close_timeout.as_ref()) <= now, "its timeout has expired")
            }
            (TimeoutType::Heartbeat, Some(_)) => require(end.retry_state() != RetryState::Timeout, "time was left"),
            (TimeoutType::ScheduleToStart, None) => {
                require(!duration(activity.schedule_to_start_timeout.as_ref()).is_zero(), "it has that timeout")
            }
            (TimeoutType::ScheduleToClose, _) => {
                require(!duration(activity.schedule_to_close_timeout.as_ref()).is_zero(), "it has that timeout")
            }
            (kind, _) => Err(format!("{kind:?} does not apply")),
        }
    }

    /// Applies events about the run as a whole.
    fn apply_run_event(&mut self, event: &HistoryEvent, attributes: &'a E) -> Verdict {
        let now = time(event);
        match attributes {
            E::WorkflowExecutionStartedEventAttributes(a) => {
                self.memo.extend(a.memo.iter().flat_map(|memo| &memo.fields));
                self.attributes.extend(a.search_attributes.iter().flat_map(|all| &all.indexed_fields));
                self.priority = a.priority.as_ref().map_or(0, |priority| priority.priority_key);
                let first_task = now + duration(a.first_workflow_task_backoff.as_ref());
                self.begin((now, first_task), a.workflow_execution_expiration_time.map(Timestamp::from))?;
            }
            E::WorkflowExecutionOptionsUpdatedEventAttributes(a) => {
                self.priority = a.priority.as_ref().map_or(self.priority, |priority| priority.priority_key);
                self.attached.extend(Some(&a.attached_request_id).filter(|id| !id.is_empty()));
            }
            E::WorkflowExecutionPausedEventAttributes(_) => {
                require(!std::mem::replace(&mut self.is_paused, true), "the run is not paused already")?
            }
            E::WorkflowExecutionUpdateAcceptedEventAttributes(_) => drop(self.updates.insert(event.event_id)),
            E::WorkflowExecutionUpdateCompletedEventAttributes(a) => {
                require(self.updates.remove(&a.accepted_event_id), PENDING)?
            }
            E::WorkflowExecutionCompletedEventAttributes(_) => self.close = Some((Status::Completed, now)),
            E::WorkflowExecutionFailedEventAttributes(_) => self.close = Some((Status::Failed, now)),
            E::WorkflowExecutionCanceledEventAttributes(_) => self.close = Some((Status::Canceled, now)),
            E::WorkflowExecutionTerminatedEventAttributes(_) => self.close = Some((Status::Terminated, now)),
            E::WorkflowExecutionContinuedAsNewEventAttributes(_) => self.close = Some((Status::ContinuedAsNew, now)),
            E::WorkflowExecutionTimedOutEventAttributes(_) => {
                require(self.expires.iter().flatten().any(|end| *end <= now), "its timeout has expired")?;
                self.close = Some((Status::TimedOut, now));
            }
            _ => {}
        }
        Ok(())
    }

    /// The status that clients see.
    pub(super) fn status(&self) -> Status {
        self.close.map_or(if self.is_paused { Status::Paused } else { Status::Running }, |(status, _)| status)
    }
}

/// An empty value deletes its key.
fn upsert<'a>(all: &mut BTreeMap<&'a String, &'a Payload>, new: impl Iterator<Item = (&'a String, &'a Payload)>) {
    for (key, value) in new {
        match value.data == "[]" || value.metadata.get("encoding").is_some_and(|encoding| encoding == "binary/null") {
            true => all.remove(key),
            false => all.insert(key, value),
        };
    }
}

/// The maximum time for which a worker may keep extending a workflow task.
const MAX_TASK_DURATION: Duration = Duration::from_mins(30);

const PENDING: &str = "what it ends is pending";
const NOT_PENDING: &str = "what it refers to is not pending";
