//! Detects stalls: periods in which a run recorded no event although work was due.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::api::{
    enums::v1::WorkflowTaskFailedCause,
    history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator_types::time::{Timestamp, duration};

use super::text::Text;

/// A period without events, with work due from its start.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Standstill {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
    /// The pending work; if there were several items, the one that was due first.
    pub(super) owed: Text,
}

/// Finds the longest stall of a run by reading its events in order.
pub(super) struct Reading {
    /// Shorter stalls are ignored.
    shortest: Duration,
    /// Time of the last event.
    last: Timestamp,
    is_over: bool,
    /// Pending work and its due time, keyed by the event that scheduled it.
    owed: BTreeMap<i64, (Timestamp, Text)>,
    longest: Option<Standstill>,
}

impl Reading {
    /// Create a detector for stalls longer than `shortest`.
    pub(super) fn new(shortest: Duration) -> Self {
        Self { shortest, last: Timestamp::ZERO, is_over: false, owed: BTreeMap::new(), longest: None }
    }

    /// Read the next event.
    pub(super) fn read(&mut self, event: &HistoryEvent) {
        use Attributes as A;
        let time = event.event_time.as_ref().map_or(self.last, Timestamp::from);
        self.pass(time);
        let Some(attributes) = &event.attributes else { return };
        match attributes {
            A::WorkflowExecutionStartedEventAttributes(start) => {
                let due = time + duration(start.first_workflow_task_backoff.as_ref());
                self.owe(WORKFLOW_TASK, due, "workflow task".into());
            }
            A::WorkflowTaskScheduledEventAttributes(_) => self.owe(WORKFLOW_TASK, time, "workflow task".into()),
            A::WorkflowTaskFailedEventAttributes(failed) => {
                self.owed.remove(&WORKFLOW_TASK);
                // A reset deliberately resumes the run from here, so earlier stalls do not count.
                if failed.cause() == WorkflowTaskFailedCause::ResetWorkflow {
                    self.longest = None;
                }
            }
            A::WorkflowTaskCompletedEventAttributes(_) | A::WorkflowTaskTimedOutEventAttributes(_) => {
                self.owed.remove(&WORKFLOW_TASK);
            }
            A::ActivityTaskScheduledEventAttributes(activity) => {
                self.owe(event.event_id, time, format!("activity {}", activity.activity_id));
            }
            A::ActivityTaskCompletedEventAttributes(end) => self.end(end.scheduled_event_id),
            A::ActivityTaskFailedEventAttributes(end) => self.end(end.scheduled_event_id),
            A::ActivityTaskTimedOutEventAttributes(end) => self.end(end.scheduled_event_id),
            A::ActivityTaskCanceledEventAttributes(end) => self.end(end.scheduled_event_id),
            A::TimerStartedEventAttributes(timer) => {
                let due = time + duration(timer.start_to_fire_timeout.as_ref());
                self.owe(event.event_id, due, format!("timer {}", timer.timer_id));
            }
            A::TimerFiredEventAttributes(end) => self.end(end.started_event_id),
            A::TimerCanceledEventAttributes(end) => self.end(end.started_event_id),
            A::WorkflowExecutionCompletedEventAttributes(_)
            | A::WorkflowExecutionFailedEventAttributes(_)
            | A::WorkflowExecutionTimedOutEventAttributes(_)
            | A::WorkflowExecutionCanceledEventAttributes(_)
            | A::WorkflowExecutionTerminatedEventAttributes(_)
            | A::WorkflowExecutionContinuedAsNewEventAttributes(_) => self.is_over = true,
            _ => {}
        }
    }

    /// The longest stall, after all events have been read. Returns `None` for a closed run.
    pub(super) fn longest(mut self, now: Timestamp) -> Option<Standstill> {
        self.pass(now);
        self.longest.filter(|_| !self.is_over)
    }

    fn owe(&mut self, event: i64, due: Timestamp, what: String) {
        self.owed.insert(event, (due, what.into()));
    }

    fn end(&mut self, event: i64) {
        self.owed.remove(&event);
    }

