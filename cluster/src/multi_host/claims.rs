//! Decides whether a shard may be acquired. The range id alone fences two owners from each other; this keeps them from
//! repeatedly stealing the shard from each other.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, join_all},
};
use history::{Claim, Occasion};
use hosts::{Hosts, Service};
use metadata::Metadata;
use proto::meridian::internal::v1::{YieldRequest, host_service_client::HostServiceClient};
use replicator::ids::ShardId;
use tonic::transport::Channel;

use crate::ports::Spawner;

/// Coordinates with other hosts before shards are acquired. Clones share all state.
#[derive(Clone)]
pub(crate) struct Claims {
    hosts: Hosts,
    metadata: Metadata,
    spawn: Spawner,
    /// Shards newly assigned to this host, each with a future that completes when the other hosts have released it.
    given: Arc<Mutex<BTreeMap<ShardId, Shared<BoxFuture<'static, bool>>>>>,
}

impl Claims {
    pub(crate) fn new(hosts: Hosts, metadata: Metadata, spawn: Spawner) -> Self {
        Self { hosts, metadata, spawn, given: Arc::default() }
    }

    /// Records that this host is the new owner of these shards.
    pub(crate) fn give(&self, shards: &[ShardId]) {
        if shards.is_empty() {
            return;
        }
        let yielded = for_many(&self.spawn, self.clone().yielded(shards.to_vec()));
        let mut given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        given.extend(shards.iter().map(|shard| (*shard, yielded.clone())));
    }

    /// Returns the callback that a shard invokes before it acquires its range.
    pub(crate) fn claim(&self) -> Claim {
        let claims = self.clone();
        Arc::new(move |shard, occasion| claims.clone().may_take(shard, occasion).boxed())
    }

    async fn may_take(self, shard: ShardId, occasion: Occasion) -> bool {
        match occasion {
            // No other host owns the shard.
            Occasion::Renewal => return true,
            Occasion::Given => {
                let given = self.given.lock().unwrap_or_else(PoisonError::into_inner).remove(&shard);
                if let Some(given) = given
                    && !given.await
                {
                    return false;
                }
            }
            Occasion::Lost => {
                // A host that was paused learns within this time that it lost the shard.
                tokio::time::sleep(RESPITE).await;
                if self.hosts.is_my_shard(shard) && !self.clone().yielded(vec![shard]).await {
                    return false;
                }
            }
        }
        self.hosts.is_my_shard(shard)
    }

    /// Waits until every other host has released these shards or timed out. Then reloads all namespaces, because a
    /// write pause may have begun that only the previous owner knew of. Returns whether the reload succeeded.
    async fn yielded(self, shards: Vec<ShardId>) -> bool {
        let shard_ids: Vec<u32> = shards.iter().map(|shard| shard.0).collect();
        let asked = self.hosts.others(Service::History).into_iter().map(|host| {
            let request = YieldRequest { shard_ids: shard_ids.clone() };
            async move {
                let call = async |mut client: HostServiceClient<Channel>, request| client.r#yield(request).await;
                if let Err(trouble) = host.call(PATIENCE, request, call).await {
                    tracing::info!(host = host.member().address, ?trouble, "a host did not release its shards");
                }
            }
        });
        join_all(asked).await;
        let read = self.metadata.read_again().await;
        if let Err(status) = &read {
            tracing::warn!(reason = status.message(), "not acquiring shards: cannot reload namespaces");
        }
        read.is_ok()
    }
}

/// Spawns work whose result has many waiters. A dedicated task drives it to completion. Otherwise it would stall,
/// holding its locks, when the waiting shards are released while another shard still has a clone of the future.
fn for_many(spawn: &Spawner, work: impl Future<Output = bool> + Send + 'static) -> Shared<BoxFuture<'static, bool>> {
    #[expect(clippy::disallowed_methods, reason = "the task below polls it to its end")]
    let shared = work.boxed().shared();
    spawn(Box::pin(shared.clone().map(drop)));
    shared
}

/// How long a host may take to release shards. It only completes their in-flight writes.
const PATIENCE: Duration = Duration::from_secs(1);

/// The delay before a shard is reacquired from another host. Gossip reaches all hosts within this time.
const RESPITE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_claim_for_which_nobody_waits_any_more_gives_its_locks_back() {
        #[expect(clippy::disallowed_methods, reason = "a test is a world of its own")]
        let spawn: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let namespaces = Arc::new(tokio::sync::Mutex::new(()));
        let held = Arc::clone(&namespaces).lock_owned().await;
        let never_asked = for_many(&spawn, async move {
            tokio::task::yield_now().await;
            drop(held);
            true
        });
        assert_eq!(never_asked.clone().now_or_never(), None, "a shard begins to wait, and is let go");
        assert!(tokio::time::timeout(PATIENCE, namespaces.lock()).await.is_ok());
    }
}
