//! An activity is retried as its policy specifies: not sooner, not later and not more often. An attempt times out only
//! when its timeout has expired, counted from its last heartbeat.

use std::collections::BTreeMap;

use std::time::Duration;

use prost::Message;
use proto::temporal::api::{
    common::v1::RetryPolicy,
    enums::v1::{RetryState, TimeoutType},
    failure::v1::{Failure, TimeoutFailureInfo, failure::FailureInfo},
};
use replicator::{
    ids::{EventId, RunId},
    time::Timestamp,
    workflow::activities::activity::Activity,
};

use super::{
    Checker, Finding, LOST_ATTEMPT, Observation,
    defaults::duration_or_zero,
    no_stuck_runs::deadlines,
    verdict::{Verdict, require, same},
};
use crate::exemption::{Exemption, Exemptions};

/// Compares each activity before and after a decision.
#[derive(Default)]
pub(super) struct RetriesFollowPolicy {
    /// The transaction that first stored each attempt. Only that one has decided it; others replicate it.
    first_stored: BTreeMap<Attempt, u64>,
    transactions: u64,
    /// Whether the namespaces ask a failover to retry the attempts of a lost cluster.
    retries_lost: bool,
}

/// An attempt, with the end of the one before it.
type Attempt = (RunId, EventId, i32, Option<Timestamp>);

fn attempt(run: RunId, (scheduled, activity): (&EventId, &Activity)) -> Attempt {
    (run, *scheduled, activity.attempt, activity.last_attempt_complete_time)
}

impl RetriesFollowPolicy {
    pub(super) fn new(retries_lost: bool) -> Self {
        Self { retries_lost, ..Self::default() }
    }
}

impl Checker for RetriesFollowPolicy {
    fn invariant(&self) -> &'static str {
        "activities time out and are retried on time"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Committed { runs, .. } = seen {
            self.transactions += 1;
            for stored in runs.iter().flat_map(|run| run.activities.table.iter().map(|it| attempt(run.run.run, it))) {
                self.first_stored.entry(stored).or_insert(self.transactions);
            }
        }
        let Observation::Decided { before: Some(before), after, .. } = seen else { return Ok(()) };
        let is_new = |it: &(&EventId, &Activity)| {
            self.first_stored.get(&attempt(after.run.run, *it)).is_none_or(|first| *first == self.transactions)
        };
        let mut both = after
            .activities
            .table
            .iter()
            .filter(is_new)
            .filter_map(|(id, new)| Some((before.activities.table.get(id)?, new)));
        both.try_for_each(|(old, new)| check(old, new, self.retries_lost, exemptions))
            .map_err(|text| Finding::of(&after.run, text))
    }
}

fn check(old: &Activity, new: &Activity, retries_lost: bool, exemptions: &mut Exemptions) -> Verdict {
    // Changes by operators follow their own rules.
    if old.attempt == new.attempt || old.control.changes != new.control.changes {
        return Ok(());
    }
    same("the attempt", new.attempt, old.attempt + 1)?;
    let (ended, failure) =
        new.last_attempt_complete_time.zip(new.last_failure.as_ref()).ok_or("a retry has no cause")?;
    if let Some(FailureInfo::TimeoutFailureInfo(_)) = failure.failure_info
        && failure.source == "Server"
    {
        require(deadlines(old).any(|due| due <= ended), "the attempt's timeout has expired")?;
    }
    require(old.cancel_requested.is_none(), "an activity is not retried after a cancellation request")?;
    require(old.heartbeat.is_none() || new.heartbeat.is_some(), "a retry keeps the heartbeat details")?;
    let (policy, attempt) = (old.attributes.retry_policy.as_ref(), old.attempt - old.control.attempt_offset);
    let delay = retry_backoff(policy, attempt, Some(failure), ended, expiration_of(old))
        .map_err(|why| format!("a retry after {why:?}"))?;
    let is_lost = failure.message == LOST_ATTEMPT;
    require(!is_lost || retries_lost, "a lost attempt is retried early only if its namespace asks for that")?;
    let is_after_failover = old.started.as_ref().is_some_and(|start| start.version < new.version);
    require(!is_lost || is_after_failover, "only an attempt that started before a failover is lost")?;
    let delay = if is_lost { Duration::ZERO } else { delay };
    let is_timely = is_nearly_equal(new.scheduled_time.since(ended), delay);
    let result = require(is_timely || new.control.pause.is_some(), "a retry waits for as long as its policy says");
    // A truncated failure loses its requested retry delay.
    exemptions.excuse(result, MAX_INTACT_FAILURE_BYTES < failure.encoded_len(), Exemption::RetryDelayOfLargeFailure)
}

