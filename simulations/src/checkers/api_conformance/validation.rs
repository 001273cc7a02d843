//! Validation rules for values, in whichever request or command they appear.

use std::collections::BTreeMap;

use proto::temporal::api::{
    common::v1::{ActivityType, RetryPolicy, SearchAttributes},
    taskqueue::v1::TaskQueue,
};

use crate::{
    checkers::{cron::Cron, defaults::duration_or_zero},
    program::SEARCH_ATTRIBUTE,
};

pub(super) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && is_short(name)
}

pub(super) fn is_short(name: &str) -> bool {
    name.len() <= 1_000
}

/// An empty queue name means the workflow's own queue.
pub(super) fn is_valid_queue(queue: Option<&TaskQueue>) -> bool {
    queue.is_none_or(|queue| is_short(&queue.name) && !queue.name.starts_with("/_sys/"))
}

pub(super) fn are_valid_durations(times: &[Option<prost_types::Duration>]) -> bool {
    times.iter().flatten().all(|time| 0 <= time.seconds && (0..1_000_000_000).contains(&time.nanos))
}

pub(super) fn is_valid_cron(text: &str) -> bool {
    text.is_empty() || Cron::parse(text).is_some()
}

/// If a policy allows only one attempt, its other fields are ignored.
pub(super) fn is_valid_retry_policy(policy: Option<&RetryPolicy>) -> bool {
    let Some(policy) = policy.filter(|policy| policy.maximum_attempts != 1) else { return true };
    let (first, max_interval) = (duration_or_zero(policy.initial_interval), duration_or_zero(policy.maximum_interval));
    let mut timeouts = policy.non_retryable_error_types.iter().filter_map(|kind| kind.strip_prefix("TemporalTimeout:"));
    are_valid_durations(&[policy.initial_interval, policy.maximum_interval])
        && (policy.backoff_coefficient == 0.0 || 1.0 <= policy.backoff_coefficient)
        && (max_interval.is_zero() || first <= max_interval)
        && 0 <= policy.maximum_attempts
        && timeouts.all(|kind| matches!(kind, "StartToClose" | "ScheduleToStart" | "ScheduleToClose" | "Heartbeat"))
}

/// Whether search attributes are valid in every namespace. The model cannot judge other attributes.
pub(super) fn are_always_valid(attributes: Option<&SearchAttributes>) -> bool {
    attributes
        .iter()
        .flat_map(|all| &all.indexed_fields)
        .all(|(name, value)| name == SEARCH_ATTRIBUTE && value.data.len() < 100)
}

/// `times`: the schedule-to-close, start-to-close, schedule-to-start and heartbeat timeouts.
pub(super) fn is_valid_activity(
    id: &str,
    kind: Option<&ActivityType>,
    queue: Option<&TaskQueue>,
    times: [Option<prost_types::Duration>; 4],
) -> bool {
    is_valid_name(id)
        && kind.is_some_and(|kind| is_valid_name(&kind.name))
        && queue.is_some_and(|queue| !queue.name.is_empty())
        && is_valid_queue(queue)
        && are_valid_durations(&times)
        && !(duration_or_zero(times[0]) + duration_or_zero(times[1])).is_zero()
}

pub(super) fn is_valid_operation(
    names: [&str; 2],
    times: [Option<prost_types::Duration>; 3],
    header: &BTreeMap<String, String>,
) -> bool {
    let is_reserved = |name: &str| {
        ["request-timeout", "caller-name", "caller-type", "call-initiation"].contains(&name)
            || name.starts_with("xdc-redirection")
    };
    names.into_iter().all(is_short)
        && are_valid_durations(&times)
        && !header.keys().any(|name| is_reserved(&name.to_lowercase()))
        && header.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() <= 8_192
}
