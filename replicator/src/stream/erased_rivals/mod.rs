//! Resolves a conflict of which one side is erased.
//!
//! Ordinarily a run is erased only when it is causally stable, so both sides of a conflict are stored, and `ndc` compares them.
//! This second algorithm exists for the two kinds of member that no barrier waits for:
//!
//! - a cluster that was **evicted**, because it stayed away for too long;
//! - **Temporal**, which has no barriers.
//!
//! Such a member can return with an open copy of a run that the other clusters have closed and erased. The branches can then no
//! longer be merged, because only a [`Removal`] is left of one side. It has the erased branch's version history, and names the
//! run that was current afterwards, its *successor*. Every cluster must still reach the same current run, so:
//!
//! 1. **The removal of an expired run wins over any copy.** A copy with events that no other cluster has is terminated and
//!    kept for operators. Any other open copy is removed.
//! 2. **The successor becomes current,** because it does so in every cluster that receives it later.
//! 3. **Without a successor, an older open run has lost to the erased run,** as it would have if that run were stored.
//!
//! `removals` applies these rules to a peer's task, `runs` changes the runs, and `report` finds what the conflict report must
//! say. The tests are in `shard/tests/long_outages.rs`.
//!
//! [`Removal`]: crate::task::Removal

mod removals;
mod report;
mod runs;

pub(crate) use self::{
    removals::{receive_expired, receive_for_erased_run, removal_of_reopened, remove_run},
    report::{orphaned_branch, unmerged_branches},
    runs::promote_continuation,
};
