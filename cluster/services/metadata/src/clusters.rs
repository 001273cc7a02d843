//! The known clusters.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::persistence::v1::{RetiredCluster, RetiredClusters},
    temporal::server::api::{
        adminservice::v1::{DescribeClusterRequest, DescribeClusterResponse, admin_service_client::AdminServiceClient},
        persistence::v1::ClusterMetadata,
    },
};
use replicator_types::{
    identity::{Database, Evidence},
    ids::{ClusterId, StoreIncarnation},
    namespace::{Federation, InitialMembers, Namespace, archival::ArchivalSupport, federation::RetentionBounds},
    version::{ClusterName, Topology, failover::TopologyError, format},
};
use store::{ClusterRecord, Unavailable};
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::{
    documents,
    introduction::{Introduction, ShardCounts},
    peer::{Peer, PeerChannel, TemporalPeer, is_address},
    peer_tags,
    ports::{Ports, add_api_key},
    status::{cluster_not_found, unavailable},
};

/// This cluster, as its configuration describes it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LocalCluster {
    /// Its name.
    pub name: ClusterName,
    /// The id that its store was given at its first start.
    pub cluster_id: Uuid,
    /// How many shards it has.
    pub shard_count: u32,
    /// The frontend address advertised to other clusters: `host:port`.
    pub address: String,
    /// The HTTP address advertised to other clusters.
    pub http_address: String,
    /// Distance between two failover versions of one cluster.
    pub failover_version_increment: i64,
    /// Its first failover version.
    pub initial_failover_version: i64,
    /// Whether it has global namespaces.
    pub global_namespaces: bool,
    /// Whether global namespaces are registered here.
    pub is_master: bool,
    /// The minimum retention of namespaces.
    pub retention: RetentionBounds,
    /// Where namespaces may archive histories.
    pub history_archival: ArchivalSupport,
    /// Where namespaces may archive visibility records.
    pub visibility_archival: ArchivalSupport,
    /// The other clusters that its configuration names, with their addresses. They are consulted after a restore.
    pub configured_peers: BTreeMap<ClusterName, String>,
}

/// A snapshot of the known clusters.
#[derive(Clone, Debug)]
pub struct View {
    /// Their names and ids, and the namespace settings that they allow.
    pub federation: Federation,
    /// Their records, as stored.
    pub records: BTreeMap<ClusterName, ClusterMetadata>,
    /// Connected clusters. Replication goes to and from each of them. As in Temporal, the connection flag decides.
    pub peers: BTreeMap<ClusterName, Peer>,
    /// The version of each stored record, by cluster.
    versions: BTreeMap<ClusterName, i64>,
    /// The former peers that may not return.
    retired: RetiredClusters,
}

impl View {
    /// This cluster.
    #[must_use]
    pub fn current(&self) -> &ClusterName {
        self.federation.topology.current()
    }

    /// The peer with this id.
    #[must_use]
    pub fn peer(&self, id: ClusterId) -> Option<&Peer> {
        self.peers.values().find(|peer| peer.id == id)
    }

    /// Checks that a peer had a format with which this release can replicate, when it last described itself. Otherwise it stays
    /// a peer, but counts as unreachable.
    ///
    /// # Errors
    ///
    /// `FailedPrecondition`, naming the peer and the way out.
    pub fn check_format(&self, peer: &ClusterName) -> Result<(), Status> {
        self.records.get(peer).map_or(Ok(()), |record| peer_tags::check_format(peer.as_str(), &record.tags))
    }

    /// Whether a Meridian peer had finalized the upgrade to this release when it last described itself.
    pub(crate) fn has_finalized(&self, peer: &ClusterName) -> bool {
        self.records.get(peer).and_then(|record| peer_tags::finalized_format(&record.tags)) >= Some(format::NEWEST)
    }

    /// The peer with this id, unless [its format](Self::check_format) rules out replication.
    #[must_use]
    pub fn replicating_peer(&self, id: ClusterId) -> Option<&Peer> {
        self.peer(id).filter(|peer| self.check_format(&peer.name).is_ok())
    }

