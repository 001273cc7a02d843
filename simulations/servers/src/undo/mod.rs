//! An operator who undoes mistakes: soft deletions, holds and rewinds, by the code of the command line, while faults and failovers go on.

mod stops;

use std::{cell::RefCell, process::ExitCode, time::Duration};

use cli::interpreter::Interpreter;
use futures_util::future::join_all;
use serde::Deserialize;
use simulations::{
    program::QUEUE,
    random::{Random, Range},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub(crate) use self::stops::Stops;
use crate::{
    client::NAMESPACE, configuration, ledger::Ledger, network::Network, operator::name, plan::CLUSTERS, shell::Shell,
};

/// One thing that the operator does, at a time and through a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Undo {
    at: Duration,
    via: usize,
    action: Action,
}

#[derive(Clone, Copy, Debug)]
enum Action {
    SoftDelete(Reversal),
    /// A hold of the namespace, or of its only task queue.
    Hold(HoldScope, HoldEnd),
    /// A rewind to this long ago.
    Rewind(Duration),
    /// What the guide does after a bad deployment: a hold, a rewind to this long ago, and the release.
    RewindUnderHold(Duration),
}

/// When, and through which cluster, the operator reverses a command.
#[derive(Clone, Copy, Debug)]
struct Reversal {
    after: Duration,
    via: usize,
}

#[derive(Clone, Copy, Debug)]
enum HoldScope {
    Namespace,
    TaskQueue,
}

#[derive(Clone, Copy, Debug)]
enum HoldEnd {
    Released(Reversal),
    ByItself(Duration),
}

impl Undo {
    /// Draws a soft deletion, a hold and a rewind, and up to three more. They may overlap.
    pub(crate) fn draw_all(random: &mut Random, duration: Duration) -> Vec<Self> {
        let count = 3 + random.index(4);
        let draw = |number: usize| {
            let time = random.duration(Range::millis(1_000, 16_000));
            let reversal = Reversal { after: time, via: random.index(CLUSTERS) };
            let scope = *random.pick(&[HoldScope::Namespace, HoldScope::TaskQueue]);
            let actions = [
                Action::SoftDelete(reversal),
                Action::Hold(scope, *random.pick(&[HoldEnd::Released(reversal), HoldEnd::ByItself(time)])),
                *random.pick(&[Action::Rewind(time), Action::RewindUnderHold(time)]),
            ];
            let action = actions.get(number).copied().unwrap_or_else(|| *random.pick(&actions));
            Self { at: random.duration(Range(Duration::from_secs(2), duration)), via: random.index(CLUSTERS), action }
        };
        (0..count).map(draw).collect()
    }
}

pub(crate) struct Operator {
    interpreter: RefCell<Interpreter>,
    shell: Shell,
    ledger: Ledger,
}

/// What the operator reads in the output of `status`.
#[derive(Deserialize)]
struct Status {
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    check: String,
    command: Option<String>,
}

impl Operator {
    pub(crate) fn new(network: &Network, ledger: &Ledger) -> Self {
        Self { interpreter: RefCell::default(), shell: Shell::new(network, ledger), ledger: ledger.clone() }
    }

    /// Runs each command once. A command that fails may leave the namespace stopped, which [`Self::resume`] ends.
    pub(crate) async fn carry_out(&self, begin: Instant, undos: &[Undo]) {
        join_all(undos.iter().map(async |undo| {
            sleep_until(begin + undo.at).await;
            self.carry_out_one(undo.via, undo.action).await;
        }))
        .await;
    }

    async fn carry_out_one(&self, via: usize, action: Action) {
        match action {
            Action::SoftDelete(reversal) => {
                self.change(via, &format!("namespace soft-delete {NAMESPACE}"), "undo: soft deletion").await;
                sleep(reversal.after).await;
                self.change(reversal.via, &format!("namespace restore {NAMESPACE}"), "undo: restore").await;
            }
            Action::Hold(scope, HoldEnd::ByItself(time)) => {
                self.hold(via, scope, &format!(" --for {}ms", time.as_millis())).await;
            }
            Action::Hold(scope, HoldEnd::Released(reversal)) => {
                self.hold(via, scope, "").await;
                sleep(reversal.after).await;
                self.release(reversal.via).await;
            }
            Action::Rewind(time) => self.rewind(via, time).await,
            Action::RewindUnderHold(time) => {
                self.hold(via, HoldScope::Namespace, "").await;
                self.rewind(via, time).await;
                self.release(via).await;
            }
        }
    }

    async fn hold(&self, via: usize, scope: HoldScope, end: &str) {
        let queue = match scope {
            HoldScope::Namespace => String::new(),
            HoldScope::TaskQueue => format!(" --task-queue {QUEUE}"),
        };
        // The reason tells this hold from an earlier one.
        let reason = self.ledger.elapsed().as_micros();
        self.change(via, &format!("hold {NAMESPACE}{queue} --reason at-{reason}{end}"), "undo: hold").await;
    }

    async fn release(&self, via: usize) {
        self.change(via, &format!("hold {NAMESPACE} --release"), "undo: release").await;
    }

    async fn rewind(&self, via: usize, time: Duration) {
        self.change(via, &format!("rewind {NAMESPACE} --to {}ms", time.as_millis()), "undo: rewind").await;
    }

    /// Runs the commands with which `status` advises to end soft deletions and holds. Returns whether no cluster has reported any.
    pub(crate) async fn resume(&self) -> bool {
        let mut is_running = true;
        for cluster in 0..CLUSTERS {
            let Ok((_, output)) = self.run(cluster, "status -o json").await else { return false };
            let status: Status = serde_json::from_str(&output).expect("`status` prints JSON");
            let stops = status.findings.into_iter().filter(|it| ["soft-deleted", "hold"].contains(&it.check.as_str()));
            for command in stops.filter_map(|it| it.command) {
                is_running = false;
                self.change(cluster, command.trim_start_matches("meridian "), "undo: followed advice").await;
            }
        }
        is_running
    }

    async fn change(&self, via: usize, line: &str, counter: &'static str) {
        self.ledger.note(format!("{}$ meridian {line}", name(via)));
        let (counter, text) = match self.run(via, line).await {
            Ok((code, output)) if code == ExitCode::SUCCESS => (counter, output),
            Ok((_, text)) | Err(text) => ("undo: a command failed", text),
        };
        self.ledger.count(counter);
        self.ledger.note(format!("`{line}` has ended: {}", text.trim_end()));
    }

    async fn run(&self, via: usize, line: &str) -> Result<(ExitCode, String), String> {
        let address = configuration::address(name(via));
        let words = Vec::from_iter(line.split(' ').chain(["--address", &address]));
        let started = self.shell.start(&mut self.interpreter.borrow_mut(), via, &words, None);
        let command = started.inspect_err(|usage| self.ledger.report_violation("a command can be parsed", usage))?;
        timeout(PATIENCE, command).await.map_err(|_| "the operator has lost patience".to_owned())?
    }
}

/// The operator kills a command that takes longer. A rewind goes on in the servers.
const PATIENCE: Duration = Duration::from_secs(15);
