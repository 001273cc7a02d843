//! Named branches that a search of the simulator must reach. A world that never takes a branch says nothing about it.
//!
//! [`reach`] does nothing in an ordinary build. It counts only with the feature `defects`, as [`crate::defects`] does.

macro_rules! probes {
    ($($(#[doc = $sentence:literal])+ $name:ident,)+) => {
        /// A branch that matters.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub enum Probe {
            $($(#[doc = $sentence])+ $name,)+
        }

        impl Probe {
            /// All probes.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

probes! {
    // The quorum
    /// The quorum takes a share from a cluster that has not stepped down.
    ForcedTakeover,
    /// A share moves to a cluster that may lack acknowledged writes.
    FailoverOutOfSync,
    /// A cluster stays in the in-sync set for IDs that it has moved into another share.
    OldSideProtectsMovedIds,
    /// A synchronous replica takes the place of another.
    ReplicaIsReplaced,
    /// A share goes on without its synchronous replica.
    ReplicaIsDropped,
    /// A member leaves the quorum while it is the synchronous replica.
    ReplicaLeavesQuorum,
    /// The log follows a failover that was made without it.
    LogFollowsFailover,

    // Repairs
    /// A run is written anew from its own record.
    RepairFromOwnState,
    /// A run is replaced by a peer's copy.
    RepairFromPeer,
    /// A run that was rolled back is given away by the rows that follow from it.
    RolledBackRunIsFound,
    /// A damaged run waits, because no copy proves its content.
    RepairIsRefused,
    /// A running run that has lost the pointer to a later run becomes a zombie.
    RunWithoutPointerLoses,
    /// A cluster drops quarantined events that their writer had written a second time, and has given up.
    RewrittenEventsAreDropped,
    /// A stream finds that the replication queue has lost tasks.
    QueueLacksTasks,

    // Restores
    /// A shard finds that it would use task IDs again, or that a peer has a task which it lacks.
    ShardHasLostWrites,
    /// A store finds that it has gone back in time.
    RollbackIsDetected,
    /// A database goes on under a new primary, because it has all that any member has seen.
    SwitchoverIsNoRestore,
    /// A restored cluster asks the quorum for a new failover version.
    RestoredClusterTakesNewVersion,
    /// A restored cluster accepts its share as lost.
    ShareIsAcceptedAsLost,

    // Rewinds
    /// A rewind resets a workflow.
    RewindResets,
    /// A rewind terminates a child that its parent's new run does not know.
    RewindDiscardsChild,
    /// A rewind meets a workflow that it has rewound before.
    RewindIsRepeated,
    /// A rewind leaves a tree alone, and reports why.
    RewindIsRefused,
}

/// Notes that a branch was taken.
#[cfg(not(feature = "defects"))]
pub const fn reach(_: Probe) {}

/// The branches that this process has taken; `None`, because this build does not count them.
#[cfg(not(feature = "defects"))]
#[must_use]
pub const fn reached() -> Option<alloc::vec::Vec<Probe>> {
    None
}

#[cfg(feature = "defects")]
pub use counting::{reach, reached};

#[cfg(feature = "defects")]
mod counting {
    use alloc::vec::Vec;
    use core::sync::atomic::{AtomicU64, Ordering};

    use super::Probe;

    /// A bit for each probe.
    static REACHED: AtomicU64 = AtomicU64::new(0);
    const _: () = assert!(Probe::ALL.len() <= u64::BITS as usize);

    /// Notes that a branch was taken.
    pub fn reach(probe: Probe) {
        REACHED.fetch_or(1 << probe as u8, Ordering::Relaxed);
    }

    /// The branches that this process has taken.
    #[must_use]
    pub fn reached() -> Option<Vec<Probe>> {
        let bits = REACHED.load(Ordering::Relaxed);
        Some(Probe::ALL.iter().copied().filter(|probe| bits & 1 << *probe as u8 != 0).collect())
    }
}

/// Notes that a branch was taken, if a condition says so.
pub fn reach_if(is_taken: bool, probe: Probe) {
    if is_taken {
        reach(probe);
    }
}
