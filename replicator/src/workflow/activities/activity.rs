//! Activities that were scheduled and have not closed.

use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::persistence::v1 as wire,
    temporal::api::{
        common::v1::Payloads,
        enums::v1::TimeoutType,
        failure::v1::Failure,
        history::v1::{
            ActivityTaskCancelRequestedEventAttributes, ActivityTaskScheduledEventAttributes,
            ActivityTaskStartedEventAttributes,
        },
    },
};

use crate::{
    history::event::{self, Attributes},
    ids::EventId,
    io::ItemKind,
    task::TaskKey,
    time::{Timestamp, duration},
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{
        activities::control_state::Control,
        comparison::digest::Digest,
        state::{
            encoding::{self, MalformedRun},
            event_context::{EventContext, Reason},
            items::{DigestPolicy, ItemCollection},
            size,
            table::{Item, NAME_INDEX_OVERHEAD, Table},
        },
    },
};

/// The run's activities.
#[derive(Clone, Debug, Default)]
pub struct Activities {
    /// Pending activities by scheduled event id.
    pub table: Table<EventId, Activity>,
    /// Scheduled event ids by activity id.
    pub by_id: BTreeMap<String, EventId>,
    /// Queued tasks of activities that closed since the last transaction.
    released: Vec<(EventId, ActivityTaskRef)>,
    /// Whether an activity was paused, unpaused or closed while paused since the last transaction. The visibility
    /// record shows which activity types are paused.
    pub(in crate::workflow) pauses_changed: bool,
}

/// Compares only the table: released tasks are bookkeeping, and `by_id` is derived from the table.
impl PartialEq for Activities {
    fn eq(&self, other: &Self) -> bool {
        self.table == other.table
    }
}

/// A pending activity.
#[derive(Clone, Debug, PartialEq)]
pub struct Activity {
    /// Failover version of the last change: scheduling, or the start or end of an attempt.
    pub version: FailoverVersion,
    /// Id of the scheduled event.
    pub scheduled: EventId,
    /// First event of the batch that holds the scheduled event.
    pub scheduled_batch: EventId,
    /// The event's attributes: id, type, queue, input, timeouts, retry policy.
    pub attributes: Arc<ActivityTaskScheduledEventAttributes>,
    /// Time of the scheduled event.
    pub first_scheduled_time: Timestamp,
    /// When the current attempt is or was ready.
    pub scheduled_time: Timestamp,
    /// Current attempt; the first is 1.
    pub attempt: i32,
    /// Set while a worker runs the current attempt. The started event is not written until the activity closes.
    pub started: Option<ActivityStart>,
    /// Last heartbeat and its details.
    pub heartbeat: Option<Heartbeat>,
    /// The `ActivityTaskCancelRequested` event, if any.
    pub cancel_requested: Option<EventId>,
    /// Failure of the last attempt.
    pub last_failure: Option<Arc<Failure>>,
    /// Identity of the worker that ran the last attempt.
    pub last_worker_identity: String,
    /// When the last attempt started. Not replicated.
    pub last_started_time: Option<Timestamp>,
    /// Number of heartbeats that this cluster received. Not replicated.
    pub heartbeats: i64,
    /// When the last attempt ended.
    pub last_attempt_complete_time: Option<Timestamp>,
    /// The queued task for this attempt: its dispatch or its retry timer. Not replicated.
    pub task: Option<ActivityTaskRef>,
    /// Last event of the branch when the activity last changed without an event, here or in the cluster that sent the
    /// change. The change does not apply to a branch without that event.
    pub changed_at: Option<VersionHistoryItem>,
    /// Operator changes: pause, reset and updated options.
    pub control: Control,
    /// Whether the closing event is buffered: the activity has ended, but the history does not show it yet. Not
    /// replicated.
    pub is_closing: bool,
}

