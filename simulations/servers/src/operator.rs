//! An operator: connects the clusters, registers the namespace, and fails it over with the calls that
//! `meridian failover`, `evacuate` and `failback` make.

use std::time::Duration;

use proto::{
    meridian::evacuation::v1::{
        EvacuationRequest, Evacuations, ListEvacuationsRequest, MoveState,
        evacuation_service_client::EvacuationServiceClient,
    },
    meridian::failover::v1::{
        HandOverRequest, HandoverResult, failover_service_client::FailoverServiceClient, handover_progress::Stage,
    },
    meridian::shares::v1::{ForceMoveRequest, StartCanaryRequest, share_service_client::ShareServiceClient},
    temporal::api::{
        operatorservice::v1::{AddOrUpdateRemoteClusterRequest, operator_service_client::OperatorServiceClient},
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::{DescribeNamespaceRequest, RegisterNamespaceRequest, UpdateNamespaceRequest},
    },
};
use replicator::{
    ids::NamespaceId,
    namespace::Force,
    placement::{BUCKETS, IdSet},
    time::proto_duration,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status, metadata::MetadataValue};

use crate::{
    callers::{Callers, Tolerance, is_retried},
    client::{NAMESPACE, workflow_id},
    plan::{CLUSTERS, Failover, Scope},
};

/// The name of a cluster.
pub(crate) fn name(cluster: usize) -> &'static str {
    ["a", "b"][cluster]
}

