//! The readiness of the target cluster: what it lacks that the active cluster's streams do not show.

use std::{collections::BTreeSet, time::Duration};

use metadata::Metadata;
use proto::meridian::failover::v1 as wire;
use replicator::{
    ids::ShardId,
    namespace::Namespace,
    version::{ClusterName, FailoverVersion},
};
use tonic::{Code, Status};

use super::wire::format_shards;

/// Queries the target cluster.
pub(super) async fn query(
    metadata: &Metadata,
    namespace: &Namespace,
    to: &ClusterName,
) -> Result<wire::Readiness, Status> {
    let view = metadata.clusters().view();
    let peer = view.peers.get(to).ok_or_else(|| Status::unavailable("it is not connected"))?;
    let mut client = wire::failover_service_client::FailoverServiceClient::new(peer.channel.clone());
    let mut request = tonic::Request::new(wire::GetReadinessRequest { namespace: namespace.name.clone() });
    request.set_timeout(QUERY_TIMEOUT);
    let response = tokio::time::timeout(QUERY_TIMEOUT, client.get_readiness(request)).await;
    response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))).map(tonic::Response::into_inner)
}

/// Rejects a target cluster that lacks something that no stream will deliver. If a stream will deliver it, or the
/// target does not respond or does not know the namespace yet, the handover waits instead.
///
/// # Errors
///
/// FAILED_PRECONDITION, with what the target lacks.
pub(super) async fn check(metadata: &Metadata, namespace: &Namespace, to: &ClusterName) -> Result<(), Status> {
    let response = query(metadata, namespace, to).await;
    let Some(why) = response.ok().and_then(|readiness| quarantined(&readiness, to)) else { return Ok(()) };
    Err(Status::failed_precondition(format!("namespace {} cannot be handed over: {why}", namespace.name)))
}

/// Polls the target cluster until it is ready, and reports its blockers in the meantime.
pub(super) async fn wait_until_ready(
    metadata: &Metadata,
    namespace: &Namespace,
    to: &ClusterName,
    without: &BTreeSet<ClusterName>,
    report: impl Fn(String),
) {
    loop {
        match blocker_text(query(metadata, namespace, to).await, namespace.failover_version, to, without) {
            None => return,
            Some(blockers) => report(blockers),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn blocker_text(
    response: Result<wire::Readiness, Status>,
    version: FailoverVersion,
    to: &ClusterName,
    without: &BTreeSet<ClusterName>,
) -> Option<String> {
    let readiness = match response {
        Ok(readiness) => readiness,
        Err(status) if status.code() == Code::NotFound => {
            return Some(format!("cluster {to} does not know the namespace yet"));
        }
        Err(status) => return Some(format!("cannot query cluster {to}: {}", status.message())),
    };
    if readiness.failover_version < version.0 {
        return Some(format!("cluster {to} has not received failover version {version}"));
    }
    let blockers = all_blockers(&readiness, to, without);
    (!blockers.is_empty()).then(|| blockers.join("; "))
}

/// All blockers of a target cluster.
pub(super) fn all_blockers(
    readiness: &wire::Readiness,
    to: &ClusterName,
    without: &BTreeSet<ClusterName>,
) -> Vec<String> {
    let blockers = [
        quarantined(readiness, to),
        needs_resync(readiness, to),
        unresponsive(readiness, to),
        missing_writes(readiness, to, without),
    ];
    blockers.into_iter().flatten().collect()
}

/// The blocker for quarantined tasks, which only an operator can resolve.
fn quarantined(readiness: &wire::Readiness, to: &ClusterName) -> Option<String> {
    let tasks = readiness.quarantined_tasks;
    (tasks > 0).then(|| format!("cluster {to} has {tasks} quarantined tasks of the namespace"))
}

/// The blocker for shards that still need a resync, because the namespace is new in the target cluster or was lost.
fn needs_resync(readiness: &wire::Readiness, to: &ClusterName) -> Option<String> {
    let shards = format_shards(&readiness.untold_shards.iter().copied().map(ShardId).collect());
    (!readiness.untold_shards.is_empty())
        .then(|| format!("cluster {to} still needs a resync of the namespace in {shards}"))
}

/// The blocker for shards of the target cluster that do not respond, because they are moving between hosts.
fn unresponsive(readiness: &wire::Readiness, to: &ClusterName) -> Option<String> {
    let shards = format_shards(&readiness.silent_shards.iter().copied().map(ShardId).collect());
    (!readiness.silent_shards.is_empty()).then(|| format!("no host of cluster {to} is currently serving {shards}"))
}

/// The blocker for writes that streams from third clusters will deliver, if those clusters are up.
fn missing_writes(readiness: &wire::Readiness, to: &ClusterName, without: &BTreeSet<ClusterName>) -> Option<String> {
    let mut names = readiness.unheard_clusters.clone();
    names.retain(|name| !without.contains(&ClusterName::from(name.as_str())));
    (!names.is_empty()).then(|| {
        let names = names.join(", ");
        format!("cluster {to} may lack writes from {names} (exclude lost clusters with --without)")
    })
}

/// How long the target cluster may take to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    fn readiness() -> wire::Readiness {
        wire::Readiness { failover_version: 3, ..wire::Readiness::default() }
    }

    #[test]
    fn blockers_of_the_target_are_reported() {
        let found =
            |response| blocker_text(response, FailoverVersion(3), &"b".into(), &[ClusterName::from("d")].into());
        let check = |change: fn(&mut wire::Readiness), expected: Option<&str>| {
            let mut readiness = readiness();
            change(&mut readiness);
            assert_eq!(found(Ok(readiness)).as_deref(), expected);
        };
        check(|_| {}, None);
        check(|reported| reported.failover_version = 2, Some("cluster b has not received failover version 3"));
        let tasks = "cluster b has 2 quarantined tasks of the namespace";
        check(|reported| reported.quarantined_tasks = 2, Some(tasks));
        let needs_resync = "cluster b still needs a resync of the namespace in shards 1, 3";
        check(|reported| reported.untold_shards = vec![1, 3], Some(needs_resync));
        let unresponsive = "no host of cluster b is currently serving shards 2, 4";
        check(|reported| reported.silent_shards = vec![2, 4], Some(unresponsive));
        let missing_writes = "cluster b may lack writes from c (exclude lost clusters with --without)";
        check(|reported| reported.unheard_clusters = vec!["c".into(), "d".into()], Some(missing_writes));
        check(|reported| reported.unheard_clusters = vec!["d".into()], None);
        let refused = |status| found(Err(status));
        assert_eq!(refused(Status::not_found("default")).as_deref(), Some("cluster b does not know the namespace yet"));
        assert_eq!(refused(Status::unavailable("gone")).as_deref(), Some("cannot query cluster b: gone"));
    }
}
