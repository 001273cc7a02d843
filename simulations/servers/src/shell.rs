//! The operator's machine, on which the commands of `meridian` run.

use std::{
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
};

use cli::{interpreter::Interpreter, terminal::Terminal};
use futures_util::future::BoxFuture;
use replicator::time::Timestamp;
use tonic::transport::{Channel, Endpoint, Error};

use crate::{
    clock::Clock,
    host::Background,
    ledger::Ledger,
    network::{Network, Site},
};

/// Connects commands to the simulated network and clock, and answers their questions with yes.
pub(crate) struct Shell {
    ledger: Ledger,
    clock: Arc<Clock>,
}

/// What one command sees of the world.
struct Process {
    site: Site,
    network: Network,
    connections: Background,
    clock: Arc<Clock>,
    output: Mutex<String>,
    /// Where its notes go.
    log: Ledger,
}

/// Closes the connections of a command when it ends or is killed.
struct CloseOnDrop(Background);

impl Shell {
    pub(crate) fn new(ledger: &Ledger) -> Self {
        Self { ledger: ledger.clone(), clock: Arc::new(Clock::new()) }
    }

    /// Starts a command in the region of the member with this index, unless the words are no command. It ends with its exit code
    /// and its standard output, or with its error.
    pub(crate) fn start(
        &self,
        network: &Network,
        region: usize,
        words: &[&str],
    ) -> Result<impl Future<Output = Result<(ExitCode, String), String>> + use<>, String> {
        let connections = CloseOnDrop(Background::new(&self.ledger, "the command line"));
        let process = Arc::new(Process {
            site: Site::Callers(region),
            network: network.clone(),
            connections: connections.0.clone(),
            clock: self.clock.clone(),
            output: Mutex::default(),
            log: self.ledger.clone(),
        });
        let command = Interpreter::default().start(words, process.clone())?;
        Ok(async move {
            let _connections = connections;
            let code = command.await?;
            Ok((code, std::mem::take(&mut *process.output.lock().unwrap_or_else(PoisonError::into_inner))))
        })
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
        self.log.note(format!("  {line}"));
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
