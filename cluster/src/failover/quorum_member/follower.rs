//! Applies the quorum's decisions to the namespace records of this cluster.

use std::{sync::Arc, time::Duration};

use metadata::Namespaces;
use quorum::{Governed, LeaseState};
use replicator::{
    ids::NamespaceId,
    namespace::{Namespace, handover::change},
    version::ClusterName,
};
use store::Spawner;
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tracing::warn;

use super::{Quorum, driver::Event};

/// Starts reporting namespace records to the member, and applying the failovers that the quorum decides.
pub(crate) async fn start(quorum: &Quorum, namespaces: &Namespaces, spawn: &Spawner) {
    let events = quorum.events.clone();
    let listener = move |namespace: &Arc<Namespace>| {
        if namespace.is_global {
            let event = Event::Record(namespace.id, namespace.active.clone(), namespace.failover_version);
            // If the member has stopped, the event is not needed.
            let _ = events.send(event);
        }
    };
    namespaces.listen(Box::new(listener)).await;
    spawn(Box::pin(follow(quorum.lease_state.clone(), namespaces.clone())));
}

async fn follow(mut lease_state: watch::Receiver<Arc<LeaseState>>, namespaces: Namespaces) {
    let mut seen = 0;
    loop {
        let decisions = lease_state.borrow_and_update().decisions.clone();
        let mut is_done = true;
        for (id, governed) in decisions.namespaces.iter().filter(|_| seen < decisions.index) {
            let Some(namespace) = namespaces.get_by_id(*id) else { continue };
            if namespace.failover_version < governed.version {
                is_done &= apply_decision(&namespaces, &namespace.name, governed.clone()).await;
            }
        }
        if !is_done {
            sleep(WRITE_RETRY_INTERVAL).await;
            continue;
        }
        seen = decisions.index;
        if lease_state.changed().await.is_err() {
            return;
        }
    }
}

/// Sets or clears a namespace's synchronous replica: the cluster that must have every write before it is acknowledged.
pub(crate) async fn set_sync_replica(
    namespaces: Namespaces,
    events: mpsc::UnboundedSender<Event>,
    id: NamespaceId,
    sync_replica: Option<ClusterName>,
) {
    while let Some(namespace) = namespaces.get_by_id(id) {
        let sync_replica = sync_replica.clone();
        let decide = move |old: &Namespace, _, _: &_| Ok(change::set_sync_replica(old, sync_replica.as_ref()));
        match namespaces.change_if(namespace.name.clone(), decide).await {
            Ok(_) => break,
            Err(status) => {
                warn!(
                    namespace = namespace.name,
                    status = status.message(),
                    "cannot record the synchronous replica; retrying"
                );
                sleep(WRITE_RETRY_INTERVAL).await;
            }
        }
    }
    // The member may have stopped.
    let _ = events.send(Event::SyncReplicaSet(id));
}

/// Writes a decision to the namespace record. Returns whether it was written, or never can be.
async fn apply_decision(namespaces: &Namespaces, name: &str, governed: Governed) -> bool {
    let decide = move |old: &Namespace, _, federation: &_| {
        Ok(change::quorum_failover(old, &governed.active_cluster, governed.version, governed.since, federation))
    };
    match namespaces.change_if(name.to_owned(), decide).await {
        Ok(_) => true,
        Err(status) => {
            warn!(namespace = name, status = status.message(), "cannot record a quorum decision yet");
            status.code() == tonic::Code::NotFound
        }
    }
}

/// The delay before a failed write is retried.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
