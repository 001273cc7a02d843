//! The first step of a start: the store, the membership and the metadata.

use std::{sync::Arc, time::Duration};

use adapters::Ports;
use authorization::ClusterTokens;
use config::{Config, Setting};
use documents::document::Documents;
use failover::{log::FailoverRecorder, metrics::FailoverMetrics};
use frontend::Limits;
use host_calls::{Hosts, PartitionCounts, Partitions};
use integrity::{CheckedStore, Suspect};
use membership::{JoinError, Membership};
use metadata::{LocalCluster, Metadata, OpenError, service::NamespaceFeatures};
use monitoring::heartbeats::Heartbeats;
use multi_host::joining;
use observability::{metrics::Metrics, usage::TopRuns, workflows::WorkflowMetrics};
use quorum_driver::{
    Transport,
    rollback::{OwnStore, RollbackDetector},
};
use replicator::{
    entropy::Entropy, identity::ADMISSION, ids::ShardId, io::Report, namespace::federation::RetentionBounds,
    version::ClusterName,
};
use store::Store;
use store_manager::{
    counted_store::{Counted, Counts, Throttle},
    upgrades,
    upgrades::Upgrades,
    visibility_stores::VisibilityStores,
    writability::Writability,
};
use tonic::metadata::MetadataValue;
use uuid::Uuid;

use crate::{archiving, archiving::Archiving};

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

/// What all other components depend on: the store, the cluster's hosts, and the metadata of namespaces and clusters.
pub(crate) struct Base {
    pub(crate) store: Arc<dyn Store>,
    /// The lowest layer of `store`.
    pub(crate) checked: Arc<CheckedStore>,
    pub(crate) durability_risk: Option<String>,
    pub(crate) visibility: VisibilityStores,
    pub(crate) archiving: Option<Arc<Archiving>>,
    pub(crate) cluster_id: Uuid,
    pub(crate) membership: Membership,
    /// The other hosts, if there are any.
    pub(crate) hosts: Option<Hosts>,
    pub(crate) metadata: Metadata,
    pub(crate) metrics: Metrics,
    pub(crate) workflow_metrics: WorkflowMetrics,
    pub(crate) failover_metrics: FailoverMetrics,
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
    pub(crate) fn reporter(&self, ports: &Ports) -> Arc<dyn Fn(ShardId, Report) + Send + Sync> {
        let count = self.metrics.reporter(self.workflow_metrics.clone(), self.metadata.clone(), ports.now.clone());
        let (checked, log, failovers) =
            (self.checked.clone(), self.failover_log.clone(), self.failover_metrics.clone());
        let (rollbacks, spawn) = (self.rollbacks.clone(), ports.spawn.clone());
        Arc::new(move |shard, report| {
            match &report {
                Report::RolledBack { task, .. } => {
                    let (rollbacks, evidence) = (rollbacks.clone(), format!("shard {shard} has lost task {task}"));
                    spawn(Box::pin(async move { rollbacks.report(evidence).await }));
                }
                Report::Damaged { run } => checked.suspects.add(Suspect::Run(run.clone())),
                // A shard is the only writer of its workflows, so a row may have been lost.
                Report::ConditionFailed { workflow: Some(key) } => checked.suspects.add(Suspect::Current(key.clone())),
                _ => {}
            }
            log.on_report(&report);
            failovers.on_report(&report);
            count(shard, report);
        })
    }

    pub(crate) async fn open(
        store: Arc<dyn Store>,
        config: &Config,
        ports: &Ports,
        entropy: &mut Entropy,
    ) -> Result<Self, StartError> {
        let sign = sign(&config.cluster.name, ports.access_control.cluster_tokens.clone());
        let transport = &Transport::new(ports.connect.clone(), sign.clone(), ports.spawn.clone());
        damaged_rows::mend(&*store, Some(damaged_rows::Cluster { config, transport }), ports.release, ports.seed)
            .await?;
        ports.release.check_store(&*store).await?;
        let metrics = Metrics::new(&config.cluster.name);
        let durability_risk = store.durability_risk();
        let checked = Arc::new(CheckedStore::new(store));
        let store: Arc<dyn Store> = checked.clone();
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
        let own = OwnStore::new(cluster_id, &config.cluster.name, ADMISSION);
        let sign = own.named_in(sign);
        let transport = Transport::new(ports.connect.clone(), sign.clone(), ports.spawn.clone());
        let (peers, seed) = (config.cluster.peers.clone(), entropy.next_u64());
        let rollbacks = RollbackDetector::start(store.clone(), own, peers, transport.clone(), ports, seed);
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
            notify_hosts: hosts.clone().map(|hosts| multi_host::change_notifier(hosts, ports.spawn.clone())),
        };
        let metadata = Metadata::open(metadata_ports, own_cluster(config, cluster_id, &ports.limits)).await?;
        metadata.namespaces().listen(Box::new(move |namespace| counts.on_namespace(namespace))).await;
        let hosts = hosts.map(|hosts| hosts.with_partitions(partitions(&ports.limits, &metadata)));
        let archiving = Archiving::new(config, &store, &metadata, &metrics, ports);
        let upgrades =
            Upgrades::new(store.clone(), ports.release, membership.clone(), hosts.clone(), metadata.clone(), upgrade);
        (ports.spawn)(upgrades.clone().follow());
        let (clusters, spawn) = (metadata.clusters().clone(), ports.spawn.clone());
        let parts = documents::document::Parts { store: store.clone(), clusters, hosts: hosts.clone(), spawn };
        let documents = Documents::open(&parts).await.map_err(StartError::Unavailable)?;
        let failover_log = FailoverRecorder::new(documents.failovers.clone(), metadata.clone(), ports.now.clone());
        let heartbeats = Heartbeats::new(metadata.clusters().clone());
        (ports.spawn)(heartbeats.clone().run());
        (ports.spawn)(Box::pin(probe));
        Ok(Self {
            workflow_metrics: WorkflowMetrics::new(&metrics),
            failover_metrics: FailoverMetrics::new(&metrics, failover_log.clone(), metadata.clone()),
            checked,
            durability_risk,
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

fn own_cluster(config: &Config, cluster_id: Uuid, limits: &Limits) -> LocalCluster {
    let (cluster, default) = (&config.cluster, RetentionBounds::default());
    let minimum = |setting| limits(setting, "").map(|millis| Duration::from_millis(millis.max(1).into()));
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
        retention: RetentionBounds {
            local: minimum(Setting::MinLocalRetention).unwrap_or(default.local),
            global: minimum(Setting::MinGlobalRetention).unwrap_or(default.global),
        },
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

/// The capabilities that namespaces advertise to SDKs.
pub(crate) fn offer() -> NamespaceFeatures {
    NamespaceFeatures { capabilities: frontend::capabilities::namespace(), schedules: true }
}
