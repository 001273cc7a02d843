//! Plans the write of a group of transactions: checks their conditions and collects the resulting rows.
//!
//! While this host owns a shard, no other host writes its workflows. So the store's writer caches what it has read or
//! written of a workflow, and need not read it again for the next transaction ([`View`]). Before anything is written,
//! conditions are checked against the view, in group order. Transactions whose conditions hold update the view and add
//! rows to the [`Plan`], which each store writes in its own way. When a write fails, the view is dropped.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::RangeInclusive,
};

use bytes::Bytes;
use replicator_types::{
    ids::{BranchId, RangeId, RecordVersion, RunId, ShardId, TaskId, WorkflowKey},
    io::{CommitOutcome, ItemKind, RunChange, Transaction, VisibilityWrite},
    task::{Category, TaskKey},
    time::Timestamp,
};

use crate::table::{attribute, dropped, item, name, node, run, start, task, visibility};
pub(crate) use crate::tree::{BranchNodes, Tree};

/// The writer's cache of the rows that conditions depend on.
#[derive(Debug, Default)]
pub(crate) struct View {
    /// Range ids and records of shards that were looked up; `None`: no such shard.
    pub(crate) shards: HashMap<ShardId, Option<(RangeId, Bytes)>>,
    /// Workflows that were looked up.
    pub(crate) workflows: HashMap<WorkflowKey, Workflow>,
    /// For each shard, a task id up to which the replication queue is known to be empty.
    trimmed: HashMap<ShardId, TaskId>,
    /// Workflows of which a condition has failed. Their rows may have been lost, or changed by someone else.
    doubted: Vec<WorkflowKey>,
}

/// The cached rows of a workflow.
#[derive(Debug, Default)]
pub(crate) struct Workflow {
    /// The current run, if it was looked up.
    pub(crate) pointer: Option<Option<RunId>>,
    /// Entries that were looked up; `None`: no such entry.
    pub(crate) entries: HashMap<RunId, Option<Entry>>,
}

/// The rows that a run id refers to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    /// Row number of the run and of its tree.
    pub(crate) row: i64,
    /// The run; `None`: only its tree exists, because it outlived the run or was written first.
    pub(crate) run: Option<StoredRun>,
}

/// The cached fields of a stored run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredRun {
    pub(crate) record: RecordVersion,
    pub(crate) position: Option<run::VisibilityPosition>,
    /// Whether the run has rows in the table `attribute`.
    pub(crate) is_indexed: bool,
}

/// Rows to be written.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Entries, and the row number that each refers to.
    pub(crate) names: BTreeMap<name::Key, Option<i64>>,
    /// Records of runs, by row number.
    pub(crate) runs: BTreeMap<i64, Option<run::Row>>,
    /// The start items of runs, by row number.
    pub(crate) starts: BTreeMap<i64, Option<start::Row>>,
    /// Other items.
    pub(crate) items: BTreeMap<item::Key, Option<Bytes>>,
    /// Event batches and their positions.
    pub(crate) nodes: Vec<(node::Row, node::Position)>,
    /// Tasks of queues.
    pub(crate) tasks: BTreeMap<task::Key, Option<Bytes>>,
    /// Visibility records.
    pub(crate) visibility: BTreeMap<visibility::Key, Option<visibility::Row>>,
    /// Search attributes of runs, by visibility key.
    pub(crate) attributes: BTreeMap<visibility::Key, Vec<attribute::Row>>,
    /// Visibility keys whose stored search attributes are deleted.
    pub(crate) unindexed: BTreeSet<attribute::RunPrefix>,
    /// Runs whose record is not rewritten, but whose visibility position changed.
    pub(crate) moved: BTreeMap<i64, run::VisibilityPosition>,
    /// Shards that are acquired.
    pub(crate) ranges: BTreeMap<ShardId, RangeId>,
    /// Records of shards.
    pub(crate) states: BTreeMap<ShardId, Bytes>,
    /// For each shard, the ids of the replication tasks that are deleted. Without the lower bound, each deletion would
    /// pass over all the rows that the database keeps for an open snapshot.
    pub(crate) replicated: BTreeMap<ShardId, RangeInclusive<i64>>,
    /// Workflows that were taken for new without a look-up. The write must fail if one of their entries exists.
    pub(crate) assumed_new: BTreeSet<WorkflowKey>,
    /// Runs whose items are deleted.
    pub(crate) cleared_items: BTreeSet<i64>,
    /// Trees that are deleted.
    pub(crate) deleted_trees: BTreeSet<i64>,
    /// Branches that are truncated, with the first node to delete.
    pub(crate) truncated: BTreeMap<(i64, BranchId), i64>,
    /// Branches that belong to no run any more.
    pub(crate) dropped: BTreeSet<dropped::Row>,
    /// Trees that have a run again.
    pub(crate) adopted: BTreeSet<i64>,
}

