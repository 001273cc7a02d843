//! What a cluster knows of its own shards and proposals while it changes the synchronous replicas of its shares.

use std::collections::BTreeMap;

use replicator_types::ids::NamespaceId;

use crate::timing::MonotonicTime;

/// The state of every namespace.
#[derive(Debug, Default)]
pub(crate) struct ReplicaWatch(BTreeMap<NamespaceId, Watched>);

#[derive(Clone, Copy, Debug, Default)]
struct Watched {
    shards: Shards,
    proposals: Proposed,
    /// Since when every check of the shards has found the replica late.
    late_since: Option<MonotonicTime>,
    /// Since when IDs that have moved here wait for a replica.
    arriving_since: Option<MonotonicTime>,
}

/// Whether the last check of the shards shows which replicas they wait for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Shards {
    /// They are being switched to other replicas.
    Changing,
    /// No check has ended since the change.
    #[default]
    Changed,
    /// One has, but it may have begun before the change.
    CheckedOnce,
    Checked,
}

/// Which proposals about the replica may still take effect.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Proposed {
    /// Any. At the start, a proposal of the previous process may be in flight.
    #[default]
    Unknown,
    /// Among others, one of this process to go on without the replica.
    ToGoOnAlone,
    /// None: an entry of this process has taken effect since, and its new revision voids them.
    Fenced,
}

impl ReplicaWatch {
    /// The shards are told to wait for other replicas.
    pub(crate) fn on_change_begun(&mut self, namespace: NamespaceId) {
        self.entry(namespace).shards = Shards::Changing;
    }

    /// They do so now.
    pub(crate) fn on_change_ended(&mut self, namespace: NamespaceId) {
        self.entry(namespace).shards = Shards::Changed;
    }

    /// Counts a check of the shards. Returns whether the replica has become late with it.
    pub(crate) fn on_check(&mut self, namespace: NamespaceId, is_replica_late: bool, now: MonotonicTime) -> bool {
        let watched = self.entry(namespace);
        watched.shards = match watched.shards {
            Shards::Changing => Shards::Changing,
            Shards::Changed => Shards::CheckedOnce,
            Shards::CheckedOnce | Shards::Checked => Shards::Checked,
        };
        let was_late = watched.late_since.is_some();
        watched.late_since = is_replica_late.then(|| watched.late_since.unwrap_or(now));
        is_replica_late && !was_late
    }

    /// This process proposes a replica, or to drop it.
    pub(crate) fn on_proposal(&mut self, namespace: NamespaceId, drops_replica: bool) {
        let is_leaving = drops_replica || self.is_replica_leaving(namespace);
        self.entry(namespace).proposals = if is_leaving { Proposed::ToGoOnAlone } else { Proposed::Unknown };
    }

    /// A proposal of this process about its share has taken effect.
    pub(crate) fn on_own_entry(&mut self, namespace: NamespaceId) {
        self.entry(namespace).proposals = Proposed::Fenced;
    }

    /// Notes whether IDs that have moved here wait for a replica, and returns since when they do.
    pub(crate) fn on_arriving(
        &mut self,
        namespace: NamespaceId,
        is_waiting: bool,
        now: MonotonicTime,
    ) -> Option<MonotonicTime> {
        let since = &mut self.entry(namespace).arriving_since;
        *since = is_waiting.then(|| since.unwrap_or(now));
        *since
    }

    /// Whether the last check of the shards certainly began after the last change.
    pub(crate) fn is_checked(&self, namespace: NamespaceId) -> bool {
        self.get(namespace).shards == Shards::Checked
    }

    /// Whether no earlier proposal of a replica can still take effect.
    pub(crate) fn is_fenced(&self, namespace: NamespaceId) -> bool {
        self.get(namespace).proposals == Proposed::Fenced
    }

    /// Whether a proposal to go on without the replica can still take effect.
    pub(crate) fn is_replica_leaving(&self, namespace: NamespaceId) -> bool {
        self.get(namespace).proposals == Proposed::ToGoOnAlone
    }

    pub(crate) fn late_since(&self, namespace: NamespaceId) -> Option<MonotonicTime> {
        self.get(namespace).late_since
    }

    fn get(&self, namespace: NamespaceId) -> Watched {
        self.0.get(&namespace).copied().unwrap_or_default()
    }

    fn entry(&mut self, namespace: NamespaceId) -> &mut Watched {
        self.0.entry(namespace).or_default()
    }
}
