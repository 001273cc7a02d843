//! `meridian migrate`: joins a Temporal cluster as a standby, copies namespaces, and takes them over.

use std::{fs, path::PathBuf, process::ExitCode};

use os::Failed;
use procedures::migration::{
    check::Clusters,
    reachability::PeerAddresses,
    report,
    report::{NamespaceReport, Report, recorded},
    side::Side,
    steps::{Repair, known_address},
};

use super::connecting::{Source, connect_to_meridian};
use crate::{CommandResult, Output, connection::Address, failover::HandoverLimits, output::confirm, progress::note};

/// Move namespaces from a running Temporal cluster to this one, without downtime.
///
/// Without a step, it checks, copies, verifies and switches. Every step can be repeated, and resumes after an interruption.
/// Exits with 3 if `check` finds something to do first, and with 1 if a step fails.
#[derive(Debug, clap::Args)]
pub struct Migrate {
    /// Run only this step.
    step: Option<Step>,
    /// A namespace to move. May be repeated.
    #[arg(short, long, value_name = "NAMESPACE", required_unless_present = "all")]
    namespace: Vec<String>,
    /// Move all namespaces.
    #[arg(long, conflicts_with = "namespace")]
    all: bool,
    /// The address at which Temporal reaches this cluster. Defaults to the cluster's own `rpcAddress`.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// The address at which this cluster reaches Temporal. Defaults to that of --from.
    #[arg(long, value_name = "HOST:PORT")]
    from_advertise: Option<String>,
    /// Also write the report to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Skip the confirmation prompt of `finish`.
    #[arg(long)]
    yes: bool,
    /// Let `finish` go on without verifying that everything of Temporal has arrived.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    limits: HandoverLimits,
    #[command(flatten)]
    address: Address,
    #[command(flatten)]
    source: Source,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
enum Step {
    /// Say what must be done first, what cannot move, and how much there is to copy. Changes nothing.
    Check,
    /// Connect the clusters, make the namespaces global, and copy their runs and settings.
    Copy,
    /// Compare every run, and copy again those that differ.
    Verify,
    /// Make this cluster active.
    Switch,
    /// Make Temporal active again.
    Back,
    /// Verify, and remove Temporal from the namespaces. There is no way back afterwards.
    Finish,
    /// Show all steps so far. Needs no --from.
    Report,
}

impl Migrate {
    /// Run the steps. A namespace for which one fails does not stop the others.
    ///
    /// # Errors
    ///
    /// [`Failed`]. What was done so far stays, and the command can be run again.
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let meridian = connect_to_meridian(&self.address).await?;
        if self.step == Some(Step::Report) {
            return self.write(&self.stored_report(&meridian).await?, output).map(|()| ExitCode::SUCCESS);
        }
        let clusters = Clusters::describe(self.source.connect(None).await?, meridian).await?;
        let namespaces = self.namespaces(&clusters).await?;
        let steps = self.step.map_or_else(|| vec![Step::Copy, Step::Verify, Step::Switch], |step| vec![step]);
        let mut report = match steps[0] {
            Step::Check | Step::Copy => {
                let mut report = clusters.check(&namespaces, &self.source.pace()).await?;
                clusters.check_reachability(&self.peer_addresses(&clusters).await, &mut report).await?;
                report
            }
            _ => Report {
                namespaces: namespaces.iter().map(|name| NamespaceReport::new(name)).collect(),
                ..clusters.empty_report()
            },
        };
        if steps[0] == Step::Check || !report.problems.is_empty() {
            self.write(&report, output)?;
            let is_ready = report.problems.is_empty() && report.namespaces.iter().all(|it| it.holdups.is_empty());
            return Ok(if is_ready { ExitCode::SUCCESS } else { ExitCode::from(EXIT_NOT_READY) });
        }
        match steps[0] {
            Step::Copy => clusters.connect(&self.peer_addresses(&clusters).await).await?,
            Step::Finish if !self.yes && !confirm("Remove Temporal from these namespaces? There is no way back.") => {
                return Err(Failed("nothing was changed; use --yes to skip the confirmation".into()));
            }
            _ => {}
        }
        let mut failed = Vec::new();
        for (name, namespace) in namespaces.iter().zip(&mut report.namespaces) {
            for step in &steps {
                let done = recorded(&clusters.meridian, name, step.name(), self.take(*step, &clusters, name)).await;
                note(&format!("namespace {name}, {}: {}", step.name(), done.outcome));
                let has_failed = done.failed;
                namespace.steps.push(done);
                if has_failed {
                    failed.push(name.as_str());
                    break;
                }
            }
        }
        if steps[0] == Step::Finish && failed.is_empty() && clusters.disconnect().await? {
            report.notes.push("the clusters share no namespace any more, and are disconnected".into());
        }
        self.write(&report, output)?;
        match failed.is_empty() {
            true => Ok(ExitCode::SUCCESS),
            false => {
                Err(Failed(format!("a step has failed for {}; run the command again to go on", failed.join(", "))))
            }
        }
    }

