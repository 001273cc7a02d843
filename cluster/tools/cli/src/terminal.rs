//! What a command takes from its surroundings: connections, the clock, signals, and the operator who reads and answers.
//!
//! These are the operating system's, unless the command runs on a [`Terminal`]. The simulator's operator uses one, so
//! that it runs the code that real operators run.

use std::{env, future::pending, sync::Arc};

use futures_util::future::BoxFuture;
use replicator_types::time::Timestamp;
use tonic::transport::{Channel, Endpoint, Error};

/// Takes the place of the operating system and of the operator. It has no TLS, and sends no signals.
pub trait Terminal: Send + Sync {
    /// Opens a connection.
    fn connect(&self, endpoint: Endpoint) -> BoxFuture<'_, Result<Channel, Error>>;
    /// A channel that connects on its first use.
    fn connect_lazily(&self, endpoint: Endpoint) -> Channel;
    /// The wall-clock time.
    fn now(&self) -> Timestamp;
    /// Takes text for standard output.
    fn print(&self, text: &str);
    /// Takes a line for standard error.
    fn note(&self, line: &str);
    /// Answers a question with yes or no.
    fn confirm(&self, question: &str) -> bool;
}

tokio::task_local! {
    static TERMINAL: Arc<dyn Terminal>;
}

pub(crate) async fn run_on<T>(terminal: Arc<dyn Terminal>, command: impl Future<Output = T>) -> T {
    TERMINAL.scope(terminal, command).await
}

/// The terminal on which the present command runs; `None` for the operating system's.
pub(crate) fn current() -> Option<Arc<dyn Terminal>> {
    TERMINAL.try_with(Arc::clone).ok()
}

pub(crate) fn wall_clock() -> Timestamp {
    current().map_or_else(os::wall_clock, |terminal| terminal.now())
}

/// Who runs the command.
pub(crate) fn user_name() -> String {
    let logged_in = env::var("USER").or_else(|_| env::var("LOGNAME")).ok();
    logged_in.filter(|_| current().is_none()).unwrap_or_else(|| "an operator".to_owned())
}

/// Like [`os::Signals`].
pub(crate) struct Signals(Option<os::Signals>);

impl Signals {
    pub(crate) fn listen() -> Self {
        Self(current().is_none().then(os::Signals::listen))
    }

    pub(crate) async fn stop_requested(&mut self) {
        match &mut self.0 {
            Some(signals) => signals.stop_requested().await,
            None => pending().await,
        }
    }
}
