//! Removes trees of history that belong to no run: the batch that was to start the run failed, or a process died after
//! it had deleted the run.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Weak,
    time::Duration,
};

use scylla::response::PagingState;
use tokio::time::sleep;

use super::{
    Tables,
    keys::{self, BRANCH},
};
use crate::Unavailable;

impl Tables {
    /// Look at every tree, one at a time. Answers how many belonged to no run.
    pub(super) async fn sweep(&self) -> Result<u64, Unavailable> {
        let (mut heads, mut next, mut swept) = (BTreeMap::new(), Some(PagingState::start()), 0);
        while let Some(state) = next {
            let trees;
            (trees, next) = self.nodes.trees(state).await?;
            for (shard, tree) in trees {
                let part = keys::part(shard);
                // The head comes first. A write that is not decided by then has a higher stamp, so its nodes stay.
                let head = match heads.entry(shard) {
                    Entry::Occupied(head) => *head.get(),
                    Entry::Vacant(head) => *head.insert(self.records.settled_head(&part).await?),
                };
                if self.records.keys(&part, BRANCH, keys::below(&tree), 1).await?.is_empty() {
                    self.nodes.tree(shard, tree).cut(None, head.stamp()).await?;
                    swept += 1;
                }
            }
        }
        Ok(swept)
    }
}

/// Sweep now and then, unless another process has begun a sweep meanwhile.
pub(super) async fn run(tables: Weak<Tables>) {
    let mut seen = None;
    while let Some(tables) = tables.upgrade() {
        match tables.claim_sweep(&mut seen).await {
            Ok(false) => {}
            Ok(true) => match tables.sweep().await {
                Ok(trees) => tracing::info!(trees, "history without a run was swept"),
                Err(cause) => tracing::warn!(%cause, "history without a run stays until the next sweep"),
            },
            Err(cause) => tracing::debug!(%cause, "no sweep begins"),
        }
        drop(tables);
        sleep(EVERY).await;
    }
}

const EVERY: Duration = Duration::from_secs(12 * 3600);
