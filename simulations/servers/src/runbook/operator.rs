//! The operator's machine, on which the commands of `meridian` run.

use std::{
    cell::RefCell,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use cli::{interpreter::Interpreter, terminal::Terminal};
use futures_util::future::BoxFuture;
use replicator::time::Timestamp;
use serde::de::DeserializeOwned;
use tokio::{sync::watch, time::timeout};
use tonic::transport::{Channel, Endpoint, Error};

use super::members::Member;
use crate::{
    host::{Background, Clock},
    ledger::Ledger,
    network::{Network, Site},
    quorum::calls::CallResult,
};

pub(super) struct Operator {
    interpreter: RefCell<Interpreter>,
    network: Network,
    ledger: Ledger,
    clock: Arc<Clock>,
    /// How many changes the operator has begun.
    pub(super) changes: watch::Sender<usize>,
}

/// What one command sees of the world.
struct Process {
    site: Site,
    network: Network,
    connections: Background,
    clock: Arc<Clock>,
    output: Mutex<String>,
    /// Where its notes go, if they are of interest.
    log: Option<Ledger>,
}

/// Closes the connections of a command when it ends or is killed.
struct CloseOnDrop(Background);

impl Operator {
    pub(super) fn new(network: &Network, ledger: &Ledger) -> Self {
        Self {
            interpreter: RefCell::default(),
            network: network.clone(),
            ledger: ledger.clone(),
            clock: Arc::new(Clock::new(0)),
            changes: watch::Sender::new(0),
        }
    }

    /// Runs a command that changes something, and confirms all its questions.
    pub(super) async fn change(&self, at: &Member, line: &str) -> CallResult {
        let run = async {
            match self.run(at, line, Some(self.ledger.clone())).await? {
                (code, _) if code == ExitCode::SUCCESS => Ok(()),
                (_, output) => Err(output),
            }
        };
        self.change_by(&format!("{}$ meridian {line}", at.name), run).await
    }

    /// Makes a change with another tool, such as the `temporal` CLI.
    pub(super) async fn change_by<T>(&self, what: &str, change: impl Future<Output = CallResult<T>>) -> CallResult<T> {
        self.ledger.note(what.into());
        self.changes.send_modify(|count| *count += 1);
        let result = change.await;
        self.ledger.count(if result.is_ok() { "operator: change made" } else { "operator: change failed" });
        self.ledger.note(result.as_ref().map_or_else(|reason| format!("  failed: {reason}"), |_| "  done".into()));
        result
    }

    /// The JSON documents that a command prints.
    pub(super) async fn read<T: DeserializeOwned>(&self, at: &Member, line: &str) -> CallResult<Vec<T>> {
        let (_, output) = self.run(at, &format!("{line} -o json"), None).await?;
        let documents = serde_json::Deserializer::from_str(&output).into_iter().collect::<Result<_, _>>();
        Ok(documents.unwrap_or_else(|error| panic!("`meridian {line}` has printed {output}: {error}")))
    }

    async fn run(&self, at: &Member, line: &str, log: Option<Ledger>) -> CallResult<(ExitCode, String)> {
        let (address, mut words) = (at.address(), Vec::from_iter(line.split(' ')));
        if !words.contains(&"--address") {
            words.extend(["--address", &address]);
        }
        let connections = CloseOnDrop(Background::new(&self.ledger));
        let process = Arc::new(Process {
            site: Site::Callers(at.index),
            network: self.network.clone(),
            connections: connections.0.clone(),
            clock: self.clock.clone(),
            output: Mutex::default(),
            log,
        });
        let started = self.interpreter.borrow_mut().start(&words, process.clone());
        let command = started.inspect_err(|usage| self.ledger.report_violation("a command can be parsed", usage))?;
        let code = timeout(PATIENCE, command).await.map_err(|_| "the operator has lost patience".to_owned())??;
        let output = std::mem::take(&mut *process.output.lock().unwrap_or_else(PoisonError::into_inner));
        Ok((code, output))
    }
}

impl Terminal for Process {
    fn connect(&self, endpoint: Endpoint) -> BoxFuture<'_, Result<Channel, Error>> {
        Box::pin(self.network.open(self.site, endpoint, self.connections.clone()))
    }

    fn connect_lazily(&self, endpoint: Endpoint) -> Channel {
        self.network.open_lazily(self.site, endpoint, self.connections.clone())
    }

    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    fn print(&self, text: &str) {
        self.output.lock().unwrap_or_else(PoisonError::into_inner).push_str(text);
    }

    fn note(&self, line: &str) {
        self.log.iter().for_each(|log| log.note(format!("  {line}")));
    }

    fn confirm(&self, _: &str) -> bool {
        true
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// The operator kills a command that takes longer.
const PATIENCE: Duration = Duration::from_secs(70);
