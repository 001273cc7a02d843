//! The failover plan when the active cluster does not respond. What that cluster wrote without replicating it is
//! unknown, but the target cluster knows what it has received, and until when.

use std::time::Duration;

use metadata::Peer;
use proto::meridian::failover::v1::{
    Exposure, FailoverPlan, Outage, PlanFailoverRequest, failover_service_client::FailoverServiceClient,
};
use proto::temporal::server::api::adminservice::v1::DescribeClusterRequest;
use replicator::{
    namespace::Namespace,
    shard::PeerReplicationStatus,
    stream::PeerContact,
    time::{Timestamp, proto_duration},
    version::ClusterName,
};
use tonic::{Code, Status};

use super::{
    Failovers,
    requirements::{self, Takeover, Unmet, Waivers},
};

impl Failovers {
    /// Returns if the cluster does not respond promptly to a probe; otherwise never returns.
    pub(super) async fn until_unresponsive(&self, cluster: &ClusterName) {
        let Some(mut peer) = self.driver.metadata.clusters().view().peers.get(cluster).map(Peer::admin) else { return };
        if tokio::time::timeout(PROBE_TIMEOUT, peer.describe_cluster(DescribeClusterRequest::default())).await.is_ok() {
            std::future::pending::<()>().await;
        }
    }

    /// The plan as the target cluster sees it. If the target is another cluster, the plan is requested from it.
    pub(super) async fn plan_without_active(
        &self,
        namespace: &Namespace,
        to: &ClusterName,
        is_urgent: bool,
    ) -> FailoverPlan {
        let view = self.driver.metadata.clusters().view();
        if to == view.current() {
            let lags = self.driver.shards.lags(0).await;
            let active = view.federation.topology.id_of(&namespace.active);
            let active_lags = lags.values().flatten().filter(|lag| Some(lag.peer) == active);
            let readiness = self.driver.inspector().local(namespace).await;
            let takeover = Takeover { namespace, to, target: &readiness, active: None, waivers: &Waivers::default() };
            return plan(namespace, to, takeover.unmet(), outage(active_lags, (self.driver.clock)()));
        }
        if let Some(peer) = view.peers.get(to) {
            let request =
                PlanFailoverRequest { namespace: namespace.name.clone(), to_cluster: to.to_string(), is_urgent };
            let mut client = FailoverServiceClient::new(peer.channel.clone());
            if let Ok(Ok(response)) = tokio::time::timeout(2 * PLAN_TIMEOUT, client.plan_failover(request)).await {
                return response.into_inner();
            }
        }
        let mut plan = plan(namespace, to, Vec::new(), Outage::default());
        plan.blockers.push(format!("cluster {to} does not respond either"));
        plan
    }
}

/// Summarizes what the target cluster's shards have received from the active cluster.
fn outage<'a>(active_lags: impl Iterator<Item = &'a PeerReplicationStatus>, now: Timestamp) -> Outage {
    of_contact(active_lags.filter_map(|lag| lag.received).reduce(PeerContact::merge), now)
}

/// What a cluster has received from a peer.
pub(super) fn of_contact(contact: Option<PeerContact>, now: Timestamp) -> Outage {
    let ago = |contact: PeerContact| if contact.is_open { Duration::ZERO } else { now.since(contact.last_contact) };
    Outage {
        last_heard: contact.map(|contact| proto_duration(ago(contact))),
        newest_write: contact.and_then(|contact| contact.newest_task_time).map(Into::into),
    }
}

fn plan(namespace: &Namespace, to: &ClusterName, unmet: Vec<Unmet>, outage: Outage) -> FailoverPlan {
    let mut blockers =
        vec![format!("cluster {}, where {} is active, does not respond", namespace.active, namespace.name)];
    if !namespace.is_on(to) {
        blockers.push(format!("namespace {} is not in cluster {to}", namespace.name));
    }
    blockers.extend(requirements::blockers(&unmet));
    FailoverPlan {
        namespace: namespace.name.clone(),
        from_cluster: namespace.active.to_string(),
        to_cluster: to.to_string(),
        failover_version: namespace.failover_version.0,
        exposure: Some(Exposure { at_least: true, ..Exposure::default() }),
        shards: Vec::new(),
        blockers,
        outage: Some(outage),
        keeps_polls: false,
        missing: requirements::to_wire(unmet, to),
    }
}

/// Whether a call did not reach the other cluster, or the error is not that cluster's response.
pub(super) fn is_unreachable(status: &Status) -> bool {
    let is_lost = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled);
    is_lost || std::error::Error::source(status).is_some()
}

/// How long the active cluster may take to produce a plan. It waits up to three seconds for the target cluster.
pub(super) const PLAN_TIMEOUT: Duration = Duration::from_secs(8);

/// How long the active cluster may take to respond to the probe before a forced failover.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use proto::meridian::failover::v1::Readiness;
    use replicator::{ids::NamespaceId, version::FailoverVersion};

    use super::*;

    #[test]
    fn the_plan_reports_what_the_target_knows() {
        let clusters = vec!["a".into(), "b".into()];
        let id = NamespaceId::from_bytes([1; 16]);
        let namespace = Namespace::global(id, "orders", clusters, FailoverVersion(1), Duration::from_secs(86_400));
        let readiness = Readiness { quarantined_tasks: 2, failover_version: 1, ..Readiness::default() };
        let (to, waivers) = ("b".into(), Waivers::default());
        let takeover = Takeover { namespace: &namespace, to: &to, target: &readiness, active: None, waivers: &waivers };
        let plan = plan(&namespace, &to, takeover.unmet(), Outage::default());
        let expected = [
            "cluster a, where orders is active, does not respond",
            "cluster b has 2 quarantined tasks of the namespace",
        ];
        assert_eq!(plan.blockers, expected);
        assert!(plan.exposure.is_some_and(|exposure| exposure.at_least), "it is not nothing");
    }
}
