//! After the store was restored from a backup, asks other clusters what they know of namespaces
//! ([`replicator_types::namespace::recovery`]).
//!
//! Every peer is asked for all its namespaces: what it sent after the backup is lost here, and it would not send that
//! again. A namespace goes on when all its other clusters have answered. Clusters that an operator has removed from the
//! namespace or disconnected do not count, because they may be gone for good.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use replicator_types::{ids::Life, namespace::recovery, version::ClusterName};
use tokio_util::sync::CancellationToken;

use crate::{clusters::Clusters, namespaces::Namespaces};

/// The peers that have answered since this process started.
#[derive(Clone)]
pub(crate) struct Recall {
    clusters: Clusters,
    namespaces: Namespaces,
    heard: Arc<watch::Sender<BTreeSet<ClusterName>>>,
}

impl Recall {
    pub(crate) fn new(clusters: Clusters, namespaces: Namespaces) -> Self {
        let recall = Self { clusters, namespaces, heard: Arc::new(watch::Sender::new(BTreeSet::new())) };
        for (namespace, others) in recall.resting().into_iter().filter(|(_, others)| !others.is_empty()) {
            tracing::warn!(
                namespace,
                clusters = others.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", "),
                "the store was brought back from a backup: the namespace rests until these were asked"
            );
        }
        recall
    }

    /// Whether a peer still has to send all its namespaces.
    pub(crate) fn wants(&self, peer: &ClusterName) -> bool {
        self.is_restored() && !self.heard.borrow().contains(peer)
    }

    /// A peer has sent all its namespaces, and they were merged.
    pub(crate) fn note(&self, peer: &ClusterName) {
        if !self.heard.borrow().contains(peer) {
            self.heard.send_modify(|heard| _ = heard.insert(peer.clone()));
        }
    }

    /// Wait until every connected peer has sent its namespaces, but no longer than `patience`.
    pub(crate) async fn first_word(&self, patience: Duration) {
        let mut heard = self.heard.subscribe();
        let peers: BTreeSet<ClusterName> = self.clusters.view().peers.keys().cloned().collect();
        let all = heard.wait_for(|heard| peers.is_subset(heard));
        if tokio::time::timeout(patience, all).await.is_err() {
            tracing::info!("not every peer says where namespaces are active; going on as it was");
        }
    }

    /// Until `stop`, let each namespace go on as soon as all its clusters were asked.
    pub(crate) async fn run(self, stop: CancellationToken) {
        if !self.is_restored() {
            return;
        }
        let (mut heard, mut clusters) = (self.heard.subscribe(), self.clusters.watch());
        let mut namespaces = self.namespaces.watch();
        loop {
            heard.mark_unchanged();
            clusters.mark_unchanged();
            namespaces.mark_unchanged();
            let is_written = self.go_on().await;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                _ = heard.changed() => {}
                _ = clusters.changed() => {}
                _ = namespaces.changed() => {}
                () = tokio::time::sleep(RETRY), if !is_written => {}
            }
        }
    }

    /// Namespaces that wait, and the clusters that still have to be asked about each.
    pub(crate) fn resting(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        if !self.is_restored() {
            return BTreeMap::new();
        }
        let (view, heard, life) = (self.clusters.view(), self.heard.borrow().clone(), self.namespaces.life());
        let is_asked = |name: &&ClusterName| view.peers.contains_key(*name) && !heard.contains(*name);
        let all = self.namespaces.list().into_iter();
        let resting = all.filter(|known| recovery::is_wanted(known, life) && known.is_on(view.current()));
        resting.map(|known| (known.name.clone(), known.members().filter(is_asked).cloned().collect())).collect()
    }

    /// Let namespaces go on whose clusters were all asked. Answers whether that could be written.
    async fn go_on(&self) -> bool {
        let mut is_written = true;
        for (namespace, _) in self.resting().into_iter().filter(|(_, others)| others.is_empty()) {
            match self.namespaces.resume(namespace.clone()).await {
                Ok(version) => tracing::info!(namespace, version, "goes on after the backup was brought back"),
                Err(status) => {
                    tracing::warn!(namespace, cause = status.message(), "cannot go on yet");
                    is_written = false;
                }
            }
        }
        is_written
    }

    /// A store that was never restored has lost nothing.
    fn is_restored(&self) -> bool {
        self.namespaces.life() != Life::FIRST
    }
}

/// How long to wait before a failed write is tried again.
const RETRY: Duration = Duration::from_secs(1);
