//! `meridian.evacuation.v1.EvacuationService`: moves all namespaces away from a cluster, and back.
//!
//! The cluster that is asked collects a `survey` from each cluster, makes a plan (`planning`), and stores it in a replicated
//! document (`record`). Each cluster then carries out the moves whose target it is (`executor`). So there is no coordinator
//! that could be lost: a move depends only on the cluster that has to be up for it anyway.

mod executor;
mod moves;
mod planning;
mod survey;
mod workers;

use std::{collections::BTreeMap, sync::Arc};

use documents::document::Document;
use futures_util::future::{join, join_all};
use metadata::{Peer, service::NamespaceCalls};
use monitoring::doctor::Doctor;
use proto::{
    grpc::Reply,
    meridian::evacuation::v1::{
        AbortEvacuationRequest, Evacuation, EvacuationRequest, Evacuations, GetSurveyRequest, ListEvacuationsRequest,
        Selector, Survey, evacuation_service_client::EvacuationServiceClient,
        evacuation_service_server::EvacuationService,
    },
};
use quorum_driver::Author;
use replicator::version::ClusterName;
use reports::evacuation::is_running;
use tokio::{select, time::timeout};
use tonic::{Request, Response, Status};

use self::planning::Planner;
use crate::{DEFAULT_CATCH_UP, DEFAULT_MAX_PAUSE, Failovers, bounded, log::FailoverRecorder, outage::PLAN_TIMEOUT};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Evacuator {
    /// The evacuations of all clusters.
    pub document: Document<Evacuations>,
    /// Carries out single failovers.
    pub failovers: Failovers,
    /// Changes namespaces, as an operator's call would.
    pub namespaces: NamespaceCalls,
    /// Records what each failover has cost.
    pub log: FailoverRecorder,
    /// Knows which workers poll this cluster.
    pub doctor: Arc<Doctor>,
}

impl Evacuator {
    /// Starts carrying out this cluster's moves.
    pub fn start(&self) {
        (self.failovers.driver.spawn)(Box::pin(self.clone().execute()));
    }

    async fn plan(&self, request: &EvacuationRequest) -> Result<Evacuation, Status> {
        self.validate(request)?;
        let mut absent = BTreeMap::new();
        if request.is_failback {
            // A survey makes the cluster log the handovers that it has just made.
            let (asked, view) = (
                GetSurveyRequest { request: Some(request.clone()), ..GetSurveyRequest::default() },
                self.failovers.driver.metadata.clusters().view(),
            );
            match view.peers.get(&request.cluster.as_str().into()) {
                Some(peer) => drop(self.survey_of(peer, &asked).await),
                None => drop(self.failovers.survey(&asked).await),
            }
            // This may be the cluster that was away.
            join(self.document.synchronize(), self.log.synchronize()).await;
            absent.extend(
                health::departed_ids(&request.cluster, &self.document.get(), &self.log.get())
                    .into_iter()
                    .map(|(name, ids)| (name.clone(), ids)),
            );
        }
        let asked = GetSurveyRequest {
            request: Some(request.clone()),
            namespaces: absent.keys().cloned().collect(),
            shares: planning::partial_shares(absent),
        };
        let view = self.failovers.driver.metadata.clusters().view();
        let peers = view.peers.values().filter(|peer| peer.temporal.is_none());
        let (own, others) =
            join(self.failovers.survey(&asked), join_all(peers.map(|peer| self.survey_of(peer, &asked)))).await;
        let mut surveys: BTreeMap<ClusterName, Survey> =
            others.into_iter().flatten().chain([(view.current().clone(), own)]).collect();
        let mut unfit = BTreeMap::new();
        for name in surveys.keys() {
            unfit.extend(self.failovers.problem(name).await.map(|problem| (name.clone(), problem)));
        }
        // What another database says about the namespaces is no evidence.
        surveys.retain(|name, _| self.failovers.contact(name).is_none_or(|it| !it.has_other_database));
        let known = self.document.get();
        let mut planner = Planner::new(request, &known, &surveys);
        planner.unfit = unfit;
        planner.temporal.extend(view.peers.values().filter(|it| it.temporal.is_some()).map(|it| it.name.clone()));
        let plan = planner.plan();
        if MAX_MOVES < plan.moves.len() {
            return Err(Status::invalid_argument(format!("selector: it selects more than {MAX_MOVES} namespaces")));
        }
        let is_whole = request.selector.as_ref().is_none_or(|selector| *selector == Selector::default());
        let releases = request.is_failback
            && asked.namespaces.iter().any(|name| request.selector.as_ref().is_some_and(|it| survey::names(it, name)));
        let worker_namespaces = Vec::from_iter(self.worker_namespaces(request).iter().map(|it| it.name.clone()));
        let matches_nothing =
            plan.moves.is_empty() && plan.unreplicated_namespaces.is_empty() && worker_namespaces.is_empty();
        if !is_whole && !releases && matches_nothing {
            let place = if request.is_failback { "has left" } else { "is active in" };
            return Err(Status::not_found(format!("no namespace that {place} {} matches", request.cluster)));
        }
        let unreachable = view.records.keys().filter(|name| !surveys.contains_key(*name)).map(ToString::to_string);
        let unreachable = unreachable
            .filter(|name| view.peers.get(&ClusterName::from(name.as_str())).is_none_or(|it| it.temporal.is_none()));
        let unreachable_clusters = unreachable.collect();
        let mut orphaned_queues =
            if request.excludes_workers { self.orphaned_queues(request).await? } else { Vec::new() };
        orphaned_queues.truncate(MAX_MOVES);
        Ok(Evacuation { unreachable_clusters, worker_namespaces, orphaned_queues, ..plan })
    }

