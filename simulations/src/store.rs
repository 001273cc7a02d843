//! A cluster's store, as a plain synchronous struct. `world/storage.rs` decides when it is called, what is lost on the
//! way, and which outcomes are unknown.

mod tables;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use proto::temporal::api::history::v1::HistoryEvent;
use replicator::{
    defects::{Defect, planted},
    history::Branch,
    ids::{BranchId, EventId, RangeId, RecordVersion, RunId, RunKey, ShardId, StoreIncarnation, TaskId, WorkflowKey},
    io::{BacklogTask, CommitOutcome, HistoryWrite, ItemKey, Load, Loaded, RunChange, StoredRun, Transaction},
    task::{Category, HistoryTask, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
    time::Timestamp,
    workflow::MutableState,
};

pub use self::tables::Table;
use crate::{
    damage::{DamagedRows, is_repair},
    program,
};

/// A cluster's durable state.
#[derive(Clone, Debug, Default)]
pub struct Store {
    /// `None` if the store was never restored from a backup.
    incarnation: Option<StoreIncarnation>,
    shards: BTreeMap<ShardId, ShardRow>,
    current: BTreeMap<WorkflowKey, RunId>,
    runs: BTreeMap<RunKey, Row>,
    /// The batches of each branch, keyed by their first event and the transaction that wrote them.
    branches: BTreeMap<BranchId, BTreeMap<(EventId, TaskId), Node>>,
    tasks: BTreeMap<(ShardId, Category, TaskKey), HistoryTask>,
    /// What [`Self::read`] shows in the place of some rows. The other methods show what was written, for the checkers.
    pub damage: DamagedRows,
    /// What a rollback of a run goes back to, if the store [keeps](Self::keep_earlier_rows) that.
    earlier: Option<BTreeMap<RunKey, StoredRun>>,
}

#[derive(Clone, Debug, Default)]
struct ShardRow {
    range: i64,
    record: Bytes,
}

#[derive(Clone, Debug)]
struct Row {
    record: RecordVersion,
    state: Bytes,
    items: BTreeMap<ItemKey, Bytes>,
}

#[derive(Clone, Debug)]
struct Node {
    next: EventId,
    previous: TaskId,
    events: Bytes,
    /// The decoded events, for workers and checkers.
    decoded: Events,
}

/// The events of a batch.
pub type Events = Arc<Vec<HistoryEvent>>;

impl Store {
    /// Writes a transaction if its conditions hold: the range id first, then the current-run pointer and the record
    /// versions.
    pub fn write(&mut self, transaction: &Transaction) -> CommitOutcome {
        let outcome = self.check(transaction);
        if outcome == CommitOutcome::Committed {
            self.apply(transaction);
        }
        outcome
    }

    /// The store incarnation.
    #[must_use]
    pub fn store_incarnation(&self) -> StoreIncarnation {
        self.incarnation.unwrap_or(StoreIncarnation::of_new_store(0))
    }

    /// A copy of this backup in a new store incarnation. Like a real store, it knows nothing of the store that was lost.
    #[must_use]
    pub fn restored(&self, random: u32) -> Self {
        Self { incarnation: Some(self.store_incarnation().after_restore(random)), ..self.clone() }
    }

    /// The range id and the record of every shard that was ever acquired.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, (RangeId, Bytes))> {
        self.shards.iter().map(|(shard, row)| (*shard, (RangeId(row.range), row.record.clone())))
    }

    /// Replaces the store incarnation.
    pub fn set_store_incarnation(&mut self, incarnation: StoreIncarnation) {
        self.incarnation = Some(incarnation);
    }

    /// The range id under which a shard may be written, if it was ever acquired.
    #[must_use]
    pub fn range(&self, shard: ShardId) -> Option<RangeId> {
        self.shards.get(&shard).map(|shard_row| RangeId(shard_row.range))
    }

    /// Whether the conditions of a transaction hold.
    #[must_use]
    pub fn check(&self, transaction: &Transaction) -> CommitOutcome {
        if self
            .shards
            .get(&transaction.shard)
            .is_none_or(|shard_row| shard_row.range != transaction.range.0 && !planted(Defect::FormerOwnerWrites))
        {
            return CommitOutcome::ShardOwnershipLost;
        }
        let pointer = transaction.current.as_ref();
        let pointer_holds = pointer.is_none_or(|write| {
            let target = |run| RunKey { workflow: write.workflow.clone(), run };
            let remains = |key: &RunKey| match transaction.runs.iter().rev().find(|write| write.run == *key) {
                Some(write) => matches!(write.change, RunChange::Put { .. }),
                None => self.runs.contains_key(key),
            };
            // As in the databases, a pointer to a run that was lost is no pointer.
            self.current.get(&write.workflow).copied().filter(|run| self.runs.contains_key(&target(*run)))
                == write.expected
                && write.next.is_none_or(|run| remains(&target(run)))
        });
        let record = |run: &RunKey| self.runs.get(run).map(|row| self.damage.record_version(run).unwrap_or(row.record));
        if pointer_holds && transaction.runs.iter().all(|write| record(&write.run) == write.expected) {
            CommitOutcome::Committed
        } else {
            CommitOutcome::ConditionFailed
        }
    }

    fn apply(&mut self, transaction: &Transaction) {
        // A repair builds on the rows that it was shown.
        let repaired =
            transaction.runs.iter().filter(|_| is_repair(transaction)).filter_map(|write| self.run(&write.run));
        Vec::from_iter(repaired.map(|stored| self.damage.show(stored)))
            .into_iter()
            .for_each(|it| self.replace_rows(it));
        self.damage.on_write(transaction);
        for write in &transaction.runs {
            let is_open = |stored: &StoredRun| MutableState::decode(stored.clone()).is_ok_and(|state| state.is_open());
            let open = self.earlier.as_ref().and_then(|_| self.run(&write.run)).filter(is_open);
            self.earlier.iter_mut().for_each(|earlier| earlier.extend(open.clone().map(|it| (write.run.clone(), it))));
            let before = self.runs.remove(&write.run);
            match &write.change {
                RunChange::Put { record, state, upserts, deletes } => {
                    let mut items = before.map(|row| row.items).unwrap_or_default();
                    items.extend(upserts.iter().cloned());
                    deletes.iter().for_each(|key| drop(items.remove(key)));
                    self.runs.insert(write.run.clone(), Row { record: *record, state: state.clone(), items });
                }
                RunChange::Delete { branches } => {
                    self.remove_branches(&write.run.workflow, branches);
                    if self.current.get(&write.run.workflow) == Some(&write.run.run) {
                        self.current.remove(&write.run.workflow);
                    }
                }
            }
        }
        if let Some(write) = &transaction.current {
            match write.next {
                Some(run) => self.current.insert(write.workflow.clone(), run),
                None => self.current.remove(&write.workflow),
            };
        }
        for HistoryWrite { branch, node, next, transaction, previous, events, .. } in &transaction.history {
            let events = replicator::seal::strip(events);
            let batch = Node { next: *next, previous: *previous, decoded: program::events(&events).into(), events };
            self.branches.entry(*branch).or_default().insert((*node, *transaction), batch);
        }
        for task in &transaction.tasks {
            self.tasks.insert((transaction.shard, task.kind.category(), task.key), task.clone());
        }
        for (category, key) in &transaction.completed {
            self.tasks.remove(&(transaction.shard, *category, *key));
        }
        if let Some(replicated) = transaction.replicated {
            let first = (transaction.shard, Category::Replication, first_key());
            let replicated_tasks = self.tasks.range(first..).take_while(|((shard, category, key), _)| {
                *shard == transaction.shard && *category == Category::Replication && key.id <= replicated
            });
            let replicated_tasks: Vec<_> = replicated_tasks.map(|(key, _)| *key).collect();
            replicated_tasks.iter().for_each(|key| drop(self.tasks.remove(key)));
        }
        if let Some(record) = &transaction.shard_state {
            self.shards.entry(transaction.shard).or_default().record = record.clone();
        }
    }

    /// Removes the branches of a deleted run, except for the parts that branches of other runs share.
    fn remove_branches(&mut self, workflow: &WorkflowKey, gone: &[Branch]) {
        let mut read: BTreeMap<BranchId, EventId> = BTreeMap::new();
        // A row that does not decode as a run has no branches: the contract tests store arbitrary bytes.
        for state in self.runs_of(workflow).filter_map(|run| MutableState::decode(self.run(run)?).ok()) {
            for range in
                state.histories.all().iter().flat_map(|history| history.branch.ranges(EventId::FIRST, MAX_EVENT_ID))
            {
                let end = read.entry(range.branch).or_insert(range.end);
                *end = range.end.max(*end);
            }
        }
        for range in gone.iter().flat_map(|branch| branch.ranges(EventId::FIRST, MAX_EVENT_ID)) {
            match (read.get(&range.branch), self.branches.get_mut(&range.branch)) {
                (Some(end), Some(batches)) => batches.retain(|(node, _), _| node < end),
                (None, Some(_)) => drop(self.branches.remove(&range.branch)),
                (_, None) => {}
            }
        }
    }

    /// Serves a shard's read, with at most `page` batches of a history. Acquiring the shard raises its range id, which
    /// fences every write under a lower one.
    pub fn read(&mut self, shard: ShardId, load: &Load, page: usize) -> Loaded {
        match load {
            Load::AcquireShard { skip_ahead } => {
                let store_incarnation = self.store_incarnation();
                let shard_row = self.shards.entry(shard).or_default();
                shard_row.range = RangeId(shard_row.range).next(*skip_ahead).0;
                Loaded::Shard { range: RangeId(shard_row.range), state: shard_row.record.clone(), store_incarnation }
            }
            Load::Current(workflow) => {
                let run = |run| RunKey { workflow: workflow.clone(), run };
                match self.current.get(workflow) {
                    Some(current) => Loaded::Current(self.run(&run(*current)).map(|it| self.damage.show(it))),
                    None => {
                        let mut following = self.runs.range(run(RunId::from_bytes([0; 16]))..);
                        let is_known = following.next().is_some_and(|(first, _)| first.workflow == *workflow);
                        if is_known { Loaded::Current(None) } else { Loaded::NoRuns }
                    }
                }
            }
            Load::Run(run) => Loaded::Run(self.run(run).map(|it| self.damage.show(it))),
            Load::Tasks { category, after, limit } => {
                let tasks = self.tasks_after(shard, *category, *after).filter(|task| !self.damage.has_lost(task));
                Loaded::Tasks(tasks.take(*limit).cloned().collect())
            }
            Load::Backlog { after, limit } => {
                let after = TaskKey { id: *after, ..first_key() };
                let tasks = self.tasks_after(shard, Category::Replication, Some(after)).take(*limit);
                Loaded::Backlog(tasks.map(|task| self.backlog(task)).collect())
            }
            Load::Runs { namespace, after, limit } => {
                let place = |run: &RunKey| (run.workflow.workflow.clone(), run.run);
                let runs = self.runs.keys().filter(|run| run.workflow.namespace == *namespace);
                Loaded::Runs(runs.filter(|run| Some(place(run)) > *after).take(*limit).cloned().collect())
            }
            Load::Branch { branch, first, end, .. } if self.damage.spoils(branch, *first, *end) => {
                Loaded::Failed("a batch does not match its checksum".into())
            }
            Load::Branch { branch, first, end, .. } => {
                let mut nodes = self.nodes(branch, *first, *end);
                let next = nodes.get(page).map(|(first, _)| *first);
                nodes.truncate(page);
                Loaded::Branch { batches: nodes.iter().map(|(_, node)| node.events.clone()).collect(), next }
            }
            Load::PeerHistory { .. } => Loaded::Failed("a store has no peers".into()),
        }
    }

    fn tasks_after(
        &self,
        shard: ShardId,
        category: Category,
        after: Option<TaskKey>,
    ) -> impl Iterator<Item = &HistoryTask> {
        let from = after.unwrap_or(TaskKey { fire_time: Timestamp(i64::MIN), id: TaskId(i64::MIN) });
        let rows = self.tasks.range((shard, category, from)..);
        let rows = rows.take_while(move |((of, kind, _), _)| *of == shard && *kind == category);
        rows.filter(move |((_, _, key), _)| Some(*key) != after).map(|(_, task)| task)
    }

    fn backlog(&self, task: &HistoryTask) -> BacklogTask {
        let (mut events, mut new_run_events) = (Vec::new(), None);
        if let TaskKind::Replication(ReplicationTask::History(event_range)) = &task.kind {
            let of = |batch: &WrittenBatch| self.history(&batch.branch, batch.first, batch.next);
            events = of(&event_range.batch);
            new_run_events = event_range.new_run.as_ref().and_then(|(_, batch)| of(batch).into_iter().next());
        }
        BacklogTask { task: task.clone(), events, new_run_events, is_damaged: false }
    }

    /// A run as it is stored.
    #[must_use]
    pub fn run(&self, key: &RunKey) -> Option<StoredRun> {
        let Row { record, state, items } = self.runs.get(key)?;
        let items = items.iter().map(|(key, item)| (key.clone(), item.clone())).collect();
        Some(StoredRun { run: key.clone(), record: *record, state: state.clone(), items })
    }

    /// Whether a reader would find a run damaged.
    #[must_use]
    pub fn is_damaged(&self, run: &RunKey) -> bool {
        self.run(run)
            .and_then(|stored| MutableState::decode(stored).ok())
            .is_some_and(|state| self.damage.affects(&state))
    }

    /// Replaces a run's record and items, past every condition.
    pub fn replace_rows(&mut self, StoredRun { run, record, state, items }: StoredRun) {
        self.runs.insert(run, Row { record, state, items: items.into_iter().collect() });
    }

    /// Keeps, from now on, the rows that each run had before the last write that found it open.
    pub fn keep_earlier_rows(&mut self) {
        self.earlier = Some(BTreeMap::new());
    }

    /// Those rows of a run.
    #[must_use]
    pub fn earlier(&self, run: &RunKey) -> Option<StoredRun> {
        self.earlier.as_ref()?.get(run).cloned()
    }

    /// Every task that is stored, with its shard.
    pub fn tasks(&self) -> impl Iterator<Item = (ShardId, &HistoryTask)> {
        self.tasks.iter().map(|((shard, ..), task)| (*shard, task))
    }

    /// Every run that is stored.
    pub fn runs(&self) -> impl Iterator<Item = &RunKey> {
        self.runs.keys()
    }

    /// The runs of a workflow.
    pub fn runs_of<'a>(&'a self, workflow: &'a WorkflowKey) -> impl Iterator<Item = &'a RunKey> {
        let first = RunKey { workflow: workflow.clone(), run: RunId::from_bytes([0; 16]) };
        self.runs.range(first..).map(|(run, _)| run).take_while(move |run| run.workflow == *workflow)
    }

    /// The current run of a workflow.
    #[must_use]
    pub fn current(&self, workflow: &WorkflowKey) -> Option<RunId> {
        self.current.get(workflow).copied()
    }

    /// The batches of a branch from `first`, inclusive, to `end`, exclusive.
    #[must_use]
    pub fn history(&self, branch: &Branch, first: EventId, end: EventId) -> Vec<Bytes> {
        self.nodes(branch, first, end).into_iter().map(|(_, node)| node.events.clone()).collect()
    }

    /// The same batches, decoded.
    pub fn events(&self, branch: &Branch, first: EventId, end: EventId) -> impl Iterator<Item = &Events> {
        self.nodes(branch, first, end).into_iter().map(|(_, node)| &node.decoded)
    }

    /// The events of a batch that was just written.
    #[must_use]
    pub fn written(&self, batch: &HistoryWrite) -> Events {
        let nodes = self.branches.get(&batch.branch);
        let node = nodes.and_then(|nodes| nodes.get(&(batch.node, batch.transaction)));
        node.map(|node| node.decoded.clone()).unwrap_or_default()
    }

    /// Of the batches at one node, the valid one has the highest transaction id among those that follow the previous
    /// valid batch. The others are leftovers of failed writes.
    fn nodes(&self, branch: &Branch, first: EventId, end: EventId) -> Vec<(EventId, &Node)> {
        let (mut batches, mut expected, mut before) = (Vec::new(), first, None);
        for range in branch.ranges(first, end) {
            let Some(nodes) = self.branches.get(&range.branch) else { continue };
            while expected < range.end {
                let at_node = nodes.range((expected, TaskId(i64::MIN))..=(expected, TaskId(i64::MAX)));
                let follows = |id: &TaskId, node: &Node| {
                    before.is_none_or(|before| *id > before && (node.previous == TaskId(0) || node.previous == before))
                };
                let Some(((_, id), node)) = at_node.rev().find(|((_, id), node)| follows(id, node)) else { break };
                batches.push((expected, node));
                (expected, before) = (node.next, Some(*id));
            }
        }
        batches
    }
}

/// Greater than every event id.
const MAX_EVENT_ID: EventId = EventId(i64::MAX);

/// Replication tasks have no fire time.
fn first_key() -> TaskKey {
    TaskKey { fire_time: Timestamp::ZERO, id: TaskId(i64::MIN) }
}
