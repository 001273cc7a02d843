//! `meridian workflow divergence` and `meridian replication report`: the outcome of events on losing branches, and what
//! they did outside their runs.

mod caveats;
mod effects;

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    path::{Path, PathBuf},
};

use proto::meridian::divergence::v1::{
    self as wire, DescribeDivergenceRequest, Fate, ListDivergencesRequest,
    divergence_service_client::DivergenceServiceClient,
};
use serde::Serialize;

use self::effects::{summary, word};
pub use self::{
    caveats::Caveat,
    effects::{Effect, LostRun},
};
use super::{
    CommandResult, Failed, Output,
    connection::{Address, Connection},
    run_options::RunOptions,
    table::Table,
    text::Text,
};

/// Show which events of a run were kept, reapplied to the winning branch, or discarded, as seen by the queried cluster.
#[derive(Debug, clap::Args)]
pub struct WorkflowDivergence {
    #[command(flatten)]
    target: RunOptions,
    #[command(flatten)]
    address: Address,
}

/// List every run in a namespace whose history diverged between two clusters, and how each conflict was resolved.
#[derive(Debug, clap::Args)]
pub struct Report {
    /// Namespace to report on.
    namespace: String,
    /// Show only branches that lost to this failover version.
    #[arg(long, value_name = "VERSION")]
    won_by: Option<i64>,
    /// Save the histories that could not be merged to this folder, as files for `meridian import --file`.
    #[arg(long, value_name = "FOLDER")]
    save: Option<PathBuf>,
    #[command(flatten)]
    address: Address,
}

/// Runs that diverged.
#[derive(Debug, Serialize)]
pub(crate) struct Divergences {
    runs: Vec<Run>,
    expired_branches: Vec<ExpiredBranch>,
    caveats: Vec<Caveat>,
    totals: Totals,
}

/// A conflict that was not resolved, because one side had been removed.
#[derive(Debug, Serialize)]
pub struct ExpiredBranch {
    workflow_id: Text,
    run_id: Text,
    /// The peer's branch, as `3@1 7@12`.
    remote: String,
    /// The run's branch in this cluster.
    local: String,
    /// The last event common to both.
    kept_up_to: Option<String>,
    /// The file to which `--save` writes the events that this cluster has dropped.
    #[serde(skip_serializing_if = "Option::is_none")]
    history_file: Option<String>,
    /// Whether those events are signals that a lost store had buffered, and that found the workflow closed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    discarded_signals: bool,
}

fn has_buffered_signals(expired: &wire::ExpiredBranch) -> bool {
    expired.first_event_id == 0 && !expired.history_json.is_empty()
}

fn history_file(expired: &wire::ExpiredBranch) -> Option<String> {
    let run = replicator_types::ids::RunId::parse(&expired.run_id).ok().filter(|_| !expired.history_json.is_empty())?;
    if has_buffered_signals(expired) {
        // A run may have several such records.
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&expired.history_json);
        return Some(format!("{run}-signals-{hash:016x}.json"));
    }
    Some(format!("{run}-{}-{}.json", expired.remote.last()?.version, expired.first_event_id))
}

