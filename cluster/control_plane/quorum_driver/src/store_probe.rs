//! Whether the store accepts writes at its usual latency.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use ports::MonotonicClock;
use quorum::ClusterFault;
use store::Store;
use tokio::time::timeout;

/// Probes the store with repeated small writes, like those of callers.
pub(super) struct StoreProbe {
    store: Arc<dyn Store>,
    monotonic: MonotonicClock,
    version: Option<i64>,
    /// The latencies of recent writes that were not slow.
    baseline: VecDeque<Duration>,
    failing_since: Option<Duration>,
}

impl StoreProbe {
    pub(super) fn new(store: Arc<dyn Store>, monotonic: MonotonicClock) -> Self {
        Self { store, monotonic, version: None, baseline: VecDeque::new(), failing_since: None }
    }

    /// Probes once. Returns the fault, if any, and how long it has lasted.
    pub(super) async fn check(&mut self) -> Option<ClusterFault> {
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

/// Whether this host can read from the store. A write would conflict with the probe of the member's host.
pub(super) async fn is_reachable(store: &dyn Store) -> bool {
    matches!(timeout(PROBE_TIMEOUT, store.document(DOCUMENT)).await, Ok(Ok(_)))
}

/// The name of the document that the probe writes.
const DOCUMENT: &str = "pulse";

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
        let mut probe = StoreProbe::new(store, Arc::new(|| Duration::ZERO));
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
