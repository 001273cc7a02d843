//! Collects the workloads of shares, and has this process lend polls to the clusters that lack workers.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use hosts::Hosts;
use proto::meridian::shares::v1::{
    CanaryState, GetWorkloadRequest, QueueName, Workload, share_service_client::ShareServiceClient,
};
use replicator::{
    ids::NamespaceId,
    namespace::{Namespace, WorkerSelection},
    version::ClusterName,
};
use tokio::time::{sleep, timeout};
use tonic::{Response, Status};

use super::Shares;

/// The shares of other clusters whose demand a task is polling.
type Watched = Mutex<BTreeSet<(NamespaceId, ClusterName)>>;

impl Shares {
    /// The workload of this cluster's processes.
    pub(super) async fn own_workload(&self, request: GetWorkloadRequest) -> Result<Workload, Status> {
        let (frontend, request) = (&self.failovers.monitor.frontend, &request);
        let mut all = frontend.shares.workload(self.failovers.resolve(&request.namespace)?.id, &frontend.matching);
        let others = self.failovers.hosts.iter().flat_map(Hosts::all_others).map(|host| async move {
            let mut client = ShareServiceClient::new(host.channel());
            let response = timeout(CALL_TIMEOUT / 2, client.get_workload(request.clone())).await;
            response.ok().and_then(Result::ok).map(Response::into_inner).ok_or_else(|| host.member().address.clone())
        });
        for theirs in join_all(others).await {
            let theirs =
                theirs.unwrap_or_else(|host| Workload { unreachable_hosts: vec![host], ..Workload::default() });
            all.unreachable_hosts.extend(theirs.unreachable_hosts);
            all.tasks.extend(theirs.tasks);
            all.waiting.extend(theirs.waiting);
            all.polled.extend(theirs.polled);
        }
        Ok(all)
    }

    /// The workload of any cluster, if it responds.
    pub(super) async fn workload(&self, namespace: &str, cluster: &ClusterName) -> Option<Workload> {
        let (view, request) =
            (self.failovers.driver.metadata.clusters().view(), GetWorkloadRequest { namespace: namespace.into() });
        if cluster == view.current() {
            return self.own_workload(request).await.ok();
        }
        let mut client = ShareServiceClient::new(view.peers.get(cluster)?.channel.clone());
        timeout(CALL_TIMEOUT, client.get_workload(request)).await.ok()?.ok().map(Response::into_inner)
    }

    /// Polls the demand of each share of another cluster, for as long as its namespace is split.
    pub(super) async fn start_lending(&self) {
        let (shares, watched) = (self.clone(), Arc::<Watched>::default());
        let listener = move |namespace: &Arc<Namespace>| {
            let here = &shares.failovers.driver.metadata.clusters().own().name;
            let is_lending = namespace.placement.is_split() && !namespace.is_removed() && namespace.is_on(here);
            let others =
                namespace.active_clusters().filter(|it| is_lending && *it != here).map(|it| (namespace.id, it.clone()));
            let mut all = watched.lock().unwrap_or_else(PoisonError::into_inner);
            let before = BTreeSet::from_iter(all.extract_if(.., |(id, _)| *id == namespace.id));
            for share in others {
                if !before.contains(&share) {
                    (shares.failovers.driver.spawn)(Box::pin(
                        shares.clone().poll_demand(share.clone(), watched.clone()),
                    ));
                }
                all.insert(share);
            }
        };
        self.failovers.driver.metadata.namespaces().listen(Box::new(listener)).await;
    }

    async fn poll_demand(self, share: (NamespaceId, ClusterName), watched: Arc<Watched>) {
        let ((id, cluster), workers) = (&share, &self.failovers.monitor.frontend.shares);
        while watched.lock().unwrap_or_else(PoisonError::into_inner).contains(&share) {
            let workload = match self.failovers.driver.metadata.namespaces().get_by_id(*id) {
                Some(namespace) if self.may_borrow(&namespace, cluster) => {
                    self.workload(&namespace.name, cluster).await
                }
                _ => None,
            };
            workers.set_demand(*id, cluster, workload.iter().flat_map(without_workers).cloned().collect());
            sleep(DEMAND_INTERVAL).await;
        }
        workers.set_demand(*id, cluster, Vec::new());
    }

    /// A canary is to prove the target's own workers.
    fn may_borrow(&self, namespace: &Namespace, cluster: &ClusterName) -> bool {
        let running = self.canary(&namespace.name).filter(|it| it.state() == CanaryState::Unspecified);
        running.and_then(|it| it.request).is_none_or(|it| it.to_cluster != cluster.as_str())
            && Namespace::borrows_workers(&namespace.data)
            && !WorkerSelection(&namespace.data).is_active_only()
    }
}

/// The queues in which work waits, and that none of the cluster's own workers polls.
pub(super) fn without_workers(workload: &Workload) -> impl Iterator<Item = &QueueName> {
    workload.waiting.iter().filter(|queue| !workload.polled.contains(queue))
}

const DEMAND_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
