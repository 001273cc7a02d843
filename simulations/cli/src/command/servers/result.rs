//! Runs a world of whole servers, in this process or in a child process.

use std::{
    collections::BTreeMap,
    env,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use servers::run::Kind;

/// The result of a world.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct WorldResult {
    pub(crate) seed: u64,
    pub(crate) has_quorum: bool,
    pub(crate) broken: Option<ReportedViolation>,
    /// A hash of every byte that went over the network, and of its time.
    pub(crate) trace: u64,
    pub(crate) bytes: u64,
    /// Simulated time.
    pub(crate) elapsed: Duration,
    pub(crate) counts: BTreeMap<String, u64>,
    pub(crate) story: Vec<(Duration, String)>,
}

/// An invariant violation.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct ReportedViolation {
    pub(crate) at: Duration,
    pub(crate) promise: String,
    pub(crate) text: String,
    pub(crate) subject: Option<String>,
}

impl WorldResult {
    /// Runs the world in this process. A process runs only one world, once.
    pub(crate) fn run_in_process(seed: u64, has_quorum: bool) -> anyhow::Result<Self> {
        let kind = if has_quorum { Kind::Quorum } else { Kind::Workflows };
        let (done, outcome) = mpsc::channel();
        let world = thread::Builder::new().stack_size(STACK_SIZE);
        // The thread is not joined, so that a world that hangs can be abandoned.
        drop(world.spawn(move || drop(done.send(servers::run::run(seed, kind)))).context("cannot start a thread")?);
        let outcome = match outcome.recv_timeout(WORLD_TIMEOUT) {
            Ok(outcome) => outcome,
            Err(RecvTimeoutError::Timeout) => {
                return Ok(Self::aborted(seed, has_quorum, "a world ends", format!("not within {WORLD_TIMEOUT:?}")));
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Ok(Self::aborted(
                    seed,
                    has_quorum,
                    "nothing panics",
                    "the simulator itself panicked".to_owned(),
                ));
            }
        };
        let broken = outcome.violation.map(|violation| ReportedViolation {
            at: violation.at,
            promise: violation.invariant.to_owned(),
            text: violation.finding.text,
            subject: violation.finding.subject.map(|subject| subject.to_string()),
        });
        Ok(Self {
            seed,
            has_quorum,
            broken,
            trace: outcome.trace.hash,
            bytes: outcome.trace.bytes,
            elapsed: outcome.elapsed,
            counts: outcome.counts.into_iter().map(|(what, count)| (what.to_owned(), count)).collect(),
            story: outcome.log,
        })
    }

    /// Runs the world in a child process, which gets these options too.
    pub(crate) fn run_in_child(seed: u64, has_quorum: bool, options: &str) -> anyhow::Result<Self> {
        let this = env::current_exe().context("cannot find this binary")?;
        let mut command = Command::new(this);
        command.args(["servers", "--told-as-json", "--seed", &seed.to_string()]);
        command.args(has_quorum.then_some("--quorum"));
        command.args(options.split_whitespace());
        let output = command.stdin(Stdio::null()).output().context("cannot start a process for a seed")?;
        match serde_json::from_slice(&output.stdout) {
            Ok(result) => Ok(result),
            Err(_) if !output.status.success() => {
                let text = format!("its process ended with {}", output.status);
                Ok(Self::aborted(seed, has_quorum, "nothing panics", text))
            }
            Err(error) => bail!("cannot parse the output of seed {seed}: {error}"),
        }
    }

    fn aborted(seed: u64, has_quorum: bool, promise: &str, text: String) -> Self {
        let broken = ReportedViolation { at: Duration::ZERO, promise: promise.to_owned(), text, subject: None };
        let (trace, bytes, elapsed) = Default::default();
        Self {
            seed,
            has_quorum,
            broken: Some(broken),
            trace,
            bytes,
            elapsed,
            counts: BTreeMap::new(),
            story: Vec::new(),
        }
    }
}

/// The futures of whole servers are large in unoptimised builds.
pub(crate) const STACK_SIZE: usize = 64 << 20;

/// A world that takes longer than this in real time is considered hung.
const WORLD_TIMEOUT: Duration = Duration::from_secs(300);
