//! Waits until the connected peers have a change of a namespace.
//!
//! A caller's next call may reach any cluster. If that cluster lacked a new namespace or search attribute, it would refuse the call with
//! an error that no SDK retries.

use std::time::Duration;

use futures_util::future::join_all;
use proto::temporal::server::api::adminservice::v1::DescribeClusterRequest;
use replicator_types::namespace::Namespace;
use tokio::time::{sleep, timeout};

use crate::{clusters::Clusters, documents::PROPAGATION_TIMEOUT, peer::Peer, ports::Ports};

/// Returns once the namespace's other clusters have applied all that this one has published, or after a short time. A peer that is away
/// gets the change when it returns. Temporal reads the queue only once a second, and is not waited for.
pub(crate) async fn await_peers(ports: &Ports, clusters: &Clusters, namespace: &Namespace) {
    let view = clusters.view();
    let peers =
        Vec::from_iter(view.peers.values().filter(|peer| peer.temporal.is_none() && namespace.is_on(&peer.name)));
    if peers.is_empty() {
        return;
    }
    let received = async {
        let Ok(last) = ports.store.last_published().await else { return };
        join_all(peers.into_iter().map(async |peer| {
            tokio::select! {
                biased;
                () = until_applied(ports, peer, last) => {}
                () = until_unreachable(peer) => {}
            }
        }))
        .await;
    };
    _ = timeout(PROPAGATION_TIMEOUT, received).await;
}

/// A peer acknowledges messages with its next request, which any host of this cluster may get and store.
async fn until_applied(ports: &Ports, peer: &Peer, message: i64) {
    let mut pause = Duration::from_millis(2);
    while ports
        .store
        .published_acks()
        .await
        .is_ok_and(|acks| acks.get(peer.name.as_str()).is_none_or(|it| *it < message))
    {
        sleep(pause).await;
        pause = MAX_PAUSE.min(2 * pause);
    }
}

async fn until_unreachable(peer: &Peer) {
    if peer.admin().describe_cluster(DescribeClusterRequest::default()).await.is_ok() {
        std::future::pending::<()>().await;
    }
}

const MAX_PAUSE: Duration = Duration::from_millis(20);
