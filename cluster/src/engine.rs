//! The second step of a start: shards, task queues and the quorum member.

use std::{sync::Arc, time::Duration};

use adapters::Ports;
use config::{Config, ReplicationBacklog};
use failover::{pause_reaper, pause_reaper::Drivers};
use history::{History, TaskSink};
use host_calls::{Hosts, ROOT};
use matching::Matching;
use metadata::{Metadata, service::ConfirmSettings};
use multi_host::{
    Claims, DemandAnnouncer, Follower, Offers, external_requests::call_elsewhere, handover_inboxes::RunningHandovers,
};
use nexus_calls::{OutboundQueue, OutboundRequest};
use quorum::{MemberId, peer::Versions};
use quorum_driver::{ClusterParts, Quorum, settings};
use replicator::{
    batch,
    clock_trust::ClockTrust,
    entropy::Entropy,
    ids::{ClusterId, EventId, NamespaceId, RunKey, WorkflowKey},
    io::{Dispatch, DispatchQueue, StoredBacklog},
    placement::IdSet,
    stream::BacklogLimit,
    version::{ClusterName, FailoverVersion},
};
use store_manager::{removals, removals::Removals};
use tokio::sync::mpsc;
use tracing::warn;

use crate::{
    archiving,
    archiving::ArchivalRequest,
    base::{Base, StartError},
};

/// The shards and task queues of this host, and the failovers that it drives.
pub(crate) struct Engine {
    pub(crate) history: History,
    pub(crate) matching: Matching,
    pub(crate) running: RunningHandovers,
    /// Decides the active cluster of the namespaces that it governs.
    pub(crate) quorum: Quorum,
    /// Deletes the remaining runs of removed namespaces.
    pub(crate) removals: Removals,
    /// What is needed to share shards and task queues with other hosts.
    pub(crate) multi_host: Option<MultiHost>,
    pub(crate) confirm_settings: ConfirmSettings,
}

/// What the shards and the quorum ask of components that are built on top of them. A request waits in its queue until that
/// component runs, so no component is completed after its construction.
pub(crate) struct Requests {
    /// Batch jobs, for the frontend.
    pub(crate) jobs: mpsc::UnboundedReceiver<WorkflowKey>,
    /// Nexus requests and callbacks, for the dispatcher.
    pub(crate) outbound: mpsc::UnboundedReceiver<OutboundRequest>,
    /// Runs to be archived.
    pub(crate) archivals: mpsc::UnboundedReceiver<ArchivalRequest>,
    /// The workflow IDs that the quorum wants handed over, and their target.
    pub(crate) handovers: mpsc::UnboundedReceiver<(NamespaceId, IdSet, ClusterName)>,
}

#[derive(Clone)]
pub(crate) struct MultiHost {
    hosts: Hosts,
    offers: Offers,
    claims: Claims,
}

