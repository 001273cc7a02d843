//! `meridian.failover.v1.FailoverService` and its companions: graceful failovers (`handovers`), Temporal's own failover (`active_cluster`), plans (`plan`, `outage`),
//! `evacuations`, the `shares` of split namespaces, and the `log` of what each failover has cost.

pub mod active_cluster;
pub mod evacuations;
mod from_temporal;
pub mod handovers;
pub mod log;
pub mod metrics;
mod outage;
pub mod pause_reaper;
mod plan;
pub mod shares;
mod splitting;
pub mod timeline;
mod traffic;
mod wire;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use failover_client::{Handover, Move, already_handing_over, is_already_handing_over};
use host_calls::{Hosts, Owner};
use metadata::PeerChannel;
use monitoring::doctor::Monitor;
use monitoring::heartbeats::is_unreachable;
use multi_host::forwarding::{Hops, forwarded, is_misrouted, misrouted};
use proto::{
    grpc::Reply,
    meridian::failover::v1::{
        AbortHandoverRequest, AbortHandoverResponse, FailoverPlan, GetReadinessRequest, HandOverRequest,
        HandoverProgress, PlanFailoverRequest, Readiness, failover_service_client::FailoverServiceClient,
        failover_service_server::FailoverService,
    },
};
use quorum_driver::Author;
use reconciliation::{Reconciler, migration::Source};
use replicator::{
    ids::NamespaceId,
    namespace::{
        HandoverParams, Namespace,
        handover::{Stage, change},
    },
    placement::IdSet,
    version::ClusterName,
};
use takeover_readiness::requirements::Waivers;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::{StreamExt, wrappers::UnboundedReceiverStream};
use tonic::{Code, Request, Response, Status, codegen::BoxStream, transport::Channel};

use self::handovers::Driver;

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct Failovers {
    /// Runs handovers.
    pub driver: Driver,
    /// The other hosts, one of which may drive the handover; `None` in a single-host cluster.
    pub hosts: Option<Hosts>,
    /// Copies runs from Temporal.
    pub reconciler: Arc<Reconciler>,
    /// The observations that are at hand in any outage.
    pub monitor: Monitor,
}

impl Failovers {
    fn resolve(&self, name: &str) -> Result<Arc<Namespace>, Status> {
        if name.is_empty() {
            return Err(Status::invalid_argument("namespace is not set"));
        }
        self.driver.metadata.namespaces().resolve(name)
    }

    /// A client for the namespace's active cluster; `None` if that is this cluster.
    fn active_peer(
        &self,
        namespace: &Namespace,
        hops: Hops,
    ) -> Result<Option<FailoverServiceClient<PeerChannel>>, Status> {
        let view = self.driver.metadata.clusters().view();
        if namespace.is_active_in(view.current()) {
            return Ok(None);
        }
        let (name, active) = (&namespace.name, &namespace.home().cluster);
        if hops.from_peer {
            return Err(misrouted(&format!("namespace {name} is failing over to cluster {active}")));
        }
        let peer = view.peers.get(active).ok_or_else(|| {
            Status::failed_precondition(format!("cluster {active}, where {name} is active, is not connected"))
        })?;
        Ok(Some(FailoverServiceClient::new(peer.channel.clone())))
    }

    /// A client for the host that drives the handovers of a namespace; `None` unless that is another host.
    fn handover_owner(
        &self,
        namespace: &Namespace,
        hops: Hops,
    ) -> Result<Option<FailoverServiceClient<Channel>>, Status> {
        match self.hosts.as_ref().map(|hosts| hosts.singleton_owner(&format!("handover {}", namespace.id))) {
            Some(Owner::Remote(_)) if hops.from_host => {
                Err(misrouted(&format!("the handovers of {} are moving to another host", namespace.name)))
            }
            Some(Owner::Remote(host)) => Ok(Some(FailoverServiceClient::new(host.channel()))),
            Some(Owner::Local | Owner::Unassigned) | None => Ok(None),
        }
    }

    /// Begins a handover for a part of this server, as if the author had called the service.
    pub(crate) async fn begin_handover(&self, author: &Author, request: HandOverRequest) -> Result<Handover, Status> {
        let progress = self.hand_over(author.attach_to(Request::new(request))).await?;
        Ok(Handover::new(progress.into_inner()))
    }

    /// Runs each handover that the quorum requests in a task of its own.
    pub async fn serve_quorum(self, mut requests: mpsc::UnboundedReceiver<(NamespaceId, IdSet, ClusterName)>) {
        while let Some((namespace, ids, to)) = requests.recv().await {
            let failovers = self.clone();
            (self.driver.spawn)(Box::pin(async move { failovers.hand_over_for_quorum(namespace, ids, to).await }));
        }
    }

