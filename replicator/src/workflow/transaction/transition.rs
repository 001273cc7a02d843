//! The operations of a draft on one run: recording events, or buffering them until the started workflow task ends.

use alloc::{collections::BTreeMap, string::ToString, vec::Vec};

use prost::Message;
use proto::temporal::api::{
    common::v1::Link,
    enums::v1::{TaskQueueKind, WorkflowTaskFailedCause},
    history::v1::WorkflowTaskScheduledEventAttributes,
    sdk::v1::UserMetadata,
    taskqueue::v1::TaskQueue,
};

use super::{
    changes::{Changes, CloseStep},
    draft::Transition,
};
use crate::{
    history::{
        HistoryBatch, event,
        event::{Attributes, EventType, ExternalEvent, HistoryEvent, OperationEvent},
    },
    ids::{EventId, TaskId},
    time::{Timestamp, proto_duration},
    workflow::{
        ExecutionKind, MutableState, activities::activity::Activity, state::event_context::EventContext,
        tasks::timer::Timer, workflow_tasks::speculative,
    },
};

/// The fields of an event outside its attributes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EventMeta {
    /// The human-readable metadata that the caller attached.
    pub user_metadata: Option<UserMetadata>,
    /// Links to related entities.
    pub links: Vec<Link>,
}

