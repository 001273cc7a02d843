//! What the cluster's health means for the calls of each namespace.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use replicator::ids::NamespaceId;
use tokio::time::sleep;

/// What a call can expect. A namespace without an outlook is served or forwarded, and fails over only by hand.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outlook {
    /// If its active cluster is lost, the quorum fails it over.
    Automatic,
    /// That is happening.
    FailingOver,
    /// This cluster can neither serve nor forward its calls.
    Unavailable,
}

/// The outlook of each namespace. Clones share them.
#[derive(Clone)]
pub struct Outlooks(Arc<watch::Sender<BTreeMap<NamespaceId, Outlook>>>);

impl Default for Outlooks {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeMap::new())))
    }
}

impl Outlooks {
    /// Replaces all outlooks.
    pub fn set(&self, all: BTreeMap<NamespaceId, Outlook>) {
        if *self.0.borrow() != all {
            self.0.send_modify(|before| *before = all);
        }
    }

    pub(crate) fn of(&self, namespace: NamespaceId) -> Option<Outlook> {
        self.0.borrow().get(&namespace).copied()
    }

    /// Returns when a long poll should end as if it had timed out, so that the next one can go to another cluster. An
    /// error would make the SDK back off.
    pub(crate) async fn until_unavailable(&self, namespace: NamespaceId) {
        if self.of(namespace) == Some(Outlook::Unavailable) {
            sleep(MIN_POLL_TIME).await;
        }
        self.wait_for_unavailable(namespace).await;
    }

    /// Returns as soon as a namespace is unavailable.
    pub(crate) async fn wait_for_unavailable(&self, namespace: NamespaceId) {
        let mut changes = self.0.subscribe();
        while self.of(namespace) != Some(Outlook::Unavailable) {
            // This holds the sender, so the channel is never closed.
            let _ = changes.changed().await;
        }
    }
}

/// Keeps a worker that has nowhere else to go from polling in a tight loop.
const MIN_POLL_TIME: Duration = Duration::from_secs(2);
