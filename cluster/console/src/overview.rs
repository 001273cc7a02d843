//! The overview of namespaces and clusters: where each namespace is active, and the replication lag of each cluster.

use std::collections::BTreeMap;

use askama::Template;
use cli::{
    policy,
    time::{format_duration, format_timestamp},
};
use proto::{
    meridian::{
        quorum::v1::{
            GetQuorumRequest, GetQuorumResponse, Governed, Mode, Policy, quorum_service_client::QuorumServiceClient,
        },
        status::v1::{GetReplicationStatusRequest, PeerStatus, status_service_client::StatusServiceClient},
    },
    temporal::api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, GetClusterInfoRequest, ListNamespacesRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::time::{Timestamp, duration};
use tonic::Status;

use super::{
    PageRequest,
    channel::UserChannel,
    view::{View, render},
};

/// A cluster and a short description of its state.
struct Cluster {
    name: String,
    /// Whether the cluster is healthy.
    is_well: bool,
    state: String,
}

struct Row {
    name: String,
    /// The role of each cluster for this namespace, in column order.
    places: Vec<Place>,
    policy: &'static str,
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Active,
    Standby,
    None,
}

#[derive(Template)]
#[template(path = "world.html")]
struct Overview {
    clusters: Vec<Cluster>,
    rows: Vec<Row>,
    quorum: Option<Quorum>,
    /// The number of matching namespaces, and the numbers of the previous and next pages.
    count: usize,
    before: Option<usize>,
    after: Option<usize>,
    filter: String,
}

struct Quorum {
    sentence: String,
    is_well: bool,
    findings: Vec<String>,
}

#[derive(Template)]
#[template(path = "filter.html")]
struct Filter<'a> {
    filter: &'a str,
}

/// The overview page.
pub(super) async fn show(channel: UserChannel, page_request: &PageRequest) -> Result<View, Status> {
    let filter = page_request.field("filter").to_owned();
    let page = page_request.field("page").parse::<usize>().unwrap_or(1).max(1);
    let names = clusters(&channel).await?;
    let mut all = namespaces(&channel).await?;
    all.retain(|namespace| name_of(namespace).contains(&filter));
    all.sort_by(|left, right| name_of(left).cmp(name_of(right)));
    let decided = quorum(&channel).await;
    let policies: BTreeMap<&str, &'static str> = decided
        .iter()
        .flat_map(|response| response.decisions.iter().flat_map(|decisions| &decisions.namespaces))
        .map(|governed| {
            let mode = governed.policy.as_ref().map_or(Mode::Unspecified, Policy::mode);
            (governed.name.as_str(), policy::name(mode))
        })
        .collect();
    let rows = all.iter().skip((page - 1) * PAGE).take(PAGE).map(|namespace| {
        let replication = namespace.replication_config.clone().unwrap_or_default();
        let place = |cluster: &Cluster| match () {
            () if replication.active_cluster_name == cluster.name => Place::Active,
            () if replication.clusters.iter().any(|known| known.cluster_name == cluster.name) => Place::Standby,
            () => Place::None,
        };
        let name = name_of(namespace);
        let policy = policies.get(name).copied().unwrap_or("manual");
        Row { name: name.to_owned(), places: names.iter().map(place).collect(), policy }
    });
    let overview = Overview {
        rows: rows.collect(),
        clusters: names,
        quorum: decided.filter(|response| !response.members.is_empty()).map(Quorum::of),
        before: (page > 1).then(|| page - 1),
        after: (page * PAGE < all.len()).then_some(page + 1),
        count: all.len(),
        filter: filter.clone(),
    };
    let top = render(&Filter { filter: &filter })?;
    Ok(View { top, ..View::live("Namespaces", &overview)? })
}

impl Quorum {
    fn of(response: GetQuorumResponse) -> Self {
        let decisions = response.decisions.unwrap_or_default();
        let names: Vec<_> = response.members.iter().map(|member| member.name.as_str()).collect();
        let members = names.join(", ");
        let (is_led, is_paused) = (!response.leader.is_empty(), decisions.is_paused);
        let sentence = match (is_led, is_paused) {
            (false, _) => format!("Quorum of {members}: no majority, so no decisions can be made."),
            (true, true) => format!("Quorum of {members}: automatic failover is paused."),
            (true, false) => format!("Quorum of {members}, led by {}.", response.leader),
        };
        let automatic = |governed: &&Governed| governed.policy.as_ref().is_some_and(|it| it.mode() == Mode::Automatic);
        let needs_lease = !is_paused && decisions.namespaces.iter().any(|governed| automatic(&governed));
        let (has_lease, is_well) = (response.lease.is_some(), is_led && !is_paused);
        let lease = match (needs_lease, has_lease) {
            (false, _) => "",
            (true, true) => " This cluster has a lease, so it serves the namespaces that the quorum assigned to it.",
            (true, false) => " This cluster has no lease, so it does not serve namespaces with automatic failover.",
        };
        Self {
            sentence: sentence + lease,
            is_well: is_well && (has_lease || !needs_lease),
            findings: response.findings,
        }
    }
}

