//! The page of one namespace.

use askama::Template;
use replicator_types::{namespace::GroupMembership, time::Timestamp};
use reports::time::format_timestamp;
use tonic::Status;

use super::{
    channel::UserChannel,
    deployment::{Deployment, Placement, describe, governed},
    overview::Findings,
    policies,
    view::{Level, View, render},
};

#[derive(Template)]
#[template(path = "namespace.html")]
struct Namespace {
    name: String,
    active: String,
    shares: Option<String>,
    others: Vec<String>,
    /// Set unless it is served.
    outage: Option<(Level, &'static str, String)>,
    findings: String,
    failover_version: i64,
    group: Option<String>,
    policy: Vec<String>,
    /// The time and failover version of each failover, newest first.
    failovers: Vec<(String, i64)>,
}

pub(super) async fn show(channel: UserChannel, name: &str) -> Result<View, Status> {
    let described = describe(&channel, name).await?;
    let Placement { name, active, standbys, shares } = Placement::of(&described);
    // A user may be allowed to see the namespace, and nothing of the cluster.
    let seen = Deployment::fetch(&channel).await.ok();
    let findings =
        Vec::from_iter(seen.iter().flat_map(|it| &it.findings).filter(|it| it.namespaces.contains(&name)).cloned());
    let failovers = described.failover_history.iter().rev().take(10).map(|failover| {
        let at = failover.failover_time.as_ref().map(Timestamp::from).unwrap_or_default();
        (format_timestamp(at), failover.failover_version)
    });
    let policy =
        seen.as_ref().map(|seen| governed(&seen.quorum, &name).and_then(|it| it.policy.clone()).unwrap_or_default());
    let page = Namespace {
        outage: seen.map(|seen| seen.availability(&name)).filter(|it| it.0 != Level::Good),
        findings: render(&Findings(&findings))?,
        failover_version: described.failover_version,
        group: described.namespace_info.as_ref().and_then(|info| GroupMembership::of(&info.data)).map(|it| it.group),
        policy: policy.as_ref().map(policies::effects).unwrap_or_default(),
        failovers: failovers.collect(),
        others: standbys,
        active,
        shares,
        name,
    };
    View::live(&page.name, &page)
}
