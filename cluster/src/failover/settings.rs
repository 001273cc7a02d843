//! Makes changes of a namespace's settings wait for its synchronous replica. They are replicated outside the shards.

use std::{sync::Arc, time::Duration};

use metadata::{Metadata, service::ConfirmSettings};
use replicator::ids::NamespaceId;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{quorum_member::Quorum, readiness::Inspector};
use crate::multi_host::AllShards;

/// Returns the hook that every change of settings calls before it is acknowledged.
pub(crate) fn hook(metadata: Metadata, shards: AllShards, quorum: Quorum) -> ConfirmSettings {
    Arc::new(move |id| {
        let (metadata, shards, quorum) = (metadata.clone(), shards.clone(), quorum.clone());
        Box::pin(async move {
            let confirmed = confirm(Inspector { metadata: &metadata, shards: &shards }, &quorum, id);
            timeout(CONFIRMATION_TIMEOUT, confirmed).await.map_err(|_| Status::unavailable(UNCONFIRMED))
        })
    })
}

/// Waits until every cluster that is in the in-sync set, or is entering it, has the settings. A standby takes changes
/// of settings too.
async fn confirm(inspector: Inspector<'_>, quorum: &Quorum, id: NamespaceId) {
    let (begun, mut confirmed) = (Instant::now(), vec![inspector.metadata.clusters().view().current().clone()]);
    loop {
        let (decisions, record) = (quorum.decisions(), inspector.metadata.namespaces().get_by_id(id));
        let governed = decisions.namespaces.get(&id).filter(|it| it.policy.is_synchronous() && decisions.is_leased(it));
        let Some((governed, record)) = governed.zip(record) else { return };
        let replicas = governed.sync_replica.iter().chain(&record.sync_replica).chain(&record.next_sync_replica);
        let Some(cluster) = replicas.chain([&governed.active_cluster]).find(|it| !confirmed.contains(it)) else {
            return;
        };
        let patience = governed.policy.replica_timeout();
        if timeout(patience, inspector.has_settings(id, cluster)).await == Ok(true) {
            confirmed.push(cluster.clone());
            continue;
        }
        if patience <= begun.elapsed() {
            quorum.drop_late_replica(id, governed, cluster).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}

const UNCONFIRMED: &str =
    "the change is durable in this cluster, but the synchronous replica did not confirm it in time; try again";
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
