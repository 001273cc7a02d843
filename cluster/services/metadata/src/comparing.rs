//! Comparisons of documents with all peers.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::Status;

use crate::{clusters::Clusters, peer::Peer};

/// Compares documents with all Meridian peers concurrently, for at most `max_wait`. `subject` names the documents in the log.
pub(crate) async fn compare_with_peers<F: Future<Output = Result<(), Status>>>(
    clusters: &Clusters,
    subject: &str,
    max_wait: Duration,
    compare: impl Fn(Peer) -> F,
) {
    let mut comparisons = Vec::new();
    for peer in clusters.view().peers.values().filter(|peer| peer.temporal.is_none()) {
        let (cluster, comparison) = (peer.name.clone(), compare(peer.clone()));
        comparisons.push(async move {
            if let Err(status) = comparison.await {
                tracing::debug!(%cluster, %status, "cannot compare {subject}");
            }
        });
    }
    // A slow peer gets the change with the next comparison.
    let _ = timeout(max_wait, join_all(comparisons)).await;
}
