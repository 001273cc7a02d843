//! After the store was restored from a backup, fetches the other clusters' namespace records
//! ([`replicator_types::namespace::recovery`]).
//!
//! Every peer is asked for all its namespaces: what it sent after the backup is lost here, and it would not send that
//! again. A namespace of the backup waits for every peer, because it may have been shared with any of them since.
//! Clusters that an operator has disconnected, or has removed from the namespace since this process started, do not
//! count: they may be gone permanently. Finally, the [`Arbiter`] determines whether a quorum governs the namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join},
    stream,
};
use replicator_types::{
    ids::{Life, NamespaceId},
    namespace::{Namespace, recovery},
    version::ClusterName,
};
use tokio_util::sync::CancellationToken;

use crate::{clusters::Clusters, named_peers::NamedPeers, namespaces::Namespaces, peer::Peer};

/// Decides how a namespace resumes once all its peers have responded, or returns why it cannot yet.
pub type Arbiter = Arc<dyn Fn(Arc<Namespace>, Vec<Peer>) -> BoxFuture<'static, Result<Ruling, String>> + Send + Sync>;

/// How a namespace resumes after a restore.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ruling {
    /// No quorum governs it. If it is active here, this cluster takes a new failover version by itself.
    Ungoverned,
    /// Its record reflects what the quorum has decided since the restore.
    Decided,
}

/// Tracks which peers have responded since this process started, and resumes namespaces.
#[derive(Clone)]
pub(crate) struct Recall {
    clusters: Clusters,
    namespaces: Namespaces,
    named: NamedPeers,
    heard: Arc<watch::Sender<BTreeSet<ClusterName>>>,
    /// The namespaces that awaited recovery when this process started, each with its clusters at that time.
    restored: Arc<BTreeMap<NamespaceId, BTreeSet<ClusterName>>>,
    arbiter: Arc<OnceLock<Arbiter>>,
}

