//! Removes orphaned history trees. A tree is orphaned when the batch that would have started its run failed, or when a
//! process died after deleting the run.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Weak,
    time::Duration,
};

use scylla::response::PagingState;
use tokio::time::sleep;

use super::{keys, keys::BRANCH};
use crate::{Unavailable, cassandra::tables::Tables};

impl Tables {
    /// Check every tree, one at a time. Returns the number of orphaned trees removed.
    pub(super) async fn sweep(&self) -> Result<u64, Unavailable> {
        let (mut heads, mut next, mut swept) = (BTreeMap::new(), Some(PagingState::start()), 0);
        while let Some(state) = next {
            let trees;
            (trees, next) = self.nodes.trees(state).await?;
            for (shard, tree) in trees {
                let partition = keys::partition(shard);
                // Read the head first. A write that is still undecided has a higher stamp, so its nodes survive.
                let head = match heads.entry(shard) {
                    Entry::Occupied(head) => *head.get(),
                    Entry::Vacant(head) => *head.insert(self.records.linearizable_head(&partition).await?),
                };
                if self.records.keys(&partition, BRANCH, keys::prefix_range(&tree), 1).await?.is_empty() {
                    self.nodes.tree(shard, tree).truncate(None, head.stamp()).await?;
                    swept += 1;
                }
            }
        }
        Ok(swept)
    }
}

/// Sweep periodically, unless another process has started a sweep in the meantime.
pub(super) async fn run(tables: Weak<Tables>) {
    let mut seen = None;
    while let Some(tables) = tables.upgrade() {
        match tables.claim_sweep(&mut seen).await {
            Ok(false) => {}
            Ok(true) => match tables.sweep().await {
                Ok(trees) => tracing::info!(trees, "swept orphaned history"),
                Err(cause) => tracing::warn!(%cause, "sweep failed; orphaned history remains until the next sweep"),
            },
            Err(cause) => tracing::debug!(%cause, "could not start a sweep"),
        }
        drop(tables);
        sleep(SWEEP_INTERVAL).await;
    }
}

const SWEEP_INTERVAL: Duration = Duration::from_secs(12 * 3600);
