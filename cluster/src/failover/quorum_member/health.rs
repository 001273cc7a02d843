//! The health that this cluster reports to the quorum: whether its store accepts writes at its usual latency, whether
//! its shards are running, and what keeps it from taking over a namespace.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorum::{ClusterFault, LeaseState, NamespaceStatus, SyncReplica};
use replicator::{ids::NamespaceId, version::ClusterName};
use store::Store;
use tokio::{sync::watch, time::timeout};

use super::{MonotonicClock, Quorum, driver::Event};
use crate::{multi_host::AllShards, ports::Spawner};

/// Starts the health checks. They run while the quorum governs at least one namespace.
pub(crate) fn start(quorum: &Quorum, store: Arc<dyn Store>, shards: AllShards, spawn: &Spawner) {
    let (lease_state, events, monotonic) =
        (quorum.lease_state.clone(), quorum.events.clone(), quorum.monotonic.clone());
    let probe = StoreProbe { store, monotonic, version: None, baseline: VecDeque::new(), failing_since: None };
    spawn(Box::pin(async move {
        let (mut probe, mut lease_state, mut shards_failing_since) = (probe, lease_state, None);
        while wait_for_work(&mut lease_state).await {
            let (store_fault, now) = (probe.check().await, (probe.monotonic)());
            let failing = shards.local.failure_summary();
            shards_failing_since = failing.as_ref().map(|_| shards_failing_since.unwrap_or(now));
            // The cause may be a run, which would follow its namespace in a failover. So the policy's minimum stay must
            // apply.
            let shard_fault = failing.zip(shards_failing_since);
            let shard_fault = shard_fault.map(|(text, since)| ClusterFault {
                text,
                lasted: now.saturating_sub(since),
                is_down: false,
            });
            let fault = store_fault.or(shard_fault);
            let namespaces: Vec<_> = lease_state.borrow().decisions.namespaces.keys().copied().collect();
            let statuses = namespace_statuses(&shards, namespaces).await;
            if events.send(Event::Health(fault, statuses)).is_err() {
                return;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }));
}

/// Waits until the quorum governs a namespace. Returns whether the member is still running.
async fn wait_for_work(lease_state: &mut watch::Receiver<Arc<LeaseState>>) -> bool {
    lease_state.wait_for(|lease_state| !lease_state.decisions.namespaces.is_empty()).await.is_ok()
}

/// The synchronous replica that all shards wait for, and the clusters that are nearly caught up in every shard.
async fn sync_replica_status(
    shards: &AllShards,
    namespace: NamespaceId,
) -> (Option<SyncReplica>, BTreeSet<ClusterName>) {
    let all = shards.local.confirmations(namespace).await;
    let is_everywhere = all.len() == shards.local.shard_count() as usize;
    let Some(first) = all.values().next().filter(|_| is_everywhere) else { return Default::default() };
    let nearly_caught_up =
        first.caught_up.iter().filter(|name| all.values().all(|one| one.caught_up.contains(name))).cloned().collect();
    let name = first.sync_replica.clone().filter(|_| all.values().all(|one| one.sync_replica == first.sync_replica));
    let sync_replica = name.map(|name| SyncReplica {
        name,
        is_complete: all.values().all(|one| one.is_in_sync),
        is_late: all.values().any(|one| SYNC_REPLICA_TIMEOUT < one.oldest_wait),
    });
    (sync_replica, nearly_caught_up)
}

async fn namespace_statuses(
    shards: &AllShards,
    namespaces: Vec<NamespaceId>,
) -> BTreeMap<NamespaceId, NamespaceStatus> {
    let quarantined = shards.quarantined().await;
    let mut statuses = BTreeMap::new();
    for namespace in namespaces {
        let quarantined =
            quarantined.values().flatten().filter(|task| task.run.workflow.namespace == namespace).count();
        let lacking = shards.lacking(namespace).await;
        let obstacle = match (lacking.quarantined(quarantined), lacking.needs_resync.len()) {
            (0, 0) => None,
            (0, shards) => Some(format!("it still needs a resync in {shards} shards")),
            (quarantined, _) => Some(format!("it has {quarantined} quarantined tasks of the namespace")),
        };
        let (sync_replica, nearly_caught_up) = sync_replica_status(shards, namespace).await;
        statuses.insert(namespace, NamespaceStatus { obstacle, sync_replica, nearly_caught_up });
    }
    statuses
}

/// Probes the store with repeated small writes, like those of callers.
struct StoreProbe {
    store: Arc<dyn Store>,
    monotonic: MonotonicClock,
    version: Option<i64>,
    /// The latencies of recent writes that were not slow.
    baseline: VecDeque<Duration>,
    failing_since: Option<Duration>,
}

impl StoreProbe {
    /// Probes once. Returns the fault, if any, and how long it has lasted.
    async fn check(&mut self) -> Option<ClusterFault> {
        let began = (self.monotonic)();
        let written = timeout(PROBE_TIMEOUT, self.store.put_document(DOCUMENT, self.version, Bytes::new())).await;
        let took = (self.monotonic)().saturating_sub(began);
        let is_down = !matches!(written, Ok(Ok(_)));
        let fault = match written {
            Ok(Ok(Some(version))) => {
                self.version = Some(version);
                self.check_latency(took)
            }
            Ok(Ok(None)) => {
                // An earlier process wrote the document, or a write succeeded and its response was lost.
                let known = timeout(PROBE_TIMEOUT, self.store.document(DOCUMENT)).await;
                self.version = known.ok().and_then(Result::ok).flatten().map(|(version, _)| version);
                self.check_latency(took)
            }
            Ok(Err(cause)) => Some(format!("its store refuses writes: {cause}")),
            Err(_) => Some("its store does not answer".to_owned()),
        };
        match fault {
            None => {
                self.failing_since = None;
                None
            }
            Some(text) => {
                let since = *self.failing_since.get_or_insert(began);
                Some(ClusterFault { text, lasted: (self.monotonic)().saturating_sub(since), is_down })
            }
        }
    }

    /// Describes the fault if a write took much longer than usual, or exceeded the absolute limit.
    fn check_latency(&mut self, took: Duration) -> Option<String> {
        let mut sorted: Vec<_> = self.baseline.iter().copied().collect();
        sorted.sort_unstable();
        let median = sorted.get(sorted.len() / 2).copied();
        if let Some(median) = median.filter(|median| SLOW_WRITE_FLOOR.max(*median * SLOW_WRITE_FACTOR) < took) {
            let (took, median) = (took.as_millis(), median.as_millis().max(1));
            return Some(format!("its store takes {took} ms for a write, and usually {median} ms"));
        }
        if MAX_WRITE_LATENCY < took {
            let (took, limit) = (took.as_millis(), MAX_WRITE_LATENCY.as_millis());
            return Some(format!("its store takes {took} ms for a write, and the limit is {limit} ms"));
        }
        self.baseline.push_back(took);
        if BASELINE_SAMPLES < self.baseline.len() {
            self.baseline.pop_front();
        }
        None
    }
}

/// The name of the document that the probe writes.
const DOCUMENT: &str = "pulse";

/// A synchronous replica that has not confirmed a write within this time is dropped, if that is allowed.
const SYNC_REPLICA_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The interval between health checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A write that takes longer counts as timed out.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A write is slow if it takes longer than both this and `SLOW_WRITE_FACTOR` times the median latency.
const SLOW_WRITE_FLOOR: Duration = Duration::from_millis(50);
const SLOW_WRITE_FACTOR: u32 = 20;

/// The absolute limit. A store that was always slow, or slowed down gradually, has no useful baseline.
const MAX_WRITE_LATENCY: Duration = Duration::from_millis(250);

/// The number of writes in the baseline.
const BASELINE_SAMPLES: usize = 120;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn slow_is_what_takes_much_longer_than_usual() {
        #[expect(clippy::disallowed_methods, reason = "a test is a world of its own")]
        let spawn: store::Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let store = Arc::new(store::sqlite::open(&store::sqlite::Location::Memory, &spawn).await.unwrap());
        let mut probe = StoreProbe {
            store,
            monotonic: Arc::new(|| Duration::ZERO),
            version: None,
            baseline: VecDeque::new(),
            failing_since: None,
        };
        let millis = Duration::from_millis;
        let always = probe.check_latency(millis(400));
        assert_eq!(always.unwrap(), "its store takes 400 ms for a write, and the limit is 250 ms");
        let first_slow = (1..900).find(|took| probe.check_latency(millis(*took)).is_some());
        assert_eq!(first_slow, Some(251), "it slows down step by step");
        probe.baseline.clear();
        for _ in 0..9 {
            assert_eq!(probe.check_latency(millis(3)), None);
        }
        assert_eq!(probe.check_latency(millis(59)), None, "some writes are slow");
        assert_eq!(probe.check_latency(millis(300)).unwrap(), "its store takes 300 ms for a write, and usually 3 ms");
        assert_eq!(probe.check().await, None);
    }
}
