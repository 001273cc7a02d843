//! Plans the write of one shard's transactions: checks their conditions and collects the resulting records and nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use replicator_types::{
    history::Branch,
    ids::{BranchId, RecordVersion, RunId, ShardId, WorkflowKey},
    io::{CommitOutcome, HistoryWrite, RunChange, Transaction},
    task::{Category, TaskKey},
    time::Timestamp,
};

use super::{
    keys,
    keys::{BRANCH, ITEM, Key, Kind, RUN, SINGLETON, STAGED, STATE},
    records::{Changes, Record},
    session::run_concurrently,
};
use crate::{
    Unavailable,
    cassandra::tables::Tables,
    plan,
    tree::{BranchNodes, Tree},
};

/// A cache of what the shard's owner has read or written. It stays valid because the owner is the only writer.
#[derive(Debug, Default)]
pub(super) struct Cache {
    /// Current-run pointers, branches, and runs without their state. `None`: there is no such record.
    records: HashMap<(Kind, Key), Option<Record>>,
    /// Branches known to have no leftover nodes of failed writes beyond their end.
    clean: HashSet<Key>,
}

impl Cache {
    /// Read the records that these transactions need and that are not cached.
    pub(super) async fn look_up(
        &mut self,
        tables: &Tables,
        partition: &str,
        group: &[&Transaction],
    ) -> Result<(), Unavailable> {
        if self.records.len() > MAX_CACHED_RECORDS {
            *self = Self::default();
        }
        let (mut runs, mut branches) = (Vec::new(), Vec::new());
        for transaction in group {
            let Some(workflow) = plan::workflow(transaction) else { continue };
            let key = |run: Option<RunId>| run.map_or_else(|| keys::workflow(workflow), |run| keys::run(workflow, run));
            runs.extend(plan::needs(transaction).into_iter().map(key));
            for write in &transaction.history {
                let branch = keys::branch(&key(Some(write.tree)), write.branch);
                // The branch begins here, regardless of what is stored.
                if write.node.0 == 1 {
                    self.records.entry((BRANCH, branch.clone())).or_default();
                }
                branches.push(branch);
            }
        }
        for (kind, mut keys) in [(RUN, runs), (BRANCH, branches)] {
            keys.retain(|key| !self.records.contains_key(&(kind, key.clone())));
            let found = tables.records.get(partition, kind, &keys).await?;
            self.records.extend(keys.into_iter().map(|key| ((kind, key), None)));
            found.into_iter().for_each(|(key, record)| self.insert(kind, key, Some(&record)));
        }
        // A pointer to a run that was lost is no pointer, as for a reader. Otherwise no run of the workflow could become current.
        for write in group.iter().filter_map(|it| it.current.as_ref()).filter(|write| write.expected.is_none()) {
            if let Some(run) = self.pointer(&write.workflow).map(|run| keys::run(&write.workflow, run))
                && tables.records.one(partition, RUN, &run).await?.is_none()
            {
                self.insert(RUN, keys::workflow(&write.workflow), None);
            }
        }
        Ok(())
    }

    fn get(&self, kind: Kind, key: Key) -> Option<&Record> {
        self.records.get(&(kind, key)).expect("looked up before").as_ref()
    }

    fn insert(&mut self, kind: Kind, key: Key, record: Option<&Record>) {
        let short = |record: &Record| Record {
            version: record.version,
            value: if record.value.len() <= size_of::<RunId>() { record.value.clone() } else { Bytes::new() },
        };
        self.records.insert((kind, key), record.map(short));
    }

    fn pointer(&self, workflow: &WorkflowKey) -> Option<RunId> {
        keys::fixed(&self.get(RUN, keys::workflow(workflow))?.value).ok().map(RunId::from_bytes)
    }
}

/// Enough for the workflows that are active in a shard at one time.
const MAX_CACHED_RECORDS: usize = 4096;

/// The value of a branch that belongs to no run.
const DROPPED: Bytes = Bytes::from_static(b"dropped");

/// Read the trees from which these transactions delete.
pub(super) async fn trees(
    tables: &Tables,
    shard: ShardId,
    group: &[&Transaction],
) -> Result<BTreeMap<Key, Tree>, Unavailable> {
    let mut named = BTreeSet::new();
    for write in group.iter().flat_map(|transaction| &transaction.runs) {
        if let RunChange::Delete { branches } = &write.change {
            named.extend(branches.iter().map(|branch| keys::run(&write.run.workflow, branch.tree)));
        }
    }
    Ok(run_concurrently(named.into_iter().map(|key| tree(tables, shard, key)).collect()).await?.into_iter().collect())
}

async fn tree(tables: &Tables, shard: ShardId, key: Key) -> Result<(Key, Tree), Unavailable> {
    let mut tree = Tree::default();
    for (_, branch, record) in
        tables.records.read_range(&keys::partition(shard), &[BRANCH], keys::prefix_range(&key), usize::MAX).await?
    {
        let branch = BranchId::from_bytes(keys::fixed(&branch[key.len()..])?);
        tree.branches.insert(branch, BranchNodes { first: record.version, ends: BTreeSet::new() });
        tree.dropped.extend((record.value == DROPPED).then_some(branch));
    }
    if tree.branches.len() > 1 {
        for (branch, end) in tables.nodes.tree(shard, key.clone()).ends().await? {
            tree.branches.entry(BranchId(branch)).and_modify(|line| _ = line.ends.insert(end));
        }
    }
    Ok((key, tree))
}

/// Nodes to delete: a tree, and either a branch of it from a node onwards or (`None`) all of it.
pub(super) type Cut = (Key, Option<(BranchId, i64)>);

