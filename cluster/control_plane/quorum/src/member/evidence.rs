//! When a member's copy of the log is no evidence of what is true now.
//!
//! The copy may be behind the log, and the log may be behind the clusters: `failover --without-quorum` changes only a namespace's
//! record. In both cases the copy can name a synchronous replica that gets no writes.

use std::time::Duration;

use replicator_types::{ids::NamespaceId, placement::IdSet, version::ClusterName};

use super::Member;
use crate::{
    governed::{Governed, describe},
    peer::MemberId,
    policy::Mode,
    protection::Unprotected,
};

/// A failover that this cluster's record of a namespace has, and the log lacks.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Unlogged {
    /// The namespace's id.
    pub namespace: NamespaceId,
    /// The namespace's name.
    pub name: String,
    /// The workflow IDs.
    pub ids: IdSet,
    /// The cluster in which the first of them is active.
    pub to: ClusterName,
}

impl Unlogged {
    /// Formats the finding as a sentence.
    #[must_use]
    pub fn sentence(&self) -> String {
        format!("{} {}", describe(&self.name, &self.ids), self.clause())
    }

    fn clause(&self) -> String {
        format!("was failed over to {} without the quorum, which has not recorded that yet", self.to)
    }
}

impl Member {
    /// Whether this member may have missed decisions: it hears no majority, or its store is down and others are ahead.
    #[must_use]
    pub fn may_be_outdated(&self) -> bool {
        let reports = || self.voters().iter().filter_map(|id| self.reports.fresh(MemberId(*id), self.now));
        let hears = |id: &&u64| {
            **id == self.me.id.0 || self.last_report(MemberId(**id)).is_some_and(|(_, age)| age < MAX_SILENCE)
        };
        let hears_majority = self.voters().len() / 2 < self.voters().iter().filter(hears).count();
        let is_store_down = self.own_report.fault.as_ref().is_some_and(|fault| fault.is_down);
        self.group.id != 0 && !hears_majority
            || is_store_down && reports().any(|it| self.outbox.decided.index < it.applied)
    }

    /// Whether this member hears a majority, and has stored all that any member which it hears has applied.
    pub(super) fn is_level_with_majority(&self) -> bool {
        let mut reports = self.voters().iter().filter_map(|id| self.reports.fresh(MemberId(*id), self.now));
        !self.may_be_outdated() && reports.all(|it| it.applied <= self.outbox.decided.index)
    }

    /// The failovers of namespaces with automatic failover that have bypassed the log.
    #[must_use]
    pub fn unlogged_failovers(&self) -> Vec<Unlogged> {
        let lasting =
            self.decisions().namespaces.iter().filter(|(id, _)| self.records.has_bypassed_log(**id, self.now));
        lasting.filter_map(|(id, governed)| self.unlogged_failover(*id, governed)).collect()
    }

    /// The synchronous namespaces that lack their protection, in this member's view.
    #[must_use]
    pub fn unprotected(&self) -> Vec<Unprotected> {
        let mut all = self.evaluator().unprotected();
        for unlogged in self.unlogged_failovers() {
            let (reason, Unlogged { namespace, name, ids, .. }) = (format!("it {}", unlogged.clause()), unlogged);
            // The verdicts of the log concern a cluster that is no longer active.
            all.retain(|it| it.namespace != namespace);
            if self.decisions().namespaces[&namespace].policy.is_synchronous() {
                let (blocks_writes, force_target, is_restored) = Default::default();
                all.push(Unprotected { namespace, name, ids, reason, blocks_writes, force_target, is_restored });
            }
        }
        all
    }

    pub(super) fn note_unlogged_failovers(&mut self) {
        let namespaces = self.decisions().namespaces.iter();
        let unlogged = namespaces.filter(|(id, governed)| self.unlogged_failover(**id, governed).is_some());
        let unlogged = unlogged.map(|(id, _)| *id).collect();
        self.records.set_unlogged(unlogged, self.now);
    }

    fn unlogged_failover(&self, namespace: NamespaceId, governed: &Governed) -> Option<Unlogged> {
        let (Some(record), Mode::Automatic) = (self.records.get(namespace), governed.policy.mode) else { return None };
        let ids = record.versions().ahead_of(&governed.placement.versions());
        let to = record.value_at(ids.first()?).cluster.clone();
        // A member that is behind takes the quorum's own decisions for an operator's.
        let mut reports = self.voters().iter().filter_map(|id| self.reports.fresh(MemberId(*id), self.now));
        let is_behind = self.may_be_outdated() || reports.any(|it| self.decisions().index < it.applied);
        let is_known = self.records.is_forced(namespace) || !is_behind;
        is_known.then(|| Unlogged { namespace, name: governed.name.clone(), ids, to })
    }
}

/// The others elect a leader and decide without a member that has been cut off for not much longer.
const MAX_SILENCE: Duration = Duration::from_millis(2_500);
