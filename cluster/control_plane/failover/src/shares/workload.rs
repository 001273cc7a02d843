//! Collects the workloads of shares. From them, this process learns which clusters lack workers, which sticky queues it can borrow
//! polls for, and what part of each rate limit it may use.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use frontend::Sharing;
use futures_util::future::join_all;
use host_calls::Hosts;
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

use super::{Shares, rates};

/// The clusters that have a share of each split namespace, this one too. A task polls the workload of each.
type Watched = Mutex<BTreeMap<(NamespaceId, ClusterName), Watch>>;

struct Watch {
    /// Tells the task whether the watch is still its own. A share may leave and return between two polls.
    identity: Arc<()>,
    /// The latest workload, if the cluster has responded.
    workload: Option<Workload>,
}

impl Shares {
    /// The workload of this cluster's processes.
    pub(super) async fn own_workload(&self, request: GetWorkloadRequest) -> Result<Workload, Status> {
        let (frontend, request) = (&self.failovers.monitor.frontend, &request);
        let id = self.failovers.resolve(&request.namespace)?.id;
        let runs = self.failovers.driver.shards.local.run_outcomes(id);
        let mut all = frontend.shares.workload(id, &frontend.matching, runs, &request.polled_queues);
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
            all.rate_demands.get_or_insert_default().queues.extend(theirs.rate_demands.unwrap_or_default().queues);
        }
        Ok(all)
    }

    /// The workload of any cluster, if it responds.
    pub(super) async fn workload(&self, namespace: &str, cluster: &ClusterName) -> Option<Workload> {
        let view = self.failovers.driver.metadata.clusters().view();
        let polled_queues =
            self.failovers.monitor.frontend.shares.polled_hashes(self.failovers.resolve(namespace).ok()?.id);
        let request = GetWorkloadRequest { namespace: namespace.into(), polled_queues };
        if cluster == view.current() {
            return self.own_workload(request).await.ok();
        }
        let mut client = ShareServiceClient::new(view.peers.get(cluster)?.channel.clone());
        timeout(CALL_TIMEOUT, client.get_workload(request)).await.ok()?.ok().map(Response::into_inner)
    }

    /// Polls the workload of each share, for as long as its namespace is split.
    pub(super) async fn start_lending(&self) {
        let (shares, watched) = (self.clone(), Arc::<Watched>::default());
        let listener = move |namespace: &Arc<Namespace>| {
            let is_split = namespace.placement.is_split() && !namespace.is_removed() && namespace.is_on(&shares.here());
            let clusters = if is_split { Vec::from_iter(namespace.active_clusters().cloned()) } else { Vec::new() };
            let mut all = lock(&watched);
            let mut before = BTreeMap::from_iter(all.extract_if(.., |(id, _), _| *id == namespace.id));
            if clusters.is_empty() && before.is_empty() {
                return;
            }
            for share in clusters.into_iter().map(|cluster| (namespace.id, cluster)) {
                let watch = before.remove(&share).unwrap_or_else(|| {
                    let identity = Arc::new(());
                    let polling = shares.clone().poll_workload(share.clone(), identity.clone(), watched.clone());
                    (shares.failovers.driver.spawn)(Box::pin(polling));
                    Watch { identity, workload: None }
                });
                all.insert(share, watch);
            }
            for (id, cluster) in before.keys() {
                shares.failovers.monitor.frontend.shares.set_demand(*id, cluster, Vec::new());
            }
            shares.apply_workloads(namespace, &all);
        };
        self.failovers.driver.metadata.namespaces().listen(Box::new(listener)).await;
    }

    async fn poll_workload(self, share: (NamespaceId, ClusterName), identity: Arc<()>, watched: Arc<Watched>) {
        let ((id, cluster), frontend) = (&share, &self.failovers.monitor.frontend);
        let find_namespace = || self.failovers.driver.metadata.namespaces().get_by_id(*id);
        loop {
            // Only the division of rate limits needs this cluster's own workload.
            let is_needed = *cluster != self.here() || !frontend.matching.rate_demands(*id).is_empty();
            let workload = match find_namespace() {
                Some(namespace) if is_needed => self.workload(&namespace.name, cluster).await,
                _ => None,
            };
            {
                let mut all = lock(&watched);
                let Some(watch) = all.get_mut(&share).filter(|watch| Arc::ptr_eq(&watch.identity, &identity)) else {
                    return;
                };
                watch.workload = workload;
                if let Some(namespace) = find_namespace() {
                    if *cluster != self.here() {
                        let borrower = watch.workload.iter().filter(|_| self.may_borrow(&namespace, cluster));
                        frontend.shares.set_demand(*id, cluster, borrower.flat_map(without_workers).cloned().collect());
                    }
                    self.apply_workloads(&namespace, &all);
                }
            }
            sleep(DEMAND_INTERVAL).await;
        }
    }

    /// Tells matching what follows from the latest workloads of a namespace.
    fn apply_workloads(&self, namespace: &Namespace, all: &BTreeMap<(NamespaceId, ClusterName), Watch>) {
        let (here, frontend) = (self.here(), &self.failovers.monitor.frontend);
        let shares = all.iter().filter(|((id, _), _)| *id == namespace.id);
        let (own, others): (Vec<_>, Vec<_>) = shares.partition(|((_, cluster), _)| *cluster == here);
        let may_borrow = !others.is_empty() && self.may_borrow(namespace, &here);
        frontend.shares.set_may_borrow(namespace.id, may_borrow);
        let Some((_, own)) = own.first() else { return frontend.matching.set_sharing(namespace.id, None) };

        let others = Vec::from_iter(others.iter().map(|(_, watch)| watch.workload.as_ref()));
        let own_demands = own.workload.as_ref().and_then(|it| it.rate_demands.as_ref());
        let other_demands = Vec::from_iter(others.iter().map(|workload| (*workload)?.rate_demands.as_ref()));
        let limited = frontend.matching.rate_demands(namespace.id).into_iter().map(|(queue, _)| queue);
        let fraction = |queue: &_| rates::own_fraction(&frontend::queue_name(queue), own_demands, &other_demands);
        let lent = others.iter().flatten().filter(|_| may_borrow).flat_map(|workload| &workload.polled);
        let sharing = Sharing {
            rate_fractions: limited.map(|queue| (queue.clone(), fraction(&queue))).collect(),
            default_rate_fraction: rates::equal_part(others.len()),
            borrowed_sticky_queues: lent
                .filter(|queue| queue.kind == STICKY)
                .map(|queue| queue.name.as_str().into())
                .collect(),
        };
        frontend.matching.set_sharing(namespace.id, Some(&sharing));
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

fn lock(watched: &Watched) -> MutexGuard<'_, BTreeMap<(NamespaceId, ClusterName), Watch>> {
    watched.lock().unwrap_or_else(PoisonError::into_inner)
}

/// [`QueueName::kind`] of a sticky queue.
const STICKY: &str = "Sticky";
const DEMAND_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
