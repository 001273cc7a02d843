//! `meridian store check`: compares all runs of a backup, or of a stopped cluster, with their checksums, and decodes the
//! other rows that a start reads.

use std::{fmt, sync::Arc};

use futures_util::FutureExt as _;
use integrity::{CheckedStore, Pass, Suspect};
use prost::Message as _;
use proto::meridian::persistence::v1::ShardRecord;
use replicator::{ids::NamespaceId, namespace::stored};
use reports::text::{Text, plural};
use serde::Serialize;
use store::{
    Failed, Store,
    copy::{self, CopyableStore},
    release::Release,
    visibility::filter::Query,
};

/// The command's output.
#[derive(Debug, Default, Serialize)]
pub(super) struct Checked {
    runs: usize,
    /// The number of damaged runs, tasks and other rows.
    damaged: usize,
    /// The first of them.
    damage: Vec<Damage>,
}

#[derive(Debug, Serialize)]
struct Damage {
    /// `None`, like the run, for a row whose run is not known, or that has none.
    namespace: Option<Text>,
    workflow_id: Option<Text>,
    run_id: Option<Text>,
    fault: Text,
}

/// Reads all runs and queues of a store that no server is using, and closes it.
pub(super) async fn check(store: Arc<dyn CopyableStore>) -> Result<Checked, Failed> {
    let checked = check_open(store.clone()).await;
    store.close().await;
    checked
}

async fn check_open(store: Arc<dyn CopyableStore>) -> Result<Checked, Failed> {
    let mut checked = Checked::default();
    for row in damaged_rows::find(&*store, None, Release::current()).await? {
        checked.add_row(row.to_string());
    }
    let (shard_count, shards) = match copy::shards_of(&*store).await {
        Ok(found) => found,
        // Runs cannot be read without the cluster's own record and that of its upgrade.
        Err(Failed(why)) if checked.damaged != 0 => {
            checked.add_row(format!("no run can be checked, because {why}"));
            return Ok(checked);
        }
        Err(failed) => return Err(failed),
    };
    for (shard, (_, record)) in store.inventory().await?.shards {
        if ShardRecord::decode(record).is_err() {
            checked.add_row(format!("the record of shard {} cannot be read", shard.0));
        }
    }
    let store = CheckedStore::new(store);
    for record in store.namespaces().await?.namespaces {
        let name = stored::decode(&record.record).map_or_else(|_| record.id.to_string(), |it| it.name);
        let mut pass = Pass::new(&store, record.id, shard_count, has_visibility(&store, record.id).await);
        while let Some(step) = pass.step().await? {
            let Some(run) = step.run else { continue };
            checked.runs += 1;
            if !step.faults.is_empty() {
                checked.add(Damage {
                    namespace: Some(name.clone().into()),
                    workflow_id: Some(run.workflow.workflow.to_string().into()),
                    run_id: Some(run.run.to_string().into()),
                    fault: Vec::from_iter(step.faults.iter().map(ToString::to_string)).join(", and ").into(),
                });
            }
        }
    }
    for shard in shards {
        store.read_queues(shard, || async {}).await?;
    }
    for suspect in store.suspects.take().now_or_never().unwrap_or_default() {
        if let Suspect::Task(shard, category, key) = suspect {
            checked.add_row(format!("task {} in the {category:?} queue of shard {} cannot be read", key.id, shard.0));
        }
    }
    Ok(checked)
}

/// Only a cluster's configuration says whether it has a separate visibility store. Such a cluster lists nothing here.
async fn has_visibility(store: &CheckedStore, namespace: NamespaceId) -> bool {
    store.list(namespace, &Query::default(), 1, &[]).await.is_ok_and(|page| !page.records.is_empty())
}

impl Checked {
    fn add(&mut self, damage: Damage) {
        self.damaged += 1;
        self.damage.extend((self.damage.len() < MAX_NAMED).then_some(damage));
    }

    fn add_row(&mut self, fault: String) {
        self.add(Damage { namespace: None, workflow_id: None, run_id: None, fault: fault.into() });
    }

    /// Fails if anything is damaged. The message names the first damage.
    pub(super) fn verdict(&self) -> Result<(), Failed> {
        let Some(first) = self.damage.first() else { return Ok(()) };
        Err(Failed(format!("it has damage in {}, such as {first}", plural(self.damaged, "place"))))
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Self { namespace: Some(namespace), workflow_id: Some(workflow), run_id: Some(run), .. } = self {
            write!(f, "namespace {namespace}, workflow {workflow}, run {run}: ")?;
        }
        write!(f, "{}", self.fault)
    }
}

impl fmt::Display for Checked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.damage.iter().try_for_each(|damage| writeln!(f, "Damaged: {damage}."))?;
        match self.damaged {
            0 => writeln!(f, "Checked {}: nothing is damaged.", plural(self.runs, "run")),
            count => writeln!(f, "Checked {}: damage in {}.", plural(self.runs, "run"), plural(count, "place")),
        }
    }
}

const MAX_NAMED: usize = 1_000;
