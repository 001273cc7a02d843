//! What stays of a tree of history when some of its branches are deleted.

use std::collections::{BTreeMap, BTreeSet};

use replicator_types::ids::BranchId;

/// Branches of a tree that a deletion concerns.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// Its branches.
    pub(crate) branches: BTreeMap<BranchId, Line>,
    /// Those that belong to no run.
    pub(crate) dropped: BTreeSet<BranchId>,
}

/// The nodes of one branch.
#[derive(Debug, Default)]
pub(crate) struct Line {
    /// The first.
    pub(crate) first: i64,
    /// Where batches end, and so where others may have forked; not looked up in a tree with one branch.
    pub(crate) ends: BTreeSet<i64>,
}

impl Tree {
    /// For each branch that belongs to no run once `own` are deleted: the node from which on it goes, or 0 for all of it.
    /// What lies before that node may be read by a branch that stays. `None`: nothing of the tree stays.
    ///
    /// A write does not say what its branch forked from. But forks lie between batches, so a branch that begins at an event
    /// can only read, just before it, a branch with a batch that ends there.
    pub(crate) fn cuts(&self, own: &BTreeSet<BranchId>) -> Option<BTreeMap<BranchId, i64>> {
        let gone = |branch: &BranchId| own.contains(branch) || self.dropped.contains(branch);
        let mut forks: Vec<i64> =
            self.branches.iter().filter(|(branch, _)| !gone(branch)).map(|(_, line)| line.first).collect();
        if forks.is_empty() {
            return None;
        }
        let mut cuts: BTreeMap<_, _> = self.branches.keys().copied().filter(gone).map(|branch| (branch, 0)).collect();
        while let Some(fork) = forks.pop() {
            for (branch, cut) in cuts.iter_mut().filter(|(branch, _)| self.branches[branch].ends.contains(&fork)) {
                // What is kept of this one may read another.
                if *cut == 0 {
                    forks.push(self.branches[branch].first);
                }
                *cut = fork.max(*cut);
            }
        }
        Some(cuts)
    }
}
