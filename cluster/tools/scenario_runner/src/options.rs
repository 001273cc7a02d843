//! The command-line options that both programs have, and the files that they ask for.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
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
    results: PathBuf,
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
        write(&self.results.join(format!("{}.{extension}", self.stem())), text)
    }

    /// Writes the reports that were asked for, and after a failure the timeline of `outcome`.
    ///
    /// # Errors
    ///
    /// A file cannot be written.
    pub fn write_reports(&self, report: &mut Report, scenario: &Scenario, outcome: &Outcome) -> Result<(), String> {
        let page = || timeline_page(&self.title(scenario), scenario, outcome);
        report.timeline = match &self.html {
            Some(file) => Some(write(file, &page())?),
            None if report.passed => None,
            None => Some(self.write_result("html", &page())?),
        };
        self.junit.iter().try_for_each(|file| write(file, &report.junit()).map(drop))?;
        self.json.iter().try_for_each(|file| write(file, &report.json()).map(drop))
    }

    fn stem(&self) -> String {
        self.file.file_stem().unwrap_or_default().to_string_lossy().into()
    }
}

fn write(file: &Path, text: &str) -> Result<String, String> {
    let written = file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.map(|()| file.display().to_string()).map_err(|error| format!("cannot write {}: {error}", file.display()))
}
