//! The leader's responsibilities.

use std::collections::BTreeSet;

use proto::meridian::quorum::{v1 as wire, v1::packet::Body};
use protobuf::Message as _;
use replicator_types::command_line::CommandLine;
use replicator_types::{ids::NamespaceId, version::ClusterName};

use super::{Member, PRIME};
use crate::{
    Kind,
    command::{Action, Command, QUORUM, SetClusters},
    entry,
    evaluation::{Evaluator, Finding, Judged},
    governed::Share,
    member::outbox::Output,
    peer::MemberId,
    pending_failover::{Cause, PendingFailover},
    policy::{Durability, Mode},
    protection::Unprotected,
    roster::{self, Presence, Seat},
    timing::MAX_REPORT_AGE,
    wire::namespace_bytes,
};

impl Member {
    pub(super) fn evaluator(&self) -> Evaluator<'_> {
        Evaluator {
            decisions: self.decisions(),
            reports: &self.reports,
            voters: self.voters(),
            now: self.now,
            observed: &self.observed,
            leader_since: self.leadership.since().unwrap_or(self.started),
        }
    }

    /// Handles a member's proposal.
    pub(super) fn handle_proposal(&mut self, from: MemberId, command: Command, has_stepped_down: bool) {
        if self.leadership.since().is_none() || self.leadership.has_appended(command.ticket) {
            return;
        }
        // The sender repeats a proposal that comes too early.
        let is_premature = matches!(&command.action, Action::Failover(request) if self.is_premature(request));
        if is_premature || !self.rules_allow(&command.action) {
            return;
        }
        if let Err(text) = self.check(&command, has_stepped_down) {
            let ticket = command.ticket;
            match from == self.me.id {
                true => self.complete_proposal(ticket, Err(text)),
                false => self.send_now(from, Body::Refusal(wire::Refusal { ticket, text })),
            }
            return;
        }
        let Action::Failover(request) = &command.action else { return self.propose(&command) };
        self.request_failover(&command, request, has_stepped_down);
    }

    /// Rejects a command up front if committing it would have no effect.
    fn check(&self, command: &Command, has_stepped_down: bool) -> Result<(), String> {
        let decisions = self.decisions();
        match &command.action {
            Action::SetPolicy { policy, .. } => policy.check(decisions),
            Action::Join(peer) if decisions.members.contains_key(&peer.id) => Err("it is already a member".into()),
            Action::Leave(id) if *self.voters() == [id.0] => Err("it is the only voter".into()),
            Action::Leave(id) => {
                let leaver = decisions.members.get(id).ok_or("it is not a member")?;
                self.check_majority_without(*id)?;
                // A restored cluster has two members for a while.
                let remaining =
                    BTreeSet::from_iter(decisions.members.values().filter(|it| it.id != *id).map(|it| &it.name));
                let mut automatic = decisions.namespaces.values().filter(|one| one.policy.mode != Mode::Manual);
                let needs = automatic.find(|one| {
                    let is_named = one.policy.order.contains(&leaver.name) || one.shares.contains_key(&leaver.name);
                    let stays = remaining.contains(&leaver.name);
                    is_named && !stays || one.policy.mode == Mode::Automatic && remaining.len() < 3
                });
                match needs {
                    Some(one) => {
                        Err(format!("the policy of namespace {} needs this member: change the policy first", one.name))
                    }
                    None => Ok(()),
                }
            }
            Action::Failover(request) => self.check_failover(request, has_stepped_down),
            Action::SetClusters(request) if !request.is_recorded => self.check_keeps_replica(request),
            _ => Ok(()),
        }
    }

    /// After such a removal the quorum could decide nothing, not even to add the member again.
    fn check_majority_without(&self, leaver: MemberId) -> Result<(), String> {
        let voters = Vec::from_iter(self.voters().iter().map(|id| MemberId(*id)).filter(|id| *id != leaver));
        let responding = voters.iter().filter(|id| **id == self.me.id || self.reports.fresh(**id, self.now).is_some());
        match voters.len() / 2 < responding.count() {
            true => Ok(()),
            false => {
                Err("the other voters that respond are no majority: bring the silent ones back, or remove them first"
                    .into())
            }
        }
    }

    /// Under `remote-or-wait`, the removal of the last working standby would stop all writes. A lost one may go, so that it can be
    /// replaced.
    fn check_keeps_replica(&self, SetClusters { namespace, clusters, .. }: &SetClusters) -> Result<(), String> {
        let governed = self.decisions().synchronous(*namespace);
        let Some(governed) = governed.filter(|it| it.policy.durability == Durability::RemoteOrWait) else {
            return Ok(());
        };
        let is_working = |name: &&ClusterName| governed.lists(name) && self.evaluator().report_of(name).is_some();
        let (kept, removed): (Vec<_>, Vec<_>) =
            governed.policy.order.iter().partition(|it| clusters.names.contains(it));
        match removed.into_iter().find(is_working).filter(|_| kept.len() < 2) {
            None => Ok(()),
            Some(last) => Err(format!(
                "namespace {} takes no writes without a synchronous replica, and cluster {last} is the last that can be one: \
                 run `{}` first",
                governed.name,
                CommandLine::new("policy").operand(&governed.name).option("--durability", "remote")
            )),
        }
    }

    pub(super) fn propose(&mut self, command: &Command) {
        assert!(self.rules_allow(&command.action), "{:?} is proposed before the upgrade", command.action);
        let proposed = match entry::change(command) {
            None => self.node.propose(Vec::new(), entry::encode(command)),
            Some(_) if self.node.raft.has_pending_conf() => return,
            Some(change) => {
                debug_assert!(change.is_initialized());
                if !matches!(command.action, Action::Join(_)) {
                    self.grants.handle_voter_change(self.now);
                }
                self.node.propose_conf_change(entry::encode(command), change)
            }
        };
        if proposed.is_ok() {
            self.leadership.on_appended(command.ticket);
            self.advance();
        }
    }

    /// The leader's periodic work.
    pub(super) fn lead(&mut self) {
        self.reconcile_voters();
        self.report_blocked_namespaces();
        let findings = self.findings();
        // A cluster that has recovered keeps its namespaces, and a target must stay eligible.
        let is_found = |pending: &PendingFailover| {
            let mut same = findings.iter().filter(|it| it.namespace == pending.namespace && it.ids == pending.ids);
            same.any(|finding| finding.to.as_ref() == Ok(&pending.to))
        };
        self.leadership.retain_failovers(|pending| pending.cause != Cause::Fault || is_found(pending));
        let decisions = self.decisions().clone();
        for Finding { namespace, ids, reason, to, is_graceful, .. } in findings {
            let governed = &decisions.namespaces[&namespace];
            let Some((share, to)) = governed.part(&ids).zip(to.ok()) else { continue };
            let judged = Judged { namespace, governed, share: &share };
            match governed.policy.mode {
                Mode::Manual => {}
                Mode::Recommend => self.recommend(judged, to, reason),
                Mode::Automatic if is_graceful => self.suggest_handover(judged, to, reason),
                Mode::Automatic => self.fail_over_for_fault(judged, to, reason),
            }
        }
        self.advance_failovers();
    }

    /// Records in the journal, once, that an operator should fail a share over.
    fn recommend(&mut self, Judged { namespace, governed, share }: Judged<'_>, to: ClusterName, reason: String) {
        let mut journal = self.decisions().journal.iter().rev();
        let last = journal.find(|it| it.subject == governed.name && it.ids.overlaps(&share.ids)).map(|it| &it.kind);
        let is_advised = last == Some(&Kind::Advised(to.clone()));
        let ticket = share_ticket(namespace, share);
        // A recommendation of another target has the same ticket, and must be corrected nevertheless.
        let may_correct =
            matches!(last, Some(Kind::Advised(_))) && self.leadership.may_correct_advice(namespace, self.now);
        if !is_advised && (may_correct || !self.leadership.has_appended(ticket)) {
            self.leadership.on_advised(namespace, self.now);
            let action = Action::Advise { namespace, ids: share.ids.clone(), to };
            self.propose(&Command { at: self.wall, requester: QUORUM.into(), reason, ticket, action });
        }
    }

    fn suggest_handover(&mut self, Judged { namespace, governed, share }: Judged<'_>, to: ClusterName, reason: String) {
        let Some(active) = self.decisions().cluster(&share.cluster).map(|peer| peer.id) else { return };
        let (ids, version) = (share.ids.clone(), governed.placement.version_of(&share.ids));
        if !self.leadership.attempt_suggestion((namespace, share.cluster.clone()), version, self.now) {
            return;
        }
        if active == self.me.id {
            return self.outbox.push_now(Output::HandOver { namespace, ids, to, reason });
        }
        let (namespace_id, ids) = (namespace_bytes(namespace), ids.to_wire());
        self.send_now(
            active,
            Body::Suggestion(wire::Suggestion { namespace_id, ids, to: to.to_string(), why: reason }),
        );
    }

    /// Records in the journal, once, that a namespace waits for its only current copy.
    fn report_blocked_namespaces(&mut self) {
        for Unprotected { namespace, name, ids, reason, force_target, .. } in self.unprotected() {
            let Some((to, share)) = force_target.zip(self.decisions().namespaces[&namespace].part(&ids)) else {
                continue;
            };
            let mut since = self.decisions().journal.iter().rev().take_while(|entry| share.revision < entry.index);
            let is_recorded =
                since.any(|it| it.subject == name && it.ids == ids && matches!(it.kind, Kind::Blocked(_)));
            let (ticket, action) = (share_ticket(namespace, &share), Action::Advise { namespace, ids, to });
            if !is_recorded && !self.leadership.has_appended(ticket) {
                self.propose(&Command { at: self.wall, requester: QUORUM.into(), reason, ticket, action });
            }
        }
    }

    /// Promotes learners that have caught up, and removes members of earlier store incarnations.
    pub(super) fn reconcile_voters(&mut self) {
        if self.node.raft.has_pending_conf() {
            return;
        }
        let seat = |peer| Seat { peer, is_voter: self.is_voter(peer.id), presence: self.presence(peer.id) };
        let seats = Vec::from_iter(self.decisions().members.values().map(seat));
        let Some((action, reason)) = roster::next_change(&seats) else { return };
        let (at, requester, ticket) = (self.wall, QUORUM.to_owned(), self.entropy.next_u64() | 1);
        self.propose(&Command { at, requester, reason: reason.into(), ticket, action });
    }

    fn presence(&self, id: MemberId) -> Presence {
        let (log, progress) = (self.node.store(), self.node.raft.prs().get(id.0));
        let has_log = progress.is_some_and(|it| 0 < it.matched && log.applied.0 <= it.matched + MAX_PROMOTION_LAG);
        let watched_since = self.reports.known_since(id).max(self.leadership.since().unwrap_or(self.now));
        match self.reports.fresh(id, self.now) {
            Some(_) if has_log => Presence::CaughtUp,
            None if 2 * MAX_REPORT_AGE < self.now.since(watched_since) => Presence::Silent,
            _ => Presence::Unknown,
        }
    }
}

