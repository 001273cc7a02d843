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
    swept: Timestamp,
}

#[derive(Debug)]
struct Failing {
    failures: u32,
    /// While the breaker is open, nothing is sent before this time.
    until: Timestamp,
    rest: Duration,
}

impl Breakers {
    /// Checks whether a request may be sent now.
    ///
    /// # Errors
    ///
    /// How long the breaker stays open.
    pub fn admit(&mut self, now: Timestamp, to: &Destination) -> Result<(), Duration> {
        let Some(open) = self.failing.get_mut(to).filter(|failing| TOO_MANY <= failing.failures) else { return Ok(()) };
        if now < open.until {
            return Err(open.until.since(now));
        }
        open.rest = LONGEST.min(2 * open.rest);
        open.until = now + open.rest;
        Ok(())
    }

    /// Records the outcome of a request.
    pub fn note(&mut self, now: Timestamp, to: Destination, has_failed: bool) {
        if FORGOTTEN < now.since(self.swept) {
            self.failing.retain(|_, failing| now.since(failing.until) < FORGOTTEN);
            self.swept = now;
        }
        if !has_failed {
            self.failing.remove(&to);
            return;
        }
        let failing = self.failing.entry(to).or_insert(Failing { failures: 0, until: now, rest: FIRST });
        if failing.failures < TOO_MANY {
            (failing.failures, failing.until) = (failing.failures + 1, now + FIRST);
        }
    }
}

/// Consecutive failures that open the breaker.
const TOO_MANY: u32 = 6;

/// The initial backoff, which doubles up to the maximum.
const FIRST: Duration = Duration::from_secs(5);
const LONGEST: Duration = Duration::from_secs(60);

/// How long failures are remembered.
const FORGOTTEN: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_that_keeps_failing_is_left_alone_but_for_one_try() {
        let [bad, good] = ["bad", "good"].map(|name| (NamespaceId::from_bytes([1; 16]), name.to_owned()));
        let (mut breakers, now) = (Breakers::default(), Timestamp::ZERO);
        for _ in 0..TOO_MANY {
            assert_eq!(breakers.admit(now, &bad), Ok(()));
            breakers.note(now, bad.clone(), true);
        }
        assert_eq!((breakers.admit(now, &bad), breakers.admit(now, &good)), (Err(FIRST), Ok(())));
        let later = now + FIRST;
        assert_eq!((breakers.admit(later, &bad), breakers.admit(later, &bad)), (Ok(()), Err(2 * FIRST)));
        breakers.note(later, bad.clone(), false);
        assert_eq!(breakers.admit(later, &bad), Ok(()));
    }
}
