//! Computes what remains of a history tree when some of its branches are deleted.

use std::collections::{BTreeMap, BTreeSet};

use replicator_types::ids::BranchId;

/// The branches of a tree that a deletion affects.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// All branches.
    pub(crate) branches: BTreeMap<BranchId, BranchNodes>,
    /// The branches that belong to no run.
    pub(crate) dropped: BTreeSet<BranchId>,
}

/// The nodes of one branch.
#[derive(Debug, Default)]
pub(crate) struct BranchNodes {
    /// The first node.
    pub(crate) first: i64,
    /// The ends of its batches, which are the possible fork points. Not looked up for a tree with one branch.
    pub(crate) ends: BTreeSet<i64>,
}

impl Tree {
    /// For each branch that belongs to no run once `own` are deleted, returns the first node to delete, or 0 for the
    /// whole branch. A remaining branch may read the nodes before it. `None`: nothing of the tree remains.
    ///
    /// A write does not say which branch its branch forked from. But forks lie between batches, so a branch that begins
    /// at an event can only have forked from a branch with a batch that ends there.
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
                // The retained part of this branch may in turn read from another.
                if *cut == 0 {
                    forks.push(self.branches[branch].first);
                }
                *cut = fork.max(*cut);
            }
        }
        Some(cuts)
    }
}
