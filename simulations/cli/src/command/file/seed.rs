//! Runs one seed of a scenario in a process of its own, which its determinism needs.

use std::{
    env,
    io::{self, Write},
    path::Path,
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::{Context, anyhow};
use scenario::Scenario;
use scenario_runner::{Failure, Outcome};
use serde::{Deserialize, Serialize};

use crate::{command::servers::result::STACK_SIZE, report::planted};

#[derive(Deserialize, Serialize)]
struct Job {
    scenario: String,
    /// Those of the steps and the expectations in the user's file.
    lines: Vec<u32>,
    seed: u64,
}

pub(super) fn run(scenario: &Scenario, seed: u64) -> anyhow::Result<Outcome> {
    let job =
        Job { scenario: scenario.to_string(), lines: lines(&mut scenario.clone()).map(|line| *line).collect(), seed };
    let mut command = Command::new(env::current_exe().context("cannot find this binary")?);
    command
        .arg("file-seed")
        .args(planted().split_whitespace())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot start a process for a seed")?;
    child.stdin.take().context("no pipe")?.write_all(&serde_json::to_vec(&job)?)?;
    let output = child.wait_with_output()?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        let reason =
            format!("its process ended with {}. {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
        Outcome::of_failure(seed, Failure::aborted(reason))
    }))
}

/// The child's side.
pub(crate) fn serve(out: &mut impl Write) -> anyhow::Result<()> {
    let job: Job = serde_json::from_reader(io::stdin().lock())?;
    let mut scenario = Scenario::parse(&job.scenario, Path::new("")).map_err(|problems| anyhow!("{}", problems[0]))?;
    lines(&mut scenario).zip(job.lines).for_each(|(line, original)| *line = original);
    let (sender, outcome) = mpsc::channel();
    // The thread is not joined, so that a world that hangs can be abandoned.
    thread::Builder::new()
        .stack_size(STACK_SIZE)
        .spawn(move || drop(sender.send(servers::run::run(&scenario, job.seed, 0, None).outcome)))?;
    Ok(serde_json::to_writer(out, &outcome.recv_timeout(HANG_TIMEOUT).context("the seed has not come to an end")?)?)
}

fn lines(scenario: &mut Scenario) -> impl Iterator<Item = &mut u32> {
    scenario
        .steps
        .iter_mut()
        .chain(&mut scenario.finally)
        .map(|it| &mut it.line)
        .chain(scenario.expect.iter_mut().map(|it| &mut it.line))
}

/// In real time.
const HANG_TIMEOUT: Duration = Duration::from_secs(3_600);
