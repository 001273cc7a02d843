//! This crate runs no workflow and knows no shard. It decides nothing about a namespace: the rules are in
//! [`replicator_types::namespace`], and this crate stores and sends the results. It avoids polling where it can: every
//! change is pushed to its watchers.
//!
//! It holds the namespaces ([`Namespaces`]), the clusters ([`Clusters`]) and the Nexus endpoints ([`NexusEndpoints`]).
//! It exchanges namespaces and endpoints with peers, and serves the calls about all of them ([`service`]). [`Metadata`]
//! combines these parts.
//!
//! [`status::status`] encodes error details for RPC handlers.

mod collisions;
mod guard;
pub mod ports;
pub mod status;

mod certificate;
pub mod clusters;
mod peer_tags;

mod documents;
pub mod introduction;
pub mod peer;
mod propagation;

pub mod namespaces;

mod comparing;
mod confirm;
mod detached;
mod feed;
mod named_peers;
mod names;
pub mod nexus_endpoints;
mod pull;
mod refresh;
mod replaced_peers;
mod restore;
pub mod routings;

pub mod endpoint;
pub mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join;
use proto::{meridian::migration::v1::Migration, temporal::api::workflowservice::v1::RegisterNamespaceRequest};
use replicator_types::{
    ids::{ClusterId, NamespaceId},
    namespace::{Collision, Namespace, register::register},
    placement::VersionMap,
    version::ClusterName,
};
use tokio_util::sync::CancellationToken;
use tonic::Status;

pub use crate::{
    certificate::Certificate,
    clusters::{Clusters, Join, LocalCluster, OpenError, Parting, View},
    endpoint::{MessageStream, ReplicationEndpoint},
    guard::Guard,
    introduction::Introduction,
    named_peers::{name_another_peer, name_peers, named_peers},
    namespaces::{Namespaces, Ruling},
    nexus_endpoints::NexusEndpoints,
    peer::{Peer, PeerChannel, Sign, Signature, TemporalPeer, is_address},
    peer_tags::temporal_server,
    ports::Ports,
    pull::SkippedMessage,
    restore::Arbiter,
    routings::Routings,
};
use crate::{feed::Feed, named_peers::NamedPeers, pull::Pullers, refresh::Refresher, restore::RestoreRecovery};

/// Namespaces and clusters. Clones share them.
#[derive(Clone)]
pub struct Metadata(Arc<Components>);

impl std::ops::Deref for Metadata {
    type Target = Components;

    fn deref(&self) -> &Components {
        &self.0
    }
}

/// The state behind [`Metadata`]. It is large, and many services hold several handles to it.
#[doc(hidden)]
pub struct Components {
    ports: Ports,
    clusters: Clusters,
    namespaces: Namespaces,
    nexus_endpoints: NexusEndpoints,
    routings: Routings,
    feed: Feed,
    pullers: Pullers,
    recovery: RestoreRecovery,
    refresher: Refresher,
    stop: CancellationToken,
}

impl Metadata {
    /// Loads the stored metadata. Nothing is exchanged with peers before [`Self::start`].
    ///
    /// # Errors
    ///
    /// When the store is unavailable, or contradicts `own`.
    pub async fn open(ports: Ports, own: LocalCluster) -> Result<Self, OpenError> {
        let clusters = Clusters::open(ports.clone(), own).await?;
        let namespaces = Namespaces::open(ports.clone(), clusters.clone()).await?;
        let stop = CancellationToken::new();
        let feed = Feed {
            ports: ports.clone(),
            clusters: clusters.clone(),
            namespaces: namespaces.clone(),
            stop: stop.clone(),
        };
        let named = NamedPeers::open(ports.store.clone(), clusters.clone(), &namespaces).await;
        let recovery =
            RestoreRecovery::new(clusters.clone(), namespaces.clone(), named.map_err(OpenError::Unavailable)?);
        let routings = Routings::new(ports.clone(), clusters.clone(), namespaces.clone());
        routings.read().await.map_err(OpenError::Unavailable)?;
        let pullers = Pullers::new(
            ports.clone(),
            clusters.clone(),
            namespaces.clone(),
            routings.clone(),
            recovery.clone(),
            stop.clone(),
        );
        let refresher = Refresher::new(clusters.clone(), namespaces.clone());
        let nexus_endpoints = NexusEndpoints::new(ports.clone(), clusters.clone());
        nexus_endpoints.read().await.map_err(OpenError::Unavailable)?;
        Ok(Self(Arc::new(Components {
            ports,
            clusters,
            namespaces,
            nexus_endpoints,
            routings,
            feed,
            pullers,
            recovery,
            refresher,
            stop,
        })))
    }

