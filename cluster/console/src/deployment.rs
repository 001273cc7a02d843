//! The state of the deployment as this cluster sees it, which several pages show.

use bytes::Bytes;
use cli::time::format_duration;
use proto::{
    meridian::{
        doctor::v1::{DiagnoseRequest, Finding, Severity, doctor_service_client::DoctorServiceClient},
        quorum::v1::{GetQuorumRequest, GetQuorumResponse, Governed, quorum_service_client::QuorumServiceClient},
        status::v1::{
            GetReplicationStatusRequest, GetReplicationStatusResponse, PeerStatus,
            status_service_client::StatusServiceClient,
        },
    },
    temporal::api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, GetClusterInfoRequest, ListNamespacesRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::time::duration;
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
}

/// A namespace and its clusters.
pub(super) struct Placement {
    pub(super) name: String,
    pub(super) active: String,
    pub(super) standbys: Vec<String>,
}

impl Deployment {
    pub(super) async fn fetch(channel: &UserChannel) -> Result<Self, Status> {
        let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await?;
        let status =
            StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await?;
        let diagnosis = DoctorServiceClient::new(channel.clone())
            .diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })
            .await?;
        let (own, status, findings) =
            (info.into_inner().cluster_name, status.into_inner(), diagnosis.into_inner().findings);
        Ok(Self { own, status, findings, quorum: quorum(channel).await })
    }

    pub(super) fn peer(&self, cluster: &str) -> Option<&PeerStatus> {
        self.status.peers.iter().find(|peer| peer.cluster_name == cluster)
    }

    /// The state of replication to a cluster.
    pub(super) fn link(&self, cluster: &str) -> (Level, String) {
        let is_disabled = self.status.clusters.iter().any(|it| it.cluster_name == cluster && !it.is_connection_enabled);
        match self.peer(cluster) {
            _ if cluster == self.own => (Level::Good, "this cluster".into()),
            _ if is_disabled => (Level::Warning, "disconnected".into()),
            None => (Level::Warning, "status unknown".into()),
            Some(peer) if !peer.connected => (Level::Critical, "unreachable".into()),
            Some(peer) if 0 < peer.seeding_namespaces || peer.has_gap => (Level::Warning, "resyncing".into()),
            Some(peer) if peer.lag_events == 0 => (Level::Good, "up to date".into()),
            Some(peer) => {
                let lag = duration(peer.lag.as_ref());
                (if lag.as_secs() < 10 { Level::Good } else { Level::Warning }, format!("lag {}", format_duration(lag)))
            }
        }
    }

    /// How long a cluster has been silent, if it is unreachable.
    pub(super) fn silence(&self, cluster: &str) -> Option<String> {
        let heard = self.peer(cluster).filter(|peer| !peer.connected)?.last_heard;
        Some(heard.map_or_else(
            || format!("not heard since {} started", self.own),
            |ago| format!("last heard {} ago", format_duration(duration(Some(&ago)))),
        ))
    }

    /// Why a namespace's callers are not served.
    pub(super) fn outage(&self, namespace: &String) -> Option<&Finding> {
        self.findings.iter().find(|it| it.severity() == Severity::Critical && it.namespaces.contains(namespace))
    }
}

impl Placement {
    pub(super) fn of(namespace: &DescribeNamespaceResponse) -> Self {
        let replication = namespace.replication_config.clone().unwrap_or_default();
        let (active, clusters) =
            (replication.active_cluster_name, replication.clusters.into_iter().map(|it| it.cluster_name));
        let standbys = clusters.filter(|name| *name != active && namespace.is_global_namespace).collect();
        Self {
            name: namespace.namespace_info.as_ref().map(|info| info.name.clone()).unwrap_or_default(),
            active,
            standbys,
        }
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
