//! Features that a later release writes and an earlier one cannot read. Each cluster announces the features that it
//! supports on its streams, and a feature is not used in a namespace unless every member supports it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::fmt;

use crate::ids::ClusterId;

/// Kinds of events and mechanisms that not every release supports. The numbers are sent and stored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Feature {
    /// Child workflows, and signals and cancel requests to other workflows.
    OtherWorkflows = 1,
    /// Updates.
    Updates = 2,
    /// Changes of pending activities by operators.
    ActivityControl = 3,
    /// Pauses of workflows.
    WorkflowPause = 4,
    /// Children in other namespaces, and signals and cancel requests to workflows there.
    OtherNamespaces = 5,
    /// Schedules, and workflows that notify a schedule when they close.
    Schedules = 6,
    /// Activities without a workflow.
    StandaloneActivities = 7,
    /// Nexus operations and callbacks.
    Nexus = 8,
    /// Runs that are restricted to some worker versions.
    WorkerVersions = 9,
    /// Callbacks of updates.
    UpdateCallbacks = 10,
    /// Operations of the Nexus endpoint that the server itself handles.
    SystemEndpoint = 11,
    /// Conflict resolution across the runs of a chain and across workflows.
    ChainConflicts = 12,
    /// Peers whose number of shards changes.
    Resharding = 13,
    /// Replication of signals that are buffered behind a workflow task.
    BufferedSignals = 14,
    /// In-sync sets in the quorum's log, and replication of all buffered events.
    InSyncSets = 15,
    /// Barriers, hidden runs, and the termination of zombies whose writer is gone.
    CausalStability = 16,
    /// Namespaces whose workflow IDs have different failover versions.
    Shares = 17,
    /// Lists of clusters, old sides and temporary moves in the quorum's log.
    PlannedChanges = 18,
    /// Namespaces that are soft-deleted, and holds on tasks.
    SoftDeletion = 19,
    /// Batch jobs that reset workflows to a time.
    Rewind = 20,
    /// Namespaces that need no resync in the clusters with which they were registered.
    InitialMembers = 21,
}

impl Feature {
    /// The features that this release supports.
    pub const ALL: [Self; 21] = [
        Self::OtherWorkflows,
        Self::Updates,
        Self::ActivityControl,
        Self::WorkflowPause,
        Self::OtherNamespaces,
        Self::Schedules,
        Self::StandaloneActivities,
        Self::Nexus,
        Self::WorkerVersions,
        Self::UpdateCallbacks,
        Self::SystemEndpoint,
        Self::ChainConflicts,
        Self::Resharding,
        Self::BufferedSignals,
        Self::InSyncSets,
        Self::CausalStability,
        Self::Shares,
        Self::PlannedChanges,
        Self::SoftDeletion,
        Self::Rewind,
        Self::InitialMembers,
    ];

    /// The features of Temporal, which announces none.
    #[must_use]
    pub fn of_temporal() -> BTreeSet<Self> {
        Self::ALL.into_iter().filter(|feature| *feature <= Self::SystemEndpoint).collect()
    }

    /// Whether release 0.2 supports the feature. That release announces its features only in acknowledgements.
    #[must_use]
    pub fn is_in_release_0_2(self) -> bool {
        self <= Self::WorkerVersions
    }

    /// The features with these numbers. Unknown numbers, which a later release may send, are ignored.
    #[must_use]
    pub fn from_numbers(numbers: &[i32]) -> BTreeSet<Self> {
        Self::ALL.into_iter().filter(|feature| numbers.contains(&(*feature as i32))).collect()
    }

    /// The numbers of features.
    #[must_use]
    pub fn numbers<'a>(features: impl IntoIterator<Item = &'a Self>) -> Vec<i32> {
        features.into_iter().map(|feature| *feature as i32).collect()
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherWorkflows => "child workflows and signals to other workflows",
            Self::Updates => "updates",
            Self::ActivityControl => "changes of pending activities",
            Self::WorkflowPause => "pauses of workflows",
            Self::OtherNamespaces => "calls into other namespaces",
            Self::Schedules => "schedules",
            Self::StandaloneActivities => "standalone activities",
            Self::Nexus => "Nexus operations and callbacks",
            Self::WorkerVersions => "versions of workers",
            Self::UpdateCallbacks => "callbacks of updates",
            Self::SystemEndpoint => "operations of the system's Nexus endpoint",
            Self::ChainConflicts => "conflict resolution across runs",
            Self::Resharding => "changes of a peer's shard count",
            Self::BufferedSignals => "replication of buffered signals",
            Self::InSyncSets => "in-sync sets",
            Self::CausalStability => "causal stability",
            Self::Shares => "split namespaces",
            Self::PlannedChanges => "planned changes in the quorum's log",
            Self::SoftDeletion => "soft deletions and holds",
            Self::Rewind => "rewinds",
            Self::InitialMembers => "new namespaces without a resync",
        })
    }
}

/// The features that each peer has announced.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AnnouncedFeatures(BTreeMap<ClusterId, BTreeSet<Feature>>);

impl AnnouncedFeatures {
    /// Replaces the features of a peer.
    pub fn set(&mut self, peer: ClusterId, features: BTreeSet<Feature>) {
        self.0.insert(peer, features);
    }

    /// Forgets the features of a peer.
    pub fn remove(&mut self, peer: ClusterId) {
        self.0.remove(&peer);
    }

    /// The features of a peer, if it has announced them.
    #[must_use]
    pub fn of(&self, peer: ClusterId) -> Option<&BTreeSet<Feature>> {
        self.0.get(&peer)
    }

    /// Whether the features of a peer are known.
    #[must_use]
    pub fn contains(&self, peer: ClusterId) -> bool {
        self.0.contains_key(&peer)
    }

    /// Whether a peer supports a feature.
    #[must_use]
    pub fn supports(&self, peer: ClusterId, feature: Feature) -> bool {
        self.0.get(&peer).is_some_and(|features| features.contains(&feature))
    }
}
