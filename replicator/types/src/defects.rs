//! Known defects, planted one at a time to check that the simulator finds them.
//!
//! Each defect breaks one invariant, and is named after the violation. The numbers are those of ARCHITECTURE.md.
//! `simulations/defects.txt` has the world in which CI finds each defect.
//!
//! [`planted`] is a constant `false` in every ordinary build, so the code that it guards is compiled out. Only a build
//! with the feature `defects`, such as that of `tests/run`, can plant one, and only `simulate power` does. A house test checks that
//! nothing else enables the feature.

macro_rules! defects {
    ($($(#[doc = $sentence:literal])+ $name:ident,)+) => {
        /// A known defect.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Defect {
            $($(#[doc = $sentence])+ $name,)+
        }

        impl Defect {
            /// All defects.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// A one-sentence description of the defect.
            #[must_use]
            pub fn sentence(self) -> &'static str {
                match self {
                    $(Self::$name => concat!($($sentence),+).trim(),)+
                }
            }
        }
    };
}

defects! {
    // State
    /// Invariant 4: a standby handles requests as if it were active.
    StandbyWrites,
    /// Invariant 4: a run that has events of a newer version is written to under an older version.
    WriteUnderOlderVersion,
    /// Invariant 4: a store that was restored from a backup goes on writing under the version of the lost store.
    RestoredStoreReusesVersion,
    /// Invariant 5: a workflow's current-run pointer is not updated.
    RunningRunIsNotCurrent,
    /// Invariant 5: a zombie has tasks as if it were running.
    ZombieHasTasks,

    // Durability
    /// Invariant 7: outputs leave a shard before the write that they depend on is durable.
    OutputPrecedesDurableWrite,
    /// Invariant 7: writes are acknowledged to callers before the synchronous replica has them.
    ReplyPrecedesSyncReplica,
    /// Invariant 7: results, histories and tasks do not wait for the synchronous replica.
    ReadPrecedesSyncReplica,
    /// Invariant 8: a store accepts writes from a shard's former owner.
    FormerOwnerWrites,
    /// Invariant 9: after a write with an unknown outcome, the shard continues under the same range id.
    UnknownOutcomeKeepsRange,

    // Tasks
    /// Invariant 11: obsolete tasks stay in their queues.
    ObsoleteTaskStays,
    /// Invariant 13: a standby keeps no tasks, and a promoted cluster generates none.
    StandbyLacksTasks,
    /// Invariant 21: timers are not loaded when a shard starts.
    StoredTimerIsNotLoaded,

    // Replication
    /// Invariant 14: tasks are sent while a task with a lower id is still being written.
    StreamSkipsUncommittedTask,
    /// Invariant 15: tasks are acknowledged to a peer before they are durable.
    WatermarkPassesPendingTask,
    /// Invariant 15: a reopened stream resumes after the last sent task, rather than after the last acknowledged task.
    ReopenedStreamLeavesGap,
    /// Invariant 15: a replication task is deleted when one peer has it, rather than when all peers have it.
    UnacknowledgedTaskIsDeleted,
    /// Invariant 16: a peer's events are applied although earlier events are missing.
    MissingEventsAreNotFetched,
    /// Invariant 17: of two branches, the branch with the lower version becomes current.
    LowerVersionWins,
    /// Invariant 18: inputs of losing branches are never reapplied.
    LosingInputIsNotReapplied,
    /// Invariant 18: an input of a losing branch is reapplied even if the winner already has it.
    InputIsReappliedTwice,
    /// Invariant 18: a closed run that descends from a losing branch does not lose with that branch.
    RunOutlivesLosingBranch,
    /// Invariant 19: a failover picks a version below the previous version.
    FailoverVersionDecreases,
    /// Invariant 19: a failover in a peer's namespace record is ignored.
    GreaterVersionIsIgnored,

    // Erasure, and calls between shares
    /// A run is erased when its retention expires, whether or not it is causally stable.
    UnstableRunIsErased,
    /// An expired run leaves no tombstone, although an evicted cluster still has the run open.
    ErasedRunLeavesNoTombstone,
    /// A deleted run is erased before it has notified its parent, or closed its children.
    DeletedRunDropsItsCalls,
    /// A closed parent forgets a child as soon as the child's cluster has answered that it has applied the parent close policy.
    ClosePolicyIsLostWithShare,

    // The quorum
    /// A cluster measures its lease from the response, rather than from the request.
    LeaseOutlastsGrant,
    /// A quorum member forgets its lease grants when it restarts.
    RestartForgetsLeaseGrant,
    /// The quorum promotes a cluster that has left the in-sync set.
    OutOfSyncReplicaIsPromoted,
    /// A store that has gone back in time stays in the in-sync set.
    RolledBackStoreStaysInSync,

    // Operations that do less than they say
    /// A rewind resets no workflow, and reports that it has.
    RewindDoesNothing,
    /// The completion of a workflow is acknowledged to its worker, and not recorded.
    CompletionIsDropped,
    /// Some of a peer's tasks are confirmed without being stored.
    TaskIsConfirmedUnstored,
}

/// Whether a defect is planted.
#[cfg(not(feature = "defects"))]
#[must_use]
pub const fn planted(_: Defect) -> bool {
    false
}

#[cfg(feature = "defects")]
pub use switch::{plant, planted};

#[cfg(feature = "defects")]
mod switch {
    use core::sync::atomic::{AtomicU8, Ordering};

    use super::Defect;

    /// The one-based number of the planted defect.
    static PLANTED: AtomicU8 = AtomicU8::new(0);

    /// Whether a defect is planted.
    #[must_use]
    pub fn planted(defect: Defect) -> bool {
        PLANTED.load(Ordering::Relaxed) == number(defect)
    }

    /// Plants a defect, or none. Call only while nothing is running: a simulation has the same defect from start to
    /// end.
    pub fn plant(defect: Option<Defect>) {
        PLANTED.store(defect.map_or(0, number), Ordering::Relaxed);
    }

    fn number(defect: Defect) -> u8 {
        defect as u8 + 1
    }
}