/// Reference to a queued task of an activity.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ActivityTaskRef {
    /// Whether it is the retry timer rather than the dispatch.
    pub is_retry: bool,
    /// The attempt that the task is for.
    pub attempt: i32,
    /// The activity's version when the task was created. The task is stale if the activity has a different one.
    pub version: FailoverVersion,
    /// The activity's count of operator changes when the task was created. The task is stale if the count differs.
    pub changes: i32,
    /// The fingerprint of the task's offer; zero if it has none. The task is replaced when the offer changes.
    pub offer: u32,
    /// The task's key in its queue.
    pub key: TaskKey,
}

/// The start of an attempt that a worker is running.
#[derive(Clone, Debug, PartialEq)]
pub struct ActivityStart {
    /// Start time; part of the task token.
    pub time: Timestamp,
    /// Id of the request that started the attempt.
    pub request_id: String,
    /// Identity of the worker.
    pub identity: String,
    /// Failover version at the start; part of the task token.
    pub version: FailoverVersion,
}

/// A heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// When the heartbeat was recorded.
    pub time: Timestamp,
    /// The progress that the worker reported.
    pub details: Option<Payloads>,
}

impl Activities {
    pub(in crate::workflow) fn apply_scheduled(
        &mut self,
        at: EventContext,
        attributes: &ActivityTaskScheduledEventAttributes,
    ) -> Result<(), Reason> {
        if self.by_id(&attributes.activity_id).is_some_and(|existing| !existing.allows_id_reuse()) {
            return Err("an activity of this id is pending");
        }
        self.by_id.insert(attributes.activity_id.clone(), at.event);
        self.table.insert(at.event, Activity::new(at, Arc::new(attributes.clone())));
        Ok(())
    }

    /// Apply the deferred started event. Peers may already know of the start through SyncActivity.
    pub(in crate::workflow) fn apply_started(
        &mut self,
        at: EventContext,
        attributes: &ActivityTaskStartedEventAttributes,
    ) -> Result<(), Reason> {
        let activity = self.pending(attributes.scheduled_event_id)?;
        activity.version = at.version;
        activity.attempt = attributes.attempt.max(1);
        activity.started = Some(ActivityStart {
            time: at.time,
            request_id: attributes.request_id.clone(),
            identity: attributes.identity.clone(),
            version: at.version,
        });
        Ok(())
    }

    pub(in crate::workflow) fn apply_cancel_requested(
        &mut self,
        at: EventContext,
        attributes: &ActivityTaskCancelRequestedEventAttributes,
    ) -> Result<(), Reason> {
        let activity = self.pending(attributes.scheduled_event_id)?;
        // A promoted cluster may have made attempts before this event reached it.
        activity.version = activity.version.max(at.version);
        activity.cancel_requested = Some(at.event);
        Ok(())
    }

    /// The activity completed, failed, timed out or was cancelled.
    pub(in crate::workflow) fn apply_closed(&mut self, scheduled: i64) -> Result<(), Reason> {
        let scheduled = EventId(scheduled);
        let activity = self.table.remove(&scheduled).ok_or(UNKNOWN)?;
        let id = &activity.attributes.activity_id;
        if self.by_id.get(id) == Some(&scheduled) {
            self.by_id.remove(id);
        }
        self.released.extend(activity.task.map(|task| (scheduled, task)));
        self.pauses_changed |= activity.control.pause.is_some();
        Ok(())
    }

    /// The run was created by a reset: reschedule its pending activities.
    pub(in crate::workflow) fn apply_reset(&mut self, at: EventContext) {
        let all: Vec<EventId> = self.table.keys().copied().collect();
        for scheduled in all {
            if let Some(activity) = self.table.get_mut(&scheduled).filter(|activity| activity.started.is_none()) {
                let (cancel_requested, task) = (activity.cancel_requested, activity.task);
                let scheduled_at = EventContext { event: scheduled, batch: activity.scheduled_batch, ..at };
                *activity =
                    Activity { cancel_requested, task, ..Activity::new(scheduled_at, activity.attributes.clone()) };
            }
        }
    }

    /// Clear the reference to an activity's queued task, which is done.
    pub(in crate::workflow) fn forget_task(&mut self, scheduled: EventId, key: TaskKey) -> bool {
        let is_referenced =
            self.table.get(&scheduled).is_some_and(|activity| activity.task.is_some_and(|task| task.key == key));
        if is_referenced && let Some(activity) = self.table.get_mut(&scheduled) {
            activity.task = None;
        }
        is_referenced
    }

