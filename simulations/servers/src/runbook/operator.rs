//! The operator, who runs commands and reads what they print.

use std::{cell::RefCell, process::ExitCode, time::Duration};

use cli::interpreter::Interpreter;
use serde::de::DeserializeOwned;
use tokio::{sync::watch, time::timeout};

use super::members::Member;
use crate::{ledger::Ledger, network::Network, quorum::calls::CallResult, shell::Shell};

pub(super) struct Operator {
    interpreter: RefCell<Interpreter>,
    shell: Shell,
    ledger: Ledger,
    /// How many changes the operator has begun.
    pub(super) changes: watch::Sender<usize>,
}

impl Operator {
    pub(super) fn new(network: &Network, ledger: &Ledger) -> Self {
        Self {
            interpreter: RefCell::default(),
            shell: Shell::new(network, ledger),
            ledger: ledger.clone(),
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
        let started = self.shell.start(&mut self.interpreter.borrow_mut(), at.index, &words, log);
        let command = started.inspect_err(|usage| self.ledger.report_violation("a command can be parsed", usage))?;
        timeout(PATIENCE, command).await.map_err(|_| "the operator has lost patience".to_owned())?
    }
}

/// The operator kills a command that takes longer.
const PATIENCE: Duration = Duration::from_secs(70);
