//! `meridian failover`: makes another cluster active for a namespace, or reports what that would lose.

mod graceful;
mod missing;
mod plan;
mod shares;

use std::{fmt, process::ExitCode, time::Duration};

use failover_client::{Client, Group, Move, is_unheard_target};
use os::Failed;
use proto::{
    meridian::{
        failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient},
        status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
    },
    temporal::api::workflowservice::v1::DescribeNamespaceResponse,
};
use replicator_types::placement::IdSet;
use reports::{
    text::{Text, some_names},
    time,
    time::format_duration,
};
use serde::Serialize;
use tonic::Status;

use self::plan::Unreplicated;
use super::{
    CommandResult, Output,
    connection::{Address, Connection},
    output::{confirm, write_note},
};
use crate::failover::plan::Plan;

pub(crate) use self::missing::Missing;

/// Fail a namespace over to another cluster without data loss: writes pause briefly until the target has caught up. The
/// command can be sent to any cluster of the namespace. Ctrl-C cancels the failover. The other namespaces of its group move with it.
#[derive(Clone, Debug, clap::Args)]
pub struct Failover {
    /// Namespace to fail over.
    namespace: String,
    /// Cluster to make active.
    #[arg(long, value_name = "CLUSTER", required_unless_present = "abort")]
    to: Option<String>,
    /// Only report whether a failover is safe, and what a forced failover would lose. Exits with 3 if it is not safe
    /// now.
    #[arg(long, visible_alias = "dry-run", conflicts_with_all = ["force", "abort"])]
    plan: bool,
    /// Fail over immediately, without coordinating with the active cluster. First shows the unreplicated data that
    /// would be lost and anything else that the target lacks, and asks for confirmation.
    #[arg(long, visible_alias = "forced", conflicts_with = "abort")]
    force: bool,
    /// Skip the confirmation prompt.
    #[arg(long, requires = "force")]
    yes: bool,
    /// Force the failover although no member hears the target. Sent to an active cluster that is cut off, this makes that
    /// cluster step down. If the target is down, nobody serves the namespace afterwards.
    #[arg(long, requires = "force", conflicts_with = "without_quorum")]
    unreachable_target: bool,
    /// Fail over a quorum-managed namespace although a majority of the members is lost. Must be sent to the target
    /// cluster. Waits until all leases have expired.
    #[arg(long, requires = "force")]
    without_quorum: bool,
    /// Abort a graceful failover or a canary that is in progress. The namespace stays in its current cluster.
    #[arg(long, conflicts_with = "to")]
    abort: bool,
    /// Leave the other namespaces of its group where they are.
    #[arg(long, conflicts_with = "abort")]
    alone: bool,
    #[command(flatten)]
    shares: ShareOptions,
    /// The workflows that move from one cluster.
    #[arg(skip = IdSet::ALL)]
    ids: IdSet,
    #[command(flatten)]
    limits: HandoverLimits,
    /// A third cluster that is lost: do not wait for the target to receive all of its writes. May be repeated.
    #[arg(long, value_name = "CLUSTER", conflicts_with_all = ["force", "abort", "plan"])]
    without: Vec<String>,
    #[command(flatten)]
    address: Address,
}

/// The options that move a part of a namespace.
#[derive(Clone, Debug, Default, clap::Args)]
struct ShareOptions {
    /// Move only the workflows whose ID begins with this. May be repeated.
    #[arg(long, conflicts_with_all = ["abort", "without_quorum"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Vec<String>,
    /// Move only this percentage of the workflow IDs, chosen by a hash. A higher one includes the IDs of a lower one.
    #[arg(long, conflicts_with_all = ["abort", "without_quorum"], value_parser = clap::value_parser!(u32).range(1..=100))]
    percent: Option<u32>,
    /// Move only the workflows of this named placement of the policy file.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["abort", "without_quorum", "prefix", "percent"])]
    placement: Option<String>,
    /// A canary failover: move these rising percentages in turn, such as 1,10,50,100. Hands back and exits with 3 unless
    /// the target's tasks do as well as the source's at each.
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["abort", "force", "plan", "prefix", "percent", "placement"])]
    steps: Vec<u32>,
    /// How long each step is observed before it can pass. The default is a minute.
    #[arg(long, value_name = "TIME", requires = "steps", value_parser = time::parse)]
    observe: Option<Duration>,
    /// How long a step may take to pass. The default is five times --observe.
    #[arg(long, value_name = "TIME", requires = "steps", value_parser = time::parse)]
    max_observe: Option<Duration>,
    /// How many tasks the target must finish in each step. The default is 20.
    #[arg(long, value_name = "COUNT", requires = "steps", value_parser = clap::value_parser!(u32).range(1..))]
    min_tasks: Option<u32>,
}

