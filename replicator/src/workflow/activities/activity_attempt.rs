//! Changes of an activity's attempts that have no events: start, heartbeat, retry.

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
    /// When all its attempts must be over, if ever.
    #[must_use]
    pub fn expiration(&self) -> Option<Timestamp> {
        let whole = crate::time::duration(self.attributes.schedule_to_close_timeout.as_ref());
        (whole > Duration::ZERO).then(|| self.first_scheduled_time + whole)
    }

    /// Where it waits for workers.
    #[must_use]
    pub fn task_queue(&self) -> &str {
        self.attributes.task_queue.as_ref().map_or("", |queue| &queue.name)
    }

    /// The progress that was last reported.
    #[must_use]
    pub fn heartbeat_details(&self) -> Option<&Payloads> {
        self.heartbeat.as_ref()?.details.as_ref()
    }
}

impl Transition<'_> {
    /// A worker has the current attempt.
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

    /// The current attempt sent a heartbeat.
    pub(in crate::workflow) fn record_heartbeat(&mut self, scheduled: EventId, details: Option<Payloads>) {
        let now = self.now;
        self.touch_activity(scheduled, |activity| {
            // Peers order heartbeats by their times, and a clock may go back.
            let time = activity.heartbeat.as_ref().map_or(now, |last| last.time.max(now));
            activity.heartbeat = Some(Heartbeat { time, details });
            activity.heartbeats += 1;
        });
    }

    /// The current attempt failed, and there is another after `delay`.
    pub(in crate::workflow) fn retry_attempt(&mut self, scheduled: EventId, failure: &Failure, delay: Duration) {
        let now = self.now;
        self.touch_activity(scheduled, |activity| {
            activity.attempt = activity.attempt.saturating_add(1);
            if activity.control.pause.is_none() {
                activity.scheduled_time = now + delay;
            }
            activity.started = None;
            activity.last_failure = Some(Arc::new(failure::truncated(failure, KEPT_FAILURE)));
            activity.last_attempt_complete_time = Some(now);
            activity.end_reset();
        });
        self.follow_rules(scheduled);
    }

    /// Change an activity without an event, so that peers get the change by SyncActivity. A heartbeat counts as a
    /// change: it came under this version.
    pub(in crate::workflow) fn touch_activity(&mut self, scheduled: EventId, change: impl FnOnce(&mut Activity)) {
        let activity = self.run.state.activities.table.get_mut(&scheduled).expect("a pending activity");
        change(activity);
        activity.version = self.version;
        self.run.changes.synced_activities.insert(scheduled);
        self.run.changes.changed = true;
    }

    /// A request to cancel gives an activity the version of this cluster. If that is a new one, peers get the attempt
    /// as it is here. The cluster that was active before may have another.
    pub(in crate::workflow) fn adopt_activity(&mut self, scheduled: EventId) {
        if self.run.state.activities.table.get(&scheduled).is_some_and(|activity| activity.version < self.version) {
            self.touch_activity(scheduled, |_| {});
        }
    }
}

/// Bytes of a failure that are kept for the next attempt.
const KEPT_FAILURE: usize = 4096;