    /// `None` if the peer does not respond.
    async fn survey_of(&self, peer: &Peer, asked: &GetSurveyRequest) -> Option<(ClusterName, Survey)> {
        let mut client = EvacuationServiceClient::new(peer.channel.clone());
        select! {
            biased;
            survey = timeout(PLAN_TIMEOUT, client.get_survey(asked.clone())) => Some((peer.name.clone(), survey.ok()?.ok()?.into_inner())),
            () = self.failovers.until_unresponsive(&peer.name) => None,
        }
    }

    fn validate(&self, request: &EvacuationRequest) -> Result<(), Status> {
        let view = self.failovers.driver.metadata.clusters().view();
        let target = Some(("to_cluster", &request.to_cluster)).filter(|(_, name)| !name.is_empty());
        let lost = request.without_clusters.iter().map(|name| ("without_clusters", name));
        for (field, name) in [("cluster", &request.cluster)].into_iter().chain(target).chain(lost) {
            let name = ClusterName::from(name.as_str());
            if !view.records.contains_key(&name) {
                let known = Vec::from_iter(view.records.keys().map(ClusterName::as_str)).join(", ");
                return Err(Status::not_found(format!(
                    "{field}: there is no cluster {:?}; the clusters are: {known}",
                    name.as_str()
                )));
            }
            if field != "without_clusters" && view.federation.topology.find_temporal([&name]).is_some() {
                return Err(Status::failed_precondition(format!(
                    "{field}: {name} is a Temporal cluster; use `meridian migrate`"
                )));
            }
        }
        if request.to_cluster == request.cluster || request.is_failback && target.is_some() {
            return Err(Status::invalid_argument("to_cluster must be another cluster, and is only for an evacuation"));
        }
        if request.is_failback && request.excludes_workers
            || !request.excludes_workers && !request.worker_identities.is_empty()
        {
            return Err(Status::invalid_argument(
                "excludes_workers is only for an evacuation, and worker_identities needs it",
            ));
        }
        workers::entry(request)?;
        if !(0..=MAX_PARALLEL).contains(&request.parallel) {
            return Err(Status::invalid_argument(format!("parallel must be at most {MAX_PARALLEL}")));
        }
        bounded("catch_up", request.catch_up.as_ref(), DEFAULT_CATCH_UP)?;
        bounded("max_pause", request.max_pause.as_ref(), DEFAULT_MAX_PAUSE).map(drop)
    }
}

