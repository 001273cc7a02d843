//! The central promise: each member of the committed in-sync set stores each acknowledged write, unless a fault has taken it.
//!
//! The promise is checked at every acknowledgement, at every commit that drops a write, and at every decision of the quorum.
//!
//! A member may act on a decision before any store shows it as applied. So a member that lacks a write is only a suspect until the
//! applied state has caught up with the entries that were in the logs at that moment.

use quorum::{Decisions, MemberId, Peer};
use replicator::ids::WorkflowKey;
use scenario_runner::Write;

use super::{
    Checks,
    writes::{Loss, Promise, Record},
};

/// A write that a member of the in-sync set has lacked.
pub(super) struct Suspicion {
    workflow: WorkflowKey,
    write: Write,
    /// The highest index in any log at that moment.
    horizon: u64,
}

/// The in-sync set of one workflow.
struct InSync<'a> {
    /// The member of the active cluster, unless that was restored.
    active: Option<&'a Peer>,
    all: Vec<&'a Peer>,
}

impl<'a> InSync<'a> {
    /// `None` if the workflow's writes do not wait for a replica.
    fn of(decisions: &'a Decisions, workflow: &WorkflowKey) -> Option<Self> {
        let (governed, id) = (decisions.synchronous(workflow.namespace)?, &workflow.workflow);
        let share = &governed.shares[&governed.placement.get(id).cluster];
        let peer = |member: &MemberId| decisions.members.get(member);
        let counts =
            |peer: &&Peer| !share.lost.contains(id) && (peer.name == share.cluster || !share.unconfirmed.contains(id));
        let old_sides =
            share.old_sides.iter().filter(|(_, ids)| ids.contains(id)).filter_map(|(member, _)| peer(member));
        let all = Vec::from_iter(share.in_sync.iter().filter_map(peer).filter(counts).chain(old_sides));
        Some(Self { active: all.iter().copied().find(|peer| peer.name == share.cluster), all })
    }

    fn contains(&self, member: MemberId) -> bool {
        self.all.iter().any(|peer| peer.id == member)
    }
}

impl Checks {
    /// The promise for a write that is acknowledged now. A rebuilt quorum cannot stop the old one, if that comes back with a majority.
    pub(super) fn promise_for(&self, workflow: &WorkflowKey, writer: Option<usize>) -> Promise {
        let Some(committed) = &self.committed else { return Promise::None };
        let own_log = writer.and_then(|index| self.members[index].log.as_ref());
        let is_of_old_quorum = own_log.is_some_and(|log| log.group != committed.group);
        match committed.decisions.synchronous(workflow.namespace) {
            Some(governed) if !is_of_old_quorum && !self.is_ahead_of_log(workflow, &governed.placement) => {
                Promise::InForce
            }
            _ => Promise::None,
        }
    }

    /// Checks a write that was just acknowledged, or that a member has just dropped.
    pub(super) fn check_in_sync(&mut self, workflow: &WorkflowKey, write: &Write) {
        let Some(committed) = &self.committed else { return };
        if self.lacking_member(&committed.decisions, workflow, write).is_some() {
            let logs = self.members.iter().filter_map(|it| it.log.as_ref()).filter(|log| log.group == committed.group);
            let horizon = logs.map(|log| log.last_index).max().unwrap_or_default();
            self.suspicions.push(Suspicion { workflow: workflow.clone(), write: write.clone(), horizon });
            self.judge_suspicions();
        }
    }

    /// Checks all writes against a new state of the quorum. `before` is `None` if the log has begun anew.
    pub(super) fn check_decision(&mut self, before: Option<&Decisions>, after: &Decisions) {
        let all = self.writes.by_workflow.iter();
        let promised = all.flat_map(|(workflow, records)| {
            let promised = records.iter().filter(|(_, it)| it.promise == Promise::InForce);
            promised.map(move |(write, _)| (workflow.clone(), write.clone()))
        });
        for (workflow, write) in Vec::from_iter(promised) {
            if before.is_none_or(|before| self.gives_up(before, after, &workflow, &write)) {
                self.ledger.count("write: its loss is accepted");
                let record = self.writes.by_workflow.get_mut(&workflow).and_then(|records| records.get_mut(&write));
                record.expect("it was listed").promise = Promise::None;
            } else if self.suspicions.iter().all(|it| (&it.workflow, &it.write) != (&workflow, &write)) {
                self.check_in_sync(&workflow, &write);
            }
        }
        self.judge_suspicions();
    }