impl Transition<'_> {
    /// Record an event: assign its id, apply it, and add it to the open batch. A local event that fails to apply is a
    /// bug.
    pub fn record(&mut self, attributes: Attributes) -> EventId {
        self.record_event(self.now, attributes, EventMeta::default())
    }

    /// Record an event with an earlier timestamp.
    pub fn record_at(&mut self, time: Timestamp, attributes: Attributes) -> EventId {
        self.record_event(time, attributes, EventMeta::default())
    }

    /// Record an event with the caller's metadata and links.
    pub fn record_with(&mut self, attributes: Attributes, meta: EventMeta) -> EventId {
        self.record_event(self.now, attributes, meta)
    }

    /// Record an event that originates outside the workflow, or buffer it while a workflow task is started. Either way,
    /// the workflow gets a task for it. For an event that closes an activity, leave `started_event_id` 0; it is filled
    /// in once the deferred started event has its id.
    pub fn record_or_buffer(&mut self, attributes: Attributes, meta: EventMeta) {
        self.record_or_buffer_event(self.now, attributes, meta);
    }

    /// Like [`Transition::record_or_buffer`], but with an earlier timestamp, for the deferred started event of an activity. That
    /// event alone does not schedule a workflow task.
    pub fn record_or_buffer_at(&mut self, time: Timestamp, attributes: Attributes, meta: EventMeta) {
        self.record_or_buffer_event(time, attributes, meta);
    }

    fn record_event(&mut self, time: Timestamp, attributes: Attributes, meta: EventMeta) -> EventId {
        let state = &mut self.run.state;
        let changes = &mut self.run.changes;
        if changes.events.last().is_some_and(|last| ends_batch(last, &attributes) || last.version != self.version.0) {
            changes.finish_batch();
        }
        let closes_run = event::closes_run(&attributes);
        let id = state.next_event_id();
        let batch = changes.events.first().map_or(id, event::id);
        let event = new_event(
            EventContext { event: id, batch, time, version: self.version },
            self.task_ids.next(),
            attributes,
            meta,
        );
        if let Err(error) = state.apply(&event, batch) {
            panic!("a locally written event does not apply: {error}: {event:?}");
        }
        changes.track_event(&event);
        changes.push_own_event(event);
        if closes_run {
            self.note_close();
        }
        id
    }

    fn record_or_buffer_event(&mut self, time: Timestamp, mut attributes: Attributes, meta: EventMeta) {
        if self.is_buffering() && event::is_bufferable(&attributes) {
            speculative::record(self, "");
            self.buffer_event(time, attributes, meta);
            return;
        }
        self.link_to_start(&mut attributes);
        if triggers_workflow_task(&attributes) {
            self.run.changes.request(CloseStep::ScheduleWorkflowTask);
        }
        self.record_event(time, attributes, meta);
    }

    /// Record an event that another cluster had buffered, unless the run cannot take it.
    pub(in crate::workflow) fn record_if_valid(
        &mut self,
        time: Option<Timestamp>,
        mut attributes: Attributes,
        meta: EventMeta,
    ) {
        let is_repeated = match &attributes {
            Attributes::WorkflowExecutionCancelRequestedEventAttributes(_) => self.cancel_requested(),
            other => event::delivered_update_id(other).is_some_and(|id| self.run.state.has_update(id)),
        };
        if is_repeated
            || self.is_buffering()
            || event::event_type(&attributes).is_none()
            || !event::is_bufferable(&attributes)
        {
            return;
        }
        self.link_to_start(&mut attributes);
        let (id, time) = (self.run.state.next_event_id(), time.unwrap_or(self.now));
        let at = EventContext { event: id, batch: id, time, version: self.version };
        if self
            .run
            .state
            .clone()
            .apply(&new_event(at, self.task_ids.peek(), attributes.clone(), meta.clone()), id)
            .is_ok()
        {
            self.record_or_buffer_event(time, attributes, meta);
        }
    }

    /// Fill in the started event id of an event that closes an activity or a child.
    fn link_to_start(&self, attributes: &mut Attributes) {
        if let Some(scheduled) = event::closes_activity(attributes) {
            let last = self.run.changes.events.last();
            let start =
                last.filter(|last| last.attributes.as_ref().and_then(event::starts_activity) == Some(scheduled));
            if let Some(start) = start {
                event::set_activity_started(attributes, event::id(start));
            }
        }
        // The child's started event may have arrived together with its close.
        if let Some((initiated, ExternalEvent::ChildClosed)) = event::external_event(attributes)
            && let Some((started, _)) =
                self.run.state.pending_externals.child(initiated).and_then(|child| child.started)
        {
            event::set_child_started(attributes, started);
        }
    }

    /// Buffer an event caused by a command until all commands of the workflow task completion have been processed.
    pub fn buffer_after_commands(&mut self, attributes: Attributes) {
        self.buffer_event(self.now, attributes, EventMeta::default());
    }

    fn buffer_event(&mut self, time: Timestamp, attributes: Attributes, meta: EventMeta) {
        self.set_end_buffered(&attributes, true);
        let at = EventContext { event: EventId::NONE, batch: EventId::NONE, time, version: self.version };
        self.run.state.local.buffered.push(new_event(at, TaskId(0), attributes, meta));
        self.run.changes.note_update();
    }

    /// Whether external events must be buffered until the started workflow task ends.
    #[must_use]
    pub fn is_buffering(&self) -> bool {
        let state = &self.run.state;
        state.is_open() && state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some())
    }

    /// Whether events are buffered.
    #[must_use]
    pub fn has_buffered(&self) -> bool {
        !self.run.state.local.buffered.is_empty()
    }

    /// Flush the buffered events, unless a workflow task is started. Returns whether there were any. If so, the
    /// workflow gets a new first-attempt task, which replaces a transient task that has not started.
    pub fn flush_buffered(&mut self) -> bool {
        if self.is_buffering() || !self.has_buffered() {
            return false;
        }
        let (mut started, mut children) = (BTreeMap::new(), BTreeMap::new());
        for mut event in in_flush_order(core::mem::take(&mut self.run.state.local.buffered)) {
            let attributes = event.attributes.as_mut().expect("a buffered event has attributes");
            // The caller sent the same update to both clusters, and the worker has already accepted the copy sent here.
            if event::delivered_update_id(attributes).is_some_and(|id| self.run.state.has_update(id)) {
                continue;
            }
            if let Some(scheduled) = event::closes_activity(attributes) {
                event::set_activity_started(attributes, started.remove(&scheduled).unwrap_or(EventId::NONE));
            }
            let external_event = event::external_event(attributes);
            if let Some(child) = external_event.and_then(|(initiated, _)| children.get(&initiated)) {
                event::set_child_started(attributes, *child);
            }
            let starts = event::starts_activity(attributes);
            let time = event.event_time.map_or(self.now, Timestamp::from);
            let meta = EventMeta { user_metadata: event.user_metadata, links: event.links };
            let attributes = event.attributes.expect("a buffered event has attributes");
            let id = self.record_event(time, attributes, meta);
            if let Some(scheduled) = starts {
                started.insert(scheduled, id);
            }
            if let Some((initiated, ExternalEvent::ChildStarted)) = external_event {
                children.insert(initiated, id);
            }
        }
        self.run.state.workflow_task.forget_transient();
        self.run.changes.request(CloseStep::ScheduleWorkflowTask);
        true
    }

    /// Schedule a workflow task, unless one is pending, the run is closed, or the first workflow task backoff has not
    /// elapsed.
    pub fn schedule_workflow_task(&mut self) {
        if !self.run.state.execution.backoff_pending {
            self.schedule_workflow_task_ignoring_backoff();
        }
    }

    /// Schedule a workflow task, unless one is pending or the run is closed. Ignores the first workflow task backoff:
    /// it has elapsed, or a cancel request or a signal-with-start ends it early.
    pub fn schedule_workflow_task_ignoring_backoff(&mut self) {
        let state = &self.run.state;
        if !state.is_open() || state.is_paused() || state.workflow_task.pending.is_some() {
            return;
        }
        match state.kind() {
            ExecutionKind::Workflow | ExecutionKind::BatchJob => {}
            ExecutionKind::StandaloneActivity | ExecutionKind::StandaloneOperation => return,
            // A schedule makes its decisions when the draft is closed.
            ExecutionKind::Schedule => {
                self.run.changes.request(CloseStep::ScheduleWorkflowTask);
                return;
            }
        }
        self.record_task_scheduled();
    }

    /// Record a scheduled workflow task, although the run may be paused. None must be pending.
    pub(in crate::workflow) fn record_task_scheduled(&mut self) {
        let state = &self.run.state;
        let attempt = state.workflow_task.next_attempt.max(1);
        let normal = state.execution.start.task_queue().to_string();
        let task_queue = match state.local.sticky.as_ref().filter(|_| attempt == 1) {
            Some(sticky) => {
                TaskQueue { name: sticky.task_queue.clone(), kind: TaskQueueKind::Sticky.into(), normal_name: normal }
            }
            None => TaskQueue { name: normal, kind: TaskQueueKind::Normal.into(), ..TaskQueue::default() },
        };
        let timeout = crate::workflow::workflow_tasks::workflow_task::attempt_timeout(
            attempt,
            state.execution.start.task_timeout(),
        );
        self.record(Attributes::WorkflowTaskScheduledEventAttributes(WorkflowTaskScheduledEventAttributes {
            task_queue: Some(task_queue),
            start_to_close_timeout: Some(proto_duration(timeout)),
            attempt,
        }));
    }

    /// Clear the sticky queue. A task waiting there moves to the normal queue.
    pub fn clear_sticky(&mut self) {
        if self.run.state.local.sticky.take().is_some() {
            self.run.changes.note_update();
        }
    }

    /// A pending activity, unless its close event is buffered.
    #[must_use]
    pub fn activity(&self, scheduled: EventId) -> Option<&Activity> {
        self.run.state.activities.table.get(&scheduled).filter(|activity| !activity.is_closing)
    }

    /// A pending timer, unless its fired event is buffered.
    #[must_use]
    pub fn timer(&self, started: EventId) -> Option<&Timer> {
        self.run.state.timers.table.get(&started).filter(|timer| !timer.is_firing)
    }

    /// Whether cancellation of the run was requested, even if the event is only buffered.
    #[must_use]
    pub fn cancel_requested(&self) -> bool {
        let state = &self.run.state;
        let buffered = |event: &HistoryEvent| {
            matches!(event.attributes, Some(Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)))
        };
        state.execution.cancel_requested.is_some() || state.local.buffered.iter().any(buffered)
    }

    /// Remove a timer's buffered fired event, because the workflow cancelled the timer before seeing it fire. The timer
    /// becomes pending again. Returns whether there was such an event.
    pub fn remove_buffered_timer_fired(&mut self, started: EventId) -> bool {
        let state = &mut self.run.state;
        let is_firing = |event: &HistoryEvent| match &event.attributes {
            Some(Attributes::TimerFiredEventAttributes(fired)) => fired.started_event_id == started.0,
            _ => false,
        };
        let Some(index) = state.local.buffered.iter().position(is_firing) else { return false };
        if let Some(firing) = state.local.buffered.remove(index).attributes {
            state.set_end_buffered(&firing, false);
        }
        self.run.changes.note_update();
        true
    }

    /// Whether the buffer exceeds its limits, so that the workflow task must fail with FORCE_CLOSE_COMMAND.
    #[must_use]
    pub fn buffer_is_full(&self) -> bool {
        self.run.state.buffer_is_full()
    }

    fn set_end_buffered(&mut self, attributes: &Attributes, is_buffered: bool) {
        self.run.state.set_end_buffered(attributes, is_buffered);
    }
}

