//! What the steps need from the program that runs them.

use std::{rc::Rc, time::Duration};

use channel::Transport;
use futures_util::future::LocalBoxFuture;
use os::Failed;
use tonic::Status;

/// The operator's credentials and terminal.
pub trait Operator {
    /// Connects to a cluster.
    fn connect<'a>(&'a self, address: &'a str) -> LocalBoxFuture<'a, Result<Transport, Failed>>;

    /// Describes the error of a call. `doing` completes the phrase "cannot ...".
    fn failed(&self, address: &str, doing: &str, status: &Status) -> Failed;

    /// Shows a line of progress.
    fn note(&self, text: &str);

    /// Asks before a step that cannot be undone.
    fn confirm(&self, question: &str) -> bool;
}

/// A cluster, as an operator reaches it.
#[derive(Clone)]
pub struct Address {
    /// Its gRPC address.
    pub address: String,
    /// Who calls it.
    pub operator: Rc<dyn Operator>,
}

impl Address {
    pub(crate) async fn connect(&self) -> Result<Transport, Failed> {
        self.operator.connect(&self.address).await
    }

    pub(crate) fn failed(&self, doing: &str, status: &Status) -> Failed {
        self.operator.failed(&self.address, doing, status)
    }

    pub(crate) fn note(&self, text: &str) {
        self.operator.note(text);
    }

    pub(crate) async fn wait_for(
        &self,
        patience: Duration,
        pending: impl AsyncFnMut() -> Result<Option<String>, Failed>,
    ) -> Result<(), Failed> {
        reports::progress::wait_for(patience, |text| self.note(text), pending).await.map_err(Failed)
    }
}
