//! What one run of a scenario has found. This is also its JSON.

use std::{collections::BTreeMap, fmt};

use scenario::Counter;
use serde::{Deserialize, Serialize};

use crate::{
    events::FirstEvent,
    timeline::{Entry, Kind},
};

/// The outcome of one run. What could not be measured is absent, never zero.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// Empty if the run has passed.
    pub failures: Vec<Failure>,
    pub(crate) rpo_seconds: Option<f64>,
    pub(crate) missing_after_failover: u64,
    pub(crate) rto_seconds: Option<f64>,
    /// Calls of the load that still waited at the end.
    pub(crate) unanswered: u64,
    pub(crate) converged_seconds: Option<f64>,
    /// Why the advice has not put the deployment in order, if that was expected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disorder: Option<String>,
    pub(crate) active: BTreeMap<String, String>,
    /// The namespaces of which the application has used no workflow. Their counts prove nothing.
    pub(crate) namespaces_without_load: Vec<String>,
    /// By the keys of `expect`.
    pub(crate) counts: BTreeMap<String, u64>,
    /// Why the active clusters could not be read at the end.
    pub(crate) unreadable: Option<String>,
    pub(crate) workflow_types: BTreeMap<String, WorkflowType>,
    pub(crate) activity_types: BTreeMap<String, ActivityType>,
    pub(crate) acknowledged_per_second: Vec<u64>,
    pub(crate) timeline: Vec<Entry>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pictures: Vec<crate::timeline::Picture>,
    /// The faults that the seed has drawn for `anyFault`, as steps.
    pub(crate) drawn_faults: Vec<String>,
    /// What the application has done that a step can wait for.
    pub(crate) first_events: Vec<FirstEvent>,
    /// What was exercised, and how often.
    pub coverage: BTreeMap<String, u64>,
    /// The checks that were skipped or excused, and how often.
    pub exemptions: BTreeMap<String, u64>,
    /// In a simulation: a hash of all bytes on the network, with their times.
    pub trace: Option<String>,
    /// The clusters that have every namespace at the end.
    #[serde(skip)]
    pub full_replicas: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct WorkflowType {
    pub(crate) workflows: u64,
    pub(crate) longest_pause_seconds: f64,
    pub(crate) counts: BTreeMap<String, Count>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct ActivityType {
    pub(crate) executions: u64,
    pub(crate) repeated: Count,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Count {
    pub(crate) count: u64,
    /// The first few workflow IDs.
    pub(crate) examples: Vec<String>,
}

/// A reason why a run has failed.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Failure {
    /// What has failed.
    pub kind: FailureKind,
    /// The invariant, step, expectation or command.
    pub subject: String,
    /// Its line in the file.
    pub line: Option<u32>,
    /// What happened.
    pub found: String,
}

/// What can fail. A failure of an earlier kind may cause those of later ones.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The run could not be carried out to its end.
    Aborted,
    /// Meridian has a bug.
    Invariant,
    /// A step did not have the expected outcome.
    Step,
    /// A step's time or condition never came.
    NeverFired,
    /// A key of `expect`.
    Expectation,
    /// The user's command.
    Command,
}

impl Outcome {
    /// Whether the run has come to its end with clusters that agree, and with no workflow that could go on.
    #[must_use]
    pub fn is_quiescent(&self) -> bool {
        self.failures.iter().all(|it| FailureKind::Invariant < it.kind)
    }

    /// Whether this run has each cause of lost or repeated work that `original` has: a failover, acknowledged writes that the
    /// new active cluster lacks, and a conflict. One expectation can fail for any of these causes, or for none of them.
    #[must_use]
    pub fn has_causes_of(&self, original: &Self) -> bool {
        let causes = |it: &Self| {
            let has = |counter: Counter| it.counts.get(counter.key()).is_some_and(|count| 0 < *count);
            [has(Counter::Failovers), 0 < it.missing_after_failover, has(Counter::Conflicts)]
        };
        causes(self).into_iter().zip(causes(original)).all(|(is_here, is_needed)| is_here || !is_needed)
    }

    /// What happened, with the seconds since the scenario began.
    pub fn log(&self) -> impl Iterator<Item = (f64, String)> {
        self.timeline.iter().map(|entry| match entry.kind {
            Kind::Fault | Kind::Step => (entry.seconds, format!("{{{}}}", entry.text)),
            Kind::Repair => (entry.seconds, format!("{{{}}} ends", entry.text)),
            Kind::Active => (entry.seconds, format!("{} is active in {}", entry.text, entry.members.join(" and "))),
            Kind::Note => (entry.seconds, entry.text.clone()),
        })
    }

    /// For the end of a failure's message: the faults that were drawn, if any.
    pub(crate) fn drawn_note(&self) -> String {
        match self.drawn_faults.join(", ") {
            faults if faults.is_empty() => faults,
            faults => format!("; anyFault drew {faults}"),
        }
    }

    /// The outcome of a run that has measured nothing.
    #[must_use]
    pub fn of_failure(seed: u64, failure: Failure) -> Self {
        Self { seed, failures: vec![failure], ..Self::default() }
    }
}

impl Count {
    pub(crate) fn add(&mut self, count: u64, workflow: &str) {
        self.count += count;
        self.examples.extend((0 < count && self.examples.len() < MAX_EXAMPLES).then(|| workflow.into()));
    }
}

impl Failure {
    /// A violated invariant.
    pub fn invariant(invariant: &str, found: impl Into<String>) -> Self {
        Self { kind: FailureKind::Invariant, subject: invariant.into(), line: None, found: found.into() }
    }

    /// A run that could not be carried out to its end.
    pub fn aborted(reason: impl Into<String>) -> Self {
        Self { kind: FailureKind::Aborted, ..Self::invariant("the run", reason) }
    }

    /// How the text of a command's failure begins if the command has not run at all.
    pub const NOT_STARTED: &str = "cannot be started";

    /// Whether the same thing has failed, in this scenario or in a shrunk one.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        let is_unknown = |it: &Self| it.found.starts_with(UNKNOWN);
        (self.kind, &self.subject, is_unknown(self)) == (other.kind, &other.subject, is_unknown(other))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, subject, line, found } = self;
        line.iter().try_for_each(|line| write!(f, "line {line}: "))?;
        match kind {
            FailureKind::Aborted => write!(f, "{subject} was aborted: {found}"),
            FailureKind::Invariant => write!(f, "Meridian violated the invariant \"{subject}\": {found}"),
            FailureKind::Step => write!(f, "{{{subject}}} {found}"),
            FailureKind::NeverFired => write!(f, "{{{subject}}} never fired: {found}"),
            FailureKind::Expectation => write!(f, "expected {{{subject}}}, but it is {found}"),
            FailureKind::Command => write!(f, "`{subject}` {found}"),
        }
    }
}

/// How the text of a value begins that could not be measured.
pub(crate) const UNKNOWN: &str = "unknown";
const MAX_EXAMPLES: usize = 3;
