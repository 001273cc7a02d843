//! Starts a cluster from a configuration, step by step.

use std::{
    sync::{Arc, Mutex, OnceLock, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use authorization::ClusterTokens;
use config::{Config, Redirection, ReplicationBacklog, Setting};
use frontend::{Frontend, Limits, Policy, Registry};
use history::{History, TaskSink};
use hosts::{Hosts, PartitionCounts, Partitions, ROOT};
use matching::Matching;
use membership::{JoinError, Membership};
use metadata::{
    LocalCluster, Metadata, OpenError,
    service::{ConfirmSettings, FailoverHandler, NamespaceCalls, NamespaceFeatures},
};
use quorum::{MemberId, decisions::Versions};
use replicator::{
    batch,
    entropy::Entropy,
    ids::{ClusterId, EventId, RunKey, ShardId, WorkflowKey},
    io::{Dispatch, DispatchQueue, Report, StoredBacklog},
    stream::BacklogLimit,
    version::{ClusterName, FailoverVersion},
};
use store::Store;
use tokio::sync::mpsc;
use tonic::metadata::MetadataValue;
use tracing::warn;
use uuid::Uuid;

use crate::{
    cluster::Cluster,
    failover::{
        Failovers,
        handovers::RunningHandovers,
        log::FailoverRecorder,
        pause_reaper::{self, Drivers},
        quorum_member::{self, Author, ClusterParts, FailoverKind, Quorum, Transport},
        rollback::RollbackDetector,
        settings,
    },
    multi_host::{self as inside, Claims, DemandAnnouncer, Follower, Offers, joining},
    network::{access_control, heartbeats::Heartbeats},
    observability::{metrics::Metrics, usage::TopRuns},
    outbound::{
        external_requests::call_elsewhere,
        nexus_calls::NexusDispatcher,
        notifications::{self, Notifications},
    },
    ports::Ports,
    services::{self, Services},
    storage::{
        self,
        archiving::{self, Archiving},
        counted_store::{Counted, Counts, Throttle},
        documents::{self, Documents},
        removals::{self, Removals},
        visibility_stores::VisibilityStores,
        writability::Writability,
    },
    upgrades::{self, Upgrades},
};

/// Why a cluster did not start. Nothing is left running.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A store error; check the database.
    #[error(transparent)]
    Store(#[from] store::Failed),
    /// The database is unavailable; check the disk, or try again.
    #[error("the database is unavailable: {0}")]
    Unavailable(store::Unavailable),
    /// The configuration does not match the database.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The other processes of the cluster could not be joined.
    #[error(transparent)]
    Join(#[from] JoinError),
}

impl Cluster {
    /// Starts everything in a configuration except its sockets, on an open store.
    ///
    /// # Errors
    ///
    /// [`StartError`].
    pub async fn start_on(store: Arc<dyn Store>, config: &Config, ports: Ports) -> Result<Self, StartError> {
        let mut entropy = Entropy::new(ports.seed);
        let base = Base::open(store, config, &ports, &mut entropy).await?;
        let mut engine = Engine::new(&base, config, &ports, &mut entropy).await?;
        engine.subscribe_to_namespaces(&base, &ports).await;
        engine.begin(&base, &ports).await;
        let namespaces = NamespaceCalls::new(base.metadata.namespaces().clone(), offer());
        let namespaces = namespaces
            .with_failover_handler(failover_hook(engine.quorum.clone()))
            .with_confirmation(engine.confirm_settings.clone());
        let frontend = frontend(&base, &engine, &namespaces, config, &ports, &mut entropy);
        engine.dispatcher.set_frontend(frontend.clone());
        if let Some(jobs) = engine.jobs.take() {
            (ports.spawn)(Box::pin(frontend.clone().run_batch_jobs(jobs)));
        }
        let notifications = notifications(&base, &engine, config, &ports).await;
        let parts = services::Parts {
            base: &base,
            engine: &engine,
            frontend: &frontend,
            namespaces: &namespaces,
            config,
            ports: &ports,
        };
        let services = Box::pin(Services::new(&parts, notifications)).await;
        Ok(Self {
            name: config.cluster.name.clone(),
            store: base.store,
            visibility: base.visibility,
            archiving: base.archiving,
            history: engine.history,
            matching: engine.matching,
            metadata: base.metadata,
            membership: base.membership,
            upgrades: base.upgrades,
            namespaces,
            lags: services.lags,
            operations: services.operations,
            metrics: base.metrics,
            timeline: services.timeline,
            doctor: services.doctor,
            health: services.health,
            quorum: engine.quorum,
            is_serving: AtomicBool::new(true),
            is_multi_host: config.host.is_some(),
            draining: services.draining,
            routes: services.public,
            frontend,
            internal_routes: services.internal,
        })
    }
}

/// What all other components depend on: the store, the cluster's hosts, and the metadata of namespaces and clusters.
pub(crate) struct Base {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) visibility: VisibilityStores,
    pub(crate) archiving: Option<Arc<Archiving>>,
    pub(crate) cluster_id: Uuid,
    pub(crate) membership: Membership,
    /// The other hosts, if there are any.
    pub(crate) hosts: Option<Hosts>,
    pub(crate) metadata: Metadata,
    pub(crate) metrics: Metrics,
    pub(crate) upgrades: Upgrades,
    pub(crate) documents: Documents,
    pub(crate) failover_log: FailoverRecorder,
    pub(crate) rollbacks: RollbackDetector,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) writability: Writability,
    pub(crate) top_runs: TopRuns,
    /// To the other members of the quorum.
    pub(crate) transport: Transport,
}

impl Base {
    /// Returns the callback that receives the reports of shards.
    fn reporter(&self, ports: &Ports) -> Arc<dyn Fn(ShardId, Report) + Send + Sync> {
        let (count, log) = (self.metrics.reporter(self.metadata.clone(), ports.now.clone()), self.failover_log.clone());
        Arc::new(move |shard, report| {
            log.on_report(&report);
            count(shard, report);
        })
    }

    async fn open(
        store: Arc<dyn Store>,
        config: &Config,
        ports: &Ports,
        entropy: &mut Entropy,
    ) -> Result<Self, StartError> {
        ports.release.check_store(&*store).await?;
        let metrics = Metrics::new(&config.cluster.name);
        let visibility = VisibilityStores::start(&store, config, &metrics, ports)?;
        let store = visibility.queued.clone().map_or(store, |queued| queued);
        let counts = Counts::new(&metrics);
        let throttle = Throttle::new(ports.limits.clone());
        let (writability, top_runs) = (Writability::default(), TopRuns::default());
        let probe = writability.clone().probe(store.clone());
        let store: Arc<dyn Store> = Arc::new(Counted {
            store,
            counts: counts.clone(),
            throttle,
            writability: writability.clone(),
            top_runs: top_runs.clone(),
        });
        let cluster_id = store.begin_incarnation(entropy.uuid()).await.map_err(StartError::Unavailable)?.id;
        let sign = sign(&config.cluster.name, ports.access_control.cluster_tokens.clone());
        let transport = Transport::new(ports.connect.clone(), sign.clone(), ports.spawn.clone());
        let (peers, seed) = (config.cluster.peers.clone(), entropy.next_u64());
        let rollbacks = RollbackDetector::start(store.clone(), cluster_id, peers, transport.clone(), ports, seed);
        let rollbacks = rollbacks.await.map_err(StartError::Unavailable)?;
        let membership = joining::join(config, ports, &store, cluster_id).await?;
        let upgrade = match upgrades::register(&*store, ports.release, &membership).await {
            Ok(upgrade) => upgrade,
            Err(refusal) => {
                membership.leave().await;
                return Err(refusal.into());
            }
        };
        let shards = config.persistence.num_history_shards;
        let hosts = config.host.map(|_| Hosts::new(membership.clone(), shards, ports.connect_internal.clone()));
        let api_keys = ports.api_keys.clone();
        let metadata_ports = metadata::Ports {
            store: store.clone(),
            clock: ports.now.clone(),
            spawn: ports.spawn.clone(),
            dial: ports.connect.clone(),
            sign,
            api_key: Arc::new(move |address| api_keys.header_value(address)),
            seed: entropy.next_u64(),
            notify_hosts: hosts.clone().map(|hosts| inside::change_notifier(hosts, ports.spawn.clone())),
        };
        let metadata = Metadata::open(metadata_ports, own_cluster(config, cluster_id)).await?;
        counts.set_namespaces(metadata.namespaces().clone());
        let hosts = hosts.map(|hosts| hosts.with_partitions(partitions(&ports.limits, &metadata)));
        let archiving = Archiving::new(config, &store, &metadata, &metrics, ports);
        let upgrades =
            Upgrades::new(store.clone(), ports.release, membership.clone(), hosts.clone(), metadata.clone(), upgrade);
        (ports.spawn)(Box::pin(upgrades.clone().follow()));
        let (clusters, spawn) = (metadata.clusters().clone(), ports.spawn.clone());
        let parts = documents::Parts { store: store.clone(), clusters, hosts: hosts.clone(), spawn };
        let documents = Documents::open(&parts).await.map_err(StartError::Unavailable)?;
        let failover_log = FailoverRecorder::new(documents.failovers.clone(), metadata.clone(), ports.now.clone());
        let heartbeats = Heartbeats::new(metadata.clusters().clone());
        (ports.spawn)(Box::pin(heartbeats.clone().run()));
        (ports.spawn)(Box::pin(probe));
        Ok(Self {
            heartbeats,
            writability,
            top_runs,
            rollbacks,
            transport: transport.with_clusters(metadata.clusters().clone()),
            store,
            visibility,
            archiving,
            cluster_id,
            membership,
            hosts,
            metadata,
            metrics,
            upgrades,
            documents,
            failover_log,
        })
    }
}

/// The shards and task queues of this host, and the failovers that it drives.
pub(crate) struct Engine {
    pub(crate) history: History,
    pub(crate) matching: Matching,
    pub(crate) running: RunningHandovers,
    /// Decides the active cluster of the namespaces that it governs.
    pub(crate) quorum: Quorum,
    /// Performs the handovers that the quorum requests.
    pub(crate) handover_service: Arc<OnceLock<Failovers>>,
    /// Deletes the remaining runs of removed namespaces.
    pub(crate) removals: Removals,
    /// Sends the requests of runs to Nexus handlers.
    dispatcher: Arc<NexusDispatcher>,
    /// Batch jobs that shards offer.
    jobs: Option<mpsc::UnboundedReceiver<WorkflowKey>>,
    /// What is needed to share shards and task queues with other hosts.
    multi_host: Option<MultiHost>,
    pub(crate) confirm_settings: ConfirmSettings,
}

#[derive(Clone)]
struct MultiHost {
    hosts: Hosts,
    offers: Offers,
    claims: Claims,
}

impl Engine {
    async fn new(base: &Base, config: &Config, ports: &Ports, entropy: &mut Entropy) -> Result<Self, StartError> {
        let Base { metadata, hosts, .. } = base;
        let matching = Matching::new(ports.now.clone());
        let routings = metadata.routings().clone();
        if hosts.is_none() {
            // Another host may be handing a namespace over.
            pause_reaper::release_orphans(metadata.namespaces()).await;
        }
        let multi_host = hosts.clone().map(|hosts| MultiHost {
            offers: Offers::new(hosts.clone(), matching.clone(), ports.spawn.clone()),
            claims: Claims::new(hosts.clone(), metadata.clone(), base.upgrades.clone(), ports.spawn.clone()),
            hosts,
        });
        let running = RunningHandovers::default();
        let (offered, jobs) = mpsc::unbounded_channel();
        let workers: Arc<dyn TaskSink> = match &multi_host {
            Some(multi_host) => Arc::new(multi_host.offers.clone()),
            None => Arc::new(Sink(matching.clone())),
        };
        let dispatcher = Arc::new(NexusDispatcher::new(metadata.clone(), base.metrics.clone(), config, ports));
        let is_cassandra = matches!(config.persistence.location, config::Location::Cassandra(_));
        let history = History::new(
            config.persistence.num_history_shards,
            history::Ports {
                store: base.store.clone(),
                lists_runs_by_shard: is_cassandra,
                // Its snapshots are not of one point in time, so a checkpoint does not vouch for the last writes.
                checkpoints: (!is_cassandra).then(|| Arc::new(base.rollbacks.clone()) as _),
                clock: ports.now.clone(),
                spawn: ports.spawn.clone(),
                seed: entropy.next_u64(),
                sink: Arc::new(BatchJobRouter { offered, workers }),
                metadata: Arc::new(metadata.clone()),
                clusters: metadata.clusters().watch(),
                report: base.reporter(ports),
                count_sent_bytes: base.metrics.sent_bytes(),
                handover: {
                    let (running, hosts, spawn) = (running.clone(), hosts.clone(), ports.spawn.clone());
                    Arc::new(move |shard, namespace, progress| {
                        running.progress(shard, namespace, progress);
                        if let Some(hosts) = &hosts {
                            inside::broadcast_progress(hosts, &spawn, shard, namespace, progress);
                        }
                    })
                },
                refresh_namespace: refresher(metadata, ports),
                reinstate_failover: reinstater(metadata, ports),
                backlog_limit: backlog_limit(config.persistence.backlog),
                run_limits: ports.run_limits.clone(),
                remote_call: Some(call_elsewhere(hosts.clone(), metadata.clone())),
                outbound_sender: Some(dispatcher.clone()),
                archiver: base.archiving.clone().map(Archiving::archiver),
                routings: Arc::new(move || routings.all()),
                claim: multi_host.as_ref().map(|multi_host| multi_host.claims.claim()),
            },
        );
        let (queues, shards) = (matching.clone(), history.clone());
        metadata.routings().listen(Box::new(move |namespace, routing| {
            queues.route(namespace, routing);
            shards.on_routings_changed();
        }));
        let handover_service = Arc::new(OnceLock::<Failovers>::new());
        let member_parts = quorum_member::Parts {
            store: base.store.clone(),
            me: member(config, entropy.next_u64()),
            clock: ports.now.clone(),
            monotonic: ports.monotonic.clone(),
            spawn: ports.spawn.clone(),
            seed: entropy.next_u64(),
            transport: base.transport.clone(),
            rollbacks: base.rollbacks.clone(),
            metadata: Some(metadata.clone()),
            hand_over: {
                let (handover_service, spawn) = (handover_service.clone(), ports.spawn.clone());
                Arc::new(move |namespace, to| {
                    if let Some(failovers) = handover_service.get().cloned() {
                        spawn(Box::pin(async move { failovers.hand_over_for_quorum(namespace, to).await }));
                    }
                })
            },
        };
        let cluster = ClusterParts {
            namespaces: metadata.namespaces().clone(),
            history: history.clone(),
            hosts: hosts.clone(),
            evacuations: base.documents.evacuations.clone(),
        };
        let quorum = quorum_member::start(member_parts, cluster).await.map_err(StartError::Unavailable)?;
        let shards =
            crate::multi_host::AllShards { local: history.clone(), hosts: hosts.clone(), spawn: ports.spawn.clone() };
        Ok(Self {
            confirm_settings: settings::hook(metadata.clone(), shards, quorum.clone(), base.rollbacks.clone()),
            history,
            matching,
            running,
            quorum,
            handover_service,
            removals: Removals::default(),
            dispatcher,
            jobs: Some(jobs),
            multi_host,
        })
    }

    /// Subscribes the shards and the failover components to every namespace and every change.
    async fn subscribe_to_namespaces(&self, base: &Base, ports: &Ports) {
        let metadata = &base.metadata;
        let subscriber = self.history.clone();
        metadata.namespaces().listen(Box::new(move |namespace| subscriber.put_namespace(namespace))).await;
        let subscriber = self.running.clone();
        metadata.namespaces().listen(Box::new(move |namespace| subscriber.changed(namespace))).await;
        let drivers = Drivers { running: self.running.clone(), hosts: base.hosts.clone() };
        pause_reaper::start(metadata, drivers, ports.now.clone(), &ports.spawn).await;
    }

    /// Acquires the shards: all of them, or this host's share.
    async fn begin(&self, base: &Base, ports: &Ports) {
        let (history, matching, metadata) = (self.history.clone(), self.matching.clone(), base.metadata.clone());
        metadata.set_arbiter(quorum_member::arbiter(self.quorum.clone(), base.transport.clone(), metadata.clone()));
        let (name, quorum) = (metadata.clusters().own().name.to_string(), self.quorum.clone());
        base.archiving.iter().for_each(|archiving| archiving.set_quorum(quorum.clone()));
        (ports.spawn)(Box::pin(base.rollbacks.clone().run(name, quorum, Some(metadata.clone()), base.hosts.clone())));
        match self.multi_host.clone() {
            None => {
                metadata.start();
                // A cluster that was disconnected would otherwise dispatch tasks that another cluster completed long
                // ago.
                metadata.wait_for_initial_sync(INITIAL_SYNC_TIMEOUT).await;
                history.hold_all();
            }
            Some(MultiHost { hosts, offers, claims }) => {
                (ports.spawn)(Box::pin(DemandAnnouncer::new(hosts.clone(), matching.clone()).run()));
                let follower = Follower { hosts, history, matching, metadata, claims, offers };
                (ports.spawn)(Box::pin(follower.run()));
            }
        }
        let runs = self.matching.clone();
        (ports.spawn)(Box::pin(async move { runs.run().await }));
        let parts = removals::Parts {
            store: base.store.clone(),
            history: self.history.clone(),
            namespaces: base.metadata.namespaces().clone(),
            clock: ports.now.clone(),
        };
        self.removals.start(parts, &ports.spawn).await;
    }
}

/// Builds the frontend, which serves the public API.
fn frontend(
    base: &Base,
    engine: &Engine,
    namespaces: &NamespaceCalls,
    config: &Config,
    ports: &Ports,
    entropy: &mut Entropy,
) -> Frontend {
    let metadata = &base.metadata;
    Frontend::new(frontend::Parts {
        capabilities: frontend::capabilities::system(),
        cluster_info: frontend::ClusterInfo {
            cluster: ClusterName::from(config.cluster.name.as_str()),
            host: ports.host.clone(),
            cluster_id: base.cluster_id,
            shard_count: config.persistence.num_history_shards,
            initial_failover_version: config.cluster.initial_failover_version,
            failover_version_increment: config.cluster.failover_version_increment,
            store: storage::name(&config.persistence.location).to_owned(),
            visibility_store: storage::visibility_name(&config.persistence),
        },
        namespaces: Arc::new(Registry::new(metadata, namespaces.clone())),
        shards: Arc::new(engine.history.clone()),
        matching: engine.matching.clone(),
        hosts: base.hosts.clone(),
        visibility: Arc::new(base.store.clone()),
        archives: base.archiving.as_ref().map(|archiving| archiving.archives.clone()),
        lease: engine.quorum.lease(metadata.namespaces()),
        peers: peers(metadata),
        policy: match config.redirection {
            Redirection::Noop => Policy::Noop,
            Redirection::SelectedApis => Policy::SelectedApis,
            Redirection::AllApis => Policy::AllApis,
        },
        limits: ports.limits.clone(),
        allowed_destinations: ports.allowed.clone(),
        meter: Arc::new(base.metrics.clone()),
        origins: access_control::origins(metadata.clusters().clone()),
        clock: ports.now.clone(),
        uuids: {
            let entropy = Mutex::new(Entropy::new(entropy.next_u64()));
            Arc::new(move || entropy.lock().unwrap_or_else(PoisonError::into_inner).uuid())
        },
    })
    .with_access_control(ports.access_control.clone())
}

/// Starts the notifications about namespaces.
async fn notifications(base: &Base, engine: &Engine, config: &Config, ports: &Ports) -> Notifications {
    let parts = notifications::Parts {
        receivers: config.notifications.clone(),
        clusters: base.metadata.clusters().clone(),
        cluster: ClusterName::from(config.cluster.name.as_str()),
        store: base.store.clone(),
        clock: ports.now.clone(),
        quorum: engine.quorum.clone(),
        hosts: base.hosts.clone(),
    };
    Notifications::start(parts, base.metadata.namespaces(), &ports.spawn).await
}

/// This cluster as a member of a quorum.
fn member(config: &Config, id: u64) -> quorum::Peer {
    let cluster = &config.cluster;
    let initial = ClusterId(i32::try_from(cluster.initial_failover_version).unwrap_or(0));
    quorum::Peer {
        id: MemberId(id | 1),
        name: cluster.name.as_str().into(),
        address: cluster.rpc_address.clone(),
        versions: Some(Versions { initial, increment: cluster.failover_version_increment }),
        joined: 0,
    }
}

/// Returns the callback that has the quorum fail over the namespaces that it governs.
fn failover_hook(quorum: Quorum) -> FailoverHandler {
    Arc::new(move |namespace, to, by| {
        let quorum = quorum.clone();
        Box::pin(async move {
            if !quorum.controls_failover(namespace.id) {
                return Ok(None);
            }
            quorum.fail_over(&namespace, &to, Author::named(by).as_str(), FailoverKind::Forced).await.map(Some)
        })
    })
}

/// Passes tasks from the shards to matching.
struct Sink(Matching);

impl TaskSink for Sink {
    fn offer(&self, dispatch: Dispatch) {
        // A single host owns all partitions.
        self.0.offer(dispatch, ROOT);
    }

    fn set_stored(&self, backlog: StoredBacklog) {
        self.0.set_stored(backlog);
    }

    fn withdraw(&self, run: RunKey, scheduled: EventId) {
        self.0.withdraw(run, scheduled);
    }
}

/// Keeps batch jobs on the host that owns their shard, and passes all other tasks to workers.
struct BatchJobRouter {
    offered: mpsc::UnboundedSender<WorkflowKey>,
    workers: Arc<dyn TaskSink>,
}

impl TaskSink for BatchJobRouter {
    fn offer(&self, dispatch: Dispatch) {
        match &dispatch.queue {
            // The receiver is gone when the process is stopping.
            DispatchQueue::Workflow(name) if name == batch::QUEUE => drop(self.offered.send(dispatch.run.workflow)),
            _ => self.workers.offer(dispatch),
        }
    }

    fn set_stored(&self, backlog: StoredBacklog) {
        self.workers.set_stored(backlog);
    }

    fn withdraw(&self, run: RunKey, scheduled: EventId) {
        self.workers.withdraw(run, scheduled);
    }
}

fn own_cluster(config: &Config, cluster_id: Uuid) -> LocalCluster {
    let cluster = &config.cluster;
    LocalCluster {
        name: ClusterName::from(cluster.name.as_str()),
        cluster_id,
        shard_count: config.persistence.num_history_shards,
        address: cluster.rpc_address.clone(),
        http_address: cluster.http_address.clone().unwrap_or_default(),
        failover_version_increment: cluster.failover_version_increment,
        initial_failover_version: cluster.initial_failover_version,
        global_namespaces: cluster.enable_global_namespace,
        is_master: cluster.master == cluster.name,
        history_archival: archiving::offer(config.archival.history.as_ref()),
        visibility_archival: archiving::offer(config.archival.visibility.as_ref()),
        configured_peers: cluster.peers.iter().map(|(name, address)| (name.as_str().into(), address.clone())).collect(),
    }
}

/// Returns the callback that attaches the secret shared with a peer to a request.
pub(crate) fn sign(own: &str, clusters: ClusterTokens) -> metadata::Sign {
    let own = own.to_owned();
    Arc::new(move |to, headers| {
        let Some(Ok(mut shown)) = clusters.header_value(&own, to.as_str()).map(MetadataValue::try_from) else { return };
        shown.set_sensitive(true);
        headers.insert(ClusterTokens::HEADER, shown);
    })
}

/// The channel to a peer, for forwarded calls.
fn peers(metadata: &Metadata) -> frontend::Peers {
    let clusters = metadata.clusters().clone();
    Arc::new(move |name| clusters.view().peers.get(name).map(|peer| peer.channel.clone()))
}

/// Returns the callback that looks up the current partition counts of task queues in the dynamic limits.
fn partitions(limits: &Limits, metadata: &Metadata) -> Partitions {
    let (limits, namespaces) = (limits.clone(), metadata.namespaces().clone());
    Arc::new(move |namespace, _| {
        let namespace = namespaces.get_by_id(namespace);
        let name = namespace.as_ref().map_or("", |namespace| &namespace.name);
        let defaults = PartitionCounts::default();
        PartitionCounts {
            read: limits(Setting::ReadPartitions, name).unwrap_or(defaults.read),
            write: limits(Setting::WritePartitions, name).unwrap_or(defaults.write),
        }
    })
}

/// Returns the callback that fetches a namespace from a peer that has a newer record.
fn refresher(
    metadata: &Metadata,
    ports: &Ports,
) -> Arc<dyn Fn(replicator::ids::NamespaceId, ClusterName) + Send + Sync> {
    let (metadata, spawn) = (metadata.clone(), ports.spawn.clone());
    Arc::new(move |namespace, from| {
        let Some(peer) = metadata.clusters().view().peers.get(&from).map(|peer| peer.id) else { return };
        let metadata = metadata.clone();
        spawn(Box::pin(async move {
            if let Err(status) = metadata.refresh(namespace, peer).await {
                let namespace = metadata
                    .namespaces()
                    .get_by_id(namespace)
                    .map_or_else(|| namespace.to_string(), |it| it.name.clone());
                warn!(namespace, cluster = %from, status = status.message(), "cannot fetch a namespace from a peer");
            }
        }));
    })
}

/// Returns the callback that records a failover whose record was lost with the store.
fn reinstater(
    metadata: &Metadata,
    ports: &Ports,
) -> Arc<dyn Fn(replicator::ids::NamespaceId, FailoverVersion) + Send + Sync> {
    let (metadata, spawn) = (metadata.clone(), ports.spawn.clone());
    // Shards repeat the request with every turn until the record has changed.
    let in_flight = Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
    Arc::new(move |id, version| {
        if !in_flight.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert((id, version)) {
            return;
        }
        let (metadata, in_flight) = (metadata.clone(), in_flight.clone());
        spawn(Box::pin(async move {
            if let Err(status) = metadata.namespaces().reinstate_failover(id, version).await {
                warn!(namespace_id = %id, %version, status = status.message(), "cannot record a lost failover");
            }
            in_flight.lock().unwrap_or_else(std::sync::PoisonError::into_inner).remove(&(id, version));
        }));
    })
}

/// The capabilities that namespaces advertise to SDKs.
fn offer() -> NamespaceFeatures {
    NamespaceFeatures { capabilities: frontend::capabilities::namespace(), schedules: true }
}

/// The configured limits, with the core's defaults.
fn backlog_limit(configured: ReplicationBacklog) -> BacklogLimit {
    let default = BacklogLimit::default();
    BacklogLimit {
        rows: configured.max_tasks.unwrap_or(default.rows),
        bytes: configured.max_megabytes.map_or(default.bytes, |megabytes| megabytes.saturating_mul(1 << 20)),
        age: configured.max_age.unwrap_or(default.age),
    }
}

/// How long a starting cluster waits for its peers to report where namespaces are active. This allows several round
/// trips between distant regions.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_millis(500);
