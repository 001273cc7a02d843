//! Operator commands on pending activities: pause, unpause, reset and update options.
//!
//! These write no events. They are replicated like attempts, and the state with more changes is the newer one.

use alloc::{boxed::Box, sync::Arc};
use core::time::Duration;

use proto::{
    meridian::replication::v1 as wire,
    temporal::api::{activity::v1::ActivityOptions, history::v1::ActivityTaskScheduledEventAttributes},
};

use super::{
    activity::Activity,
    control_state::{Pause, Reset},
};
use crate::{
    ids::EventId,
    time::Timestamp,
    workflow::{retry, transaction::draft::Transition},
};

/// How an activity restarts after a reset or an unpause.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::workflow) struct RestartOptions {
    /// Delay before the next attempt may start.
    pub(in crate::workflow) delay: Duration,
    /// Whether to clear the heartbeat details of earlier attempts.
    pub(in crate::workflow) resets_heartbeat: bool,
}

/// What becomes of the backoff after the last failure, when a command derives the time of the next attempt.
#[derive(Clone, Copy, Debug)]
enum Backoff {
    Skipped,
    /// It is the interval of the present retry policy.
    ByPolicy,
    /// It is the delay that the worker has requested, or else that interval.
    AsRequested,
}

impl Activity {
    /// The number of the current attempt as callers see it. Task tokens carry a different number, which never repeats.
    #[must_use]
    pub fn attempt_number(&self) -> i32 {
        self.attempt - self.control.attempt_offset
    }

    /// Whether a worker may start an attempt.
    #[must_use]
    pub fn waits_for_worker(&self) -> bool {
        let is_paused = self.control.pause.is_some();
        self.started.is_none() && !self.is_closing && !is_paused
    }

    /// The original attributes of the scheduled event.
    pub(in crate::workflow) fn as_scheduled(&self) -> ActivityTaskScheduledEventAttributes {
        let mut attributes = self.attributes.as_ref().clone();
        if let Some(original) = &self.control.original_options {
            set_options(&mut attributes, original);
        }
        attributes
    }

    /// Replace the activity's options. `None` restores those of the scheduled event.
    fn change_options(&mut self, options: Option<&ActivityOptions>) {
        let scheduled = self.as_scheduled();
        let original = options_of(&scheduled);
        self.control.original_options = options.filter(|options| **options != original).map(|_| Box::new(original));
        let mut attributes = scheduled;
        if let Some(options) = options {
            set_options(&mut attributes, options);
        }
        self.attributes = Arc::new(attributes);
    }

    /// The operator changes in their replicated and stored form.
    pub(in crate::workflow) fn control_to_wire(&self) -> Option<wire::ActivityControl> {
        let control = &self.control;
        (control.changes > 0).then(|| wire::ActivityControl {
            changes: control.changes,
            pause: control.pause.as_deref().map(Pause::to_wire),
            passed: control.attempt_offset,
            reset: control.reset.map(|Reset { notifies_worker, resets_heartbeat, is_deferred, restores_options }| {
                wire::ActivityReset {
                    is_told: notifies_worker,
                    forgets_progress: resets_heartbeat,
                    is_deferred,
                    restores_options,
                }
            }),
            options: control.original_options.as_ref().map(|_| options_of(&self.attributes)),
            reported_options: None,
        })
    }

    /// The options of the scheduled event, with those that Temporal reports in their place.
    pub(super) fn options_with(&self, reported: &ActivityOptions) -> ActivityOptions {
        let mut options = options_of(&self.as_scheduled());
        if let Some((queue, reported)) = options.task_queue.as_mut().zip(reported.task_queue.as_ref()) {
            queue.name.clone_from(&reported.name);
        }
        options.schedule_to_close_timeout = reported.schedule_to_close_timeout.or(options.schedule_to_close_timeout);
        options.schedule_to_start_timeout = reported.schedule_to_start_timeout.or(options.schedule_to_start_timeout);
        options.start_to_close_timeout = reported.start_to_close_timeout.or(options.start_to_close_timeout);
        options.heartbeat_timeout = reported.heartbeat_timeout.or(options.heartbeat_timeout);
        let reported = reported.retry_policy.as_ref().filter(|policy| policy.initial_interval.is_some());
        if let Some((policy, reported)) = options.retry_policy.as_mut().zip(reported) {
            (policy.initial_interval, policy.maximum_interval) = (reported.initial_interval, reported.maximum_interval);
            (policy.backoff_coefficient, policy.maximum_attempts) =
                (reported.backoff_coefficient, reported.maximum_attempts);
        }
        options
    }

