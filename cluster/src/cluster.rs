//! One running cluster, without its sockets.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use failover::{metrics::FailoverMetrics, timeline::Timeline};
use frontend::Frontend;
use history::History;
use matching::Matching;
use membership::{Membership, Presence};
use metadata::{Join, Metadata, service::NamespaceCalls};
use monitoring::{
    doctor::Doctor,
    lags::{Lags, count},
};
use multi_host::members::SHARD_RELEASE_TIMEOUT;
use observability::{
    metrics::Metrics,
    telemetry,
    workflows::{Backlog, WorkflowMetrics},
};
use proto::temporal::api::{
    replication::v1::ClusterReplicationConfig,
    workflowservice::v1::{RegisterNamespaceRequest, UpdateNamespaceRequest},
};
use quorum_driver::Quorum;
use replicator::{ids::ShardId, io::Limit, version::ClusterName};
use store::Store;
use store_manager::{upgrades::Upgrades, visibility_stores::VisibilityStores};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Status, service::Routes};
use tonic_health::ServingStatus;
use tracing::warn;

use crate::{archiving::Archiving, health_checks::Health};

/// One running cluster. It runs until it is stopped, or until the tasks that it spawned are dropped.
pub struct Cluster {
    pub(crate) name: String,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) visibility: VisibilityStores,
    pub(crate) archiving: Option<Arc<Archiving>>,
    pub(crate) frontend: Frontend,
    pub(crate) history: History,
    pub(crate) matching: Matching,
    pub(crate) metadata: Metadata,
    pub(crate) membership: Membership,
    pub(crate) upgrades: Upgrades,
    pub(crate) namespaces: NamespaceCalls,
    /// Replication lag of this host's shards only.
    pub(crate) lags: Lags,
    pub(crate) metrics: Metrics,
    pub(crate) workflow_metrics: WorkflowMetrics,
    pub(crate) failover_metrics: FailoverMetrics,
    pub(crate) timeline: Timeline,
    pub(crate) doctor: Doctor,
    pub(crate) health: Health,
    pub(crate) quorum: Quorum,
    pub(crate) is_serving: AtomicBool,
    pub(crate) is_multi_host: bool,
    /// Cancelled to end the streams to peers.
    pub(crate) draining: CancellationToken,
    /// The public services.
    pub(crate) routes: Routes,
    /// The services for the other processes of the cluster.
    pub(crate) internal_routes: Routes,
}