impl MutableState {
    /// Whether more than 100 events or 2 MiB are buffered.
    #[must_use]
    pub fn buffer_is_full(&self) -> bool {
        let buffered = &self.local.buffered;
        buffered.len() > MAX_BUFFERED_EVENTS
            || buffered.iter().map(Message::encoded_len).sum::<usize>() > MAX_BUFFERED_BYTES
    }

    /// Drop the buffered events: another cluster has written them.
    pub fn discard_buffered(&mut self) {
        for attributes in core::mem::take(&mut self.local.buffered).into_iter().filter_map(|event| event.attributes) {
            self.set_end_buffered(&attributes, false);
        }
    }

    /// Mark or unmark the item, such as an activity or a timer, that a buffered event ends.
    pub(in crate::workflow) fn set_end_buffered(&mut self, attributes: &Attributes, is_buffered: bool) {
        self.collections_mut().for_each(|kind| kind.set_end_buffered(attributes, is_buffered));
    }
}

impl Changes {
    /// Close the open batch, if it has events.
    pub fn finish_batch(&mut self) {
        if !self.events.is_empty() {
            self.batches.push(HistoryBatch::from_events(core::mem::take(&mut self.events)));
        }
    }

    /// Request the steps for an event's effects outside the mutable state.
    pub(in crate::workflow) fn track_event(&mut self, event: &HistoryEvent) {
        let Some(attributes) = &event.attributes else { return };
        let changes_listed_fields = matches!(
            attributes,
            Attributes::UpsertWorkflowSearchAttributesEventAttributes(_)
                | Attributes::WorkflowPropertiesModifiedEventAttributes(_)
        );
        if changes_listed_fields || event::closes_run(attributes) {
            self.request(CloseStep::WriteVisibility);
        }
        match attributes {
            Attributes::WorkflowTaskFailedEventAttributes(_) | Attributes::WorkflowTaskTimedOutEventAttributes(_) => {
                self.request(CloseStep::ScheduleWorkflowTask);
            }
            // The workflow task covers all earlier events.
            Attributes::WorkflowTaskScheduledEventAttributes(_) | Attributes::WorkflowTaskStartedEventAttributes(_) => {
                self.cancel(CloseStep::ScheduleWorkflowTask);
            }
            // Activities waiting for a worker must be withdrawn from matching, or offered to it again.
            Attributes::WorkflowExecutionPausedEventAttributes(_)
            | Attributes::WorkflowExecutionUnpausedEventAttributes(_) => {
                self.request(CloseStep::RegenerateTasks);
                self.request(CloseStep::WriteVisibility);
            }
            _ => {}
        }
    }
}

