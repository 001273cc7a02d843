//! What all tasks of a run work with.

use std::sync::Arc;

use futures_util::{FutureExt, future::BoxFuture};
use scenario::Scenario;
use tokio_util::sync::CancellationToken;

use crate::{
    gateway::Gateway, namespaces::Namespaces, outcome::Failure, shared::Shared, testbed::Testbed, timeline::Timeline,
};

/// Clones share all state.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) scenario: Arc<Scenario>,
    pub(crate) testbed: Arc<dyn Testbed>,
    pub(crate) gateway: Gateway,
    pub(crate) namespaces: Namespaces,
    pub(crate) timeline: Timeline,
    pub(crate) failures: Shared<Vec<Failure>>,
    /// Whether an advised command has accepted the loss of writes.
    pub(crate) has_accepted_loss: Shared<bool>,
    /// Cancelled when the load stops, and no further step may fire.
    pub(crate) ended: CancellationToken,
    /// Cancelled when the checks after that are done too.
    pub(crate) finished: CancellationToken,
}

impl Context {
    /// Runs a task until the run has finished.
    pub(crate) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.testbed.spawn(self.finished.clone().run_until_cancelled_owned(task).map(drop).boxed());
    }

    /// Keeps the first failure of each step, expectation and invariant.
    pub(crate) fn fail(&self, failure: Failure) {
        let mut failures = self.failures.lock();
        if !failures.iter().any(|it| it.is_like(&failure) && it.line == failure.line) {
            self.timeline.note(format!("FAILED: {failure}"));
            failures.push(failure);
        }
    }
}
