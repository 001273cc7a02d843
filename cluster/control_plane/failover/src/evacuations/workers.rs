//! The part of an evacuation that keeps tasks from a cluster's workers, and of a failback that lets them work again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{
    StreamExt, TryStreamExt,
    future::{join, join_all},
    stream,
};
use proto::{
    meridian::{
        doctor::v1::{
            Facts, GetFactsRequest, doctor_service_client::DoctorServiceClient, doctor_service_server::DoctorService,
        },
        evacuation::v1::{EvacuationRequest, OrphanedQueue},
    },
    temporal::api::{namespace::v1::UpdateNamespaceInfo, workflowservice::v1::UpdateNamespaceRequest},
};
use replicator::namespace::{
    Namespace, NamespaceState, WorkerSelection, update,
    workers::{Exclusion, Worker},
};
use tokio::time::timeout;
use tonic::{Request, Status};

use super::{Evacuator, survey};
use crate::outage::PLAN_TIMEOUT;

impl Evacuator {
    /// The namespaces whose setting a request changes, of those that this cluster has.
    pub(super) fn worker_namespaces(&self, request: &EvacuationRequest) -> Vec<Arc<Namespace>> {
        let selector = request.selector.clone().unwrap_or_default();
        let mut all = self.failovers.driver.metadata.namespaces().list();
        all.retain(|it| {
            let is_concerned = match request.is_failback {
                true => WorkerSelection(&it.data).excludes(&request.cluster),
                false => request.excludes_workers && it.is_replicated() && it.is_on(&request.cluster.as_str().into()),
            };
            is_concerned && it.state != NamespaceState::Deleted && survey::matches(&selector, it)
        });
        all.sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    /// Changes the settings. It does not wait for a synchronous replica, which may be the cluster that is being left.
    pub(super) async fn change_workers(&self, request: &EvacuationRequest) -> Result<(), Status> {
        let (namespaces, entry) = (self.failovers.driver.metadata.namespaces(), entry(request)?);
        let changes = Vec::from_iter(self.worker_namespaces(request).into_iter().map(|namespace| {
            let update_info = Some(UpdateNamespaceInfo { data: [entry.clone()].into(), ..Default::default() });
            let request =
                UpdateNamespaceRequest { namespace: namespace.name.clone(), update_info, ..Default::default() };
            namespaces.change(namespace.name.clone(), move |old, now, federation| {
                update::update(old, &request, now, federation)
            })
        }));
        stream::iter(changes).buffer_unordered(CONCURRENCY).try_collect::<Vec<_>>().await.map(drop)
    }

    /// The task queues that have workers now, and would have none after an evacuation.
    pub(super) async fn orphaned_queues(&self, request: &EvacuationRequest) -> Result<Vec<OrphanedQueue>, Status> {
        let (entry, facts) = (entry(request)?, self.facts_with_pollers().await?);
        let orphaned = self.worker_namespaces(request).into_iter().flat_map(|namespace| {
            let mut data = namespace.data.clone();
            data.extend([entry.clone()]);
            let names = queues_without_workers(&namespace.name, WorkerSelection(&data), &request.cluster, &facts);
            names.into_iter().map(move |task_queue| OrphanedQueue { namespace: namespace.name.clone(), task_queue })
        });
        Ok(orphaned.collect())
    }

    /// Of the clusters that respond. The workers of any other are not known to be there.
    async fn facts_with_pollers(&self) -> Result<BTreeMap<String, Facts>, Status> {
        let (view, request) =
            (self.failovers.driver.metadata.clusters().view(), GetFactsRequest { with_pollers: true });
        let is_answering = |peer: &&metadata::Peer| {
            peer.temporal.is_none() && self.failovers.monitor.heartbeats.contact(peer).is_answering()
        };
        let others = view.peers.values().filter(is_answering).map(async |peer| {
            let mut client = DoctorServiceClient::new(peer.channel.clone());
            Some((
                peer.name.to_string(),
                timeout(PLAN_TIMEOUT, client.get_facts(request)).await.ok()?.ok()?.into_inner(),
            ))
        });
        let (own, others) = join(self.doctor.get_facts(Request::new(request)), join_all(others)).await;
        Ok(others.into_iter().flatten().chain([(view.current().to_string(), own?.into_inner())]).collect())
    }
}

/// The entry that a request puts into the data of a namespace.
pub(super) fn entry(request: &EvacuationRequest) -> Result<(String, String), Status> {
    let exclusion = Exclusion::new(&request.worker_identities);
    let exclusion = exclusion.map_err(|problem| Status::invalid_argument(format!("worker_identities: {problem}")))?;
    Ok(WorkerSelection::entry(&request.cluster, (!request.is_failback).then_some(&exclusion)))
}

/// A queue needs workers for its workflow tasks and for its activities. `evacuated` will not be the active cluster.
fn queues_without_workers(
    namespace: &str,
    selection: WorkerSelection<'_>,
    evacuated: &str,
    facts: &BTreeMap<String, Facts>,
) -> BTreeSet<String> {
    let mut has_worker = BTreeMap::<_, bool>::new();
    for (cluster, facts) in facts {
        for poller in facts.pollers.get(namespace).into_iter().flat_map(|it| &it.all) {
            let worker = Worker { cluster, is_local: cluster != evacuated, identity: &poller.identity };
            *has_worker.entry((&poller.task_queue, poller.is_activity)).or_default() |= selection.admits(worker);
        }
    }
    has_worker.into_iter().filter(|(_, has_worker)| !has_worker).map(|((queue, _), _)| queue.clone()).collect()
}

const CONCURRENCY: usize = 16;
