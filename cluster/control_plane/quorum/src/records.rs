//! Where each namespace is active according to a cluster's own records, and the failovers in them that have bypassed the quorum.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::{ids::NamespaceId, placement::Placement, version::FailoverVersion};

use crate::{decisions::Decisions, timing::MonotonicTime};

/// The records of one cluster.
#[derive(Debug, Default)]
pub(crate) struct Records {
    placements: BTreeMap<NamespaceId, Placement>,
    /// The namespaces whose record has a failover that the log lacks, and since when.
    unlogged_since: BTreeMap<NamespaceId, MonotonicTime>,
    /// Namespaces that an operator made active in this cluster without the quorum, with their failover versions.
    forced: BTreeMap<NamespaceId, FailoverVersion>,
    /// Who ordered such a failover, with the highest version of the namespace before it. A restart forgets the names.
    requesters: BTreeMap<NamespaceId, (FailoverVersion, String)>,
}

impl Records {
    pub(crate) fn new(forced: BTreeMap<NamespaceId, FailoverVersion>) -> Self {
        Self { forced, ..Self::default() }
    }

    /// `None`: the namespace is gone.
    pub(crate) fn set(&mut self, namespace: NamespaceId, record: Option<Placement>) {
        match record {
            Some(record) => self.placements.insert(namespace, record),
            None => self.placements.remove(&namespace),
        };
    }

    pub(crate) fn set_requester(&mut self, namespace: NamespaceId, name: Option<String>) {
        match self.get(namespace).map(|record| record.highest().version).zip(name) {
            Some(requester) => self.requesters.insert(namespace, requester),
            None => self.requesters.remove(&namespace),
        };
    }

    pub(crate) fn on_forced(&mut self, namespace: NamespaceId, version: FailoverVersion) {
        self.forced.insert(namespace, version);
    }

    /// Forgets the forced failovers that these decisions have, or supersede.
    pub(crate) fn on_decided(&mut self, decisions: &Decisions) {
        let logged = |id: &NamespaceId| decisions.namespaces.get(id).map(|it| it.placement.lowest().version);
        self.forced.retain(|id, forced| logged(id) < Some(*forced));
        self.requesters.retain(|id, (before, _)| logged(id).is_some_and(|version| version <= *before));
    }

    /// Notes which namespaces have a failover now that the log lacks.
    pub(crate) fn set_unlogged(&mut self, namespaces: Vec<NamespaceId>, now: MonotonicTime) {
        let since = |id| self.unlogged_since.get(&id).copied().unwrap_or(now);
        self.unlogged_since = namespaces.into_iter().map(|id| (id, since(id))).collect();
    }

    /// Whether a failover that the log lacks cannot be one whose entry is on its way.
    pub(crate) fn has_bypassed_log(&self, namespace: NamespaceId, now: MonotonicTime) -> bool {
        self.is_forced(namespace) || self.unlogged_since.get(&namespace).is_some_and(|it| LOG_DELAY <= now.since(*it))
    }

    pub(crate) fn get(&self, namespace: NamespaceId) -> Option<&Placement> {
        self.placements.get(&namespace)
    }

    pub(crate) fn placements(&self) -> &BTreeMap<NamespaceId, Placement> {
        &self.placements
    }

    pub(crate) fn is_forced(&self, namespace: NamespaceId) -> bool {
        self.forced.contains_key(&namespace)
    }

    pub(crate) fn forced(&self) -> &BTreeMap<NamespaceId, FailoverVersion> {
        &self.forced
    }

    pub(crate) fn requester(&self, namespace: NamespaceId) -> Option<&str> {
        self.requesters.get(&namespace).map(|(_, name)| name.as_str())
    }
}

/// A peer's record of a decision can arrive this much before the log entry does.
const LOG_DELAY: Duration = Duration::from_secs(1);