    /// Release queued tasks that belong to another branch.
    pub(in crate::workflow) fn release(&mut self, tasks: impl Iterator<Item = (EventId, ActivityTaskRef)>) {
        self.released.extend(tasks);
    }

    /// Release the offers of the activities that wait for a worker. Matching drops an offer whose start is refused, so it
    /// must be replaced even if the same write makes it valid again.
    pub(in crate::workflow) fn release_offers(&mut self) {
        let is_offered =
            |activity: &Activity| activity.task.is_some_and(|task| !task.is_retry) && activity.started.is_none();
        let offered =
            Vec::from_iter(self.table.iter().filter(|(_, it)| is_offered(it)).map(|(scheduled, _)| *scheduled));
        for scheduled in offered {
            let task = self.table.get_mut(&scheduled).and_then(|activity| activity.task.take());
            self.released.extend(task.map(|task| (scheduled, task)));
        }
    }

    /// Queued tasks whose activities are gone. Each is returned once.
    pub(in crate::workflow) fn take_released(&mut self) -> Vec<(EventId, ActivityTaskRef)> {
        core::mem::take(&mut self.released)
    }

    /// The pending activity with this activity id.
    #[must_use]
    pub fn by_id(&self, id: &str) -> Option<&Activity> {
        self.table.get(self.by_id.get(id)?)
    }

    /// Timeouts that are due at `now`, in the order in which they take effect: by time, activity, type. An activity
    /// whose closing event is buffered has none.
    #[must_use]
    pub fn due(&self, now: Timestamp) -> Vec<(Timestamp, EventId, TimeoutType)> {
        let activities = self.table.due(now).into_iter().filter_map(|(_, key)| self.table.get(&key));
        let timeouts =
            activities.flat_map(|activity| activity.timeouts().map(|(time, kind)| (time, activity.scheduled, kind)));
        let mut due: Vec<_> = timeouts.filter(|(time, ..)| *time <= now).collect();
        due.sort();
        due
    }

    fn pending(&mut self, scheduled: i64) -> Result<&mut Activity, Reason> {
        self.table.get_mut(&EventId(scheduled)).ok_or(UNKNOWN)
    }
}

impl Activity {
    /// Whether another activity may reuse this one's id before its closing event is written: an earlier command
    /// cancelled it before any worker started it. That closing event is written after all commands.
    pub(in crate::workflow) fn allows_id_reuse(&self) -> bool {
        self.started.is_none() && self.cancel_requested.is_some()
    }

    fn new(at: EventContext, attributes: Arc<ActivityTaskScheduledEventAttributes>) -> Self {
        Self {
            version: at.version,
            scheduled: at.event,
            scheduled_batch: at.batch,
            attributes,
            first_scheduled_time: at.time,
            scheduled_time: at.time,
            attempt: 1,
            started: None,
            heartbeat: None,
            cancel_requested: None,
            last_failure: None,
            last_worker_identity: String::new(),
            last_started_time: None,
            heartbeats: 0,
            last_attempt_complete_time: None,
            task: None,
            changed_at: None,
            control: Control::default(),
            is_closing: false,
        }
    }

    /// The deadline of each of the activity's timeouts.
    pub fn timeouts(&self) -> impl Iterator<Item = (Timestamp, TimeoutType)> {
        let after = |time: Timestamp, timeout: &Option<prost_types::Duration>, kind| {
            let timeout = duration(timeout.as_ref());
            (!timeout.is_zero()).then(|| (time + timeout, kind))
        };
        let attributes = &self.attributes;
        let close =
            after(self.first_scheduled_time, &attributes.schedule_to_close_timeout, TimeoutType::ScheduleToClose);
        let attempt = match &self.started {
            None if self.control.pause.is_some() => [None, None],
            None => {
                [after(self.scheduled_time, &attributes.schedule_to_start_timeout, TimeoutType::ScheduleToStart), None]
            }
            Some(start) => {
                let alive = self.heartbeat.as_ref().map_or(start.time, |heartbeat| heartbeat.time.max(start.time));
                [
                    after(start.time, &attributes.start_to_close_timeout, TimeoutType::StartToClose),
                    after(alive, &attributes.heartbeat_timeout, TimeoutType::Heartbeat),
                ]
                // An eager attempt starts when it is scheduled, so deadlines can coincide. Schedule-to-close then wins.
                .map(|own| own.filter(|(time, _)| close.is_none_or(|(end, _)| *time != end)))
            }
        };
        attempt.into_iter().chain([close]).flatten()
    }
}

