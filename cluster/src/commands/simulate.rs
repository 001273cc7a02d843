//! `meridian simulate`: hands over to the simulator. That is a program of its own, because it replaces the system's clock and
//! randomness, which a server must not.

use std::{env, os::unix::process::CommandExt, process::Command};

use os::Failed;
use scenario_runner::options::Simulation;

/// The options are parsed here for help and completions, and again by the simulator.
#[derive(Debug, clap::Args)]
pub struct Simulate {
    #[command(flatten)]
    _options: Simulation,
}

impl Simulate {
    /// Replaces this process. Returns only if it cannot.
    #[must_use]
    pub fn run(&self) -> Failed {
        let this = env::current_exe().unwrap_or_default();
        let Some(program) = PROGRAMS.into_iter().map(|name| this.with_file_name(name)).find(|it| it.is_file()) else {
            let missing = this.with_file_name(PROGRAMS[0]);
            return Failed(format!(
                "{} is missing; the packages have it, and in a checkout `cargo build --bins` builds it",
                missing.display()
            ));
        };
        let mut arguments = Vec::from_iter(env::args_os().skip(1));
        if let Some(own_name) = arguments.iter().position(|word| word == "simulate") {
            arguments.remove(own_name);
        }
        Failed(format!(
            "cannot start {}: {}",
            program.display(),
            Command::new(&program).arg("file").args(arguments).exec()
        ))
    }
}

/// The simulator's name beside this program: in a package, and as Cargo builds it.
const PROGRAMS: [&str; 2] = ["meridian-simulate", "simulate"];
