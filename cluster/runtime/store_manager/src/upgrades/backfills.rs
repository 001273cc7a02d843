//! Runs the backfills of a finalized upgrade. The process that owns the first shard does so, and the next owner resumes
//! at the stored cursor.

use std::time::Duration;

use replicator::ids::ShardId;
use store::{Unavailable, release::write_upgrade};
use tokio::time::sleep;
use tracing::info;

use super::Upgrades;

impl Upgrades {
    /// Works on the pending backfills until none is left, or it is another process's turn.
    pub(super) async fn run_backfills(&self) -> Result<(), Unavailable> {
        let is_my_turn = || self.hosts.as_ref().is_none_or(|hosts| hosts.is_my_shard(ShardId(1)));
        // A process that still wrote the earlier format would leave data behind the cursor unconverted.
        if self.known.borrow().backfills.is_empty() || !is_my_turn() || !self.tell_other_processes().await {
            return Ok(());
        }
        while is_my_turn() {
            let (version, mut upgrade) = self.refresh().await?;
            let Some(pending) = upgrade.backfills.first_mut() else { break };
            let Some(backfill) = self.release.backfill(&pending.name) else { break };
            let page = (backfill.page)(&*self.store, pending.cursor.clone()).await?;
            pending.items += page.items;
            let (items, is_complete) = (pending.items, page.next.is_none());
            match page.next {
                Some(next) => pending.cursor = next,
                None => drop(upgrade.backfills.remove(0)),
            }
            // After a conflict, the page is processed again.
            if write_upgrade(&*self.store, Some(version), &upgrade).await? && is_complete {
                info!(backfill = backfill.name, items, "a backfill is complete");
            }
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// The pause after each page, which leaves the store to callers.
const PAUSE: Duration = Duration::from_millis(50);
