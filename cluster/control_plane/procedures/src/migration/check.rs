//! Finds out, without changing anything, whether namespaces can move from Temporal.

use std::collections::BTreeMap;

use os::Failed;
use proto::temporal::{
    api::operatorservice::v1::ListClustersRequest,
    server::api::adminservice::v1::{DescribeClusterRequest, DescribeClusterResponse},
};
use replicator_types::version::TemporalServer;
use temporal_client::{OPEN_RUNS, runs_query, server_of};
use tonic::Code;

use crate::migration::{
    report::{NamespaceReport, Problem, Report, Size, Temporal},
    side::{Namespace, Pace, Side, call},
};

/// The two clusters, with their descriptions.
pub struct Clusters {
    /// The source.
    pub temporal: Side,
    /// The target.
    pub meridian: Side,
    pub(crate) theirs: DescribeClusterResponse,
    pub(crate) ours: DescribeClusterResponse,
    server: TemporalServer,
}

impl Clusters {
    /// Asks both clusters what they are.
    pub async fn describe(temporal: Side, meridian: Side) -> Result<Self, Failed> {
        let request = DescribeClusterRequest::default();
        let theirs = call!(temporal, admin.describe_cluster(request)).map_err(|status| {
            let failed = temporal.failed("call the admin service")(status.clone());
            match status.code() {
                Code::PermissionDenied | Code::Unimplemented => Failed(format!(
                    "{failed}; a migration needs a system administrator's rights, `meridian import` does not"
                )),
                _ => failed,
            }
        })?;
        let ours = call!(meridian, admin.describe_cluster(request)).map_err(meridian.failed("describe the cluster"))?;
        if server_of(&ours).is_some() {
            return Err(Failed(format!("{} is a Temporal cluster: name Meridian with --address", meridian.address)));
        }
        let server = server_of(&theirs)
            .ok_or_else(|| Failed(format!("{} is a Meridian cluster: use `meridian cluster add`", temporal.address)))?;
        Ok(Self { temporal, meridian, theirs, ours, server })
    }

    /// A report that names Temporal, and nothing else yet.
    pub fn empty_report(&self) -> Report {
        let (cluster, version) = (self.theirs.cluster_name.as_str().into(), self.server.version.as_str().into());
        Report {
            temporal: Some(Temporal { cluster, version, shards: self.theirs.history_shard_count }),
            ..Report::default()
        }
    }

    /// Says what must be done first, and how much there is to copy. Changes nothing.
    pub async fn check(&self, namespaces: &[String], pace: &Pace) -> Result<Report, Failed> {
        let problems = problems(&self.theirs, &self.ours, &self.other_regions().await?);
        let mut report = Report { problems, ..self.empty_report() };
        if !self.server.is_at_least(OLDEST_TESTED) || self.server.is_at_least(NEWEST_TESTED + 1) {
            let text = format!(
                "only Temporal 1.{OLDEST_TESTED} and 1.{NEWEST_TESTED} are tested: rehearse with a spare namespace"
            );
            report.notes.push(text.into());
        }
        report.notes.extend([FORWARDING.into(), REQUEST_IDS.into()]);
        for name in namespaces {
            report.problems.extend(self.namespace_problem(name).await?.map(|text| problem(text, [])));
            if self.temporal.namespace(name).await?.is_some() {
                report.namespaces.push(self.survey(name, pace).await?);
            }
        }
        Ok(report)
    }

    /// The other clusters of Meridian's deployment, by their initial failover versions.
    async fn other_regions(&self) -> Result<BTreeMap<i64, String>, Failed> {
        let request = ListClustersRequest { page_size: 1000, ..Default::default() };
        let listed = call!(self.meridian, operator.list_clusters(request));
        let all = listed.map_err(self.meridian.failed("list the clusters"))?.clusters.into_iter();
        let others = all.filter(|it| ![&self.ours.cluster_name, &self.theirs.cluster_name].contains(&&it.cluster_name));
        Ok(others.map(|it| (it.initial_failover_version, it.cluster_name)).collect())
    }

