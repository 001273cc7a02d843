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
        collision::{Held, between, concerned},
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
        let ours = Held::after(old, new, here);
        for peer in concerned(old, new, here) {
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
        self.check(&namespace.name, &Held::of(namespace, &self.clusters.own().name), peer).await
    }

    async fn check(&self, name: &str, ours: &Held, peer: &ClusterName) -> Result<(), Status> {
        // A failover must not wait for a result that is already known.
        if ours.id().is_some_and(|id| self.is_same(peer, id)) {
            return Ok(());
        }
        let channel = self.clusters.view().peers.get(peer).map(|peer| peer.channel.clone());
        let answer = match channel {
            Some(channel) => ask(channel, name, peer).await,
            None => Err(Status::unavailable("it is not connected")),
        };
        let found = match answer {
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
    pub(crate) async fn check_newcomer(
        &self,
        namespaces: &Namespaces,
        peer: &ClusterName,
        channel: PeerChannel,
    ) -> Result<(), Status> {
        let here = &self.clusters.own().name;
        let all = namespaces.list();
        let compare = async {
            for some in all.chunks(AT_ONCE) {
                let answers = join_all(some.iter().map(|ours| ask(channel.clone(), &ours.name, peer))).await;
                for (ours, answer) in some.iter().zip(answers) {
                    let theirs = answer.ok().flatten();
                    if let Some(found) = theirs.and_then(|theirs| between(&ours.name, &Held::of(ours, here), &theirs)) {
                        return Err(refusal(&found));
                    }
                }
            }
            Ok(())
        };
        // What could not be compared in time is compared once the two are connected.
        tokio::time::timeout(NEWCOMER, compare).await.unwrap_or(Ok(()))
    }

    /// Compare shared names with a peer for as long as it is connected, and names of local namespaces once.
    pub(crate) async fn watch(&self, namespaces: &Namespaces, peer: &Peer) {
        let mut published = namespaces.published();
        self.same().retain(|(of, _)| *of != peer.name);
        let mut is_first = true;
        let mut pause = SHORTEST_PAUSE;
        loop {
            published.mark_unchanged();
            let here = &self.clusters.own().name;
            let mut is_answered = true;
            for ours in namespaces.list() {
                let is_shared = ours.is_global && ours.is_on(&peer.name);
                // If it is the peer's namespace that is shared, the peer replicates it to this cluster.
                let is_wanted = is_shared || is_first || self.is_found(&peer.name, &ours.name);
                if ours.state == NamespaceState::Deleted || !is_wanted || self.is_same(&peer.name, ours.id) {
                    continue;
                }
                match ask(peer.channel.clone(), &ours.name, &peer.name).await {
                    Ok(theirs) => {
                        let held = Held::of(&ours, here);
                        if theirs.as_ref().is_some_and(|theirs| theirs.is_same(&held)) {
                            self.same().insert((peer.name.clone(), ours.id));
                        }
                        self.note(&peer.name, &ours.name, theirs.and_then(|t| between(&ours.name, &held, &t)));
                    }
                    Err(cause) => {
                        tracing::debug!(peer = %peer.name, cause = cause.message(), "names cannot be compared yet");
                        is_answered = false;
                        break;
                    }
                }
            }
            if !is_answered {
                tokio::time::sleep(pause).await;
                pause = (2 * pause).min(LONGEST_PAUSE);
                continue;
            }
            (is_first, pause) = (false, SHORTEST_PAUSE);
            tokio::select! {
                biased;
                changed = published.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(AGAIN) => {}
            }
        }
    }

    /// Checks a shared namespace received from a peer.
    pub(crate) fn hear(&self, namespaces: &Namespaces, peer: &ClusterName, task: &NamespaceTaskAttributes) {
        let Some(name) = task.info.as_ref().map(|info| info.name.as_str()) else { return };
        let ours = namespaces.get(name).map(|ours| Held::of(&ours, &self.clusters.own().name));
        let theirs = Held::of_task(task, peer);
        self.note(peer, name, ours.zip(theirs).and_then(|(ours, theirs)| between(name, &ours, &theirs)));
    }

    /// Collisions that were found and still exist, as far as is known here.
    pub(crate) fn collisions(&self, namespaces: &Namespaces) -> Vec<Collision> {
        let (view, here) = (self.clusters.view(), &self.clusters.own().name);
        let is_still = |found: &Collision| {
            let ours = namespaces.get(&found.name);
            let is_shared = found.from != *here || ours.is_some_and(|ours| ours.is_on(&found.to));
            let other = if found.from == *here { &found.to } else { &found.from };
            is_shared && view.records.contains_key(other)
        };
        self.found().values().filter(|found| is_still(found)).cloned().collect()
    }

    fn note(&self, peer: &ClusterName, name: &str, found: Option<Collision>) {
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
async fn ask(channel: PeerChannel, name: &str, peer: &ClusterName) -> Result<Option<Held>, Status> {
    let mut request = Request::new(GetNamespaceRequest { attributes: Some(Attributes::Namespace(name.to_owned())) });
    request.set_timeout(PATIENCE);
    let mut admin = AdminServiceClient::new(channel);
    let answer = tokio::time::timeout(PATIENCE, admin.get_namespace(request)).await;
    match answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
        Ok(answer) => Ok(Held::of_answer(answer.get_ref(), peer)),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status),
    }
}

fn refusal(found: &Collision) -> Status {
    Status::failed_precondition(found.to_string())
}

/// Timeout for one lookup. A caller is waiting for it.
const PATIENCE: Duration = Duration::from_secs(2);
/// Timeout for the lookups of all names when a cluster is to be connected.
const NEWCOMER: Duration = Duration::from_secs(10);
/// How many of those lookups run concurrently.
const AT_ONCE: usize = 32;
/// Backoff after a peer did not respond.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Interval for rechecking a peer that has a colliding namespace, or has not received ours yet.
const AGAIN: Duration = Duration::from_secs(10);
