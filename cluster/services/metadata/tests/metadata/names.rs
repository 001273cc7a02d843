//! Name collisions between two namespaces: rejected where they would arise, and reported where they have.

use std::time::Duration;

use metadata::Join;
use proto::temporal::{
    api::workflowservice::v1::UpdateNamespaceRequest, server::api::adminservice::v1::DescribeClusterRequest,
};
use replicator_types::{namespace::Collision, version::ClusterName};
use tonic::{Code, Status};

use crate::world::{Node, pair, registration};

#[tokio::test]
async fn a_namespace_is_not_given_to_a_cluster_that_has_another_one_of_its_name() {
    let (a, b) = pair().await;
    for name in ["default", "new"] {
        b.register(name, &[]).await.unwrap();
    }
    a.register("default", &[]).await.unwrap();
    let refused = a.register("new", &["a", "b"]).await;
    check(refused, &[&id(&b, "new"), "cluster b", "use another name"]);
    assert!(a.metadata.namespaces().get("new").is_none());

    let mut promote =
        UpdateNamespaceRequest { namespace: "default".into(), promote_namespace: true, ..Default::default() };
    let both = registration("default", &["a", "b"]).clusters;
    promote.replication_config.get_or_insert_default().clusters = both;
    let refused = a.calls.update(promote.clone()).await.map(drop);
    check(refused, &["\"default\"", &id(&a, "default"), "cluster b", &id(&b, "default"), "remove b from its clusters"]);
    promote.replication_config = None;
    a.calls.update(promote).await.expect("it is for this cluster alone");
    check(a.set_clusters("default", &["a", "b"]).await.map(drop), &[&id(&a, "default"), &id(&b, "default")]);
    let kept = a.metadata.namespaces().get("default").unwrap();
    assert_eq!(kept.clusters, ["a".into()], "nothing was changed");

    // Follow the advice of the error.
    a.register("shared", &["a", "b"]).await.unwrap();
    b.wait("shared", |_| true).await;
    assert!(a.metadata.collisions().is_empty() && b.metadata.collisions().is_empty());
}

#[tokio::test]
async fn an_unreachable_cluster_blocks_no_call_and_the_collision_is_reported_on_its_return() {
    let (a, b) = pair().await;
    b.register("default", &[]).await.unwrap();
    let (store, address) = (b.store.clone(), b.address);
    b.stopped().await;
    wait_unreachable(&a, "b").await;
    a.register("default", &["a", "b"]).await.unwrap();
    assert!(a.metadata.collisions().is_empty(), "nobody can know");

    let b = Node::start_on("b", 2, store, address).await;
    for node in [&a, &b] {
        let found = until(node, |found| !found.is_empty()).await.remove(0);
        let (from, to): (ClusterName, ClusterName) = ("a".into(), "b".into());
        assert_eq!((&found.from, &found.to, found.name.as_str()), (&from, &to, "default"));
        assert_eq!((found.id.unwrap().to_string(), found.other.to_string()), (id(&a, "default"), id(&b, "default")));
    }
    check(a.fail_over("default", "b").await.map(drop), &[&id(&a, "default"), &id(&b, "default")]);
    let namespace = a.metadata.namespaces().get("default").unwrap();
    assert_eq!(a.metadata.check_name(&namespace, &"b".into()).await.unwrap_err().code(), Code::FailedPrecondition);

    // Resolve the collision.
    a.set_clusters("default", &["a"]).await.unwrap();
    for node in [&a, &b] {
        until(node, <[_]>::is_empty).await;
    }
}

#[tokio::test]
async fn a_namespace_can_fail_back_from_a_cluster_where_its_name_collides() {
    let (a, b) = pair().await;
    b.register("default", &[]).await.unwrap();
    let (store, address) = (b.store.clone(), b.address);
    b.stopped().await;
    wait_unreachable(&a, "b").await;
    a.register("default", &["b", "a"]).await.unwrap();
    let b = Node::start_on("b", 2, store, address).await;
    let found = until(&a, |found| !found.is_empty()).await.remove(0).to_string();
    assert!(found.contains("make a the active cluster"), "{found}");
    a.fail_over("default", "a").await.unwrap();
    a.set_clusters("default", &["a"]).await.unwrap();
    until(&b, <[_]>::is_empty).await;
}

#[tokio::test]
async fn a_cluster_is_not_connected_while_a_name_stands_for_two_namespaces() {
    let (a, b) = pair().await;
    let mut join = Join { address: a.address.to_string(), ..Default::default() };
    b.metadata.join(join.clone()).await.unwrap();
    a.register("default", &["a", "b"]).await.unwrap();
    b.register("default", &[]).await.unwrap();
    join.connection = true;
    check(b.metadata.join(join.clone()).await, &[&id(&a, "default"), &id(&b, "default"), "remove b from its clusters"]);
    assert!(b.metadata.clusters().view().peers.is_empty());
    a.set_clusters("default", &["a"]).await.unwrap();
    b.metadata.join(join).await.unwrap();
}

/// Waits until a cluster is unreachable from another one: open connections outlive its listener for a moment.
async fn wait_unreachable(by: &Node, name: &str) {
    let peer = by.metadata.clusters().view().peers[&ClusterName::from(name)].clone();
    while peer.admin().describe_cluster(DescribeClusterRequest::default()).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Waits until the collisions that a cluster has found satisfy the predicate, and returns them.
async fn until(node: &Node, predicate: impl Fn(&[Collision]) -> bool) -> Vec<Collision> {
    loop {
        let found = node.metadata.collisions();
        if predicate(&found) {
            return found;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

fn id(node: &Node, name: &str) -> String {
    node.metadata.namespaces().get(name).unwrap().id.to_string()
}

#[track_caller]
fn check(refused: Result<(), Status>, parts: &[&str]) {
    let refusal = refused.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
    for part in parts {
        assert!(refusal.message().contains(part), "{part} is not in: {}", refusal.message());
    }
}
