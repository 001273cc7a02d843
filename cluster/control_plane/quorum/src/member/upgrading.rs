//! Keeps the quorum under one set of rules: upgrades a stored log, and refuses the members that could not follow.

use proto::meridian::quorum::{v1 as wire, v1::packet::Body};

use super::{Member, PRIME};
use crate::{
    command::{Action, Command, QUORUM},
    peer::{MemberId, Rules},
    proposals::Origin,
};

impl Member {
    /// Whether the stored log has earlier rules. Every other proposal then waits.
    pub(super) fn awaits_upgrade(&self) -> bool {
        self.decisions().rules < Rules::NEWEST
    }

    /// Whether an action may be proposed now.
    pub(super) fn rules_allow(&self, action: &Action) -> bool {
        !self.awaits_upgrade() || matches!(action, Action::Upgrade(_))
    }

    /// Proposes the newest rules, whatever the number of voters.
    ///
    /// Followers propose them too. A leader of release 0.5 appends the entry on request, but by itself only when it has three
    /// voters and hears every member. A leader that has not reported yet may be outdated, and is not asked.
    pub(super) fn request_upgrade(&mut self) {
        let may_be_asked = |id: MemberId| id == self.me.id || self.reports.fresh(id, self.now).is_some();
        let has_leader = self.leader().is_some_and(|leader| may_be_asked(leader.id));
        // All members use one ticket, so the leader appends one entry.
        let ticket = u64::from(Rules::NEWEST.0).wrapping_mul(PRIME) | 1;
        if self.awaits_upgrade() && has_leader && !self.proposals.contains(ticket) {
            let (reason, action) = ("the log has earlier rules".into(), Action::Upgrade(Rules::NEWEST));
            let command = Command { at: self.wall, requester: QUORUM.into(), reason, ticket, action };
            self.enqueue_proposal(command, Origin::Member);
        }
    }

    /// Notes what a packet shows of its sender's rules, and returns whether the sender is [outdated](Rules::is_outdated).
    ///
    /// Only reports name the rules, and a member cannot report before it has the log. So the packets of a member count until
    /// its first report. That is safe, because a member appends no entry whose rules it does not know.
    pub(super) fn is_from_outdated_member(&mut self, packet: &wire::Packet) -> bool {
        let from = MemberId(packet.from);
        // The group does not matter: a member that has missed a rebuild still reports to the old one.
        if let Some(Body::Report(report)) = &packet.body {
            let members = &self.node.store().decisions.members;
            let is_known =
                |id: &MemberId| members.contains_key(id) || self.inviter.as_ref().is_some_and(|peer| peer.id == *id);
            self.outdated.retain(|id| *id != from && is_known(id));
            if Rules(report.finalized_rules).is_outdated() {
                self.outdated.insert(from);
            }
        }
        self.outdated.contains(&from)
    }
}
