//! Starts a cluster from a configuration, step by step.

use std::sync::{Arc, Mutex, PoisonError, atomic::AtomicBool};

use adapters::Ports;
use config::{Config, Redirection};
use failover::active_cluster::ActiveClusterChange;
use frontend::{Frontend, Policy, Registry};
use futures_util::future::BoxFuture;
use metadata::{
    Metadata,
    service::{ClustersHandler, Delegated, FailoverHandler, NamespaceCalls},
};
use monitoring::notifications::Notifications;
use network::access_control;
use nexus_calls::NexusDispatcher;
use proto::meridian::placement::v1::Purpose;
use quorum_driver::{Author, FailoverKind, Quorum};
use replicator::{entropy::Entropy, placement::IdSet, version::ClusterName};
use store::Store;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use crate::{
    base::{Base, StartError, offer},
    cluster::Cluster,
    engine::Engine,
    namespace_defaults, services,
    services::Services,
};

impl Cluster {
    /// Starts everything in a configuration except its sockets, on an open store.
    ///
    /// # Errors
    ///
    /// [`StartError`].
    pub fn start_on(store: Arc<dyn Store>, config: &Config, ports: Ports) -> BoxFuture<'_, Result<Self, StartError>> {
        Box::pin(async move {
            let mut entropy = Entropy::new(ports.seed);
            let base = Base::open(store, config, &ports, &mut entropy).await?;
            let (engine, requests) = Engine::new(&base, config, &ports, &mut entropy).await?;
            engine.subscribe_to_namespaces(&base, &ports).await;
            engine.begin(&base, &ports).await;
            let namespaces = NamespaceCalls::new(base.metadata.namespaces().clone(), offer());
            let (change_sender, changes) = mpsc::unbounded_channel();
            let defaults = config.deployment.clone().map(|it| namespace_defaults::hook(it, &base, &engine.quorum));
            let namespaces = namespaces
                .with_defaults(defaults)
                .with_failover_handler(failover_hook(engine.quorum.clone(), change_sender))
                .with_clusters_handler(clusters_hook(engine.quorum.clone()))
                .with_confirmation(engine.confirm_settings.clone());
            let frontend = frontend(&base, &engine, &namespaces, config, &ports, &mut entropy);
            (ports.spawn)(frontend.clone().run_batch_jobs(requests.jobs));
            let dispatcher =
                NexusDispatcher::new(frontend.clone(), base.metadata.clone(), base.metrics.clone(), config, &ports);
            (ports.spawn)(dispatcher.run(requests.outbound));
            if let Some(archiving) = base.archiving.clone() {
                (ports.spawn)(Box::pin(archiving.run(engine.quorum.clone(), requests.archivals)));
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
            (ports.spawn)(Box::pin(services.failovers.clone().serve_active_cluster_changes(changes)));
            (ports.spawn)(Box::pin(services.failovers.serve_quorum(requests.handovers)));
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
                metrics: base.metrics,
                workflow_metrics: base.workflow_metrics,
                failover_metrics: base.failover_metrics,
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
        })
    }
}

/// Builds the frontend, which serves the public API.
pub(crate) fn frontend(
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
            store: store_manager::name(&config.persistence.location).to_owned(),
            visibility_store: store_manager::visibility_name(&config.persistence),
        },
        namespaces: Arc::new(Registry::new(metadata, namespaces.clone())),
        shards: Arc::new(engine.history.clone()),
        matching: engine.matching.clone(),
        hosts: base.hosts.clone(),
        visibility: Arc::new(base.store.clone()),
        archives: base.archiving.as_ref().map(|archiving| archiving.archives.clone()),
        lease: base.rollbacks.guard_lease(engine.quorum.lease(metadata.namespaces())),
        peers: peers(metadata),
        policy: match config.redirection {
            Redirection::Noop => Policy::Noop,
            Redirection::SelectedApis => Policy::SelectedApis,
            Redirection::AllApis => Policy::AllApis,
        },
        limits: ports.limits.clone(),
        budgets: history::Budgets::of(ports.memory),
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
    let parts = monitoring::notifications::Parts {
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

/// Returns the callback that hands a namespace over if it need not be forced, and that has the quorum force the namespaces that it
/// governs.
fn failover_hook(quorum: Quorum, changes: mpsc::UnboundedSender<ActiveClusterChange>) -> FailoverHandler {
    Arc::new(move |namespace, to, requester| {
        let (quorum, author, (reply, replied)) =
            (quorum.clone(), Author::named(requester.name.clone()), oneshot::channel());
        // If the receiver is gone, so is `reply`.
        _ = changes.send(ActiveClusterChange { namespace: namespace.clone(), to: to.clone(), requester, reply });
        Box::pin(async move {
            match replied.await.map_err(|_| Status::unavailable("the server is stopping"))?? {
                Delegated::No if quorum.controls_failover(namespace.id) => {
                    let request = (author.as_str(), Purpose::Unspecified);
                    let forced = quorum.fail_over((&namespace, &IdSet::ALL), &to, request, FailoverKind::Forced).await;
                    forced.map(Delegated::Moved)
                }
                done => Ok(done),
            }
        })
    })
}

/// Has the quorum decide a namespace's list of clusters, if it governs the namespace.
fn clusters_hook(quorum: Quorum) -> ClustersHandler {
    Arc::new(move |namespace, clusters, by| {
        let quorum = quorum.clone();
        Box::pin(async move { quorum.set_clusters(&namespace, clusters, Author::named(by).as_str()).await })
    })
}

/// The channel to a peer, for forwarded calls.
pub(crate) fn peers(metadata: &Metadata) -> frontend::Peers {
    let clusters = metadata.clusters().clone();
    Arc::new(move |name| clusters.view().peers.get(name).map(|peer| peer.channel.clone()))
}
