//! The conflict report: what the losing branches and runs contained.

pub mod caveats;
pub mod effects;
pub mod fields;

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use proto::meridian::divergence::{v1 as wire, v1::Fate as EventOutcome};
use serde::Serialize;

use self::effects::{Effect, LostRun, summary, word};
use crate::{
    divergence::fields::{branch, item, text},
    table::Table,
    text::{Text, plural},
};

/// A conflict that was not resolved, because one side had been removed.
#[derive(Debug, Serialize)]
pub struct ExpiredBranch {
    /// The workflow ID.
    pub workflow_id: Text,
    /// The run ID.
    pub run_id: Text,
    /// The peer's branch, as `3@1 7@12`.
    remote: String,
    /// The run's branch in this cluster.
    local: String,
    /// The last event common to both.
    pub(crate) kept_up_to: Option<String>,
    /// The file to which `--save` writes the events that this cluster has dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history_file: Option<String>,
    /// Whether those events are signals that a lost store had buffered, and that found the workflow closed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    discarded_signals: bool,
}

fn has_buffered_signals(expired: &wire::ExpiredBranch) -> bool {
    expired.first_event_id == 0 && !expired.history_json.is_empty()
}

/// The name of the file for the salvaged events, if there are any.
pub fn history_file(expired: &wire::ExpiredBranch) -> Option<String> {
    let run = replicator_types::ids::RunId::parse(&expired.run_id).ok().filter(|_| !expired.history_json.is_empty())?;
    if has_buffered_signals(expired) {
        // A run may have several such records.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&expired.history_json);
        return Some(format!("{run}-signals-{hash:016x}.json"));
    }
    Some(format!("{run}-{}-{}.json", expired.remote.last()?.version, expired.first_event_id))
}

impl From<wire::ExpiredBranch> for ExpiredBranch {
    fn from(expired: wire::ExpiredBranch) -> Self {
        Self {
            history_file: history_file(&expired),
            discarded_signals: has_buffered_signals(&expired),
            workflow_id: expired.workflow_id.into(),
            run_id: expired.run_id.into(),
            remote: branch(&expired.remote),
            local: branch(&expired.local),
            kept_up_to: expired.kept_up_to.as_ref().map(item),
        }
    }
}

impl fmt::Display for ExpiredBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workflow_id, run_id, remote, local, .. } = self;
        if let Some(file) = &self.history_file {
            let cause = match self.discarded_signals {
                true => "signals from a backup have found the workflow closed",
                false => "another cluster had removed the run, so this one has dropped its events",
            };
            return write!(
                f,
                "Workflow {workflow_id}, run {run_id}: {cause}. `meridian replication report --save` writes them to {file}."
            );
        }
        write!(
            f,
            "Workflow {workflow_id}, run {run_id}: another cluster had [{remote}] and this one [{local}]. One was \
             removed before they met, so no input was reapplied."
        )
    }
}

/// What the conflicts of some runs cost, including events and effects that are not listed.
#[derive(Debug, Default, Serialize)]
pub struct Totals {
    /// Number of runs that have had conflicts.
    pub runs: usize,
    /// Number of runs that lost as a whole.
    lost_runs: usize,
    /// Number of those that were executed.
    executed_lost_runs: usize,
    /// Number of inputs that could not be reapplied.
    pub discarded_inputs: i64,
    pending_inputs: i64,
    /// Number of effects of each kind.
    pub(crate) effects: BTreeMap<String, i64>,
}

/// A run that has had conflicts.
#[derive(Debug, Serialize)]
pub struct Run {
    /// The workflow ID.
    pub workflow_id: Text,
    /// The run ID.
    pub run_id: Text,
    /// The current branch, as `3@1 7@12`.
    pub current: String,
    /// One conflict per losing branch.
    pub conflicts: Vec<Conflict>,
}

