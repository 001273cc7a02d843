//! The evacuation of a drill, and its failback.

use std::time::Duration;

use proto::meridian::{
    drill::v1::DrillPlan,
    evacuation::v1::{
        AbortEvacuationRequest, Evacuation, EvacuationRequest, ListEvacuationsRequest, MoveState, Selector,
        evacuation_service_client::EvacuationServiceClient as Client,
    },
};
use replicator_types::time::duration;
use reports::{evacuation::is_running, time::format_timestamp};
use tokio::time::sleep;
use tonic::Status;

use crate::drills::{evidence::FailoverRecord, sites::Sites};

/// The evacuation of a drill. Its last pattern matches no namespace, and tells it from an operator's evacuation.
pub(crate) fn request(plan: &DrillPlan, drill: &str, namespaces: Vec<String>) -> EvacuationRequest {
    EvacuationRequest {
        to_cluster: plan.to_cluster.clone(),
        is_failback: false,
        is_forced: plan.is_forced,
        max_pause: plan.max_pause,
        ..failback(&plan.evacuated_cluster, drill, namespaces)
    }
}

/// Brings back the drill's namespaces, and none that has left the cluster for another reason.
pub(crate) fn failback(cluster: &str, drill: &str, mut patterns: Vec<String>) -> EvacuationRequest {
    patterns.push(mark(drill));
    let selector = Some(Selector { patterns, ..Selector::default() });
    EvacuationRequest { cluster: cluster.into(), is_failback: true, selector, ..EvacuationRequest::default() }
}

fn mark(drill: &str) -> String {
    format!("(drill {drill})")
}

/// The plan of a drill's evacuation.
pub(crate) async fn plan(sites: &Sites, plan: &DrillPlan) -> Result<Evacuation, Status> {
    let cluster = &plan.evacuated_cluster;
    let is_in_use =
        |last: Evacuation| is_running(&last) || last.is_cluster_evacuated || !last.evacuated_namespaces.is_empty();
    if latest(sites, cluster).await?.is_some_and(is_in_use) {
        return Err(Status::failed_precondition(format!("cluster {cluster} is evacuated; fail back first")));
    }
    let request = EvacuationRequest { selector: plan.selector.clone(), ..request(plan, "", Vec::new()) };
    let planned = Client::new(sites.first()).plan_evacuation(request).await?.into_inner();
    match planned.moves.iter().find(|it| it.to_cluster.is_empty()) {
        Some(stuck) => {
            Err(Status::failed_precondition(format!("namespace {} cannot move: {}", stuck.namespace, stuck.reason)))
        }
        None if planned.moves.is_empty() => {
            Err(Status::failed_precondition(format!("no replicated namespace is active in {cluster}")))
        }
        None => Ok(planned),
    }
}

/// The members of a namespace's group, in their order. A scheduled drill may not list namespaces, but may ask for a plan.
pub(crate) async fn members(
    sites: &Sites,
    group: &str,
    namespace: &str,
    [from, to]: [&String; 2],
) -> Result<Vec<String>, Status> {
    let selector = Some(Selector { patterns: vec![namespace.into()], ..Selector::default() });
    let request =
        EvacuationRequest { cluster: from.clone(), to_cluster: to.clone(), selector, ..EvacuationRequest::default() };
    let moves = Client::new(sites.first()).plan_evacuation(request).await?.into_inner().moves;
    Ok(moves.into_iter().filter(|it| it.group == group).map(|it| it.namespace).collect())
}

/// Starts an evacuation or a failback, and returns it once it has ended.
pub(crate) async fn run(sites: &Sites, request: EvacuationRequest) -> Result<Evacuation, String> {
    let started =
        Client::new(sites.first()).start_evacuation(request).await.map_err(|status| status.message().to_owned())?;
    until_ended(sites, started.into_inner()).await
}

/// Aborts what is left of a drill's evacuation, and fails back.
pub(crate) async fn undo(sites: &Sites, cluster: &str, drill: &str, namespaces: Vec<String>) -> Result<(), String> {
    let Some(last) = latest(sites, cluster).await.map_err(|status| status.message().to_owned())? else { return Ok(()) };
    let request = last.request.clone().unwrap_or_default();
    // An operator who has evacuated the cluster meanwhile had a reason.
    if !request.selector.is_some_and(|it| it.patterns.contains(&mark(drill))) {
        return Ok(());
    }
    if is_running(&last) && !request.is_failback {
        let _ = Client::new(sites.first()).abort_evacuation(AbortEvacuationRequest { cluster: cluster.into() }).await;
    }
    let mut last = until_ended(sites, last).await?;
    if !request.is_failback || last.moves.iter().any(|it| it.state() != MoveState::Moved) {
        last = run(sites, failback(cluster, drill, namespaces)).await?;
    }
    last.moves.iter().try_for_each(|it| {
        failover(&last, &it.namespace).map(drop).map_err(|why| format!("namespace {}: {why}", it.namespace))
    })
}

/// The failover of one namespace in an evacuation that has ended.
pub(crate) fn failover(ended: &Evacuation, namespace: &str) -> Result<FailoverRecord, String> {
    let moved = ended.moves.iter().find(|it| it.namespace == namespace).ok_or("another failover has moved it")?;
    if moved.state() != MoveState::Moved {
        return Err(if ended.is_aborted { "an operator aborted the evacuation".into() } else { moved.reason.clone() });
    }
    Ok(FailoverRecord {
        at: format_timestamp(moved.end_time.unwrap_or_default().into()),
        from: moved.from_cluster.as_str().into(),
        to: moved.to_cluster.as_str().into(),
        old_version: moved.old_version,
        new_version: moved.new_version,
        writes_paused_seconds: moved.writes_paused.map(|paused| duration(Some(&paused)).as_secs_f64()),
        workers: Vec::new(),
    })
}

async fn latest(sites: &Sites, cluster: &str) -> Result<Option<Evacuation>, Status> {
    let all = sites.call_any(RETRY_TIMEOUT, |channel| async move {
        Client::new(channel).list_evacuations(ListEvacuationsRequest {}).await
    });
    Ok(all.await?.into_inner().by_cluster.remove(cluster))
}

async fn until_ended(sites: &Sites, mut known: Evacuation) -> Result<Evacuation, String> {
    let cluster = known.request.clone().unwrap_or_default().cluster;
    let mut changed = tokio::time::Instant::now();
    while is_running(&known) {
        sleep(POLL_INTERVAL).await;
        match latest(sites, &cluster).await.map_err(|status| status.message().to_owned())? {
            Some(latest) if known.number < latest.number => {
                return Err("a later evacuation has replaced the drill's".into());
            }
            Some(latest) if known.number == latest.number && known != latest => {
                (known, changed) = (latest, tokio::time::Instant::now())
            }
            _ if STALL_TIMEOUT < changed.elapsed() => return Err("the evacuation makes no progress".into()),
            _ => {}
        }
    }
    Ok(known)
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than any move is retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(180);