impl ItemCollection for Activities {
    type Key = EventId;
    type Item = Activity;

    const ITEM_KIND: ItemKind = ItemKind::Activity;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::Always;

    fn table(&self) -> &Table<EventId, Activity> {
        &self.table
    }

    fn table_mut(&mut self) -> &mut Table<EventId, Activity> {
        &mut self.table
    }

    fn encode_key(scheduled: &EventId) -> Bytes {
        encoding::event_key(*scheduled)
    }

    fn encode(activity: &Activity) -> Bytes {
        let value = wire::Activity {
            version: activity.version.0,
            scheduled_batch: activity.scheduled_batch.0,
            attributes: Some(activity.as_scheduled()),
            first_scheduled_time: activity.first_scheduled_time.0,
            scheduled_time: activity.scheduled_time.0,
            attempt: activity.attempt,
            started: activity.started.as_ref().map(|start| wire::ActivityStart {
                time: start.time.0,
                request_id: start.request_id.clone(),
                identity: start.identity.clone(),
                version: start.version.0,
            }),
            heartbeat: activity
                .heartbeat
                .as_ref()
                .map(|heartbeat| wire::Heartbeat { time: heartbeat.time.0, details: heartbeat.details.clone() }),
            cancel_requested: activity.cancel_requested.map_or(0, |event| event.0),
            last_failure: activity.last_failure.as_deref().cloned(),
            last_worker_identity: activity.last_worker_identity.clone(),
            last_started_time: activity.last_started_time.map(|time| time.0),
            heartbeats: activity.heartbeats,
            last_attempt_complete_time: activity.last_attempt_complete_time.map(|time| time.0),
            task: activity.task.map(|task| wire::ActivityTaskRef {
                is_retry: task.is_retry,
                attempt: task.attempt,
                version: task.version.0,
                changes: task.changes,
                offer: task.offer,
                key: Some(encoding::key_to_wire(task.key)),
            }),
            told_event: activity.changed_at.map_or(0, |item| item.event_id.0),
            told_version: activity.changed_at.map_or(0, |item| item.version.0),
            control: activity.control_to_wire(),
        };
        value.encode_to_vec().into()
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(EventId, Activity), MalformedRun> {
        let scheduled = encoding::event_from_key(key)?;
        let activity = wire::Activity::decode(value).map_err(|_| MalformedRun("activity"))?;
        let mut item = Activity {
            version: FailoverVersion(activity.version),
            scheduled,
            scheduled_batch: EventId(activity.scheduled_batch),
            attributes: Arc::new(activity.attributes.unwrap_or_default()),
            first_scheduled_time: Timestamp(activity.first_scheduled_time),
            scheduled_time: Timestamp(activity.scheduled_time),
            attempt: activity.attempt,
            started: activity.started.map(|start| ActivityStart {
                time: Timestamp(start.time),
                request_id: start.request_id,
                identity: start.identity,
                version: FailoverVersion(start.version),
            }),
            heartbeat: activity
                .heartbeat
                .map(|heartbeat| Heartbeat { time: Timestamp(heartbeat.time), details: heartbeat.details }),
            cancel_requested: encoding::optional_event(activity.cancel_requested),
            last_failure: activity.last_failure.map(Arc::new),
            last_worker_identity: activity.last_worker_identity,
            last_started_time: activity.last_started_time.map(Timestamp),
            heartbeats: activity.heartbeats,
            last_attempt_complete_time: activity.last_attempt_complete_time.map(Timestamp),
            task: activity.task.map(|task| ActivityTaskRef {
                is_retry: task.is_retry,
                attempt: task.attempt,
                version: FailoverVersion(task.version),
                changes: task.changes,
                offer: task.offer,
                key: encoding::key_from_wire(task.key.unwrap_or_default()),
            }),
            changed_at: encoding::optional_event(activity.told_event)
                .map(|event_id| VersionHistoryItem { event_id, version: FailoverVersion(activity.told_version) }),
            control: Control::default(),
            is_closing: false,
        };
        if let Some(control) = activity.control {
            item.set_control(control);
        }
        Ok((scheduled, item))
    }

    fn restore(&mut self, scheduled: EventId, activity: Activity) {
        self.by_id.insert(activity.attributes.activity_id.clone(), scheduled);
        self.table.restore(scheduled, activity);
    }

    fn set_end_buffered(&mut self, event: &Attributes, is_closing: bool) {
        let activity = event::closes_activity(event).and_then(|scheduled| self.table.get_mut(&scheduled));
        if let Some(activity) = activity {
            activity.is_closing = is_closing;
        }
    }

    /// The started event is written together with the closing event.
    fn max_future_events(&self) -> usize {
        2 * self.table.len()
    }

    fn on_run_closed(&mut self) {
        let all: Vec<_> = self.table.keys().map(|scheduled| scheduled.0).collect();
        for scheduled in all {
            self.apply_closed(scheduled).expect("a key of the table");
        }
    }
}

impl Item<EventId> for Activity {
    /// Covers what events and SyncActivity replicate to every cluster. Only the cluster where an attempt started knows
    /// which worker has it.
    fn digest(&self, key: &EventId) -> u64 {
        let digest = Digest::new("activity")
            .event(*key)
            .number(self.version.0)
            .text(&self.attributes.activity_id)
            .time(self.first_scheduled_time)
            .time(self.scheduled_time)
            .number(i64::from(self.attempt))
            .optional(self.started.as_ref(), |digest, start| digest.time(start.time).number(start.version.0))
            .optional(self.heartbeat.as_ref(), |digest, heartbeat| {
                digest.time(heartbeat.time).optional(heartbeat.details.as_ref(), Digest::message)
            })
            .optional(self.cancel_requested, Digest::event)
            .optional(self.last_failure.as_deref(), Digest::message)
            .text(&self.last_worker_identity)
            .optional(self.last_attempt_complete_time, Digest::time);
        // Without operator changes, the digest must equal the one that is stored with runs from before there were any.
        match self.control_to_wire() {
            Some(control) => digest.message(&control).finish(),
            None => digest.finish(),
        }
    }