/// Build an event that this cluster writes.
pub(in crate::workflow) fn new_event(
    at: EventContext,
    task_id: TaskId,
    attributes: Attributes,
    meta: EventMeta,
) -> HistoryEvent {
    let kind = event::event_type(&attributes).expect("only supported event types are written");
    HistoryEvent {
        event_id: at.event.0,
        event_time: Some(at.time.into()),
        event_type: kind.into(),
        version: at.version.0,
        task_id: task_id.0,
        worker_may_ignore: matches!(
            kind,
            EventType::WorkflowExecutionOptionsUpdated
                | EventType::WorkflowExecutionPaused
                | EventType::WorkflowExecutionUnpaused
                | EventType::NexusOperationCancelRequestCompleted
                | EventType::NexusOperationCancelRequestFailed
        ),
        user_metadata: meta.user_metadata,
        links: meta.links,
        attributes: Some(attributes),
        ..HistoryEvent::default()
    }
}

/// Close events are flushed last, so that a worker sees causes before their effects.
fn in_flush_order(buffered: Vec<HistoryEvent>) -> impl Iterator<Item = HistoryEvent> {
    let is_last = |event: &HistoryEvent| {
        let attributes = event.attributes.as_ref();
        let closes_child =
            |attributes| matches!(event::external_event(attributes), Some((_, ExternalEvent::ChildClosed)));
        attributes.and_then(event::closes_activity).is_some()
            || attributes.is_some_and(closes_child)
            || matches!(attributes.and_then(event::operation_event), Some((_, OperationEvent::Closed(_))))
    };
    let (last, first): (Vec<_>, Vec<_>) = buffered.into_iter().partition(is_last);
    first.into_iter().chain(last)
}

/// Whether the event requires a workflow task immediately.
fn triggers_workflow_task(attributes: &Attributes) -> bool {
    match attributes {
        Attributes::ActivityTaskStartedEventAttributes(_)
        | Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(_)
        | Attributes::WorkflowExecutionPausedEventAttributes(_) => false,
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
            #[expect(deprecated, reason = "deprecated in favour of nothing; callers still set it")]
            let skip = signal.skip_generate_workflow_task;
            !skip
        }
        _ => true,
    }
}

/// Whether the `next` event starts a new batch. A batch ends after a workflow task started event, because that is where
/// histories can be forked and runs reset.
///
/// A reset's failure of the task stays in the new run's first batch, as in Temporal. A peer creates the run from that batch. Without the
/// failure, the peer would take the run for a rival of the runs that it has replaced.
fn ends_batch(last: &HistoryEvent, next: &Attributes) -> bool {
    let is_reset = matches!(next, Attributes::WorkflowTaskFailedEventAttributes(failed) if failed.cause() == WorkflowTaskFailedCause::ResetWorkflow && !failed.new_run_id.is_empty());
    last.event_type == i32::from(EventType::WorkflowTaskStarted) && !is_reset
}

/// Maximum number of buffered events.
const MAX_BUFFERED_EVENTS: usize = 100;
/// Maximum total size of the buffered events, in bytes.
const MAX_BUFFERED_BYTES: usize = 2 << 20;