    /// Hands workflow IDs over at the quorum's request, and logs the outcome.
    async fn hand_over_for_quorum(&self, namespace: NamespaceId, ids: IdSet, to: ClusterName) {
        let Some(namespace) = self.driver.metadata.namespaces().get_by_id(namespace) else { return };
        let request = Move::new(&namespace.name, &ids, to.as_str()).handover_request();
        match self.begin_handover(&Author::quorum(), request).await {
            Ok(mut handover) => _ = handover.end().await,
            // The leader repeats its request until the namespace has moved.
            Err(status) if is_already_handing_over(&status) => {}
            Err(status) => {
                tracing::warn!(namespace = namespace.name, %to, status = status.message(), "cannot start the requested handover");
            }
        }
    }

    /// The Temporal cluster in which a namespace is active, if it is active in one.
    fn active_temporal(&self, namespace: &Namespace) -> Option<Source> {
        let active = self.driver.metadata.clusters().view().federation.topology.id_of(&namespace.home().cluster)?;
        self.reconciler.source(&namespace.name).ok().filter(|source| source.id == active)
    }

    /// Starts a handover from Temporal, in the cluster that is to take over.
    async fn take_over(&self, source: Source, request: HandOverRequest) -> Result<BoxStream<HandoverProgress>, Status> {
        let (namespace, view) = (&source.namespace, self.driver.metadata.clusters().view());
        let to = ClusterName::from(request.to_cluster.as_str());
        if !namespace.is_on(&to) || to == namespace.home().cluster {
            return Err(Status::failed_precondition(format!("{to} is not a standby of namespace {}", namespace.name)));
        }
        if to != *view.current() {
            let peer = view
                .peers
                .get(&to)
                .ok_or_else(|| Status::failed_precondition(format!("cluster {to} is not connected")))?;
            let stream = FailoverServiceClient::new(peer.channel.clone()).hand_over(request).await?;
            return Ok(Box::pin(stream.into_inner()));
        }
        let waivers = Waivers { lost_clusters: lost_clusters(namespace, &request)?, is_automatic: false };
        self.driver.inspector().check(namespace, &to, &waivers).await?;
        let holdups = source
            .peer
            .client
            .holdups(&namespace.name)
            .await
            .map_err(|status| active_cluster_error(namespace, status))?;
        if !holdups.is_empty() {
            let text = format!("namespace {} cannot be handed over: {}", namespace.name, holdups.join("; "));
            return Err(Status::failed_precondition(text));
        }
        let (progress, messages) = mpsc::unbounded_channel();
        let takeover = from_temporal::Takeover {
            failovers: self.clone(),
            source,
            waivers,
            catch_up: bounded("catch_up", request.catch_up.as_ref(), DEFAULT_CATCH_UP)?,
            max_pause: bounded("max_pause", request.max_pause.as_ref(), DEFAULT_MAX_PAUSE)?,
            progress,
        };
        (self.driver.spawn)(Box::pin(takeover.run()));
        Ok(Box::pin(UnboundedReceiverStream::new(messages).map(Ok)))
    }

    async fn route_handover(
        &self,
        request: HandOverRequest,
        author: Author,
        hops: Hops,
    ) -> Result<Response<BoxStream<HandoverProgress>>, Status> {
        let (namespace, ids) = self.resolve_move(&request.namespace, &request.ids, &request.to_cluster)?;
        let elsewhere = self.active_peer(&namespace, hops)?;
        self.check_split(&namespace.name, &ids, &request.to_cluster).await?;
        if let Some(source) = self.active_temporal(&namespace) {
            return self.take_over(source, request).await.map(Response::new);
        }
        if let Some(mut active) = elsewhere {
            // The leader asks the cluster that it takes for the active one, and asks again. A peer that cannot authenticate this
            // cluster would record the handover as an operator's.
            if author == Author::quorum() {
                return Err(Status::failed_precondition(format!("namespace {} is not active here", namespace.name)));
            }
            self.driver.metadata.check_name(&namespace, &namespace.home().cluster).await?;
            let stream = active
                .hand_over(author.attach_to(forwarded(request)))
                .await
                .map_err(|status| active_cluster_error(&namespace, status))?;
            return Ok(Response::new(Box::pin(stream.into_inner())));
        }
        if let Some(mut owner) = self.handover_owner(&namespace, hops)? {
            let stream = owner
                .hand_over(author.attach_to(hops.to_host(request)))
                .await
                .map_err(|status| owner_error(&namespace, status))?;
            return Ok(Response::new(Box::pin(stream.into_inner())));
        }
        let to = ClusterName::from(request.to_cluster.as_str());
        let view = self.driver.metadata.clusters().view();
        if let Some(doubt) = self.doubt_after_restore() {
            return Err(Status::unavailable(doubt));
        }
        let checked = change::check(&namespace, &ids, &to, &view.federation);
        checked.map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
        let without = lost_clusters(&namespace, &request)?;
        self.driver.metadata.check_name(&namespace, &to).await?;
        let waivers = Waivers { lost_clusters: without, is_automatic: author == Author::quorum() };
        self.driver.inspector().check(&namespace, &to, &waivers).await?;
        let terms = HandoverParams {
            to,
            ids,
            version: namespace.home().version,
            shards: self.driver.shards.local.shard_count(),
            catch_up: bounded("catch_up", request.catch_up.as_ref(), DEFAULT_CATCH_UP)?,
            max_pause: bounded("max_pause", request.max_pause.as_ref(), DEFAULT_MAX_PAUSE)?,
        };
        let stages = self
            .driver
            .begin(&namespace, terms, waivers, (author, request.purpose()))
            .ok_or_else(|| already_handing_over(&namespace.name))?;
        let (sender, messages) = mpsc::unbounded_channel();
        (self.driver.spawn)(Box::pin(stream_progress(stages, wire::ProgressEncoder::new(&namespace, &view), sender)));
        Ok(Response::new(Box::pin(UnboundedReceiverStream::new(messages).map(Ok))))
    }