/// When the schedule-to-close timeout expires.
pub(super) fn expiration_of(activity: &Activity) -> Option<Timestamp> {
    let whole = duration_or_zero(activity.attributes.schedule_to_close_timeout);
    (!whole.is_zero()).then(|| activity.first_scheduled_time + whole)
}

/// Returns the backoff between a failed attempt and the next one, or the reason why there is no retry.
pub(super) fn retry_backoff(
    policy: Option<&RetryPolicy>,
    attempt: i32,
    failure: Option<&Failure>,
    now: Timestamp,
    end: Option<Timestamp>,
) -> Result<Duration, RetryState> {
    let policy = policy.ok_or(RetryState::RetryPolicyNotSet)?;
    let is_listed = |kind: &String| policy.non_retryable_error_types.contains(kind);
    let (is_final, asked) = match failure.and_then(|failure| failure.failure_info.as_ref()) {
        Some(FailureInfo::TimeoutFailureInfo(info)) => match info.timeout_type() {
            TimeoutType::ScheduleToStart | TimeoutType::ScheduleToClose => return Err(RetryState::Timeout),
            kind => (is_listed(&format!("TemporalTimeout:{kind:?}")), None),
        },
        Some(FailureInfo::ApplicationFailureInfo(info)) => {
            (info.non_retryable || is_listed(&info.r#type), info.next_retry_delay)
        }
        Some(FailureInfo::ServerFailureInfo(info)) => (info.non_retryable, None),
        Some(FailureInfo::CanceledFailureInfo(_) | FailureInfo::TerminatedFailureInfo(_)) => (true, None),
        _ => (false, None),
    };
    if is_final {
        return Err(RetryState::NonRetryableFailure);
    }
    if (1..=attempt).contains(&policy.maximum_attempts) {
        return Err(RetryState::MaximumAttemptsReached);
    }
    let max_interval = duration_or_zero(policy.maximum_interval);
    let grow = |delay: Duration, _| {
        Duration::try_from_secs_f64(delay.as_secs_f64() * policy.backoff_coefficient)
            .unwrap_or(max_interval)
            .min(max_interval)
    };
    let delay = if asked.is_some() {
        duration_or_zero(asked)
    } else {
        (1..attempt).fold(duration_or_zero(policy.initial_interval), grow)
    };
    if end.is_some_and(|end| end < now + delay) { Err(RetryState::Timeout) } else { Ok(delay) }
}

/// The failure of a run whose run timeout expired.
pub(super) fn timeout_of_run() -> Failure {
    let info = TimeoutFailureInfo { timeout_type: TimeoutType::StartToClose.into(), last_heartbeat_details: None };
    Failure { failure_info: Some(FailureInfo::TimeoutFailureInfo(info)), ..Failure::default() }
}

/// Whether two durations differ only by rounding.
pub(super) fn is_nearly_equal(one: Duration, other: Duration) -> bool {
    one.abs_diff(other) < Duration::from_micros(1)
}

/// A cluster may truncate a failure that is larger than this, in bytes.
pub(super) const MAX_INTACT_FAILURE_BYTES: usize = 1_000;