/// The last numbers that new rows were given. None is used twice, because other rows may still refer to a row that is lost.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Numbers {
    pub(crate) row: i64,
    pub(crate) seq: i64,
}

/// The single workflow that a transaction affects, if any.
pub(crate) fn workflow(transaction: &Transaction) -> Option<&WorkflowKey> {
    let current = transaction.current.as_ref().map(|current| &current.workflow);
    let runs = transaction.runs.iter().map(|write| &write.run.workflow);
    let listed = transaction.visibility.iter().map(|VisibilityWrite::Put(record)| &record.run.workflow);
    current.into_iter().chain(runs).chain(listed).next()
}

/// Panic in the caller if it violates the contract. Otherwise its transaction would stop the writer, and all shards
/// with it.
pub(crate) fn validate(transaction: &Transaction) {
    match workflow(transaction) {
        None => assert!(transaction.history.is_empty(), "history belongs to a workflow"),
        Some(workflow) => {
            let current = transaction.current.as_ref().map(|current| &current.workflow);
            let runs = transaction.runs.iter().map(|write| &write.run.workflow);
            let listed = transaction.visibility.iter().map(|VisibilityWrite::Put(record)| &record.run.workflow);
            let mut named = current.into_iter().chain(runs).chain(listed);
            assert!(named.all(|named| named == workflow), "a transaction concerns one workflow");
        }
    }
    let is_put =
        |run: &_| transaction.runs.iter().any(|it| it.run == *run && matches!(it.change, RunChange::Put { .. }));
    assert!(transaction.hidden.iter().all(is_put), "a run is hidden by a write of its record");
    for write in &transaction.history {
        assert!(write.node.0 >= 1 && write.node < write.next, "a batch has events");
    }
    for task in &transaction.tasks {
        let is_replication = task.kind.category() == Category::Replication;
        assert!(
            !is_replication || task.key.fire_time == Timestamp::ZERO,
            "replication tasks are ordered by their ids alone"
        );
    }
}

/// The run that a transaction creates, if it expects to find none of the entries that it needs, and writes them all.
pub(crate) fn first_run(transaction: &Transaction) -> Option<RunId> {
    let ([write], Some(current)) = (&transaction.runs[..], &transaction.current) else { return None };
    let is_new = write.expected.is_none() && current.expected.is_none() && !deletes(transaction);
    current.next.filter(|run| is_new && *run == write.run.run && needs(transaction).len() == 2)
}

/// Whether a transaction deletes a run.
pub(crate) fn deletes(transaction: &Transaction) -> bool {
    transaction.runs.iter().any(|write| matches!(write.change, RunChange::Delete { .. }))
}

/// The entries that a transaction checks or writes; `None` is the current-run pointer.
pub(crate) fn needs(transaction: &Transaction) -> BTreeSet<Option<RunId>> {
    let mut needed = BTreeSet::new();
    if let Some(current) = &transaction.current {
        needed.insert(None);
        needed.extend(current.next.map(Some));
    }
    for write in &transaction.runs {
        needed.insert(Some(write.run.run));
        if let RunChange::Delete { branches } = &write.change {
            needed.insert(None);
            needed.extend(branches.iter().map(|branch| Some(branch.tree)));
        }
    }
    needed.extend(transaction.history.iter().map(|write| Some(write.tree)));
    needed.extend(transaction.visibility.iter().map(|VisibilityWrite::Put(record)| Some(record.run.run)));
    needed
}

