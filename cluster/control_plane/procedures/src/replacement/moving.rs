//! `meridian cluster move`: makes another cluster take the place of one in its namespaces.

use std::fmt;

use os::Failed;

use crate::replacement::{operator::Address, survey::Survey};

/// Hands over every namespace that is active in `from`, in the order of an evacuation, and returns the results. `hand_over`
/// takes the address of `from` and a namespace.
pub async fn move_namespaces<R: fmt::Display>(
    address: &Address,
    [from, to]: [&str; 2],
    hand_over: impl AsyncFn(&str, &str) -> Result<R, Failed>,
) -> Result<Vec<R>, Failed> {
    let here = Survey::take(address).await?;
    if here.address_of(to).map(|_| from == to)? {
        return Err(Failed(format!("--to is {from}, which the namespaces are to leave")));
    }
    // Only that cluster is sure to know all of its namespaces.
    let source = here.of(from).await?;
    source.require_meridian("switch")?;
    source.namespaces.iter().try_for_each(|namespace| namespace.require_unsplit(from))?;
    let mut active: Vec<_> = source.namespaces.iter().filter(|namespace| namespace.active == *from).collect();
    if let Some(absent) = active.iter().find(|namespace| !namespace.is_on(to)) {
        let name = &absent.name;
        return Err(Failed(format!("namespace {name} is not replicated to {to}: run `meridian cluster add` first")));
    }
    let order = source.evacuation_order().await?;
    active.sort_by_cached_key(|namespace| order.iter().position(|name| *name == namespace.name).unwrap_or(usize::MAX));
    let mut failovers = Vec::new();
    for (namespace, number) in active.iter().zip(1..) {
        let result = hand_over(&source.address.address, &namespace.name).await?;
        here.address.note(&format!("{number} of {}: {result}", active.len()));
        failovers.push(result);
    }
    // Otherwise the quorum would prefer the old cluster at the next failover, or fail back to it.
    for (namespace, policy) in source.policies() {
        let place = |cluster: &str| policy.order.iter().position(|name| name == cluster);
        if let Some((old, new)) = place(from).zip(place(to)).filter(|(old, new)| old < new) {
            let mut order = policy.order.clone();
            order.swap(old, new);
            source.set_order(namespace, policy, order, &format!("cluster {to} replaces {from}")).await?;
        }
    }
    Ok(failovers)
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use channel::Transport;
    use futures_util::future::LocalBoxFuture;
    use http_body_util::Full;
    use prost::Message;
    use proto::{
        meridian::{
            evacuation::v1::{Evacuation, Move},
            status::v1::GetReplicationStatusResponse,
        },
        temporal::api::{
            namespace::v1::NamespaceInfo,
            operatorservice::v1::ClusterMetadata,
            replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
            workflowservice::v1::{DescribeNamespaceResponse, GetClusterInfoResponse, ListNamespacesResponse},
        },
    };
    use tonic::{Status, body::Body};

    use super::*;
    use crate::replacement::Operator;

    #[tokio::test]
    async fn namespaces_move_in_the_order_of_an_evacuation() {
        let address = Address { address: "a:7233".into(), operator: Rc::new(ClusterA) };
        let moved = move_namespaces(&address, ["a", "b"], async |_, namespace| Ok(namespace.to_owned())).await;
        assert_eq!(moved.unwrap(), PLANNED);
    }

    /// The first two are a group.
    const PLANNED: [&str; 3] = ["zbank", "abilling", "default"];

    /// Reaches a cluster `a`, whose namespaces are also in `b`.
    struct ClusterA;

    impl Operator for ClusterA {
        fn connect<'a>(&'a self, _: &'a str) -> LocalBoxFuture<'a, Result<Transport, Failed>> {
            let serve =
                |request: http::Request<Body>| std::future::ready(Ok::<_, Status>(answer(request.uri().path())));
            Box::pin(async move { Ok(Transport::new(tower::service_fn(serve))) })
        }

        fn failed(&self, _: &str, doing: &str, status: &Status) -> Failed {
            Failed(format!("cannot {doing}: {status}"))
        }

        fn note(&self, _: &str) {}

        fn confirm(&self, _: &str) -> bool {
            false
        }
    }

    fn answer(path: &str) -> http::Response<Body> {
        match path.rsplit('/').next().unwrap() {
            "GetClusterInfo" => response(&GetClusterInfoResponse { cluster_name: "a".into(), ..Default::default() }),
            "GetReplicationStatus" => {
                let clusters =
                    ["a", "b"].map(|name| ClusterMetadata { cluster_name: name.into(), ..Default::default() });
                response(&GetReplicationStatusResponse { clusters: clusters.into(), ..Default::default() })
            }
            "ListNamespaces" => {
                let namespaces = ["abilling", "default", "zbank"].map(namespace).into();
                response(&ListNamespacesResponse { namespaces, ..Default::default() })
            }
            "PlanEvacuation" => {
                let moves = PLANNED.map(|name| Move { namespace: name.into(), ..Default::default() }).into();
                response(&Evacuation { moves, ..Default::default() })
            }
            _ => response(&()),
        }
    }

    fn namespace(name: &str) -> DescribeNamespaceResponse {
        let clusters =
            ["a", "b"].map(|name| ClusterReplicationConfig { cluster_name: name.into(), ..Default::default() });
        DescribeNamespaceResponse {
            namespace_info: Some(NamespaceInfo { name: name.into(), ..Default::default() }),
            is_global_namespace: true,
            replication_config: Some(NamespaceReplicationConfig {
                active_cluster_name: "a".into(),
                clusters: clusters.into(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn response(message: &impl Message) -> http::Response<Body> {
        let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
        let frame = [&[0][..], &length, &message.encode_to_vec()].concat();
        Status::ok("").into_http::<()>().map(|()| Body::new(Full::<prost::bytes::Bytes>::from(frame)))
    }
}
