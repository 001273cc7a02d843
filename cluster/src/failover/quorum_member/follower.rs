//! Applies the quorum's decisions to the namespace records of this cluster.

use std::{sync::Arc, time::Duration};

use metadata::Namespaces;
use quorum::{Governed, Tenure};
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
    spawn(Box::pin(follow(quorum.tenure.clone(), namespaces.clone())));
}

async fn follow(mut tenure: watch::Receiver<Arc<Tenure>>, namespaces: Namespaces) {
    let mut seen = 0;
    loop {
        let decisions = tenure.borrow_and_update().decisions.clone();
        let mut is_done = true;
        for (id, governed) in decisions.namespaces.iter().filter(|_| seen < decisions.index) {
            let Some(namespace) = namespaces.get_by_id(*id) else { continue };
            if namespace.failover_version < governed.version {
                is_done &= take_over(&namespaces, &namespace.name, governed.clone()).await;
            }
        }
        if !is_done {
            sleep(AGAIN).await;
            continue;
        }
        seen = decisions.index;
        if tenure.changed().await.is_err() {
            return;
        }
    }
}

/// Sets or clears a namespace's synchronous replica: the cluster that must have every write before it is acknowledged.
pub(crate) async fn pair(
    namespaces: Namespaces,
    events: mpsc::UnboundedSender<Event>,
    id: NamespaceId,
    partner: Option<ClusterName>,
) {
    while let Some(namespace) = namespaces.get_by_id(id) {
        let partner = partner.clone();
        let decide = move |old: &Namespace, _, _: &_| Ok(change::paired(old, partner.as_ref()));
        match namespaces.change_if(namespace.name.clone(), decide).await {
            Ok(_) => break,
            Err(status) => {
                warn!(
                    namespace = namespace.name,
                    status = status.message(),
                    "cannot record the synchronous replica; retrying"
                );
                sleep(AGAIN).await;
            }
        }
    }
    // The member may have stopped.
    let _ = events.send(Event::Paired(id));
}

/// Writes a decision to the namespace record. Returns whether it was written, or never can be.
async fn take_over(namespaces: &Namespaces, name: &str, governed: Governed) -> bool {
    let decide = move |old: &Namespace, _, federation: &_| {
        Ok(change::decided(old, &governed.holder, governed.version, governed.since, federation))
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
const AGAIN: Duration = Duration::from_millis(100);
