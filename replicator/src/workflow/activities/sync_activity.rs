//! Replication of activity attempts, which have no events (SyncActivity).

use alloc::{string::ToString, sync::Arc};
use core::cmp::Ordering;

use proto::{
    meridian::replication::v1::ActivityControl,
    temporal::{
        api::{activity::v1::ActivityOptions, common::v1::RetryPolicy, failure::v1::Failure},
        server::api::replication::v1::SyncActivityTaskAttributes,
    },
};

use super::{
    activity::{Activity, ActivityStart, Heartbeat},
    activity_control::options_of,
    control_state::Pause,
};
use crate::{
    ids::EventId,
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::MutableState,
};

/// Apply another cluster's state of an activity. Its scheduled event must be on our branch; the caller has compared the
/// branches. `changed_at` is the last event that the other cluster had. Returns whether anything changed. Nothing
/// changes if the activity has closed, or if its local state is at least as new.
pub fn apply(state: &mut MutableState, sync: &SyncActivityTaskAttributes, changed_at: VersionHistoryItem) -> bool {
    let scheduled = EventId(sync.scheduled_event_id);
    let is_open = state.is_open();
    let Some(known) = state.activities.table.get(&scheduled).filter(|_| is_open) else { return false };
    let mut theirs = Attempt::received(sync, known);
    // A cancellation request raises the version. Its event may have been fetched before the attempt that it targets
    // arrived.
    if known.cancel_requested.is_some() && known.changed_at.is_none() {
        theirs.version = theirs.version.max(known.version);
    }
    // A local change from before that request has the request's version only nominally. The state that came with the
    // request supersedes it.
    let follows = |request| known.changed_at.is_some_and(|at| at.event_id < request) && request <= changed_at.event_id;
    let prevails = known.version <= theirs.version && known.cancel_requested.is_some_and(follows);
    if theirs.compare_to(known).is_lt() && !prevails || theirs.matches(known) {
        return false;
    }
    let activity = state.activities.table.get_mut(&scheduled).expect("the activity was found above");
    activity.version = theirs.version;
    activity.attempt = theirs.attempt;
    activity.scheduled_time = theirs.scheduled_time;
    activity.last_started_time = theirs.started.as_ref().map(|start| start.time).or(activity.last_started_time);
    activity.started = theirs.started;
    activity.heartbeat = theirs.heartbeat;
    activity.heartbeats = activity.heartbeats.max(sync.meridian_heartbeats);
    activity.last_failure = theirs.last_failure;
    activity.last_worker_identity = sync.last_worker_identity.clone();
    activity.last_attempt_complete_time = sync.last_attempt_complete_time.as_ref().map(Timestamp::from);
    activity.changed_at = Some(changed_at);
    let was_paused = activity.control.pause.is_some();
    activity.set_control(theirs.control);
    state.activities.pauses_changed |= was_paused != activity.control.pause.is_some();
    true
}

/// The SyncActivity message for a pending activity. `None` once it has closed, because events then carry the rest.
#[must_use]
pub fn message(state: &MutableState, scheduled: EventId) -> Option<SyncActivityTaskAttributes> {
    let activity = state.activities.table.get(&scheduled)?;
    let retry = activity.attributes.retry_policy.as_ref();
    let started = activity.started.as_ref();
    // The branch up to the change. If another branch wins, a change on this one is void.
    let mut lineage = state.histories.current().clone();
    if let Some(changed_at) = activity.changed_at.filter(|item| lineage.versions.contains(*item)) {
        lineage.versions = lineage.versions.truncated(changed_at);
    }
    Some(SyncActivityTaskAttributes {
        namespace_id: state.run.workflow.namespace.to_string(),
        workflow_id: state.run.workflow.workflow.to_string(),
        run_id: state.run.run.to_string(),
        version: activity.version.0,
        scheduled_event_id: scheduled.0,
        scheduled_time: Some(activity.scheduled_time.into()),
        started_event_id: if started.is_some() { TRANSIENT_EVENT } else { 0 },
        started_time: started.map(|start| start.time.into()),
        last_heartbeat_time: activity.heartbeat.as_ref().map(|heartbeat| heartbeat.time.into()),
        details: activity.heartbeat.as_ref().and_then(|heartbeat| heartbeat.details.clone()),
        attempt: activity.attempt,
        last_failure: activity.last_failure.as_deref().cloned(),
        last_worker_identity: activity.last_worker_identity.clone(),
        version_history: Some(lineage.to_wire()),
        first_scheduled_time: Some(activity.first_scheduled_time.into()),
        last_attempt_complete_time: activity.last_attempt_complete_time.map(Into::into),
        retry_initial_interval: retry.and_then(|retry| retry.initial_interval),
        retry_maximum_interval: retry.and_then(|retry| retry.maximum_interval),
        retry_maximum_attempts: retry.map_or(0, |retry| retry.maximum_attempts),
        retry_backoff_coefficient: retry.map_or(0.0, |retry| retry.backoff_coefficient),
        start_version: started.map_or(0, |start| start.version.0),
        meridian_start_request_id: started.map(|start| start.request_id.clone()).unwrap_or_default(),
        meridian_heartbeats: activity.heartbeats,
        stamp: activity.control.changes,
        paused: activity.control.pause.is_some(),
        meridian: activity.control_to_wire(),
        ..SyncActivityTaskAttributes::default()
    })
}