    /// What the database with this cluster ID is, compared with the one that is known under a cluster's name.
    #[must_use]
    pub fn database_of(&self, name: &ClusterName, cluster_id: &str) -> Database {
        let known = self.records.get(name).map_or("", |record| &record.cluster_id);
        Evidence::of_cluster_ids(known, cluster_id).verdict()
    }

    /// The initial members of a new namespace. `own` is this cluster's store. There are none unless every member is connected, and has
    /// named its store, which Temporal does not.
    pub(crate) fn initial_members(&self, namespace: &Namespace, own: StoreIncarnation) -> InitialMembers {
        let topology = &self.federation.topology;
        if !namespace.is_replicated() {
            return InitialMembers::default();
        }
        let with_store = |name: &ClusterName| {
            if name == self.current() {
                return Some((topology.current_id(), own));
            }
            Some((self.peers.get(name)?.id, peer_tags::store(self.records.get(name)?)?))
        };
        namespace.members().map(with_store).collect::<Option<_>>().unwrap_or_default()
    }

    /// The connected Temporal cluster that has a namespace, if there is one.
    #[must_use]
    pub fn temporal_member(&self, namespace: &Namespace) -> Option<(&Peer, &TemporalPeer)> {
        let peer = self.peers.get(self.federation.topology.find_temporal(namespace.members())?.0)?;
        Some((peer, peer.temporal.as_ref()?))
    }
}

/// The known clusters, including this one. Clones share them.
///
/// Code that depends on them uses [`Self::watch`], and so learns immediately when a peer is added or removed.
#[derive(Clone)]
pub struct Clusters {
    ports: Ports,
    own: LocalCluster,
    view: Arc<watch::Sender<Arc<View>>>,
    /// Serializes writes: each is checked against the result of the previous one.
    writing: Arc<Mutex<()>>,
    /// The peers that are being asked to describe themselves.
    asking: Arc<std::sync::Mutex<BTreeSet<ClusterName>>>,
}

impl Clusters {
    /// Reads the known clusters, and writes this cluster's own record if it has changed.
    ///
    /// # Errors
    ///
    /// When the configuration contradicts the store: the store belongs to another cluster, or an immutable setting was
    /// changed.
    pub async fn open(ports: Ports, own: LocalCluster) -> Result<Self, OpenError> {
        check_own(&own)?;
        let mine = own.record();
        for _ in 0..MAX_OPEN_ATTEMPTS {
            if let Some(clusters) = Self::try_open(&ports, &own, &mine).await? {
                return Ok(clusters);
            }
        }
        Err(OpenError::Unavailable(Unavailable("another host keeps writing this cluster's record".into())))
    }

    /// `None` when another host of the cluster wrote the record concurrently.
    async fn try_open(ports: &Ports, own: &LocalCluster, mine: &ClusterMetadata) -> Result<Option<Self>, OpenError> {
        let mut stored = ports.store.clusters().await.map_err(OpenError::Unavailable)?;
        let known = stored.iter().find(|record| record.name == own.name.as_str());
        if known.is_none()
            && let Some(other) = stored.iter().find(|record| owner(record) == Some(own.cluster_id.to_string()))
        {
            return Err(OpenError::Contradiction(format!(
                "this database belongs to cluster {:?}, not to {:?}",
                other.name,
                own.name.as_str()
            )));
        }
        let expected = match known {
            Some(known) => {
                let before = decode(known)?;
                check_immutable(&before, mine).map_err(OpenError::Contradiction)?;
                let (name, stored, configured) = (&own.name, before.history_shard_count, mine.history_shard_count);
                if stored != configured {
                    let text = format!("cluster {name} has the shard count {stored}, not {configured}");
                    return Err(OpenError::Contradiction(text));
                }
                (before != *mine).then_some(Some(known.version))
            }
            None => Some(None),
        };
        if let Some(expected) = expected {
            let written = ports.store.put_cluster(own.name.as_str(), expected, encode(mine)).await;
            if written.map_err(OpenError::Unavailable)?.is_none() {
                return Ok(None);
            }
            stored = ports.store.clusters().await.map_err(OpenError::Unavailable)?;
        }
        let (retired, _) = documents::read(ports, RETIRED).await.map_err(OpenError::Unavailable)?;
        let mut view = build(ports, own, &stored, retired, None)?;
        view.federation.topology.set_finalized_format(format::OLDEST);
        let view = Arc::new(watch::Sender::new(Arc::new(view)));
        Ok(Some(Self { ports: ports.clone(), own: own.clone(), view, writing: Arc::default(), asking: Arc::default() }))
    }

