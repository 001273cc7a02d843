//! The command-line options that both programs have, and the files that they ask for.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use scenario::Scenario;

use crate::{
    outcome::Outcome,
    report::{Report, timeline_page},
};

/// The options of a simulation.
#[derive(Debug, clap::Args)]
pub struct Simulation {
    /// The scenario and its reports.
    #[command(flatten)]
    pub files: Files,
    /// Number of seeds. [default: `seeds` of the file, or 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=Scenario::MAX_SEEDS))]
    pub seeds: Option<u64>,
    /// The first seed. [default: `firstSeed` of the file, or 1]
    #[arg(long, value_name = "SEED")]
    pub from: Option<u64>,
    /// Run only this seed.
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    pub seed: Option<u64>,
    /// Number of seeds that run at a time. [default: one for each core]
    #[arg(long, value_name = "N")]
    pub jobs: Option<NonZeroUsize>,
    /// Also show which faults and steps the seeds have exercised, and the exemptions from checks.
    #[arg(long)]
    pub coverage: bool,
    /// Do not shrink a failure.
    #[arg(long)]
    pub no_shrink: bool,
}

/// The file of a scenario, and those of its reports.
#[derive(Debug, clap::Args)]
pub struct Files {
    /// Scenario file, in YAML.
    pub file: PathBuf,
    /// Where its reports go.
    #[command(flatten)]
    pub reports: Reports,
}

/// The files of the reports.
#[derive(Clone, Debug, clap::Args)]
pub struct Reports {
    /// Write the result as JUnit XML.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write the result as JSON.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the timeline as HTML to this file, even if the scenario passes.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Folder for the files that explain a failure.
    #[arg(long, value_name = "DIR", default_value = "meridian-results")]
    pub results: PathBuf,
}

/// The options of a sweep.
#[derive(Debug, clap::Args)]
pub struct Sweep {
    /// Run the command once without a fault, and then once with a failover at each activity, signal, update, child and timer.
    /// Exits with 3 if nothing has failed, but a point was not tested.
    #[arg(long = "sweep", id = "sweep", requires = "command", conflicts_with_all = ["html", "seed"])]
    pub is_wanted: bool,
    /// End the sweep after this time.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = reports::time::parse, requires = "sweep")]
    pub budget: Duration,
    /// Number of points that the sweep runs at a time. Use 1 if the command needs a fixed port or database. [default: one for
    /// each core]
    #[arg(long, value_name = "N", requires = "sweep")]
    pub jobs: Option<NonZeroUsize>,
    /// The time after which the sweep brings the lost region back.
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_outage, requires = "sweep")]
    pub outage: Duration,
}

fn parse_outage(text: &str) -> Result<Duration, String> {
    let time = reports::time::parse(text).map_err(|error| error.to_string())?;
    if time <= Duration::from_secs(3_600) { Ok(time) } else { Err("a scenario waits for at most 1h".into()) }
}

impl Reports {
    /// Writes those of the two documents that were asked for.
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn write(&self, junit: impl Fn() -> String, json: impl Fn() -> String) -> Result<(), String> {
        self.junit.iter().try_for_each(|file| write(file, &junit()).map(drop))?;
        self.json.iter().try_for_each(|file| write(file, &json()).map(drop))
    }
}

impl Files {
    /// The scenario's name, or else that of its file.
    #[must_use]
    pub fn title(&self, scenario: &Scenario) -> String {
        scenario.name.clone().unwrap_or_else(|| self.stem())
    }

    /// Writes a file that is named after the scenario's into `--results`, and returns its path.
    ///
    /// # Errors
    ///
    /// It cannot be written.
    pub fn write_result(&self, extension: &str, text: &str) -> Result<String, String> {
        write(&self.reports.results.join(format!("{}.{extension}", self.stem())), text)
    }

    /// Writes the reports that were asked for, and after a failure the timeline of `outcome`.
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn write_reports(&self, report: &mut Report, scenario: &Scenario, outcome: &Outcome) -> Result<(), String> {
        let page = || timeline_page(&self.title(scenario), scenario, outcome);
        report.timeline = match &self.reports.html {
            Some(file) => Some(write(file, &page())?),
            None if report.passed => None,
            None => Some(self.write_result("html", &page())?),
        };
        self.reports.write(|| report.junit(), || report.json())
    }

    fn stem(&self) -> String {
        self.file.file_stem().unwrap_or_default().to_string_lossy().into()
    }
}

fn write(file: &Path, text: &str) -> Result<String, String> {
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.map(|()| file.display().to_string()).map_err(|error| format!("cannot write {}: {error}", file.display()))
}
