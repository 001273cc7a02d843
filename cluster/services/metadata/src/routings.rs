//! The worker deployments of namespaces, and the settings of their task queues.
//!
//! A namespace that has any has one document in the store. A cluster compares it with those of the namespace's other
//! clusters after a change and every few seconds. A cluster that has none sends nothing.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::try_join_all;
use prost::Message;
use proto::{
    grpc::Reply,
    limits::Limits,
    meridian::routing::v1::{
        Index, Record, TellRoutingsRequest, TellRoutingsResponse, routing_service_client::RoutingServiceClient,
        routing_service_server::RoutingService,
    },
    temporal::server::api::replication::v1::TaskQueueUserDataAttributes,
};
use replicator_types::{
    ids::NamespaceId,
    routing::{self, Overridden, Routing},
    version::ClusterName,
};
use store::Unavailable;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use crate::{
    Clusters, Namespaces, Peer, Ports,
    comparing::compare_with_peers,
    detached::detached,
    documents::{self, PROPAGATION_TIMEOUT, SYNC_INTERVAL, SYNC_TIMEOUT},
};

/// Changes a record, or refuses to. It is called again after a conflict with another host.
pub type Decide = Box<dyn FnMut(&mut Record) -> Result<(), Status> + Send>;

/// Receives every new routing of a namespace before it becomes visible.
pub type Listener = Box<dyn Fn(NamespaceId, Arc<Routing>) + Send>;

/// The routings of a cluster. Clones share them.
#[derive(Clone)]
pub struct Routings(Arc<Shared>);

struct Shared {
    ports: Ports,
    clusters: Clusters,
    namespaces: Namespaces,
    known: Mutex<Known>,
    writer: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Known {
    all: Arc<routing::Routings>,
    /// The version and the digest of each document. A peer has the same digest for the same values.
    documents: BTreeMap<NamespaceId, (Option<i64>, u64)>,
    /// The newest routing of each namespace that a peer is known to have received.
    delivered: BTreeMap<(NamespaceId, ClusterName), Arc<Routing>>,
    listener: Option<Listener>,
}

impl Routings {
    /// Empty until the routings are read from the store.
    pub(crate) fn new(ports: Ports, clusters: Clusters, namespaces: Namespaces) -> Self {
        Self(Arc::new(Shared { ports, clusters, namespaces, known: Mutex::default(), writer: Default::default() }))
    }

    /// The current routings.
    #[must_use]
    pub fn all(&self) -> Arc<routing::Routings> {
        self.known().all.clone()
    }

    /// Calls a listener with the existing routings, and then with every change.
    pub fn listen(&self, listener: Listener) {
        let mut known = self.known();
        known.all.iter().for_each(|(namespace, routing)| listener(*namespace, routing.clone()));
        known.listener = Some(listener);
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn digest(&self, namespace: NamespaceId) -> u64 {
        self.known().documents.get(&namespace).map_or(0, |(_, digest)| *digest)
    }

    /// Reads the routings from the store.
    pub(crate) async fn read(&self) -> Result<(), Unavailable> {
        let (index, _) = documents::read::<Index>(&self.0.ports, INDEX).await?;
        let ids: Vec<_> = index.namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok()).collect();
        let reads = ids.into_iter().map(|id| async move {
            documents::read(&self.0.ports, &name(id)).await.map(|document| self.install(id, document))
        });
        try_join_all(reads).await.map(drop)
    }

    /// Installs a document if it is newer than the known one, and returns whether it was.
    fn install(&self, namespace: NamespaceId, (record, version): (Record, Option<i64>)) -> bool {
        let mut known = self.known();
        if known.documents.get(&namespace).is_some_and(|(newest, _)| version <= *newest) {
            return false;
        }
        known.documents.insert(namespace, (version, documents::digest(&routing::without_stamps(&record))));
        let routing = Arc::new(Routing::new(record));
        known.listener.iter().for_each(|listener| listener(namespace, routing.clone()));
        Arc::make_mut(&mut known.all).insert(namespace, routing);
        true
    }