    /// This cluster, as its configuration describes it.
    #[must_use]
    pub fn own(&self) -> &LocalCluster {
        &self.own
    }

    /// The known clusters now.
    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// The known clusters, now and after every change.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.view.subscribe()
    }

    /// Asks which cluster is at an address, and validates it.
    ///
    /// A known peer need not respond if it is only to be disconnected: being unreachable may be the reason for that.
    ///
    /// # Errors
    ///
    /// `Unavailable` when no cluster responds there, `InvalidArgument` when the two cannot be connected.
    pub(crate) async fn probe(&self, join: &Join) -> Result<DescribeClusterResponse, Status> {
        if !is_address(&join.address) {
            let text = format!("{:?} is not an address: host:port", join.address);
            return Err(invalid_config(&text));
        }
        let response = match self.describe(&join.address, "").await {
            Ok(response) => response,
            Err(cause) => match self.known_at(&join.address) {
                Some(known) if !join.connection => known,
                _ => {
                    return Err(Status::unavailable(format!(
                        "Unable connect to remote cluster {} with error: {}.",
                        join.address,
                        cause.message()
                    )));
                }
            },
        };
        self.check_remote(&self.view(), &response).map_err(invalid_config)?;
        if join.connection {
            peer_tags::check_format(&response.cluster_name, &peer_tags::of(&response))?;
        }
        Ok(response)
    }

    /// Adds the cluster that responded, or updates its record.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` when the two cannot be connected.
    pub(crate) async fn add_or_update(&self, join: Join, response: DescribeClusterResponse) -> Result<(), Status> {
        let _writing = self.begin_change().await?;
        let view = self.view();
        self.check_remote(&view, &response).map_err(invalid_config)?;
        let name = ClusterName::from(response.cluster_name.as_str());
        let tags = peer_tags::of(&response);
        let record = ClusterMetadata {
            cluster_name: response.cluster_name,
            history_shard_count: response.history_shard_count,
            cluster_id: response.cluster_id,
            cluster_address: join.address,
            http_address: if join.http_address.is_empty() { response.http_address } else { join.http_address },
            failover_version_increment: response.failover_version_increment,
            initial_failover_version: response.initial_failover_version,
            is_global_namespace_enabled: response.is_global_namespace_enabled,
            is_connection_enabled: join.connection,
            is_replication_enabled: join.replication,
            tags,
            ..Default::default()
        };
        if let Some(before) = view.records.get(&name) {
            check_immutable(before, &record).map_err(|text| {
                Status::invalid_argument(format!("Unable to persist cluster info with error: {text}."))
            })?;
        }
        self.put(&view, &record).await
    }

    /// Asks a peer for its shard count and its release in the background, and records them if they have changed.
    pub(crate) fn refresh_peer(&self, name: &ClusterName) {
        if !self.asking.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone()) {
            return;
        }
        let (clusters, name) = (self.clone(), name.clone());
        (self.ports.spawn)(Box::pin(async move {
            if let Err(status) = clusters.update_peer(&name).await {
                tracing::warn!(cluster = %name, reason = status.message(), "cannot update the record of a peer");
            }
            tokio::time::sleep(ASK_INTERVAL).await;
            clusters.asking.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
        }));
    }

    async fn update_peer(&self, name: &ClusterName) -> Result<(), Status> {
        self.refresh_from_store().await?;
        let Some(peer) = self.view().peers.get(name).cloned() else { return Ok(()) };
        self.record_description(name, description_of(&peer).await?).await
    }

    /// Reads a peer's description at the beginning of a connection. A restored backup can lower the peer's format, and an
    /// upgrade of Temporal changes what that peer supports.
    ///
    /// # Errors
    ///
    /// The peer does not respond, or [is refused](View::check_format).
    pub(crate) async fn greet(&self, peer: &Peer) -> Result<(), Status> {
        let description = description_of(peer).await?;
        let tags = peer_tags::of(&description);
        if self.view().records.get(&peer.name).is_some_and(|known| known.tags != tags) {
            self.refresh_from_store().await?;
            self.record_description(&peer.name, description).await?;
        }
        peer_tags::check_format(peer.name.as_str(), &tags)
    }

    /// Records a peer's shard count and tags, if they have changed and the description is of the known database.
    async fn record_description(&self, name: &ClusterName, response: DescribeClusterResponse) -> Result<(), Status> {
        let _writing = self.writing.lock().await;
        let (view, shards) = (self.view(), response.history_shard_count);
        let known = view.records.get(name).filter(|known| known.cluster_id == response.cluster_id);
        let tags = peer_tags::of(&response);
        let is_outdated = |known: &&ClusterMetadata| known.history_shard_count != shards || known.tags != tags;
        let Some(known) = known.filter(is_outdated) else { return Ok(()) };
        self.check_remote(&view, &response).map_err(invalid_config)?;
        if known.history_shard_count != shards {
            tracing::info!(cluster = %name, before = known.history_shard_count, shards, "a peer has another shard count");
        }
        self.put(&view, &ClusterMetadata { history_shard_count: shards, tags, ..known.clone() }).await
    }

    /// Records that a known peer has the database of this description now.
    pub(crate) async fn replace_database(&self, found: DescribeClusterResponse) -> Result<(), Status> {
        let _writing = self.begin_change().await?;
        let view = self.view();
        self.check_remote(&view, &found).map_err(invalid_config)?;
        let known = view.records.get(&found.cluster_name.as_str().into()).ok_or_else(cluster_not_found)?;
        let (tags, history_shard_count) = (peer_tags::of(&found), found.history_shard_count);
        let record = ClusterMetadata { cluster_id: found.cluster_id, history_shard_count, tags, ..known.clone() };
        if record.initial_failover_version != found.initial_failover_version {
            return Err(invalid_config("the new database of a peer has another initial failover version"));
        }
        self.remember_removal(known).await?;
        self.put(&view, &record).await
    }

    /// Whether this cluster has had a peer with this database, and has removed it.
    pub(crate) async fn was_removed(&self, cluster_id: &str) -> Result<bool, Status> {
        let removed = documents::read::<RetiredClusters>(&self.ports, REMOVED).await;
        Ok(removed.map_err(|cause| unavailable(&cause))?.0.clusters.iter().any(|it| it.cluster_id == cluster_id))
    }

    async fn remember_removal(&self, record: &ClusterMetadata) -> Result<(), Status> {
        let add = |all: &mut RetiredClusters| {
            add_retired(all, record);
            Ok(())
        };
        documents::change(&self.ports, REMOVED, add).await.map(drop)
    }

    /// Excludes other changes in this process, and reads the records again: a write that seemed to fail may have taken effect.
    async fn begin_change(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, Status> {
        let writing = self.writing.lock().await;
        self.reload().await?;
        Ok(writing)
    }

    /// Writes the record of a peer, unless it has changed since `view`.
    async fn put(&self, view: &View, record: &ClusterMetadata) -> Result<(), Status> {
        let name = ClusterName::from(record.cluster_name.as_str());
        let expected = view.versions.get(&name).copied();
        let written = self.ports.store.put_cluster(name.as_str(), expected, encode(record)).await;
        let written = written.map_err(|cause| unavailable(&cause))?;
        self.reload().await?;
        self.ports.notify_hosts().await;
        match written {
            Some(_) => Ok(()),
            None => Err(Status::unavailable(format!("cluster {name} was changed at the same time"))),
        }
    }

    /// Records the format that this cluster has finalized, which its description states.
    pub fn set_own_format(&self, format: u32) {
        if self.own_format() != format {
            self.view.send_modify(|view| Arc::make_mut(view).federation.topology.set_finalized_format(format));
        }
    }

    /// The format that this cluster has finalized.
    pub(crate) fn own_format(&self) -> u32 {
        self.view().federation.topology.finalized_format()
    }

    /// Remove a peer. `in_use` names a namespace that both clusters have, if there is one.
    ///
    /// # Errors
    ///
    /// `NotFound` for an unknown cluster, `InvalidArgument` for this one, `FailedPrecondition` when it is in use.
    pub async fn remove(
        &self,
        name: &str,
        parting: Parting,
        in_use: impl Fn(&ClusterName) -> Option<String>,
    ) -> Result<(), Status> {
        let _writing = self.begin_change().await?;
        let name = ClusterName::from(name);
        let view = self.view();
        let record = view.records.get(&name).ok_or_else(cluster_not_found)?;
        if name == self.own.name {
            return Err(Status::invalid_argument("Cannot remove current cluster metadata"));
        }
        if let Some(namespace) = in_use(&name) {
            return Err(Status::failed_precondition(format!(
                "cannot remove cluster {:?}: still referenced by namespace {namespace:?}",
                name.as_str()
            )));
        }
        self.remember_removal(record).await?;
        if parting == Parting::Retired {
            let retire = |all: &mut RetiredClusters| {
                add_retired(all, record);
                Ok(())
            };
            documents::change(&self.ports, RETIRED, retire).await?;
        }
        // Remove its position in the namespace queue first. If it kept the position and came back, it would miss
        // messages. Without one, it starts from the beginning.
        self.ports.store.ack_published(name.as_str(), None).await.map_err(|cause| unavailable(&cause))?;
        self.ports.store.delete_cluster(name.as_str()).await.map_err(|cause| unavailable(&cause))?;
        self.reload().await?;
        self.ports.notify_hosts().await;
        Ok(())
    }

    /// Removes the positions that retired clusters have in the namespace replication queue. A call that was in flight during
    /// a retirement can store one afterwards. A new cluster that reuses a retired name keeps its own.
    pub(crate) async fn remove_retired_readers(&self) -> Result<(), Unavailable> {
        let view = self.view();
        let names = view.retired.clusters.iter().map(|retired| retired.name.as_str());
        let gone: BTreeSet<_> = names.filter(|name| !view.records.contains_key(&ClusterName::from(*name))).collect();
        if gone.is_empty() {
            return Ok(());
        }
        for reader in self.ports.store.published_acks().await?.keys().filter(|name| gone.contains(name.as_str())) {
            self.ports.store.ack_published(reader, None).await?;
        }
        Ok(())
    }

    /// Reloads the records if another host has changed any.
    pub(crate) async fn refresh_from_store(&self) -> Result<(), Status> {
        let before = self.view();
        let stored = self.ports.store.clusters().await.map_err(|cause| unavailable(&cause))?;
        let is_changed = |record: &ClusterRecord| {
            before.versions.get(&ClusterName::from(record.name.as_str())) != Some(&record.version)
        };
        if stored.len() != before.versions.len() || stored.iter().any(is_changed) {
            self.reload().await?;
        }
        Ok(())
    }

    /// Reloads the records and wakes their watchers.
    async fn reload(&self) -> Result<(), Status> {
        let stored = self.ports.store.clusters().await.map_err(|cause| unavailable(&cause))?;
        let (retired, _) = documents::read(&self.ports, RETIRED).await.map_err(|cause| unavailable(&cause))?;
        let mut view = build(&self.ports, &self.own, &stored, retired, Some(&self.view()))
            .map_err(|error| Status::internal(error.to_string()))?;
        self.view.send_modify(|before| {
            view.federation.topology.set_finalized_format(before.federation.topology.finalized_format());
            *before = Arc::new(view);
        });
        Ok(())
    }

    /// Asks the cluster at an address to describe the cluster with this name, or itself if the name is empty.
    ///
    /// # Errors
    ///
    /// The error of the call.
    pub async fn describe(&self, address: &str, name: &str) -> Result<DescribeClusterResponse, Status> {
        let mut peer = AdminServiceClient::new(self.ports.pool(address));
        let mut request = Request::new(DescribeClusterRequest { cluster_name: name.to_owned() });
        add_api_key(&self.ports.api_key, address, request.metadata_mut());
        await_description(peer.describe_cluster(request)).await
    }

    /// The cluster that responded, with a channel to it, if it is to be connected and is not yet.
    pub(crate) fn new_peer(
        &self,
        join: &Join,
        response: &DescribeClusterResponse,
    ) -> Option<(ClusterName, PeerChannel)> {
        let name = ClusterName::from(response.cluster_name.as_str());
        let is_new = join.connection && !self.view().peers.contains_key(&name);
        is_new.then(|| {
            let signature = self.ports.admin_signature(&name, &join.address);
            (name, PeerChannel::new(self.ports.pool(&join.address), signature))
        })
    }

    /// The stored record of the cluster at an address, in the form of a response.
    fn known_at(&self, address: &str) -> Option<DescribeClusterResponse> {
        let view = self.view();
        let known = view.records.values().find(|record| record.cluster_address == address)?;
        Some(DescribeClusterResponse {
            cluster_id: known.cluster_id.clone(),
            cluster_name: known.cluster_name.clone(),
            history_shard_count: known.history_shard_count,
            failover_version_increment: known.failover_version_increment,
            initial_failover_version: known.initial_failover_version,
            is_global_namespace_enabled: known.is_global_namespace_enabled,
            tags: known.tags.clone(),
            http_address: known.http_address.clone(),
            ..Default::default()
        })
    }

    /// Checks that a cluster can join this one's federation. The errors have the wording of Temporal's API.
    fn check_remote(&self, view: &View, remote: &DescribeClusterResponse) -> Result<(), &'static str> {
        let own = &self.own;
        if remote.cluster_name == own.name.as_str() {
            return Err("Cannot update current cluster metadata from rpc calls");
        }
        if view.retired.clusters.iter().any(|retired| retired.cluster_id == remote.cluster_id) {
            return Err("Cannot add a cluster that was retired; give it an empty database");
        }
        if remote.failover_version_increment != own.failover_version_increment {
            return Err("Cannot add remote cluster due to failover version increment mismatch");
        }
        let Some(shards) = u32::try_from(remote.history_shard_count).ok().filter(|count| *count > 0) else {
            return Err("Remote cluster HistoryShardCount must be positive");
        };
        if shards.max(own.shard_count) % shards.min(own.shard_count) != 0 {
            return Err("Remote cluster shard number and local cluster shard number are not multiples.");
        }
        if !remote.is_global_namespace_enabled {
            return Err("Cannot add remote cluster as global namespace is not supported");
        }
        if remote.cluster_name.is_empty() {
            return Err("cluster name must not be empty");
        }
        let name = ClusterName::from(remote.cluster_name.as_str());
        let id = i32::try_from(remote.initial_failover_version).unwrap_or(0);
        // The cluster's old record must not conflict with its new one.
        let mut others = view.federation.topology.clone();
        others.remove(&name);
        match others.add(name, ClusterId(id)) {
            Ok(()) => Ok(()),
            Err(TopologyError::Collision) => Err("Cannot add remote cluster due to initial failover version conflict"),
            Err(_) => Err("InitialFailoverVersion must be > 0 and < FailoverVersionIncrement"),
        }
    }
}

