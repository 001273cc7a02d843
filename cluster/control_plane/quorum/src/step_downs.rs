//! The workflow IDs that a cluster has stopped serving by its own promise, until there is a newer decision about its share.

use std::collections::BTreeMap;

use replicator_types::{ids::NamespaceId, version::ClusterName};

use crate::{
    decisions::Decisions,
    lease_state::StepDown,
    timing::{MonotonicTime, RECLAIM_TIMEOUT},
};

/// The step-downs of one cluster.
#[derive(Debug)]
pub(crate) struct StepDowns {
    /// Each comes with the time from which the quorum can know of it.
    present: BTreeMap<NamespaceId, (StepDown, MonotonicTime)>,
    /// Those of the write in flight.
    being_written: BTreeMap<NamespaceId, StepDown>,
    /// Those of the last write of this process.
    durable: BTreeMap<NamespaceId, StepDown>,
}

impl StepDowns {
    pub(crate) fn new(stored: impl IntoIterator<Item = (NamespaceId, StepDown)>, now: MonotonicTime) -> Self {
        let present = stored.into_iter().map(|(namespace, step_down)| (namespace, (step_down, now))).collect();
        Self { present, being_written: BTreeMap::new(), durable: BTreeMap::new() }
    }

    /// Adds workflow IDs to the step-down of their namespace.
    pub(crate) fn add(&mut self, namespace: NamespaceId, step_down: &StepDown, now: MonotonicTime) {
        let (known, since) = self.present.entry(namespace).or_insert((step_down.clone(), now));
        *known = StepDown { revision: known.revision.max(step_down.revision), ids: known.ids.union(&step_down.ids) };
        *since = now;
    }

    pub(crate) fn remove(&mut self, namespace: NamespaceId) {
        self.present.remove(&namespace);
    }

    /// Forgets the step-downs whose outcome these decisions have.
    pub(crate) fn on_decided(&mut self, decisions: &Decisions, cluster: &ClusterName) {
        self.present.retain(|id, (StepDown { revision, .. }, _)| {
            let own = decisions.namespaces.get(id).and_then(|governed| governed.shares.get(cluster));
            decisions.index < *revision || own.is_some_and(|share| share.revision <= *revision)
        });
    }

    /// Notes that the quorum cannot know of a step-down yet, because it is not in effect in all processes.
    pub(crate) fn on_unsettled(&mut self, namespace: NamespaceId, now: MonotonicTime) {
        self.present.entry(namespace).and_modify(|(_, since)| *since = now);
    }

    pub(crate) fn on_write_begun(&mut self) {
        self.being_written = self.all().collect();
    }

    pub(crate) fn on_written(&mut self) {
        self.durable = std::mem::take(&mut self.being_written);
    }

    pub(crate) fn get(&self, namespace: NamespaceId) -> Option<&StepDown> {
        self.present.get(&namespace).map(|(step_down, _)| step_down)
    }

    /// Whether another cluster still has time to take over. Afterwards this one reclaims its share.
    pub(crate) fn awaits_takeover(&self, namespace: NamespaceId, now: MonotonicTime) -> bool {
        self.present.get(&namespace).is_some_and(|(_, since)| now.since(*since) < RECLAIM_TIMEOUT)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (NamespaceId, StepDown)> {
        self.present.iter().map(|(namespace, (step_down, _))| (*namespace, step_down.clone()))
    }

    pub(crate) fn durable(&self) -> &BTreeMap<NamespaceId, StepDown> {
        &self.durable
    }
}
