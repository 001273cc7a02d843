//! Limits on operations per second. An operation over its limit waits, because a shard would react to a rejection with
//! more reads.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use config::Setting;
use frontend::Limits;
use store::StoreFuture;
use tokio::time::{Instant, sleep_until};

/// Spaces operations out, after a burst of one second's worth.
pub struct Throttle {
    limits: Limits,
    /// For each limit, the time until which the rate is reserved by the operations so far.
    reserved_until: Mutex<BTreeMap<Setting, Instant>>,
}

impl Throttle {
    /// A throttle that follows the dynamic limits.
    pub fn new(limits: Limits) -> Self {
        Self { limits, reserved_until: Mutex::default() }
    }

    /// Starts an operation as soon as a limit allows it.
    pub fn admit<'a, T: 'a>(
        &self,
        limit: Setting,
        begin: impl FnOnce() -> StoreFuture<'a, T> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        let Some(rate) = (self.limits)(limit, "").filter(|rate| *rate > 0) else { return begin() };
        let (now, mut all) = (Instant::now(), self.reserved_until.lock().unwrap_or_else(PoisonError::into_inner));
        let reserved_until = all.entry(limit).or_insert(now);
        // Callers that gave up have left their reservations unused, so the wait is capped.
        *reserved_until = (*reserved_until).clamp(now, now + BURST + MAX_WAIT) + BURST / rate;
        let Some(turn) = reserved_until.checked_sub(BURST).filter(|turn| now < *turn) else { return begin() };
        Box::pin(async move {
            sleep_until(turn).await;
            begin().await
        })
    }
}

const BURST: Duration = Duration::from_secs(1);
const MAX_WAIT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_one_second_and_then_a_steady_rate() {
        let throttle = Throttle::new(Arc::new(|limit, _| (limit == Setting::HistoryQps).then_some(2)));
        let began = Instant::now();
        let admit = |limit| throttle.admit(limit, move || Box::pin(async move { began.elapsed().as_millis() }));
        assert_eq!(join_all([Setting::HistoryQps; 4].map(admit)).await, [0, 0, 500, 1000]);
        assert_eq!(join_all([Setting::FrontendQps; 3].map(admit)).await, [1000; 3]);
    }
}