/// How long the phases of a graceful failover may take.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct HandoverLimits {
    /// Maximum time that writes may be paused. If it is exceeded, the namespace stays in its current cluster.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = time::parse)]
    pub(crate) max_pause: Duration,
    /// Maximum time for the target to reduce its replication lag before writes are paused.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time::parse)]
    pub(crate) catch_up: Duration,
}

/// The result of a failover.
#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct FailoverResult {
    namespace: Text,
    /// The workflow IDs that moved, unless all did.
    #[serde(skip_serializing_if = "Option::is_none")]
    ids: Option<Text>,
    from: Text,
    to: Text,
    old_version: i64,
    new_version: i64,
    forced: bool,
    /// How long writes were paused; `None` for a forced failover.
    #[serde(skip_serializing_if = "Option::is_none")]
    writes_paused_seconds: Option<f64>,
    /// The data that the target lacked at a forced failover, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost: Option<Unreplicated>,
    /// What else the target lacked at a forced failover.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing: Vec<Missing>,
}

impl Failover {
    /// Run, plan or abort the failover.
    ///
    /// # Errors
    ///
    /// [`Failed`]. The namespace is still in its original cluster, unless the message says otherwise.
    pub async fn run(&self, output: Output) -> Result<ExitCode, Failed> {
        let channel = self.address.connect().await?;
        let Some(to) = self.to.as_deref() else {
            if self.abort_canary(&channel).await? {
                write_note("meridian: canary aborted; it hands back what it has moved");
                return Ok(ExitCode::SUCCESS);
            }
            self.abort_failover(channel).await?;
            write_note(&format!(
                "meridian: failover aborted; namespace {} stays in its active cluster",
                self.namespace
            ));
            return Ok(ExitCode::SUCCESS);
        };
        if !self.shares.steps.is_empty() {
            return self.run_canary(channel, to, output).await;
        }
        let mut pending = Vec::new();
        for member in self.members(&channel, to).await? {
            let before = member.describe(&channel, to).await?;
            pending.extend(member.by_source(&channel, to, &before).await?);
        }
        let planned =
            Vec::from_iter(pending.iter().filter(|(from, _, member)| from != to && member.namespace == self.namespace));
        if self.plan && !planned.is_empty() {
            let mut is_safe = true;
            for (_, _, member) in planned {
                let plan = member.fetch_plan(channel.clone(), to).await.map_err(|status| self.failed(to, &status))?;
                plan.write(output)?;
                is_safe &= plan.safe;
            }
            return Ok(if is_safe { ExitCode::SUCCESS } else { ExitCode::from(EXIT_UNSAFE) });
        }
        let mut losses = Vec::new();
        for (from, _, member) in pending.iter().filter(|(from, ..)| self.force && from != to) {
            losses.push(member.show_data_loss(channel.clone(), from, to).await?);
        }
        if let Some((from, ..)) = pending.iter().find(|(from, ..)| self.force && from != to) {
            self.confirm(from, to, output)?;
        }
        let (mut losses, mut results) = (losses.into_iter(), Vec::new());
        for (from, version, member) in pending {
            let result = if from == to || self.plan {
                member.unchanged(from.into(), version)
            } else if let Some((lost, missing)) = losses.next() {
                let (new_version, to) = (member.force(channel.clone(), to, output).await?, to.into());
                FailoverResult {
                    to,
                    new_version,
                    forced: true,
                    lost,
                    missing,
                    ..member.unchanged(from.into(), version)
                }
            } else {
                member.hand_over(channel.clone(), from, to).await?
            };
            if member.namespace != self.namespace && !self.plan {
                write_note(&format!("meridian: {result}"));
            }
            results.extend((member.namespace == self.namespace).then_some(result));
        }
        results.iter().try_for_each(|result| result.write(output))?;
        Ok(ExitCode::SUCCESS)
    }

    /// This command for each namespace that moves, in their order.
    async fn members(&self, channel: &Connection, to: &str) -> Result<Vec<Self>, Failed> {
        if self.alone {
            return Ok(vec![self.clone()]);
        }
        let group = Client::new(channel.clone()).group_of(&self.namespace).await;
        let Some(Group { name, members }) = group.map_err(|status| self.failed(to, &status))? else {
            return Ok(vec![self.clone()]);
        };
        write_note(&format!("meridian: group {name} moves as one: {}", some_names(&members)));
        Ok(members.into_iter().map(|namespace| Self { namespace, ..self.clone() }).collect())
    }

    async fn describe(&self, channel: &Connection, to: &str) -> Result<DescribeNamespaceResponse, Failed> {
        Client::new(channel.clone()).describe(&self.namespace).await.map_err(|status| self.failed(to, &status))
    }