    async fn route_abort(
        &self,
        request: AbortHandoverRequest,
        hops: Hops,
    ) -> Result<Response<AbortHandoverResponse>, Status> {
        let namespace = self.resolve(&request.namespace)?;
        if let Some(mut owner) = self.handover_owner(&namespace, hops)? {
            let response = owner.abort_handover(hops.to_host(request)).await;
            return response.map_err(|status| owner_error(&namespace, status));
        }
        // The namespace may have just become active elsewhere, with the switch not yet confirmed.
        if let Some(in_time) = self.driver.running.abort(namespace.id).await {
            return Ok(Response::new(AbortHandoverResponse { in_time }));
        }
        if namespace.placement.is_split() {
            return self.abort_in_other_shares(&namespace, hops).await;
        }
        let elsewhere = self.active_peer(&namespace, hops)?;
        if let Some(source) = self.active_temporal(&namespace) {
            let in_time = source.peer.client.abort_handover(&namespace.name, "an operator aborted it").await?;
            return Ok(Response::new(AbortHandoverResponse { in_time }));
        }
        match elsewhere {
            Some(mut active) => active
                .abort_handover(forwarded(request))
                .await
                .map_err(|status| active_cluster_error(&namespace, status)),
            None => {
                let text = format!("namespace {} is not being handed over", namespace.name);
                Err(Status::failed_precondition(text))
            }
        }
    }

    async fn route_plan(&self, request: PlanFailoverRequest, hops: Hops) -> Result<Response<FailoverPlan>, Status> {
        let (namespace, ids) = self.resolve_move(&request.namespace, &request.ids, &request.to_cluster)?;
        let to = ClusterName::from(request.to_cluster.as_str());
        let elsewhere = match self.active_peer(&namespace, hops) {
            // The active cluster is not connected.
            Err(status) if status.code() == Code::FailedPrecondition => {
                return Ok(Response::new(self.plan_without_active(&namespace, &ids, &to, request.is_urgent).await));
            }
            found => found?,
        };
        let Some(mut active) = elsewhere else {
            // Even a forced failover would be refused, so there is nothing to count.
            self.driver.metadata.check_name(&namespace, &to).await?;
            return Ok(Response::new(self.plan(&namespace, &ids, &to).await));
        };
        let is_urgent = request.is_urgent;
        if let Some(source) = self.active_temporal(&namespace) {
            return Ok(Response::new(self.plan_from_temporal(&source, &to, is_urgent).await));
        }
        if self.contact(&namespace.home().cluster).is_some_and(|it| !it.is_answering())
            && let Some(problem) = self.problem(&namespace.home().cluster).await
        {
            let mut plan = self.plan_without_active(&namespace, &ids, &to, is_urgent).await;
            if self.contact(&namespace.home().cluster).is_some_and(|it| it.has_other_database) {
                plan.blockers.splice(..plan.blockers.len().min(1), [problem]);
            }
            return Ok(Response::new(plan));
        }
        let ask = async {
            self.driver.metadata.check_name(&namespace, &namespace.home().cluster).await?;
            active.plan_failover(forwarded(request)).await
        };
        let response = tokio::select! {
            biased;
            response = timeout(outage::PLAN_TIMEOUT, ask) => response.ok(),
            () = self.until_unresponsive(&namespace.home().cluster), if is_urgent => None,
        };
        match response {
            Some(Ok(response)) => Ok(response),
            Some(Err(status)) if is_misrouted(&status) && !is_urgent || !is_unreachable(&status) => Err(status),
            Some(Err(_)) | None => Ok(Response::new(self.plan_without_active(&namespace, &ids, &to, is_urgent).await)),
        }
    }
}

