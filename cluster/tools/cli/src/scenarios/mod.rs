//! `meridian scenario`: writes and checks scenario files.

mod export;

use std::{
    fmt,
    path::{Path, PathBuf},
    process::ExitCode,
};

use os::Failed;
use reports::text::plural;
use scenario::{CommandLine, SCHEMA, Scenario};
use serde::Serialize;

use crate::{
    interpreter::Interpreter,
    output::{CommandResult, Output, write_all, write_note},
};

/// Commands for scenario files.
#[derive(Debug, clap::Subcommand)]
pub enum Scenarios {
    /// Print a running deployment as the beginning of a scenario: clusters, processes, witnesses, round trips and policies.
    Export(Box<export::Export>),
    /// Check scenario files without running them. Exits with 2 if one is invalid.
    Validate {
        /// Scenario files, in YAML.
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Print the JSON Schema of scenario files, for editors.
    Schema,
}

#[derive(Serialize)]
struct Valid {
    valid: usize,
}

impl Scenarios {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        match self {
            Self::Export(command) => command.run(output).await?,
            Self::Schema => write_all(SCHEMA)?,
            Self::Validate { files } => match Vec::from_iter(files.iter().filter_map(|file| load(file).err())) {
                problems if problems.is_empty() => Valid { valid: files.len() }.write(output)?,
                problems => return Ok(refuse(&problems.join("\n"))),
            },
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Reads a scenario file, and checks the commands of `meridian` in it.
///
/// # Errors
///
/// A line for each problem, which begins with `FILE:LINE:`.
pub fn load(file: &Path) -> Result<Scenario, String> {
    let scenario = Scenario::load(file)?;
    let problem = |(line, command): (u32, &CommandLine)| {
        let words = [command.words(|member| format!("{member}:7233")), vec!["--address=via:7233".into()]].concat();
        let why = Interpreter::default().check(&words).err()?;
        Some(format!("{}:{line}: meridian: {why}", file.display()))
    };
    let problems = Vec::from_iter(scenario.commands().filter_map(problem));
    if problems.is_empty() { Ok(scenario) } else { Err(problems.join("\n")) }
}

/// Prints the problems of a file. The exit code tells them from a scenario that has failed.
pub fn refuse(problems: &str) -> ExitCode {
    problems.lines().for_each(write_note);
    ExitCode::from(2)
}

impl fmt::Display for Valid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} without a mistake.", plural(self.valid, "file"))
    }
}
