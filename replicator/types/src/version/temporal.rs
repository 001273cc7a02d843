//! What has to be known of a peer that is a Temporal cluster. All of it follows from the release of that cluster.

use alloc::{format, string::String};
use core::fmt::{self, Display};

/// A Temporal cluster, as it describes itself.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TemporalServer {
    /// Its release, such as `1.32.0`.
    pub version: String,
    /// The kind of its visibility store.
    pub visibility_store: String,
    /// The address of its HTTP port, `host:port`.
    pub http_address: String,
}

impl TemporalServer {
    /// Whether it can run what a feature writes.
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        match feature {
            Feature::WorkflowPause => self.is_at_least(30),
            Feature::UpdateCallbacks | Feature::SystemEndpoint => self.is_at_least(32),
            Feature::StandaloneActivities | Feature::SoftDeletion | Feature::Rewind => false,
        }
    }

    /// Why a namespace cannot have something while this server, called `cluster`, is one of its clusters.
    #[must_use]
    pub fn cannot_take_over(&self, cluster: &dyn Display, what: &dyn Display) -> String {
        let version = &self.version;
        format!(
            "cluster {cluster} of the namespace is Temporal {version}, which cannot take over {what}: finish the migration"
        )
    }

    /// Whether its events name a custom search attribute by its field, such as `Keyword01`, instead of its alias.
    #[must_use]
    pub fn writes_fields(&self) -> bool {
        !self.visibility_store.starts_with("elasticsearch")
    }

    /// Whether it can deliver a callback to one of its own workflows without an HTTP address.
    #[must_use]
    pub fn has_system_callbacks(&self) -> bool {
        self.is_at_least(30)
    }

    /// Whether its release is 1.`minor` or a later one.
    #[must_use]
    pub fn is_at_least(&self, minor: u32) -> bool {
        let mut numbers = self.version.split('.').map(|number| number.parse::<u32>().ok());
        (Some(1), Some(minor)) <= (numbers.next().flatten(), numbers.next().flatten())
    }
}

/// What every Meridian cluster supports, and some or all releases of Temporal do not.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Feature {
    /// Pauses of workflows.
    WorkflowPause,
    /// Callbacks of updates.
    UpdateCallbacks,
    /// Operations of the Nexus endpoint that the server itself handles.
    SystemEndpoint,
    /// Activities without a workflow.
    StandaloneActivities,
    /// Namespaces that are soft-deleted, and holds on tasks.
    SoftDeletion,
    /// Batch jobs that reset workflows to a time.
    Rewind,
}

impl Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::WorkflowPause => "pauses of workflows",
            Self::UpdateCallbacks => "callbacks of updates",
            Self::SystemEndpoint => "operations of the system's Nexus endpoint",
            Self::StandaloneActivities => "standalone activities",
            Self::SoftDeletion => "soft deletions and holds",
            Self::Rewind => "rewinds",
        })
    }
}

/// The task queue of the workflows that Temporal's own worker runs in a namespace: schedules, worker deployments and batch
/// jobs.
pub const SYSTEM_TASK_QUEUE: &str = "temporal-sys-per-ns-tq";

/// The header of a callback that names the caller's namespace, for the URL that a Temporal cluster may need.
pub const CALLER_NAMESPACE_HEADER: &str = "meridian-caller-namespace";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_follow_from_the_release() {
        let pauses = |version: &str| {
            TemporalServer { version: version.into(), visibility_store: String::new(), http_address: String::new() }
                .supports(Feature::WorkflowPause)
        };
        assert_eq!(
            ["1.29.1", "1.30.0", "1.100.0", "2.0.0", "", "next"].map(pauses),
            [false, true, true, true, false, false]
        );
    }
}