    async fn namespace_problem(&self, name: &str) -> Result<Option<String>, Failed> {
        let Some(theirs) = self.temporal.namespace(name).await? else {
            return Ok(Some(format!("Temporal has no namespace {name}")));
        };
        let ours = self.meridian.namespace(name).await?;
        if ours.as_ref().is_some_and(|ours| ours.id() != theirs.id()) {
            return Ok(Some(format!("Meridian has another namespace with the name {name}: delete that one")));
        }
        if ours.as_ref().is_some_and(|ours| !ours.0.is_global_namespace) {
            return Ok(Some(format!("namespace {name} was imported into Meridian, and cannot be replicated as well")));
        }
        let known = ours.as_ref().map(Namespace::clusters).unwrap_or_default();
        let is_stranger = |cluster: &&str| {
            *cluster != self.theirs.cluster_name && *cluster != self.ours.cluster_name && !known.contains(cluster)
        };
        let stranger = theirs.clusters().into_iter().find(is_stranger);
        Ok(stranger
            .map(|cluster| format!("namespace {name} is also replicated to {cluster}: remove that cluster from it")))
    }

    async fn survey(&self, name: &str, pace: &Pace) -> Result<NamespaceReport, Failed> {
        let (client, failed) = (&self.temporal.client, self.temporal.failed("count the runs"));
        let query = runs_query(pace.closed_within.map(|within| os::wall_clock() - within));
        let (open_runs, all) = (
            client.count_runs(name, OPEN_RUNS).await.map_err(&failed)?,
            client.count_runs(name, &query).await.map_err(&failed)?,
        );
        let holdups = client.holdups(name).await.map_err(&failed)?;
        Ok(NamespaceReport {
            size: Some(Size { open_runs, closed_runs: (all - open_runs).max(0) }),
            holdups: holdups.into_iter().map(Into::into).collect(),
            ..NamespaceReport::new(name)
        })
    }
}

/// What keeps Temporal from being connected to Meridian's cluster, and so to the other regions of its deployment.
fn problems(
    theirs: &DescribeClusterResponse,
    ours: &DescribeClusterResponse,
    other_regions: &BTreeMap<i64, String>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    let metadata = |cluster: &DescribeClusterResponse, increment: i64, initial: i64| {
        [
            "clusterMetadata:".to_owned(),
            "  enableGlobalNamespace: true".to_owned(),
            format!("  failoverVersionIncrement: {increment}"),
            "  clusterInformation:".to_owned(),
            format!("    {}:", cluster.cluster_name),
            format!("      initialFailoverVersion: {initial}"),
        ]
    };
    let other_than = |taken: i64| {
        let is_free = |version: &i64| *version != taken && !other_regions.contains_key(version);
        (1..=i64::MAX).find(is_free).expect("a deployment has fewer clusters")
    };
    let (increment, initial) = (theirs.failover_version_increment, theirs.initial_failover_version);
    if !theirs.is_global_namespace_enabled {
        let text = "Temporal's global namespaces are off. Change its configuration, and restart all of its services. This \
                    keeps its data, and cannot be undone";
        problems.push(problem(
            text,
            metadata(theirs, ours.failover_version_increment, other_than(ours.initial_failover_version)),
        ));
    }
    let is_fixed = theirs.is_global_namespace_enabled;
    if !ours.is_global_namespace_enabled
        || is_fixed && (ours.failover_version_increment != increment || ours.initial_failover_version == initial)
    {
        let text = "Meridian needs global namespaces with Temporal's failover version increment, and another initial version. \
                    If they are on already, start it on an empty database";
        problems.push(problem(text, metadata(ours, increment, other_than(initial))));
    }
    if let Some(region) = other_regions.get(&initial).filter(|_| is_fixed) {
        let text = format!(
            "cluster {region} has Temporal's initial failover version, {initial}. Migrate to a deployment in which no cluster has that version"
        );
        problems.push(problem(text, []));
    }
    if ours.cluster_name == theirs.cluster_name {
        let text = format!(
            "both clusters have the name {}. Start Meridian on an empty database, with another name",
            ours.cluster_name
        );
        problems.push(problem(text, ["clusterMetadata:".to_owned(), "  currentClusterName: meridian".to_owned()]));
    }
    let [few, many] = [
        ours.history_shard_count.min(theirs.history_shard_count),
        ours.history_shard_count.max(theirs.history_shard_count),
    ];
    if many.checked_rem(few) != Some(0) {
        let text = format!(
            "Meridian's {} shards are neither a multiple nor a divisor of Temporal's {}. Change the number with `meridian store copy --shards`",
            ours.history_shard_count, theirs.history_shard_count
        );
        problems.push(problem(
            text,
            ["persistence:".to_owned(), format!("  numHistoryShards: {}", theirs.history_shard_count)],
        ));
    }
    problems
}

