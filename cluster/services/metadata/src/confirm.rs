//! Waits until a peer has received a failover.

use std::time::Duration;

use proto::temporal::server::api::adminservice::v1::{GetNamespaceRequest, get_namespace_request::Attributes};
use replicator_types::{
    ids::NamespaceId,
    placement::VersionMap,
    version::{ClusterName, FailoverVersion},
};
use tonic::{Request, Response, Status, metadata::MetadataMap};

use crate::{Clusters, Namespaces};

/// Header that asks a Meridian cluster to respond only when a namespace has at least this failover version. Other
/// clusters respond immediately, and are polled.
const VERSION_HEADER: &str = "meridian-version";

/// Wait until a peer has received these failover versions of a namespace, however long that takes.
pub(crate) async fn confirmed(clusters: &Clusters, id: NamespaceId, peer: &ClusterName, versions: &VersionMap) {
    loop {
        match fetch_version(clusters, id, peer, *versions.highest()).await {
            Ok(known) if known.covers(versions) => return,
            Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(cause) => {
                tracing::debug!(%peer, namespace = %id, cause = cause.message(), "a failover is not confirmed");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

async fn fetch_version(
    clusters: &Clusters,
    id: NamespaceId,
    peer: &ClusterName,
    version: FailoverVersion,
) -> Result<VersionMap, Status> {
    let view = clusters.view();
    let peer = view.peers.get(peer).ok_or_else(|| Status::unavailable("the cluster is not connected"))?;
    let mut request = Request::new(GetNamespaceRequest { attributes: Some(Attributes::Id(id.to_string())) });
    request.metadata_mut().insert(VERSION_HEADER, version.0.into());
    request.set_timeout(2 * MAX_WAIT);
    let response = peer.admin().get_namespace(request).await.map(Response::into_inner)?;
    Ok(VersionMap::from_wire(response.failover_version, &response.meridian.unwrap_or_default().version_map))
}

/// Delays a response until the namespace has the version that the request names, or until a timeout.
pub(crate) async fn wait(namespaces: &Namespaces, id: NamespaceId, metadata: &MetadataMap) {
    let requested = metadata.get(VERSION_HEADER).and_then(|version| version.to_str().ok()?.parse::<i64>().ok());
    let Some(requested) = requested else { return };
    let reached = async {
        while let Some(known) = namespaces.get_by_id(id).filter(|known| known.placement.highest().version.0 < requested)
        {
            namespaces.changed(&known).await;
        }
    };
    let _late = tokio::time::timeout(MAX_WAIT, reached).await;
}

/// The maximum delay of a response.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Poll interval for a cluster that responds immediately.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long to wait after a cluster did not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
