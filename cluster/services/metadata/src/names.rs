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

use proto::temporal::server::api::adminservice::v1::{
    GetNamespaceRequest, admin_service_client::AdminServiceClient, get_namespace_request::Attributes,
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{
        Collision, Namespace,
        collision::{NameClaim, affected_clusters, between},
    },
    version::ClusterName,
};
use tonic::{Code, Request, Status};

use crate::{
    clusters::Clusters,
    peer::{Peer, PeerChannel},
};

/// Compares names with those of peers. Clones share the results.
#[derive(Clone)]
pub(crate) struct Names {
    pub(crate) clusters: Clusters,
    /// The latest results, by peer and name.
    pub(crate) found: Arc<Mutex<BTreeMap<(ClusterName, String), Collision>>>,
    /// Namespaces whose name was found to denote the same namespace in a peer, since the peer was connected.
    pub(crate) same: Arc<Mutex<HashSet<(ClusterName, NamespaceId)>>>,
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

    /// Refuses a new name of a namespace if another namespace has that name in a peer.
    ///
    /// # Errors
    ///
    /// Like [`Self::check_change`].
    pub(crate) async fn check_free(&self, renamed: &Namespace, peer: &ClusterName) -> Result<(), Status> {
        self.same().remove(&(peer.clone(), renamed.id));
        self.check_peer(renamed, peer).await
    }

    async fn check(&self, name: &str, ours: &NameClaim, peer: &ClusterName) -> Result<(), Status> {
        // A failover must not wait for a result that is already known.
        if *peer == self.clusters.own().name || ours.id().is_some_and(|id| self.is_same(peer, id)) {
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

    pub(crate) fn record(&self, peer: &ClusterName, name: &str, found: Option<Collision>) {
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

    pub(crate) fn is_found(&self, peer: &ClusterName, name: &str) -> bool {
        self.found().contains_key(&(peer.clone(), name.to_owned()))
    }

    pub(crate) fn is_same(&self, peer: &ClusterName, namespace: NamespaceId) -> bool {
        self.same().contains(&(peer.clone(), namespace))
    }

    pub(crate) fn same(&self) -> std::sync::MutexGuard<'_, HashSet<(ClusterName, NamespaceId)>> {
        self.same.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn found(&self) -> std::sync::MutexGuard<'_, BTreeMap<(ClusterName, String), Collision>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Looks up a name in a cluster. The call has no introduction, because a cluster that does not know this one yet would
/// reject it.
pub(crate) async fn look_up(channel: PeerChannel, name: &str, peer: &ClusterName) -> Result<Option<NameClaim>, Status> {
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

pub(crate) fn refusal(found: &Collision) -> Status {
    Status::failed_precondition(found.to_string())
}

/// Timeout for one lookup. A caller is waiting for it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for the lookups of all names when a cluster is to be connected.
pub(crate) const NEW_PEER_TIMEOUT: Duration = Duration::from_secs(10);

/// How many of those lookups run concurrently.
pub(crate) const MAX_CONCURRENT_LOOKUPS: usize = 32;

/// Backoff after a peer did not respond.
pub(crate) const INITIAL_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Interval for rechecking a peer that has a colliding namespace, or has not received ours yet.
pub(crate) const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
