//! Retry policies: whether and when a failed attempt is retried. Activities and workflows share these pure functions.

use alloc::{
    format,
    string::{String, ToString},
};
use core::time::Duration;

use proto::temporal::api::{
    common::v1::RetryPolicy,
    enums::v1::{RetryState, TimeoutType},
    failure::v1::{Failure, failure::FailureInfo},
};

use super::transaction::limits::RetryDefaults;
use crate::time::{Timestamp, duration, proto_duration};

/// A failed attempt.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The retry policy, if any.
    pub policy: Option<&'a RetryPolicy>,
    /// Number of the attempt; the first is 1.
    pub number: i32,
    /// Why it failed.
    pub failure: &'a Failure,
    /// When it failed.
    pub now: Timestamp,
    /// When retries end, if ever.
    pub expiration: Option<Timestamp>,
}

/// The retry decision for a failed attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Decision {
    /// Retry after this delay.
    Retry(Duration),
    /// Do not retry, for this reason.
    GiveUp(RetryState),
}

impl Attempt<'_> {
    /// Whether and when there is another attempt.
    #[must_use]
    pub fn decide(&self) -> Decision {
        let Some(policy) = self.policy else { return Decision::GiveUp(RetryState::RetryPolicyNotSet) };
        match timeout_type(self.failure) {
            Some(TimeoutType::ScheduleToStart | TimeoutType::ScheduleToClose) => {
                return Decision::GiveUp(RetryState::Timeout);
            }
            _ if !is_retryable(self.failure, &policy.non_retryable_error_types) => {
                return Decision::GiveUp(RetryState::NonRetryableFailure);
            }
            _ => {}
        }
        if policy.maximum_attempts > 0 && self.number >= policy.maximum_attempts {
            return Decision::GiveUp(RetryState::MaximumAttemptsReached);
        }
        let Some(delay) = delay(policy, self.number, self.failure) else {
            return Decision::GiveUp(RetryState::Timeout);
        };
        match self.expiration {
            Some(expiration) if self.now + delay > expiration => Decision::GiveUp(RetryState::Timeout),
            _ => Decision::Retry(delay),
        }
    }
}

/// The delay after attempt `number` has failed: the one that the failure requests, or else the policy's [`interval`].
#[must_use]
pub fn delay(policy: &RetryPolicy, number: i32, failure: &Failure) -> Option<Duration> {
    requested_delay(failure).or_else(|| interval(policy, number))
}

/// The backoff after attempt `number`: `initial · coefficient^(number-1)`, capped at the maximum. `None` when that
/// overflows and no maximum is set.
#[must_use]
pub fn interval(policy: &RetryPolicy, number: i32) -> Option<Duration> {
    let initial = duration(policy.initial_interval.as_ref());
    let maximum = Some(duration(policy.maximum_interval.as_ref())).filter(|maximum| !maximum.is_zero());
    let factor = power(policy.backoff_coefficient, number.saturating_sub(1));
    let grown = initial.as_secs_f64() * factor;
    if !grown.is_finite() || grown > MAX_INTERVAL.as_secs_f64() {
        return maximum;
    }
    let grown = Duration::try_from_secs_f64(grown).ok()?;
    Some(maximum.map_or(grown, |maximum| grown.min(maximum)))
}

/// `base` to the `exponent`, by squaring: an attempt's number may be large.
fn power(mut base: f64, exponent: i32) -> f64 {
    let mut exponent = exponent.max(0);
    let mut product = 1.0;
    while exponent > 0 {
        if exponent % 2 == 1 {
            product *= base;
        }
        base *= base;
        exponent /= 2;
    }
    product
}

/// Fill in the unset fields of a policy with defaults.
pub fn fill_in(policy: &mut RetryPolicy, defaults: &RetryDefaults) {
    if policy.maximum_attempts == 0 {
        policy.maximum_attempts = defaults.attempts;
    }
    if duration(policy.initial_interval.as_ref()).is_zero() {
        policy.initial_interval = Some(proto_duration(defaults.initial));
    }
    if policy.backoff_coefficient == 0.0 {
        policy.backoff_coefficient = defaults.coefficient;
    }
    if duration(policy.maximum_interval.as_ref()).is_zero() {
        let initial = duration(policy.initial_interval.as_ref());
        // In thousandths, so that an integer factor gives an exact multiple.
        let maximum = initial.saturating_mul((defaults.maximum_factor * 1000.0) as u32) / 1000;
        policy.maximum_interval = Some(proto_duration(maximum));
    }
}

