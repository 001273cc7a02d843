//! Connects shards and namespaces to the archives, and counts archival outcomes.

use std::sync::Arc;

use adapters::Ports;
use archive::Archives;
use config::Config;
use history::{Archiver, History};
use metadata::Metadata;
use observability::{metrics, metrics::Metrics};
use prometheus::{GaugeVec, IntCounterVec, IntGaugeVec};
use proto::temporal::api::enums::v1::ArchivalState;
use quorum_driver::{Quorum, standby_archival};
use replicator::{
    ids::{RunKey, ShardId},
    namespace::{Archival, archival::ArchivalSupport},
};
use store::Store;
use tls::LogLimiter;
use tokio::sync::{mpsc, oneshot};

/// The archives of a cluster that has archival configured.
pub(crate) struct Archiving {
    pub(crate) archives: Arc<Archives>,
    store: Arc<dyn Store>,
    metadata: Metadata,
    ports: Ports,
    log_limiter: LogLimiter,
    attempts: IntCounterVec,
    backlog: IntGaugeVec,
    lag: GaugeVec,
}

/// A run that a shard wants archived. Each shard bounds the number of its requests.
pub(crate) struct ArchivalRequest {
    shard: ShardId,
    run: RunKey,
    is_archived: oneshot::Sender<bool>,
}

/// The function by which shards ask for archival, and the queue that it fills for [`Archiving::run`].
pub(crate) fn queue() -> (Archiver, mpsc::UnboundedReceiver<ArchivalRequest>) {
    let (requests, receiver) = mpsc::unbounded_channel();
    let archiver: Archiver = Arc::new(move |shard, run| {
        let (is_archived, outcome) = oneshot::channel();
        _ = requests.send(ArchivalRequest { shard, run, is_archived });
        Box::pin(async { outcome.await.unwrap_or(false) })
    });
    (archiver, receiver)
}

impl Archiving {
    pub(crate) fn new(
        config: &Config,
        store: &Arc<dyn Store>,
        metadata: &Metadata,
        metrics: &Metrics,
        ports: &Ports,
    ) -> Option<Arc<Self>> {
        config.archival.history.as_ref().or(config.archival.visibility.as_ref())?;
        let registry = metrics.registry();
        Some(Arc::new(Self {
            archives: Arc::new(Archives::new(config.archival.clone(), store.clone())),
            store: store.clone(),
            metadata: metadata.clone(),
            ports: ports.clone(),
            log_limiter: LogLimiter::default(),
            attempts: metrics::counter(
                registry,
                "archival_attempts",
                "Attempts to archive a run",
                &["namespace", "outcome"],
            ),
            backlog: metrics::gauge(registry, "archival_backlog", "Runs that are due for archival", &["namespace"]),
            lag: metrics::float_gauge(
                registry,
                "archival_lag_seconds",
                "How long the oldest unarchived run has been due",
                &["namespace"],
            ),
        }))
    }

    /// Archives each run of the queue in its own task, so that no shard waits while JSON is written.
    pub(crate) async fn run(self: Arc<Self>, quorum: Quorum, mut requests: mpsc::UnboundedReceiver<ArchivalRequest>) {
        while let Some(ArchivalRequest { shard, run, is_archived }) = requests.recv().await {
            let (archiving, quorum) = (self.clone(), quorum.clone());
            (self.ports.spawn)(Box::pin(async move {
                _ = is_archived.send(archiving.archive_run(&quorum, shard, &run).await);
            }));
        }
    }

    async fn archive_run(&self, quorum: &Quorum, shard: ShardId, run: &RunKey) -> bool {
        let Some(namespace) = self.metadata.namespaces().get_by_id(run.workflow.namespace) else { return false };
        if namespace.is_removed() {
            return true;
        }
        let is_standby = !namespace.is_active_for(&run.workflow.workflow, &self.metadata.clusters().own().name);
        let result = async {
            let clusters = self.metadata.clusters().view();
            let now = (self.ports.now)();
            standby_archival::confirm(&quorum.decisions(), &clusters, &*self.store, &namespace, (shard, run), now)
                .await?;
            self.archives.archive(&namespace, shard, run, is_standby).await
        };
        let result = result.await;
        let outcome = result.as_ref().map_or("failed", |is_new| if *is_new { "written" } else { "found" });
        self.attempts.with_label_values(&[namespace.name.as_str(), outcome]).inc();
        if let Err(cause) = &result
            && let Some(withheld) = self.log_limiter.admit(outcome)
        {
            tracing::warn!(namespace = namespace.name, run = %run.run, %cause, withheld, "cannot archive a run yet");
        }
        result.is_ok()
    }

    /// Updates the gauges.
    pub(crate) async fn measure(&self, history: &History) {
        let all = history.unarchived().await;
        self.backlog.reset();
        self.lag.reset();
        for (namespace, runs, since) in all {
            let Some(namespace) = self.metadata.namespaces().get_by_id(namespace) else { continue };
            self.backlog.with_label_values(&[&namespace.name]).add(i64::try_from(runs).unwrap_or(i64::MAX));
            let lag = self.lag.with_label_values(&[&namespace.name]);
            lag.set(lag.get().max((self.ports.now)().since(since).as_secs_f64()));
        }
    }
}

/// The archival options that namespaces may choose from.
pub(crate) fn offer(archive: Option<&config::Archive>) -> ArchivalSupport {
    let Some(archive) = archive else { return ArchivalSupport::default() };
    let state = if archive.is_default { ArchivalState::Enabled } else { ArchivalState::Disabled };
    ArchivalSupport { schemes: archive.schemes(), default: Archival { state, uri: archive.default_uri.clone() } }
}