    /// Changes the record of a namespace, and waits briefly for its other clusters to receive the change.
    ///
    /// # Errors
    ///
    /// When `decide` fails, the record would be too large, or the store is unavailable. Also if a Temporal cluster has
    /// the namespace and would route tasks differently, because it receives no changes.
    pub async fn change(&self, namespace: NamespaceId, mut decide: Decide) -> Result<(), Status> {
        let (known, view) = (self.0.namespaces.get_by_id(namespace), self.0.clusters.view());
        let temporal = known.and_then(|known| Some(view.federation.topology.find_temporal(known.members())?.0.clone()));
        let Some(temporal) = temporal else { return self.import(namespace, decide).await };
        let checked = move |record: &mut Record| {
            let before = record.clone();
            decide(record)?;
            if routes_alike(&before, record) {
                return Ok(());
            }
            Err(Status::failed_precondition(format!(
                "cluster {temporal} of the namespace is Temporal, which cannot take over changes to the routing of worker \
                 deployments, to versioning rules or to task queue settings: make them there while it is active, or finish \
                 the migration"
            )))
        };
        self.import(namespace, Box::new(checked)).await
    }

    /// Whether a peer is known to route a deployment's tasks as this cluster does. If that is not known yet, the peer is asked.
    pub async fn is_routed_alike(&self, namespace: NamespaceId, deployment: &str, peer: &ClusterName) -> bool {
        let is_known = || {
            let known = self.known();
            let config = |routing: &Arc<Routing>| routing.deployment(deployment).and_then(|it| it.routing.clone());
            known.delivered.get(&(namespace, peer.clone())).and_then(config)
                == known.all.get(&namespace).and_then(config)
        };
        if !is_known()
            && let Some(peer) = self.0.clusters.view().peers.get(peer).cloned()
        {
            // A peer that does not respond may have any routing.
            let _failed = timeout(PROPAGATION_TIMEOUT, self.sync_with(&peer, &[namespace])).await;
        }
        is_known()
    }

    /// Takes over the user data of a task queue from Temporal, if this cluster has its namespace.
    pub(crate) async fn receive_user_data(&self, message: TaskQueueUserDataAttributes) -> Result<(), Status> {
        let (Some(namespace), Some(data)) = (self.shared(&message.namespace_id), message.user_data) else {
            return Ok(());
        };
        let now = (self.0.ports.clock)();
        let apply = move |record: &mut Record| {
            routing::temporal::apply_user_data(record, &message.task_queue_name, &data, now);
            Ok(())
        };
        self.import(namespace, Box::new(apply)).await
    }

    /// Like [`Self::change`], for a change that Temporal has already.
    ///
    /// # Errors
    ///
    /// When `decide` fails, the record would be too large, or the store is unavailable.
    pub async fn import(&self, namespace: NamespaceId, mut decide: Decide) -> Result<(), Status> {
        let cluster = self.0.clusters.own().name.to_string();
        let bounded = move |record: &mut Record| {
            let (before, size) = (record.clone(), |record: &Record| routing::without_stamps(record).encoded_len());
            decide(record)?;
            if MAX_SIZE.max(size(&before)) < size(record) {
                let text =
                    format!("the deployments and task queue settings of a namespace may have at most {MAX_SIZE} bytes");
                return Err(Status::failed_precondition(text));
            }
            if *record == before {
                return Ok(());
            }
            // A peer gets the record in one request, and would refuse it for good.
            let has_grown = size(&before) < size(record);
            let check = |limits: Limits, record: &Record| match limits.check::<Record>(&record.encode_to_vec()) {
                Err(violation) if has_grown => Err(Status::failed_precondition(violation.to_string())),
                _ => Ok(()),
            };
            check(Limits::PUBLIC, &routing::without_stamps(record))?;
            routing::stamp_changes(&before, record, &cluster);
            check(Limits::INTERNAL, record)
        };
        if self.write(namespace, Box::new(bounded)).await? {
            self.sync_with_peers(&[namespace], PROPAGATION_TIMEOUT).await;
        }
        Ok(())
    }

    async fn write(&self, namespace: NamespaceId, decide: Decide) -> Result<bool, Status> {
        let this = self.clone();
        let work = async move {
            let _writer = this.0.writer.lock().await;
            if !this.all().contains_key(&namespace) {
                let list = |index: &mut Index| {
                    let id = Some(namespace.to_string()).filter(|id| !index.namespace_ids.contains(id));
                    index.namespace_ids.extend(id);
                    Ok(())
                };
                documents::change(&this.0.ports, INDEX, list).await?;
            }
            Ok(this.install(namespace, documents::change(&this.0.ports, &name(namespace), decide).await?))
        };
        detached(&self.0.ports.spawn, work).await
    }

    /// The namespace of this id, if other clusters have it, too.
    fn shared(&self, id: &str) -> Option<NamespaceId> {
        let namespace = self.0.namespaces.get_by_id(NamespaceId::parse(id).ok()?)?;
        (namespace.is_replicated() && !namespace.is_removed()).then_some(namespace.id)
    }

