//! What all tasks of a run work with.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use replicator_types::clock_trust::CLOCK_TOLERANCE;
use scenario::Scenario;
use tokio_util::sync::CancellationToken;

use crate::{
    gateway::Gateway,
    namespaces::Namespaces,
    outcome::Failure,
    rewind::Rewind,
    shared::Shared,
    testbed::Testbed,
    timeline::Timeline,
    traffic::{Seen, WorkflowKey},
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
    /// The workflows that the operator has discarded, because every copy was damaged.
    pub(crate) discarded: Shared<BTreeSet<WorkflowKey>>,
    /// The `rewind` steps that have fired.
    pub(crate) rewinds: Shared<Vec<Rewind>>,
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

    /// Awaits a request. If it `accepts_loss`, the testbed hears of its start and of its end.
    pub(crate) async fn request<T>(&self, accepts_loss: bool, request: impl Future<Output = T>) -> T {
        let announce = || {
            if accepts_loss {
                self.testbed.on_forced_request();
            }
        };
        announce();
        let answer = request.await;
        announce();
        answer
    }

    /// Leaves out the inputs whose runs retention may have removed by now.
    pub(crate) fn forget_expired(&self, seen: &mut Seen) {
        let tolerance = if self.scenario.has_clock_fault() { CLOCK_TOLERANCE } else { Duration::ZERO };
        let (retention, now) = (self.scenario.deployment.retention().saturating_sub(tolerance), self.timeline.now());
        seen.inputs.retain(|_, timing| now < timing.first_sent + retention);
    }

    /// Whether faults may have destroyed the last copy of a write to a workflow. Without the testbed's word, any restore may have.
    pub(crate) fn may_have_lost_every_copy(&self, WorkflowKey { namespace, id }: &WorkflowKey) -> bool {
        let known = self.testbed.has_lost_every_copy(namespace, id, &self.namespaces.clusters(namespace));
        known.unwrap_or_else(|| self.scenario.has_restore() || self.scenario.loses_database())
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
