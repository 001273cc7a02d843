//! The failovers of a drill, and the failback to the original cluster.

use std::time::Duration;

use proto::{
    meridian::failover::v1::{
        AbortHandoverRequest, HandOverRequest, HandoverResult, failover_service_client::FailoverServiceClient,
        handover_progress::Stage,
    },
    temporal::api::{replication::v1::NamespaceReplicationConfig, workflowservice::v1::UpdateNamespaceRequest},
};
use replicator_types::time::duration;
use reports::time::format_timestamp;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::{
    evidence::FailoverRecord,
    sites::{Client, Sites},
};

/// Fail a namespace over gracefully, without data loss.
///
/// # Errors
///
/// A message that says why the namespace is not active in the target.
pub(crate) async fn hand_over(
    sites: &Sites,
    namespace: &str,
    from: &str,
    to: &str,
    max_pause: Option<prost_types::Duration>,
) -> Result<FailoverRecord, String> {
    let request = HandOverRequest {
        namespace: namespace.to_owned(),
        to_cluster: to.to_owned(),
        max_pause,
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
pub(crate) async fn force(sites: &Sites, namespace: &str, from: &str, to: &str) -> Result<FailoverRecord, String> {
    let before = sites.describe(namespace).await.map_err(|status| status.message().to_owned())?.failover_version;
    let request = UpdateNamespaceRequest {
        namespace: namespace.to_owned(),
        replication_config: Some(NamespaceReplicationConfig {
            active_cluster_name: to.to_owned(),
            ..NamespaceReplicationConfig::default()
        }),
        ..UpdateNamespaceRequest::default()
    };
    let moved = Client::new(sites.at(to).unwrap_or_else(|| sites.first())).update_namespace(request).await;
    Ok(FailoverRecord {
        at: format_timestamp(sites.now()),
        from: from.into(),
        to: to.into(),
        old_version: before,
        new_version: moved.map_err(|status| status.message().to_owned())?.into_inner().failover_version,
        writes_paused_seconds: None,
        workers: Vec::new(),
    })
}

/// Ensure that a namespace is active in its original cluster, aborting any handover in progress.
///
/// # Errors
///
/// A message that says why the failback did not succeed.
pub(crate) async fn fail_back(
    sites: &Sites,
    namespace: &str,
    original: &str,
) -> Result<Option<FailoverRecord>, String> {
    let until = Instant::now() + FAILBACK_TIMEOUT;
    let mut failover = None;
    let mut last = String::new();
    while Instant::now() < until {
        let request = AbortHandoverRequest { namespace: namespace.to_owned() };
        let aborted = FailoverServiceClient::new(sites.first()).abort_handover(request).await;
        // Only this error shows that no handover is in progress.
        let is_idle = aborted.as_ref().is_err_and(|status| status.code() == Code::FailedPrecondition);
        match sites.active(namespace).await {
            Ok(active) if active == original && is_idle => return Ok(failover),
            Ok(active) if is_idle => match hand_over(sites, namespace, &active, original, None).await {
                Ok(moved) => failover = Some(moved),
                Err(why) => last = why,
            },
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

/// Timeout for failing a namespace back to its original cluster.
const FAILBACK_TIMEOUT: Duration = Duration::from_secs(90);