/// The attempt in a message from a peer.
struct Attempt {
    version: FailoverVersion,
    attempt: i32,
    scheduled_time: Timestamp,
    started: Option<ActivityStart>,
    heartbeat: Option<Heartbeat>,
    last_failure: Option<Arc<Failure>>,
    control: ActivityControl,
}

impl Attempt {
    fn received(sync: &SyncActivityTaskAttributes, known: &Activity) -> Self {
        let time = |field: &Option<prost_types::Timestamp>| field.as_ref().map(Timestamp::from);
        let scheduled_time = time(&sync.scheduled_time).unwrap_or(known.scheduled_time);
        // Older releases of Temporal do not send the start version. Fall back to the version of the change.
        let start_version = if sync.start_version > 0 { sync.start_version } else { sync.version };
        let attempt = sync.attempt.max(1);
        let started = (sync.started_event_id != 0).then(|| {
            let (time, version) = (time(&sync.started_time).unwrap_or(scheduled_time), FailoverVersion(start_version));
            // Temporal does not send the id of the request that started an attempt. Then it is known only for
            // an attempt that started here. A worker that retries the request of an earlier start must not get this attempt.
            let is_same =
                |start: &&ActivityStart| (known.attempt, start.time, start.version) == (attempt, time, version);
            let request_id = known.started.as_ref().filter(is_same).map(|start| start.request_id.clone());
            let identity = sync.last_worker_identity.clone();
            ActivityStart {
                time,
                request_id: request_id.unwrap_or_else(|| sync.meridian_start_request_id.clone()),
                identity,
                version,
            }
        });
        let heartbeat = time(&sync.last_heartbeat_time).map(|time| Heartbeat { time, details: sync.details.clone() });
        Self {
            version: FailoverVersion(sync.version),
            attempt,
            scheduled_time,
            started,
            heartbeat,
            last_failure: sync.last_failure.clone().map(Arc::new),
            control: received_control(sync, known),
        }
    }

    /// Compare with the local state; `Greater` means newer. The order is by version, then number of operator changes,
    /// then attempt, then whether it has started, then heartbeat time.
    fn compare_to(&self, known: &Activity) -> Ordering {
        let heartbeat = |heartbeat: &Option<Heartbeat>| heartbeat.as_ref().map(|heartbeat| heartbeat.time);
        let theirs =
            (self.version, self.control.changes, self.attempt, self.started.is_some(), heartbeat(&self.heartbeat));
        let ours = (known.version, known.control.changes, known.attempt, known.started.is_some());
        theirs.cmp(&(ours.0, ours.1, ours.2, ours.3, heartbeat(&known.heartbeat)))
    }

    fn matches(&self, known: &Activity) -> bool {
        let start = |start: &Option<ActivityStart>| start.as_ref().map(|start| (start.time, start.version));
        self.compare_to(known).is_eq()
            && self.scheduled_time == known.scheduled_time
            && start(&self.started) == start(&known.started)
            && self.heartbeat == known.heartbeat
            && self.last_failure == known.last_failure
            // Temporal does not count the pause of a running attempt as a change.
            && self.control.pause.is_some() == known.control.pause.is_some()
    }
}

/// The operator changes in a message. Temporal's own messages only count them, and tell the pause and the retry policy.
fn received_control(sync: &SyncActivityTaskAttributes, known: &Activity) -> ActivityControl {
    let mut control = sync.meridian.clone().unwrap_or_else(|| {
        let pause = || known.control.pause.as_deref().map(Pause::to_wire).unwrap_or_default();
        let retry_policy = Some(RetryPolicy {
            initial_interval: sync.retry_initial_interval,
            maximum_interval: sync.retry_maximum_interval,
            maximum_attempts: sync.retry_maximum_attempts,
            backoff_coefficient: sync.retry_backoff_coefficient,
            ..RetryPolicy::default()
        });
        ActivityControl {
            changes: sync.stamp,
            pause: sync.paused.then(pause),
            reported_options: Some(ActivityOptions { retry_policy, ..options_of(&known.attributes) }),
            ..ActivityControl::default()
        }
    });
    control.changes = control.changes.max(control.pause.is_some().into());
    if let Some(reported) = control.reported_options.take().filter(|_| 0 < control.changes) {
        control.options = Some(known.options_with(&reported));
    }
    control
}

/// Temporal's id for an event that is not written yet.
const TRANSIENT_EVENT: i64 = -124;
