//! When a shard whose task panicked restarts, and when it counts as failing.

use std::time::Duration;

use tokio::time::Instant;

/// The recent panics of one shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Panics {
    /// The number of consecutive panics, each within [`STABLE_AFTER`] of the shard's start.
    consecutive: u32,
    /// When the shard restarts after the last panic.
    pub(crate) restart: Instant,
}

impl Panics {
    /// The state after one more panic.
    pub(crate) fn after(before: Option<Self>, now: Instant) -> Self {
        let earlier = before.filter(|before| before.is_recent(now)).map_or(0, |before| before.consecutive);
        let backoff = INITIAL_BACKOFF.saturating_mul(2_u32.saturating_pow(earlier)).min(MAX_BACKOFF);
        Self { consecutive: earlier.saturating_add(1), restart: now + backoff }
    }

    /// Whether the shard keeps failing.
    pub(crate) fn is_failing(self, now: Instant) -> bool {
        FAILING_THRESHOLD <= self.consecutive && self.is_recent(now)
    }

    fn is_recent(self, now: Instant) -> bool {
        now < self.restart + STABLE_AFTER
    }
}

const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// A shard that has run for this long is healthy.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// The number of consecutive panics from which a shard counts as failing.
const FAILING_THRESHOLD: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_ends_when_the_shard_is_stable() {
        let (mut now, mut panics, mut seen) = (Instant::now(), None, Vec::new());
        for _ in 0..40 {
            let next = Panics::after(panics, now);
            seen.push(((next.restart - now).as_millis(), next.is_failing(now)));
            (now, panics) = (next.restart, Some(next));
        }
        assert_eq!(seen[..4], [(100, false), (200, false), (400, true), (800, true)]);
        assert_eq!(seen[39], (10_000, true));
        let later = now + STABLE_AFTER;
        assert!(!panics.unwrap().is_failing(later));
        assert_eq!(Panics::after(panics, later).restart - later, INITIAL_BACKOFF);
    }
}