async fn description_of(peer: &Peer) -> Result<DescribeClusterResponse, Status> {
    let mut admin = AdminServiceClient::new(peer.admin_channel());
    await_description(admin.describe_cluster(DescribeClusterRequest::default())).await
}

async fn await_description(
    call: impl Future<Output = Result<Response<DescribeClusterResponse>, Status>>,
) -> Result<DescribeClusterResponse, Status> {
    let response = tokio::time::timeout(DESCRIBE_TIMEOUT, call).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response within 10 s"))).map(Response::into_inner)
}

/// Whether a peer that is removed may return.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Parting {
    /// It may be added again, so the shards remember which runs it may still have.
    MayReturn,
    /// It can never be added again.
    Retired,
}

fn add_retired(all: &mut RetiredClusters, record: &ClusterMetadata) {
    all.clusters.retain(|retired| retired.cluster_id != record.cluster_id);
    all.clusters.drain(..all.clusters.len().saturating_sub(MAX_RETIRED - 1));
    all.clusters.push(RetiredCluster {
        name: record.cluster_name.clone(),
        cluster_id: record.cluster_id.clone(),
        initial_failover_version: record.initial_failover_version,
    });
}

/// The name of the document that lists the retired clusters.
pub const RETIRED: &str = "retired clusters";
/// How many it keeps.
const MAX_RETIRED: usize = 256;

