//! `meridian placement`: where the workflow IDs of a namespace are active.

use std::{collections::BTreeMap, fmt};

use failover_client::parse_placement;
use os::Failed;
use proto::{
    meridian::shares::v1::{
        self as wire, CanaryState, CoalesceRequest, GetPlacementRequest, TaskCounts,
        share_service_client::ShareServiceClient,
    },
    temporal::api::workflowservice::v1::{DescribeNamespaceRequest, workflow_service_client::WorkflowServiceClient},
};
use replicator_types::placement::{Assignment, NamedPlacement, Placement, bucket_of};
use reports::{table::Table, text::Text};
use serde::Serialize;
use tonic::{Code, Status};

use super::{
    CommandResult, Output,
    connection::{Address, Connection},
};

/// Show in which cluster the workflow IDs of a namespace are active, and its latest canary failover.
#[derive(Clone, Debug, clap::Args)]
pub struct ShowPlacement {
    /// Namespace to show.
    namespace: String,
    /// Show only where this ID is active. The workflow, schedule or standalone activity need not exist.
    #[arg(long, short, value_name = "ID")]
    workflow_id: Option<String>,
    /// Give all IDs one failover version. They must be active in one cluster. Running workflow tasks are retried.
    #[arg(long)]
    coalesce: bool,
    #[command(flatten)]
    address: Address,
}

impl ShowPlacement {
    /// Run the command.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let (channel, name) = (self.address.connect().await?, &self.namespace);
        if self.coalesce {
            let coalesced =
                ShareServiceClient::new(channel.clone()).coalesce(CoalesceRequest { namespace: name.clone() }).await;
            coalesced.map_err(|status| self.address.failed(&format!("coalesce namespace {name}"), &status))?;
        }
        let failed = |status| self.address.failed(&format!("show the placement of {name}"), &status);
        let (placement, canary) = fetch(&channel, name).await.map_err(failed)?;
        if let Some(id) = self.workflow_id.as_deref() {
            return Location {
                workflow_id: id.into(),
                bucket: bucket_of(&id.into()),
                owner: placement.get(&id.into()).into(),
            }
            .write(output);
        }
        let entries = placement.ranges().map(|(prefix, buckets, it)| Entry {
            prefix: prefix.into(),
            first_bucket: buckets.start,
            last_bucket: buckets.end - 1,
            owner: it.into(),
        });
        let data = data_of(&channel, name).await.map_err(failed)?;
        let named = NamedPlacement::all(&data).map(|(name, it)| Named {
            name: name.into(),
            ids: it.ids().to_string().into(),
            active: placement.clusters_of(&it.ids()).iter().map(|cluster| cluster.as_str().into()).collect(),
            order: it.order.into_iter().map(Text::from).collect(),
        });
        Shown { entries: entries.collect(), named: named.collect(), canary: canary.as_ref().map(Canary::from) }
            .write(output)
    }
}

/// A namespace's placement and its latest canary.
pub(crate) async fn fetch(channel: &Connection, namespace: &str) -> Result<(Placement, Option<wire::Canary>), Status> {
    let request = GetPlacementRequest { namespace: namespace.into() };
    let response = match ShareServiceClient::new(channel.clone()).get_placement(request).await {
        Err(status) if status.code() == Code::Unimplemented => {
            return Err(Status::failed_precondition("the server is Temporal, and cannot split namespaces"));
        }
        response => response?.into_inner(),
    };
    Ok((parse_placement(&response)?, response.canary))
}

/// The data of a namespace, which has its named placements.
pub(crate) async fn data_of(channel: &Connection, namespace: &str) -> Result<BTreeMap<String, String>, Status> {
    let request = DescribeNamespaceRequest { namespace: namespace.into(), ..Default::default() };
    let described = WorkflowServiceClient::new(channel.clone()).describe_namespace(request).await?;
    Ok(described.into_inner().namespace_info.unwrap_or_default().data)
}

#[derive(Serialize)]
struct Named {
    name: Text,
    ids: Text,
    active: Vec<Text>,
    order: Vec<Text>,
}

#[derive(Serialize)]
struct Owner {
    active: Text,
    failover_version: i64,
}

#[derive(Serialize)]
struct Location {
    workflow_id: Text,
    bucket: u32,
    #[serde(flatten)]
    owner: Owner,
}

