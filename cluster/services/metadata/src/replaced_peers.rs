//! Finds the peers that were replaced after a restored cluster's backup was taken.
//!
//! The backup knows such a peer with its lost database, so the restored cluster would refuse the peer, and wait for it forever. A
//! peer with another database is accepted if all of these hold:
//!
//! - It knows this cluster's database.
//! - It has a namespace that the backup shares with it. An empty database gets none from clusters that refuse it.
//! - The backup does not know its database as one that was removed. That would be the lost database, which has come back.

use std::time::Duration;

use futures_util::future::join_all;
use proto::temporal::server::api::adminservice::v1::{
    GetNamespaceRequest, admin_service_client::AdminServiceClient, get_namespace_request::Attributes,
};
use replicator_types::{identity::Database, version::ClusterName};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::{clusters::Clusters, namespaces::Namespaces, peer::Peer};

/// Returns when each peer with which this process has started has been seen with the database that this cluster knows.
pub(crate) async fn accept_replaced_peers(clusters: &Clusters, namespaces: &Namespaces) {
    let view = clusters.view();
    let follow = async |name: &ClusterName| {
        while let Some(peer) = clusters.view().peers.get(name).filter(|peer| peer.temporal.is_none()).cloned() {
            match timeout(CHECK_TIMEOUT, is_accepted(clusters, namespaces, &peer)).await {
                Ok(Ok(true)) => return,
                _ => sleep(CHECK_INTERVAL).await,
            }
        }
    };
    join_all(view.peers.keys().map(follow)).await;
}

/// Whether the peer has the database that this cluster knows, or one that it has now accepted.
async fn is_accepted(clusters: &Clusters, namespaces: &Namespaces, peer: &Peer) -> Result<bool, Status> {
    let (own, found) = (clusters.own(), clusters.describe(&peer.address, "").await?);
    match clusters.view().database_of(&peer.name, &found.cluster_id) {
        Database::Same | Database::Copy => return Ok(true),
        Database::Unknown => return Ok(false),
        Database::Another => {}
    }
    let is_replacement = found.cluster_name == peer.name.as_str()
        && !clusters.was_removed(&found.cluster_id).await?
        && own.compared_with(&clusters.describe(&peer.address, own.name.as_str()).await?.cluster_id) == Database::Same
        && has_shared_namespace(namespaces, peer).await?;
    if is_replacement {
        tracing::warn!(cluster = %peer.name, "a peer was replaced after the backup was taken: accepting its new database");
        clusters.replace_database(found).await?;
    }
    Ok(is_replacement)
}

async fn has_shared_namespace(namespaces: &Namespaces, peer: &Peer) -> Result<bool, Status> {
    for namespace in namespaces.list().iter().filter(|it| it.is_global && it.is_on(&peer.name)) {
        let request = GetNamespaceRequest { attributes: Some(Attributes::Id(namespace.id.to_string())) };
        match AdminServiceClient::new(peer.admin_channel()).get_namespace(request).await {
            Ok(_) => return Ok(true),
            Err(status) if status.code() == Code::NotFound => {}
            Err(status) => return Err(status),
        }
    }
    Ok(false)
}

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