/// The name of a document of the same form that lists every peer that was removed, retired or not.
const REMOVED: &str = "removed clusters";

/// The minimum time between two requests for a peer's description.
const ASK_INTERVAL: Duration = Duration::from_millis(500);

/// How a peer is to be connected.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Join {
    /// Its address.
    pub address: String,
    /// The address of its HTTP endpoint; empty: the one that it advertises.
    pub http_address: String,
    /// Whether the two are connected.
    pub connection: bool,
    /// Whether runs are replicated between them, where this is a separate setting.
    pub replication: bool,
}

impl LocalCluster {
    /// What this cluster's database is, compared with the one that a peer knows under its name.
    #[must_use]
    pub fn compared_with(&self, known_cluster_id: &str) -> Database {
        Evidence::of_cluster_ids(known_cluster_id, &self.cluster_id.to_string()).verdict()
    }

    fn record(&self) -> ClusterMetadata {
        ClusterMetadata {
            cluster_name: self.name.to_string(),
            history_shard_count: i32::try_from(self.shard_count).unwrap_or(i32::MAX),
            cluster_id: self.cluster_id.to_string(),
            cluster_address: self.address.clone(),
            http_address: self.http_address.clone(),
            failover_version_increment: self.failover_version_increment,
            initial_failover_version: self.initial_failover_version,
            is_global_namespace_enabled: self.global_namespaces,
            is_connection_enabled: true,
            use_cluster_id_membership: true,
            ..Default::default()
        }
    }

