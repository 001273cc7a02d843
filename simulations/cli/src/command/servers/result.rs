//! Runs a world of whole servers, in this process or in a child process.

use std::{
    collections::BTreeSet,
    env, fmt,
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Error, bail};
use scenario::Scenario;
use scenario_runner::{Failure, Outcome};
use serde::{Deserialize, Serialize};
use servers::{
    generator::{self, Aim, Coin},
    run::Findings,
};

/// What decides a world.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum World {
    /// The first seed of a scenario file.
    File(PathBuf),
    /// The scenario that the generator draws from a seed.
    Seed(u64),
}

/// What a command changes in all its worlds.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) aim: Aim,
    pub(crate) forks: Option<u64>,
    /// The argument that plants a defect, if any.
    pub(crate) planted: String,
    /// A part of the IDs of the workflows whose commits are logged.
    pub(crate) traced: Option<String>,
}

impl World {
    /// The arguments of `simulate servers` that run it. The seed or the file is the last.
    pub(crate) fn arguments(&self, options: &Options) -> Vec<String> {
        let mut arguments = Vec::from_iter(options.planted.split_whitespace().map(String::from));
        for (name, coins) in [("with", &options.aim.with), ("without", &options.aim.without)] {
            if !coins.is_empty() {
                arguments.push(format!("--{name}={}", Vec::from_iter(coins.iter().map(Coin::to_string)).join(",")));
            }
        }
        arguments.extend(options.forks.map(|forks| format!("--forks={forks}")));
        arguments
            .extend([if matches!(self, Self::Seed(_)) { "--seed" } else { "--scenario" }.into(), self.to_string()]);
        arguments
    }

    pub(super) fn scenario(&self, aim: &Aim) -> anyhow::Result<(Scenario, BTreeSet<Coin>)> {
        match self {
            Self::Seed(seed) => Ok(generator::generate(*seed, aim)),
            Self::File(file) => Ok((servers::load_scenario(file).map_err(Error::msg)?, BTreeSet::new())),
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => write!(f, "{}", file.display()),
            Self::Seed(seed) => write!(f, "{seed}"),
        }
    }
}

/// The result of a world.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct WorldResult {
    pub(crate) world: World,
    pub(crate) coins: BTreeSet<Coin>,
    pub(crate) findings: Findings,
    /// Real time. A world and its forks use one core.
    pub(crate) took: Duration,
}

impl WorldResult {
    pub(crate) fn failures(&self) -> &[Failure] {
        &self.findings.outcome.failures
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.failures().is_empty()
    }

    /// Runs the world in this process. A process runs only one world, once.
    pub(crate) fn run_in_process(world: &World, options: &Options) -> anyhow::Result<Self> {
        let ((scenario, coins), began) = (world.scenario(&options.aim)?, Instant::now());
        let forks = options.forks.unwrap_or(if matches!(world, World::Seed(_)) { FORKS } else { 0 });
        let ((done, is_done), thread) = (mpsc::channel(), thread::Builder::new().stack_size(STACK_SIZE));
        // The thread is not joined, so that a world that hangs can be abandoned.
        let traced = options.traced.clone();
        let run = move || drop(done.send(servers::run::run(&scenario, scenario.first_seed, forks, traced.as_deref())));
        drop(thread.spawn(run).context("cannot start a thread")?);
        let findings = is_done.recv_timeout(WORLD_TIMEOUT).unwrap_or_else(|error| match error {
            RecvTimeoutError::Timeout => aborted(format!("it has not ended within {WORLD_TIMEOUT:?}")),
            RecvTimeoutError::Disconnected => aborted("the simulator itself has panicked".into()),
        });
        Ok(Self { world: world.clone(), coins, findings, took: began.elapsed() })
    }

    /// Runs the world in a child process.
    pub(crate) fn run_in_child(world: &World, options: &Options) -> anyhow::Result<Self> {
        // A bad file is an error of the command, and no violation.
        let ((_, coins), began) = (world.scenario(&options.aim)?, Instant::now());
        let mut command = Command::new(env::current_exe().context("cannot find this binary")?);
        command.args(["servers", "--told-as-json"]).args(world.arguments(options));
        let output = command.stdin(Stdio::null()).output().context("cannot start a process for a world")?;
        match serde_json::from_slice(&output.stdout) {
            Ok(result) => Ok(result),
            Err(_) if !output.status.success() => {
                let findings = aborted(format!("its process has ended with {}", output.status));
                Ok(Self { world: world.clone(), coins, findings, took: began.elapsed() })
            }
            Err(error) => bail!("cannot parse the output of world {world}: {error}"),
        }
    }
}

fn aborted(reason: String) -> Findings {
    Findings { outcome: Outcome::of_failure(0, Failure::aborted(reason)), ..Findings::default() }
}

/// How many copies of a seed's world lose their active region, at most.
const FORKS: u64 = 12;

/// The futures of whole servers are large in unoptimised builds.
pub(crate) const STACK_SIZE: usize = 64 << 20;

/// A world that takes longer than this in real time is considered hung.
const WORLD_TIMEOUT: Duration = Duration::from_secs(600);
