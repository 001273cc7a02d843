//! Checks whether a name belongs to the same namespace in other clusters ([`replicator_types::namespace::collision`]).
//!
//! Clusters do not replicate their local namespaces, so they have to be asked: before a change adds a namespace to a
//! cluster, and again as soon as the cluster is reachable, because it may not have been before. The check uses an RPC
//! that every cluster serves.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use proto::temporal::server::api::{
    adminservice::v1::{
        GetNamespaceRequest, admin_service_client::AdminServiceClient, get_namespace_request::Attributes,
    },
    replication::v1::NamespaceTaskAttributes,
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{
        Collision, Namespace, NamespaceState,
        collision::{NameClaim, affected_clusters, between},
    },
    version::ClusterName,
};
use tonic::{Code, Request, Status};

use crate::{
    clusters::Clusters,
    namespaces::Namespaces,
    peer::{Peer, PeerChannel},
};

/// Compares names with those of peers. Clones share the results.
#[derive(Clone)]
pub(crate) struct Names {
    clusters: Clusters,
    /// The latest results, by peer and name.
    found: Arc<Mutex<BTreeMap<(ClusterName, String), Collision>>>,
    /// Namespaces whose name was found to denote the same namespace in a peer, since the peer was connected.
    same: Arc<Mutex<HashSet<(ClusterName, NamespaceId)>>>,
}

impl Names {
    pub(crate) fn new(clusters: Clusters) -> Self {
        Self { clusters, found: Arc::default(), same: Arc::default() }
    }

    /// Rejects a change that would add a namespace to a cluster where another one has its name.
    ///
    /// # Errors
    ///
    /// `FailedPrecondition`, naming both. An unreachable cluster is not an error.
    pub(crate) async fn check_change(&self, old: Option<&Namespace>, new: &Namespace) -> Result<(), Status> {
        let here = &self.clusters.own().name;
        let ours = NameClaim::after_change(old, new, here);
        for peer in affected_clusters(old, new, here) {
            self.check(&new.name, &ours, &peer).await?;
        }
        Ok(())
    }

    /// Refuse to forward a call to a peer where another namespace has the name.
    ///
    /// # Errors
    ///
    /// Like [`Self::check_change`].
    pub(crate) async fn check_peer(&self, namespace: &Namespace, peer: &ClusterName) -> Result<(), Status> {
        self.check(&namespace.name, &NameClaim::from_namespace(namespace, &self.clusters.own().name), peer).await
    }

    async fn check(&self, name: &str, ours: &NameClaim, peer: &ClusterName) -> Result<(), Status> {
        // A failover must not wait for a result that is already known.
        if ours.id().is_some_and(|id| self.is_same(peer, id)) {
            return Ok(());
        }
        let channel = self.clusters.view().peers.get(peer).map(Peer::admin_channel);
        let response = match channel {
            Some(channel) => look_up(channel, name, peer).await,
            None => Err(Status::unavailable("it is not connected")),
        };
        let found = match response {
            Ok(theirs) => theirs.and_then(|theirs| between(name, ours, &theirs)),
            Err(cause) => {
                let cause = cause.message();
                tracing::info!(namespace = name, %peer, cause, "cannot check this name in the other cluster yet");
                self.found().get(&(peer.clone(), name.to_owned())).cloned()
            }
        };
        found.map_or(Ok(()), |found| Err(refusal(&found)))
    }

    /// Refuse to connect a cluster when a shared namespace of one of the two has the name of another namespace in the
    /// other.
    ///
    /// # Errors
    ///
    /// Like [`Self::check_change`].
    pub(crate) async fn check_new_peer(
        &self,
        namespaces: &Namespaces,
        peer: &ClusterName,
        channel: PeerChannel,
    ) -> Result<(), Status> {
        let here = &self.clusters.own().name;
        let all = namespaces.list();
        let compare = async {
            for some in all.chunks(MAX_CONCURRENT_LOOKUPS) {
                let responses = join_all(some.iter().map(|ours| look_up(channel.clone(), &ours.name, peer))).await;
                for (ours, response) in some.iter().zip(responses) {
                    let theirs = response.ok().flatten();
                    if let Some(found) =
                        theirs.and_then(|theirs| between(&ours.name, &NameClaim::from_namespace(ours, here), &theirs))
                    {
                        return Err(refusal(&found));
                    }
                }
            }
            Ok(())
        };
        // What could not be compared in time is compared once the two are connected.
        tokio::time::timeout(NEW_PEER_TIMEOUT, compare).await.unwrap_or(Ok(()))
    }

