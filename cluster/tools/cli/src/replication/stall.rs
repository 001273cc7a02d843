//! Detects stalls: periods in which a run recorded no event although work was due.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::api::{
    enums::v1::WorkflowTaskFailedCause,
    history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator_types::time::{Timestamp, duration};
use reports::text::Text;

/// A period without events, with work due from its start.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Stall {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
    /// The pending work; if there were several items, the one that was due first.
    pub(super) pending: Text,
}

/// Finds the longest stall of a run by reading its events in order.
pub(super) struct StallDetector {
    /// Shorter stalls are ignored.
    threshold: Duration,
    /// Time of the last event.
    last: Timestamp,
    is_closed: bool,
    /// Pending work and its due time, keyed by the event that scheduled it.
    pending: BTreeMap<i64, (Timestamp, Text)>,
    longest: Option<Stall>,
}

impl StallDetector {
    /// Create a detector for stalls longer than `threshold`.
    pub(super) fn new(threshold: Duration) -> Self {
        Self { threshold, last: Timestamp::ZERO, is_closed: false, pending: BTreeMap::new(), longest: None }
    }

    /// Read the next event.
    pub(super) fn read(&mut self, event: &HistoryEvent) {
        use Attributes as A;
        let time = event.event_time.as_ref().map_or(self.last, Timestamp::from);
        self.advance_to(time);
        let Some(attributes) = &event.attributes else { return };
        match attributes {
            A::WorkflowExecutionStartedEventAttributes(start) => {
                let due = time + duration(start.first_workflow_task_backoff.as_ref());
                self.add_pending(WORKFLOW_TASK, due, "workflow task".into());
            }
            A::WorkflowTaskScheduledEventAttributes(_) => self.add_pending(WORKFLOW_TASK, time, "workflow task".into()),
            A::WorkflowTaskFailedEventAttributes(failed) => {
                self.pending.remove(&WORKFLOW_TASK);
                // A reset deliberately resumes the run from here, so earlier stalls do not count.
                if failed.cause() == WorkflowTaskFailedCause::ResetWorkflow {
                    self.longest = None;
                }
            }
            A::WorkflowTaskCompletedEventAttributes(_) | A::WorkflowTaskTimedOutEventAttributes(_) => {
                self.pending.remove(&WORKFLOW_TASK);
            }
            A::ActivityTaskScheduledEventAttributes(activity) => {
                self.add_pending(event.event_id, time, format!("activity {}", activity.activity_id));
            }
            A::ActivityTaskCompletedEventAttributes(end) => self.remove_pending(end.scheduled_event_id),
            A::ActivityTaskFailedEventAttributes(end) => self.remove_pending(end.scheduled_event_id),
            A::ActivityTaskTimedOutEventAttributes(end) => self.remove_pending(end.scheduled_event_id),
            A::ActivityTaskCanceledEventAttributes(end) => self.remove_pending(end.scheduled_event_id),
            A::TimerStartedEventAttributes(timer) => {
                let due = time + duration(timer.start_to_fire_timeout.as_ref());
                self.add_pending(event.event_id, due, format!("timer {}", timer.timer_id));
            }
            A::TimerFiredEventAttributes(end) => self.remove_pending(end.started_event_id),
            A::TimerCanceledEventAttributes(end) => self.remove_pending(end.started_event_id),
            A::WorkflowExecutionCompletedEventAttributes(_)
            | A::WorkflowExecutionFailedEventAttributes(_)
            | A::WorkflowExecutionTimedOutEventAttributes(_)
            | A::WorkflowExecutionCanceledEventAttributes(_)
            | A::WorkflowExecutionTerminatedEventAttributes(_)
            | A::WorkflowExecutionContinuedAsNewEventAttributes(_) => self.is_closed = true,
            _ => {}
        }
    }