impl Engine {
    pub(crate) async fn new(
        base: &Base,
        config: &Config,
        ports: &Ports,
        entropy: &mut Entropy,
    ) -> Result<(Self, Requests), StartError> {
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
        let (outbound_queue, outbound) = OutboundQueue::new(metadata.clone());
        let (archiver, archivals) = archiving::queue();
        let is_cassandra = matches!(config.persistence.location, config::Location::Cassandra(_));
        let history = History::new(
            config.persistence.num_history_shards,
            history::Ports {
                store: base.store.clone(),
                lists_runs_by_shard: is_cassandra,
                budgets: history::Budgets::of(ports.memory),
                // Its snapshots are not of one point in time, so a checkpoint does not vouch for the last writes.
                checkpoints: (!is_cassandra).then(|| Arc::new(base.rollbacks.clone()) as _),
                clock: ports.now.clone(),
                // Until it has been compared with the peers' clocks.
                clock_trust: tokio::sync::watch::Sender::new(Arc::new(ClockTrust::NONE)),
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
                            multi_host::broadcast_progress(hosts, &spawn, shard, namespace, progress);
                        }
                    })
                },
                refresh_namespace: refresher(metadata, ports),
                reinstate_failover: reinstater(metadata, ports),
                backlog_limit: backlog_limit(config.persistence.backlog),
                run_limits: ports.run_limits.clone(),
                remote_call: Some(call_elsewhere(hosts.clone(), metadata.clone())),
                outbound_sender: Some(Arc::new(outbound_queue)),
                archiver: base.archiving.is_some().then_some(archiver),
                routings: Arc::new(move || routings.all()),
                claim: multi_host.as_ref().map(|multi_host| multi_host.claims.claim()),
            },
        );
        let (queues, shards) = (matching.clone(), history.clone());
        metadata.routings().listen(Box::new(move |namespace, routing| {
            queues.route(namespace, routing);
            shards.on_routings_changed();
        }));
        let (request_handover, handovers) = mpsc::unbounded_channel();
        let member_parts = quorum_driver::Parts {
            store: base.store.clone(),
            me: member(config, entropy.next_u64()),
            clock: ports.now.clone(),
            monotonic: ports.monotonic.clone(),
            spawn: ports.spawn.clone(),
            seed: entropy.next_u64(),
            transport: base.transport.clone(),
            rollbacks: base.rollbacks.clone(),
            metadata: Some(metadata.clone()),
            hand_over: Arc::new(move |namespace, ids, to| _ = request_handover.send((namespace, ids, to))),
        };
        let cluster = ClusterParts {
            namespaces: metadata.namespaces().clone(),
            history: history.clone(),
            hosts: hosts.clone(),
            documents: base.documents.clone(),
        };
        let quorum = quorum_driver::start(member_parts, cluster).await.map_err(StartError::Unavailable)?;
        let shards = multi_host::AllShards { local: history.clone(), hosts: hosts.clone(), spawn: ports.spawn.clone() };
        let engine = Self {
            confirm_settings: settings::hook(metadata.clone(), shards, quorum.clone(), base.rollbacks.clone()),
            history,
            matching,
            running,
            quorum,
            removals: Removals::default(),
            multi_host,
        };
        Ok((engine, Requests { jobs, outbound, archivals, handovers }))
    }

    /// Subscribes the shards and the failover components to every namespace and every change.
    pub(crate) async fn subscribe_to_namespaces(&self, base: &Base, ports: &Ports) {
        let metadata = &base.metadata;
        let subscriber = self.history.clone();
        metadata.namespaces().listen(Box::new(move |namespace| subscriber.put_namespace(namespace))).await;
        let subscriber = self.running.clone();
        metadata.namespaces().listen(Box::new(move |namespace| subscriber.changed(namespace))).await;
        let drivers = Drivers { running: self.running.clone(), hosts: base.hosts.clone() };
        pause_reaper::start(metadata, drivers, ports.now.clone(), &ports.spawn).await;
    }

    /// Acquires the shards: all of them, or this host's share.
    pub(crate) async fn begin(&self, base: &Base, ports: &Ports) {
        let (history, matching, metadata) = (self.history.clone(), self.matching.clone(), base.metadata.clone());
        let arbiter = quorum_driver::arbiter(self.quorum.clone(), base.transport.clone(), metadata.clone());
        let (name, quorum) = (metadata.clusters().own().name.to_string(), self.quorum.clone());
        (ports.spawn)(base.rollbacks.clone().run(name, quorum, Some(metadata.clone()), base.hosts.clone()));
        match self.multi_host.clone() {
            None => {
                metadata.start(arbiter);
                // A cluster that was disconnected would otherwise dispatch tasks that another cluster completed long
                // ago.
                metadata.wait_for_initial_sync(INITIAL_SYNC_TIMEOUT).await;
                history.hold_all();
            }
            Some(MultiHost { hosts, offers, claims }) => {
                (ports.spawn)(DemandAnnouncer::new(hosts.clone(), matching.clone()).run());
                let follower = Follower { hosts, history, matching, metadata, arbiter, claims, offers };
                (ports.spawn)(follower.run());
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
fn reinstater(metadata: &Metadata, ports: &Ports) -> Arc<dyn Fn(WorkflowKey, FailoverVersion) + Send + Sync> {
    let (metadata, spawn) = (metadata.clone(), ports.spawn.clone());
    // Shards repeat the request with every turn until the record has changed.
    let in_flight = Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
    Arc::new(move |workflow, version| {
        let id = workflow.namespace;
        if !in_flight.lock().unwrap_or_else(std::sync::PoisonError::into_inner).insert((id, version)) {
            return;
        }
        let (metadata, in_flight) = (metadata.clone(), in_flight.clone());
        spawn(Box::pin(async move {
            if let Err(status) = metadata.namespaces().reinstate_failover(workflow, version).await {
                warn!(namespace_id = %id, %version, status = status.message(), "cannot record a lost failover");
            }
            in_flight.lock().unwrap_or_else(std::sync::PoisonError::into_inner).remove(&(id, version));
        }));
    })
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