#[derive(Serialize)]
struct Entry {
    prefix: Text,
    first_bucket: u32,
    last_bucket: u32,
    #[serde(flatten)]
    owner: Owner,
}

#[derive(Serialize)]
struct Shown {
    entries: Vec<Entry>,
    named: Vec<Named>,
    #[serde(skip_serializing_if = "Option::is_none")]
    canary: Option<Canary>,
}

/// A canary failover, as it is shown.
#[derive(Serialize)]
pub(crate) struct Canary {
    from: Text,
    to: Text,
    state: &'static str,
    reason: Text,
    pub(crate) steps: Vec<Step>,
}

/// What one of its steps has observed.
#[derive(Serialize)]
pub(crate) struct Step {
    percent: u32,
    source: Tasks,
    target: Tasks,
}

#[derive(Serialize)]
struct Tasks {
    completed: u64,
    failed: u64,
    mean_wait_ms: u64,
    completed_runs: u64,
    /// Failed, or timed out.
    failed_runs: u64,
}

impl From<&Assignment> for Owner {
    fn from(assignment: &Assignment) -> Self {
        Self { active: assignment.cluster.as_str().into(), failover_version: assignment.version.0 }
    }
}

impl From<&wire::Canary> for Canary {
    fn from(canary: &wire::Canary) -> Self {
        let tasks = |counts: Option<TaskCounts>| {
            let TaskCounts { started, completed, failed, wait_micros, completed_runs, failed_runs } =
                counts.unwrap_or_default();
            Tasks { completed, failed, mean_wait_ms: wait_micros / started.max(1) / 1_000, completed_runs, failed_runs }
        };
        Self {
            from: canary.from_cluster.as_str().into(),
            to: canary.request.as_ref().map_or("", |it| &it.to_cluster).into(),
            state: match canary.state() {
                CanaryState::Unspecified => "running",
                CanaryState::HandingBack => "handing back",
                CanaryState::HandedBack => "handed back",
                CanaryState::Superseded => "superseded",
                CanaryState::Passed => "passed",
            },
            reason: canary.reason.as_str().into(),
            steps: canary
                .steps
                .iter()
                .map(|it| Step { percent: it.percent, source: tasks(it.source), target: tasks(it.target) })
                .collect(),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { workflow_id, bucket, owner: Owner { active, failover_version } } = self;
        write!(
            f,
            "{workflow_id} is in bucket {bucket}, and is active in {active} at failover version {failover_version}."
        )
    }
}

impl fmt::Display for Shown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(&["PREFIX", "BUCKETS", "ACTIVE", "VERSION"]);
        for Entry { prefix, first_bucket, last_bucket, owner } in &self.entries {
            table.row([
                format!("{:?}", prefix.as_str()),
                format!("{first_bucket}-{last_bucket}"),
                owner.active.cell(),
                owner.failover_version.to_string(),
            ]);
        }
        table.fmt(f)?;
        if !self.named.is_empty() {
            let mut table = Table::new(&["NAME", "IDS", "ACTIVE", "ORDER"]);
            for Named { name, ids, active, order } in &self.named {
                table.row([name.cell(), ids.cell(), Text::cells(active, " "), Text::cells(order, " ")]);
            }
            write!(f, "\n{table}")?;
        }
        let Some(canary) = &self.canary else { return Ok(()) };
        write!(f, "\n{canary}")?;
        canary.steps.iter().try_for_each(|step| write!(f, "\n  {step}"))
    }
}

impl fmt::Display for Canary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, state, reason, .. } = self;
        let because = if reason.as_str().is_empty() { "" } else { ", because " };
        write!(f, "Canary from {from} to {to}: {state}{because}{reason}.")
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [source, target] = [&self.source, &self.target].map(|it| {
            let runs = it.completed_runs + it.failed_runs;
            let tasks = format!("{} completed, {} failed, waited {} ms", it.completed, it.failed, it.mean_wait_ms);
            if it.failed_runs == 0 {
                tasks
            } else {
                format!("{tasks}, and {} of {runs} runs failed or timed out", it.failed_runs)
            }
        });
        write!(f, "tasks at {} %: target {target}; source {source}", self.percent)
    }
}
