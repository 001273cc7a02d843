//! What a later release writes and an earlier one cannot read. Each cluster says on its streams what it knows, and
//! nothing that a member of the namespace does not know is written for it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::fmt;

use crate::ids::ClusterId;

/// Kinds of events that not every release knows. The numbers are sent and stored.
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
    /// Schedules, and workflows that tell one when they are over.
    Schedules = 6,
    /// Activities without a workflow.
    StandaloneActivities = 7,
    /// Nexus operations and callbacks.
    Nexus = 8,
    /// Runs that only some versions of workers may have.
    WorkerVersions = 9,
    /// Callbacks of updates.
    UpdateCallbacks = 10,
    /// Operations of the Nexus endpoint that the server itself answers.
    SystemEndpoint = 11,
}

impl Feature {
    /// What this release knows.
    pub const ALL: [Self; 11] = [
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
    ];

    /// Those with these numbers. A later release may send others.
    #[must_use]
    pub fn of_numbers(numbers: &[i32]) -> BTreeSet<Self> {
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
        })
    }
}

/// What each peer has said that it knows.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Announced(BTreeMap<ClusterId, BTreeSet<Feature>>);

impl Announced {
    /// A peer knows these, and no others.
    pub fn note(&mut self, peer: ClusterId, features: BTreeSet<Feature>) {
        self.0.insert(peer, features);
    }

    /// Whether a peer knows a feature.
    #[must_use]
    pub fn knows(&self, peer: ClusterId, feature: Feature) -> bool {
        self.0.get(&peer).is_some_and(|features| features.contains(&feature))
    }
}
