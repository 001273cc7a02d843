//! Visibility stores that are separate from the main store: opens them, measures them, and serves `VisibilityService`.

use std::sync::Arc;

use adapters::Ports;
use config::{Config, VisibilityLocation};
use environment::Clock;
use observability::{metrics, metrics::Metrics};
use prometheus::{GaugeVec, IntCounterVec};
use proto::{
    grpc::Reply,
    meridian::visibility::v1::{
        DescribeRebuildRequest, Rebuild, RebuildVisibilityRequest, visibility_service_server::VisibilityService,
    },
};
use store::{Failed, Store};
use tonic::{Request, Response, Status};
use visibility::{Index, QueuedStore, SqlIndex, rebuild, search::SearchIndex};

/// The visibility stores of a cluster. Clones share them.
#[derive(Clone)]
pub struct VisibilityStores {
    /// `None` if visibility records are only in the main store.
    pub queued: Option<Arc<QueuedStore>>,
    shards: u32,
    now: Clock,
    lag: GaugeVec,
    failures: IntCounterVec,
    written: IntCounterVec,
}

impl VisibilityStores {
    /// Opens the configured stores, and starts to feed them.
    pub fn start(store: &Arc<dyn Store>, config: &Config, metrics: &Metrics, ports: &Ports) -> Result<Self, Failed> {
        let indexes = config
            .persistence
            .visibility_stores
            .iter()
            .map(|visibility_store| Ok((visibility_store.name.clone(), index(&visibility_store.location, ports)?)));
        let (indexes, shards) = (indexes.collect::<Result<Vec<_>, Failed>>()?, config.persistence.num_history_shards);
        let parts = visibility::Parts { store: store.clone(), indexes, shards, clock: ports.now.clone() };
        let (registry, by) = (metrics.registry(), &["index"]);
        Ok(Self {
            queued: (!parts.indexes.is_empty()).then(|| Arc::new(QueuedStore::start(parts, &ports.spawn))),
            shards,
            now: ports.now.clone(),
            lag: metrics::float_gauge(
                registry,
                "visibility_lag_seconds",
                "Age of the oldest change that an index lacks",
                by,
            ),
            failures: metrics::counter(registry, "visibility_index_failures", "Failed rounds of index writes", by),
            written: metrics::counter(registry, "visibility_index_writes", "Changes written to an index", by),
        })
    }

    /// Updates the metrics.
    pub fn measure(&self) {
        for (name, health) in self.queued.iter().flat_map(|queued| queued.health()) {
            let lag = health.behind_since.map(|since| (self.now)().since(since)).unwrap_or_default();
            self.lag.with_label_values(&[name]).set(lag.as_secs_f64());
            for (counters, total) in [(&self.failures, health.failures), (&self.written, health.written)] {
                let counter = counters.with_label_values(&[name]);
                counter.inc_by(total.saturating_sub(counter.get()));
            }
        }
    }

    fn require_queued(&self) -> Result<&QueuedStore, Status> {
        self.queued
            .as_deref()
            .ok_or_else(|| Status::failed_precondition("visibility is only in the default store and needs no rebuild"))
    }
}

fn index(place: &VisibilityLocation, ports: &Ports) -> Result<Option<Arc<dyn Index>>, Failed> {
    Ok(match place.clone() {
        VisibilityLocation::Store => None,
        VisibilityLocation::Search(index) => Some(Arc::new(SearchIndex::new(index)?)),
        VisibilityLocation::Sql(location) => {
            let spawn = ports.spawn.clone();
            Some(Arc::new(SqlIndex::new(Box::new(move || {
                let (location, spawn) = (location.clone(), spawn.clone());
                Box::pin(async move { crate::open(&location, false, None, &spawn).await })
            }))))
        }
    })
}

impl VisibilityService for VisibilityStores {
    fn rebuild_visibility(&self, request: Request<RebuildVisibilityRequest>) -> Reply<'_, Rebuild> {
        Box::pin(async move {
            let (queued, requested) = (self.require_queued()?, request.into_inner().index);
            let all: Vec<_> = queued.health().map(|(name, _)| name.to_owned()).collect();
            let names = match requested {
                _ if requested.is_empty() => all,
                _ if all.contains(&requested) => vec![requested],
                _ => {
                    return Err(Status::invalid_argument(format!(
                        "unknown index {requested:?}; the indexes are: {}",
                        all.join(", ")
                    )));
                }
            };
            rebuild::begin(queued, &names, self.shards)
                .await
                .map(Response::new)
                .map_err(|cause| Status::unavailable(cause.0))
        })
    }

    fn describe_rebuild(&self, _: Request<DescribeRebuildRequest>) -> Reply<'_, Rebuild> {
        Box::pin(async move {
            rebuild::describe(self.require_queued()?)
                .await
                .map(Response::new)
                .map_err(|cause| Status::unavailable(cause.0))
        })
    }
}
