//! After the store was restored from a backup, fetches the other clusters' namespace records
//! ([`replicator_types::namespace::recovery`]).
//!
//! Every peer is asked for all its namespaces: what it sent after the backup is lost here, and it would not send that
//! again. A namespace of the backup waits for every peer, because it may have been shared with any of them since.
//! Clusters that an operator has disconnected, or has removed from the namespace since this process started, do not
//! count: they may be gone permanently. Finally, the [`Arbiter`] determines whether a quorum governs the namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    future::{BoxFuture, join3},
    stream,
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{Namespace, recovery},
    version::ClusterName,
};
use tokio_util::sync::CancellationToken;

use crate::{
    clusters::Clusters,
    named_peers::NamedPeers,
    namespaces::{Namespaces, Ruling},
    peer::Peer,
    replaced_peers::accept_replaced_peers,
};

/// Decides how a namespace resumes once all its peers have responded, or returns why it cannot yet.
pub type Arbiter = Arc<dyn Fn(Arc<Namespace>, Vec<Peer>) -> BoxFuture<'static, Result<Ruling, String>> + Send + Sync>;

/// Tracks which peers have responded since this process started, and resumes namespaces.
#[derive(Clone)]
pub(crate) struct RestoreRecovery {
    clusters: Clusters,
    namespaces: Namespaces,
    named: NamedPeers,
    responded: Arc<watch::Sender<BTreeSet<ClusterName>>>,
    /// The namespaces that awaited recovery when this process started, each with its clusters at that time.
    restored: Arc<BTreeMap<NamespaceId, BTreeSet<ClusterName>>>,
}

impl RestoreRecovery {
    pub(crate) fn new(clusters: Clusters, namespaces: Namespaces, named: NamedPeers) -> Self {
        let all = namespaces
            .list()
            .into_iter()
            .filter(|known| recovery::needs_recovery(known, namespaces.store_incarnation()));
        let restored = Arc::new(all.map(|known| (known.id, known.members().cloned().collect())).collect());
        let responded = Arc::new(watch::Sender::new(BTreeSet::new()));
        let this = Self { clusters, namespaces, named, responded, restored };
        for (namespace, others) in this.awaiting_recovery().into_iter().filter(|(_, others)| !others.is_empty()) {
            tracing::warn!(
                namespace,
                clusters = others.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(", "),
                "the store was restored from a backup: the namespace is paused until these clusters have \
                     responded"
            );
        }
        this
    }

    /// Whether a peer still has to send all its namespaces.
    pub(crate) fn needs_snapshot(&self, peer: &ClusterName) -> bool {
        self.is_restored() && !self.responded.borrow().contains(peer)
    }

    /// Records that a peer has sent all its namespaces, and that they were merged.
    pub(crate) fn record_response(&self, peer: &ClusterName) {
        if !self.responded.borrow().contains(peer) {
            self.responded.send_modify(|responded| _ = responded.insert(peer.clone()));
        }
    }

    /// Waits until every connected peer has sent its namespaces, for at most `max_wait`.
    pub(crate) async fn wait_for_initial_sync(&self, max_wait: Duration) {
        let mut responded = self.responded.subscribe();
        let peers: BTreeSet<ClusterName> = self.clusters.view().peers.keys().cloned().collect();
        let all = responded.wait_for(|responded| peers.is_subset(responded));
        if tokio::time::timeout(max_wait, all).await.is_err() {
            tracing::info!("not every peer has sent its namespaces; continuing with the stored records");
        }
    }

    /// Until `stop`, resumes each namespace as soon as all its peers have responded.
    pub(crate) async fn run(self, arbiter: Arbiter, stop: CancellationToken) {
        if self.is_restored() {
            let replaced = accept_replaced_peers(&self.clusters, &self.namespaces);
            stop.run_until_cancelled(join3(self.named.connect(), replaced, self.resume_all(&arbiter))).await;
        }
    }

    async fn resume_all(&self, arbiter: &Arbiter) {
        let (mut responded, mut clusters) = (self.responded.subscribe(), self.clusters.watch());
        let (mut namespaces, mut named) = (self.namespaces.watch(), self.named.watch());
        let mut logged = BTreeMap::new();
        loop {
            responded.mark_unchanged();
            clusters.mark_unchanged();
            namespaces.mark_unchanged();
            named.mark_unchanged();
            let ready: Vec<_> = self.waiting().into_iter().filter(|known| self.awaited(known).is_empty()).collect();
            let tries = stream::iter(ready).map(|known| self.resume(known, arbiter)).buffered(MAX_CONCURRENT_RESUMES);
            let blocked: BTreeMap<_, _> = tries.filter_map(|tried| std::future::ready(tried.err())).collect().await;
            for (namespace, cause) in blocked.iter().filter(|(name, cause)| logged.get(*name) != Some(*cause)) {
                tracing::warn!(namespace, cause, "the namespace cannot resume yet");
            }
            logged = blocked;
            tokio::select! {
                biased;
                _ = responded.changed() => {}
                _ = clusters.changed() => {}
                _ = namespaces.changed() => {}
                _ = named.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if !logged.is_empty() => {}
            }
        }
    }

    /// Resumes a namespace whose peers have all responded, or returns its name and why it cannot resume.
    async fn resume(&self, known: Arc<Namespace>, arbiter: &Arbiter) -> Result<(), (String, String)> {
        let namespace = known.name.clone();
        let ruling = arbiter(known.clone(), self.peers(&known)).await;
        let ruling = ruling.map_err(|cause| (namespace.clone(), cause))?;
        let version = self.namespaces.resume(namespace.clone(), ruling).await;
        let version = version.map_err(|status| (namespace.clone(), status.message().to_owned()))?;
        tracing::info!(namespace, version, "namespace resumed after the restore");
        Ok(())
    }

    /// The namespaces that await recovery, each with the clusters that have yet to respond.
    pub(crate) fn awaiting_recovery(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        self.waiting().iter().map(|known| (known.name.clone(), self.awaited(known))).collect()
    }

    fn waiting(&self) -> Vec<Arc<Namespace>> {
        if !self.is_restored() {
            return Vec::new();
        }
        let (view, store_incarnation) = (self.clusters.view(), self.namespaces.store_incarnation());
        let mut all = self.namespaces.list();
        all.retain(|known| recovery::needs_recovery(known, store_incarnation) && known.is_on(view.current()));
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
        let outstanding = peers.filter(|name| !self.responded.borrow().contains(name));
        outstanding.chain(named.iter().map(|address| address.as_str().into())).collect()
    }

    /// A store that was never restored has lost nothing.
    fn is_restored(&self) -> bool {
        self.namespaces.store_incarnation().is_restored()
    }
}

/// How long to wait before retrying a namespace that could not resume.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The maximum number of concurrent calls of the arbiter.
const MAX_CONCURRENT_RESUMES: usize = 16;
