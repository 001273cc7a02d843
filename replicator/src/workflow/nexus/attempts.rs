//! Retry backoff for failed outbound requests. Attempts have no events, so a promoted cluster restarts the count.

use alloc::string::String;
use core::time::Duration;

use proto::meridian::nexus::v1::Attempts;

use super::events::limit_depth;
use crate::{entropy::Entropy, io::Delivery, time::Timestamp, workflow::failure::truncated};

/// Record the result of an attempt.
pub(super) fn record(attempts: &mut Attempts, delivery: &Delivery, now: Timestamp, entropy: &mut Entropy) {
    // Up to 25% jitter, so that requests that failed together are not retried together.
    let mut after =
        |backoff: Duration| Some((now + backoff + backoff * (entropy.next_u64() % 256) as u32 / 1024).into());
    let (failure, next) = match delivery {
        Delivery::Blocked(reason, backoff) => {
            (attempts.blocked, attempts.next) = (reason.clone(), after(*backoff));
            return;
        }
        Delivery::Failed(failure) => {
            (Some(failure), after(MAX_BACKOFF.min(INITIAL_BACKOFF * (1 << attempts.count.clamp(0, 12)))))
        }
        Delivery::Refused(failure) => (Some(failure), None),
        Delivery::Started(..) | Delivery::Ended(..) | Delivery::Accepted => (None, None),
    };
    *attempts = Attempts {
        count: attempts.count.saturating_add(1),
        last_end: Some(now.into()),
        last_failure: failure.map(|failure| limit_depth(truncated(failure, MAX_FAILURE_SIZE))),
        next,
        blocked: String::new(),
    };
}

/// The earliest time at which to send the request.
pub(super) fn due(attempts: Option<&Attempts>) -> Timestamp {
    attempts.and_then(|attempts| attempts.next).map_or(Timestamp::ZERO, Timestamp::from)
}

/// The first backoff, which doubles up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_millis(800);
const MAX_BACKOFF: Duration = Duration::from_secs(48 * 60);

/// Maximum size in bytes of the last failure that is kept.
const MAX_FAILURE_SIZE: usize = 4096;