/// A losing branch and the outcome of its events.
#[derive(Debug, Serialize)]
pub struct Conflict {
    /// The last event common to both branches.
    pub kept_up_to: Option<String>,
    /// The failover version of the winning branch.
    pub winning_version: i64,
    /// The losing branch.
    pub lost: String,
    /// The winning run, if it is a different run.
    pub winning_run: Option<Text>,
    /// When the conflict was resolved.
    pub resolved: Option<String>,
    /// Number of events on the losing branch.
    pub events: i64,
    /// The size of the losing events.
    pub bytes: i64,
    /// Number of events reapplied to the winner.
    pub reapplied: i64,
    /// Number of events that the winner already had.
    pub known: i64,
    /// Number of discarded events.
    pub discarded: i64,
    /// Number of events pending reapplication.
    pub pending: i64,
    /// Number of inputs among the discarded events.
    pub discarded_inputs: i64,
    /// The first events of the losing branch, up to the server's limit.
    pub listed: Vec<Event>,
    /// Set if the whole run lost.
    pub lost_run: Option<LostRun>,
    /// What the losing events did outside the run, up to the server's limit.
    pub effects: Vec<Effect>,
    /// Number of effects of each kind, listed or not.
    pub effect_totals: BTreeMap<String, i64>,
}

/// An event on a losing branch.
#[derive(Debug, Serialize)]
pub struct Event {
    /// The event ID and version, as `3@1`.
    pub event: String,
    /// The event type.
    #[serde(rename = "type")]
    pub kind: String,
    bytes: i64,
    /// The outcome of the event.
    pub fate: &'static str,
    /// The reason for the outcome.
    pub reason: Text,
    into_run: Option<Text>,
    origin_run: Option<Text>,
    origin: Option<String>,
    /// `input`, `internal` or `effect`.
    class: Option<String>,
    /// Why an input was discarded.
    cause: Option<String>,
}

/// The maximum size of a response with a report.
pub const MAX_REPORT_BYTES: usize = 256 << 20;

impl Totals {
    /// Add up the conflicts of these runs.
    #[must_use]
    pub fn of(runs: &[Run]) -> Self {
        let mut totals = Self { runs: runs.iter().filter(|run| !run.conflicts.is_empty()).count(), ..Self::default() };
        for conflict in runs.iter().flat_map(|run| &run.conflicts) {
            totals.lost_runs += usize::from(conflict.winning_run.is_some());
            totals.executed_lost_runs += usize::from(conflict.lost_run.as_ref().is_some_and(|run| run.executed));
            totals.discarded_inputs += conflict.discarded_inputs;
            totals.pending_inputs += conflict.pending;
            for (kind, count) in &conflict.effect_totals {
                *totals.effects.entry(kind.clone()).or_default() += count;
            }
        }
        totals
    }

    /// The number of effects of each kind, as text.
    #[must_use]
    pub fn effects(&self) -> String {
        summary(&self.effects)
    }
}

impl Conflict {
    /// The number of effects of each kind, as text.
    #[must_use]
    pub fn effect_summary(&self) -> String {
        summary(&self.effect_totals)
    }

    /// Number of events that are counted but not listed.
    #[must_use]
    pub fn unlisted_events(&self) -> i64 {
        self.events.saturating_sub(i64::try_from(self.listed.len()).unwrap_or(i64::MAX)).max(0)
    }

    /// Number of effects that are counted but not listed.
    #[must_use]
    pub fn unlisted_effects(&self) -> i64 {
        let total: i64 = self.effect_totals.values().sum();
        total.saturating_sub(i64::try_from(self.effects.len()).unwrap_or(i64::MAX)).max(0)
    }
}

impl From<wire::RunDivergence> for Run {
    fn from(run: wire::RunDivergence) -> Self {
        Self {
            workflow_id: run.workflow_id.into(),
            run_id: run.run_id.into(),
            current: branch(&run.current),
            conflicts: run.conflicts.into_iter().map(Conflict::from).collect(),
        }
    }
}

impl From<wire::Conflict> for Conflict {
    fn from(conflict: wire::Conflict) -> Self {
        let total = |total: &wire::EffectTotal| (effects::kind(total.kind()), total.count);
        Self {
            discarded_inputs: conflict.discarded_inputs,
            lost_run: conflict.lost_run.map(LostRun::from),
            effect_totals: conflict.effect_totals.iter().map(total).collect(),
            effects: conflict.effects.into_iter().map(Effect::from).collect(),
            kept_up_to: conflict.kept_up_to.as_ref().map(item),
            winning_version: conflict.winning_version,
            lost: branch(&conflict.lost),
            winning_run: text(conflict.winning_run_id),
            resolved: conflict.resolved.map(|time| time.to_string()),
            events: conflict.event_count,
            bytes: conflict.bytes,
            reapplied: conflict.reapplied,
            known: conflict.known,
            discarded: conflict.discarded,
            pending: conflict.pending,
            listed: conflict.events.into_iter().map(Event::from).collect(),
        }
    }
}

