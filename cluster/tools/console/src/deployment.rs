//! The state of the deployment as this cluster sees it, which several pages show.

use std::collections::BTreeMap;

use bytes::Bytes;
use failover_client::parse_placement;
use proto::{
    meridian::{
        doctor::v1::{
            Availability, ClusterHealth, ClusterState, DiagnoseRequest, Finding, NamespaceHealth,
            doctor_service_client::DoctorServiceClient,
        },
        quorum::v1::{GetQuorumRequest, GetQuorumResponse, Governed, quorum_service_client::QuorumServiceClient},
        shares::v1 as shares,
        status::v1::{
            GetReplicationStatusRequest, GetReplicationStatusResponse, PeerStatus,
            status_service_client::StatusServiceClient,
        },
    },
    temporal::api::enums::v1::NamespaceState,
    temporal::api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, GetClusterInfoRequest, ListNamespacesRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::{namespace::Namespace, placement::IdSet, time::duration};
use reports::time::format_duration;
use tonic::{Response, Status};

use super::{channel::UserChannel, view::Level};

pub(super) struct Deployment {
    /// The cluster that serves the page.
    pub(super) own: String,
    pub(super) status: GetReplicationStatusResponse,
    /// Empty if there is no quorum.
    pub(super) quorum: GetQuorumResponse,
    /// What is wrong now, the most severe first.
    pub(super) findings: Vec<Finding>,
    pub(super) headline: String,
    /// By name, the namespaces that are split or have a canary in progress.
    pub(super) placements: BTreeMap<String, shares::Placement>,
    clusters: Vec<ClusterHealth>,
    namespaces: BTreeMap<String, NamespaceHealth>,
}

/// A namespace and its clusters.
#[derive(Default)]
pub(super) struct Placement {
    pub(super) name: String,
    pub(super) active: String,
    pub(super) standbys: Vec<String>,
    /// Of a split namespace, whose `active` is only its home.
    pub(super) shares: Option<String>,
    pub(super) data: BTreeMap<String, String>,
    pub(super) is_soft_deleted: bool,
}

impl Deployment {
    pub(super) async fn fetch(channel: &UserChannel) -> Result<Self, Status> {
        let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await?;
        let status =
            StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await?;
        let diagnosis = DoctorServiceClient::new(channel.clone())
            .diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })
            .await?;
        let diagnosis = diagnosis.into_inner();
        Ok(Self {
            own: info.into_inner().cluster_name,
            status: status.into_inner(),
            quorum: quorum(channel).await,
            findings: diagnosis.findings,
            headline: diagnosis.headline,
            placements: diagnosis.placements,
            clusters: diagnosis.clusters,
            namespaces: diagnosis.namespaces.into_iter().map(|it| (it.name.clone(), it)).collect(),
        })
    }

    pub(super) fn cluster(&self, name: &str) -> Option<&ClusterHealth> {
        self.clusters.iter().find(|it| it.name == name)
    }

    pub(super) fn peer(&self, cluster: &str) -> Option<&PeerStatus> {
        self.status.peers.iter().find(|peer| peer.cluster_name == cluster)
    }

    /// The clusters in which workflow IDs of a namespace are active.
    pub(super) fn active_clusters(&self, namespace: &Placement) -> Vec<String> {
        match self.placements.get(&namespace.name).and_then(|it| parse_placement(it).ok()) {
            Some(placement) => placement.clusters_of(&IdSet::ALL).iter().map(ToString::to_string).collect(),
            None => vec![namespace.active.clone()],
        }
    }

    /// The colour and the percentage of each share of a namespace. Empty if it is split by prefixes, whose sizes are unknown.
    pub(super) fn share_bar(&self, namespace: &str) -> Vec<(usize, usize)> {
        let Some(placement) = self.placements.get(namespace).and_then(|it| parse_placement(it).ok()) else {
            return Vec::new();
        };
        let mut percentages = BTreeMap::new();
        for (prefix, buckets, owner) in placement.ranges() {
            if !prefix.is_empty() {
                return Vec::new();
            }
            *percentages.entry(owner.cluster.as_str()).or_insert(0) += buckets.len();
        }
        percentages.into_iter().map(|(cluster, percent)| (self.colour(cluster), percent)).collect()
    }

    /// The number of a cluster's colour, which is the same in every console.
    pub(super) fn colour(&self, cluster: &str) -> usize {
        self.status.clusters.iter().filter(|it| it.cluster_name.as_str() < cluster).count() % COLOURS
    }

    /// The state of the link to a cluster.
    pub(super) fn link(&self, cluster: &str) -> (Level, String) {
        let is_disabled = self.status.clusters.iter().any(|it| it.cluster_name == cluster && !it.is_connection_enabled);
        match self.peer(cluster) {
            _ if cluster == self.own => (Level::Good, "this cluster".into()),
            _ if is_disabled => (Level::Warning, "disconnected".into()),
            None => (Level::Warning, "status unknown".into()),
            Some(peer) if !peer.connected => {
                match self.cluster(cluster).map(ClusterHealth::state).unwrap_or_default() {
                    ClusterState::Unspecified => (Level::Critical, "unreachable".into()),
                    _ => (Level::Warning, "not replicating".into()),
                }
            }
            Some(peer) if 0 < peer.seeding_namespaces || peer.has_gap => (Level::Warning, "resyncing".into()),
            Some(_) => (Level::Good, "connected".into()),
        }
    }

    /// How long a cluster has been silent, if it is unreachable.
    pub(super) fn silence(&self, cluster: &str) -> Option<String> {
        let heard = self.cluster(cluster).filter(|it| it.state() == ClusterState::Unspecified)?.last_answer;
        Some(heard.map_or_else(
            || format!("not heard since {} started", self.own),
            |ago| format!("last heard {} ago", format_duration(duration(Some(&ago)))),
        ))
    }

    /// Whether a namespace is served, as a word, and why not.
    pub(super) fn availability(&self, namespace: &str) -> (Level, &'static str, String) {
        match self.namespaces.get(namespace).map(|it| (it.availability(), it.reason.clone())).unwrap_or_default() {
            (Availability::Served, reason) => (Level::Good, "served", reason),
            (Availability::Unspecified, reason) => (Level::Warning, "unknown", reason),
            (Availability::NotServed, reason) => (Level::Critical, "down", reason),
        }
    }
}