    /// Compare shared names with a peer for as long as it is connected, and names of local namespaces once.
    pub(crate) async fn watch(&self, namespaces: &Namespaces, peer: &Peer) {
        let mut published = namespaces.published();
        self.same().retain(|(of, _)| *of != peer.name);
        let mut is_first = true;
        let mut backoff = INITIAL_BACKOFF;
        loop {
            published.mark_unchanged();
            let here = &self.clusters.own().name;
            let mut is_reachable = true;
            for ours in namespaces.list() {
                let is_shared = ours.is_global && ours.is_on(&peer.name);
                // If it is the peer's namespace that is shared, the peer replicates it to this cluster.
                let needs_check = is_shared || is_first || self.is_found(&peer.name, &ours.name);
                if ours.state == NamespaceState::Deleted || !needs_check || self.is_same(&peer.name, ours.id) {
                    continue;
                }
                match look_up(peer.admin_channel(), &ours.name, &peer.name).await {
                    Ok(theirs) => {
                        let claim = NameClaim::from_namespace(&ours, here);
                        if theirs.as_ref().is_some_and(|theirs| theirs.is_same(&claim)) {
                            self.same().insert((peer.name.clone(), ours.id));
                        }
                        self.record(&peer.name, &ours.name, theirs.and_then(|t| between(&ours.name, &claim, &t)));
                    }
                    Err(cause) => {
                        tracing::debug!(peer = %peer.name, cause = cause.message(), "names cannot be compared yet");
                        is_reachable = false;
                        break;
                    }
                }
            }
            if !is_reachable {
                tokio::time::sleep(backoff).await;
                backoff = (2 * backoff).min(MAX_BACKOFF);
                continue;
            }
            (is_first, backoff) = (false, INITIAL_BACKOFF);
            tokio::select! {
                biased;
                changed = published.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RECHECK_INTERVAL) => {}
            }
        }
    }

    /// Checks a shared namespace received from a peer.
    pub(crate) fn receive(&self, namespaces: &Namespaces, peer: &ClusterName, task: &NamespaceTaskAttributes) {
        let Some(name) = task.info.as_ref().map(|info| info.name.as_str()) else { return };
        let ours = namespaces.get(name).map(|ours| NameClaim::from_namespace(&ours, &self.clusters.own().name));
        let theirs = NameClaim::from_task(task, peer);
        self.record(peer, name, ours.zip(theirs).and_then(|(ours, theirs)| between(name, &ours, &theirs)));
    }

    /// Collisions that were found and still exist, as far as is known here.
    pub(crate) fn collisions(&self, namespaces: &Namespaces) -> Vec<Collision> {
        let (view, here) = (self.clusters.view(), &self.clusters.own().name);
        let still_exists = |found: &Collision| {
            let ours = namespaces.get(&found.name);
            let is_shared = found.from != *here || ours.is_some_and(|ours| ours.is_on(&found.to));
            let other = if found.from == *here { &found.to } else { &found.from };
            is_shared && view.records.contains_key(other)
        };
        self.found().values().filter(|found| still_exists(found)).cloned().collect()
    }

    fn record(&self, peer: &ClusterName, name: &str, found: Option<Collision>) {
        let key = (peer.clone(), name.to_owned());
        match found {
            Some(collision) => {
                let text = collision.to_string();
                if self.found().insert(key, collision.clone()) != Some(collision) {
                    tracing::error!(namespace = name, %peer, "{text}");
                }
            }
            None => {
                if self.found().remove(&key).is_some() {
                    tracing::info!(namespace = name, %peer, "the namespace name collision is resolved");
                }
            }
        }
    }

    fn is_found(&self, peer: &ClusterName, name: &str) -> bool {
        self.found().contains_key(&(peer.clone(), name.to_owned()))
    }

    fn is_same(&self, peer: &ClusterName, namespace: NamespaceId) -> bool {
        self.same().contains(&(peer.clone(), namespace))
    }

    fn same(&self) -> std::sync::MutexGuard<'_, HashSet<(ClusterName, NamespaceId)>> {
        self.same.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn found(&self) -> std::sync::MutexGuard<'_, BTreeMap<(ClusterName, String), Collision>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Looks up a name in a cluster. The call has no introduction, because a cluster that does not know this one yet would
/// reject it.
async fn look_up(channel: PeerChannel, name: &str, peer: &ClusterName) -> Result<Option<NameClaim>, Status> {
    let mut request = Request::new(GetNamespaceRequest { attributes: Some(Attributes::Namespace(name.to_owned())) });
    request.set_timeout(LOOKUP_TIMEOUT);
    let mut admin = AdminServiceClient::new(channel);
    let response = tokio::time::timeout(LOOKUP_TIMEOUT, admin.get_namespace(request)).await;
    match response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
        Ok(response) => Ok(NameClaim::from_response(response.get_ref(), peer)),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}

fn refusal(found: &Collision) -> Status {
    Status::failed_precondition(found.to_string())
}

/// Timeout for one lookup. A caller is waiting for it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the lookups of all names when a cluster is to be connected.
const NEW_PEER_TIMEOUT: Duration = Duration::from_secs(10);
/// How many of those lookups run concurrently.
const MAX_CONCURRENT_LOOKUPS: usize = 32;
/// Backoff after a peer did not respond.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Interval for rechecking a peer that has a colliding namespace, or has not received ours yet.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
