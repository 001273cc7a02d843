//! The clusters that get the copy of a namespace.

use std::{collections::BTreeSet, time::Duration};

use channel::with_retries;
use os::Failed;
use proto::{
    meridian::{
        failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient},
        status::v1::{
            GetReplicationStatusRequest, GetReplicationStatusResponse, status_service_client::StatusServiceClient,
        },
    },
    temporal::api::workflowservice::v1::GetClusterInfoRequest,
};
use replicator_types::namespace::Namespace;
use reports::text::plural;

use crate::migration::side::{Side, call};

/// Where the copy will be once it is active.
#[derive(Debug)]
pub(super) struct Members {
    /// The cluster that gets the import, and then runs the workflows.
    pub(super) here: String,
    pub(super) peers: Vec<String>,
    /// Whether the copy becomes a global namespace.
    pub(super) is_global: bool,
    /// The clusters of the original that cannot get it.
    pub(super) missing: Vec<String>,
}

impl Members {
    /// The `wanted` clusters, or else those of the original.
    pub(super) async fn choose(meridian: &Side, original: &Namespace, wanted: &[String]) -> Result<Self, Failed> {
        let info = call!(meridian, workflows.get_cluster_info(GetClusterInfoRequest {}));
        let here = info.map_err(meridian.failed("describe the cluster"))?.cluster_name;
        let status = replication_status(meridian).await?;
        let is_temporal = |name: &str| status.peers.iter().any(|it| it.cluster_name == name && it.temporal.is_some());
        let connected = status.clusters.iter().filter(|it| it.is_connection_enabled).map(|it| it.cluster_name.as_str());
        let connected = BTreeSet::from_iter(connected.filter(|name| *name != here && !is_temporal(name)));

        let mut names = BTreeSet::from_iter(wanted.iter().cloned());
        if wanted.is_empty() && original.is_global {
            names.extend(original.members().map(|name| name.as_str().to_owned()));
        }
        names.remove(&here);
        let (peers, missing): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| connected.contains(name.as_str()));
        if let Some(name) = missing.iter().find(|name| wanted.contains(name)) {
            return Err(Failed(format!("--cluster: {here} is connected to no Meridian cluster {name}")));
        }
        // A cluster without peers may not allow global namespaces.
        let is_global = !peers.is_empty() || original.is_global && !connected.is_empty();
        Ok(Self { here, peers, is_global, missing })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &str> {
        [&self.here].into_iter().chain(&self.peers).map(String::as_str)
    }
}

/// Waits until a peer has all runs of a namespace, so that it could take the namespace over.
pub(super) async fn wait_for_peer(
    meridian: &Side,
    namespace: &str,
    peer: &str,
    patience: Duration,
) -> Result<(), Failed> {
    let request = PlanFailoverRequest { namespace: namespace.into(), to_cluster: peer.into(), ..Default::default() };
    let mut blockers = Vec::new();
    // The blockers are no measure of progress: they stay the same during a resync, and change while a peer is down.
    let progress = async || {
        let client = || FailoverServiceClient::new(meridian.client.connection());
        let plan = with_retries(|| async { client().plan_failover(request.clone()).await }).await;
        let plan = plan.map_err(meridian.failed(&format!("check cluster {peer}")))?;
        if plan.blockers.is_empty() || plan.from_cluster == peer {
            return Ok(None);
        }
        blockers = plan.blockers;
        let peers = replication_status(meridian).await?.peers;
        let runs = peers.iter().find(|it| it.cluster_name == peer).map_or(0, |it| it.resynced_runs);
        Ok(Some(format!("{} sent to {peer}", plural(runs, "run"))))
    };
    let waited = meridian.wait_for(patience, progress).await;
    waited.map_err(|why| Failed([blockers, vec![why.0]].concat().join("; ")))
}

async fn replication_status(meridian: &Side) -> Result<GetReplicationStatusResponse, Failed> {
    let client = || StatusServiceClient::new(meridian.client.connection());
    let status = with_retries(|| async { client().get_replication_status(GetReplicationStatusRequest {}).await });
    status.await.map_err(meridian.failed("list the clusters"))
}