    /// Adopt operator changes from the store or from another cluster.
    pub(in crate::workflow) fn set_control(&mut self, control: wire::ActivityControl) {
        if control.changes == 0 && self.control.changes == 0 {
            return;
        }
        self.change_options(control.options.as_ref());
        self.control.changes = control.changes;
        self.control.pause = control.pause.map(|pause| Box::new(Pause::from_wire(pause)));
        self.control.attempt_offset = control.passed;
        self.control.reset = control.reset.map(
            |wire::ActivityReset {
                 is_told: notifies_worker,
                 forgets_progress: resets_heartbeat,
                 is_deferred,
                 restores_options,
             }| { Reset { notifies_worker, resets_heartbeat, is_deferred, restores_options } },
        );
    }

    /// Reset the attempt count. The running attempt, or else the next one, becomes the first.
    fn reset_attempts(&mut self, now: Timestamp, notifies_worker: bool, restart: RestartOptions) {
        if self.started.is_some() {
            self.control.reset =
                Some(Reset { notifies_worker, resets_heartbeat: restart.resets_heartbeat, ..Reset::default() });
        } else {
            self.attempt = self.attempt.saturating_add(1);
            self.make_ready(now, restart);
        }
        self.control.attempt_offset = self.attempt - 1;
    }

    /// Skip the remaining backoff of the next attempt. A paused activity keeps waiting.
    fn make_ready(&mut self, now: Timestamp, restart: RestartOptions) {
        self.heartbeat = self.heartbeat.take().filter(|_| !restart.resets_heartbeat);
        if self.control.pause.is_none() {
            self.last_failure = None;
        }
        self.reschedule(now + restart.delay, Backoff::Skipped);
    }

    /// Derive the time of the next attempt, after a command that can change it. The attempt is not due before `earliest`, before the
    /// activity's start delay is over, or before the end of its backoff.
    fn reschedule(&mut self, earliest: Timestamp, backoff: Backoff) {
        if self.waits_for_worker() {
            let earliest = earliest.max(self.first_scheduled_time);
            self.scheduled_time = self.backoff_end(backoff).map_or(earliest, |end| end.max(earliest));
        }
    }

    /// When the backoff after the last failure ends. A reset leaves no backoff, and neither does a command that has cleared the failure.
    fn backoff_end(&self, backoff: Backoff) -> Option<Timestamp> {
        let (policy, failure) = self.attributes.retry_policy.as_ref().zip(self.last_failure.as_deref())?;
        let failed_attempt = Some(self.attempt_number() - 1).filter(|number| 0 < *number)?;
        let delay = match backoff {
            Backoff::Skipped => None,
            Backoff::ByPolicy => retry::interval(policy, failed_attempt),
            Backoff::AsRequested => retry::delay(policy, failed_attempt, failure),
        };
        Some(self.last_attempt_complete_time? + delay?)
    }

    /// Complete a pending reset: the running attempt has ended and the next one is scheduled.
    pub(in crate::workflow) fn end_reset(&mut self) {
        let Some(reset) = self.control.reset.take() else { return };
        self.control.changes += 1;
        if reset.restores_options {
            self.change_options(None);
        }
        if reset.is_deferred {
            (self.control.attempt_offset, self.last_failure) = (self.attempt - 1, None);
        }
        self.heartbeat = self.heartbeat.take().filter(|_| !reset.resets_heartbeat);
    }
}

