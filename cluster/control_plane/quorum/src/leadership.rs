//! What a member keeps only for as long as it leads. None of it is stored: a new leader begins with nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator_types::{
    ids::NamespaceId,
    placement::IdSet,
    version::{ClusterName, FailoverVersion},
};

use crate::{
    lease_state::StepDown, pending_failover::PendingFailover, suggestions::Suggestions, timing::MonotonicTime,
};

/// The state of a leader, which is empty in any other member.
#[derive(Default)]
pub(crate) struct Leadership {
    since: Option<MonotonicTime>,
    /// No two have a workflow ID in common.
    failovers: Vec<PendingFailover>,
    /// The tickets of the commands that this leader has appended to the log.
    appended: BTreeSet<u64>,
    suggested: BTreeMap<(NamespaceId, ClusterName), Suggestions>,
    /// When it last recommended a failover of each namespace.
    advised: BTreeMap<NamespaceId, MonotonicTime>,
}

impl Leadership {
    /// Follows the member's role in Raft.
    pub(crate) fn on_role(&mut self, is_leader: bool, now: MonotonicTime) {
        if is_leader != self.since.is_some() {
            *self = Self { since: is_leader.then_some(now), ..Self::default() };
        }
    }

    /// Since when the member leads, if it does.
    pub(crate) fn since(&self) -> Option<MonotonicTime> {
        self.since
    }

    pub(crate) fn on_appended(&mut self, ticket: u64) {
        self.appended.insert(ticket);
    }

    pub(crate) fn has_appended(&self, ticket: u64) -> bool {
        self.appended.contains(&ticket)
    }

    /// Whether a request to hand a share over is due. If so, it counts as sent.
    pub(crate) fn attempt_suggestion(
        &mut self,
        share: (NamespaceId, ClusterName),
        version: FailoverVersion,
        now: MonotonicTime,
    ) -> bool {
        self.suggested.entry(share).or_default().attempt(version, now)
    }

    pub(crate) fn on_advised(&mut self, namespace: NamespaceId, now: MonotonicTime) {
        self.advised.insert(namespace, now);
    }

    /// Whether this leader has recommended a failover, and long enough ago that a flapping target does not flood the journal.
    pub(crate) fn may_correct_advice(&self, namespace: NamespaceId, now: MonotonicTime) -> bool {
        self.advised.get(&namespace).is_some_and(|at| ADVICE_INTERVAL <= now.since(*at))
    }

    pub(crate) fn begin_failover(&mut self, failover: PendingFailover) {
        assert!(!self.is_failing_over(failover.namespace, &failover.ids), "a workflow ID has one pending failover");
        self.failovers.push(failover);
    }

    pub(crate) fn is_failing_over(&self, namespace: NamespaceId, ids: &IdSet) -> bool {
        self.failovers.iter().any(|it| it.overlaps(namespace, ids))
    }

    /// Ends the pending failovers of any of these IDs, and returns them.
    pub(crate) fn end_failovers(&mut self, namespace: NamespaceId, ids: &IdSet) -> Vec<PendingFailover> {
        self.failovers.extract_if(.., |it| it.overlaps(namespace, ids)).collect()
    }

    pub(crate) fn retain_failovers(&mut self, is_kept: impl FnMut(&mut PendingFailover) -> bool) {
        self.failovers.retain_mut(is_kept);
    }

    /// Notes that the active cluster has stepped down. Returns whether a failover was waiting for that.
    pub(crate) fn on_step_down(&mut self, namespace: NamespaceId, step_down: &StepDown) -> bool {
        let mut failovers = self.failovers.iter_mut();
        let Some(waiting) = failovers.find(|it| it.namespace == namespace && it.ids == step_down.ids) else {
            return false;
        };
        (waiting.stepped_down, waiting.tried) = (Some(step_down.revision), None);
        true
    }
}

/// The least time before a recommendation is corrected.
pub(crate) const ADVICE_INTERVAL: Duration = Duration::from_secs(30);