impl View {
    /// Row numbers of the trees that a transaction's deletions affect.
    pub(crate) fn trees(&self, transaction: &Transaction) -> BTreeSet<i64> {
        let mut trees = BTreeSet::new();
        for write in &transaction.runs {
            if let (RunChange::Delete { branches }, Some(known)) =
                (&write.change, self.workflows.get(&write.run.workflow))
            {
                let named = branches.iter().map(|branch| branch.tree).chain([write.run.run]);
                trees.extend(named.filter_map(|tree| Some((*known.entries.get(&tree)?)?.row)));
            }
        }
        trees
    }

    /// Clear the cached workflows when there are too many, to bound memory. Active ones are reloaded by their next
    /// write.
    pub(crate) fn trim(&mut self) {
        self.doubted.drain(..).for_each(|workflow| _ = self.workflows.remove(&workflow));
        if self.workflows.len() > MAX_WORKFLOWS {
            self.workflows.clear();
        }
    }

    pub(crate) fn range(&self, shard: ShardId) -> Option<RangeId> {
        self.shards.get(&shard)?.as_ref().map(|(range, _)| *range)
    }

    /// Whether the conditions of a transaction hold.
    fn check(&self, transaction: &Transaction) -> CommitOutcome {
        if self.range(transaction.shard) != Some(transaction.range) {
            return CommitOutcome::ShardOwnershipLost;
        }
        let Some(workflow) = workflow(transaction) else {
            return CommitOutcome::Committed;
        };
        let known = self.workflows.get(workflow).expect("looked up before");
        let stored = |run: RunId| known.entries.get(&run).expect("looked up before").and_then(|entry| entry.run);
        check(transaction, |run| stored(run).map(|run| run.record), || known.pointer.expect("looked up before"))
    }
}

/// Whether the conditions on a workflow hold, given the versions of its stored runs and its current-run pointer.
pub(crate) fn check(
    transaction: &Transaction,
    stored: impl Fn(RunId) -> Option<RecordVersion>,
    pointer: impl Fn() -> Option<RunId>,
) -> CommitOutcome {
    // Whether a run exists after the transaction.
    let remains = |run: RunId| match transaction.runs.iter().rev().find(|write| write.run.run == run) {
        Some(write) => matches!(write.change, RunChange::Put { .. }),
        None => stored(run).is_some(),
    };
    let holds = transaction.runs.iter().all(|write| stored(write.run.run) == write.expected)
        && transaction.current.iter().all(|current| pointer() == current.expected && current.next.is_none_or(remains))
        && transaction.visibility.iter().all(|VisibilityWrite::Put(record)| remains(record.run.run));
    if holds { CommitOutcome::Committed } else { CommitOutcome::ConditionFailed }
}

/// Maximum number of workflows in the view: enough for those active at one time, at about 300 bytes each.
const MAX_WORKFLOWS: usize = 8192;

impl Plan {
    /// Acquire a shard. Returns its new range id and its record.
    pub(crate) fn acquire(&mut self, view: &mut View, shard: ShardId, leaps: bool) -> (RangeId, Bytes) {
        let known = view.shards.get_mut(&shard).expect("looked up before");
        let (range, state) = known.take().unwrap_or_default();
        let range = range.next(leaps);
        *known = Some((range, state.clone()));
        self.ranges.insert(shard, range);
        (range, state)
    }

    /// Check a transaction's conditions and, if they hold, add its rows to the plan. Everything that it
    /// [needs](fn@needs) must have been looked up, and `trees` must contain the trees that it deletes from.
    pub(crate) fn admit(
        &mut self,
        view: &mut View,
        trees: &HashMap<i64, Tree>,
        numbers: &mut Numbers,
        transaction: &Transaction,
    ) -> CommitOutcome {
        let outcome = view.check(transaction);
        if outcome != CommitOutcome::Committed {
            view.doubted.extend(workflow(transaction).cloned());
            return outcome;
        }
        let shard = transaction.shard;
        if let Some(workflow) = workflow(transaction) {
            let known = view.workflows.get_mut(workflow).expect("looked up before");
            self.runs(workflow, known, numbers, transaction);
            self.visibility(known, transaction);
            self.hide(known, transaction);
            self.history(workflow, known, numbers, transaction);
            self.deletions(workflow, known, trees, transaction);
            if let Some(current) = &transaction.current {
                known.pointer = Some(current.next);
                let key = name::Key { workflow: workflow.clone(), run: None };
                let row = current.next.map(|next| known.entries[&next].expect("stored").row);
                self.names.insert(key, row);
            }
        }
        for task in &transaction.tasks {
            let key = task::Key { shard, category: task.kind.category(), key: task.key };
            if key.category == Category::Replication && view.trimmed.get(&shard).is_some_and(|id| task.key.id <= *id) {
                view.trimmed.remove(&shard);
            }
            self.tasks.insert(key, Some(task.encode()));
        }
        for &(category, key) in &transaction.completed {
            self.tasks.insert(task::Key { shard, category, key }, None);
        }
        if let Some(done) = transaction.replicated {
            self.trim(view, shard, done);
        }
        if let Some(state) = &transaction.shard_state {
            self.states.insert(shard, state.clone());
            view.shards.insert(shard, Some((transaction.range, state.clone())));
        }
        CommitOutcome::Committed
    }

