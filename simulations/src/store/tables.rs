//! Changes of whole tables, past every condition, as a partial restore or a careless statement makes them.

use replicator::{ids::WorkflowKey, task::Category};

use super::Store;

/// A table of a [`Store`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Table {
    /// The range ID and the record of each shard.
    Shards,
    /// The records and items of runs.
    Runs,
    /// The pointers to current runs.
    CurrentRuns,
    /// The batches of events.
    Histories,
    /// The tasks of every category but replication.
    Tasks,
    /// The replication tasks.
    ReplicationTasks,
}

impl Store {
    /// Replaces a table by that of another store.
    pub fn replace_table(&mut self, table: Table, source: &Self) {
        match table {
            Table::Shards => self.shards.clone_from(&source.shards),
            Table::Runs => self.runs.clone_from(&source.runs),
            Table::CurrentRuns => self.current.clone_from(&source.current),
            Table::Histories => self.branches.clone_from(&source.branches),
            Table::Tasks | Table::ReplicationTasks => {
                let is_replaced =
                    |category: Category| (category == Category::Replication) == (table == Table::ReplicationTasks);
                self.tasks.retain(|(_, category, _), _| !is_replaced(*category));
                let earlier = source.tasks.iter().filter(|((_, category, _), _)| is_replaced(*category));
                self.tasks.extend(earlier.map(|(key, task)| (*key, task.clone())));
            }
        }
    }

    /// Takes the last byte off the record of each shard.
    pub fn truncate_shard_records(&mut self) {
        self.shards.values_mut().for_each(|row| row.record.truncate(row.record.len().saturating_sub(1)));
    }

    /// A copy without the runs, pointers and tasks of some workflows.
    #[must_use]
    pub fn without(&self, is_left_out: impl Fn(&WorkflowKey) -> bool) -> Self {
        let mut rest = self.clone();
        rest.runs.retain(|run, _| !is_left_out(&run.workflow));
        rest.current.retain(|workflow, _| !is_left_out(workflow));
        rest.tasks.retain(|_, task| !is_left_out(&task.run.workflow));
        rest
    }
}
