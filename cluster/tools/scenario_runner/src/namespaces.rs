//! Follows where each namespace is active.

use std::collections::{BTreeMap, BTreeSet};

use proto::{
    meridian::shares::v1::{GetPlacementRequest, share_service_client::ShareServiceClient},
    temporal::api::workflowservice::v1::{DescribeNamespaceResponse, ListNamespacesRequest, ListNamespacesResponse},
};
use replicator_types::{namespace::Namespace, placement::Placement, version::FailoverVersion};
use scenario::Deployment;
use tokio::sync::watch;
use tonic::{Request, Status};

use crate::{
    client::{CALL_TIMEOUT, Client},
    gateway::Gateway,
};

/// What each cluster has last said. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Namespaces(watch::Sender<Views>);

/// By cluster, and then by namespace.
type Views = BTreeMap<String, BTreeMap<String, View>>;

/// What one cluster says of a namespace.
#[derive(Clone, PartialEq)]
struct View {
    placement: Placement,
    clusters: Vec<String>,
}

impl Namespaces {
    /// Asks a cluster again.
    pub(crate) async fn refresh(&self, gateway: &Gateway, cluster: &str) -> Result<(), Status> {
        let (mut view, mut request) =
            (BTreeMap::new(), ListNamespacesRequest { page_size: 1_000, ..Default::default() });
        loop {
            let page: ListNamespacesResponse = Client::observer(gateway, cluster).call(&request).await?;
            for DescribeNamespaceResponse { namespace_info, replication_config, failover_version, .. } in
                page.namespaces
            {
                let Some((info, replication)) = namespace_info.zip(replication_config) else { continue };
                // The list shows only home.
                let is_whole =
                    !info.data.contains_key(Namespace::SHARES_KEY) && self.placement(&info.name).as_uniform().is_some();
                let clusters = replication.clusters.into_iter().map(|it| it.cluster_name).collect();
                let placement = match is_whole {
                    true => Placement::whole(replication.active_cluster_name.into(), FailoverVersion(failover_version)),
                    false => read_placement(gateway, cluster, &info.name).await?,
                };
                view.insert(info.name, View { placement, clusters });
            }
            request.next_page_token = page.next_page_token;
            if request.next_page_token.is_empty() {
                self.0.send_if_modified(|views| views.insert(cluster.into(), view.clone()) != Some(view));
                return Ok(());
            }
        }
    }

    /// For each workflow ID, the claim with the highest failover version.
    pub(crate) fn placement(&self, namespace: &str) -> Placement {
        let unknown = Placement::whole("".into(), FailoverVersion::EMPTY);
        self.0
            .borrow()
            .values()
            .filter_map(|view| view.get(namespace))
            .fold(unknown, |all, it| all.merge(&it.placement))
    }

    /// The clusters of a namespace. The active cluster has the first word, because one that has left may not know it.
    pub(crate) fn clusters(&self, namespace: &str) -> Vec<String> {
        let (active, views) = (self.placement(namespace).home().cluster.clone(), self.0.borrow());
        let mut views = views.get(active.as_str()).into_iter().chain(views.values());
        views.find_map(|view| view.get(namespace)).map(|it| it.clusters.clone()).unwrap_or_default()
    }

    /// The clusters of a deployment that have none of its namespaces: the spare and the retired ones.
    pub(crate) fn outsiders(&self, deployment: &Deployment) -> BTreeSet<String> {
        let inside = BTreeSet::from_iter(deployment.namespace_names().flat_map(|it| self.clusters(it)));
        deployment.cluster_names().filter(|it| !inside.contains(*it)).map(String::from).collect()
    }

    pub(crate) fn is_unanimous(&self, namespace: &str) -> bool {
        let (placement, clusters, views) = (self.placement(namespace), self.clusters(namespace), self.0.borrow());
        clusters
            .iter()
            .all(|it| views.get(it).and_then(|view| view.get(namespace)).is_some_and(|it| it.placement == placement))
    }

    pub(crate) async fn wait_for(&self, namespace: &str, is_awaited: impl Fn(&Placement) -> bool) -> Placement {
        let mut changes = self.0.subscribe();
        loop {
            match self.placement(namespace) {
                placement if is_awaited(&placement) => return placement,
                _ => _ = changes.changed().await,
            }
        }
    }
}

/// The clusters that have a share, in the order of their names.
pub(crate) fn active_clusters(placement: &Placement) -> Vec<String> {
    BTreeSet::from_iter(placement.values().map(|it| it.cluster.to_string())).into_iter().collect()
}

async fn read_placement(gateway: &Gateway, cluster: &str, namespace: &str) -> Result<Placement, Status> {
    let mut request = Request::new(GetPlacementRequest { namespace: namespace.into() });
    request.set_timeout(CALL_TIMEOUT);
    let entries =
        ShareServiceClient::new(gateway.balancer.channel(cluster)).get_placement(request).await?.into_inner().entries;
    let placement = entries.first().and_then(|first| Placement::from_wire(&first.cluster, first.version, &entries));
    placement.ok_or_else(|| Status::internal(format!("{cluster} has sent a malformed placement")))
}