    /// Returns the new failover version.
    async fn force(&self, channel: Connection, to: &str, output: Output) -> Result<i64, Failed> {
        let (client, forced) = (Client::new(channel), self.move_to(to));
        let may_prompt = !self.yes && output != Output::Json;
        let question = format!("No member hears {to}, so nobody may serve the namespace afterwards. Fail over anyway?");
        let new_version = if self.without_quorum {
            client.take_over_without_quorum(&self.namespace).await
        } else if self.unreachable_target {
            client.force_to_unheard_target(&forced).await
        } else {
            match client.force(&forced).await {
                Err(status) if is_unheard_target(&status) && may_prompt && confirm(&question) => {
                    client.force_to_unheard_target(&forced).await
                }
                result => result,
            }
        };
        new_version.map_err(|status| self.failed(to, &status))
    }

    fn move_to(&self, to: &str) -> Move {
        Move::new(&self.namespace, &self.ids, to)
    }

    fn failed(&self, to: &str, status: &Status) -> Failed {
        self.address.failed(&format!("fail over namespace {} to {to}", self.namespace), status)
    }

    /// Fail a namespace over gracefully, as a step of another command.
    pub(crate) async fn graceful(
        address: &Address,
        namespace: &str,
        [from, to]: [&str; 2],
        limits: HandoverLimits,
    ) -> Result<FailoverResult, Failed> {
        let failover = Self {
            namespace: namespace.to_owned(),
            to: Some(to.to_owned()),
            plan: false,
            force: false,
            yes: false,
            unreachable_target: false,
            without_quorum: false,
            abort: false,
            alone: true,
            shares: ShareOptions::default(),
            ids: IdSet::ALL,
            limits,
            without: Vec::new(),
            address: address.clone(),
        };
        failover.hand_over(address.connect().await?, from.to_owned(), to).await
    }

    /// Check that the namespace can fail over to `to`. Returns its active cluster.
    fn check<'a>(&self, to: &str, namespace: &'a DescribeNamespaceResponse) -> Result<&'a str, Failed> {
        let name = &self.namespace;
        if !namespace.is_global_namespace {
            return Err(Failed(format!("namespace {name} is a local namespace and cannot fail over")));
        }
        let Some(replication) = &namespace.replication_config else {
            return Err(Failed(format!("the server did not report the clusters of namespace {name}")));
        };
        let clusters: Vec<_> = replication.clusters.iter().map(|cluster| cluster.cluster_name.as_str()).collect();
        if !clusters.contains(&to) {
            let clusters = clusters.join(", ");
            return Err(Failed(format!("namespace {name} is not replicated to {to}; its clusters are: {clusters}")));
        }
        Ok(&replication.active_cluster_name)
    }

    /// Show the potential data loss and what else the target lacks. Returns both, as far as they are known.
    async fn show_data_loss(
        &self,
        channel: Connection,
        from: &str,
        to: &str,
    ) -> Result<(Option<Unreplicated>, Vec<Missing>), Failed> {
        let name = &self.namespace;
        let plan = self.fetch_plan(channel.clone(), to).await;
        if plan.is_err()
            && let Some(why) = self.collision(channel, to).await
        {
            return Err(Failed(format!("cannot fail over namespace {name} to {to}: {why}")));
        }
        write_note(&match &plan {
            Ok(plan) => format!("meridian: data loss (RPO) if {from} never recovers: {}", plan.loss()),
            Err(status) => {
                let why = status.message();
                format!("meridian: data loss (RPO) in {to} if {from} never recovers is unknown: {why}")
            }
        });
        for missing in plan.iter().flat_map(|plan| &plan.missing) {
            write_note(&format!("meridian: warning: {missing}"));
        }
        Ok(plan.map(|plan| (plan.outage.is_none().then_some(plan.would_lose), plan.missing)).unwrap_or_default())
    }

    fn confirm(&self, from: &str, to: &str, output: Output) -> Result<(), Failed> {
        let name = &self.namespace;
        if !self.yes && output == Output::Json {
            return Err(Failed(format!("cannot prompt with --output json: use --yes to fail over namespace {name}")));
        }
        if !self.yes && !confirm(&format!("Force a failover of namespace {name} to {to}?")) {
            return Err(Failed(format!("namespace {name} stays in {from} (use --yes to skip the prompt)")));
        }
        Ok(())
    }

    fn unchanged(&self, from: Text, version: i64) -> FailoverResult {
        FailoverResult {
            namespace: self.namespace.as_str().into(),
            ids: (!self.ids.is_all()).then(|| self.ids.to_string().into()),
            to: from.clone(),
            from,
            old_version: version,
            new_version: version,
            forced: false,
            writes_paused_seconds: None,
            lost: None,
            missing: Vec::new(),
        }
    }
}

