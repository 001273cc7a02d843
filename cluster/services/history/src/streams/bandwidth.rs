//! Limits the bytes per second that the streams of this host send to each peer.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use replicator::ids::ClusterId;
use tokio::time::{Instant, sleep_until};

/// The limit, which all calls of a peer share.
#[derive(Default)]
pub(crate) struct Bandwidth {
    /// 0: no limit.
    bytes_per_second: AtomicU64,
    /// When each peer's bytes so far would have been sent at that rate.
    busy_until: Mutex<BTreeMap<ClusterId, Instant>>,
}

impl Bandwidth {
    pub(crate) fn limit(&self, bytes_per_second: Option<u64>) {
        self.bytes_per_second.store(bytes_per_second.unwrap_or(0), Relaxed);
    }

    /// Waits until a response may be sent. It waits only for those before it, so one of any size gets through.
    pub(super) async fn pace(&self, peer: ClusterId, bytes: usize) {
        let Some(micros) = (bytes as u64).saturating_mul(1_000_000).checked_div(self.bytes_per_second.load(Relaxed))
        else {
            return;
        };
        let now = Instant::now();
        let start = {
            let mut all = self.busy_until.lock().unwrap_or_else(PoisonError::into_inner);
            let until = all.entry(peer).or_insert(now);
            let start = now.max(*until);
            *until = start + Duration::from_micros(micros);
            start
        };
        if now + BURST < start {
            sleep_until(start - BURST).await;
        }
    }
}

/// How far sending may be ahead of the rate. Traffic below the limit is then not delayed when it comes in bursts.
const BURST: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_peer_gets_the_rate_and_bursts_below_it_do_not_wait() {
        let bandwidth = Bandwidth::default();
        let send = async |peer, count| {
            let began = Instant::now();
            for _ in 0..count {
                bandwidth.pace(ClusterId(peer), 1_000).await;
            }
            began.elapsed().as_millis()
        };
        assert_eq!(send(1, 100).await, 0);
        bandwidth.limit(Some(10_000));
        assert_eq!(send(1, 101).await, 9_750);
        assert_eq!(send(2, 3).await, 0);
        bandwidth.limit(None);
        assert_eq!(send(1, 100).await, 0);
    }
}
