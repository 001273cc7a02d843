//! Applies an event to a run's mutable state, whether the event was written here or replicated from another cluster.

use core::fmt;

use proto::temporal::api::enums::v1::WorkflowExecutionStatus as Status;

use super::{
    event_context::{EventContext, Reason},
    execution::Phase,
    items::AnyItemCollection,
};
use crate::{
    history::{
        event,
        event::{Attributes, HistoryEvent, event_type},
    },
    ids::{EventId, TaskId},
    version::VersionHistoryItem,
    workflow::{
        MutableState,
        chains::{lineage::Reset, reset},
        conflicts::reapplied,
        external::{
            pending::{Child, ExternalKind},
            signal_ids,
        },
        identity::{RESETTER, SERVER},
        request::closed_before_completion,
        views::describe,
    },
};

/// An event that is inconsistent with the run, or unknown to this release. The state may be partially modified, so the
/// caller must work on a copy or drop the run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ApplyError {
    /// This release does not support the event type. A later release may.
    Unsupported {
        /// The event.
        event: EventId,
        /// `temporal.api.enums.v1.EventType`.
        kind: i32,
    },
    /// The event contradicts the preceding history.
    Inconsistent {
        /// The event.
        event: EventId,
        /// The inconsistency.
        reason: &'static str,
    },
}

impl fmt::Display for ApplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported { event, kind } => write!(f, "event {event} is of a type that is not supported: {kind}"),
            Self::Inconsistent { event, reason } => write!(f, "event {event} cannot have happened: {reason}"),
        }
    }
}

impl MutableState {
    /// Apply the run's next event. `batch_first` is the first event of its batch.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the event is unsupported or inconsistent with the run.
    pub fn apply(&mut self, event: &HistoryEvent, batch_first: EventId) -> Result<(), ApplyError> {
        let inconsistent = |reason| ApplyError::Inconsistent { event: EventId(event.event_id), reason };
        let unsupported = || ApplyError::Unsupported { event: EventId(event.event_id), kind: event.event_type };
        let at = EventContext::from_event(event, batch_first).map_err(inconsistent)?;
        self.require_next(at).map_err(inconsistent)?;
        let attributes = event.attributes.as_ref().ok_or_else(unsupported)?;
        if i32::from(event_type(attributes).ok_or_else(unsupported)?) != event.event_type {
            return Err(inconsistent("its attributes are those of another type"));
        }
        self.workflow_task.forget_speculative();
        let closes_run = event::closes_run(attributes);
        // A close drops pending children, so this is read first.
        let with_started_twin = closes_run.then(|| self.orphans_with_started_twin());
        self.route(at, event, attributes).map_err(|refused| refused.map_or_else(unsupported, inconsistent))?;
        if let Some(with_started_twin) = with_started_twin {
            self.resume_orphans(&with_started_twin, at.time);
        }
        self.pending_externals.set_child_metadata(at.event, event.user_metadata.as_ref());
        if closes_run && self.must_report_close(attributes) {
            self.pending_externals.add_parent_notification(at, event);
        }
        self.apply_to_update_callbacks(at, attributes);
        if !self.callbacks.table.is_empty() && self.closed_without_replacement(attributes) {
            self.callbacks.fail_updates(at.time, &closed_before_completion());
            if self.closes_chain(attributes) {
                let outcome = self.outcome(attributes);
                self.callbacks.schedule(None, at.time, outcome);
            }
        } else if event::closes_run(attributes) {
            self.withdraw_rejections();
        }
        self.histories.append(VersionHistoryItem { event_id: at.event, version: at.version });
        self.last_event_task_id = TaskId(event.task_id);
        self.reapplied.apply(event);
        self.lineage.apply(event, &self.execution.start.attributes);
        Ok(())
    }

    fn require_next(&self, at: EventContext) -> Result<(), Reason> {
        if at.event != self.next_event_id() {
            Err("another event is next")
        } else if at.version < self.last_write_version() {
            Err("its version is lower than that of the event before")
        } else if !(EventId::FIRST..=at.event).contains(&at.batch) {
            Err("it is not in the batch that it is said to be in")
        } else if !self.is_open() {
            Err("the run is closed")
        } else {
            Ok(())
        }
    }