    /// The longest stall, after all events have been read. Returns `None` for a closed run.
    pub(super) fn longest(mut self, now: Timestamp) -> Option<Stall> {
        self.advance_to(now);
        self.longest.filter(|_| !self.is_closed)
    }

    fn add_pending(&mut self, event: i64, due: Timestamp, what: String) {
        self.pending.insert(event, (due, what.into()));
    }

    fn remove_pending(&mut self, event: i64) {
        self.pending.remove(&event);
    }

    /// Account for the period without events from the last event to `until`.
    fn advance_to(&mut self, until: Timestamp) {
        // Few gaps are this long, so the pending work is rarely scanned.
        if until.since(self.last) > self.threshold
            && let Some((due, pending)) = self.pending.values().min_by_key(|(due, _)| *due)
        {
            let from = self.last.max(*due);
            let longest = self.longest.as_ref().map_or(self.threshold, |known| known.until.since(known.from));
            if until.since(from) > longest {
                self.longest = Some(Stall { from, until, pending: pending.clone() });
            }
        }
        self.last = self.last.max(until);
    }
}

/// The key of the pending workflow task, in place of an event ID: a run has only one at a time.
const WORKFLOW_TASK: i64 = 0;

#[cfg(test)]
mod tests {
    use proto::temporal::api::history::v1::{
        ActivityTaskCompletedEventAttributes, ActivityTaskScheduledEventAttributes, TimerFiredEventAttributes,
        TimerStartedEventAttributes, WorkflowExecutionStartedEventAttributes,
        WorkflowExecutionTerminatedEventAttributes, WorkflowTaskCompletedEventAttributes,
        WorkflowTaskFailedEventAttributes, WorkflowTaskScheduledEventAttributes, WorkflowTaskStartedEventAttributes,
    };

    use super::*;

    #[test]
    fn a_run_may_wait_for_a_signal() {
        check(&worked_on(0), 100, None);
    }

    #[test]
    fn a_run_may_wait_for_a_timer_that_is_not_due() {
        let run = [worked_on(0), vec![timer(0, 90)]].concat();
        check(&run, 100, None);
        check(&run, 101, Some((90, 101, "timer t")));
        let fired = TimerFiredEventAttributes { started_event_id: TIMER, ..Default::default() };
        let fired = (90, Attributes::TimerFiredEventAttributes(fired));
        check(&[run, vec![fired]].concat(), 200, None);
    }

    #[test]
    fn a_workflow_task_pending_beyond_retention_is_a_stall() {
        check(&[started(0), scheduled(0)], 10, None);
        check(&[started(0), scheduled(0)], 11, Some((0, 11, "workflow task")));
        check(&[started(0), scheduled(0), taken(3)], 14, Some((3, 14, "workflow task")));
    }

    #[test]
    fn first_workflow_task_backoff_is_not_a_stall() {
        let backoff = Some(prost_types::Duration { seconds: 50 * DAY, nanos: 0 });
        let start =
            WorkflowExecutionStartedEventAttributes { first_workflow_task_backoff: backoff, ..Default::default() };
        let start = (0, Attributes::WorkflowExecutionStartedEventAttributes(start));
        check(std::slice::from_ref(&start), 60, None);
        check(&[start], 61, Some((50, 61, "workflow task")));
    }

    #[test]
    fn a_stall_counts_even_if_the_run_continued() {
        let run = [vec![started(0), scheduled(0)], worked_on(20)].concat();
        check(&run, 500, Some((0, 20, "workflow task")));
    }

    #[test]
    fn the_longest_stall_is_reported() {
        let run = [vec![started(0), scheduled(0)], worked_on(20), vec![scheduled(30)]].concat();
        check(&run, 45, Some((0, 20, "workflow task")));
        check(&run, 55, Some((30, 55, "workflow task")));
    }

