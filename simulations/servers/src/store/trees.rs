//! Histories: trees of branches of batches, read as the store contract says.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use replicator::{
    history::Branch,
    ids::{BranchId, EventId, RunId, TaskId, WorkflowKey},
    io::HistoryWrite,
};
use store::{HistoryError, HistoryPage, Node, StoredBatch};

/// All trees of a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct Trees(BTreeMap<(WorkflowKey, RunId), Tree>);

#[derive(Clone, Debug, Default)]
struct Tree {
    /// Batches of each branch, by their first event and the transaction that wrote them.
    branches: BTreeMap<BranchId, BTreeMap<(EventId, TaskId), Batch>>,
    /// Branches that no longer belong to a run, but of which other branches still read a part.
    dropped: BTreeSet<BranchId>,
}

#[derive(Clone, Debug)]
struct Batch {
    transaction: TaskId,
    next: EventId,
    previous: TaskId,
    events: Bytes,
}

/// The remaining capacity of a page.
#[derive(Clone, Copy, Debug)]
pub(super) struct PageBudget {
    pub(super) events: usize,
    pub(super) bytes: usize,
}

impl PageBudget {
    /// A budget of `events` events, and of no more bytes than fit in a message.
    pub(super) fn new(events: usize) -> Self {
        Self { events, bytes: PAGE_BYTES }
    }
}

impl Trees {
    /// Stores a batch.
    pub(super) fn write(&mut self, workflow: &WorkflowKey, write: &HistoryWrite) {
        let HistoryWrite { tree, branch, node, next, transaction, previous, events } = write.clone();
        let tree = self.0.entry((workflow.clone(), tree)).or_default();
        tree.branches
            .entry(branch)
            .or_default()
            .insert((node, transaction), Batch { transaction, next, previous, events });
    }

    /// The branches that have batches in a tree.
    pub(super) fn branches(&self, workflow: &WorkflowKey, tree: RunId) -> Vec<BranchId> {
        self.0.get(&(workflow.clone(), tree)).iter().flat_map(|tree| tree.branches.keys().copied()).collect()
    }

    /// A run is created (again): the branches of its tree no longer count as dropped.
    pub(super) fn adopt(&mut self, workflow: &WorkflowKey, run: RunId) {
        if let Some(tree) = self.0.get_mut(&(workflow.clone(), run)) {
            tree.dropped.clear();
        }
    }

    /// Deletes these branches of a deleted run, except the parts that other branches read.
    pub(super) fn delete(&mut self, workflow: &WorkflowKey, run: RunId, branches: &[Branch]) {
        let named: BTreeSet<RunId> = branches.iter().map(|branch| branch.tree).chain([run]).collect();
        for id in named {
            let key = (workflow.clone(), id);
            let Some(tree) = self.0.get_mut(&key) else { continue };
            let of_tree = branches.iter().filter(|branch| branch.tree == id);
            tree.dropped.extend(of_tree.map(|branch| branch.id).filter(|branch| tree.branches.contains_key(branch)));
            tree.prune();
            if tree.branches.is_empty() {
                self.0.remove(&key);
            }
        }
    }

    /// Batches from the one that holds `first` to before `end`, oldest first.
    pub(super) fn read(
        &self,
        workflow: &WorkflowKey,
        branch: &Branch,
        first: EventId,
        end: EventId,
        budget: PageBudget,
    ) -> Result<HistoryPage, HistoryError> {
        let tree = self.0.get(&(workflow.clone(), branch.tree)).ok_or(HistoryError::NotFound)?;
        let mut page = Page::new(budget);
        let (mut expected, mut last) = (first, None);
        for range in branch.ranges(first, end) {
            let Some(batches) = tree.branches.get(&range.branch) else { continue };
            let mut from = (range.begin, LOWEST);
            while let Some(((node, _), _)) = batches.range(from..(range.end, LOWEST)).next() {
                from = (EventId(node.0 + 1), LOWEST);
                // Of the batches written at one event id, the newest that follows the previously chosen batch counts.
                let follows = |id: &TaskId, batch: &Batch| {
                    last.is_none_or(|last| last < *id && (batch.previous == TaskId(0) || batch.previous == last))
                };
                let mut here = batches.range((*node, LOWEST)..=(*node, HIGHEST)).rev();
                let Some(((node, id), batch)) = here.find(|((_, id), batch)| follows(id, batch)) else { continue };
                if *node != expected {
                    return Err(missing(expected, *node));
                }
                if !page.add(*node, batch) {
                    return Ok(page.ends_before(expected));
                }
                (expected, last) = (batch.next, Some(*id));
            }
        }
        page.done()
    }