    /// Dispatch the event to the sub-state that it concerns. Fails with the reason, or with `None` if the event type is
    /// not supported.
    fn route(&mut self, at: EventContext, event: &HistoryEvent, attributes: &Attributes) -> Result<(), Option<Reason>> {
        use Attributes as A;
        match attributes {
            A::WorkflowExecutionStartedEventAttributes(_) => Err("the run was started before"),

            A::WorkflowExecutionCompletedEventAttributes(a) => {
                self.close_run(at, Status::Completed, &a.new_execution_run_id)
            }
            A::WorkflowExecutionFailedEventAttributes(a) => self.close_run(at, Status::Failed, &a.new_execution_run_id),
            A::WorkflowExecutionTimedOutEventAttributes(a) => {
                self.close_run(at, Status::TimedOut, &a.new_execution_run_id)
            }
            A::WorkflowExecutionCanceledEventAttributes(_) => self.close_run(at, Status::Canceled, ""),
            A::WorkflowExecutionTerminatedEventAttributes(a) => {
                if a.identity == RESETTER {
                    self.pending_externals.hand_over(reset::first_own_child(&event.links));
                }
                let ended = self.close_run(at, Status::Terminated, "");
                if let Phase::Closed(close) = &mut self.execution.phase {
                    (close.lost, close.abandoned) = (reapplied::is_loss(a), reapplied::is_abandonment(a));
                }
                ended
            }
            A::WorkflowExecutionContinuedAsNewEventAttributes(a) => {
                self.close_run(at, Status::ContinuedAsNew, &a.new_execution_run_id)
            }

            A::WorkflowTaskScheduledEventAttributes(a) => {
                self.execution.backoff_pending = false;
                self.workflow_task.apply_scheduled(at, a)
            }
            A::WorkflowTaskStartedEventAttributes(a) => {
                if let Some(versioning) = &mut self.execution.versioning {
                    versioning.is_notified = a.target_worker_deployment_version_changed;
                }
                self.workflow_task.apply_started(at, a)
            }
            A::WorkflowTaskCompletedEventAttributes(a) => {
                self.local.problems.clear();
                self.record_build(at, a);
                self.execution.record_version(at.event, a);
                self.workflow_task.apply_completed(at, a)
            }
            A::WorkflowTaskFailedEventAttributes(a) => {
                self.local.sticky = None;
                if Reset::from_event(at, a).is_some_and(|reset| reset.run == self.run.run) {
                    self.activities.apply_reset(at);
                    self.pending_externals.recheck_children();
                }
                self.workflow_task.apply_failed(at, a, self.execution.start.task_timeout())
            }
            A::WorkflowTaskTimedOutEventAttributes(a) => {
                self.local.sticky = None;
                self.workflow_task.apply_timed_out(at, a, self.execution.start.task_timeout())
            }

            // The timeouts of a standalone activity start when its start delay ends.
            A::ActivityTaskScheduledEventAttributes(a) if self.is_activity() => {
                self.activities.apply_scheduled(EventContext { time: at.time.max(self.execution_time()), ..at }, a)
            }
            A::ActivityTaskScheduledEventAttributes(a) => self.activities.apply_scheduled(at, a),
            A::ActivityTaskStartedEventAttributes(a) => self.activities.apply_started(at, a),
            A::ActivityTaskCancelRequestedEventAttributes(a) => self.activities.apply_cancel_requested(at, a),
            A::ActivityTaskCompletedEventAttributes(a) => self.activities.apply_closed(a.scheduled_event_id),
            A::ActivityTaskFailedEventAttributes(a) => self.activities.apply_closed(a.scheduled_event_id),
            A::ActivityTaskTimedOutEventAttributes(a) => self.activities.apply_closed(a.scheduled_event_id),
            A::ActivityTaskCanceledEventAttributes(a) => self.activities.apply_closed(a.scheduled_event_id),

            A::TimerStartedEventAttributes(a) => self.timers.apply_started(at, a),
            A::TimerFiredEventAttributes(a) => self.timers.apply_ended(a.started_event_id),
            A::TimerCanceledEventAttributes(a) => self.timers.apply_ended(a.started_event_id),

            A::WorkflowExecutionSignaledEventAttributes(a) => {
                self.signals.apply_signaled(at.event, a);
                Ok(())
            }
            A::WorkflowExecutionCancelRequestedEventAttributes(_) => {
                self.execution.cancel_requested.get_or_insert(at.event);
                Ok(())
            }
            A::WorkflowExecutionUpdateAdmittedEventAttributes(a) => self.updates.apply_admitted(at, a),
            A::WorkflowExecutionUpdateAcceptedEventAttributes(a) => self.updates.apply_accepted(at, a),
            A::WorkflowExecutionUpdateCompletedEventAttributes(a) => self.updates.apply_completed(at, a),
            A::UpsertWorkflowSearchAttributesEventAttributes(a) => {
                self.execution.apply_search_attributes(a);
                Ok(())
            }
            A::WorkflowPropertiesModifiedEventAttributes(a) => {
                self.execution.apply_properties(a);
                Ok(())
            }

            A::StartChildWorkflowExecutionInitiatedEventAttributes(a) => {
                self.pending_externals.add(at, ExternalKind::Child(Child::initiated(a.clone())));
                self.update_orphans_of(a, at.time);
                Ok(())
            }
            A::SignalExternalWorkflowExecutionInitiatedEventAttributes(a) => {
                let request_id = signal_ids::request_id(event);
                self.signals.sent += i64::from(request_id.is_some());
                self.pending_externals.add(at, ExternalKind::Signal(a.clone().into(), request_id));
                Ok(())
            }
            A::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(a) => {
                self.pending_externals.add(at, ExternalKind::Cancel(a.clone().into()));
                Ok(())
            }
            attributes if event::external_event(attributes).is_some() => {
                self.pending_externals.apply(at, attributes).map(|ended| {
                    self.recheck_imported_child(event, attributes);
                    if let Some(child) = ended {
                        self.update_orphans_of(&child.attributes, at.time);
                    }
                })
            }

            A::NexusOperationScheduledEventAttributes(a) => {
                self.operations.apply_scheduled(at, a);
                Ok(())
            }
            A::NexusOperationCancelRequestedEventAttributes(a) => self.operations.apply_cancel_requested(at, a),
            attributes if event::operation_event(attributes).is_some() => {
                self.operations.apply_event(at, attributes, &event.links)
            }

            A::WorkflowExecutionOptionsUpdatedEventAttributes(a) => {
                self.execution.options.apply(at.event, a);
                self.execution.record_override(at.event, a);
                self.stamp_settings(event);
                self.callbacks.register(at, &a.attached_request_id, &a.attached_completion_callbacks, None);
                Ok(())
            }
            A::WorkflowExecutionPausedEventAttributes(_) | A::WorkflowExecutionUnpausedEventAttributes(_) => {
                self.apply_pause(at, attributes);
                self.stamp_settings(event);
                Ok(())
            }
            A::MarkerRecordedEventAttributes(_) => Ok(()),

            _ => return Err(None),
        }
        .map_err(Some)
    }

