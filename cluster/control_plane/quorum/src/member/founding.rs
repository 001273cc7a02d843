//! How a member founds a group, and how it enters one.

use std::sync::Arc;

use super::{Member, raft_node};
use crate::{
    decisions::Decisions,
    entry,
    leadership::Leadership,
    leases::Lease,
    log::Log,
    member::outbox::Output,
    peer::{Group, Rules},
    rebuilding::Founder,
};

impl Member {
    /// Bootstraps a new group. Returns `false`, and does nothing, if the member already belongs to one.
    pub fn bootstrap(&mut self) -> bool {
        if self.group.id != 0 {
            return false;
        }
        let members = [(self.me.id, self.me.clone())].into();
        self.found(0, Decisions { index: 1, rules: Rules::NEWEST, members, ..Decisions::default() });
        true
    }

    /// The decisions in the backup from which the store was restored, if no group has readmitted the member since.
    #[must_use]
    pub fn backup(&self) -> Option<&Arc<Decisions>> {
        self.backup.as_ref()
    }

    /// This member, as the founder of a new quorum.
    #[must_use]
    pub fn as_founder(&self) -> Founder<'_> {
        Founder {
            me: &self.me,
            records: self.records.placements(),
            now: self.wall,
            known_index: self.decisions().index,
        }
    }

    /// Founds a group with these decisions, which [`Founder::rebuild`] has returned. This member is its only voter.
    pub fn rebuild(&mut self, decisions: Decisions) {
        self.found(decisions.index, decisions);
    }

    fn found(&mut self, generation: u64, decisions: Decisions) {
        let learners = Vec::from_iter(decisions.members.keys().filter(|id| **id != self.me.id).map(|id| id.0));
        // Other members get these decisions from a snapshot, because no log entry produces them.
        let (index, decisions) = (decisions.index, Arc::new(decisions));
        let mut log = Log { members: entry::members(&[self.me.id.0], &learners), decisions, ..Log::default() };
        (log.base, log.applied, log.membership) = ((index, 1), (index, 1), index);
        (log.hard.term, log.hard.commit) = (1, index);
        self.outbox.push_after_write(Output::Decided(log.decisions.clone()));
        let id = self.entropy.next_u64() | 1;
        self.enter(Group { generation, id }, log);
        // This member is the only candidate.
        _ = self.node.campaign();
        self.advance();
    }

    /// Handles a Raft message that a group has sent to this member's id, so that group counts it as a member.
    ///
    /// A member without a group joins the first that adds it, and any other member leaves its group for one that was rebuilt later.
    /// It keeps the old decisions until it has the new ones, because they say which namespaces need a lease.
    pub(super) fn handle_invitation(&mut self, group: Group) {
        if self.group.id == 0 {
            (self.group, self.backup) = (group, None);
            self.outbox.mark_changed();
        } else if group.id != self.group.id && group.generation != 0 && self.group < group {
            self.enter(group, Log { decisions: self.decisions().clone(), ..Log::default() });
        }
    }

    fn enter(&mut self, group: Group, log: Log) {
        self.reports.set_members(&log.decisions.members, self.now);
        self.node = raft_node(self.me.id, log).expect("the log was just made");
        (self.group, self.backup, self.leadership) = (group, None, Leadership::default());
        (self.ticked, self.renewed) = (self.now, None);
        // Grants of the old group say nothing about takeovers in the new one.
        self.lease = Lease::new(self.entropy.next_u64());
        self.grants.handle_voter_change(self.now);
        self.set_election_timeout();
        self.outbox.mark_changed();
    }
}