    /// Starts receiving the namespaces of every connected peer. After a restore, no namespace resumes without the arbiter's ruling.
    pub fn start(&self, arbiter: Arbiter) {
        self.receive_from_peers(arbiter, self.stop.clone());
    }

    /// Waits until every connected peer has sent its namespaces, for at most `max_wait`. They may have failed over
    /// while this cluster was down.
    pub async fn wait_for_initial_sync(&self, max_wait: Duration) {
        self.recovery.wait_for_initial_sync(max_wait).await;
    }

    /// Receives the namespaces of every connected peer until `stop`. In a cluster of several hosts only one does so.
    pub fn receive_from_peers(&self, arbiter: Arbiter, stop: CancellationToken) {
        let both = join(self.nexus_endpoints.clone().sync_periodically(), self.routings.clone().sync_periodically());
        let sync = stop.clone().run_until_cancelled_owned(both);
        (self.ports.spawn)(Box::pin(async move { _ = sync.await }));
        (self.ports.spawn)(Box::pin(self.pullers.until(stop).run(arbiter)));
    }

    /// Reloads the metadata after another host of this cluster has changed it.
    ///
    /// # Errors
    ///
    /// When the store is unavailable.
    pub async fn refresh_from_store(&self) -> Result<(), Status> {
        // Clusters first, because namespaces name them.
        self.clusters.refresh_from_store().await?;
        self.namespaces.refresh_from_store().await?;
        self.routings.read().await.map_err(|cause| status::unavailable(&cause))?;
        self.nexus_endpoints.read().await.map(drop).map_err(|cause| status::unavailable(&cause))
    }

    /// Stops receiving, and ends the long polls of peers.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// The namespaces.
    #[must_use]
    pub fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// The worker deployments, and the settings of task queues.
    #[must_use]
    pub fn routings(&self) -> &Routings {
        &self.routings
    }

    /// The Nexus endpoints.
    #[must_use]
    pub fn nexus_endpoints(&self) -> &NexusEndpoints {
        &self.nexus_endpoints
    }

    /// The progress and the report of a namespace's migration from Temporal.
    ///
    /// # Errors
    ///
    /// When the store is unavailable.
    pub async fn migration(&self, namespace: NamespaceId) -> Result<Migration, Status> {
        let read = documents::read(&self.ports, &migration_document(namespace)).await;
        Ok(read.map_err(|cause| status::unavailable(&cause))?.0)
    }

    /// Changes it. `change` is called again after a conflict with another host.
    ///
    /// # Errors
    ///
    /// When `change` fails, or the store is unavailable.
    pub async fn change_migration(
        &self,
        namespace: NamespaceId,
        change: impl FnMut(&mut Migration) -> Result<(), Status>,
    ) -> Result<Migration, Status> {
        Ok(documents::change(&self.ports, &migration_document(namespace), change).await?.0)
    }

    /// Creates a local namespace under a given id, for an import. Does nothing if that import has begun already.
    ///
    /// # Errors
    ///
    /// When the name or the id is taken, the request is invalid, or the store is unavailable.
    pub async fn import_namespace(&self, id: NamespaceId, mut request: RegisterNamespaceRequest) -> Result<(), Status> {
        match self.namespaces.get_by_id(id) {
            Some(known) if known.is_importing() && known.name == request.namespace => return Ok(()),
            Some(known) if known.is_restorable() => {
                return Err(Status::already_exists(format!(
                    "the deleted namespace {} has that id here: restore it, or erase it with `meridian namespace purge`",
                    known.name
                )));
            }
            Some(known) => {
                let text = format!("namespace {} has that id here, and is not being imported", known.name);
                return Err(Status::already_exists(text));
            }
            None => {}
        }
        request.is_global_namespace = false;
        request.data.insert(Namespace::IMPORT_KEY.into(), Namespace::IMPORT_RUNNING.into());
        let name = request.namespace.clone();
        self.namespaces.add(name, move |taken, _, federation| register(&request, taken, id, federation)).await.map(drop)
    }

    /// Like [`Self::refresh`], but fetches the namespace even if another fetch is in flight.
    ///
    /// # Errors
    ///
    /// When the peer does not respond, or the store is unavailable.
    pub async fn fetch_namespace(&self, namespace: NamespaceId, from: ClusterId) -> Result<(), Status> {
        self.refresher.fetch(namespace, from).await
    }

    /// The clusters.
    #[must_use]
    pub fn clusters(&self) -> &Clusters {
        &self.clusters
    }

