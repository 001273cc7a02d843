//! The durable state of a cluster: the simulator's store, plus what the server's store contract additionally requires.

use prost::Message as _;
use proto::meridian::persistence::v1::Upgrade;
use replicator::{history::Branch, ids::EventId};
use replicator::{
    ids::{NamespaceId, RunId, RunKey, ShardId, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, RunChange, Transaction, VisibilityWrite},
    namespace::{Namespace, stored},
};
use simulations::damage::{Damage, changed};
use simulations::store::Store as Rows;
use store::{HistoryError, HistoryPage, ScannedRun};

use super::{
    shared::Shared,
    trees::{PageBudget, Trees},
    visibility::Visibility,
};

/// The durable state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// Shards, current-run pointers, runs and queues, and the part of the histories that checkers read.
    pub rows: Rows,
    pub(super) trees: Trees,
    pub(super) visibility: Visibility,
    pub(super) shared: Shared,
}

impl Tables {
    /// The format of the last finalized upgrade.
    #[must_use]
    pub fn format(&self) -> u32 {
        let upgrade = self.shared.document(store::release::DOCUMENT).and_then(|(_, bytes)| Upgrade::decode(bytes).ok());
        upgrade.map_or(0, |upgrade| upgrade.format)
    }

    /// A document of the cluster.
    #[must_use]
    pub fn document(&self, name: &str) -> Option<bytes::Bytes> {
        self.shared.document(name).map(|(_, bytes)| bytes)
    }

    /// The namespaces whose records can be read.
    #[must_use]
    pub fn namespaces(&self) -> Vec<Namespace> {
        self.shared.namespaces().namespaces.iter().filter_map(|it| stored::decode(&it.record).ok()).collect()
    }

    /// A page of a branch as a reader gets it, if the branch's first batch is damaged.
    pub(super) fn with_damage(&self, branch: &Branch, mut page: HistoryPage) -> Result<HistoryPage, HistoryError> {
        let first = page.batches.iter_mut().find(|batch| batch.node.first == EventId::FIRST);
        match first.zip(self.rows.damage.damage_in(branch, EventId::FIRST, EventId(i64::MAX))) {
            Some((_, Damage::DropEvents)) => return Err(HistoryError::DataLoss("events from 1 are missing".into())),
            Some((batch, _)) => batch.events = changed(&batch.events),
            None => {}
        }
        Ok(page)
    }

    /// Write a transaction if its conditions hold.
    pub(super) fn commit(&mut self, transaction: &Transaction) -> CommitOutcome {
        let outcome = self.rows.check(transaction);
        if outcome != CommitOutcome::Committed {
            return outcome;
        }
        let records = transaction.visibility.iter().map(|VisibilityWrite::Put(record)| record);
        if records.clone().any(|record| !self.remains(transaction, &record.run)) {
            return CommitOutcome::ConditionFailed;
        }
        records.for_each(|record| self.visibility.put(record));
        for RunKey { workflow, run } in &transaction.hidden {
            self.visibility.remove(workflow.namespace, *run);
        }
        for write in &transaction.runs {
            if matches!(write.change, RunChange::Put { .. }) && write.expected.is_none() {
                self.trees.adopt(&write.run.workflow, write.run.run);
            }
        }
        if let Some(workflow) = workflow(transaction) {
            transaction.history.iter().for_each(|write| self.trees.write(workflow, write));
        }
        for write in &transaction.runs {
            if let RunChange::Delete { branches } = &write.change {
                let RunKey { workflow, run } = &write.run;
                self.visibility.remove(workflow.namespace, *run);
                self.trees.delete(workflow, *run, branches);
            }
        }
        self.rows.write(transaction)
    }

    /// Whether a run exists after a transaction.
    fn remains(&self, transaction: &Transaction, run: &RunKey) -> bool {
        match transaction.runs.iter().rev().find(|write| write.run == *run) {
            Some(write) => matches!(write.change, RunChange::Put { .. }),
            None => self.rows.run(run).is_some(),
        }
    }

    /// Serves a read, or acquires a shard.
    pub(super) fn load(&mut self, shard: ShardId, load: &Load) -> Loaded {
        match load {
            Load::Branch { workflow, branch, first, end } => {
                match self.trees.read(workflow, branch, *first, *end, PageBudget::new(usize::MAX)) {
                    Ok(page) => Loaded::Branch {
                        batches: page.batches.into_iter().map(|batch| batch.events).collect(),
                        next: page.next,
                    },
                    Err(HistoryError::NotFound) => Loaded::Failed("there is no such range of history events".into()),
                    Err(HistoryError::DataLoss(text)) => Loaded::Damaged(text),
                    Err(HistoryError::Unavailable(cause)) => Loaded::Failed(cause.0),
                }
            }
            load => self.rows.read(shard, load, usize::MAX),
        }
    }

    /// Runs of a namespace, ordered by workflow id and run id.
    pub(super) fn scan(
        &self,
        namespace: NamespaceId,
        after: Option<(&WorkflowId, RunId)>,
        limit: usize,
    ) -> Vec<ScannedRun> {
        let runs = self.rows.runs().filter(|run| run.workflow.namespace == namespace);
        let runs = runs.filter(|run| after.is_none_or(|after| after < (&run.workflow.workflow, run.run)));
        let scanned = |run: &RunKey| {
            let stored = self.rows.damage.show(self.rows.run(run)?);
            Some(ScannedRun {
                workflow: run.workflow.workflow.clone(),
                run: run.run,
                record: stored.record,
                state: stored.state,
                is_current: self.rows.current(&run.workflow) == Some(run.run),
            })
        };
        runs.take(limit).filter_map(scanned).collect()
    }
}

/// The one workflow that a transaction concerns, if it concerns one.
fn workflow(transaction: &Transaction) -> Option<&WorkflowKey> {
    let current = transaction.current.as_ref().map(|current| &current.workflow);
    let runs = transaction.runs.iter().map(|write| &write.run.workflow);
    let records = transaction.visibility.iter().map(|VisibilityWrite::Put(record)| &record.run.workflow);
    current.into_iter().chain(runs).chain(records).next()
}
