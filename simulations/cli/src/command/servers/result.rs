//! Runs a world of whole servers, in this process or in a child process.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    ffi::OsString,
    fmt, fs,
    path::PathBuf,
    process::{Command, Stdio},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use servers::run::{Kind, Outcome};

use crate::corpus::unreadable;

/// What decides a world.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) enum World {
    /// The file with the plan of a runbook world.
    Plan(PathBuf),
    Seed(Kind, u64),
}

impl World {
    /// The options of `simulate servers` that run it. The seed or the file is the last.
    pub(crate) fn options(&self) -> Vec<OsString> {
        let (kind, seed) = match self {
            Self::Plan(file) => return vec!["--plan".into(), file.into()],
            Self::Seed(Kind::Workflows, seed) => (None, seed),
            Self::Seed(Kind::Quorum, seed) => (Some("--quorum"), seed),
            Self::Seed(Kind::Runbook, seed) => (Some("--runbook"), seed),
        };
        kind.into_iter().chain(["--seed", &seed.to_string()]).map(OsString::from).collect()
    }

    fn prepare(&self) -> anyhow::Result<Box<dyn FnOnce() -> Outcome + Send>> {
        match self {
            &Self::Seed(kind, seed) => Ok(Box::new(move || servers::run::run(seed, kind))),
            Self::Plan(file) => {
                let text = fs::read_to_string(file).with_context(|| unreadable(file))?;
                let plan = serde_json::from_str(&text).with_context(|| format!("{self} is not a valid plan"))?;
                Ok(Box::new(move || servers::run::run_plan(plan)))
            }
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plan(file) => write!(f, "{}", file.display()),
            Self::Seed(_, seed) => write!(f, "{seed}"),
        }
    }
}

/// The result of a world.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct WorldResult {
    pub(crate) world: World,
    pub(crate) broken: Option<ReportedViolation>,
    /// A hash of every byte that went over the network, and of its time.
    pub(crate) trace: u64,
    pub(crate) bytes: u64,
    /// Simulated time.
    pub(crate) elapsed: Duration,
    pub(crate) counts: BTreeMap<String, u64>,
    /// The paths of the gRPC methods that were called.
    pub(crate) methods: BTreeSet<String>,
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
    pub(crate) fn run_in_process(world: &World) -> anyhow::Result<Self> {
        let (run, (done, outcome)) = (world.prepare()?, mpsc::channel());
        let thread = thread::Builder::new().stack_size(STACK_SIZE);
        // The thread is not joined, so that a world that hangs can be abandoned.
        drop(thread.spawn(move || drop(done.send(run()))).context("cannot start a thread")?);
        let outcome = match outcome.recv_timeout(WORLD_TIMEOUT) {
            Ok(outcome) => outcome,
            Err(RecvTimeoutError::Timeout) => {
                return Ok(Self::aborted(world, "a world ends", format!("not within {WORLD_TIMEOUT:?}")));
            }
            Err(RecvTimeoutError::Disconnected) => {
                return Ok(Self::aborted(world, "nothing panics", "the simulator itself panicked".to_owned()));
            }
        };
        let broken = outcome.violation.map(|violation| ReportedViolation {
            at: violation.at,
            promise: violation.invariant.to_owned(),
            text: violation.finding.text,
            subject: violation.finding.subject.map(|subject| subject.to_string()),
        });
        Ok(Self {
            world: world.clone(),
            broken,
            trace: outcome.trace.hash,
            bytes: outcome.trace.bytes,
            elapsed: outcome.elapsed,
            counts: outcome.counts.into_iter().map(|(what, count)| (what.to_owned(), count)).collect(),
            methods: outcome.methods,
            story: outcome.log,
        })
    }

    /// Runs the world in a child process, which gets these options too.
    pub(crate) fn run_in_child(world: &World, options: &str) -> anyhow::Result<Self> {
        // A bad file is an error of the command, and no violation.
        drop(world.prepare()?);
        let this = env::current_exe().context("cannot find this binary")?;
        let mut command = Command::new(this);
        command.args(["servers", "--told-as-json"]).args(world.options());
        command.args(options.split_whitespace());
        let output = command.stdin(Stdio::null()).output().context("cannot start a process for a seed")?;
        match serde_json::from_slice(&output.stdout) {
            Ok(result) => Ok(result),
            Err(_) if !output.status.success() => {
                let text = format!("its process ended with {}", output.status);
                Ok(Self::aborted(world, "nothing panics", text))
            }
            Err(error) => bail!("cannot parse the output of world {world}: {error}"),
        }
    }

    fn aborted(world: &World, promise: &str, text: String) -> Self {
        let broken = ReportedViolation { at: Duration::ZERO, promise: promise.to_owned(), text, subject: None };
        let (trace, bytes, elapsed) = Default::default();
        Self {
            world: world.clone(),
            broken: Some(broken),
            trace,
            bytes,
            elapsed,
            counts: BTreeMap::new(),
            methods: BTreeSet::new(),
            story: Vec::new(),
        }
    }
}

/// The futures of whole servers are large in unoptimised builds.
pub(crate) const STACK_SIZE: usize = 64 << 20;

/// A world that takes longer than this in real time is considered hung.
const WORLD_TIMEOUT: Duration = Duration::from_secs(300);
