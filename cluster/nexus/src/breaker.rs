//! A circuit breaker for each destination. After several failures in a row nothing is sent there for a while. Then one
//! request tries whether it is back.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, time::Timestamp};

/// An endpoint or the origin of a URL, for the callers of one namespace.
pub type Destination = (NamespaceId, String);

/// The destinations whose last request has failed.
#[derive(Debug, Default)]
pub struct Breakers {
    failing: BTreeMap<Destination, Failing>,
    /// When those were last forgotten to which nothing is sent any more.
    swept: Timestamp,
}

#[derive(Debug)]
struct Failing {
    failures: u32,
    /// Nothing is sent before, if they are too many.
    until: Timestamp,
    rest: Duration,
}

impl Breakers {
    /// A request is about to be sent.
    ///
    /// # Errors
    ///
    /// For how long none may be.
    pub fn admit(&mut self, now: Timestamp, to: &Destination) -> Result<(), Duration> {
        let Some(open) = self.failing.get_mut(to).filter(|failing| TOO_MANY <= failing.failures) else { return Ok(()) };
        if now < open.until {
            return Err(open.until.since(now));
        }
        open.rest = LONGEST.min(2 * open.rest);
        open.until = now + open.rest;
        Ok(())
    }

    /// The destination has answered a request, or has failed to.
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

/// Failures in a row.
const TOO_MANY: u32 = 6;

/// The first rest, which doubles up to the longest.
const FIRST: Duration = Duration::from_secs(5);
const LONGEST: Duration = Duration::from_secs(60);

/// Failures count for so long.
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