    #[test]
    fn an_activity_pending_beyond_retention_is_a_stall() {
        let activity = ActivityTaskScheduledEventAttributes { activity_id: "charge".into(), ..Default::default() };
        let activity = (2, Attributes::ActivityTaskScheduledEventAttributes(activity));
        let run = [worked_on(0), vec![activity]].concat();
        check(&run, 20, Some((2, 20, "activity charge")));
        let end = ActivityTaskCompletedEventAttributes { scheduled_event_id: TIMER, ..Default::default() };
        let end = (4, Attributes::ActivityTaskCompletedEventAttributes(end));
        check(&[run, vec![end]].concat(), 20, None);
    }

    #[test]
    fn a_reset_discards_earlier_stalls() {
        let cause = WorkflowTaskFailedCause::ResetWorkflow.into();
        let reset = WorkflowTaskFailedEventAttributes { cause, ..Default::default() };
        let reset = (20, Attributes::WorkflowTaskFailedEventAttributes(reset));
        check(&[started(0), scheduled(0), taken(0), reset], 100, None);
    }

    #[test]
    fn closed_runs_are_ignored() {
        let end = WorkflowExecutionTerminatedEventAttributes::default();
        let end = (50, Attributes::WorkflowExecutionTerminatedEventAttributes(end));
        check(&[started(0), scheduled(0), end], 100, None);
    }

    #[test]
    fn malformed_histories_are_not_stalls() {
        check(&[], 100, None);
        // A clock went backwards, and a timer's due time overflows.
        check(&[worked_on(50), worked_on(0), vec![timer(0, i64::MAX / DAY)]].concat(), 55, None);
        let mut detector = StallDetector::new(Duration::ZERO);
        detector.read(&HistoryEvent::default());
        assert_eq!(detector.longest(Timestamp::MAX), None);
    }

    type Event = (i64, Attributes);

    /// Check the stall reported on day `today`, with a retention of ten days. Each event is paired with its day.
    #[track_caller]
    fn check(events: &[Event], today: i64, expected: Option<(i64, i64, &str)>) {
        let day = |day: i64| Timestamp::from_millis(day * DAY * 1000);
        let mut detector = StallDetector::new(Duration::from_secs(10 * DAY.unsigned_abs()));
        for (id, (time, attributes)) in (1..).zip(events) {
            let attributes = Some(attributes.clone());
            let event_time = Some(day(*time).into());
            detector.read(&HistoryEvent { event_id: id, event_time, attributes, ..Default::default() });
        }
        let expected = expected.map(|(from, until, pending)| Stall {
            from: day(from),
            until: day(until),
            pending: pending.into(),
        });
        assert_eq!(detector.longest(day(today)), expected);
    }

    fn started(day: i64) -> Event {
        (day, Attributes::WorkflowExecutionStartedEventAttributes(Default::default()))
    }

    fn scheduled(day: i64) -> Event {
        (day, Attributes::WorkflowTaskScheduledEventAttributes(WorkflowTaskScheduledEventAttributes::default()))
    }

    fn taken(day: i64) -> Event {
        (day, Attributes::WorkflowTaskStartedEventAttributes(WorkflowTaskStartedEventAttributes::default()))
    }

    /// The events of a completed workflow task.
    fn worked_on(day: i64) -> Vec<Event> {
        let done = WorkflowTaskCompletedEventAttributes::default();
        vec![scheduled(day), taken(day), (day, Attributes::WorkflowTaskCompletedEventAttributes(done))]
    }

    fn timer(day: i64, days: i64) -> Event {
        let start_to_fire_timeout = Some(prost_types::Duration { seconds: days * DAY, nanos: 0 });
        let timer = TimerStartedEventAttributes { timer_id: "t".into(), start_to_fire_timeout, ..Default::default() };
        (day, Attributes::TimerStartedEventAttributes(timer))
    }

    /// The ID of the first event after a workflow task.
    const TIMER: i64 = 4;

    /// One day, in seconds.
    const DAY: i64 = 24 * 3600;
}
