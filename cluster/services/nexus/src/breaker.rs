//! A circuit breaker per destination. After several consecutive failures it opens, and nothing is sent for a while.
//! Then a single request probes whether the destination has recovered.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, time::Timestamp};

/// An endpoint or the origin of a URL, for the callers of one namespace.
pub type Destination = (NamespaceId, String);

/// The destinations whose last request has failed.
#[derive(Debug, Default)]
pub struct Breakers {
    failing: BTreeMap<Destination, Failing>,
    /// When idle destinations were last removed.
    last_sweep: Timestamp,
}

#[derive(Debug)]
struct Failing {
    failures: u32,
    /// While the breaker is open, nothing is sent before this time.
    open_until: Timestamp,
    backoff: Duration,
}

impl Breakers {
    /// Checks whether a request may be sent now.
    ///
    /// # Errors
    ///
    /// How long the breaker stays open.
    pub fn admit(&mut self, now: Timestamp, to: &Destination) -> Result<(), Duration> {
        let Some(open) = self.failing.get_mut(to).filter(|failing| FAILURE_THRESHOLD <= failing.failures) else {
            return Ok(());
        };
        if now < open.open_until {
            return Err(open.open_until.since(now));
        }
        open.backoff = MAX_BACKOFF.min(2 * open.backoff);
        open.open_until = now + open.backoff;
        Ok(())
    }

    /// Records the outcome of a request.
    pub fn record(&mut self, now: Timestamp, to: Destination, has_failed: bool) {
        if FAILURE_TTL < now.since(self.last_sweep) {
            self.failing.retain(|_, failing| now.since(failing.open_until) < FAILURE_TTL);
            self.last_sweep = now;
        }
        if !has_failed {
            self.failing.remove(&to);
            return;
        }
        let failing =
            self.failing.entry(to).or_insert(Failing { failures: 0, open_until: now, backoff: INITIAL_BACKOFF });
        if failing.failures < FAILURE_THRESHOLD {
            (failing.failures, failing.open_until) = (failing.failures + 1, now + INITIAL_BACKOFF);
        }
    }
}

/// Consecutive failures that open the breaker.
const FAILURE_THRESHOLD: u32 = 6;

/// The initial backoff, which doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// How long failures are remembered.
const FAILURE_TTL: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_that_keeps_failing_is_left_alone_but_for_one_try() {
        let [bad, good] = ["bad", "good"].map(|name| (NamespaceId::from_bytes([1; 16]), name.to_owned()));
        let (mut breakers, now) = (Breakers::default(), Timestamp::ZERO);
        for _ in 0..FAILURE_THRESHOLD {
            assert_eq!(breakers.admit(now, &bad), Ok(()));
            breakers.record(now, bad.clone(), true);
        }
        assert_eq!((breakers.admit(now, &bad), breakers.admit(now, &good)), (Err(INITIAL_BACKOFF), Ok(())));
        let later = now + INITIAL_BACKOFF;
        assert_eq!((breakers.admit(later, &bad), breakers.admit(later, &bad)), (Ok(()), Err(2 * INITIAL_BACKOFF)));
        breakers.record(later, bad.clone(), false);
        assert_eq!(breakers.admit(later, &bad), Ok(()));
    }
}