impl FailoverService for Failovers {
    fn hand_over(&self, request: Request<HandOverRequest>) -> Reply<'_, BoxStream<HandoverProgress>> {
        Box::pin(async move {
            let (author, hops) = (Author::of(&request), Hops::of(request.metadata()));
            hops.retry_misrouted(|| self.route_handover(request.get_ref().clone(), author.clone(), hops)).await
        })
    }

    fn abort_handover(&self, request: Request<AbortHandoverRequest>) -> Reply<'_, AbortHandoverResponse> {
        Box::pin(async move {
            let hops = Hops::of(request.metadata());
            hops.retry_misrouted(|| self.route_abort(request.get_ref().clone(), hops)).await
        })
    }

    fn plan_failover(&self, request: Request<PlanFailoverRequest>) -> Reply<'_, FailoverPlan> {
        Box::pin(async move {
            let (hops, request) = (Hops::of(request.metadata()), request.into_inner());
            match hops.retry_misrouted(|| self.route_plan(request.clone(), hops)).await {
                // No cluster considers itself active, and a forced failover still needs its plan.
                Err(status) if is_misrouted(&status) && hops.is_first() => {
                    let (namespace, ids) = self.resolve_move(&request.namespace, &request.ids, &request.to_cluster)?;
                    let to = request.to_cluster.as_str().into();
                    Ok(Response::new(self.plan_without_active(&namespace, &ids, &to, request.is_urgent).await))
                }
                result => result,
            }
        })
    }

    fn get_readiness(&self, request: Request<GetReadinessRequest>) -> Reply<'_, Readiness> {
        Box::pin(async move {
            let namespace = self.driver.metadata.namespaces().resolve(&request.into_inner().namespace)?;
            let mut readiness = self.driver.inspector().local(&namespace).await;
            readiness.supports_shares &= self.split_obstacle(&namespace).is_none();
            readiness.serving_obstacle = self.serving_obstacle(&namespace).await.unwrap_or_default();
            Ok(Response::new(readiness))
        })
    }
}

/// The third clusters that a handover does not wait for.
fn lost_clusters(namespace: &Namespace, request: &HandOverRequest) -> Result<BTreeSet<ClusterName>, Status> {
    let without: BTreeSet<ClusterName> = request.without_clusters.iter().map(|name| name.as_str().into()).collect();
    let is_third = |name: &ClusterName| {
        namespace.is_on(name) && name.as_str() != request.to_cluster && *name != namespace.home().cluster
    };
    match without.iter().find(|name| !is_third(name)) {
        None => Ok(without),
        Some(name) => Err(Status::invalid_argument(format!(
            "without_clusters: {name} is not a third cluster of namespace {}",
            namespace.name
        ))),
    }
}

/// Streams the progress of a handover until the handover ends or the caller disconnects.
async fn stream_progress(
    mut stages: tokio::sync::watch::Receiver<Stage>,
    encoder: wire::ProgressEncoder,
    sender: mpsc::UnboundedSender<HandoverProgress>,
) {
    loop {
        let stage = stages.borrow_and_update().clone();
        let is_over = matches!(stage, Stage::Finished(_));
        if sender.send(encoder.message(&stage)).is_err() || is_over || stages.changed().await.is_err() {
            return;
        }
    }
}

fn owner_error(namespace: &Namespace, status: Status) -> Status {
    if std::error::Error::source(&status).is_none() {
        return status;
    }
    Status::unavailable(format!("the host that drives handovers of {} is unreachable, try again", namespace.name))
}

fn active_cluster_error(namespace: &Namespace, status: Status) -> Status {
    if std::error::Error::source(&status).is_none() {
        return status;
    }
    Status::unavailable(format!(
        "cluster {}, where {} is active, is unreachable",
        namespace.home().cluster,
        namespace.name
    ))
}

/// Validates a duration from a request, or returns the default if it is unset.
fn bounded(field: &str, given: Option<&prost_types::Duration>, default: Duration) -> Result<Duration, Status> {
    let Some(given) = given else { return Ok(default) };
    let duration = replicator::time::duration(Some(given));
    if duration.is_zero() || MAX_DURATION < duration {
        return Err(Status::invalid_argument(format!(
            "{field} must be positive and at most {} s",
            MAX_DURATION.as_secs()
        )));
    }
    Ok(duration)
}

/// The default limit on the write pause. Clients wait this long for a response.
const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(10);
/// The default time that the target cluster has to nearly catch up.
const DEFAULT_CATCH_UP: Duration = Duration::from_secs(60);
const MAX_DURATION: Duration = Duration::from_secs(3600);
