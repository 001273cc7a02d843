//! `meridian hold`: stops the dispatch of tasks to workers.

use std::{collections::BTreeMap, fmt, time::Duration};

use os::Failed;
use procedures::{holds, policies::data_updates};
use proto::temporal::api::workflowservice::v1::workflow_service_client::WorkflowServiceClient;
use replicator_types::{
    namespace::{Hold, Holds},
    time::Timestamp,
};
use reports::{
    table::Table,
    text::Text,
    time::{self, format_timestamp},
};
use serde::Serialize;

use super::{UnreachedClusters, describe, timeouts::Timeouts};
use crate::{
    CommandResult, Output,
    connection::{Address, Connection},
    terminal::{user_name, wall_clock},
};

/// Give workers no more tasks of a namespace, or of some of its task queues. The hold is replicated.
///
/// Starts and signals are still accepted, and attempts that are running finish. Timeouts keep running, so the command lists the workflows
/// that would time out during the hold.
#[derive(Debug, clap::Args)]
pub struct SetHold {
    /// The namespace.
    namespace: String,
    /// Only this task queue. May be repeated.
    #[arg(long = "task-queue", value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    task_queues: Vec<String>,
    /// Why, for `meridian status`. [default: who has set the hold]
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// End the hold by itself after this long. [default: never]
    #[arg(long = "for", value_name = "TIME", value_parser = time::parse)]
    duration: Option<Duration>,
    /// Only list the workflows that would time out.
    #[arg(long)]
    plan: bool,
    /// End the holds of the named task queues or, without any, all holds of the namespace.
    #[arg(long, conflicts_with_all = ["reason", "duration", "plan"])]
    release: bool,
    #[command(flatten)]
    address: Address,
}

impl SetHold {
    /// Sets or releases the holds, and prints those that are in force.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let now = wall_clock();
        let until = holds::end(self.duration, now).map_err(|why| Failed(format!("--for: {why}")))?;
        let channel = self.address.connect().await?;
        let described = describe(&self.address, &channel, &self.namespace).await?;
        let mut data = described.namespace_info.clone().unwrap_or_default().data;
        let changes = if self.release { self.releases(Holds(&data)) } else { self.new_holds(until) };
        match self.plan {
            true => data.extend(changes),
            false => data = self.update(&channel, changes).await?,
        }
        // The hold comes first, because the search takes a while.
        let timeouts = match self.release {
            true => None,
            false => Some(Timeouts::find(&channel, &self.namespace, Holds(&data), now).await),
        };
        Report {
            namespace: self.namespace.as_str().into(),
            is_plan: self.plan,
            holds: Holds(&data).in_force(now).map(HoldRow::of).collect(),
            unreached_clusters: UnreachedClusters::of(&channel, &described).await,
            timeouts,
        }
        .write(output)
    }

    fn named_queues(&self) -> impl Iterator<Item = Option<&str>> {
        self.task_queues.iter().map(|name| Some(name.as_str())).chain(self.task_queues.is_empty().then_some(None))
    }

    fn new_holds(&self, until: Option<Timestamp>) -> BTreeMap<String, String> {
        let reason = &self.reason.clone().unwrap_or_else(|| format!("set by {}", user_name()));
        holds::set(self.named_queues(), until, reason)
    }

    /// Also removes the entries of holds that have ended by themselves.
    fn releases(&self, holds: Holds<'_>) -> BTreeMap<String, String> {
        let others = holds.in_force(Timestamp::ZERO).filter(|_| self.task_queues.is_empty()).map(|it| it.task_queue);
        holds::release(self.named_queues().chain(others))
    }

    async fn update(
        &self,
        channel: &Connection,
        data: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, Failed> {
        let request = data_updates(&self.namespace, data);
        let updated = WorkflowServiceClient::new(channel.clone()).update_namespace(request).await;
        let updated =
            updated.map_err(|status| self.address.failed(&format!("change namespace {}", self.namespace), &status))?;
        Ok(updated.into_inner().namespace_info.unwrap_or_default().data)
    }
}

#[derive(Debug, Serialize)]
struct Report {
    namespace: Text,
    is_plan: bool,
    holds: Vec<HoldRow>,
    unreached_clusters: UnreachedClusters,
    /// Absent after a release.
    #[serde(skip_serializing_if = "Option::is_none")]
    timeouts: Option<Timeouts>,
}

#[derive(Debug, Serialize)]
struct HoldRow {
    /// `None` for the whole namespace.
    task_queue: Option<Text>,
    until: Option<String>,
    reason: Text,
}

impl HoldRow {
    fn of(hold: Hold<'_>) -> Self {
        Self {
            task_queue: hold.task_queue.map(Text::from),
            until: hold.until.map(format_timestamp),
            reason: hold.reason.into(),
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.holds.is_empty() {
            writeln!(f, "Namespace {} has no hold.", self.namespace)?;
        } else {
            let verb = if self.is_plan { "would have" } else { "has" };
            writeln!(f, "Namespace {} {verb} these holds:", self.namespace)?;
            let mut table = Table::new(&["TASK QUEUE", "UNTIL", "REASON"]);
            for HoldRow { task_queue, until, reason } in &self.holds {
                let task_queue = task_queue.as_ref().map_or_else(|| "(all)".into(), Text::cell);
                table.row([task_queue, until.clone().unwrap_or_else(|| "released".into()), reason.cell()]);
            }
            table.fmt(f)?;
        }
        self.unreached_clusters.fmt(f)?;
        self.timeouts.iter().try_for_each(|timeouts| write!(f, "\n{timeouts}"))
    }
}