    /// Deletes a shard's replication tasks up to and including `last`.
    fn trim(&mut self, view: &mut View, shard: ShardId, last: TaskId) {
        let first = view.trimmed.insert(shard, last).map_or(i64::MIN, |id| id.0.saturating_add(1));
        let ids = self.replicated.entry(shard).or_insert(first..=last.0);
        *ids = first.min(*ids.start())..=last.0.max(*ids.end());
        // The deletion does not see the rows that the same write adds.
        let key =
            |id| task::Key { shard, category: Category::Replication, key: TaskKey { fire_time: Timestamp::ZERO, id } };
        if self.tasks.range(key(TaskId(i64::MIN))..=key(last)).next().is_some() {
            view.trimmed.remove(&shard);
        }
    }

    fn entry(&mut self, workflow: &WorkflowKey, known: &mut Workflow, numbers: &mut Numbers, run: RunId) -> Entry {
        let entry = known.entries.get_mut(&run).expect("looked up before");
        *entry.get_or_insert_with(|| {
            numbers.row += 1;
            self.names.insert(name::Key { workflow: workflow.clone(), run: Some(run) }, Some(numbers.row));
            Entry { row: numbers.row, run: None }
        })
    }

    fn runs(&mut self, workflow: &WorkflowKey, known: &mut Workflow, numbers: &mut Numbers, transaction: &Transaction) {
        for write in &transaction.runs {
            let RunChange::Put { record, state, upserts, deletes } = &write.change else { continue };
            let found = known.entries[&write.run.run].is_some();
            let entry = self.entry(workflow, known, numbers, write.run.run);
            let (row, before) = (entry.row, entry.run);
            if before.is_none() && found {
                self.adopted.insert(row);
            }
            let position = before.and_then(|run| run.position);
            let is_indexed = before.is_some_and(|run| run.is_indexed);
            let stored = StoredRun { record: *record, position, is_indexed };
            known.entries.insert(write.run.run, Some(Entry { row, run: Some(stored) }));
            let id = write.run.run;
            self.runs.insert(row, Some(run::Row { row, id, record: *record, state: state.clone(), position }));
            self.moved.remove(&row);
            for (key, value) in upserts {
                if key.kind == ItemKind::Start {
                    self.starts.insert(row, Some(start::Row { row, key: key.key.clone(), value: value.clone() }));
                } else {
                    self.items.insert(item::Key { row, item: key.clone() }, Some(value.clone()));
                }
            }
            for key in deletes {
                if key.kind == ItemKind::Start {
                    self.starts.insert(row, None);
                } else {
                    self.items.insert(item::Key { row, item: key.clone() }, None);
                }
            }
        }
    }

    fn visibility(&mut self, known: &mut Workflow, transaction: &Transaction) {
        for VisibilityWrite::Put(record) in &transaction.visibility {
            let entry = known.entries.get_mut(&record.run.run).and_then(Option::as_mut).expect("stored");
            let stored = entry.run.as_mut().expect("stored");
            let (namespace, run) = (record.run.workflow.namespace, record.run.run);
            let position = visibility::position(record);
            let at = visibility::Key { namespace, position, run };
            if let Some(before) = stored.position.replace(position) {
                let before = visibility::Key { position: before, ..at };
                if stored.is_indexed {
                    self.unindex(before);
                }
                if before != at {
                    self.visibility.insert(before, None);
                }
            }
            let attributes = attribute::rows(at, &record.search_attributes);
            stored.is_indexed = !attributes.is_empty();
            if stored.is_indexed {
                self.attributes.insert(at, attributes);
            }
            self.visibility.insert(at, Some(visibility::Row(record.clone())));
            match self.runs.get_mut(&entry.row) {
                Some(written) => written.as_mut().expect("stored").position = Some(position),
                None => {
                    self.moved.insert(entry.row, position);
                }
            }
        }
    }

