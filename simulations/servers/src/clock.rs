//! The clocks of a machine.

use std::{sync::Mutex, time::Duration};

use replicator::time::Timestamp;
use tokio::time::Instant;

use crate::lock;

/// A wall clock and a monotonic clock. Both drift, and only the wall clock is skewed.
pub(crate) struct Clock(Mutex<State>);

struct State {
    /// When the drift was last set, and what the monotonic clock read then.
    set_at: Instant,
    reading: Timestamp,
    /// Nanoseconds gained in a second.
    drift: i64,
    /// In nanoseconds.
    skew: i64,
}

impl Clock {
    /// A true clock. All clocks of a world are made at its start.
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State { set_at: Instant::now(), reading: BEGIN, drift: 0, skew: 0 }))
    }

    pub(crate) fn now(&self) -> Timestamp {
        let state = lock(&self.0);
        Timestamp(state.steady().0 + state.skew)
    }

    pub(crate) fn monotonic(&self) -> Duration {
        lock(&self.0).steady().since(Timestamp::ZERO)
    }

    /// What a drift has gained so far stays.
    pub(crate) fn set_faults(&self, skew: i64, drift: i64) {
        let mut state = lock(&self.0);
        *state = State { set_at: Instant::now(), reading: state.steady(), drift, skew };
    }
}

impl State {
    fn steady(&self) -> Timestamp {
        let passed = self.set_at.elapsed();
        let gained = i128::from(self.drift) * passed.as_nanos() as i128 / 1_000_000_000;
        Timestamp((self.reading + passed).0 + gained as i64)
    }
}

/// A day in 2026.
const BEGIN: Timestamp = Timestamp(1_780_000_000 * 1_000_000_000);

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_drift_stays_and_a_skew_does_not() {
        let (clock, reference) = (Clock::new(), Clock::new());
        clock.set_faults(-3_000, 5);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(clock.now().0 - reference.now().0, -2_950);
        assert_eq!(clock.monotonic() - reference.monotonic(), Duration::from_nanos(50));
        clock.set_faults(0, 0);
        sleep(Duration::from_secs(10)).await;
        assert_eq!(clock.now().0 - reference.now().0, 50);
    }
}