    async fn take(&self, step: Step, clusters: &Clusters, name: &str) -> Result<String, Failed> {
        let HandoverLimits { max_pause, catch_up } = self.limits;
        let limits = procedures::migration::operator::HandoverLimits { max_pause, catch_up };
        match step {
            Step::Copy => clusters.copy(name, &self.source.pace()).await,
            Step::Verify => clusters.verify(name, Repair::Differences).await,
            Step::Switch => clusters.switch(name, limits).await,
            Step::Back => clusters.back(name, limits).await,
            Step::Finish => clusters.finish(name, self.force).await,
            Step::Check | Step::Report => unreachable!("they change nothing, and are not recorded"),
        }
    }

    /// The namespaces that were named. All of them: those of Temporal that the step applies to.
    async fn namespaces(&self, clusters: &Clusters) -> Result<Vec<String>, Failed> {
        if !self.all {
            return Ok(self.namespace.clone());
        }
        let mut all = clusters.temporal.namespaces().await?;
        if matches!(self.step, Some(Step::Back | Step::Finish)) {
            all.retain(|namespace| namespace.clusters().contains(&clusters.name()));
        }
        Ok(all.iter().map(|namespace| namespace.name().to_owned()).collect())
    }

    /// The addresses of the options, or else those that Meridian has on record, or else those that the command uses.
    async fn peer_addresses(&self, clusters: &Clusters) -> PeerAddresses {
        let choose = async |option: &Option<String>, name: &str, side: &Side| {
            // `check` needs no right to list the clusters.
            let known = known_address(&clusters.meridian, name).await.ok().flatten();
            let known = known.and_then(|(address, is_connected)| is_connected.then_some(address));
            option.clone().or(known).unwrap_or_else(|| side.operator.dialed_address())
        };
        PeerAddresses {
            temporal: choose(&self.from_advertise, clusters.temporal_name(), &clusters.temporal).await,
            meridian: choose(&self.advertise, clusters.name(), &clusters.meridian).await,
        }
    }

    async fn stored_report(&self, meridian: &Side) -> Result<Report, Failed> {
        let mut names = self.namespace.clone();
        if self.all {
            names = meridian.namespaces().await?.iter().map(|namespace| namespace.name().to_owned()).collect();
        }
        let mut report = Report::default();
        for name in names {
            let steps: Vec<_> = report::stored(meridian, &name).await?.steps.into_iter().map(Into::into).collect();
            if !self.all || !steps.is_empty() {
                report.namespaces.push(NamespaceReport { steps, ..NamespaceReport::new(&name) });
            }
        }
        Ok(report)
    }

    fn write(&self, report: &Report, output: Output) -> Result<(), Failed> {
        report.write(output)?;
        let Some(file) = &self.report else { return Ok(()) };
        fs::write(file, report.render(Output::Json))
            .map_err(|error| Failed(format!("--report: cannot write {}: {error}", file.display())))
    }
}

impl Step {
    fn name(self) -> &'static str {
        match self {
            Self::Check => "check",
            Self::Copy => "copy",
            Self::Verify => "verify",
            Self::Switch => "switch",
            Self::Back => "back",
            Self::Finish => "finish",
            Self::Report => "report",
        }
    }
}

/// Exit code if the check finds something to do first.
const EXIT_NOT_READY: u8 = 3;