    fn hide(&mut self, known: &mut Workflow, transaction: &Transaction) {
        for hidden in &transaction.hidden {
            let entry = known.entries.get_mut(&hidden.run).and_then(Option::as_mut).expect("stored");
            let stored = entry.run.as_mut().expect("stored");
            let Some(position) = stored.position.take() else { continue };
            let at = visibility::Key { namespace: hidden.workflow.namespace, position, run: hidden.run };
            if std::mem::take(&mut stored.is_indexed) {
                self.unindex(at);
            }
            self.visibility.insert(at, None);
            self.runs.get_mut(&entry.row).and_then(Option::as_mut).expect("it is put").position = None;
        }
    }

    /// Delete the search attributes of the run with this visibility key.
    fn unindex(&mut self, at: visibility::Key) {
        self.attributes.remove(&at);
        self.unindexed.insert(attribute::RunPrefix(at));
    }

    fn history(
        &mut self,
        workflow: &WorkflowKey,
        known: &mut Workflow,
        numbers: &mut Numbers,
        transaction: &Transaction,
    ) {
        for write in &transaction.history {
            let tree = self.entry(workflow, known, numbers, write.tree).row;
            numbers.seq += 1;
            let seq = numbers.seq;
            let row = node::Row { seq, next: write.next.0, previous: write.previous.0, events: write.events.clone() };
            let (branch, node, transaction) = (write.branch, write.node.0, write.transaction.0);
            self.nodes.push((row, node::Position { tree, branch, node, transaction, seq }));
        }
    }

    fn deletions(
        &mut self,
        workflow: &WorkflowKey,
        known: &mut Workflow,
        trees: &HashMap<i64, Tree>,
        transaction: &Transaction,
    ) {
        for write in &transaction.runs {
            let RunChange::Delete { branches } = &write.change else { continue };
            let run = write.run.run;
            let Some(Entry { row, run: Some(stored) }) = known.entries[&run] else {
                // The condition was that there is no such run.
                continue;
            };
            known.entries.insert(run, Some(Entry { row, run: None }));
            self.runs.insert(row, None);
            self.starts.insert(row, None);
            self.cleared_items.insert(row);
            if let Some(position) = stored.position {
                let at = visibility::Key { namespace: workflow.namespace, position, run };
                if stored.is_indexed {
                    self.unindex(at);
                }
                self.visibility.insert(at, None);
            }
            if known.pointer == Some(Some(run)) {
                known.pointer = Some(None);
                self.names.insert(name::Key { workflow: workflow.clone(), run: None }, None);
            }
            let named: BTreeSet<_> = branches.iter().map(|branch| branch.tree).chain([run]).collect();
            for tree in named {
                let Some(Entry { row, run: left }) = known.entries[&tree] else { continue };
                let own: BTreeSet<_> =
                    branches.iter().filter(|branch| branch.tree == tree).map(|branch| branch.id).collect();
                if self.prune(row, &own, &trees[&row]) && left.is_none() {
                    known.entries.insert(tree, None);
                    self.names.insert(name::Key { workflow: workflow.clone(), run: Some(tree) }, None);
                }
            }
        }
    }

    /// Remove branches from a tree, except for the parts that the remaining branches may read. Returns whether the
    /// whole tree is deleted.
    fn prune(&mut self, row: i64, own: &BTreeSet<BranchId>, tree: &Tree) -> bool {
        let Some(cuts) = tree.cuts(own) else {
            self.deleted_trees.insert(row);
            return true;
        };
        for (branch, from) in cuts {
            self.truncated.insert((row, branch), from);
            if from > 0 {
                self.dropped.insert(dropped::Row { tree: row, branch });
            }
        }
        false
    }
}
