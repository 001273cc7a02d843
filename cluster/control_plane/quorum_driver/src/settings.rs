//! Makes changes and reads of a namespace's settings wait for its synchronous replica. They are replicated outside the
//! shards.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use metadata::{Metadata, service::ConfirmSettings};
use multi_host::AllShards;
use quorum::{Governed, Share};
use replicator::ids::NamespaceId;
use takeover_readiness::{Inspector, SettingsDigests};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::{Quorum, rollback::RollbackDetector};

/// Returns the hook that is called before a response that depends on the settings.
pub fn hook(metadata: Metadata, shards: AllShards, quorum: Quorum, rollbacks: RollbackDetector) -> ConfirmSettings {
    let settings = Arc::new(Settings { metadata, shards, quorum, rollbacks, confirmed: Mutex::default() });
    Arc::new(move |id| {
        let settings = settings.clone();
        Box::pin(async move {
            timeout(CONFIRMATION_TIMEOUT, settings.confirm(id)).await.map_err(|_| Status::unavailable(UNCONFIRMED))
        })
    })
}

struct Settings {
    metadata: Metadata,
    shards: AllShards,
    quorum: Quorum,
    rollbacks: RollbackDetector,
    /// What was last confirmed of each synchronous namespace. Reading that again needs no round trip.
    confirmed: Mutex<BTreeMap<NamespaceId, State>>,
}

#[derive(PartialEq)]
struct State {
    /// Of the quorum's decision, which names the in-sync set.
    revision: u64,
    config_version: i64,
    digests: SettingsDigests,
}

impl Settings {
    async fn confirm(&self, id: NamespaceId) {
        let confirmed = || self.confirmed.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(state) = self.state(id) else { return };
        if confirmed().get(&id) != Some(&state) {
            confirmed().remove(&id);
            self.await_in_sync_set(id).await;
            confirmed().insert(id, state);
        }
    }

    /// `None` unless the namespace is synchronous. It is not while this cluster serves it without the quorum.
    fn state(&self, id: NamespaceId) -> Option<State> {
        if self.quorum.is_forced(id) {
            return None;
        }
        let revision = self.share(self.quorum.decisions().synchronous(id)?).revision;
        let record = self.metadata.namespaces().get_by_id(id)?;
        Some(State { revision, config_version: record.config_version, digests: self.inspector().settings(&record) })
    }

    /// Waits until every cluster that is in the in-sync set, or is entering it, has the settings. A standby takes changes
    /// of settings too.
    async fn await_in_sync_set(&self, id: NamespaceId) {
        let (begun, clusters) = (Instant::now(), self.metadata.clusters());
        let mut confirmed = vec![clusters.view().current().clone()];
        loop {
            let (decisions, record) = (self.quorum.decisions(), self.metadata.namespaces().get_by_id(id));
            let Some((governed, record)) = decisions.synchronous(id).zip(record).filter(|_| !self.quorum.is_forced(id))
            else {
                return;
            };
            let share = self.share(governed);
            let replicas = share.sync_replica.iter().chain(&record.sync_replica).chain(&record.next_sync_replica);
            let Some(cluster) = replicas.chain([&share.cluster]).find(|it| !confirmed.contains(it)) else {
                return;
            };
            let patience = governed.policy.replica_timeout();
            if timeout(patience, self.inspector().has_settings(id, cluster)).await == Ok(true) {
                if let Some(peer) = clusters.view().peers.get(cluster) {
                    self.rollbacks.exchange_with(cluster.as_str(), &peer.address).await;
                }
                confirmed.push(cluster.clone());
                continue;
            }
            if patience <= begun.elapsed() {
                self.quorum.drop_late_replica(id, governed, cluster).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whichever cluster of its in-sync set survives passes the settings on to the other shares.
    fn share<'a>(&self, governed: &'a Governed) -> &'a Share {
        governed.shares.get(&self.quorum.cluster).unwrap_or(governed.home())
    }

    fn inspector(&self) -> Inspector<'_> {
        Inspector { metadata: &self.metadata, shards: &self.shards }
    }
}

const UNCONFIRMED: &str =
    "the settings are durable in this cluster, but the synchronous replica did not confirm them in time; try again";

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
