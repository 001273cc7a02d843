//! Damages the tables of a cluster that is down.

use std::cmp::Reverse;

use replicator::{ids::RunKey, workflow::MutableState};
use scenario::{Harm, Table, TableHarm};
use simulations::{damage::Damage, store::Table as Rows};
use store::switchover;

use super::Tables;

impl Tables {
    /// Damages one run: if possible the longest open one, whose copies are the most likely to differ. The cluster may build on a rollback when it starts, so the rows themselves
    /// go back.
    pub(crate) fn damage_run(&mut self, wanted: &scenario::Damage, backup: Option<&Self>) -> Option<RunKey> {
        let rows = &mut self.rows;
        let is_wanted = |run: &&RunKey| wanted.workflow.as_ref().is_none_or(|id| run.workflow.workflow.as_str() == id);
        let intact = rows.runs().filter(is_wanted).filter(|run| !rows.is_damaged(run));
        let mut candidates = Vec::from_iter(intact.filter_map(|run| rows.run(run)));
        candidates.sort_by_cached_key(|stored| {
            Reverse(MutableState::decode(stored.clone()).ok().map(|state| (state.is_open(), state.next_event_id())))
        });
        let damage = match wanted.how {
            Harm::ChangeRecord => Damage::ChangeRecord,
            Harm::ChangeItem => Damage::ChangeItem,
            Harm::ChangeEvents => Damage::ChangeEvents,
            Harm::DropItem => Damage::DropItem,
            Harm::DropTask => Damage::DropTask,
            Harm::RollBack => Damage::RollBack,
        };
        let damaged = candidates.into_iter().find(|stored| match backup.and_then(|it| it.rows.run(&stored.run)) {
            Some(earlier) if damage == Damage::RollBack && earlier.record != stored.record => {
                rows.replace_rows(earlier);
                true
            }
            _ => rows.damage.inflict(stored, damage, None),
        });
        damaged.map(|stored| stored.run)
    }

    /// Damages a whole table. Only a rollback needs `backup`.
    pub(crate) fn damage_table(&mut self, table: Table, harm: TableHarm, backup: &Self) {
        match harm {
            TableHarm::RollBack => self.replace_table(table, backup),
            TableHarm::DropRows => self.replace_table(table, &Self::default()),
            TableHarm::TruncateRows if table == Table::Shards => self.rows.truncate_shard_records(),
            TableHarm::TruncateRows => self.shared.truncate_rows(table),
        }
    }

    /// Does what a database server's store does when it is opened on a new primary.
    pub(crate) fn mark_switchover(&mut self) {
        let version = self.shared.document(switchover::DOCUMENT).map(|(version, _)| version);
        self.shared.put_document(switchover::DOCUMENT, version, switchover::mark(self.rows.store_incarnation()));
    }

    fn replace_table(&mut self, table: Table, source: &Self) {
        match table {
            Table::All => self.clone_from(source),
            Table::Shards => self.rows.replace_table(Rows::Shards, &source.rows),
            Table::Runs => self.rows.replace_table(Rows::Runs, &source.rows),
            Table::CurrentRuns => self.rows.replace_table(Rows::CurrentRuns, &source.rows),
            Table::Tasks => self.rows.replace_table(Rows::Tasks, &source.rows),
            Table::ReplicationTasks => self.rows.replace_table(Rows::ReplicationTasks, &source.rows),
            Table::Histories => {
                self.rows.replace_table(Rows::Histories, &source.rows);
                self.trees.clone_from(&source.trees);
            }
            Table::Visibility => self.visibility.clone_from(&source.visibility),
            Table::Namespaces | Table::NamespaceMessages | Table::Clusters | Table::Documents | Table::Members => {
                self.shared.replace_table(table, &source.shared);
            }
        }
    }
}
