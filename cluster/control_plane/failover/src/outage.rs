//! The failover plan when the active cluster does not respond. What that cluster wrote without replicating it is
//! unknown, but the target cluster knows what it has received, and until when.

use std::time::Duration;

use metadata::Peer;
use monitoring::lags::PeerLag;
use proto::{
    meridian::failover::v1::{
        Exposure, FailoverPlan, Outage, PlanFailoverRequest, failover_service_client::FailoverServiceClient,
    },
    temporal::server::api::adminservice::v1::DescribeClusterRequest,
};
use replicator::{namespace::Namespace, placement::IdSet, time::proto_duration, version::ClusterName};
use takeover_readiness::{
    requirements,
    requirements::{Takeover, Unmet, Waivers},
};

use crate::Failovers;

impl Failovers {
    /// Why a cluster cannot be relied on, on fresh evidence.
    pub(super) async fn problem(&self, cluster: &ClusterName) -> Option<String> {
        match self.driver.metadata.clusters().view().peers.get(cluster) {
            Some(peer) => self.monitor.heartbeats.refresh(peer).await.problem(cluster.as_str()),
            None => self.monitor.observe_self().problem(cluster),
        }
    }

    /// Why this cluster could not serve at once if it were handed a namespace now. Only a namespace that fails over automatically needs
    /// a lease.
    pub(super) async fn serving_obstacle(&self, namespace: &Namespace) -> Option<String> {
        let (quorum, here) = (&self.driver.quorum, self.driver.metadata.clusters().own().name.clone());
        if !quorum.controls_failover(namespace.id) || namespace.is_active_in(&here) {
            return None;
        }
        for source in namespace.active_clusters().filter(|it| **it != here) {
            if self.contact(source).is_some_and(|it| !it.is_answering()) && self.problem(source).await.is_some() {
                return Some(format!("it does not reach {source}"));
            }
        }
        quorum.obstacle_to_lease().await
    }

    /// The evidence about a peer, if it is connected.
    pub(super) fn contact(&self, cluster: &ClusterName) -> Option<health::Contact> {
        Some(self.monitor.heartbeats.contact(self.driver.metadata.clusters().view().peers.get(cluster)?))
    }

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
        ids: &IdSet,
        to: &ClusterName,
        is_urgent: bool,
    ) -> FailoverPlan {
        let view = self.driver.metadata.clusters().view();
        if to == view.current() {
            let lag = self.reconciler.lags.by_peer().await.remove(namespace.home().cluster.as_str());
            let readiness = self.driver.inspector().local(namespace).await;
            let record = self.driver.inspector().latest(namespace);
            let takeover =
                Takeover { namespace: &record, to, target: &readiness, active: None, waivers: &Waivers::default() };
            return plan(namespace, to, takeover.unmet(), lag.as_ref().map(outage).unwrap_or_default());
        }
        if let Some(peer) = view.peers.get(to) {
            let request = PlanFailoverRequest {
                namespace: namespace.name.clone(),
                to_cluster: to.to_string(),
                is_urgent,
                ids: ids.to_wire(),
            };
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

/// What a cluster has received from a peer.
pub(super) fn outage(lag: &PeerLag) -> Outage {
    Outage {
        last_heard: lag.heartbeats.last_answer.map(proto_duration),
        newest_write: lag.contact.and_then(|contact| contact.newest_task_time).map(Into::into),
    }
}

fn plan(namespace: &Namespace, to: &ClusterName, unmet: Vec<Unmet>, outage: Outage) -> FailoverPlan {
    let mut blockers =
        vec![format!("cluster {}, where {} is active, does not respond", namespace.home().cluster, namespace.name)];
    if !namespace.is_on(to) {
        blockers.push(format!("namespace {} is not in cluster {to}", namespace.name));
    }
    blockers.extend(requirements::blockers(&unmet));
    FailoverPlan {
        namespace: namespace.name.clone(),
        from_cluster: namespace.home().cluster.to_string(),
        to_cluster: to.to_string(),
        failover_version: namespace.home().version.0,
        exposure: Some(Exposure { at_least: true, ..Exposure::default() }),
        shards: Vec::new(),
        blockers,
        outage: Some(outage),
        keeps_polls: false,
        missing: requirements::to_wire(unmet, to),
    }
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
