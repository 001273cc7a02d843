//! The system's clock.

use std::time::{SystemTime, UNIX_EPOCH};

use replicator_types::time::Timestamp;

/// The current wall-clock time.
#[must_use]
pub fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::ZERO + since
}
