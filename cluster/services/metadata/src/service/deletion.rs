//! Deletes namespaces, and takes deletions back. The rules are those of [`removal`].

use std::{sync::Arc, time::Duration};

use replicator_types::namespace::{Namespace, removal};
use tokio::time::timeout;
use tonic::Status;

use crate::{Metadata, namespaces::Namespaces};

/// Deletes a namespace, and returns its new record. `delay` is for how long the namespace can be restored, if the caller has said so.
pub(super) async fn delete(
    metadata: &Metadata,
    namespace: &Arc<Namespace>,
    delay: Option<Duration>,
) -> Result<Arc<Namespace>, Status> {
    let namespaces = metadata.namespaces();
    let is_repeated = namespace.is_removed() || namespace.is_restorable() && delay.is_none();
    if is_repeated {
        return Ok(namespace.clone());
    }
    let delay = delay.unwrap_or(DEFAULT_DELAY);
    if delay.is_zero() {
        return namespaces.rename(namespace, |old, is_taken, _, all| removal::remove(old, is_taken, all)).await;
    }
    namespaces.preview(|now, all| removal::delete(namespace, |_| false, [now, now], all))?;
    require_finalized(metadata, namespace).await?;
    namespaces
        .rename(namespace, move |old, is_taken, now, all| {
            removal::delete(old, is_taken, [now, now + delay], all).map(Some)
        })
        .await
}

/// Takes a deletion back, and returns the new record.
pub(super) async fn restore(
    metadata: &Metadata,
    namespace: &Namespace,
    new_name: Option<String>,
) -> Result<Arc<Namespace>, Status> {
    let namespaces = metadata.namespaces();
    let is_taken = |name: &str| namespaces.get(name).is_some();
    let restored =
        namespaces.preview(|now, all| removal::restore(namespace, new_name.as_deref(), is_taken, now, all))?;
    for peer in namespace.members().filter(|it| **it != metadata.clusters().own().name) {
        namespaces.names().check_free(&restored.namespace, peer).await?;
    }
    namespaces
        .rename(namespace, move |old, is_taken, now, all| {
            removal::restore(old, new_name.as_deref(), is_taken, now, all).map(Some)
        })
        .await
}

/// Of the deleted namespaces that had a name and can be restored, the one that was deleted last.
pub(super) fn last_deleted(namespaces: &Namespaces, name: &str) -> Option<Arc<Namespace>> {
    let deleted = namespaces.list().into_iter().filter(|it| it.restorable().is_some_and(|it| it.name == name));
    deleted.max_by_key(|it| it.deletion.as_ref().map(|deletion| deletion.time))
}

/// Release 0.5 knows no deletion that can be taken back: it would go on running the workflows.
async fn require_finalized(metadata: &Metadata, namespace: &Namespace) -> Result<(), Status> {
    let (clusters, view) = (metadata.clusters(), metadata.clusters().view());
    let mut outdated = (!view.federation.topology.is_finalized()).then(|| view.current());
    for peer in
        Vec::from_iter(namespace.members().filter_map(|it| view.peers.get(it)).filter(|it| it.temporal.is_none()))
    {
        if outdated.is_none() && !view.has_finalized(&peer.name) {
            // The peer may have finalized since it last described itself.
            _ = timeout(PEER_TIMEOUT, clusters.greet(peer)).await;
            outdated = (!clusters.view().has_finalized(&peer.name)).then_some(&peer.name);
        }
    }
    outdated.map_or(Ok(()), |cluster| {
        Err(Status::failed_precondition(format!(
            "the deletion could not be taken back, because cluster {cluster} is not known to have finalized its upgrade: run \
             `meridian upgrade finalize` there, or erase the namespace at once with `meridian namespace purge`"
        )))
    })
}

/// For how long a deletion can be taken back, unless the caller gives a time.
const DEFAULT_DELAY: Duration = Duration::from_secs(24 * 3_600);

const PEER_TIMEOUT: Duration = Duration::from_secs(2);
