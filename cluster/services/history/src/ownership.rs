//! Notices when another host has acquired one of this host's idle shards.
//!
//! The range id fences the writes of a former owner, so this is not needed for safety. But an idle shard makes no write that could
//! fail, and would never execute the tasks that the other host has scheduled. One read covers all shards of the host.

use std::{sync::Weak, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{event::Event, shards::Shards};

/// Compares the shards' ranges with the stored ones, for as long as the shards exist.
pub(crate) async fn check_ranges(shards: Weak<Shards>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(shards) = shards.upgrade() else { return };
        let held = shards.all();
        if held.is_empty() {
            continue;
        }
        // The health checks report a store that fails.
        let Ok(Ok(stored)) = timeout(CHECK_INTERVAL, shards.store().ranges()).await else { continue };
        for (shard, handle) in held {
            let stored = stored.get(&shard).copied();
            if handle.events.activity.range().is_some_and(|range| Some(range) != stored) {
                // The shard may have stopped.
                _ = handle.events.send(Event::StoredRange(stored));
            }
        }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
