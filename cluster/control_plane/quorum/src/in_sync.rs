//! How the active cluster changes its synchronous replica, so that the log never names one that lacks a write.
//!
//! A replica enters in two steps. First every shard waits for it. Then, once it also has all earlier writes, the log
//! names it. It leaves in the opposite order: first the log drops it, then the shards stop waiting. A replacement does
//! both with one entry, and the shards wait for both clusters meanwhile. IDs that move into a share begin after the
//! first step, because the shards wait for its replica already.

use replicator_types::version::ClusterName;

/// The clusters that a namespace's shards wait for.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Enforced {
    /// The synchronous replica, or the cluster that is about to become the first one.
    pub replica: Option<ClusterName>,
    /// The cluster that is to replace it.
    pub next: Option<ClusterName>,
}

impl Enforced {
    /// Waiting for at most one cluster.
    #[must_use]
    pub fn only(replica: Option<&ClusterName>) -> Self {
        Self { replica: replica.cloned(), next: None }
    }

    /// The clusters, the newest last.
    pub fn clusters(&self) -> impl Iterator<Item = &ClusterName> {
        self.replica.iter().chain(&self.next)
    }

    /// Whether the shards wait for the replica that the log names, if any. A promoted cluster does not serve before that.
    pub(crate) fn covers(&self, logged: Option<&ClusterName>) -> bool {
        logged.is_none_or(|logged| self.clusters().any(|name| name == logged))
    }
}

/// What the active cluster knows of its share's synchronous replica.
pub(crate) struct Replicas<'a> {
    /// The replica that the log names.
    pub(crate) logged: Option<&'a ClusterName>,
    /// The replica that it should name.
    pub(crate) desired: Option<&'a ClusterName>,
    pub(crate) enforced: &'a Enforced,
    /// Whether the logged replica does not count for some IDs yet.
    pub(crate) has_unconfirmed_ids: bool,
    /// Whether the newest enforced cluster has all that any writer has acknowledged.
    pub(crate) is_complete: bool,
    /// Whether no earlier proposal of a replica can still take effect.
    pub(crate) is_fenced: bool,
}

/// A step towards the desired replica.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Step {
    /// Make the shards wait for these clusters.
    Enforce(Enforced),
    /// Propose this replica. If the log names it already, the entry only fences earlier proposals.
    Propose(Option<ClusterName>),
    /// Propose that the logged replica counts for all IDs.
    ConfirmMovedIds,
}

impl Replicas<'_> {
    /// The next step, if one can be taken now.
    pub(crate) fn next_step(&self) -> Option<Step> {
        let needed = match (self.logged, self.desired) {
            (Some(_), None) => return Some(Step::Propose(None)),
            (Some(old), Some(new)) if old != new => Enforced { replica: Some(old.clone()), next: Some(new.clone()) },
            (_, desired) => Enforced::only(desired),
        };
        if *self.enforced != needed {
            return Some(if self.is_fenced { Step::Enforce(needed) } else { Step::Propose(self.logged.cloned()) });
        }
        match self.desired == self.logged {
            _ if !self.is_complete => None,
            true => self.has_unconfirmed_ids.then_some(Step::ConfirmMovedIds),
            false => Some(Step::Propose(self.desired.cloned())),
        }
    }
}