    async fn merge(&self, id: &str, theirs: Record) -> Result<Option<NamespaceId>, Status> {
        let Some(namespace) = self.shared(id) else { return Ok(None) };
        let name = self.0.namespaces.get_by_id(namespace).map(|it| it.name.clone());
        let merge = move |ours: &mut Record| {
            for Overridden { field, cluster } in routing::merge(ours, theirs.clone()) {
                tracing::warn!(
                    namespace = name,
                    field,
                    cluster,
                    "a change of task routing was overridden by one in another cluster"
                );
            }
            Ok(())
        };
        self.write(namespace, Box::new(merge)).await.map(|_| Some(namespace))
    }

    /// Syncs the routings with the peers periodically. Never returns.
    pub(crate) async fn sync_periodically(self) {
        loop {
            self.sync_with_peers(&Vec::from_iter(self.all().keys().copied()), SYNC_TIMEOUT).await;
            sleep(SYNC_INTERVAL).await;
        }
    }

    async fn sync_with_peers(&self, namespaces: &[NamespaceId], max_wait: Duration) {
        let compare = |peer: Peer| async move { self.sync_with(&peer, namespaces).await };
        compare_with_peers(&self.0.clusters, "worker deployments", max_wait, compare).await;
    }

    async fn sync_with(&self, peer: &Peer, namespaces: &[NamespaceId]) -> Result<(), Status> {
        let is_on_peer =
            |id: &&NamespaceId| self.0.namespaces.get_by_id(**id).is_some_and(|known| known.is_on(&peer.name));
        let sent = self.all();
        let digests: BTreeMap<_, _> =
            namespaces.iter().filter(is_on_peer).map(|id| (id.to_string(), self.digest(*id))).collect();
        if digests.is_empty() {
            return Ok(());
        }
        let mut client = RoutingServiceClient::new(peer.channel.clone()).max_decoding_message_size(8 * MAX_SIZE);
        let others =
            client.tell_routings(TellRoutingsRequest { digests: digests.clone(), ..Default::default() }).await?;
        let differing = others.into_inner().records;
        // A response that has any record may have had no room for all.
        let is_complete = differing.is_empty() || digests.len() == 1;
        for (id, theirs) in differing {
            if digests.contains_key(&id)
                && let Some(namespace) = self.merge(&id, theirs).await?
            {
                let records = [(id, Routing::of(&self.all(), namespace).record().clone())].into();
                client.tell_routings(TellRoutingsRequest { records, ..Default::default() }).await?;
            }
        }
        if is_complete {
            let delivered = namespaces.iter().filter(is_on_peer).filter_map(|id| Some((*id, sent.get(id)?.clone())));
            let delivered = Vec::from_iter(delivered.map(|(id, routing)| ((id, peer.name.clone()), routing)));
            self.known().delivered.extend(delivered);
        }
        Ok(())
    }
}

impl RoutingService for Routings {
    fn tell_routings(&self, request: Request<TellRoutingsRequest>) -> Reply<'_, TellRoutingsResponse> {
        Box::pin(async move {
            let received = request.into_inner();
            for (id, theirs) in received.records {
                self.merge(&id, theirs).await?;
            }
            let (mut records, mut bytes) = (BTreeMap::new(), 0);
            for (id, digest) in received.digests {
                if let Some(namespace) = self.shared(&id).filter(|id| bytes < MAX_SIZE && self.digest(*id) != digest) {
                    let record = Routing::of(&self.all(), namespace).record().clone();
                    bytes += record.encoded_len();
                    records.insert(id, record);
                }
            }
            Ok(Response::new(TellRoutingsResponse { records }))
        })
    }
}

/// Whether two records differ at most in their workflow rules, and in which versions exist.
fn routes_alike(one: &Record, other: &Record) -> bool {
    let configs = |record: &Record| {
        Vec::from_iter(record.deployments.values().filter_map(|deployment| deployment.routing.clone()))
    };
    one.queues == other.queues && configs(one) == configs(other)
}

/// The name of the document that has a namespace's routing.
#[must_use]
pub fn name(namespace: NamespaceId) -> String {
    format!("routing-{namespace}")
}

/// The name of the document that lists the namespaces that have a routing.
pub const INDEX: &str = "routings";

/// Maximum size of one record, in bytes.
const MAX_SIZE: usize = 4 << 20;
