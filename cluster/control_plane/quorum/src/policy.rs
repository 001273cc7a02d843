//! Failover policies: when another cluster takes over a namespace automatically.

use std::time::Duration;

use replicator_types::version::ClusterName;

/// The failover policy of a namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Policy {
    /// Who initiates failovers.
    pub mode: Mode,
    /// The clusters that may be active, in order of preference.
    pub order: Vec<ClusterName>,
    /// Detect faults within a few seconds, at the cost of failovers that a longer timeout would have avoided.
    pub is_fast: bool,
    /// Minimum time before the namespace leaves a cluster that is still serving, even if another would be better.
    pub minimum_stay: Duration,
    /// Whether the namespace fails back to the first cluster of `order` once that is healthy again.
    pub fails_back: bool,
    /// Which clusters have a write when it is acknowledged.
    pub durability: Durability,
    /// The policy is automatic, and somebody has asked for it to be asynchronous. Only `meridian doctor` reads this.
    pub is_local_by_choice: bool,
    /// If no cluster of the in-sync set is left, promote another one, and lose the writes that it lacks. Kafka calls this
    /// an unclean leader election.
    pub allows_data_loss: bool,
    /// How long a write waits before its synchronous replica counts as missing; `None` for the default.
    pub replica_timeout: Option<Duration>,
    /// The largest replication lag at which a cluster outside the in-sync set is promoted.
    pub max_lag: Option<Duration>,
}

/// Who initiates the failovers of a namespace.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Mode {
    /// Operators.
    #[default]
    Manual,
    /// Operators, who are notified when a failover is recommended.
    Recommend,
    /// The quorum.
    Automatic,
}

/// Which clusters have a write when it is acknowledged.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Durability {
    /// The cluster that accepted the write.
    #[default]
    Local,
    /// A second cluster too. If none responds, the quorum decides that the active cluster continues alone.
    Remote,
    /// A second cluster too. If none responds, callers wait.
    RemoteOrWait,
}

impl Mode {
    /// The user-facing name of the mode.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Recommend => "recommend",
            Self::Automatic => "automatic",
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            mode: Mode::Manual,
            order: Vec::new(),
            is_fast: false,
            minimum_stay: Duration::from_secs(300),
            fails_back: false,
            durability: Durability::Local,
            is_local_by_choice: false,
            allows_data_loss: false,
            replica_timeout: None,
            max_lag: None,
        }
    }
}
