//! Paces the leader's requests for a handover.
//!
//! A request is not acknowledged: it may be lost, its receiver may restart, and the handover may fail. So it is repeated
//! with backoff, for as long as the namespace should move.

use std::time::Duration;

use replicator_types::version::FailoverVersion;

use crate::timing::MonotonicTime;

/// The requests to hand over one namespace.
#[derive(Debug, Default)]
pub(crate) struct Suggestions {
    /// The namespace's failover version at the last request, its time, and the wait after it.
    last: Option<(FailoverVersion, MonotonicTime, Duration)>,
}

impl Suggestions {
    /// Whether a request is due. If so, it counts as sent.
    pub(crate) fn attempt(&mut self, version: FailoverVersion, now: MonotonicTime) -> bool {
        let backoff = match self.last.filter(|(last, ..)| *last == version) {
            Some((_, at, backoff)) if now.since(at) < backoff => return false,
            Some((.., backoff)) => MAX_BACKOFF.min(2 * backoff),
            None => FIRST_BACKOFF,
        };
        self.last = Some((version, now, backoff));
        true
    }
}

const FIRST_BACKOFF: Duration = Duration::from_secs(2);
/// Each handover that fails may pause writes.
const MAX_BACKOFF: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_repeated_with_backoff_which_a_failover_resets() {
        let (mut suggestions, at) = (Suggestions::default(), |second| MonotonicTime(Duration::from_secs(second)));
        let sent = Vec::from_iter((0..200).filter(|second| suggestions.attempt(FailoverVersion(1), at(*second))));
        assert_eq!(sent, [0, 2, 6, 14, 30, 62, 122, 182]);
        assert!(suggestions.attempt(FailoverVersion(2), at(200)));
        assert!(suggestions.attempt(FailoverVersion(2), at(202)));
    }
}