/// Validate a filled-in policy.
///
/// # Errors
///
/// Describes what is invalid.
pub fn check(policy: &RetryPolicy) -> Result<(), String> {
    if policy.maximum_attempts == 1 {
        return Ok(());
    }
    check_duration(policy.initial_interval.as_ref())
        .map_err(|problem| format!("invalid InitialInterval set on retry policy: {problem}"))?;
    // Negated so that NaN is rejected too.
    if !(policy.backoff_coefficient == 0.0 || policy.backoff_coefficient >= 1.0) {
        return Err("BackoffCoefficient cannot be less than 1 on retry policy.".to_string());
    }
    check_duration(policy.maximum_interval.as_ref())
        .map_err(|problem| format!("invalid MaximumInterval set on retry policy: {problem}"))?;
    let maximum = duration(policy.maximum_interval.as_ref());
    if !maximum.is_zero() && maximum < duration(policy.initial_interval.as_ref()) {
        return Err("MaximumInterval cannot be less than InitialInterval on retry policy.".to_string());
    }
    if policy.maximum_attempts < 0 {
        return Err("MaximumAttempts cannot be negative on retry policy.".to_string());
    }
    for listed in &policy.non_retryable_error_types {
        let unknown = |name: &&str| !TIMEOUT_NAMES.iter().any(|(known, _)| known == name);
        if let Some(name) = listed.strip_prefix(TIMEOUT_PREFIX).filter(unknown) {
            return Err(format!("Invalid timeout type value: {name}."));
        }
    }
    Ok(())
}

/// Validate a duration field.
///
/// # Errors
///
/// Describes what is invalid, in the words of Temporal's server.
pub fn check_duration(field: Option<&prost_types::Duration>) -> Result<(), &'static str> {
    match field {
        Some(field) if field.seconds < 0 || field.nanos < 0 => Err("negative duration"),
        Some(field) if field.nanos > 999_999_999 => Err("out of range"),
        _ => Ok(()),
    }
}

