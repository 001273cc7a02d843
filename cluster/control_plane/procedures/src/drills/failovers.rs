//! The failovers of a drill, and the failback to the original cluster.

use std::time::Duration;

use failover_client::{Client, Move, NotMoved};
use proto::meridian::{failover::v1::HandOverRequest, placement::v1::Purpose};
use replicator_types::time::duration;
use reports::time::format_timestamp;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::drills::{evidence::FailoverRecord, progress::Route, sites::Sites};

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
    let request = HandOverRequest { max_pause, ..Move { purpose, ..Move::new(namespace, ids, to) }.handover_request() };
    // Other clusters may not know yet that the namespace is active in `from`.
    let client = Client::new(sites.at(from).unwrap_or_else(|| sites.first()));
    let mut handover = client.hand_over(request).await.map_err(|status| status.message().to_owned())?;
    match handover.end().await {
        Ok(ended) => Ok(FailoverRecord {
            at: format_timestamp(sites.now()),
            from: from.into(),
            to: to.into(),
            old_version: ended.old_version,
            new_version: ended.new_version,
            writes_paused_seconds: Some(duration(ended.writes_paused.as_ref()).as_secs_f64()),
            workers: Vec::new(),
        }),
        Err(NotMoved::Ended(ended)) => Err(format!("it stays in {}: {}", ended.active_cluster, ended.reason)),
        Err(unknown) => Err(unknown.to_string()),
    }
}

/// Force a failover, without coordinating with the active cluster.
///
/// # Errors
///
/// As [`hand_over`].
pub(crate) async fn force(sites: &Sites, route: &Route) -> Result<FailoverRecord, String> {
    let (old_version, new_version) = force_route(sites, route).await.map_err(|status| status.message().to_owned())?;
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
async fn force_route(sites: &Sites, Route { namespace, ids, to, .. }: &Route) -> Result<(i64, i64), Status> {
    let before = sites.placement(namespace).await?.version_of(ids).0;
    let client = Client::new(sites.at(to).unwrap_or_else(|| sites.first()));
    let after = client.force(&Move { purpose: Purpose::Temporary, ..Move::new(namespace, ids, to) }).await?;
    Ok((before, after))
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
        let aborted = Client::new(sites.first()).abort(namespace).await;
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
