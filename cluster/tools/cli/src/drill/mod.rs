//! `meridian drill`: runs and schedules disaster recovery drills, and shows their evidence. The steps are in [`drills`].

mod connecting;
pub mod schedules;

mod run;
use std::{fmt, fs, path::PathBuf, time::Duration};

use os::Failed;
use procedures::drills::evidence::{Evidence, State};
use proto::meridian::drill::v1::{
    AbortDrillRequest, Drill as Kept, GetDrillRequest, ListDrillsRequest, State as KeptState,
    drill_service_client::DrillServiceClient,
};
use replicator_types::time::Timestamp;
use reports::{table::Table, text::Text, time};
use serde::Serialize;

use self::run::Run;
use super::{CommandResult, Output, connection::Address, output::write_note};

/// Commands for disaster recovery drills.
#[derive(Debug, clap::Subcommand)]
pub enum Drill {
    /// Fail namespaces over to another cluster and back, and record evidence. Exits with 1 if a drill fails.
    Run(Box<Run>),
    /// Have the cluster run drills by itself: one, or one for each --every.
    Schedule(Box<schedules::Schedule>),
    /// List the schedules of drills.
    Schedules(List),
    /// Delete a schedule. A drill that is in progress goes on.
    Unschedule(schedules::Unschedule),
    /// Abort a running drill and fail back any namespaces that it has moved.
    Abort(DrillSelector),
    /// List recent drills.
    List(List),
    /// Show the evidence that a drill recorded.
    Show(Show),
}

/// Selects one drill.
#[derive(Debug, clap::Args)]
pub struct DrillSelector {
    /// Drill ID, as shown by `meridian drill list`.
    id: String,
    #[command(flatten)]
    address: Address,
}

/// Options for listing drills.
#[derive(Debug, clap::Args)]
pub struct List {
    #[command(flatten)]
    address: Address,
}

/// Options for showing a drill.
#[derive(Debug, clap::Args)]
pub struct Show {
    #[command(flatten)]
    one: DrillSelector,
    /// Write the evidence as a self-contained HTML page, for auditors.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl Drill {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Run(run) => run.run(output).await,
            Self::Schedule(schedule) => schedule.run(output).await,
            Self::Schedules(list) => schedules::list(&list.address, output).await,
            Self::Unschedule(schedule) => schedule.run(output).await,
            Self::Abort(one) => one.abort().await,
            Self::List(list) => list.show(output).await,
            Self::Show(show) => show.show(output).await,
        }
    }
}

impl DrillSelector {
    async fn fetch(&self) -> Result<(Kept, Evidence), Failed> {
        let mut client = DrillServiceClient::new(self.address.connect().await?);
        let response = client.get_drill(GetDrillRequest { id: self.id.clone() }).await;
        let kept = response.map_err(|status| self.address.failed("show the drill", &status))?.into_inner().drill;
        let kept = kept.unwrap_or_default();
        let evidence = serde_json::from_slice(&kept.evidence)
            .map_err(|error| Failed(format!("drill {} was recorded by a different release: {error}", self.id)))?;
        Ok((kept, evidence))
    }

    async fn abort(&self) -> Result<(), Failed> {
        let mut client = DrillServiceClient::new(self.address.connect().await?);
        let response = client.abort_drill(AbortDrillRequest { id: self.id.clone() }).await;
        response.map_err(|status| self.address.failed("abort the drill", &status))?;
        let until = tokio::time::Instant::now() + ABORT_TIMEOUT;
        let mut liveness = procedures::drills::progress::Liveness::default();
        loop {
            let (kept, evidence) = self.fetch().await?;
            if kept.state() != KeptState::Running {
                write_note(&format!("meridian: drill {} has ended", self.id));
                return Ok(());
            }
            if liveness.is_gone(Some(&kept), tokio::time::Instant::now()) {
                write_note("meridian: the process that ran the drill is gone; this command cleans up instead");
                let why = "whoever carried it out was gone, and an operator aborted it";
                let ended = procedures::drills::execution::clean_up(
                    &crate::drill::connecting::connect(&self.address).await?,
                    evidence,
                    why,
                )
                .await;
                return match ended.state {
                    State::Aborted => Ok(()),
                    _ => Err(Failed(ended.finding.unwrap_or_default().to_string())),
                };
            }
            if until < tokio::time::Instant::now() {
                return Err(Failed(format!("drill {} is still being aborted; check `meridian drill show`", self.id)));
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }
}

impl List {
    async fn show(&self, output: Output) -> Result<(), Failed> {
        let mut client = DrillServiceClient::new(self.address.connect().await?);
        let response = client.list_drills(ListDrillsRequest {}).await;
        let drills = response.map_err(|status| self.address.failed("list drills", &status))?.into_inner().drills;
        let line = |drill: Kept| Line {
            state: match drill.state() {
                KeptState::Passed => "passed",
                KeptState::Failed => "failed",
                KeptState::Aborted => "aborted",
                KeptState::Running | KeptState::Unspecified => "running",
            },
            began: time::format_timestamp(drill.began.as_ref().map(Timestamp::from).unwrap_or_default()),
            namespaces: drill.namespaces.into_iter().map(Text::from).collect(),
            finding: (!drill.finding.is_empty()).then(|| drill.finding.into()),
            id: drill.id.into(),
        };
        Drills { drills: drills.into_iter().map(line).collect() }.write(output)
    }
}

impl Show {
    async fn show(&self, output: Output) -> Result<(), Failed> {
        let (_, evidence) = self.one.fetch().await?;
        match &self.html {
            None => evidence.write(output),
            Some(file) => {
                let failed = |error| Failed(format!("cannot write {}: {error}", file.display()));
                fs::write(file, evidence.page(workflow_picture::draw)).map_err(failed)
            }
        }
    }
}

#[derive(Debug, Serialize)]
struct Drills {
    drills: Vec<Line>,
}

#[derive(Debug, Serialize)]
struct Line {
    id: Text,
    state: &'static str,
    began: String,
    namespaces: Vec<Text>,
    finding: Option<Text>,
}

impl fmt::Display for Drills {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.drills.is_empty() {
            return writeln!(f, "No drills recorded. Start one with `meridian drill run`.");
        }
        let mut table = Table::new(&["DRILL", "STARTED", "RESULT", "NAMESPACES", "FINDING"]);
        for drill in &self.drills {
            table.row([
                drill.id.cell(),
                drill.began.clone(),
                drill.state.to_owned(),
                Text::cells(&drill.namespaces, " "),
                drill.finding.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string),
            ]);
        }
        table.fmt(f)
    }
}

/// How long to wait for the process that runs a drill to abort it.
const ABORT_TIMEOUT: Duration = Duration::from_secs(120);
