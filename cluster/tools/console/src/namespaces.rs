//! The page of one namespace.

use askama::Template;
use futures_util::future::join;
use proto::{
    meridian::{
        shares::v1::{GetPlacementRequest, share_service_client::ShareServiceClient},
        timeline::v1::FailoverEntry,
    },
    temporal::api::workflowservice::v1::DescribeNamespaceResponse,
};
use replicator_types::{
    namespace::{GroupMembership, Hold, Holds, removal::is_protected},
    time::Timestamp,
};
use reports::{canary::is_in_progress, time::format_timestamp};
use tonic::Status;

use super::{
    canaries,
    channel::UserChannel,
    deployment::{Deployment, Placement, describe, governed},
    failover_log,
    overview::Findings,
    policies,
    readiness::Protection,
    traffic::{Traffic, format_rate},
    view::{Level, View, render},
};

#[derive(Template)]
#[template(path = "namespace.html")]
struct Namespace {
    name: String,
    active: String,
    shares: Option<String>,
    /// The colour and the percentage of each share.
    bar: Vec<(usize, usize)>,
    others: Vec<String>,
    /// Set unless it is served.
    outage: Option<(Level, &'static str, String)>,
    protection: Option<Protection>,
    rate: String,
    findings: String,
    failover_version: i64,
    group: Option<String>,
    policy: Vec<String>,
    /// The panel of the latest canary.
    canary: String,
    has_running_canary: bool,
    /// The task queue of each hold, which is empty for the whole namespace, and the hold in words.
    holds: Vec<(String, String)>,
    is_protected: bool,
    is_soft_deleted: bool,
    failovers: String,
}

pub(super) async fn show(channel: UserChannel, name: &str, now: Timestamp) -> Result<View, Status> {
    let described = describe(&channel, name).await?;
    let placement = Placement::of(&described);
    // A user may be allowed to see the namespace, and nothing of the cluster.
    let (seen, traffic) = join(Deployment::fetch(&channel), Traffic::fetch(&channel)).await;
    let seen = seen.ok();
    let findings = seen.iter().flat_map(|it| &it.findings).filter(|it| it.namespaces.contains(&placement.name));
    let request = GetPlacementRequest { namespace: name.into() };
    let canary = ShareServiceClient::new(channel.clone()).get_placement(request).await.ok();
    let canary = canary.and_then(|it| it.into_inner().canary);
    let (log, no_quorum) = (failover_log::group(failovers(&channel, name, &described).await), Default::default());
    let quorum = seen.as_ref().map_or(&no_quorum, |seen| &seen.quorum);
    let policy = seen.as_ref().map(|_| governed(quorum, name).and_then(|it| it.policy.clone()).unwrap_or_default());
    let page = Namespace {
        outage: seen.as_ref().map(|seen| seen.availability(name)).filter(|it| it.0 != Level::Good),
        protection: seen.as_ref().map(|seen| Protection::of(seen, &traffic, &placement)),
        rate: format_rate(seen.as_ref().and_then(|seen| traffic.of_namespace(seen, &placement))),
        bar: seen.as_ref().map(|seen| seen.share_bar(name)).unwrap_or_default(),
        findings: render(&Findings(&Vec::from_iter(findings.cloned())))?,
        failover_version: described.failover_version,
        group: GroupMembership::of(&placement.data).map(|it| it.group),
        policy: policy.as_ref().map(policies::effects).unwrap_or_default(),
        canary: canary.as_ref().map(canaries::panel).transpose()?.unwrap_or_default(),
        has_running_canary: canary.as_ref().is_some_and(is_in_progress),
        holds: Holds(&placement.data).in_force(now).map(describe_hold).collect(),
        is_protected: is_protected(&placement.data),
        is_soft_deleted: placement.is_soft_deleted,
        failovers: failover_log::table(&log, quorum, &Vec::from_iter(&canary), MAX_FAILOVERS)?,
        others: placement.standbys,
        active: placement.active,
        shares: placement.shares,
        name: placement.name,
    };
    View::live(&page.name, &page)
}

/// The namespace's entries in the log of failovers. If the log has none, or the user may not read it, the namespace's own record
/// still has times and versions.
async fn failovers(channel: &UserChannel, name: &str, described: &DescribeNamespaceResponse) -> Vec<FailoverEntry> {
    let mut log = failover_log::fetch(channel).await.unwrap_or_default();
    log.retain(|entry| entry.namespace == name);
    if log.is_empty() {
        log.extend(described.failover_history.iter().map(|it| FailoverEntry {
            namespace: name.into(),
            time: it.failover_time,
            failover_version: it.failover_version,
            ..FailoverEntry::default()
        }));
    }
    log
}

fn describe_hold(hold: Hold<'_>) -> (String, String) {
    let subject = hold.task_queue.map_or_else(|| "All task queues".into(), |name| format!("Task queue {name}"));
    let end = hold.until.map_or_else(|| "released".into(), format_timestamp);
    (hold.task_queue.unwrap_or_default().into(), format!("{subject}, until {end}: {}", hold.reason))
}

const MAX_FAILOVERS: usize = 10;
