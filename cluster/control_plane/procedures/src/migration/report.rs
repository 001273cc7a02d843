//! The report of a migration: what was found, and what each step did. The server keeps the steps.

use std::{fmt, time::Duration};

use os::Failed;
use proto::meridian::migration::{
    v1 as wire,
    v1::{GetMigrationRequest, RecordStepRequest},
};
use replicator_types::time::{Timestamp, duration, proto_duration};
use reports::{
    table::Table,
    text::{Text, plural},
    time::{format_duration, format_timestamp},
};
use serde::Serialize;
use tonic::Code;

use crate::migration::side::{Side, call};

/// What a migration has found and done.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// `None` if Temporal was not asked.
    pub temporal: Option<Temporal>,
    /// What must be done before anything can be copied.
    pub problems: Vec<Problem>,
    /// What the operator should know, although it blocks nothing.
    pub notes: Vec<Text>,
    /// One entry for each namespace.
    pub namespaces: Vec<NamespaceReport>,
}

/// The Temporal cluster.
#[derive(Debug, Serialize)]
pub struct Temporal {
    pub(crate) cluster: Text,
    pub(crate) version: Text,
    pub(crate) shards: i32,
}

/// Something that must be done before a migration.
#[derive(Debug, Serialize)]
pub struct Problem {
    pub(crate) text: Text,
    /// Lines of configuration that solve it.
    pub(crate) configuration: Vec<Text>,
}

/// The part of a report about one namespace.
#[derive(Debug, Serialize)]
pub struct NamespaceReport {
    /// The namespace.
    pub name: Text,
    /// What the check has counted in Temporal.
    pub size: Option<Size>,
    /// What cannot move, and holds the switch up.
    pub holdups: Vec<Text>,
    /// The steps so far.
    pub steps: Vec<Step>,
}

/// How much there is to copy.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Size {
    pub(crate) open_runs: i64,
    pub(crate) closed_runs: i64,
}

/// A step that was taken.
#[derive(Debug, Serialize)]
pub struct Step {
    name: Text,
    time: String,
    seconds: f64,
    /// Whether it has failed.
    pub failed: bool,
    /// What it has done, or why it has failed.
    pub outcome: Text,
}

impl From<wire::Step> for Step {
    fn from(step: wire::Step) -> Self {
        Self {
            name: step.name.into(),
            time: format_timestamp(step.time.map_or(Timestamp::ZERO, Timestamp::from)),
            seconds: duration(step.took.as_ref()).as_secs_f64(),
            failed: step.has_failed,
            outcome: step.outcome.into(),
        }
    }
}

/// Runs a step, and adds it to the namespace's report in the server. Returns the step as it was recorded.
pub async fn recorded(
    meridian: &Side,
    namespace: &str,
    name: &str,
    work: impl Future<Output = Result<String, Failed>>,
) -> Step {
    let (time, started) = (os::wall_clock(), tokio::time::Instant::now());
    let outcome = work.await;
    let step = wire::Step {
        name: name.into(),
        time: Some(time.into()),
        took: Some(proto_duration(started.elapsed())),
        has_failed: outcome.is_err(),
        outcome: outcome.unwrap_or_else(|failed| failed.0),
    };
    let request = RecordStepRequest { namespace: namespace.into(), step: Some(step.clone()) };
    // A step may fail before the namespace exists there.
    if let Err(status) = call!(meridian, migrations.record_step(request))
        && status.code() != Code::NotFound
    {
        meridian.operator.note(&meridian.failed("add the step to the report")(status).0);
    }
    step.into()
}

/// What the server has kept of a namespace's migration.
pub async fn stored(meridian: &Side, namespace: &str) -> Result<wire::Migration, Failed> {
    let stored = call!(meridian, migrations.get_migration(GetMigrationRequest { namespace: namespace.into() }));
    stored.map_err(meridian.failed(&format!("read the migration of namespace {namespace}")))
}

impl NamespaceReport {
    /// A report without steps.
    pub fn new(name: &str) -> Self {
        Self { name: name.into(), size: None, holdups: Vec::new(), steps: Vec::new() }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Temporal { cluster, version, shards }) = &self.temporal {
            writeln!(f, "Cluster {cluster} is Temporal {version}, with {}.", plural(*shards, "shard"))?;
        }
        for Problem { text, configuration } in &self.problems {
            writeln!(f, "\nProblem: {text}.")?;
            configuration.iter().try_for_each(|line| writeln!(f, "    {line}"))?;
        }
        self.notes.iter().try_for_each(|note| writeln!(f, "\nNote: {note}."))?;
        self.namespaces.iter().try_for_each(|namespace| write!(f, "\n{namespace}"))
    }
}

impl fmt::Display for NamespaceReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Namespace {}", self.name)?;
        match self.size {
            Some(Size { open_runs, closed_runs }) => writeln!(f, ": {open_runs} open and {closed_runs} closed runs.")?,
            None => writeln!(f, ":")?,
        }
        self.holdups.iter().try_for_each(|holdup| writeln!(f, "Cannot move yet: {holdup}."))?;
        if self.steps.is_empty() {
            return Ok(());
        }
        let mut table = Table::new(&["STEP", "STARTED", "TOOK", "OUTCOME"]);
        for Step { name, time, seconds, failed, outcome } in &self.steps {
            let took = format_duration(Duration::try_from_secs_f64(*seconds).unwrap_or_default());
            table.row([name.cell(), time.clone(), took, format!("{}{outcome}", if *failed { "FAILED: " } else { "" })]);
        }
        table.fmt(f)
    }
}