impl EvacuationService for Evacuator {
    fn plan_evacuation(&self, request: Request<EvacuationRequest>) -> Reply<'_, Evacuation> {
        Box::pin(async move { self.plan(request.get_ref()).await.map(Response::new) })
    }

    fn start_evacuation(&self, request: Request<EvacuationRequest>) -> Reply<'_, Evacuation> {
        Box::pin(async move {
            let (author, request) = (Author::of(&request), request.into_inner());
            let (cluster, before) =
                (&request.cluster, self.document.get().by_cluster.get(&request.cluster).map(|it| it.number));
            let plan = self.plan(&request).await?;
            if plan.unreachable_clusters.contains(cluster) && (request.is_failback || !request.is_forced) {
                let replaced = self.failovers.contact(&cluster.as_str().into()).filter(|it| it.has_other_database);
                if let Some(problem) = replaced.and_then(|it| it.problem(cluster)) {
                    return Err(Status::failed_precondition(format!("{problem}; `meridian status` says what to do")));
                }
                let advice = if request.is_failback { "" } else { "; if it is lost, evacuate it by force" };
                return Err(Status::failed_precondition(format!("cluster {cluster} does not respond{advice}")));
            }
            let now = (self.failovers.driver.clock)();
            let start = |all: &mut Evacuations| {
                let last = all.by_cluster.entry(cluster.clone()).or_default();
                let is_concurrent = !request.is_failback && before.unwrap_or(0) != last.number;
                if is_concurrent || is_running(last) && !request.is_forced {
                    return Err(Status::failed_precondition(format!(
                        "an evacuation or failback of cluster {cluster} is in progress; watch it, or abort it first"
                    )));
                }
                // A cluster that has missed the last one still gives a higher number.
                let number = last.number.saturating_add(1).max(now.0 / 1_000_000);
                *last =
                    Evacuation { number, start_time: Some(now.into()), author: author.as_str().into(), ..plan.clone() };
                Ok(last.clone())
            };
            let started = self.document.change(start).await?;
            self.change_workers(&request).await?;
            let (moves, by) = (started.moves.len(), author.as_str());
            tracing::info!(
                cluster,
                is_failback = request.is_failback,
                is_forced = request.is_forced,
                moves,
                by,
                "an evacuation or failback has started"
            );
            // Each cluster tells the quorum whether it is evacuated. If this cluster is lost next, the others must know.
            self.document.synchronize().await;
            Ok(Response::new(started))
        })
    }

    fn list_evacuations(&self, _: Request<ListEvacuationsRequest>) -> Reply<'_, Evacuations> {
        Box::pin(async move {
            let (mut all, view) =
                (Evacuations::clone(&self.document.get()), self.failovers.driver.metadata.clusters().view());
            all.by_cluster.retain(|name, _| view.records.contains_key(&ClusterName::from(name.as_str())));
            Ok(Response::new(all))
        })
    }

    fn abort_evacuation(&self, request: Request<AbortEvacuationRequest>) -> Reply<'_, Evacuation> {
        Box::pin(async move {
            let cluster = request.into_inner().cluster;
            let abort = |all: &mut Evacuations| {
                let running = all.by_cluster.get_mut(&cluster).filter(|it| is_running(it));
                let running = running.ok_or_else(|| {
                    Status::failed_precondition(format!(
                        "no evacuation or failback of cluster {cluster} is in progress"
                    ))
                })?;
                running.is_aborted = true;
                Ok(running.clone())
            };
            self.document.change(abort).await.map(Response::new)
        })
    }

    fn get_survey(&self, request: Request<GetSurveyRequest>) -> Reply<'_, Survey> {
        Box::pin(async move { Ok(Response::new(self.failovers.survey(request.get_ref()).await)) })
    }
}

const MAX_MOVES: usize = 5_000;
const MAX_PARALLEL: i32 = 256;
