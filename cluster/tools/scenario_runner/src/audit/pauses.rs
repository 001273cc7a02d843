//! How long a run was held up, according to its history.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::api::{
    failure::v1::failure::FailureInfo,
    history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator_types::time::{Timestamp, duration};

/// The longest of: a workflow task until one completes, an activity until its last attempt starts, and the lateness of a timer.
/// An activity that was retried after an application's error does not count.
pub(super) fn longest(events: &[HistoryEvent]) -> Duration {
    let (mut longest, mut due, mut task_due) = (Duration::ZERO, BTreeMap::new(), None);
    for event in events {
        let now = event.event_time.map_or(Timestamp::ZERO, Timestamp::from);
        let mut waited_since = None;
        match &event.attributes {
            Some(Attributes::WorkflowTaskScheduledEventAttributes(_)) => task_due = task_due.or(Some(now)),
            Some(Attributes::WorkflowTaskCompletedEventAttributes(_)) => waited_since = task_due.take(),
            Some(Attributes::ActivityTaskScheduledEventAttributes(_)) => _ = due.insert(event.event_id, now),
            Some(Attributes::ActivityTaskStartedEventAttributes(it)) => {
                let cause = it.last_failure.as_ref().and_then(|it| it.failure_info.as_ref());
                waited_since = due
                    .remove(&it.scheduled_event_id)
                    .filter(|_| !matches!(cause, Some(FailureInfo::ApplicationFailureInfo(_))));
            }
            Some(Attributes::TimerStartedEventAttributes(it)) => {
                _ = due.insert(event.event_id, now + duration(it.start_to_fire_timeout.as_ref()))
            }
            Some(Attributes::TimerFiredEventAttributes(it)) => waited_since = due.remove(&it.started_event_id),
            _ => {}
        }
        longest = longest.max(now.since(waited_since.unwrap_or(now)));
    }
    longest
}