    fn deadline(&self) -> Option<Timestamp> {
        if self.is_closing {
            return None;
        }
        self.timeouts().map(|(time, _)| time).min()
    }

    fn version(&self) -> Option<FailoverVersion> {
        Some(self.version)
    }

    fn estimated_size(&self, _: &EventId) -> usize {
        let attributes = &self.attributes;
        let details = self.heartbeat.as_ref().and_then(|heartbeat| heartbeat.details.as_ref());
        let payloads = size::count_payloads(attributes.input.as_ref()) + size::count_payloads(details);
        let payloads = payloads + size::count_headers(attributes.header.as_ref());
        let texts = attributes.encoded_len() + details.map_or(0, Message::encoded_len) + attributes.activity_id.len();
        let start = self.started.as_ref().map_or(0, |start| start.request_id.len() + start.identity.len());
        // A failure consists of many small parts.
        let failure =
            self.last_failure.as_deref().map_or(0, |failure| size_of::<Failure>() + 2 * failure.encoded_len());
        let fixed = size_of::<ActivityTaskScheduledEventAttributes>() + NAME_INDEX_OVERHEAD;
        fixed + texts + start + self.last_worker_identity.len() + failure + payloads * size::PAYLOAD_OVERHEAD
    }
}

const UNKNOWN: Reason = "no such activity is pending";