impl Placement {
    pub(super) fn of(namespace: &DescribeNamespaceResponse) -> Self {
        let replication = namespace.replication_config.clone().unwrap_or_default();
        let (active, clusters) =
            (replication.active_cluster_name, replication.clusters.into_iter().map(|it| it.cluster_name));
        let standbys = clusters.filter(|name| *name != active && namespace.is_global_namespace).collect();
        let info = namespace.namespace_info.as_ref();
        Self {
            name: info.map(|info| info.name.clone()).unwrap_or_default(),
            active,
            standbys,
            shares: info.and_then(|info| info.data.get(Namespace::SHARES_KEY).cloned()),
            data: info.map(|info| info.data.clone()).unwrap_or_default(),
            is_soft_deleted: info.is_some_and(|info| info.state() == NamespaceState::SoftDeleted),
        }
    }

    /// All clusters of the namespace.
    pub(super) fn members(&self) -> impl Iterator<Item = &String> {
        [&self.active].into_iter().chain(&self.standbys)
    }

    /// All namespaces, by name.
    pub(super) async fn list(channel: &UserChannel) -> Result<Vec<Self>, Status> {
        let (mut all, mut token) = (Vec::new(), Bytes::new());
        loop {
            let request = ListNamespacesRequest { page_size: 1_000, next_page_token: token, ..Default::default() };
            let page = WorkflowServiceClient::new(channel.clone()).list_namespaces(request).await?.into_inner();
            all.extend(page.namespaces.iter().map(Self::of));
            token = page.next_page_token;
            if token.is_empty() {
                all.sort_by(|one, other| one.name.cmp(&other.name));
                return Ok(all);
            }
        }
    }
}

/// The name of the cluster that serves the page, if the user may know it.
pub(super) async fn cluster_name(channel: &UserChannel) -> Option<String> {
    let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await;
    Some(info.ok()?.into_inner().cluster_name)
}

pub(super) async fn describe(channel: &UserChannel, namespace: &str) -> Result<DescribeNamespaceResponse, Status> {
    let request = DescribeNamespaceRequest { namespace: namespace.to_owned(), ..Default::default() };
    Ok(WorkflowServiceClient::new(channel.clone()).describe_namespace(request).await?.into_inner())
}

pub(super) async fn quorum(channel: &UserChannel) -> GetQuorumResponse {
    QuorumServiceClient::new(channel.clone())
        .get_quorum(GetQuorumRequest {})
        .await
        .map(Response::into_inner)
        .unwrap_or_default()
}

/// What the quorum has decided about a namespace.
pub(super) fn governed<'a>(quorum: &'a GetQuorumResponse, namespace: &str) -> Option<&'a Governed> {
    quorum.decisions.as_ref()?.namespaces.iter().find(|it| it.name == namespace)
}

/// The number of colours that the style sheet has for clusters.
const COLOURS: usize = 5;
