//! `meridian test`: a scenario on real local clusters, with the user's command as its application.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use cli::{CommandResult, Output, scenarios::refuse, write_note};
use futures_util::FutureExt;
use local_testbed::{Layout, Local, Sockets, command::UserCommand, front::Front, sweep::Sweeper};
use os::{Failed, Signals};
use scenario::Scenario;
use scenario_runner::{
    Failure, Outcome, Run,
    options::{Files, Reports, Sweep},
    report::Report,
    sweep::{self, Verdict},
};
use tokio::select;

/// The options of the command.
#[derive(Debug, clap::Args)]
pub struct Test {
    /// Scenario file, in YAML. A sweep takes its deployment and expectations from it. [default for a sweep: two regions]
    #[arg(required_unless_present = "sweep")]
    file: Option<PathBuf>,
    #[command(flatten)]
    reports: Reports,
    #[command(flatten)]
    sweep: Sweep,
    /// Draws the times within ranges, and `anyFault`. [default: `firstSeed` of the file, or 1]
    #[arg(long)]
    seed: Option<u64>,
    /// Kill the command after this time.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = reports::time::parse)]
    timeout: Duration,
    /// Runs with TEMPORAL_ADDRESS and TEMPORAL_NAMESPACE set. The scenario ends when it exits; without a command, after its
    /// `duration`.
    #[arg(last = true)]
    command: Vec<OsString>,
}

impl Test {
    /// Runs the scenario once, or the sweep.
    ///
    /// # Errors
    ///
    /// [`Failed`] if the clusters do not start, or a report cannot be written.
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let scenario = match self.file.as_deref().map_or_else(|| Ok(sweep::default_base()), |file| self.load(file)) {
            Ok(scenario) => scenario,
            Err(problems) => return Ok(refuse(&problems)),
        };
        let files = match self.file.clone() {
            Some(file) if !self.sweep.is_wanted => Files { file, reports: self.reports.clone() },
            _ => return self.run_sweep(&scenario, output).await,
        };
        let mut signals = Signals::listen();
        let local = Local::start(&scenario.deployment, Layout::default()).await.map_err(Failed)?;
        let outcome = self.carry_out(&scenario, &local, &mut signals, output).await;
        let logs = local.stop().await;
        let outcome = outcome.map_err(Failed)?;
        let mut report = Report::new(files.title(&scenario), false, vec![outcome.clone()]);
        let written = files.write_reports(&mut report, &scenario, &outcome);
        report.write(output)?;
        written.map_err(Failed)?;
        if report.passed {
            Ok(ExitCode::SUCCESS)
        } else {
            files.write_result("log", &logs).map(|_| ExitCode::FAILURE).map_err(Failed)
        }
    }

    async fn run_sweep(&self, base: &Scenario, output: Output) -> Result<ExitCode, Failed> {
        let Self { command, sweep: options, timeout, reports, .. } = self;
        let sweeper =
            Sweeper { base, command, options, timeout: *timeout, results: &reports.results, show: write_note };
        let report = sweeper.run().await.map_err(Failed)?;
        report.write(output)?;
        reports.write(|| report.junit(), || report.json()).map_err(Failed)?;
        Ok(match report.verdict {
            Verdict::Passed => ExitCode::SUCCESS,
            Verdict::Failed => ExitCode::FAILURE,
            Verdict::Untested => ExitCode::from(3),
        })
    }

    fn load(&self, file: &Path) -> Result<Scenario, String> {
        let mut scenario = cli::scenarios::load(file)?;
        if self.sweep.is_wanted {
            sweep::check_base(&scenario).map_err(|why| format!("{}: {why}", file.display()))?;
        }
        if let Some((line, what)) = scenario.needs_simulation() {
            let line = line.map(|line| format!(":{line}")).unwrap_or_default();
            return Err(format!("{}{line}: {what} {}", file.display(), scenario_runner::NEEDS_SIMULATION));
        }
        for cluster in scenario.deployment.clusters.iter_mut().filter(|it| 1 < it.processes) {
            write_note(&format!("meridian: {} runs as one process here, not as {}", cluster.name, cluster.processes));
            cluster.processes = 1;
        }
        Ok(scenario)
    }

    async fn carry_out(
        &self,
        scenario: &Scenario,
        local: &Arc<Local>,
        signals: &mut Signals,
        output: Output,
    ) -> Result<Outcome, String> {
        let mut abort = Box::pin(async {
            select! {
                exit = local.unexpected_exit() => exit,
                () = signals.stop_requested() => "interrupted".into(),
            }
        });
        let run = select! {
            run = Run::begin(scenario, self.seed.unwrap_or(scenario.first_seed), local.clone()) => run?,
            reason = &mut abort => return Err(reason),
        };
        let mut variables = vec![("TEMPORAL_NAMESPACE".into(), scenario.deployment.namespaces[0].namespace.clone())];
        for via in scenario.deployment.cluster_names().map(Some).chain([None]) {
            let suffix =
                via.map(|cluster| format!("_{}", cluster.to_uppercase().replace(['-', '.'], "_"))).unwrap_or_default();
            let address = Front::Recorded(run.gateway(), via.map(String::from)).listen(Sockets::ANY_PORT).await?;
            variables.push((format!("TEMPORAL_ADDRESS{suffix}"), address.to_string()));
        }
        let command = UserCommand {
            words: &self.command,
            variables,
            redirects_output: output == Output::Json,
            timeout: self.timeout,
        };
        let command = (!self.command.is_empty()).then(|| command.run().boxed_local());
        Ok(run.finish(command, abort.map(Failure::aborted).boxed_local()).await)
    }
}