impl From<wire::DivergedEvent> for Event {
    fn from(event: wire::DivergedEvent) -> Self {
        Self {
            fate: match event.fate() {
                EventOutcome::Reapplied => "reapplied",
                EventOutcome::Known => "known",
                EventOutcome::Discarded => "discarded",
                EventOutcome::Pending => "pending",
                EventOutcome::Unspecified => "unknown",
            },
            class: word(event.class().as_str_name(), "EVENT_CLASS_"),
            cause: word(event.cause().as_str_name(), "DISCARD_CAUSE_"),
            event: format!("{}@{}", event.event_id, event.version),
            kind: event.event_type.trim_start_matches("EVENT_TYPE_").to_owned(),
            bytes: event.bytes,
            reason: event.reason.into(),
            into_run: text(event.into_run_id),
            origin_run: text(event.origin_run_id),
            origin: event.origin.as_ref().map(item),
        }
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, lost_runs, executed_lost_runs, discarded_inputs, pending_inputs, .. } = self;
        writeln!(
            f,
            "Runs with conflicts: {runs}. Lost as a whole: {lost_runs}, of which executed: {executed_lost_runs}."
        )?;
        writeln!(f, "Inputs discarded: {discarded_inputs}. Inputs pending: {pending_inputs}.")?;
        writeln!(f, "Effects outside their runs: {}.", self.effects())
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lost, winning_version, events, bytes, reapplied, known, discarded, pending, .. } = self;
        write!(f, "[{lost}] lost to version {winning_version}")?;
        if let Some(run) = &self.winning_run {
            write!(f, " in run {run}")?;
        }
        match &self.kept_up_to {
            Some(kept) => writeln!(f, "; both branches are identical up to {kept}.")?,
            None => writeln!(f, ".")?,
        }
        if let Some(run) = &self.lost_run {
            writeln!(f, "{run}")?;
        }
        let inputs = match self.discarded_inputs {
            0 => String::new(),
            count => format!(" (inputs among them: {count})"),
        };
        writeln!(
            f,
            "{} of {bytes} bytes: {reapplied} reapplied, {known} known to the winner, {discarded} \
             discarded{inputs}, {pending} pending.\n",
            plural(*events, "event")
        )?;
        let mut table = Table::new(&["EVENT", "TYPE", "OUTCOME", "REASON"]);
        for event in &self.listed {
            table.row([event.event.clone(), event.kind.clone(), event.fate.to_owned(), event.explanation()]);
        }
        table.fmt(f)?;
        if self.unlisted_events() > 0 {
            writeln!(f, "Events that are counted but not listed: {}.", self.unlisted_events())?;
        }
        if self.effect_totals.is_empty() {
            return Ok(());
        }
        writeln!(f, "\nEffects outside the run: {}.\n", self.effect_summary())?;
        let mut table = Table::new(&["EVENT", "EFFECT", "STATE", "DETAILS"]);
        for effect in &self.effects {
            let details = format!("{}: {}", effect.subject(), effect.explanation);
            table.row([effect.event.clone(), effect.kind.clone(), effect.state.clone(), details]);
        }
        table.fmt(f)?;
        if self.unlisted_effects() > 0 {
            writeln!(f, "Effects that are counted but not listed: {}.", self.unlisted_effects())?;
        }
        Ok(())
    }
}

impl Event {
    fn explanation(&self) -> String {
        let mut why = self.reason.to_string();
        if let Some(run) = &self.into_run {
            why += &format!(" (run {run})");
        }
        if let (Some(run), Some(origin)) = (&self.origin_run, &self.origin) {
            why += &format!("; first written as {origin} of run {run}");
        }
        why
    }
}