/// Connects the clusters and registers the namespace, active in the first. Returns its id once every cluster knows it.
pub(crate) async fn prepare(callers: &Callers, addresses: &[String]) -> NamespaceId {
    for here in 0..CLUSTERS {
        let there = addresses.iter().enumerate().filter(|(there, _)| *there != here);
        for (_, address) in there {
            let request = AddOrUpdateRemoteClusterRequest {
                frontend_address: address.clone(),
                enable_remote_cluster_connection: true,
                enable_replication: true,
                ..Default::default()
            };
            let client = OperatorServiceClient::new(callers.channel(here, here));
            let join = || {
                let (mut client, request) = (client.clone(), request.clone());
                async move { client.add_or_update_remote_cluster(request).await }
            };
            retry("AddOrUpdateRemoteCluster", callers, join).await;
        }
    }
    let cluster = |number| ClusterReplicationConfig { cluster_name: name(number).into(), ..Default::default() };
    let request = RegisterNamespaceRequest {
        namespace: NAMESPACE.into(),
        workflow_execution_retention_period: Some(proto_duration(RETENTION)),
        clusters: (0..CLUSTERS).map(cluster).collect(),
        active_cluster_name: name(0).into(),
        is_global_namespace: true,
        ..Default::default()
    };
    let register = || {
        let (mut client, request) = (callers.client(0, 0), request.clone());
        async move { client.register_namespace(request).await }
    };
    retry("RegisterNamespace", callers, register).await;
    let mut id = None;
    for cluster in 0..CLUSTERS {
        while id.is_none() || cluster > 0 {
            let request = DescribeNamespaceRequest { namespace: NAMESPACE.into(), ..Default::default() };
            let mut client = callers.client(cluster, cluster);
            let described = client.describe_namespace(request);
            let known = callers.once("DescribeNamespace", Tolerance::UntilReplicated, described).await;
            if let Some(info) = known.and_then(|known| known.namespace_info) {
                id = NamespaceId::parse(&info.id).ok();
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
    id.unwrap_or(NamespaceId::from_bytes([0; 16]))
}

/// Retries a call until it succeeds.
pub(crate) async fn retry<T, A>(method: &'static str, callers: &Callers, mut call: impl FnMut() -> A) -> T
where
    A: Future<Output = Result<tonic::Response<T>, Status>>,
{
    loop {
        if let Some(response) = callers.once(method, Tolerance::UntilReplicated, call()).await {
            return response;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Fails the namespace over. A refusal is accepted and not retried: a real operator would check and try again later.
pub(crate) async fn fail_over(callers: Callers, failover: Failover) {
    let Failover { to, is_forced, via, .. } = failover;
    let ids = match failover.scope {
        _ if failover.is_evacuation => return evacuate(&callers, failover).await,
        Scope::Canary(percent) => return start_canary(&callers, via, to, percent).await,
        Scope::All => IdSet::ALL,
        Scope::Percent(percent) => IdSet::select("", percent),
        Scope::Prefix(number) => IdSet::select(&workflow_id(number), BUCKETS),
    };
    match is_forced {
        true if ids.is_all() => force(&callers, to).await,
        true => force_share(&callers, to, &ids).await,
        false => hand_over(&callers, via, to, &ids).await,
    }
}

async fn start_canary(callers: &Callers, via: usize, to: usize, percent: u32) {
    let seconds = |count| Some(proto_duration(Duration::from_secs(count)));
    let request = StartCanaryRequest {
        namespace: NAMESPACE.into(),
        to_cluster: name(to).into(),
        steps: vec![percent, BUCKETS],
        observe: seconds(4),
        max_observe: seconds(12),
        min_tasks: 2,
        max_pause: seconds(3),
        catch_up: seconds(10),
        without_clusters: Vec::new(),
    };
    callers.ledger.note(format!("the operator asks {} for {request:?}", name(via)));
    match timeout(CALL_TIMEOUT, ShareServiceClient::new(callers.channel(via, via)).start_canary(request)).await {
        Ok(Ok(_)) => callers.ledger.count("operator: canary"),
        Ok(Err(status)) => record_refusal(callers, "StartCanary", &status),
        Err(_) => callers.ledger.count("operator: no answer"),
    }
}

async fn force_share(callers: &Callers, to: usize, ids: &IdSet) {
    callers.ledger.note(format!("the operator forces {ids} to {}", name(to)));
    let request = ForceMoveRequest {
        namespace: NAMESPACE.into(),
        to_cluster: name(to).into(),
        ids: ids.to_wire(),
        ..Default::default()
    };
    match timeout(CALL_TIMEOUT, ShareServiceClient::new(callers.channel(to, to)).force_move(forced(request))).await {
        Ok(Ok(_)) => callers.ledger.count("operator: forced a share"),
        Ok(Err(status)) => record_refusal(callers, "ForceMove", &status),
        Err(_) => callers.ledger.count("operator: no answer"),
    }
}

/// Starts a failback to the target if it is evacuated, and otherwise an evacuation of the other cluster.
async fn evacuate(callers: &Callers, Failover { to, is_forced, via, .. }: Failover) {
    let is_failback = evacuations(callers, via)
        .await
        .is_some_and(|all| all.by_cluster.get(name(to)).is_some_and(|it| it.is_cluster_evacuated));
    let (cluster, to_cluster) = if is_failback { (name(to), "") } else { (name(1 - to), name(to)) };
    let request = EvacuationRequest {
        cluster: cluster.into(),
        to_cluster: to_cluster.into(),
        is_failback,
        is_forced,
        max_pause: Some(proto_duration(Duration::from_secs(3))),
        catch_up: Some(proto_duration(Duration::from_secs(10))),
        ..Default::default()
    };
    callers.ledger.note(format!("the operator asks {} for {request:?}", name(via)));
    match timeout(CALL_TIMEOUT, EvacuationServiceClient::new(callers.channel(via, via)).start_evacuation(request)).await
    {
        Ok(Ok(_)) => callers.ledger.count(if is_failback { "operator: failback" } else { "operator: evacuation" }),
        Ok(Err(status)) => record_refusal(callers, "StartEvacuation", &status),
        Err(_) => callers.ledger.count("operator: no answer"),
    }
}

async fn evacuations(callers: &Callers, cluster: usize) -> Option<Evacuations> {
    let mut client = EvacuationServiceClient::new(callers.channel(cluster, cluster));
    callers
        .once("ListEvacuations", Tolerance::UntilReplicated, client.list_evacuations(ListEvacuationsRequest {}))
        .await
}

/// Why the evacuations are not over: a move has not ended, or the clusters have different records.
pub(crate) async fn pending_evacuation(callers: &Callers) -> Option<String> {
    let (one, other) = (evacuations(callers, 0).await, evacuations(callers, 1).await);
    let mut moves = one.iter().flat_map(|all| all.by_cluster.values()).flat_map(|it| &it.moves);
    let has_ended = one.is_some() && one == other && moves.all(|it| MoveState::Moving < it.state());
    (!has_ended).then(|| format!("the evacuations are {one:?} in a, and {other:?} in b"))
}

/// Marks a failover as `meridian failover --force --unreachable-target` does.
pub(crate) fn forced<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(Force::HEADER, MetadataValue::from_static(Force::Always.as_str()));
    request
}

async fn force(callers: &Callers, to: usize) {
    callers.ledger.note(format!("the operator forces {NAMESPACE} to {}", name(to)));
    let config = NamespaceReplicationConfig { active_cluster_name: name(to).into(), ..Default::default() };
    let request =
        UpdateNamespaceRequest { namespace: NAMESPACE.into(), replication_config: Some(config), ..Default::default() };
    let mut client = callers.client(to, to);
    match timeout(CALL_TIMEOUT, client.update_namespace(forced(request))).await {
        Ok(Ok(response)) => {
            callers.ledger.count("operator: forced");
            callers.ledger.note(format!("{} is active under {}", name(to), response.into_inner().failover_version));
        }
        Ok(Err(status)) => record_refusal(callers, "UpdateNamespace", &status),
        Err(_) => callers.ledger.count("operator: no answer"),
    }
}

async fn hand_over(callers: &Callers, via: usize, to: usize, ids: &IdSet) {
    callers.ledger.note(format!("the operator asks {} to hand {ids} of {NAMESPACE} over to {}", name(via), name(to)));
    let request = HandOverRequest {
        namespace: NAMESPACE.into(),
        to_cluster: name(to).into(),
        max_pause: Some(proto_duration(Duration::from_secs(3))),
        catch_up: Some(proto_duration(Duration::from_secs(10))),
        without_clusters: Vec::new(),
        ids: ids.to_wire(),
        ..Default::default()
    };
    let mut client = FailoverServiceClient::new(callers.channel(via, via));
    let mut stages = match timeout(CALL_TIMEOUT, client.hand_over(request)).await {
        Ok(Ok(stages)) => stages.into_inner(),
        Ok(Err(status)) => return record_refusal(callers, "HandOver", &status),
        Err(_) => return callers.ledger.count("operator: no answer"),
    };
    loop {
        let stage = match timeout(CALL_TIMEOUT, stages.message()).await {
            Ok(Ok(Some(progress))) => progress.stage,
            Ok(Ok(None) | Err(_)) => return callers.ledger.count("operator: handover interrupted"),
            Err(_) => return callers.ledger.count("operator: no answer"),
        };
        let Some(Stage::Ended(ended)) = stage else { continue };
        callers.ledger.note(format!("the handover ended: {ended:?}"));
        return callers.ledger.count(match ended.result() {
            HandoverResult::Moved => "operator: handed over",
            HandoverResult::Kept => "operator: handover abandoned",
            HandoverResult::TakenBack => "operator: handover taken back",
            HandoverResult::Overtaken => "operator: handover superseded",
            HandoverResult::Unspecified => "operator: handover without a result",
        });
    }
}

/// Records a refusal. One is expected when the namespace is already active in the target or failing over, or the other
/// side is unreachable.
fn record_refusal(callers: &Callers, method: &'static str, status: &Status) {
    callers.ledger.count("operator: refused");
    callers.ledger.note(format!("{method} is refused: {}", status.message()));
    if status.code() != Code::FailedPrecondition && !is_retried(status.code()) {
        callers.report_unexpected(method, status);
    }
}

const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const CALL_TIMEOUT: Duration = Duration::from_secs(40);
const RETENTION: Duration = Duration::from_secs(3 * 24 * 3600);