impl Recall {
    pub(crate) fn new(clusters: Clusters, namespaces: Namespaces, named: NamedPeers) -> Self {
        let all = namespaces.list().into_iter().filter(|known| recovery::is_waiting(known, namespaces.life()));
        let restored = Arc::new(all.map(|known| (known.id, known.members().cloned().collect())).collect());
        let heard = Arc::new(watch::Sender::new(BTreeSet::new()));
        let recall = Self { clusters, namespaces, named, heard, restored, arbiter: Arc::default() };
        for (namespace, others) in recall.resting().into_iter().filter(|(_, others)| !others.is_empty()) {
            tracing::warn!(
                namespace,
                clusters = others.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", "),
                "the store was restored from a backup: the namespace is paused until these clusters have \
                     responded"
            );
        }
        recall
    }

    /// From this call on, no namespace resumes without the arbiter's ruling.
    pub(crate) fn defer_to(&self, arbiter: Arbiter) {
        assert!(self.arbiter.set(arbiter).is_ok(), "a cluster has one quorum");
    }

    /// Whether a peer still has to send all its namespaces.
    pub(crate) fn wants(&self, peer: &ClusterName) -> bool {
        self.is_restored() && !self.heard.borrow().contains(peer)
    }

    /// Records that a peer has sent all its namespaces, and that they were merged.
    pub(crate) fn note(&self, peer: &ClusterName) {
        if !self.heard.borrow().contains(peer) {
            self.heard.send_modify(|heard| _ = heard.insert(peer.clone()));
        }
    }

    /// Waits until every connected peer has sent its namespaces, for at most `patience`.
    pub(crate) async fn first_word(&self, patience: Duration) {
        let mut heard = self.heard.subscribe();
        let peers: BTreeSet<ClusterName> = self.clusters.view().peers.keys().cloned().collect();
        let all = heard.wait_for(|heard| peers.is_subset(heard));
        if tokio::time::timeout(patience, all).await.is_err() {
            tracing::info!("not every peer has sent its namespaces; continuing with the stored records");
        }
    }

    /// Until `stop`, resumes each namespace as soon as all its peers have responded.
    pub(crate) async fn run(self, stop: CancellationToken) {
        if self.is_restored() {
            stop.run_until_cancelled(join(self.named.connect(), self.resume_all())).await;
        }
    }

    async fn resume_all(&self) {
        let (mut heard, mut clusters) = (self.heard.subscribe(), self.clusters.watch());
        let (mut namespaces, mut named) = (self.namespaces.watch(), self.named.watch());
        let mut logged = BTreeMap::new();
        loop {
            heard.mark_unchanged();
            clusters.mark_unchanged();
            namespaces.mark_unchanged();
            named.mark_unchanged();
            let ready: Vec<_> = self.waiting().into_iter().filter(|known| self.awaited(known).is_empty()).collect();
            let tries = stream::iter(ready).map(|known| self.resume(known)).buffered(AT_ONCE);
            let held: BTreeMap<_, _> = tries.filter_map(|tried| std::future::ready(tried.err())).collect().await;
            for (namespace, cause) in held.iter().filter(|(name, cause)| logged.get(*name) != Some(*cause)) {
                tracing::warn!(namespace, cause, "the namespace cannot resume yet");
            }
            logged = held;
            tokio::select! {
                biased;
                _ = heard.changed() => {}
                _ = clusters.changed() => {}
                _ = namespaces.changed() => {}
                _ = named.changed() => {}
                () = tokio::time::sleep(RETRY), if !logged.is_empty() => {}
            }
        }
    }

    /// Resumes a namespace whose peers have all responded, or returns its name and why it cannot resume.
    async fn resume(&self, known: Arc<Namespace>) -> Result<(), (String, String)> {
        let namespace = known.name.clone();
        let ruling = match self.arbiter.get() {
            Some(arbiter) => arbiter(known.clone(), self.peers(&known)).await,
            None => Ok(Ruling::Ungoverned),
        };
        let ruling = ruling.map_err(|cause| (namespace.clone(), cause))?;
        let version = self.namespaces.resume(namespace.clone(), ruling).await;
        let version = version.map_err(|status| (namespace.clone(), status.message().to_owned()))?;
        tracing::info!(namespace, version, "namespace resumed after the restore");
        Ok(())
    }

    /// The namespaces that await recovery, each with the clusters that have yet to respond.
    pub(crate) fn resting(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        self.waiting().iter().map(|known| (known.name.clone(), self.awaited(known))).collect()
    }

    fn waiting(&self) -> Vec<Arc<Namespace>> {
        if !self.is_restored() {
            return Vec::new();
        }
        let (view, life) = (self.clusters.view(), self.namespaces.life());
        let mut all = self.namespaces.list();
        all.retain(|known| recovery::is_waiting(known, life) && known.is_on(view.current()));
        all
    }

    /// The connected clusters that may have a newer record of a namespace.
    fn peers(&self, known: &Namespace) -> Vec<Peer> {
        let (view, then) = (self.clusters.view(), self.restored.get(&known.id));
        let counts = |peer: &&Peer| known.is_on(&peer.name) || then.is_some_and(|then| !then.contains(&peer.name));
        view.peers.values().filter(counts).cloned().collect()
    }

    /// The namespace's peers that have not responded, and the addresses of named peers that are not connected yet.
    fn awaited(&self, known: &Namespace) -> BTreeSet<ClusterName> {
        // The order matters: a named peer is connected before it is removed from the pending set.
        let named = if self.restored.contains_key(&known.id) { self.named.pending() } else { BTreeSet::new() };
        let peers = self.peers(known).into_iter().map(|peer| peer.name);
        let unheard = peers.filter(|name| !self.heard.borrow().contains(name));
        unheard.chain(named.iter().map(|address| address.as_str().into())).collect()
    }

    /// A store that was never restored has lost nothing.
    fn is_restored(&self) -> bool {
        self.namespaces.life() != Life::FIRST
    }
}

/// How long to wait before retrying a namespace that could not resume.
const RETRY: Duration = Duration::from_millis(250);

/// The maximum number of concurrent calls of the arbiter.
const AT_ONCE: usize = 16;
