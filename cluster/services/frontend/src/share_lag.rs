//! How far this cluster has the writes of the other shares of a split namespace. Its visibility store shows their runs
//! only up to then, so whoever concludes something from the absence of a run must ask first.

use std::time::Duration;

use proto::meridian::status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient};
use replicator::{
    namespace::Namespace,
    time::{Timestamp, duration},
    version::ClusterName,
};
use tokio::time::timeout;

use crate::frontend::Frontend;

impl Frontend {
    /// The other clusters that have a share of a namespace, if it is split.
    pub(crate) fn other_shares(&self, namespace: &Namespace) -> Vec<ClusterName> {
        if !namespace.placement.is_split() {
            return Vec::new();
        }
        namespace.active_clusters().filter(|cluster| **cluster != self.cluster_info.cluster).cloned().collect()
    }

    /// Whether all that the other shares wrote before `time` is known to be here.
    pub(crate) async fn has_other_shares_until(&self, namespace: &Namespace, time: Timestamp) -> bool {
        for cluster in &self.other_shares(namespace) {
            let (mut known, asked_at) = (self.shares.watermark(cluster), self.now());
            if known.complete_until < time && known.valid_until <= asked_at {
                known.complete_until =
                    self.lag_behind(cluster).await.map_or(known.complete_until, |lag| asked_at - lag);
                known.valid_until = self.now() + REFRESH_INTERVAL;
                self.shares.set_watermark(cluster, known);
            }
            if known.complete_until < time {
                return false;
            }
        }
        true
    }

    /// The age of a peer's oldest write that has not arrived here, if the peer responds and knows it.
    async fn lag_behind(&self, cluster: &ClusterName) -> Option<Duration> {
        let mut client = StatusServiceClient::new((self.peers)(cluster)?);
        let status = timeout(CALL_TIMEOUT, client.get_replication_status(GetReplicationStatusRequest {})).await;
        let mut peers = status.ok()?.ok()?.into_inner().peers.into_iter();
        let here = peers.find(|it| it.cluster_name == self.cluster_info.cluster.as_str())?;
        let is_known = here.connected && !here.has_gap && here.seeding_namespaces == 0 && here.lag_tasks.is_some();
        is_known.then(|| duration(here.lag.as_ref()))
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