/// The writes of one batch, and the history writes before and after it.
#[derive(Debug, Default)]
pub(super) struct Plan<'t> {
    /// Before the batch: ranges to clear, because failed writes may have left nodes there.
    pub(super) leftovers: Vec<Cut>,
    /// Before the batch: new nodes, with their trees.
    pub(super) nodes: Vec<(Key, &'t HistoryWrite)>,
    /// The batch.
    pub(super) changes: Changes,
    /// After the batch: history of deleted runs to remove.
    pub(super) cuts: Vec<Cut>,
}

impl<'t> Plan<'t> {
    /// Check a transaction's conditions on its workflow and, if they hold, add it to the plan.
    pub(super) fn admit(
        &mut self,
        cache: &mut Cache,
        trees: &mut BTreeMap<Key, Tree>,
        transaction: &'t Transaction,
    ) -> CommitOutcome {
        if let Some(workflow) = plan::workflow(transaction) {
            let stored = |run| cache.get(RUN, keys::run(workflow, run)).map(|run| RecordVersion(run.version));
            let outcome = plan::check(transaction, stored, || cache.pointer(workflow));
            if outcome != CommitOutcome::Committed {
                return outcome;
            }
            transaction.history.iter().for_each(|write| self.node(cache, trees, workflow, write));
            self.runs(cache, trees, workflow, transaction);
        }
        for task in &transaction.tasks {
            self.changes.put(keys::queue(task.kind.category()), keys::task(task.key), 0, task.encode());
        }
        for &(category, key) in &transaction.completed {
            self.changes.delete(keys::queue(category), keys::task(key));
        }
        if let Some(id) = transaction.replicated {
            let end = keys::next(&keys::task(TaskKey { fire_time: Timestamp::ZERO, id }));
            self.changes.cleared.push((keys::queue(Category::Replication), keys::all().start..end));
        }
        if let Some(state) = &transaction.shard_state {
            self.changes.put(STATE, SINGLETON, 0, state.clone());
        }
        CommitOutcome::Committed
    }

    fn set(&mut self, cache: &mut Cache, kind: Kind, key: Key, record: Option<Record>) {
        cache.insert(kind, key.clone(), record.as_ref());
        self.changes.records.insert((kind, key), record);
    }

    fn node(
        &mut self,
        cache: &mut Cache,
        trees: &mut BTreeMap<Key, Tree>,
        workflow: &WorkflowKey,
        write: &'t HistoryWrite,
    ) {
        let tree = keys::run(workflow, write.tree);
        let branch = keys::branch(&tree, write.branch);
        let is_clean = !cache.clean.insert(branch.clone());
        if cache.get(BRANCH, branch.clone()).is_none() {
            self.set(cache, BRANCH, branch, Some(Record { version: write.node.0, value: Bytes::new() }));
        } else if !is_clean {
            self.leftovers.push((tree.clone(), Some((write.branch, write.node.0))));
        }
        // The same transaction deletes a run of this tree. Batch ends were not read if the tree had a single branch.
        if let Some(tree) = trees.get_mut(&tree) {
            tree.branches.values_mut().for_each(|line| _ = line.ends.insert(write.node.0));
            tree.branches.entry(write.branch).or_insert(BranchNodes { first: write.node.0, ends: BTreeSet::new() });
        }
        self.nodes.push((tree, write));
    }

    fn runs(
        &mut self,
        cache: &mut Cache,
        trees: &mut BTreeMap<Key, Tree>,
        workflow: &WorkflowKey,
        transaction: &Transaction,
    ) {
        for write in &transaction.runs {
            let run = keys::run(workflow, write.run.run);
            match &write.change {
                RunChange::Put { record, state, upserts, deletes } => {
                    upserts
                        .iter()
                        .for_each(|(item, value)| self.changes.put(ITEM, keys::item(&run, item), 0, value.clone()));
                    deletes.iter().for_each(|item| self.changes.delete(ITEM, keys::item(&run, item)));
                    self.set(cache, RUN, run, Some(Record { version: record.0, value: state.clone() }));
                }
                RunChange::Delete { .. } if write.expected.is_none() => {}
                RunChange::Delete { branches } => {
                    self.changes.cleared.extend([ITEM, STAGED].map(|kind| (kind, keys::prefix_range(&run))));
                    self.set(cache, RUN, run, None);
                    if cache.pointer(workflow) == Some(write.run.run) {
                        self.set(cache, RUN, keys::workflow(workflow), None);
                    }
                    self.prune(cache, trees, workflow, branches);
                }
            }
        }
        if let Some(current) = &transaction.current {
            let pointer = current.next.map(|run| Record { version: 0, value: Bytes::copy_from_slice(run.as_bytes()) });
            self.set(cache, RUN, keys::workflow(workflow), pointer);
        }
    }

    fn prune(
        &mut self,
        cache: &mut Cache,
        trees: &mut BTreeMap<Key, Tree>,
        workflow: &WorkflowKey,
        branches: &[Branch],
    ) {
        let own: BTreeSet<_> = branches.iter().map(|branch| branch.id).collect();
        for key in branches.iter().map(|branch| keys::run(workflow, branch.tree)).collect::<BTreeSet<_>>() {
            let tree = trees.get_mut(&key).expect("looked up before");
            tree.dropped.extend(&own);
            let Some(cuts) = tree.cuts(&own) else {
                tree.branches.keys().for_each(|branch| self.set(cache, BRANCH, keys::branch(&key, *branch), None));
                self.cuts.push((key, None));
                continue;
            };
            for (branch, from) in cuts {
                let rest = (from > 0).then(|| Record { version: tree.branches[&branch].first, value: DROPPED });
                self.set(cache, BRANCH, keys::branch(&key, branch), rest);
                self.cuts.push((key.clone(), Some((branch, from))));
            }
        }
    }
}