impl Cluster {
    /// Whether load balancers should send calls to this host: it is serving, and is not draining its shards.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_serving() && !self.membership.view().me().is_draining()
    }

    /// The namespaces that are catching up after a restore of the store, each with the clusters that it waits for, as
    /// far as this host knows.
    pub async fn catching_up(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        self.lags.catching_up().await
    }

    /// Whether a proxy should send applications here: those of one namespace, or all.
    ///
    /// # Errors
    ///
    /// Why not.
    pub async fn check_routable(&self, namespace: Option<&str>) -> Result<(), String> {
        let seen = self.doctor.monitor.observe().await;
        if self.is_ready() { seen.check_routable(namespace) } else { Err(STOPPING.into()) }
    }

    /// The estimated bytes that each use of memory holds.
    #[must_use]
    pub fn held_bytes(&self) -> [(&'static str, usize); 6] {
        let shards = self.history.memory();
        let settings = self.metadata.namespaces().list().into_iter().map(|namespace| {
            // The shards have a copy of the record.
            2 * namespace.text_bytes()
                + prost::Message::encoded_len(self.frontend.namespaces.routing(namespace.id).record())
        });
        [
            ("workflow_cache", shards.cached),
            ("recent_events", shards.recent),
            ("shard_requests", shards.waiting),
            ("calls", self.frontend.call_bytes().held()),
            ("worker_heartbeats", self.frontend.worker_bytes()),
            ("namespace_settings", settings.sum()),
        ]
    }

    /// The cluster's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The cluster's metrics.
    pub(crate) fn counters(&self) -> &Metrics {
        &self.metrics
    }

    /// The shards on this host.
    pub(crate) fn history(&self) -> History {
        self.history.clone()
    }

    /// The task queues on this host.
    pub(crate) fn matching(&self) -> Matching {
        self.matching.clone()
    }

    /// The cluster's hosts, as this host sees them.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The public gRPC services.
    #[must_use]
    pub fn routes(&self) -> Routes {
        telemetry::traced(self.routes.clone())
    }

    /// The gRPC services that only the other processes of the cluster may call.
    #[must_use]
    pub fn internal_routes(&self) -> Routes {
        telemetry::traced(self.internal_routes.clone())
    }

    /// Whether the cluster accepts calls.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.is_serving.load(Ordering::Relaxed)
    }

    /// The fault that keeps this running process from serving, if any.
    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.history.failure_summary()
    }

    /// Waits until this process must stop, because an upgrade was finalized while it was suspended or cut off.
    pub async fn superseded(&self) -> store::Failed {
        self.upgrades.superseded().await
    }

    /// Renders the metrics in the Prometheus text format.
    pub async fn metrics(&self) -> String {
        let families = self.metrics.families();
        let (queues, polls, tasks) = self.matching.counts();
        families.loaded_task_queue_count.set(gauge(queues));
        families.pending_polls.set(gauge(polls));
        let backlogs = self.matching.backlogs().into_iter().map(|(queue, load)| Backlog {
            namespace: self.metadata.namespace_name(queue.namespace),
            task_queue: queue.name,
            kind: queue.kind.into(),
            count: load.backlog,
            age: load.backlog_age,
        });
        self.workflow_metrics.set_backlogs(backlogs.collect(), tasks);
        self.failover_metrics.measure();
        families.task_queue_without_workers.reset();
        for queue in self.matching.without_workers(MAX_QUEUES_IN_METRICS) {
            let kind = if queue.kind == matching::QueueKind::Activity { "Activity" } else { "Workflow" };
            let namespace = self.metadata.namespace_name(queue.namespace);
            families.task_queue_without_workers.with_label_values(&[&*namespace, &*queue.name, kind]).set(1);
        }
        families.numshards_gauge.set(gauge(self.history.held().len()));
        families.shards_failing.set(gauge(self.history.failing().len()));
        families.shard_panics.inc_by(self.history.panic_count().saturating_sub(families.shard_panics.get()));
        let memory = self.history.memory();
        let refused = memory.refused + self.frontend.call_bytes().refused();
        families.memory(&history::Memory { refused, ..memory }, self.history.admission());
        families.memory_limit_bytes.set(gauge(self.frontend.budgets.total));
        for (purpose, bytes) in self.held_bytes() {
            families.memory_held_bytes.with_label_values(&[purpose]).set(gauge(bytes));
        }
        self.measure_replication().await;
        self.doctor.measure(&self.metrics).await;
        self.visibility.measure();
        if let Some(archiving) = &self.archiving {
            archiving.measure(&self.history).await;
        }
        if let Ok(status) = self.quorum.status().await {
            families.quorum_leader.set(status.has_leader.into());
            families.quorum_spare_members.set(gauge(status.spare));
            families.quorum_unprotected_namespaces.set(gauge(status.unprotected.len()));
            families
                .quorum_blocked_namespaces
                .set(gauge(status.unprotected.iter().filter(|it| it.blocks_writes).count()));
            families.quorum_lease_seconds.set(status.lease.as_secs_f64());
        }
        self.metrics.render()
    }

    /// Updates the gauges for the replication lag of peers and for their quarantined tasks.
    async fn measure_replication(&self) {
        let families = self.metrics.families();
        let all = self.metadata.namespaces().list();
        for (peer, lag) in self.lags.by_peer().await {
            let total = lag.total();
            let tasks = if lag.is_complete { count(total.tasks) } else { i64::MAX };
            families.replication_tasks_lag.with_label_values(&[&*peer]).set(tasks);
            families.replication_lag_seconds.with_label_values(&[&*peer]).set(self.lags.age(total.since).as_secs_f64());
            families.replication_seeding.with_label_values(&[&*peer]).set(gauge(lag.resyncing.len()));
            families.replication_gap.with_label_values(&[&*peer]).set(i64::from(lag.has_gap));
            for limit in Limit::ALL {
                let held_back = lag.held_back.filter(|(by, _)| *by == limit).map(|(_, since)| since);
                let seconds = self.lags.age(held_back).as_secs_f64();
                families.replication_held_back_seconds.with_label_values(&[&*peer, limit.as_str()]).set(seconds);
            }
            let name = ClusterName::from(&*peer);
            for namespace in all.iter().filter(|namespace| namespace.is_replicated() && namespace.is_on(&name)) {
                let unreplicated = lag.unreplicated.get(&namespace.id).cloned().unwrap_or_default();
                families.lag(&namespace.name, &peer, &unreplicated, self.lags.age(unreplicated.since));
            }
        }
        families.namespace_share_percent.reset();
        for namespace in self.metadata.namespaces().list().iter().filter(|it| it.placement.is_split()) {
            for (prefix, buckets, active) in namespace.placement.ranges() {
                let labels = [namespace.name.as_str(), prefix, active.cluster.as_str()];
                families.namespace_share_percent.with_label_values(&labels).add((buckets.end - buckets.start).into());
            }
        }
        families.namespace_name_collisions.reset();
        for found in self.metadata.collisions() {
            let labels = [found.name.as_str(), found.from.as_str(), found.to.as_str()];
            families.namespace_name_collisions.with_label_values(&labels).set(1);
        }
        let waiting = self.history.unstable_runs().await;
        let gauges =
            [&families.erasure_waiting_runs, &families.erasure_waiting_bytes, &families.erasure_waiting_seconds];
        gauges.iter().for_each(|gauge| gauge.reset());
        for (id, waiting) in waiting {
            let [runs, bytes, seconds] = gauges.map(|it| it.with_label_values(&[self.metadata.namespace_name(id)]));
            runs.add(waiting.runs.cast_signed());
            bytes.add(waiting.bytes.cast_signed());
            seconds.set(seconds.get().max(self.lags.age(Some(waiting.since)).as_secs().cast_signed()));
        }
        families.replication_quarantined.reset();
        for task in self.history.quarantined().await.into_values().flatten() {
            let namespace = self.metadata.namespace_name(task.run.workflow.namespace);
            let from = self.metadata.cluster_name(task.from.cluster);
            families.replication_quarantined.with_label_values(&[namespace, from]).inc();
        }
    }

    /// Connects to the cluster at an address.
    ///
    /// # Errors
    ///
    /// The status that an operator would receive.
    pub async fn join(&self, address: &str) -> Result<(), Status> {
        let address = address.to_owned();
        self.metadata.join(Join { address, http_address: String::new(), connection: true, replication: true }).await
    }

    /// Ensures that a global namespace exists and is replicated to all of these clusters. Returns its active cluster.
    ///
    /// # Errors
    ///
    /// The status that an API caller would receive.
    pub async fn ensure_namespace(&self, name: &str, clusters: Vec<String>) -> Result<String, Status> {
        let cluster = |name: &String| ClusterReplicationConfig { cluster_name: name.clone(), ..Default::default() };
        let Some(known) = self.metadata.namespaces().get(name) else {
            let retention = Some(replicator::time::proto_duration(RETENTION));
            let request = RegisterNamespaceRequest {
                namespace: name.to_owned(),
                workflow_execution_retention_period: retention,
                clusters: clusters.iter().map(cluster).collect(),
                active_cluster_name: self.name.clone(),
                is_global_namespace: true,
                ..Default::default()
            };
            self.namespaces.register(request).await?;
            return Ok(self.name.clone());
        };
        if clusters.iter().any(|name| !known.is_on(&ClusterName::from(name.as_str()))) {
            let mut all: Vec<_> = known.clusters.iter().map(ToString::to_string).collect();
            all.extend(clusters.into_iter().filter(|name| !known.is_on(&ClusterName::from(name.as_str()))));
            let replication_config = proto::temporal::api::replication::v1::NamespaceReplicationConfig {
                clusters: all.iter().map(cluster).collect(),
                ..Default::default()
            };
            let request = UpdateNamespaceRequest {
                namespace: name.to_owned(),
                replication_config: Some(replication_config),
                ..Default::default()
            };
            self.namespaces.update(request).await?;
        }
        Ok(known.home().cluster.to_string())
    }

    /// Waits until a namespace with this name exists.
    pub async fn wait_for_namespace(&self, name: &str) {
        self.metadata.namespaces().appeared(name).await;
    }

    /// Fail health checks from now on, so that load balancers send callers elsewhere.
    pub async fn fail_health_checks(&self) {
        self.is_serving.store(false, Ordering::Relaxed);
        self.health.set(ServingStatus::NotServing).await;
    }

    /// Prepares the process to stop: health checks fail, polls return empty, and streams to peers end. Calls are still
    /// served. In a multi-host cluster, the shards and task queues move to the other hosts.
    pub async fn drain(&self) {
        self.fail_health_checks().await;
        self.membership.set_presence(Presence::Leaving).await;
        self.frontend.stop();
        self.matching.shutdown();
        self.metadata.stop();
        self.draining.cancel();
        if self.is_multi_host
            && timeout(SHARD_RELEASE_TIMEOUT, self.history.released(&self.all_shards())).await.is_err()
        {
            warn!("timed out waiting for shards to be released");
        }
    }

    fn all_shards(&self) -> Vec<ShardId> {
        (1..=self.history.shard_count()).map(ShardId).collect()
    }

    /// Stops the cluster: in-flight writes complete, and no more calls are served.
    pub async fn stop(&self) {
        self.history.shut_down();
        // A shard that has not seen the shutdown yet would find the store closed.
        let _ = timeout(SHARD_RELEASE_TIMEOUT, self.history.released(&self.all_shards())).await;
        self.membership.leave().await;
        self.store.close().await;
    }
}

fn gauge(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Users name task queues, so the number of their series needs a bound.
const MAX_QUEUES_IN_METRICS: usize = 200;

/// The retention of a namespace that `ensure_namespace` creates.
const RETENTION: Duration = Duration::from_secs(3 * 24 * 3600);

pub(crate) const STOPPING: &str = "this cluster is stopping";
