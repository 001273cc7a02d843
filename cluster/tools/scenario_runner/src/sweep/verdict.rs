//! Judges one run of a sweep.

use std::{fmt, time::Duration};

use scenario::Counter;
use serde::Serialize;

use super::points::Point;
use crate::{
    outcome::{Failure, FailureKind, Outcome},
    timeline::seconds,
};

/// One run of the command: at a point, or without a fault.
#[derive(Debug, Serialize)]
pub struct Trial {
    /// The point's description.
    pub point: String,
    /// What the run has shown.
    pub verdict: Verdict,
    /// Why the run has not passed.
    pub reasons: Vec<String>,
    pub(super) seconds: f64,
    pub(super) repeated_activities: Vec<String>,
    /// The activities that the run without a fault did not have.
    pub(super) additional_activities: Vec<String>,
    pub(super) lost_inputs: u64,
    /// Only a run that has not passed keeps its files.
    pub evidence: Option<Evidence>,
    #[serde(skip)]
    pub(super) at: Option<Point>,
}

/// What a run has shown.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The command has succeeded in spite of the fault, and all expectations are met.
    Passed,
    /// The command, an expectation or an invariant has failed.
    Failed,
    /// The failover did not happen as planned, or the run did not come to its end.
    Untested,
}

/// The files of a run.
#[derive(Debug, Serialize)]
pub struct Evidence {
    /// The scenario that reproduces the run.
    pub scenario: String,
    /// What the command has printed.
    pub output: String,
    /// The timeline, if the run has come to its end.
    pub timeline: Option<String>,
    /// The last lines of the output.
    #[serde(skip)]
    pub last_lines: String,
}

impl Trial {
    /// A run without an outcome.
    #[must_use]
    pub fn untested(point: Option<&Point>, reason: String, took: Duration) -> Self {
        Self {
            point: point.map_or("without a fault".into(), Point::to_string),
            verdict: Verdict::Untested,
            reasons: vec![reason],
            seconds: seconds(took),
            repeated_activities: Vec::new(),
            additional_activities: Vec::new(),
            lost_inputs: 0,
            evidence: None,
            at: point.cloned(),
        }
    }

    /// Judges an outcome. `baseline` is the outcome of the run without a fault.
    #[must_use]
    pub fn judge(point: Option<&Point>, outcome: &Outcome, baseline: &Outcome, took: Duration) -> Self {
        let count = |counter: Counter| outcome.counts.get(counter.key()).copied().unwrap_or_default();
        let mut reasons = Vec::from_iter(outcome.failures.iter().map(Failure::to_string));
        let has = |kind| outcome.failures.iter().any(|it| it.kind == kind);
        let verdict = if has(FailureKind::Invariant) {
            Verdict::Failed
        } else if has(FailureKind::NeverFired) && has(FailureKind::Command) {
            reasons.insert(0, "the command failed before the region was lost; if runs collide, use --jobs 1".into());
            Verdict::Untested
        } else if has(FailureKind::Command) || has(FailureKind::Expectation) {
            Verdict::Failed
        } else if !reasons.is_empty() {
            Verdict::Untested
        } else if point.is_some() && count(Counter::Failovers) == 0 {
            reasons.push("the region was lost, but no failover followed".into());
            Verdict::Untested
        } else {
            Verdict::Passed
        };
        let activities = || outcome.activity_types.iter();
        let repeated = activities().filter(|(_, it)| 0 < it.repeated.count);
        let additional = activities().filter(|(name, _)| !baseline.activity_types.contains_key(*name));
        Self {
            verdict,
            reasons,
            repeated_activities: repeated.map(|(name, _)| name.clone()).collect(),
            additional_activities: additional.map(|(name, _)| name.clone()).collect(),
            lost_inputs: count(Counter::Lost),
            ..Self::untested(point, String::new(), took)
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Passed => "passed",
            Self::Failed => "FAILED",
            Self::Untested => "untested",
        })
    }
}
