//! An activity is tried again as its policy says: not sooner, not later and not more often. An attempt times out only when
//! its time is over, counted from its last heartbeat.

use std::time::Duration;

use proto::temporal::api::{common::v1::RetryPolicy, failure::v1::failure::FailureInfo};
use replicator::{time::duration, workflow::activity::Activity};

use super::{
    Checker, Finding, Seen,
    unstuck::deadlines,
    verdict::{Verdict, require, same},
};

/// Compares each activity before and after a decision.
#[derive(Default)]
pub(super) struct Retried {
    is_restored: bool,
}

impl Checker for Retried {
    fn promise(&self) -> &'static str {
        "activities time out and are tried again on time"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        self.is_restored |= matches!(seen, Seen::Restored { .. });
        let Seen::Decided { before: Some(before), after, .. } = seen else { return Ok(()) };
        // After a conflict or a restore, a peer may bring back later attempts of this very cluster.
        if self.is_restored || 1 < after.histories.all().len() {
            return Ok(());
        }
        let mut both =
            after.activities.table.iter().filter_map(|(id, new)| Some((before.activities.table.get(id)?, new)));
        both.try_for_each(|(old, new)| check(old, new)).map_err(|text| Finding::of(&after.run, text))
    }
}

fn check(old: &Activity, new: &Activity) -> Verdict {
    // What operators do has rules of its own.
    if old.attempt == new.attempt || old.control.changes != new.control.changes {
        return Ok(());
    }
    same("the attempt", new.attempt, old.attempt + 1)?;
    let (ended, failure) =
        new.last_attempt_complete_time.zip(new.last_failure.as_ref()).ok_or("a retry has no cause")?;
    if let Some(FailureInfo::TimeoutFailureInfo(_)) = failure.failure_info {
        require(deadlines(old).any(|due| due <= ended), "the time of the attempt is over")?;
    }
    require(old.cancel_requested.is_none(), "only an activity that is wanted is tried again")?;
    require(old.heartbeat.is_none() || new.heartbeat.is_some(), "a retry keeps the progress")?;
    let delay =
        delay(old.attributes.retry_policy.as_ref(), old.attempt - old.control.passed).ok_or("a retry too many")?;
    let is_timely = new.scheduled_time.since(ended).abs_diff(delay) < Duration::from_micros(1);
    require(is_timely || new.control.pause.is_some(), "a retry waits for as long as its policy says")
}

/// The time between an attempt and the next one, if there is one.
pub(super) fn delay(policy: Option<&RetryPolicy>, attempt: i32) -> Option<Duration> {
    let policy = policy.filter(|policy| policy.maximum_attempts == 0 || attempt < policy.maximum_attempts)?;
    let grow =
        |delay: Duration, _| delay.mul_f64(policy.backoff_coefficient).min(duration(policy.maximum_interval.as_ref()));
    Some((1..attempt).fold(duration(policy.initial_interval.as_ref()), grow))
}