    /// Account for the period without events from the last event to `until`.
    fn pass(&mut self, until: Timestamp) {
        // Few gaps are this long, so the pending work is rarely scanned.
        if until.since(self.last) > self.shortest
            && let Some((due, owed)) = self.owed.values().min_by_key(|(due, _)| *due)
        {
            let from = self.last.max(*due);
            let longest = self.longest.as_ref().map_or(self.shortest, |known| known.until.since(known.from));
            if until.since(from) > longest {
                self.longest = Some(Standstill { from, until, owed: owed.clone() });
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
    fn a_workflow_task_may_not_wait_for_longer_than_runs_are_kept() {
        check(&[started(0), scheduled(0)], 10, None);
        check(&[started(0), scheduled(0)], 11, Some((0, 11, "workflow task")));
        check(&[started(0), scheduled(0), taken(3)], 14, Some((3, 14, "workflow task")));
    }

    #[test]
    fn a_first_workflow_task_may_be_put_off() {
        let backoff = Some(prost_types::Duration { seconds: 50 * DAY, nanos: 0 });
        let start =
            WorkflowExecutionStartedEventAttributes { first_workflow_task_backoff: backoff, ..Default::default() };
        let start = (0, Attributes::WorkflowExecutionStartedEventAttributes(start));
        check(std::slice::from_ref(&start), 60, None);
        check(&[start], 61, Some((50, 61, "workflow task")));
    }

    #[test]
    fn a_standstill_counts_though_the_run_went_on() {
        let run = [vec![started(0), scheduled(0)], worked_on(20)].concat();
        check(&run, 500, Some((0, 20, "workflow task")));
    }

    #[test]
    fn the_longest_standstill_counts() {
        let run = [vec![started(0), scheduled(0)], worked_on(20), vec![scheduled(30)]].concat();
        check(&run, 45, Some((0, 20, "workflow task")));
        check(&run, 55, Some((30, 55, "workflow task")));
    }

    #[test]
    fn an_activity_may_not_go_on_for_longer_than_runs_are_kept() {
        let activity = ActivityTaskScheduledEventAttributes { activity_id: "charge".into(), ..Default::default() };
        let activity = (2, Attributes::ActivityTaskScheduledEventAttributes(activity));
        let run = [worked_on(0), vec![activity]].concat();
        check(&run, 20, Some((2, 20, "activity charge")));
        let end = ActivityTaskCompletedEventAttributes { scheduled_event_id: TIMER, ..Default::default() };
        let end = (4, Attributes::ActivityTaskCompletedEventAttributes(end));
        check(&[run, vec![end]].concat(), 20, None);
    }

    #[test]
    fn a_reset_is_a_new_beginning() {
        let cause = WorkflowTaskFailedCause::ResetWorkflow.into();
        let reset = WorkflowTaskFailedEventAttributes { cause, ..Default::default() };
        let reset = (20, Attributes::WorkflowTaskFailedEventAttributes(reset));
        check(&[started(0), scheduled(0), taken(0), reset], 100, None);
    }

    #[test]
    fn a_run_that_is_over_is_not_looked_at() {
        let end = WorkflowExecutionTerminatedEventAttributes::default();
        let end = (50, Attributes::WorkflowExecutionTerminatedEventAttributes(end));
        check(&[started(0), scheduled(0), end], 100, None);
    }

    #[test]
    fn nonsense_is_no_standstill() {
        check(&[], 100, None);
        // A clock went backwards, and a timer's due time overflows.
        check(&[worked_on(50), worked_on(0), vec![timer(0, i64::MAX / DAY)]].concat(), 55, None);
        let mut reading = Reading::new(Duration::ZERO);
        reading.read(&HistoryEvent::default());
        assert_eq!(reading.longest(Timestamp::MAX), None);
    }

    type Event = (i64, Attributes);

    /// Check the stall reported on day `today`, with a retention of ten days. Each event is paired with its day.
    #[track_caller]
    fn check(events: &[Event], today: i64, expected: Option<(i64, i64, &str)>) {
        let day = |day: i64| Timestamp::from_millis(day * DAY * 1000);
        let mut reading = Reading::new(Duration::from_secs(10 * DAY.unsigned_abs()));
        for (id, (time, attributes)) in (1..).zip(events) {
            let attributes = Some(attributes.clone());
            let event_time = Some(day(*time).into());
            reading.read(&HistoryEvent { event_id: id, event_time, attributes, ..Default::default() });
        }
        let expected =
            expected.map(|(from, until, owed)| Standstill { from: day(from), until: day(until), owed: owed.into() });
        assert_eq!(reading.longest(day(today)), expected);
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