pub(crate) fn problem<const N: usize>(text: impl Into<String>, configuration: [String; N]) -> Problem {
    Problem { text: text.into().into(), configuration: configuration.map(Into::into).into() }
}

const FORWARDING: &str = "Temporal forwards calls to the active cluster only with `dcRedirectionPolicy: {policy: \
                          all-apis-forwarding}`. Without it, give clients and workers Meridian's address before the switch";
const REQUEST_IDS: &str = "Temporal takes no request IDs from replicated events, so a signal or a start that a client retries \
    across `back` can count twice. A release whose signal events lack the ID, such as 1.29, has that across `switch`, too";
const OLDEST_TESTED: u32 = 29;
const NEWEST_TESTED: u32 = 32;

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(name: &str, initial_failover_version: i64, history_shard_count: i32) -> DescribeClusterResponse {
        DescribeClusterResponse {
            cluster_name: name.into(),
            initial_failover_version,
            history_shard_count,
            failover_version_increment: 10,
            is_global_namespace_enabled: true,
            ..Default::default()
        }
    }

    fn last_lines(theirs: &DescribeClusterResponse, ours: &DescribeClusterResponse) -> Vec<String> {
        problems(theirs, ours, &BTreeMap::new())
            .iter()
            .map(|problem| problem.configuration.last().unwrap().as_str().trim().to_owned())
            .collect()
    }

    #[test]
    fn temporal_gets_no_version_that_another_region_has() {
        let (ours, other_regions) = (cluster("a", 1, 4), BTreeMap::from([(2, "b".to_owned())]));
        let local = DescribeClusterResponse { is_global_namespace_enabled: false, ..cluster("active", 1, 4) };
        let [advice] = &problems(&local, &ours, &other_regions)[..] else { panic!("one problem") };
        assert_eq!(advice.configuration.last().unwrap().as_str().trim(), "initialFailoverVersion: 3");
        let [collision] = &problems(&cluster("active", 2, 4), &ours, &other_regions)[..] else { panic!("one problem") };
        assert!(collision.text.as_str().starts_with("cluster b has Temporal's initial failover version, 2."));
    }

    #[test]
    fn each_problem_comes_with_its_configuration() {
        let temporal = cluster("active", 1, 512);
        assert_eq!(last_lines(&temporal, &cluster("m", 2, 16)), [""; 0]);
        assert_eq!(last_lines(&temporal, &cluster("m", 1, 16)), ["initialFailoverVersion: 2"]);
        assert_eq!(
            last_lines(&temporal, &cluster("active", 2, 12)),
            ["currentClusterName: meridian", "numHistoryShards: 512"]
        );
        // Temporal can still choose its version.
        let local = DescribeClusterResponse { is_global_namespace_enabled: false, ..temporal };
        assert_eq!(last_lines(&local, &cluster("m", 1, 16)), ["initialFailoverVersion: 2"]);
    }
}
