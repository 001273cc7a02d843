//! `meridian workflow divergence` and `meridian replication report`: the outcome of events on losing branches, and what
//! they did outside their runs.

use std::{
    fmt,
    fs::File,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use os::Failed;
use proto::meridian::divergence::{
    v1 as wire,
    v1::{DescribeDivergenceRequest, ListDivergencesRequest, divergence_service_client::DivergenceServiceClient},
};
use reports::divergence::{ExpiredBranch, MAX_REPORT_BYTES, Run, Totals, caveats::Caveat, history_file};
use serde::Serialize;

use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    workflow::run_options::RunOptions,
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

fn save_history(folder: &Path, expired: &wire::ExpiredBranch) -> Result<(), Failed> {
    let Some(name) = history_file(expired) else { return Ok(()) };
    let (path, partial) = (folder.join(&name), folder.join(format!(".{name}")));
    let saved = std::fs::create_dir_all(folder)
        .and_then(|()| File::options().create(true).write(true).truncate(true).mode(0o600).open(&partial))
        .and_then(|mut file| file.write_all(expired.history_json.as_ref()))
        .and_then(|()| std::fs::rename(&partial, &path));
    saved.map_err(|cause| Failed(format!("--save: cannot write {}: {cause}", path.display())))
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
            with_outline: false,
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

impl Divergences {
    fn new(runs: Vec<Run>) -> Self {
        Self { totals: Totals::of(&runs), runs, expired_branches: Vec::new(), caveats: Vec::new() }
    }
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
            return f.write_str("No conflicts.");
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

#[cfg(test)]
mod tests {
    use proto::meridian::divergence::v1::Fate as EventOutcome;

    use super::*;
    use crate::output::tests::HOSTILE;

    fn divergences() -> Divergences {
        let item = |event_id, version| wire::VersionItem { event_id, version };
        let event = |event_id, event_type: &str, fate: EventOutcome, reason: &str| wire::DivergedEvent {
            event_id,
            version: 1,
            event_type: event_type.into(),
            fate: fate.into(),
            reason: reason.into(),
            into_run_id: if fate == EventOutcome::Reapplied { "r".into() } else { String::new() },
            ..Default::default()
        };
        let conflict = wire::Conflict {
            kept_up_to: Some(item(3, 1)),
            winning_version: 2,
            lost: vec![item(5, 1)],
            events: vec![
                event(
                    4,
                    "EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED",
                    EventOutcome::Reapplied,
                    "it was put into the winner",
                ),
                event(5, "EVENT_TYPE_TIMER_FIRED", EventOutcome::Discarded, "the winner keeps timers of its own"),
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
                fate: EventOutcome::Discarded.into(),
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
        crate::output::tests::check(&with_effects(HOSTILE), with_effects("x").render(Output::Text).lines().count());
    }

    #[test]
    fn names_stay_in_their_lines() {
        let mut divergences = divergences();
        divergences.runs[0].workflow_id = HOSTILE.into();
        crate::output::tests::check(&divergences, 8);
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
        assert_eq!(Divergences::new(Vec::new()).render(Output::Text), "No conflicts.\n");
    }
}