impl FailoverResult {
    /// How long writes were paused.
    pub(crate) fn writes_paused(&self) -> Duration {
        self.writes_paused_seconds.and_then(|paused| Duration::try_from_secs_f64(paused).ok()).unwrap_or_default()
    }
}

impl fmt::Display for FailoverResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, from, to, old_version, new_version, forced, writes_paused_seconds, .. } = self;
        let namespace = self.ids.as_ref().map_or_else(|| namespace.to_string(), |ids| format!("{namespace} ({ids})"));
        if from == to {
            return write!(f, "Namespace {namespace} is already active in {to}, at failover version {new_version}.");
        }
        let how = if *forced { ", forced" } else { "" };
        write!(
            f,
            "Namespace {namespace} failed over from {from} to {to}: failover version {old_version} -> \
                 {new_version}{how}."
        )?;
        match writes_paused_seconds.and_then(|paused| Duration::try_from_secs_f64(paused).ok()) {
            Some(paused) => write!(f, " Writes paused for {}.", format_duration(paused)),
            None => Ok(()),
        }
    }
}

impl Failover {
    /// Request the failover plan from the server.
    pub(crate) async fn fetch_plan(&self, channel: Connection, to: &str) -> Result<Plan, Status> {
        let request = PlanFailoverRequest {
            namespace: self.namespace.clone(),
            to_cluster: to.to_owned(),
            is_urgent: self.force,
            ids: self.ids.to_wire(),
        };
        let plan = FailoverServiceClient::new(channel).plan_failover(request).await?;
        Ok(Plan::of(plan.into_inner()))
    }

    /// Describe the name collision that blocks even a forced failover: the target has a different namespace of this
    /// name.
    pub(crate) async fn collision(&self, channel: Connection, to: &str) -> Option<String> {
        let status = StatusServiceClient::new(channel).get_replication_status(GetReplicationStatusRequest {}).await;
        let mut found = status.ok()?.into_inner().collisions.into_iter();
        found.find(|found| found.namespace == self.namespace && found.other_cluster_name == to).map(|found| found.text)
    }
}

/// Exit code of `--plan` when a failover is not safe now.
const EXIT_UNSAFE: u8 = 3;

#[cfg(test)]
mod tests {
    use proto::temporal::api::replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig};

    use super::*;

    fn command(to: &str) -> Failover {
        Failover {
            namespace: "orders".into(),
            to: Some(to.into()),
            plan: false,
            force: true,
            yes: true,
            unreachable_target: false,
            without_quorum: false,
            abort: false,
            alone: true,
            shares: ShareOptions::default(),
            ids: IdSet::ALL,
            limits: HandoverLimits { max_pause: Duration::from_secs(10), catch_up: Duration::from_secs(60) },
            without: Vec::new(),
            address: Address::from("h:1"),
        }
    }

    fn namespace(is_global: bool) -> DescribeNamespaceResponse {
        let clusters =
            ["a", "b"].map(|name| ClusterReplicationConfig { cluster_name: name.into(), ..Default::default() });
        DescribeNamespaceResponse {
            is_global_namespace: is_global,
            failover_version: 1,
            replication_config: Some(NamespaceReplicationConfig {
                active_cluster_name: "a".into(),
                clusters: clusters.into(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    #[test]
    fn impossible_failovers_are_rejected_before_any_request() {
        assert_eq!(command("b").check("b", &namespace(true)), Ok("a"));
        let refusal = command("c").check("c", &namespace(true)).unwrap_err().to_string();
        assert_eq!(refusal, "namespace orders is not replicated to c; its clusters are: a, b");
        let refusal = command("b").check("b", &namespace(false)).unwrap_err().to_string();
        assert_eq!(refusal, "namespace orders is a local namespace and cannot fail over");
    }

    #[test]
    fn text_and_json() {
        let unchanged = command("a").unchanged("a".into(), 1);
        let text = "Namespace orders is already active in a, at failover version 1.\n";
        assert_eq!(unchanged.render(Output::Text), text);
        let outcome =
            FailoverResult { to: "b".into(), new_version: 2, writes_paused_seconds: Some(0.0434), ..unchanged };
        let text = "Namespace orders failed over from a to b: failover version 1 -> 2. Writes paused for 43 ms.\n";
        assert_eq!(outcome.render(Output::Text), text);
        let forced = FailoverResult { forced: true, writes_paused_seconds: None, ..outcome };
        let text = "Namespace orders failed over from a to b: failover version 1 -> 2, forced.\n";
        assert_eq!(forced.render(Output::Text), text);
        let value: serde_json::Value = serde_json::from_str(&forced.render(Output::Json)).unwrap();
        let expected = serde_json::json!({
            "namespace": "orders", "from": "a", "to": "b", "old_version": 1, "new_version": 2, "forced": true,
        });
        assert_eq!(value, expected);
    }
}
