//! Whether the store accepts writes at its usual latency.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use environment::MonotonicClock;
use history::BUSY_SLOTS;
use quorum::ClusterFault;
use store::{Store, StoreFuture};
use tokio::time::{Instant, timeout};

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
    ///
    /// Load is no fault, and would follow a namespace to its next cluster. So no fault begins with a probe during which the
    /// store has taken many other writes, by `written_slots`. If the store is the cause, admission control soon allows few.
    pub(super) async fn check(&mut self, written_slots: impl Fn() -> usize) -> Option<ClusterFault> {
        let (began, before) = ((self.monotonic)(), written_slots());
        let (written, took) = timed(self.store.put_document(DOCUMENT, self.version, Bytes::new())).await;
        let is_busy = BUSY_SLOTS < written_slots().wrapping_sub(before) && !matches!(written, Some(Err(_)));
        let is_down = !matches!(written, Some(Ok(_)));
        let fault = match written {
            Some(Ok(Some(version))) => {
                self.version = Some(version);
                self.check_latency(took)
            }
            Some(Ok(None)) => {
                // An earlier process wrote the document, or a write succeeded and its response was lost.
                let known = timeout(PROBE_TIMEOUT, self.store.document(DOCUMENT)).await;
                self.version = known.ok().and_then(Result::ok).flatten().map(|(version, _)| version);
                self.check_latency(took)
            }
            Some(Err(cause)) => Some(format!("its store refuses writes: {cause}")),
            None => Some("its store does not answer".to_owned()),
        };
        self.judge(fault, began, is_down, is_busy)
    }

    fn judge(&mut self, fault: Option<String>, began: Duration, is_down: bool, is_busy: bool) -> Option<ClusterFault> {
        match fault.filter(|_| !is_busy || self.failing_since.is_some()) {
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
    matches!(timed(store.document(DOCUMENT)).await.0, Some(Ok(_)))
}

/// Awaits a response for at most [`PROBE_TIMEOUT`], and returns how long that took. The time by which timers are late
/// does not count: the process was then waiting for a core.
async fn timed<T>(mut response: StoreFuture<'_, T>) -> (Option<T>, Duration) {
    let mut took = Duration::ZERO;
    while took < PROBE_TIMEOUT {
        let began = Instant::now();
        let result = timeout(TICK, &mut response).await;
        // Timers round up to the next millisecond.
        took += began.elapsed().min(TICK + Duration::from_millis(2));
        if let Ok(response) = result {
            return (Some(response), took);
        }
    }
    (None, took)
}

const TICK: Duration = Duration::from_millis(10);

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
        let spawn: environment::Spawner = Arc::new(|task| drop(tokio::spawn(task)));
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
        assert_eq!(probe.check(|| 0).await, None);
        let faults =
            [true, false, true].map(|is_busy| probe.judge(Some("slow".into()), millis(0), false, is_busy).is_some());
        assert_eq!(faults, [false, true, true], "load begins no fault, and ends none");
    }

    #[tokio::test(start_paused = true)]
    async fn time_without_a_core_is_not_charged_to_the_store() {
        let (response, took) = timed(Box::pin(tokio::time::advance(3 * PROBE_TIMEOUT))).await;
        assert!(response.is_some() && took < SLOW_WRITE_FLOOR);
        assert_eq!(timed(Box::pin(tokio::time::sleep(3 * PROBE_TIMEOUT))).await.0, None);
    }
}
