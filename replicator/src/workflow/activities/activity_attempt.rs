//! Changes to an activity's attempts that write no events: start, heartbeat, retry.

use alloc::sync::Arc;
use core::time::Duration;

use proto::temporal::api::{common::v1::Payloads, failure::v1::Failure};

use super::activity::{Activity, ActivityStart, Heartbeat};
use crate::{
    ids::EventId,
    time::Timestamp,
    workflow::{failure, transaction::draft::Transition},
};

impl Activity {
    /// The schedule-to-close deadline, if any.
    #[must_use]
    pub fn expiration(&self) -> Option<Timestamp> {
        let timeout = crate::time::duration(self.attributes.schedule_to_close_timeout.as_ref());
        (timeout > Duration::ZERO).then(|| self.first_scheduled_time + timeout)
    }

    /// The name of the activity's task queue.
    #[must_use]
    pub fn task_queue(&self) -> &str {
        self.attributes.task_queue.as_ref().map_or("", |queue| &queue.name)
    }

    /// The details of the last heartbeat.
    #[must_use]
    pub fn heartbeat_details(&self) -> Option<&Payloads> {
        self.heartbeat.as_ref()?.details.as_ref()
    }
}

/// The start of an attempt whose task no worker has received.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct UndeliveredStart {
    /// The activity's scheduled event.
    pub(crate) scheduled: EventId,
    /// When the attempt started.
    pub(crate) time: Timestamp,
}

impl Transition<'_> {
    /// Take a start back, so that the same attempt waits for a worker again. After a request to cancel the activity, the
    /// attempt is left to time out.
    pub(crate) fn revert_start(&mut self, UndeliveredStart { scheduled, time }: UndeliveredStart) {
        let start =
            self.activity(scheduled).filter(|it| it.cancel_requested.is_none()).and_then(|it| it.started.as_ref());
        if start.is_some_and(|it| (it.time, it.version) == (time, self.version))
            && self.run.state.execution.is_running()
        {
            self.touch_activity(scheduled, |activity| {
                activity.started = None;
                // Peers would otherwise take the started attempt for the newer state.
                activity.control.changes = activity.control.changes.saturating_add(1);
            });
        }
    }

    /// Record that a worker started the current attempt.
    pub(in crate::workflow) fn start_attempt(&mut self, scheduled: EventId, request_id: &str, identity: &str) {
        let (now, version) = (self.now, self.version);
        self.touch_activity(scheduled, |activity| {
            assert!(activity.started.is_none(), "an attempt starts once");
            activity.started =
                Some(ActivityStart { time: now, request_id: request_id.into(), identity: identity.into(), version });
            activity.last_worker_identity = identity.into();
            activity.last_started_time = Some(now);
        });
    }

    /// Record a heartbeat of the current attempt.
    pub(in crate::workflow) fn record_heartbeat(&mut self, scheduled: EventId, details: Option<Payloads>) {
        let now = self.now;
        self.touch_activity(scheduled, |activity| {
            // Peers order heartbeats by time, and the clock may go backwards.
            let time = activity.heartbeat.as_ref().map_or(now, |last| last.time.max(now));
            activity.heartbeat = Some(Heartbeat { time, details });
            activity.heartbeats += 1;
        });
    }

    /// The current attempt failed: schedule the next one after `delay`.
    pub(in crate::workflow) fn retry_attempt(&mut self, scheduled: EventId, failure: &Failure, delay: Duration) {
        let now = self.now;
        self.touch_activity(scheduled, |activity| {
            activity.attempt = activity.attempt.saturating_add(1);
            if activity.control.pause.is_none() {
                activity.scheduled_time = now + delay;
            }
            activity.started = None;
            activity.last_failure = Some(Arc::new(failure::truncated(failure, MAX_RETAINED_FAILURE_SIZE)));
            activity.last_attempt_complete_time = Some(now);
            activity.end_reset();
        });
        self.apply_rules(scheduled);
    }

    /// Change an activity without an event; the change is replicated by SyncActivity. A heartbeat counts as a change,
    /// because it was received under this version.
    pub(in crate::workflow) fn touch_activity(&mut self, scheduled: EventId, change: impl FnOnce(&mut Activity)) {
        let activity = self.run.state.activities.table.get_mut(&scheduled).expect("a pending activity");
        change(activity);
        activity.version = self.version;
        self.run.changes.synced_activities.insert(scheduled);
        self.run.changes.note_update();
    }

    /// A cancellation request gives an activity this cluster's version. If that version is newer, replicate the attempt
    /// as it is here: the previously active cluster may have a different one.
    pub(in crate::workflow) fn adopt_activity(&mut self, scheduled: EventId) {
        if self.run.state.activities.table.get(&scheduled).is_some_and(|activity| activity.version < self.version) {
            self.touch_activity(scheduled, |_| {});
        }
    }
}

/// Maximum size in bytes of the failure that is kept for the next attempt.
const MAX_RETAINED_FAILURE_SIZE: usize = 4096;