    /// Connects a peer, or updates its record.
    ///
    /// # Errors
    ///
    /// `Unavailable` when no cluster responds there, `InvalidArgument` when the two cannot be connected,
    /// `FailedPrecondition` when a shared namespace of one has the name of another namespace in the other.
    pub async fn join(&self, join: Join) -> Result<(), Status> {
        let (clusters, namespaces) = (self.clusters.clone(), self.namespaces.clone());
        let work = async move {
            let response = clusters.probe(&join).await?;
            if let Some((name, channel)) = clusters.new_peer(&join, &response) {
                namespaces.names().check_new_peer(&namespaces, &name, channel).await?;
            }
            clusters.add_or_update(join, response).await
        };
        detached::detached(&self.ports.spawn, work).await
    }

    /// Remove a peer that shares no namespace with this cluster.
    ///
    /// # Errors
    ///
    /// See [`Clusters::remove`].
    pub async fn remove_peer(&self, cluster: String, parting: Parting) -> Result<(), Status> {
        let (clusters, namespaces) = (self.clusters.clone(), self.namespaces.clone());
        let work = async move { clusters.remove(&cluster, parting, |name| in_use(&clusters, &namespaces, name)).await };
        detached::detached(&self.ports.spawn, work).await
    }

    /// Checks that a namespace's name does not belong to another namespace in a cluster to which it is replicated, or
    /// to which its calls are forwarded.
    ///
    /// # Errors
    ///
    /// `FailedPrecondition`, naming both and the fix. An unreachable cluster is not an error.
    pub async fn check_name(&self, namespace: &Namespace, in_cluster: &ClusterName) -> Result<(), Status> {
        self.namespaces.names().check_peer(namespace, in_cluster).await
    }

    /// Names that belong to two namespaces, one of which spans both clusters. Only the host that receives from peers
    /// knows them.
    #[must_use]
    pub fn collisions(&self) -> Vec<Collision> {
        self.namespaces.names().collisions(&self.namespaces)
    }

    /// Fetches a namespace from a peer that has a newer record. Shards request this with
    /// [`replicator_types::io::Output::RefreshNamespace`]. Listeners get it like any change. A concurrent request for
    /// the same namespace does nothing.
    ///
    /// # Errors
    ///
    /// When the peer cannot be reached, does not have the namespace, or its record cannot be merged.
    pub async fn refresh(&self, namespace: NamespaceId, from: ClusterId) -> Result<(), Status> {
        self.refresher.refresh(namespace, from).await
    }

    /// Wait until a peer has received a failover version of a namespace, however long that takes.
    pub async fn confirmed(&self, namespace: NamespaceId, by: &ClusterName, versions: &VersionMap) {
        confirm::confirmed(&self.clusters, namespace, by, versions).await;
    }

    /// The latest messages of peers that could not be applied, oldest first.
    #[must_use]
    pub fn skipped_messages(&self) -> Vec<SkippedMessage> {
        self.pullers.skipped()
    }

    /// Whether the store was ever restored from a backup.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.namespaces.store_incarnation().is_restored()
    }

    /// Namespaces that await recovery after a restore of the store, each with the clusters that have yet to send their
    /// record of it.
    #[must_use]
    pub fn awaiting_recovery(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        self.recovery.awaiting_recovery()
    }

    /// The name of a namespace, or its id if the name is not known.
    #[must_use]
    pub fn namespace_name(&self, id: NamespaceId) -> String {
        self.namespaces().get_by_id(id).map_or_else(|| id.to_string(), |namespace| namespace.name.clone())
    }

    /// The name of a cluster, or its number if the name is not known.
    #[must_use]
    pub fn cluster_name(&self, id: ClusterId) -> String {
        let view = self.clusters().view();
        view.federation.topology.name_of(id).map_or_else(|| id.to_string(), |name| name.as_str().to_owned())
    }

    pub(crate) fn feed(&self) -> &Feed {
        &self.feed
    }
}

/// A namespace that this cluster shares with `other`, if there is one.
fn in_use(clusters: &Clusters, namespaces: &Namespaces, other: &ClusterName) -> Option<String> {
    let here = &clusters.own().name;
    let shared = namespaces.list().into_iter().find(|namespace| {
        !namespace.is_deleted() && namespace.is_replicated() && namespace.is_on(here) && namespace.is_on(other)
    });
    shared.map(|namespace| namespace.name.clone())
}

fn migration_document(namespace: NamespaceId) -> String {
    format!("migration-{namespace}")
}
