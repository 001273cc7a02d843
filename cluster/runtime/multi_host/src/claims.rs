//! Decides whether a shard may be acquired. The range id alone fences two owners from each other; this keeps them from
//! repeatedly stealing the shard from each other.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use environment::Spawner;
use futures_util::{
    FutureExt,
    future::{BoxFuture, Shared, join_all},
};
use history::{AcquireReason, Claim};
use host_calls::{Hosts, Service};
use metadata::Metadata;
use proto::meridian::internal::v1::{YieldRequest, host_service_client::HostServiceClient};
use replicator::ids::ShardId;
use store_manager::upgrades::Upgrades;
use tonic::transport::Channel;

/// Coordinates with other hosts before shards are acquired. Clones share all state.
#[derive(Clone)]
pub struct Claims {
    hosts: Hosts,
    metadata: Metadata,
    upgrades: Upgrades,
    spawn: Spawner,
    /// Shards newly assigned to this host, each with a future that completes when the other hosts have released it.
    assigned: Arc<Mutex<BTreeMap<ShardId, Shared<BoxFuture<'static, bool>>>>>,
}

impl Claims {
    /// Creates the claims of this host.
    pub fn new(hosts: Hosts, metadata: Metadata, upgrades: Upgrades, spawn: Spawner) -> Self {
        Self { hosts, metadata, upgrades, spawn, assigned: Arc::default() }
    }

    /// Records that this host is the new owner of these shards.
    pub(crate) fn assign(&self, shards: &[ShardId]) {
        if shards.is_empty() {
            return;
        }
        let released = spawn_shared(&self.spawn, self.clone().await_release(shards.to_vec()));
        let mut assigned = self.assigned.lock().unwrap_or_else(PoisonError::into_inner);
        assigned.extend(shards.iter().map(|shard| (*shard, released.clone())));
    }

    /// Returns the callback that a shard invokes before it acquires its range.
    pub fn claim(&self) -> Claim {
        let claims = self.clone();
        Arc::new(move |shard, occasion| claims.clone().may_acquire(shard, occasion).boxed())
    }

    async fn may_acquire(self, shard: ShardId, occasion: AcquireReason) -> bool {
        match occasion {
            // No other host owns the shard.
            AcquireReason::Renewal => return true,
            AcquireReason::Confirmation => return self.upgrades.is_usable().await,
            AcquireReason::Assigned => {
                let assigned = self.assigned.lock().unwrap_or_else(PoisonError::into_inner).remove(&shard);
                if let Some(assigned) = assigned
                    && !assigned.await
                {
                    return false;
                }
            }
            AcquireReason::Lost => {
                // A host that was paused learns within this time that it lost the shard.
                tokio::time::sleep(REACQUIRE_DELAY).await;
                if self.hosts.is_my_shard(shard) && !self.clone().await_release(vec![shard]).await {
                    return false;
                }
            }
        }
        self.hosts.is_my_shard(shard)
    }

    /// Waits until every other host has released these shards or timed out. Then reloads all namespaces, because a
    /// write pause may have begun that only the previous owner knew of. Returns whether the reload succeeded, and
    /// this release may still use the store.
    async fn await_release(self, shards: Vec<ShardId>) -> bool {
        let shard_ids: Vec<u32> = shards.iter().map(|shard| shard.0).collect();
        let calls = self.hosts.others(Service::History).into_iter().map(|host| {
            let request = YieldRequest { shard_ids: shard_ids.clone() };
            async move {
                let call = async |mut client: HostServiceClient<Channel>, request| client.r#yield(request).await;
                if let Err(error) = host.call(RELEASE_TIMEOUT, request, call).await {
                    tracing::info!(host = host.member().address, trouble = %error, "a host did not release its shards");
                }
            }
        });
        join_all(calls).await;
        let read = self.metadata.refresh_from_store().await;
        if let Err(status) = &read {
            tracing::warn!(reason = status.message(), "not acquiring shards: cannot reload namespaces");
        }
        read.is_ok() && self.upgrades.is_usable().await
    }
}

/// Spawns work whose result has many waiters. A dedicated task drives it to completion. Otherwise it would stall,
/// holding its locks, when the waiting shards are released while another shard still has a clone of the future.
fn spawn_shared(
    spawn: &Spawner,
    work: impl Future<Output = bool> + Send + 'static,
) -> Shared<BoxFuture<'static, bool>> {
    #[expect(clippy::disallowed_methods, reason = "the task below polls it to its end")]
    let shared = work.boxed().shared();
    spawn(Box::pin(shared.clone().map(drop)));
    shared
}

/// How long a host may take to release shards. It only completes their in-flight writes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The delay before a shard is reacquired from another host. Gossip reaches all hosts within this time.
const REACQUIRE_DELAY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_claim_without_waiters_releases_its_locks() {
        #[expect(clippy::disallowed_methods, reason = "a test is a world of its own")]
        let spawn: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let namespaces = Arc::new(tokio::sync::Mutex::new(()));
        let held = Arc::clone(&namespaces).lock_owned().await;
        let never_asked = spawn_shared(&spawn, async move {
            tokio::task::yield_now().await;
            drop(held);
            true
        });
        assert_eq!(never_asked.clone().now_or_never(), None, "a shard begins to wait, and is let go");
        assert!(tokio::time::timeout(RELEASE_TIMEOUT, namespaces.lock()).await.is_ok());
    }
}
