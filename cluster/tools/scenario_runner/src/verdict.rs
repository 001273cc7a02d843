//! Compares an outcome with the expectations. What is unknown meets none.

use std::time::Duration;

use reports::time::format_duration;
use scenario::{Check, Counter, Expectation};

use crate::outcome::{Count, Failure, FailureKind, Outcome, UNKNOWN};

/// The failure of an expectation, unless it is met.
pub(crate) fn judge(Expectation { line, check }: &Expectation, outcome: &Outcome) -> Option<Failure> {
    let unknown = |otherwise| format!("{UNKNOWN}: {}", outcome.unreadable.as_deref().unwrap_or(otherwise));
    let exceeds = |seconds: Option<f64>, limit: Duration, absent: String| match seconds {
        Some(seconds) => (limit.as_secs_f64() < seconds).then(|| format_seconds(seconds)),
        None => Some(absent),
    };
    let found = match check {
        Check::Count(counter, range) => match outcome.counts.get(counter.key()) {
            Some(count) => (!range.contains(count)).then(|| format!("{count}{}", examples(*counter, outcome))),
            None => Some(unknown("it was not measured")),
        },
        Check::Rpo(limit) => exceeds(outcome.rpo_seconds, *limit, unknown("a new active cluster could not be read")),
        Check::Rto(limit) => exceeds(
            outcome.rto_seconds,
            *limit,
            format!("{UNKNOWN}: {} calls still waited at the end", outcome.unanswered),
        ),
        Check::Converged(limit) => exceeds(outcome.converged_seconds, limit.unwrap_or(Duration::MAX), "false".into()),
        Check::InOrder => outcome.disorder.clone().map(|why| format!("false: {why}")),
        // The testbed reports what is untrue as a violated invariant.
        Check::Truthful => None,
        Check::Active(expected) => {
            expected.iter().find_map(|(namespace, cluster)| match outcome.active.get(namespace) {
                Some(active) => (active != cluster).then(|| format!("{active} for {namespace}")),
                None => Some(unknown("it was not measured")),
            })
        }
    };
    Some(Failure { kind: FailureKind::Expectation, subject: check.to_string(), line: Some(*line), found: found? })
}

/// For example: ` (activity charge in order-7)`.
fn examples(counter: Counter, outcome: &Outcome) -> String {
    let ids = |count: &Count| (0 < count.count).then(|| count.examples.join(", "));
    let all: Vec<_> = match counter {
        Counter::RepeatedActivities => outcome
            .activity_types
            .iter()
            .filter_map(|(name, it)| Some(format!("activity {name} in {}", ids(&it.repeated)?)))
            .collect(),
        _ => outcome
            .workflow_types
            .values()
            .filter_map(|it| Some(format!("in {}", ids(it.counts.get(counter.key())?)?)))
            .collect(),
    };
    if all.is_empty() { String::new() } else { format!(" ({})", all.join("; ")) }
}

pub(crate) fn format_seconds(seconds: f64) -> String {
    format_duration(Duration::from_millis((seconds * 1e3).round() as u64))
}