fn name_of(namespace: &DescribeNamespaceResponse) -> &str {
    namespace.namespace_info.as_ref().map_or("", |info| &info.name)
}

/// The clusters known to this cluster, starting with itself.
async fn clusters(channel: &UserChannel) -> Result<Vec<Cluster>, Status> {
    let info = WorkflowServiceClient::new(channel.clone()).get_cluster_info(GetClusterInfoRequest {}).await?;
    let own = info.into_inner().cluster_name;
    let status =
        StatusServiceClient::new(channel.clone()).get_replication_status(GetReplicationStatusRequest {}).await?;
    let status = status.into_inner();
    let (peers, all) = (status.peers, status.clusters);
    let mut clusters = vec![Cluster { name: own.clone(), is_well: true, state: "serving this page".to_owned() }];
    for cluster in all.into_iter().filter(|cluster| cluster.cluster_name != own) {
        let peer = peers.iter().find(|peer| peer.cluster_name == cluster.cluster_name);
        let (is_well, state) = match peer {
            _ if !cluster.is_connection_enabled => (false, "disconnected by an operator".to_owned()),
            None => (false, "status unknown".to_owned()),
            Some(peer) => state(peer),
        };
        clusters.push(Cluster { name: cluster.cluster_name, is_well, state });
    }
    Ok(clusters)
}

fn state(peer: &PeerStatus) -> (bool, String) {
    let lag = duration(peer.lag.as_ref());
    match () {
        () if peer.seeding_namespaces > 0 => (false, "resyncing".to_owned()),
        () if peer.has_gap => (false, "needs resync".to_owned()),
        () if !peer.connected => (false, "unreachable".to_owned()),
        () if peer.lag_events == 0 => (true, "up to date".to_owned()),
        () => (lag.as_secs() < 10, format!("{} events behind, lag {}", peer.lag_events, format_duration(lag))),
    }
}

async fn namespaces(channel: &UserChannel) -> Result<Vec<DescribeNamespaceResponse>, Status> {
    let (mut all, mut token) = (Vec::new(), bytes::Bytes::new());
    loop {
        let request = ListNamespacesRequest { page_size: 1_000, next_page_token: token, ..Default::default() };
        let page = WorkflowServiceClient::new(channel.clone()).list_namespaces(request).await?.into_inner();
        all.extend(page.namespaces);
        token = page.next_page_token;
        if token.is_empty() {
            return Ok(all);
        }
    }
}

async fn quorum(channel: &UserChannel) -> Option<GetQuorumResponse> {
    QuorumServiceClient::new(channel.clone())
        .get_quorum(GetQuorumRequest {})
        .await
        .ok()
        .map(tonic::Response::into_inner)
}

#[derive(Template)]
#[template(path = "namespace.html")]
struct Namespace {
    name: String,
    active: String,
    others: Vec<String>,
    failover_version: i64,
    /// The time and failover version of each failover, newest first.
    failovers: Vec<(String, i64)>,
}

/// The page for one namespace.
pub(super) async fn namespace(channel: UserChannel, name: &str) -> Result<View, Status> {
    let request = DescribeNamespaceRequest { namespace: name.to_owned(), ..Default::default() };
    let described = WorkflowServiceClient::new(channel).describe_namespace(request).await?.into_inner();
    let replication = described.replication_config.unwrap_or_default();
    let active = replication.active_cluster_name;
    let others = replication.clusters.into_iter().map(|cluster| cluster.cluster_name).filter(|other| *other != active);
    let failovers = described.failover_history.iter().rev().take(10).map(|failover| {
        let at = failover.failover_time.as_ref().map(Timestamp::from).unwrap_or_default();
        (format_timestamp(at), failover.failover_version)
    });
    let page = Namespace {
        name: name.to_owned(),
        others: if described.is_global_namespace { others.collect() } else { Vec::new() },
        active,
        failover_version: described.failover_version,
        failovers: failovers.collect(),
    };
    View::live(name, &page)
}

/// Namespaces per page.
const PAGE: usize = 50;
