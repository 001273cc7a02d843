//! The outcomes of all runs of a scenario, and their distributions.

use serde::Serialize;

use crate::outcome::Outcome;

/// The result of a scenario. It prints as about ten lines.
#[derive(Debug, Serialize)]
pub struct Report {
    pub(super) name: String,
    pub(super) simulated: bool,
    /// Whether every run has passed.
    pub passed: bool,
    pub(super) rpo_seconds: Distribution,
    pub(super) rto_seconds: Distribution,
    worst_seed: u64,
    /// What has become of the worst seed's failure.
    pub shrunk: Option<Shrunk>,
    /// The file with a timeline, if one was written.
    pub timeline: Option<String>,
    #[serde(serialize_with = "super::page::without_pictures")]
    pub(super) runs: Vec<Outcome>,
}

/// A smaller scenario with the same failure.
#[derive(Debug, Serialize)]
pub struct Shrunk {
    /// Where it was written.
    pub file: String,
    /// How many steps it has.
    pub steps: usize,
    /// False if it is the whole scenario of the seed.
    pub is_smaller: bool,
}

/// Of the runs in which the value is known.
#[derive(Debug, Serialize)]
pub(super) struct Distribution {
    pub(super) min: Option<f64>,
    pub(super) median: Option<f64>,
    pub(super) p95: Option<f64>,
    pub(super) max: Option<f64>,
    /// The number of the others.
    pub(super) unknown: usize,
}

impl Report {
    /// The report on one or more runs.
    #[must_use]
    pub fn new(name: String, simulated: bool, mut runs: Vec<Outcome>) -> Self {
        runs.sort_by_key(|run| run.seed);
        let millis = |seconds: Option<f64>| seconds.map_or(u64::MAX, |it| (it * 1e3) as u64);
        let badness = |run: &&Outcome| {
            (
                run.failures.first().map(|it| std::cmp::Reverse(it.kind)),
                millis(run.rpo_seconds),
                millis(run.rto_seconds),
            )
        };
        Self {
            name,
            simulated,
            passed: runs.iter().all(|run| run.failures.is_empty()),
            rpo_seconds: Distribution::of(&runs, |run| run.rpo_seconds),
            rto_seconds: Distribution::of(&runs, |run| run.rto_seconds),
            worst_seed: runs.iter().rev().max_by_key(badness).map_or(0, |run| run.seed),
            shrunk: None,
            timeline: None,
            runs,
        }
    }

    /// The JSON document.
    #[must_use]
    pub fn json(&self) -> String {
        reports::text::json(&serde_json::to_string_pretty(self).expect("a report is plain data")) + "\n"
    }

    /// The run with the gravest failure, and among those the largest RPO, and then RTO.
    #[must_use]
    pub fn worst(&self) -> &Outcome {
        self.runs.iter().find(|run| run.seed == self.worst_seed).expect("a report has a run")
    }
}

impl Distribution {
    fn of(runs: &[Outcome], value: impl Fn(&Outcome) -> Option<f64>) -> Self {
        let mut values = Vec::from_iter(runs.iter().filter_map(value));
        values.sort_by(f64::total_cmp);
        let [min, median, p95, max] = [0, 50, 95, 100]
            .map(|percent| values.get((values.len() * percent).div_ceil(100).saturating_sub(1)).copied());
        Self { min, median, p95, max, unknown: runs.len() - values.len() }
    }
}