fn is_retryable(failure: &Failure, listed: &[String]) -> bool {
    match &failure.failure_info {
        Some(FailureInfo::TerminatedFailureInfo(_) | FailureInfo::CanceledFailureInfo(_)) => false,
        Some(FailureInfo::ServerFailureInfo(info)) => !info.non_retryable,
        Some(FailureInfo::ApplicationFailureInfo(info)) => !info.non_retryable && !listed.contains(&info.r#type),
        Some(FailureInfo::TimeoutFailureInfo(info)) => {
            let names = TIMEOUT_NAMES.iter().filter(|(_, kind)| *kind == info.timeout_type());
            names.into_iter().all(|(name, _)| !listed.iter().any(|l| l.strip_prefix(TIMEOUT_PREFIX) == Some(name)))
        }
        _ => true,
    }
}

fn timeout_type(failure: &Failure) -> Option<TimeoutType> {
    match &failure.failure_info {
        Some(FailureInfo::TimeoutFailureInfo(info)) => Some(info.timeout_type()),
        _ => None,
    }
}

/// The retry delay that the application requested.
fn requested_delay(failure: &Failure) -> Option<Duration> {
    match &failure.failure_info {
        Some(FailureInfo::ApplicationFailureInfo(info)) => {
            info.next_retry_delay.as_ref().map(|delay| duration(Some(delay)))
        }
        _ => None,
    }
}

/// Longer intervals count as overflow.
const MAX_INTERVAL: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Prefix of an entry of `non_retryable_error_types` that names a timeout type.
const TIMEOUT_PREFIX: &str = "TemporalTimeout:";
/// Timeout types by the name under which they are listed.
const TIMEOUT_NAMES: [(&str, TimeoutType); 4] = [
    ("StartToClose", TimeoutType::StartToClose),
    ("ScheduleToStart", TimeoutType::ScheduleToStart),
    ("ScheduleToClose", TimeoutType::ScheduleToClose),
    ("Heartbeat", TimeoutType::Heartbeat),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workflow::failure;
    use proto::temporal::api::failure::v1::ApplicationFailureInfo;
    use std::vec;

    #[test]
    fn intervals_grow_up_to_the_maximum() {
        let growing = policy("");
        let seconds: vec::Vec<_> = (1..10).map(|n| interval(&growing, n).unwrap().as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 64, 100, 100]);
        assert_eq!(interval(&growing, i32::MAX), Some(Duration::from_secs(100)));
        assert_eq!(interval(&RetryPolicy { maximum_interval: None, ..growing }, 10_000), None);
    }

    #[test]
    fn a_failure_is_retried_until_something_forbids_it() {
        check("", 1, &app("boom"), "1s");
        check("max=3", 2, &app("boom"), "2s");
        check("max=3", 3, &app("boom"), "MaximumAttemptsReached");
        check("no=Fatal", 1, &app("Fatal"), "NonRetryableFailure");
        check("no=Fatal", 1, &app("boom"), "1s");
        check("", 1, &with_retry_delay(Some(7), false), "7s");
        check("", 1, &with_retry_delay(None, true), "NonRetryableFailure");
        check("", 1, &with_retry_delay(Some(100_000), false), "Timeout");
        check("", 60, &app("boom"), "100s");
    }

    #[test]
    fn only_per_attempt_timeouts_are_retried() {
        check("", 1, &failure::timeout(TimeoutType::StartToClose), "1s");
        check("", 1, &failure::timeout(TimeoutType::Heartbeat), "1s");
        check("", 1, &failure::timeout(TimeoutType::ScheduleToStart), "Timeout");
        check("", 1, &failure::timeout(TimeoutType::ScheduleToClose), "Timeout");
        check("no=TemporalTimeout:Heartbeat", 1, &failure::timeout(TimeoutType::Heartbeat), "NonRetryableFailure");
        check("no=TemporalTimeout:Heartbeat", 1, &failure::timeout(TimeoutType::StartToClose), "1s");
    }

    #[test]
    fn without_a_policy_nothing_is_retried() {
        let attempt =
            Attempt { policy: None, number: 1, failure: &app("boom"), now: Timestamp::ZERO, expiration: None };
        assert_eq!(attempt.decide(), Decision::GiveUp(RetryState::RetryPolicyNotSet));
    }

    #[test]
    fn invalid_policies_are_refused() {
        let seconds = |seconds| Some(prost_types::Duration { seconds, nanos: 0 });
        let refused = |policy: RetryPolicy| super::check(&policy).unwrap_err();
        let base = RetryPolicy { backoff_coefficient: 2.0, ..RetryPolicy::default() };
        let with = |change: fn(&mut RetryPolicy)| {
            let mut policy = base.clone();
            change(&mut policy);
            policy
        };
        assert_eq!(
            refused(with(|policy| policy.maximum_attempts = -1)),
            "MaximumAttempts cannot be negative on retry policy."
        );
        assert_eq!(
            refused(with(|policy| policy.backoff_coefficient = 0.5)),
            "BackoffCoefficient cannot be less than 1 on retry policy."
        );
        assert_eq!(
            refused(RetryPolicy { initial_interval: seconds(10), maximum_interval: seconds(1), ..base.clone() }),
            "MaximumInterval cannot be less than InitialInterval on retry policy."
        );
        assert_eq!(
            refused(with(|policy| policy.non_retryable_error_types = vec!["TemporalTimeout:Foo".to_string()])),
            "Invalid timeout type value: Foo."
        );
        assert_eq!(
            refused(RetryPolicy { initial_interval: seconds(-1), ..base.clone() }),
            "invalid InitialInterval set on retry policy: negative duration"
        );
        assert_eq!(super::check(&RetryPolicy { maximum_attempts: 1, initial_interval: seconds(-1), ..base }), Ok(()));
    }

    /// Check an attempt that fails at 0 s and expires in an hour.
    #[track_caller]
    fn check(rules: &str, number: i32, failure: &Failure, expected: &str) {
        let policy = policy(rules);
        let expiration = Some(Timestamp::from_millis(3_600_000));
        let attempt = Attempt { policy: Some(&policy), number, failure, now: Timestamp::ZERO, expiration };
        let outcome = match attempt.decide() {
            Decision::Retry(delay) => format!("{}s", delay.as_secs()),
            Decision::GiveUp(state) => format!("{state:?}"),
        };
        assert_eq!(outcome, expected);
    }

    /// The default policy with `max=` attempts and `no=` a failure type that is not retried.
    fn policy(rules: &str) -> RetryPolicy {
        let mut policy = RetryPolicy::default();
        for rule in rules.split_whitespace() {
            match rule.split_once('=').unwrap() {
                ("max", attempts) => policy.maximum_attempts = attempts.parse().unwrap(),
                (_, listed) => policy.non_retryable_error_types.push(listed.to_string()),
            }
        }
        fill_in(&mut policy, &RetryDefaults::default());
        policy
    }

    fn app(kind: &str) -> Failure {
        application(ApplicationFailureInfo { r#type: kind.to_string(), ..Default::default() })
    }

    fn with_retry_delay(delay: Option<u64>, non_retryable: bool) -> Failure {
        let next_retry_delay = delay.map(|seconds| proto_duration(Duration::from_secs(seconds)));
        application(ApplicationFailureInfo { next_retry_delay, non_retryable, ..Default::default() })
    }

    fn application(info: ApplicationFailureInfo) -> Failure {
        Failure { failure_info: Some(FailureInfo::ApplicationFailureInfo(info)), ..Failure::default() }
    }
}