    fn introduction(&self, to: ClusterId, its_shards: u32) -> Introduction {
        Introduction {
            name: self.name.clone(),
            id: ClusterId(i32::try_from(self.initial_failover_version).unwrap_or(0)),
            cluster_id: self.cluster_id.to_string().into(),
            increment: self.failover_version_increment,
            to,
            shard_counts: ShardCounts { caller: self.shard_count, receiver: its_shards },
        }
    }

    fn topology(&self) -> Result<Topology, TopologyError> {
        let id = i32::try_from(self.initial_failover_version).map_err(|_| TopologyError::InitialVersion)?;
        let mut topology = Topology::new(self.failover_version_increment, self.name.clone(), ClusterId(id))?;
        topology.set_shards(ClusterId(id), self.shard_count);
        Ok(topology)
    }
}

fn check_own(own: &LocalCluster) -> Result<(), OpenError> {
    own.topology().map_err(|error| OpenError::Contradiction(error.to_string()))?;
    if own.name.as_str().is_empty() || own.shard_count == 0 {
        return Err(OpenError::Contradiction("a cluster needs a name and at least one shard".into()));
    }
    Ok(())
}

/// Checks the settings that never change once they are written.
fn check_immutable(before: &ClusterMetadata, now: &ClusterMetadata) -> Result<(), String> {
    let name = &before.cluster_name;
    let same = |what: &str, before: &dyn fmt::Display, now: &dyn fmt::Display| {
        let (before, now) = (before.to_string(), now.to_string());
        if before == now { Ok(()) } else { Err(format!("cluster {name} has {what} {before}, not {now}")) }
    };
    same("the id", &before.cluster_id, &now.cluster_id)?;
    if before.is_global_namespace_enabled {
        same("the failover version increment", &before.failover_version_increment, &now.failover_version_increment)?;
        same("the initial failover version", &before.initial_failover_version, &now.initial_failover_version)?;
        if !now.is_global_namespace_enabled {
            return Err(format!("cluster {name} has global namespaces enabled, and they cannot be disabled again"));
        }
    }
    Ok(())
}