    /// Whether a decision makes a cluster active that lacks a write. Reports that as a violation unless somebody has accepted it.
    fn gives_up(&self, before: &Decisions, after: &Decisions, workflow: &WorkflowKey, write: &Write) -> bool {
        let Some(active) = InSync::of(after, workflow).and_then(|it| it.active) else { return false };
        let (record, earlier) = (&self.writes.by_workflow[workflow][write], InSync::of(before, workflow));
        // A cluster may be running on an empty database for the moment. That store is not the member, and serves nothing.
        if self.store_of(active).is_none_or(|index| record.holders.contains(&index)) {
            return false;
        }
        let Some(earlier) = earlier else { return true };
        if earlier.active.is_some_and(|it| it.id == active.id) {
            return false;
        }
        let is_lossless = after.namespaces[&workflow.namespace].policy.is_lossless();
        let has_lost_rows = record.taken.values().any(|it| it.loss == Loss::Rows);
        if is_lossless && !self.may_be_forced() && !has_lost_rows {
            let standing = if earlier.contains(active.id) { "in" } else { "outside" };
            let found = format!(
                "{} is promoted from {standing} the in-sync set, and lacks {write:?} of {}",
                active.name, workflow.workflow
            );
            self.ledger
                .report_violation("only a cluster with every acknowledged write is promoted without force", found);
        }
        true
    }

    fn judge_suspicions(&mut self) {
        let Some(decisions) = self.decisions() else { return };
        for Suspicion { workflow, write, .. } in
            Vec::from_iter(self.suspicions.extract_if(.., |it| it.horizon <= decisions.index))
        {
            if let Some(member) = self.lacking_member(&decisions, &workflow, &write) {
                let found = format!("{member} lacks {write:?} of {}", workflow.workflow);
                self.ledger.report_violation("each member of the in-sync set stores each acknowledged write", found);
            }
        }
    }

    /// The name of a member of the in-sync set that lacks a write without an excuse.
    fn lacking_member(&self, decisions: &Decisions, workflow: &WorkflowKey, write: &Write) -> Option<String> {
        let record = self.writes.by_workflow.get(workflow)?.get(write).filter(|it| it.promise == Promise::InForce)?;
        let in_sync = InSync::of(decisions, workflow)?;
        if self.is_ahead_of_log(workflow, &decisions.namespaces[&workflow.namespace].placement) {
            return None;
        }
        // A new replica cannot get what the active cluster has lost.
        let active = in_sync.active.and_then(|peer| self.index_of(peer.name.as_str()));
        if active.is_some_and(|index| record.taken.contains_key(&index)) {
            return None;
        }
        // Nor what is damaged wherever it is stored.
        let is_damaged = |holder: &usize| self.damaged.contains(&(*holder, workflow.clone()));
        if !record.holders.is_empty() && record.holders.iter().all(is_damaged) {
            return None;
        }
        in_sync.all.iter().find(|peer| self.lacks(peer, record)).map(|peer| peer.name.to_string())
    }

    fn lacks(&self, peer: &Peer, record: &Record) -> bool {
        let Some(index) = self.store_of(peer) else { return false };
        let is_taken = record.taken.get(&index).is_some_and(|it| it.from == Some(peer.id) || it.loss == Loss::Rows);
        !is_taken && !record.holders.contains(&index)
    }

    /// The index of the cluster whose present store is this member of the quorum.
    fn store_of(&self, peer: &Peer) -> Option<usize> {
        let index = self.index_of(peer.name.as_str())?;
        self.members[index].log.as_ref().is_some_and(|log| log.member == peer.id).then_some(index)
    }
}