impl Transition<'_> {
    /// Pause the activity: no attempt starts until it is unpaused. A running attempt continues.
    pub(in crate::workflow) fn pause_activity(&mut self, scheduled: EventId, pause: Pause) {
        self.control_activity(scheduled, |activity| activity.control.pause = Some(Box::new(pause)));
    }

    /// Unpause the activity. With `resets_attempts`, the attempt count is reset too. As in Temporal, a standalone activity keeps
    /// its backoff, and a workflow's activity does not.
    pub(in crate::workflow) fn unpause_activity(
        &mut self,
        scheduled: EventId,
        resets_attempts: bool,
        restart: RestartOptions,
    ) {
        let (now, is_standalone) = (self.now, self.run.state.is_activity());
        self.control_activity(scheduled, |activity| {
            activity.control.pause = None;
            if resets_attempts {
                activity.reset_attempts(now, false, restart);
            } else if is_standalone {
                activity.reschedule(now + restart.delay, Backoff::AsRequested);
            } else if activity.started.is_none() {
                activity.make_ready(now, restart);
            }
        });
    }

    /// Reset the activity's attempts.
    pub(in crate::workflow) fn reset_activity(
        &mut self,
        scheduled: EventId,
        keeps_paused: bool,
        restores_options: bool,
        restart: RestartOptions,
    ) {
        let (now, is_standalone) = (self.now, self.run.state.is_activity());
        self.control_activity(scheduled, |activity| {
            if !keeps_paused {
                activity.control.pause = None;
            }
            if is_standalone && activity.started.is_some() {
                let resets_heartbeat = restart.resets_heartbeat;
                activity.control.reset =
                    Some(Reset { notifies_worker: true, resets_heartbeat, is_deferred: true, restores_options });
            } else {
                if restores_options {
                    activity.change_options(None);
                }
                activity.reset_attempts(now, true, restart);
            }
        });
    }

    /// Update the activity's options. `None` restores those of its scheduled event.
    pub(in crate::workflow) fn change_activity_options(
        &mut self,
        scheduled: EventId,
        options: Option<&ActivityOptions>,
    ) {
        // As in Temporal, the change overrides the worker's request only for a workflow's activity.
        let (now, backoff) =
            (self.now, if self.run.state.is_activity() { Backoff::AsRequested } else { Backoff::ByPolicy });
        self.control_activity(scheduled, |activity| {
            activity.change_options(options);
            let stays_due = activity.scheduled_time <= now && activity.backoff_end(backoff) <= Some(now);
            if activity.last_failure.is_some() && !stays_due {
                activity.reschedule(now, backoff);
            }
        });
    }

    fn control_activity(&mut self, scheduled: EventId, change: impl FnOnce(&mut Activity)) {
        self.touch_activity(scheduled, |activity| {
            change(activity);
            activity.control.changes += 1;
        });
        self.run.state.activities.pauses_changed = true;
    }
}

/// The options that can be changed after an activity was scheduled.
pub(in crate::workflow) fn options_of(attributes: &ActivityTaskScheduledEventAttributes) -> ActivityOptions {
    ActivityOptions {
        task_queue: attributes.task_queue.clone(),
        schedule_to_close_timeout: attributes.schedule_to_close_timeout,
        schedule_to_start_timeout: attributes.schedule_to_start_timeout,
        start_to_close_timeout: attributes.start_to_close_timeout,
        heartbeat_timeout: attributes.heartbeat_timeout,
        retry_policy: attributes.retry_policy.clone(),
        priority: attributes.priority.clone(),
        ..ActivityOptions::default()
    }
}

fn set_options(attributes: &mut ActivityTaskScheduledEventAttributes, options: &ActivityOptions) {
    let options = options.clone();
    attributes.task_queue = options.task_queue;
    attributes.schedule_to_close_timeout = options.schedule_to_close_timeout;
    attributes.schedule_to_start_timeout = options.schedule_to_start_timeout;
    attributes.start_to_close_timeout = options.start_to_close_timeout;
    attributes.heartbeat_timeout = options.heartbeat_timeout;
    attributes.retry_policy = options.retry_policy;
    attributes.priority = options.priority;
}