fn build(
    ports: &Ports,
    own: &LocalCluster,
    stored: &[ClusterRecord],
    retired: RetiredClusters,
    before: Option<&View>,
) -> Result<View, OpenError> {
    let topology = own.topology().map_err(|error| OpenError::Contradiction(error.to_string()))?;
    let mut view = View {
        federation: Federation {
            global_namespaces: own.global_namespaces,
            is_master: own.is_master,
            retention: own.retention,
            history_archival: own.history_archival.clone(),
            visibility_archival: own.visibility_archival.clone(),
            ..Federation::standalone(topology)
        },
        records: BTreeMap::new(),
        peers: BTreeMap::new(),
        versions: BTreeMap::new(),
        retired,
    };
    for row in stored {
        let record = decode(row)?;
        let name = ClusterName::from(row.name.as_str());
        if name != own.name {
            let id = ClusterId(i32::try_from(record.initial_failover_version).unwrap_or(0));
            view.federation
                .topology
                .add(name.clone(), id)
                .map_err(|error| OpenError::Contradiction(format!("cluster {name}: {error}")))?;
            let shard_count = u32::try_from(record.history_shard_count).unwrap_or(0);
            view.federation.topology.set_shards(id, shard_count);
            let server = peer_tags::temporal_server(&record);
            server.iter().for_each(|server| view.federation.topology.set_temporal(id, server.clone()));
            if record.is_connection_enabled {
                let known = before.and_then(|view| view.peers.get(&name));
                let known = known.filter(|peer| peer.address == record.cluster_address);
                let unsigned = match known {
                    Some(peer) => peer.unsigned.clone(),
                    None => ports.pool(&record.cluster_address),
                };
                let channel = PeerChannel::new(unsigned.clone(), ports.signature(&name));
                let address = record.cluster_address.clone();
                let signature = ports.admin_signature(&name, &address);
                let introduction = own.introduction(id, shard_count);
                let temporal =
                    server.map(|server| TemporalPeer { server, client: signature.temporal_client(unsigned.clone()) });
                let name = name.clone();
                let peer =
                    Peer { name, id, address, shard_count, channel, unsigned, signature, introduction, temporal };
                view.peers.insert(peer.name.clone(), peer);
            } else {
                view.federation.topology.disconnect(name.clone());
            }
        }
        view.versions.insert(name.clone(), row.version);
        view.records.insert(name, record);
    }
    for id in view.retired.clusters.iter().filter_map(|retired| retired.initial_failover_version.try_into().ok()) {
        view.federation.topology.retire(ClusterId(id));
    }
    Ok(view)
}

fn encode(record: &ClusterMetadata) -> Bytes {
    record.encode_to_vec().into()
}

fn decode(row: &ClusterRecord) -> Result<ClusterMetadata, OpenError> {
    let corrupt = |_| OpenError::Contradiction(format!("the stored record of cluster {:?} cannot be read", row.name));
    ClusterMetadata::decode(row.record.clone()).map_err(corrupt)
}

fn owner(row: &ClusterRecord) -> Option<String> {
    decode(row).ok().map(|record| record.cluster_id)
}

fn invalid_config(text: &str) -> Status {
    Status::invalid_argument(format!("Unable connect to remote cluster with invalid config: {text}."))
}

/// Why a cluster does not start.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum OpenError {
    /// The store is unavailable.
    Unavailable(Unavailable),
    /// The configuration contradicts the store, and an operator has to act. Nothing was changed.
    Contradiction(String),
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(cause) => write!(f, "the store is not available: {cause}"),
            Self::Contradiction(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for OpenError {}

/// Attempts to write this cluster's record, and so the number of hosts that may start for the first time concurrently.
const MAX_OPEN_ATTEMPTS: usize = 100;

/// Timeout for the response of a new cluster.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);
