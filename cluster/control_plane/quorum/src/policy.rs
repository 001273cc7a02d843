//! Failover policies: when another cluster takes over a namespace automatically.

use std::time::Duration;

use replicator_types::version::ClusterName;

use crate::decisions::Decisions;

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
            allows_data_loss: false,
            replica_timeout: None,
            max_lag: None,
        }
    }
}

impl Policy {
    /// How long a cluster must be unhealthy before the quorum acts.
    #[must_use]
    pub fn fault_timeout(&self) -> Duration {
        if self.is_fast { Duration::from_millis(1_500) } else { Duration::from_secs(5) }
    }

    /// Whether writes wait for a synchronous replica.
    #[must_use]
    pub fn is_synchronous(&self) -> bool {
        self.durability != Durability::Local
    }

    /// Whether the quorum may only promote a cluster that has every acknowledged write.
    #[must_use]
    pub fn is_lossless(&self) -> bool {
        self.is_synchronous() && !self.allows_data_loss
    }

    /// How long a write waits before its synchronous replica counts as missing.
    #[must_use]
    pub fn replica_timeout(&self) -> Duration {
        self.replica_timeout.unwrap_or(Duration::from_secs(2))
    }

    /// Copies the named fields from the policy `before`. Returns a notice if a field cannot be kept.
    ///
    /// # Errors
    ///
    /// If there is no such field.
    pub fn keep(&mut self, fields: &[String], before: &Self) -> Result<Option<&'static str>, String> {
        let mut notice = None;
        for field in fields {
            match field.as_str() {
                "order" => self.order.clone_from(&before.order),
                "is_fast" => self.is_fast = before.is_fast,
                "minimum_stay" => self.minimum_stay = before.minimum_stay,
                "returns" => self.fails_back = before.fails_back,
                "allows_data_loss" => self.allows_data_loss = before.allows_data_loss,
                "replica_timeout" => self.replica_timeout = before.replica_timeout,
                "max_lag" => self.max_lag = before.max_lag,
                "durability" if self.mode == Mode::Automatic || before.durability == Durability::Local => {
                    self.durability = before.durability;
                }
                "durability" => notice = Some("its durability is local now, because remote needs mode automatic"),
                other => return Err(format!("keep: a policy has no field {other:?}")),
            }
        }
        Ok(notice)
    }

    /// Whether it has an option that a member without in-sync sets would drop.
    pub(crate) fn needs_in_sync_sets(&self) -> bool {
        self.allows_data_loss || self.replica_timeout.is_some() || self.max_lag.is_some()
    }

    /// Checks that the group can carry out the policy.
    ///
    /// # Errors
    ///
    /// The reason why it cannot, as a sentence without a subject: "needs ...".
    pub fn check(&self, decisions: &Decisions) -> Result<(), String> {
        if self.durability != Durability::Local && self.mode != Mode::Automatic {
            return Err(
                "needs mode automatic for this durability, because the quorum decides who confirms writes".into()
            );
        }
        if self.needs_in_sync_sets() && !decisions.has_in_sync_sets() {
            return Err(
                "cannot set a maximum lag or a replica timeout, or allow data loss, until the quorum has three \
                        voters, and every member runs release 0.4 and has finalized its upgrade"
                    .into(),
            );
        }
        if self.mode == Mode::Manual {
            return Ok(());
        }
        if self.order.len() < 2 {
            return Err("needs at least two clusters in its order".into());
        }
        if let Some(unknown) = self.order.iter().find(|name| decisions.cluster(name).is_none()) {
            return Err(format!("names cluster {unknown}, which has no member in the quorum"));
        }
        if self.mode == Mode::Automatic && decisions.members.len() < 3 {
            return Err("needs a quorum of at least three members: of two, neither can tell whether the other one is \
                        dead or cut off. Add a third cluster or a witness"
                .into());
        }
        Ok(())
    }
}
