//! A cluster whose store was restored from a backup fetches the namespaces of its peers, and does not wait for peers
//! that are permanently gone.

use std::{sync::Arc, time::Duration};

use metadata::Join;
use replicator_types::{namespace::Namespace, version::FailoverVersion};

use crate::world::{Node, memory::MemoryStore, pair};

/// `b` has no updates, so it holds long polls open.
#[tokio::test]
async fn a_peer_without_updates_does_not_delay_recovery() {
    let (a, b) = shared().await;
    a.store.restore();
    let a = a.restart().await;
    a.wait("alpha", has_resumed).await;
    b.wait("alpha", |namespace| MIN_RESUMED_VERSION <= namespace.home().version).await;
}

/// The backup is older than the namespace, which `b` replicated long ago.
#[tokio::test]
async fn namespaces_replicated_after_the_backup_are_sent_again() {
    let (a, b) = shared().await;
    a.metadata.stop();
    let address = a.address;
    a.stopped().await;
    let backup: Arc<MemoryStore> = Arc::default();
    backup.restore();
    let a = Node::start_on("a", 1, backup, address).await;
    a.upsert(b.address).await.unwrap();
    a.wait("alpha", has_resumed).await;
}

#[tokio::test]
async fn a_cluster_resumes_when_its_only_peer_is_removed() {
    let (a, b) = shared().await;
    b.stopped().await;
    a.store.restore();
    let a = a.restart().await;
    assert_eq!(a.awaiting_recovery(), [("alpha".into(), vec!["b".into()])]);
    a.set_clusters("alpha", &["a"]).await.unwrap();
    let alpha = a.wait("alpha", has_resumed).await;
    assert!(MIN_RESUMED_VERSION <= alpha.home().version && alpha.clusters.len() == 1, "{alpha:?}");
    let a = a.restart().await;
    assert!(a.awaiting_recovery().is_empty());
    assert_eq!(a.metadata.namespaces().get("alpha").unwrap(), alpha);
}

/// The backup is from before the namespace was shared with `b`, which may be active now.
#[tokio::test]
async fn a_namespace_that_the_backup_has_alone_waits_for_every_peer() {
    let (a, b) = pair().await;
    a.register("alpha", &["a"]).await.unwrap();
    let address = b.address.to_string();
    b.stopped().await;
    a.store.restore();
    let a = a.restart().await;
    assert_eq!(a.awaiting_recovery(), [("alpha".into(), vec!["b".into()])]);
    a.metadata.join(Join { address, ..Join::default() }).await.unwrap();
    a.wait("alpha", has_resumed).await;
}

/// The namespace was active in the cluster that is gone.
#[tokio::test]
async fn a_standby_takes_over_and_resumes_alone() {
    let (a, b) = shared().await;
    a.fail_over("alpha", "b").await.unwrap();
    b.wait("alpha", |namespace| namespace.home().version.0 == 2).await;
    b.stopped().await;
    a.store.restore();
    let a = a.restart().await;
    a.fail_over("alpha", "a").await.unwrap();
    a.set_clusters("alpha", &["a"]).await.unwrap();
    let alpha = a.wait("alpha", has_resumed).await;
    assert!(alpha.home().cluster.as_str() == "a" && FailoverVersion(10_011) <= alpha.home().version, "{alpha:?}");
}

#[tokio::test]
async fn a_cluster_resumes_when_its_only_peer_is_disconnected() {
    let (a, b) = shared().await;
    let address = b.address.to_string();
    b.stopped().await;
    a.store.restore();
    let a = a.restart().await;
    a.metadata.join(Join { address, ..Join::default() }).await.unwrap();
    let alpha = a.wait("alpha", has_resumed).await;
    assert_eq!(alpha.clusters.len(), 2);
}

/// Two clusters that share `alpha`, with its replication acknowledged.
async fn shared() -> (Node, Node) {
    let (a, b) = pair().await;
    b.register("alpha", &["a", "b"]).await.unwrap();
    a.wait("alpha", |_| true).await;
    while !b.store.acks().contains_key("a") {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    (a, b)
}

fn has_resumed(namespace: &Namespace) -> bool {
    namespace.resumed_in.is_some()
}

impl Node {
    /// The namespaces that await recovery, each with the clusters that have yet to respond.
    fn awaiting_recovery(&self) -> Vec<(String, Vec<String>)> {
        let names = self.metadata.awaiting_recovery().into_iter();
        names.map(|(name, others)| (name, others.iter().map(ToString::to_string).collect())).collect()
    }
}

/// The version of `alpha` after a thousand rounds.
const MIN_RESUMED_VERSION: FailoverVersion = FailoverVersion(10_001);
