//! What must be true at the end of a scenario.

use std::{fmt, ops::RangeInclusive, time::Duration};

use crate::{
    deployment::Deployment,
    fields::{Fields, choose, duration},
    notation::{text, time},
};

/// One key of `expect`.
#[derive(Clone, Debug, PartialEq)]
pub struct Expectation {
    /// Its line in the file.
    pub line: u32,
    /// What it asks for.
    pub check: Check,
}

/// What an expectation asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Check {
    /// A count is in this range.
    Count(Counter, RangeInclusive<u64>),
    /// The RPO is at most this.
    Rpo(Duration),
    /// The RTO is at most this.
    Rto(Duration),
    /// Each of these namespaces is active in its cluster.
    Active(Vec<(String, String)>),
    /// The clusters agree once all faults are repaired; optionally within this time.
    Converged(Option<Duration>),
    /// Once all faults are repaired, the advice of `status` leads to a deployment that is served and protected.
    InOrder,
    /// What the clusters report agrees with their databases, and with what happens when a region is lost.
    Truthful,
}

/// What is counted. An *input* is a start, a signal or an update.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Counter {
    /// Acknowledged inputs that the surviving histories lack.
    Lost,
    /// Inputs that a surviving history has more than once.
    Doubled,
    /// Inputs of losing branches that were reapplied.
    Reapplied,
    /// Inputs of losing branches that were discarded.
    Discarded,
    /// Executions of an activity that a worker had already got, and had not failed.
    RepeatedActivities,
    /// Losing branches.
    Conflicts,
    /// Runs that lost as a whole.
    Zombies,
    /// Workflows with a task that failed as nondeterministic.
    Nondeterminism,
    /// Workflows that are still open.
    Open,
    /// Changes of an active cluster.
    Failovers,
}

impl Counter {
    /// All of them.
    pub const ALL: [Self; 10] = [
        Self::Lost,
        Self::Doubled,
        Self::Reapplied,
        Self::Discarded,
        Self::RepeatedActivities,
        Self::Conflicts,
        Self::Zombies,
        Self::Nondeterminism,
        Self::Open,
        Self::Failovers,
    ];

    /// Its key in the file.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Lost => "lost",
            Self::Doubled => "doubled",
            Self::Reapplied => "reapplied",
            Self::Discarded => "discarded",
            Self::RepeatedActivities => "repeatedActivities",
            Self::Conflicts => "conflicts",
            Self::Zombies => "zombies",
            Self::Nondeterminism => "nondeterminism",
            Self::Open => "open",
            Self::Failovers => "failovers",
        }
    }
}

impl Expectation {
    pub(crate) fn read_all(fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Vec<Self> {
        let mut checks =
            Vec::from_iter(Counter::ALL.map(|it| Some(Check::Count(it, fields.parsed(it.key(), counts)?))));
        let converged =
            |text: &str| (text != "true").then(|| duration(text)).transpose().map_err(|it| format!("true or {it}"));
        checks.extend([
            fields.duration("rpo").map(Check::Rpo),
            fields.duration("rto").map(Check::Rto),
            read_active(fields, deployment).map(Check::Active),
            fields.parsed("converged", converged).map(Check::Converged),
            fields.flag("inOrder").then_some(Check::InOrder),
            fields.flag("truthful").then_some(Check::Truthful),
        ]);
        checks.into_iter().flatten().map(|check| Self { line: fields.line(check.key()), check }).collect()
    }
}

fn read_active(fields: &mut Fields<'_, '_>, deployment: &Deployment) -> Option<Vec<(String, String)>> {
    if fields.is_scalar("active") {
        let cluster = deployment.cluster(fields, "active")?;
        return Some(deployment.namespace_names().map(|name| (name.into(), cluster.clone())).collect());
    }
    Some(fields.entries("active", |map, name| {
        let namespace = choose(name, deployment.namespace_names())
            .map_err(|advice| map.problem(name, format!("is not a namespace; {advice}")));
        namespace.ok().zip(deployment.cluster(map, name))
    }))
}

fn counts(text: &str) -> Result<RangeInclusive<u64>, String> {
    let (least, most) = text.split_once("..").unwrap_or((text, text));
    let most = if most.is_empty() { Ok(u64::MAX) } else { most.parse() };
    let range = least.parse().ok().zip(most.ok()).map(|(least, most)| least..=most);
    range
        .filter(|it| !it.is_empty())
        .ok_or_else(|| "a count or a range is required: 0, 0..5, or 1.. for at least one".into())
}

impl Check {
    /// Its key in the file.
    #[must_use]
    pub fn key(&self) -> &'static str {
        match self {
            Self::Count(counter, _) => counter.key(),
            Self::Rpo(_) => "rpo",
            Self::Rto(_) => "rto",
            Self::Active(_) => "active",
            Self::Converged(_) => "converged",
            Self::InOrder => "inOrder",
            Self::Truthful => "truthful",
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = match self {
            Self::Count(_, range) => match range.clone().into_inner() {
                (least, most) if least == most => least.to_string(),
                (least, u64::MAX) => format!("{least}.."),
                (least, most) => format!("{least}..{most}"),
            },
            Self::Rpo(limit) | Self::Rto(limit) | Self::Converged(Some(limit)) => time(*limit),
            Self::Converged(None) | Self::InOrder | Self::Truthful => "true".into(),
            Self::Active(all) => {
                let entries = Vec::from_iter(
                    all.iter().map(|(namespace, cluster)| format!("{}: {}", text(namespace), text(cluster))),
                );
                format!("{{{}}}", entries.join(", "))
            }
        };
        write!(f, "{}: {value}", self.key())
    }
}