    /// A backup may have the start of a child, and lack the child.
    fn recheck_imported_child(&mut self, event: &HistoryEvent, attributes: &Attributes) {
        let is_from_backup = event.task_id < 0 && self.chain.is_from_backup();
        if is_from_backup
            && let Some((initiated, event::ExternalEvent::ChildStarted)) = event::external_event(attributes)
        {
            self.pending_externals.recheck_child(initiated);
        }
    }

    /// Notify the parent again that the run closed with this event. Returns whether the run has a parent to notify.
    pub(in crate::workflow) fn renotify_parent(&mut self, closed: &HistoryEvent) -> bool {
        let is_child = closed.attributes.as_ref().is_some_and(|attributes| self.must_report_close(attributes));
        let at = EventContext::from_event(closed, EventId(closed.event_id)).ok().filter(|_| is_child);
        at.is_some_and(|at| {
            self.pending_externals.add_parent_notification(at, closed);
            true
        })
    }

    /// Whether the close must be reported to the run's parent, or to the schedule that started it. A parent is also
    /// notified when its child lost: the winner may be an unrelated run that never notifies it.
    fn must_report_close(&self, closed: &Attributes) -> bool {
        let is_child = self.execution.start.attributes.parent_workflow_execution.is_some();
        let has_lost = is_child && self.execution.close().is_some_and(|close| close.lost);
        let is_awaited = is_child || self.scheduled_by().is_some();
        is_awaited && (self.closes_chain(closed) || has_lost)
    }

    /// Whether this event closed the run and no other run continues it.
    fn closes_chain(&self, closed: &Attributes) -> bool {
        let is_continued = matches!(closed, Attributes::WorkflowExecutionTerminatedEventAttributes(a)
            if a.identity == SERVER && [reapplied::CONTINUED_REMOTELY_REASON, reapplied::CLOSE_LOST_REASON].contains(&&*a.reason));
        !is_continued
            && self.closed_without_replacement(closed)
            && self.execution.close().is_some_and(|close| close.next_run.is_none())
    }

    /// Whether this event closed the run without passing its inputs to another run, as a reset or a conflict does.
    fn closed_without_replacement(&self, closed: &Attributes) -> bool {
        let is_reset =
            matches!(closed, Attributes::WorkflowExecutionTerminatedEventAttributes(a) if a.identity == RESETTER);
        !is_reset && self.execution.close().is_some_and(|close| !close.lost)
    }

    /// Close the run and drop its pending state.
    fn close_run(&mut self, at: EventContext, status: Status, next_run: &str) -> Result<(), Reason> {
        self.execution.apply_closed(at, status, next_run)?;
        self.workflow_task.forget_streak();
        self.local.abandoned_activities = describe::abandoned(self, at.time);
        self.collections_mut().for_each(AnyItemCollection::on_run_closed);
        self.local.buffered.clear();
        self.local.sticky = None;
        Ok(())
    }
}