    /// Batches that begin in `first` to before `end`, newest first.
    pub(super) fn read_reverse(
        &self,
        workflow: &WorkflowKey,
        branch: &Branch,
        first: EventId,
        end: EventId,
        budget: PageBudget,
    ) -> Result<HistoryPage, HistoryError> {
        let tree = self.0.get(&(workflow.clone(), branch.tree)).ok_or(HistoryError::NotFound)?;
        let mut page = Page::new(budget);
        // The batch that was taken last: its first event, its transaction, and the previous transaction.
        let mut after: Option<(EventId, TaskId, TaskId)> = None;
        let ranges: Vec<_> = branch.ranges(first, end).collect();
        for range in ranges.into_iter().rev() {
            let Some(batches) = tree.branches.get(&range.branch) else { continue };
            for ((node, id), batch) in batches.range((range.begin, LOWEST)..(range.end, LOWEST)).rev() {
                match after {
                    None if end != EventId(i64::MAX) && batch.next != end => continue,
                    None => {}
                    Some((begin, transaction, previous)) => {
                        let is_predecessor = if previous == TaskId(0) { batch.next == begin } else { *id == previous };
                        if *node == begin || *id >= transaction || !is_predecessor {
                            continue;
                        }
                        if batch.next != begin {
                            return Err(missing(batch.next, begin));
                        }
                    }
                }
                if !page.add(*node, batch) {
                    return Ok(page.ends_before(after.map_or(end, |(begin, ..)| begin)));
                }
                after = Some((*node, *id, batch.previous));
            }
        }
        match after {
            Some((oldest, ..)) if oldest != first => Err(missing(first, oldest)),
            _ => page.done(),
        }
    }
}

impl Tree {
    /// Removes what no branch reads: of a dropped branch, everything from the last fork point of a remaining branch on.
    fn prune(&mut self) {
        let begin =
            |batches: &BTreeMap<(EventId, TaskId), Batch>| batches.first_key_value().map(|((node, _), _)| *node);
        let staying = self.branches.iter().filter(|(id, _)| !self.dropped.contains(id));
        let mut forks: Vec<EventId> = staying.filter_map(|(_, batches)| begin(batches)).collect();
        let mut kept: BTreeMap<BranchId, EventId> = BTreeMap::new();
        // A write does not name the parent of its branch, but forks are always where batches end.
        while let Some(fork) = forks.pop() {
            for id in &self.dropped {
                let Some(batches) = self.branches.get(id) else { continue };
                if !batches.values().any(|batch| batch.next == fork) {
                    continue;
                }
                let before = kept.get(id).copied();
                kept.insert(*id, before.map_or(fork, |before| before.max(fork)));
                // The retained part of this branch may itself depend on another.
                if before.is_none() {
                    forks.extend(begin(batches));
                }
            }
        }
        for id in std::mem::take(&mut self.dropped) {
            match (kept.get(&id), self.branches.get_mut(&id)) {
                (Some(fork), Some(batches)) => {
                    batches.retain(|(node, _), _| node < fork);
                    self.dropped.insert(id);
                }
                _ => drop(self.branches.remove(&id)),
            }
        }
    }
}

/// A page being built.
struct Page {
    batches: Vec<StoredBatch>,
    budget: PageBudget,
}

impl Page {
    fn new(budget: PageBudget) -> Self {
        Self { batches: Vec::new(), budget }
    }

    /// Adds a batch if it fits, and returns whether it did. The first batch always fits.
    fn add(&mut self, first: EventId, batch: &Batch) -> bool {
        let events = usize::try_from(batch.next.0 - first.0).unwrap_or(usize::MAX);
        let fits = events <= self.budget.events && batch.events.len() <= self.budget.bytes;
        if !fits && !self.batches.is_empty() {
            return false;
        }
        self.budget.events = self.budget.events.saturating_sub(events);
        self.budget.bytes = self.budget.bytes.saturating_sub(batch.events.len());
        self.batches.push(StoredBatch {
            node: Node { first, next: batch.next },
            transaction: batch.transaction,
            events: batch.events.clone(),
        });
        true
    }

    fn ends_before(self, next: EventId) -> HistoryPage {
        HistoryPage { batches: self.batches, next: Some(next) }
    }

    fn done(self) -> Result<HistoryPage, HistoryError> {
        if self.batches.is_empty() {
            return Err(HistoryError::NotFound);
        }
        Ok(HistoryPage { batches: self.batches, next: None })
    }
}

fn missing(from: EventId, to: EventId) -> HistoryError {
    HistoryError::DataLoss(format!("events from {from} to before {to} are missing"))
}

const LOWEST: TaskId = TaskId(i64::MIN);
const HIGHEST: TaskId = TaskId(i64::MAX);

/// Maximum bytes of a page, unless its first batch alone has more.
const PAGE_BYTES: usize = 3 << 20;