fn save_history(folder: &Path, expired: &wire::ExpiredBranch) -> Result<(), Failed> {
    let Some(name) = history_file(expired) else { return Ok(()) };
    let (path, partial) = (folder.join(&name), folder.join(format!(".{name}")));
    let saved = std::fs::create_dir_all(folder)
        .and_then(|()| std::fs::write(&partial, &expired.history_json))
        .and_then(|()| std::fs::rename(&partial, &path));
    saved.map_err(|cause| Failed(format!("--save: cannot write {}: {cause}", path.display())))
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
    runs: usize,
    /// Number of runs that lost as a whole.
    lost_runs: usize,
    /// Number of those that were executed.
    executed_lost_runs: usize,
    discarded_inputs: i64,
    pending_inputs: i64,
    /// Number of effects of each kind.
    effects: BTreeMap<String, i64>,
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
    lost: String,
    /// The winning run, if it is a different run.
    pub winning_run: Option<Text>,
    resolved: Option<String>,
    /// Number of events on the losing branch.
    pub events: i64,
    bytes: i64,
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
    effect_totals: BTreeMap<String, i64>,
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

impl WorkflowDivergence {
    /// Print the conflicts of the run.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let mut client = client(self.address.connect().await?);
        let request = DescribeDivergenceRequest {
            namespace: self.target.namespace.clone(),
            workflow_id: self.target.workflow_id.clone(),
            run_id: self.target.run_id.clone().unwrap_or_default(),
        };
        let response = client.describe_divergence(request).await;
        let response = response.map_err(|status| self.address.failed("show the divergence", &status))?.into_inner();
        Divergences::new(response.run.into_iter().map(Run::from).collect()).write(output)
    }
}

impl Report {
    /// Print the conflict report of the namespace.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let mut client = client(self.address.connect().await?);
        let mut request = ListDivergencesRequest {
            namespace: self.namespace.clone(),
            winning_version: self.won_by.unwrap_or_default(),
            ..Default::default()
        };
        let (mut runs, mut expired_branches) = (Vec::new(), Vec::new());
        let caveats = loop {
            let page = client.list_divergences(request.clone()).await;
            let page = page.map_err(|status| self.address.failed("list the conflicts", &status))?.into_inner();
            runs.extend(page.runs.into_iter().map(Run::from));
            if let Some(folder) = &self.save {
                page.expired_branches.iter().try_for_each(|expired| save_history(folder, expired))?;
            }
            expired_branches.extend(page.expired_branches.into_iter().map(ExpiredBranch::from));
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                break page.caveats.into_iter().map(Caveat::from).collect();
            }
        };
        Divergences { expired_branches, caveats, ..Divergences::new(runs) }.write(output)
    }
}

/// A client that accepts the report of a run with many conflicts, which can exceed gRPC's default limit.
pub(crate) fn client(channel: Connection) -> DivergenceServiceClient<Connection> {
    DivergenceServiceClient::new(channel).max_decoding_message_size(MAX_REPORT_BYTES)
}

/// The maximum size of a response with a report.
pub const MAX_REPORT_BYTES: usize = 256 << 20;

impl Divergences {
    fn new(runs: Vec<Run>) -> Self {
        Self { totals: Totals::of(&runs), runs, expired_branches: Vec::new(), caveats: Vec::new() }
    }
}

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
                Fate::Reapplied => "reapplied",
                Fate::Known => "known",
                Fate::Discarded => "discarded",
                Fate::Pending => "pending",
                Fate::Unspecified => "unknown",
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

fn item(item: &wire::VersionItem) -> String {
    format!("{}@{}", item.event_id, item.version)
}

fn branch(items: &[wire::VersionItem]) -> String {
    items.iter().map(item).collect::<Vec<_>>().join(" ")
}

fn text(text: String) -> Option<Text> {
    Some(text).filter(|text| !text.is_empty()).map(Text::from)
}

impl fmt::Display for Divergences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.caveats.is_empty() {
            return self.write_conflicts(f);
        }
        let conflicts = fmt::from_fn(|f| self.write_conflicts(f)).to_string();
        write!(f, "{}\n\nNot listed:", conflicts.trim_end())?;
        self.caveats.iter().try_for_each(|caveat| write!(f, "\n- {caveat}"))
    }
}