/// A deterministic ticket, so that a recommendation is made only once, whichever member leads.
fn share_ticket(namespace: NamespaceId, share: &Share) -> u64 {
    let half = u64::from_be_bytes(namespace.as_bytes()[..8].try_into().expect("eight bytes"));
    let mixed =
        share.cluster.as_str().bytes().fold(share.revision, |all, byte| all.wrapping_mul(PRIME) ^ u64::from(byte));
    (half ^ mixed.wrapping_mul(PRIME)) | 1
}

/// Maximum number of entries by which a learner may lag when it is promoted.
const MAX_PROMOTION_LAG: u64 = 8;

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use replicator_types::{
        ids::ClusterId,
        placement::{IdSet, Placement},
        version::FailoverVersion,
    };

    use super::*;
    use crate::{
        command::Failover,
        leadership::ADVICE_INTERVAL,
        member::Identity,
        peer::{Peer, Versions},
        policy::Policy,
        reports::{ClusterFault, NamespaceStatus, Report},
        timing::{MonotonicTime, RETRY_INTERVAL},
    };

    #[test]
    fn a_recommendation_is_corrected_when_its_target_changes() {
        let mut leader = leader();
        assert_eq!(advice(&mut leader, Duration::ZERO, &[1]), ["b"]);
        assert_eq!(advice(&mut leader, RETRY_INTERVAL, &[1, 2]), ["b"], "it is too early");
        assert_eq!(advice(&mut leader, ADVICE_INTERVAL, &[1, 2]), ["b", "c"]);
        assert_eq!(advice(&mut leader, ADVICE_INTERVAL, &[1, 2]), ["b", "c"], "nothing has changed");
        assert_eq!(advice(&mut leader, ADVICE_INTERVAL, &[1]), ["b", "c", "b"]);
    }

    #[test]
    fn a_failover_without_the_quorum_is_recorded_only_if_it_is_newer_than_the_last_decision() {
        let mut leader = leader();
        advice(&mut leader, Duration::ZERO, &[]);
        let verdict = |version| {
            let (requester, reason) = Default::default();
            leader.check(
                &Command { at: leader.wall, requester, reason, ticket: 3, action: Action::Failover(failover(version)) },
                false,
            )
        };
        assert_eq!((verdict(1).is_ok(), verdict(2).is_ok()), (false, true));
    }

    #[test]
    fn a_request_waits_for_the_first_report_of_its_target_after_a_new_policy() {
        let mut leader = leader();
        for (applied, is_premature) in [(0, true), (leader.decisions().index, false)] {
            leader.reports.record(MemberId(2), leader.now, Report { applied, ..Report::default() });
            assert_eq!(leader.is_premature(&failover(1)), is_premature);
        }
    }

    #[test]
    fn a_removal_leaves_a_majority_that_responds() {
        let mut leader = leader();
        leader.node.mut_store().members.voters = vec![1, 2, 3, 9];
        let may_leave = |leader: &Member, id| leader.check_majority_without(MemberId(id)).is_ok();
        leader.reports.record(MemberId(1), leader.now, Report::default());
        assert_eq!([1, 2].map(|id| may_leave(&leader, id)), [false, true]);
        leader.reports.record(MemberId(2), leader.now, Report::default());
        assert!(may_leave(&leader, 1));
    }

    fn failover(version: i64) -> Failover {
        Failover {
            namespace: namespace(),
            ids: IdSet::ALL,
            revision: 1,
            from: "a".into(),
            to: "b".into(),
            version: FailoverVersion(version),
            is_forced_takeover: false,
            is_complete: true,
            is_automatic: false,
            purpose: Default::default(),
        }
    }

    fn namespace() -> NamespaceId {
        NamespaceId::from_bytes([1; 16])
    }

    /// A witness that is the only voter. Members 1 to 3 are clusters `a` to `c`, and the namespace is active in `a`.
    fn leader() -> Member {
        let me = Peer { id: MemberId(9), name: "w".into(), address: "w:1".into(), versions: None, joined: 0 };
        let identity = Identity { me, store_incarnation: 1, is_restored: false, is_multi_host: false };
        let mut leader = Member::new(identity, None, 7, MonotonicTime::default()).unwrap();
        assert!(leader.bootstrap());
        for (number, name) in [(1, "a"), (2, "b"), (3, "c")] {
            let versions = Some(Versions { initial: ClusterId(number), increment: 10 });
            let id = MemberId(u64::from(number.unsigned_abs()));
            let peer = Peer { id, name: name.into(), address: format!("{name}:1"), versions, joined: 0 };
            Arc::make_mut(&mut leader.node.mut_store().decisions).members.insert(id, peer);
        }
        let order = vec!["a".into(), "b".into(), "c".into()];
        let action = Action::SetPolicy {
            namespace: namespace(),
            name: "shop".into(),
            policy: Policy { mode: Mode::Recommend, order, ..Policy::default() },
            placement: Placement::whole("a".into(), FailoverVersion(1)),
        };
        leader.propose(&Command { at: leader.wall, requester: "who".into(), reason: "why".into(), ticket: 2, action });
        leader.observed.update(&leader.decisions().clone(), |_| false, leader.now);
        leader.now = leader.now + Duration::from_secs(3_600);
        leader
    }

    /// Lets time pass while the members in `down` report a fault. Returns all targets that were recommended so far.
    fn advice(leader: &mut Member, passed: Duration, down: &[u64]) -> Vec<String> {
        leader.now = leader.now + passed;
        for id in 1..=3 {
            let fault = ClusterFault { text: "it is down".into(), lasted: Duration::from_secs(10), is_down: true };
            let report = Report {
                applied: leader.decisions().index,
                fault: down.contains(&id).then_some(fault),
                statuses: [(namespace(), NamespaceStatus::default())].into(),
                ..Report::default()
            };
            leader.reports.record(MemberId(id), leader.now, report);
        }
        leader.lead();
        let targets = leader.decisions().journal.iter().filter_map(|journal_entry| match &journal_entry.kind {
            Kind::Advised(to) => Some(to.to_string()),
            _ => None,
        });
        targets.collect()
    }
}
