//! The failovers of a drill, and the failback to the original cluster.

use std::time::Duration;

use proto::{
    meridian::failover::v1::{
        AbortHandoverRequest, HandOverRequest, HandoverResult, failover_service_client::FailoverServiceClient,
        handover_progress::Stage,
    },
    meridian::placement::v1::Purpose,
    meridian::shares::v1::{ForceMoveRequest, share_service_client::ShareServiceClient},
    temporal::api::{replication::v1::NamespaceReplicationConfig, workflowservice::v1::UpdateNamespaceRequest},
};
use replicator_types::time::duration;
use reports::time::format_timestamp;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::{
    evidence::FailoverRecord,
    progress::Route,
    sites::{Client, Sites, parse_placement},
};

/// Fail a namespace over gracefully, without data loss.
///
/// # Errors
///
/// A message that says why the namespace is not active in the target.
pub(crate) async fn hand_over(
    sites: &Sites,
    Route { namespace, ids, .. }: &Route,
    (from, to): (&str, &str),
    purpose: Purpose,
    max_pause: Option<prost_types::Duration>,
) -> Result<FailoverRecord, String> {
    let request = HandOverRequest {
        namespace: namespace.to_owned(),
        to_cluster: to.to_owned(),
        max_pause,
        ids: ids.to_wire(),
        purpose: purpose.into(),
        ..HandOverRequest::default()
    };
    // Other clusters may not know yet that the namespace is active in `from`.
    let connection = sites.at(from).unwrap_or_else(|| sites.first());
    let stream = FailoverServiceClient::new(connection).hand_over(request).await;
    let mut stream = stream.map_err(|status| status.message().to_owned())?.into_inner();
    while let Some(progress) = stream.message().await.map_err(|status| status.message().to_owned())? {
        let Some(Stage::Ended(ended)) = progress.stage else { continue };
        if ended.result() != HandoverResult::Moved {
            return Err(format!("it stays in {}: {}", ended.active_cluster, ended.reason));
        }
        return Ok(FailoverRecord {
            at: format_timestamp(sites.now()),
            from: from.into(),
            to: to.into(),
            old_version: ended.old_version,
            new_version: ended.new_version,
            writes_paused_seconds: Some(duration(ended.writes_paused.as_ref()).as_secs_f64()),
            workers: Vec::new(),
        });
    }
    Err("the server stopped telling how the failover goes".to_owned())
}

/// Force a failover, without coordinating with the active cluster.
///
/// # Errors
///
/// As [`hand_over`].
pub(crate) async fn force(sites: &Sites, route: &Route) -> Result<FailoverRecord, String> {
    let moved = if route.ids.is_all() { force_all(sites, route).await } else { force_share(sites, route).await };
    let (old_version, new_version) = moved.map_err(|status| status.message().to_owned())?;
    Ok(FailoverRecord {
        at: format_timestamp(sites.now()),
        from: route.home.as_str().into(),
        to: route.to.as_str().into(),
        old_version,
        new_version,
        writes_paused_seconds: None,
        workers: Vec::new(),
    })
}

/// Returns the old and the new failover version.
async fn force_all(sites: &Sites, Route { namespace, to, .. }: &Route) -> Result<(i64, i64), Status> {
    let before = sites.describe(namespace).await?.failover_version;
    let request = UpdateNamespaceRequest {
        namespace: namespace.to_owned(),
        replication_config: Some(NamespaceReplicationConfig {
            active_cluster_name: to.to_owned(),
            ..NamespaceReplicationConfig::default()
        }),
        ..UpdateNamespaceRequest::default()
    };
    let moved = Client::new(sites.at(to).unwrap_or_else(|| sites.first())).update_namespace(request).await?;
    Ok((before, moved.into_inner().failover_version))
}

async fn force_share(sites: &Sites, Route { namespace, ids, to, .. }: &Route) -> Result<(i64, i64), Status> {
    let before = sites.placement(namespace).await?;
    let request = ForceMoveRequest {
        namespace: namespace.clone(),
        to_cluster: to.clone(),
        ids: ids.to_wire(),
        purpose: Purpose::Temporary.into(),
    };
    let moved = ShareServiceClient::new(sites.at(to).unwrap_or_else(|| sites.first())).force_move(request).await?;
    Ok((before.version_of(ids).0, parse_placement(moved.get_ref())?.version_of(ids).0))
}

/// Ensure that the workflows of a drill are back where they belong, aborting any handover in progress.
///
/// # Errors
///
/// A message that says why the failback did not succeed.
pub(crate) async fn fail_back(sites: &Sites, route: &Route) -> Result<Option<FailoverRecord>, String> {
    let (namespace, original) = (route.namespace.as_str(), route.home.as_str());
    let until = Instant::now() + FAILBACK_TIMEOUT;
    let mut failover = None;
    let mut last = String::new();
    while Instant::now() < until {
        let request = AbortHandoverRequest { namespace: namespace.to_owned() };
        let aborted = FailoverServiceClient::new(sites.first()).abort_handover(request).await;
        // Only this error shows that no handover is in progress.
        let is_idle = aborted.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
        match whereabouts(sites, route).await {
            Ok((active, belongs)) if active == belongs && is_idle => return Ok(failover),
            Ok((active, belongs)) if is_idle => {
                match hand_over(sites, route, (&active, &belongs), Purpose::Return, None).await {
                    Ok(moved) => failover = Some(moved),
                    Err(why) => last = why,
                }
            }
            Ok(_) => aborted
                .as_ref()
                .map_or_else(Status::message, |_| "a handover is still in progress")
                .clone_into(&mut last),
            Err(status) => status.message().clone_into(&mut last),
        }
        sleep(Duration::from_millis(250)).await;
    }
    Err(format!("it could not be brought back to {original}: {last}"))
}

/// The cluster in which the workflows of a drill are active, and the one to which they belong. A share belongs with the rest of its
/// namespace, which may have failed over during the drill.
async fn whereabouts(sites: &Sites, Route { namespace, ids, home, .. }: &Route) -> Result<(String, String), Status> {
    if ids.is_all() {
        return Ok((sites.active(namespace).await?, home.clone()));
    }
    let placement = sites.placement(namespace).await?;
    let belongs = match &Vec::from_iter(placement.clusters_of(&ids.complement()))[..] {
        [only] => only.to_string(),
        _ => home.clone(),
    };
    let away = placement.clusters_of(ids).iter().map(ToString::to_string).find(|cluster| *cluster != belongs);
    Ok((away.unwrap_or_else(|| belongs.clone()), belongs))
}

/// Timeout for failing a namespace back to its original cluster.
const FAILBACK_TIMEOUT: Duration = Duration::from_secs(90);
