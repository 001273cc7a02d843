//! The defaults that a cluster applies to unset fields, and the caps that it enforces.

use std::time::Duration;

use proto::temporal::api::common::v1::{Priority, RetryPolicy};
use replicator::time::{duration, proto_duration};

/// An unset duration is zero.
pub(super) fn duration_or_zero(time: Option<prost_types::Duration>) -> Duration {
    duration(time.as_ref())
}

/// The shorter of two timeouts. Zero means no timeout.
pub(super) fn capped(own: Duration, outer: Duration) -> Duration {
    [own, outer].into_iter().filter(|time| !time.is_zero()).min().unwrap_or_default()
}

/// The execution, run and workflow task timeouts, each capped by the preceding one.
pub(super) fn timeouts(requested: [Option<prost_types::Duration>; 3]) -> [Duration; 3] {
    let [chain, run, task] = requested.map(duration_or_zero);
    let task = if task.is_zero() { Duration::from_secs(10) } else { task.min(Duration::from_secs(120)) };
    [chain, capped(run, chain), capped(task, capped(run, chain))]
}

/// A retry policy with its defaults applied.
pub(super) fn policy(requested: &RetryPolicy) -> RetryPolicy {
    let or = |time, usual| Some(duration_or_zero(time)).filter(|time| !time.is_zero()).unwrap_or(usual);
    let first = or(requested.initial_interval, Duration::from_secs(1));
    RetryPolicy {
        initial_interval: Some(proto_duration(first)),
        maximum_interval: Some(proto_duration(or(requested.maximum_interval, first * 100))),
        backoff_coefficient: if requested.backoff_coefficient == 0.0 { 2.0 } else { requested.backoff_coefficient },
        ..requested.clone()
    }
}

/// An activity or a child inherits the unset fields of its priority from its workflow.
#[must_use]
pub fn priority(own: Option<&Priority>, workflow: Option<&Priority>) -> Priority {
    let mut all = workflow.cloned().unwrap_or_default();
    // Protobuf encoding omits unset fields.
    let own = own.map(prost::Message::encode_to_vec).unwrap_or_default();
    prost::Message::merge(&mut all, &*own).map_or_else(|_| Priority::default(), |()| all)
}

/// A priority after a masked update.
pub(super) fn masked(old: Option<&Priority>, given: Option<&Priority>, paths: &[String]) -> Priority {
    let (mut new, given) = (old.cloned().unwrap_or_default(), given.cloned().unwrap_or_default());
    for path in paths {
        match path.as_str() {
            "priority" => new = given.clone(),
            "priority.priority_key" => new.priority_key = given.priority_key,
            "priority.fairness_key" => new.fairness_key.clone_from(&given.fairness_key),
            "priority.fairness_weight" => new.fairness_weight = given.fairness_weight,
            _ => {}
        }
    }
    new
}

/// The field mask paths that refer to a priority.
pub(super) const PRIORITY_PATHS: [&str; 4] =
    ["priority", "priority.priority_key", "priority.fairness_key", "priority.fairness_weight"];