impl Divergences {
    fn write_conflicts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.runs.iter().all(|run| run.conflicts.is_empty()) && self.expired_branches.is_empty() {
            return f.write_str("No conflicts: no history diverged.");
        }
        self.expired_branches.iter().try_for_each(|branch| writeln!(f, "{branch}\n"))?;
        for (index, run) in self.runs.iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            write!(f, "Workflow {}, run {}: ", run.workflow_id, run.run_id)?;
            match run.conflicts.iter().any(|conflict| conflict.winning_run.is_some()) {
                true => writeln!(f, "the whole run lost.")?,
                false => writeln!(f, "[{}] is current.", run.current)?,
            }
            run.conflicts.iter().try_for_each(|conflict| write!(f, "\n{conflict}"))?;
        }
        if self.runs.len() > 1 { write!(f, "\n{}", self.totals) } else { Ok(()) }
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
            "{events} events of {bytes} bytes: {reapplied} reapplied, {known} known to the winner, {discarded} \
             discarded{inputs}, {pending} pending.\n"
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::{self, tests::HOSTILE};

    fn divergences() -> Divergences {
        let item = |event_id, version| wire::VersionItem { event_id, version };
        let event = |event_id, event_type: &str, fate: Fate, reason: &str| wire::DivergedEvent {
            event_id,
            version: 1,
            event_type: event_type.into(),
            fate: fate.into(),
            reason: reason.into(),
            into_run_id: if fate == Fate::Reapplied { "r".into() } else { String::new() },
            ..Default::default()
        };
        let conflict = wire::Conflict {
            kept_up_to: Some(item(3, 1)),
            winning_version: 2,
            lost: vec![item(5, 1)],
            events: vec![
                event(4, "EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED", Fate::Reapplied, "it was put into the winner"),
                event(5, "EVENT_TYPE_TIMER_FIRED", Fate::Discarded, "the winner keeps timers of its own"),
            ],
            event_count: 2,
            bytes: 210,
            reapplied: 1,
            discarded: 1,
            ..Default::default()
        };
        let run = wire::RunDivergence {
            workflow_id: "order-7".into(),
            run_id: "r".into(),
            current: vec![item(3, 1), item(6, 2)],
            conflicts: vec![conflict],
        };
        Divergences::new(vec![Run::from(run)])
    }

    /// A schedule's time ran on both sides. `name` is every text that a user chooses.
    fn with_effects(name: &str) -> Divergences {
        use proto::temporal::api::enums::v1::{ParentClosePolicy, WorkflowExecutionStatus};
        use wire::{EffectKind, EffectState};
        let item = |event_id| wire::VersionItem { event_id, version: 1 };
        let effect = |event_id, kind: EffectKind, state: EffectState| wire::Effect {
            event: Some(item(event_id)),
            kind: kind.into(),
            state: state.into(),
            namespace: name.into(),
            workflow_id: name.into(),
            explanation: "why".into(),
            ..Default::default()
        };
        let child = wire::Effect {
            run_id: "c".into(),
            parent_close_policy: ParentClosePolicy::RequestCancel.into(),
            status: WorkflowExecutionStatus::TimedOut.into(),
            winning_run_id: "d".into(),
            ..effect(5, EffectKind::Child, EffectState::Lost)
        };
        let signal = wire::Effect { name: name.into(), ..effect(6, EffectKind::Signal, EffectState::Happened) };
        let total = |kind: EffectKind, count| wire::EffectTotal { kind: kind.into(), count };
        let conflict = wire::Conflict {
            winning_version: 2,
            winning_run_id: "w".into(),
            lost: vec![item(7)],
            events: vec![wire::DivergedEvent {
                event_id: 2,
                version: 1,
                event_type: "EVENT_TYPE_WORKFLOW_EXECUTION_PAUSED".into(),
                fate: Fate::Discarded.into(),
                class: wire::EventClass::Input.into(),
                cause: wire::DiscardCause::Overridden.into(),
                reason: "newer".into(),
                ..Default::default()
            }],
            event_count: 7,
            discarded: 7,
            discarded_inputs: 1,
            effects: vec![child, signal],
            effect_totals: vec![total(EffectKind::Child, 1), total(EffectKind::Signal, 3)],
            lost_run: Some(wire::LostRun {
                was_executed: true,
                status: WorkflowExecutionStatus::Completed.into(),
                closed_by_itself: true,
                schedule_id: name.into(),
                is_duplicate: true,
                previous_run_id: String::new(),
                previous_run_removed: false,
            }),
            ..Default::default()
        };
        let run = wire::RunDivergence {
            workflow_id: "tick".into(),
            run_id: "r".into(),
            current: vec![item(7)],
            conflicts: vec![conflict],
        };
        Divergences::new(vec![Run::from(run.clone()), Run::from(run)])
    }

    #[test]
    fn effects_are_listed_and_added_up() {
        let run = "\
Workflow tick, run r: the whole run lost.

[7@1] lost to version 2 in run w.
This run was executed, and its result is discarded (status: completed). Schedule x started it. \
The same scheduled time started the winning run.
7 events of 0 bytes: 0 reapplied, 0 known to the winner, 7 discarded (inputs among them: 1), 0 pending.

EVENT  TYPE                       OUTCOME    REASON
2@1    WORKFLOW_EXECUTION_PAUSED  discarded  newer
Events that are counted but not listed: 6.

Effects outside the run: 1 child, 3 signal.

EVENT  EFFECT  STATE     DETAILS
5@1    child   lost      workflow x of namespace x, run c, timed-out, lost to run d, \
parent close policy request-cancel: why
6@1    signal  happened  x, workflow x of namespace x: why
Effects that are counted but not listed: 2.
";
        let totals = "\
Runs with conflicts: 2. Lost as a whole: 2, of which executed: 2.
Inputs discarded: 2. Inputs pending: 0.
Effects outside their runs: 2 child, 6 signal.
";
        assert_eq!(with_effects("x").render(Output::Text), format!("{run}\n{run}\n{totals}"));
        let value: serde_json::Value = serde_json::from_str(&with_effects("x").render(Output::Json)).unwrap();
        let conflict = &value["runs"][0]["conflicts"][0];
        let event = &conflict["listed"][0];
        assert_eq!([&event["fate"], &event["class"], &event["cause"]], ["discarded", "input", "overridden"]);
        let child = serde_json::json!({
            "event": "5@1", "kind": "child", "namespace": "x", "workflow_id": "x", "run_id": "c", "name": null,
            "parent_close_policy": "request-cancel", "state": "lost", "status": "timed-out", "winning_run": "d",
            "explanation": "why",
        });
        assert_eq!(conflict["effects"][0], child);
        assert_eq!(value["totals"]["effects"], serde_json::json!({"child": 2, "signal": 6}));
    }

    #[test]
    fn names_in_effects_stay_in_their_lines() {
        text::tests::check(&with_effects(HOSTILE), with_effects("x").render(Output::Text).lines().count());
    }

    #[test]
    fn names_stay_in_their_lines() {
        let mut divergences = divergences();
        divergences.runs[0].workflow_id = HOSTILE.into();
        text::tests::check(&divergences, 8);
    }

    #[test]
    fn every_losing_event_has_an_outcome() {
        let expected = "\
Workflow order-7, run r: [3@1 6@2] is current.

[5@1] lost to version 2; both branches are identical up to 3@1.
2 events of 210 bytes: 1 reapplied, 0 known to the winner, 1 discarded, 0 pending.

EVENT  TYPE                         OUTCOME    REASON
4@1    WORKFLOW_EXECUTION_SIGNALED  reapplied  it was put into the winner (run r)
5@1    TIMER_FIRED                  discarded  the winner keeps timers of its own
";
        assert_eq!(divergences().render(Output::Text), expected);
        let value: serde_json::Value = serde_json::from_str(&divergences().render(Output::Json)).unwrap();
        assert_eq!(value["runs"][0]["conflicts"][0]["listed"][1]["fate"], "discarded");
        assert_eq!(Divergences::new(Vec::new()).render(Output::Text), "No conflicts: no history diverged.\n");
    }
}
