//! The leader's responsibilities.

use std::time::Duration;

use proto::meridian::quorum::{v1 as wire, v1::packet::Body};
use protobuf::Message as _;
use replicator_types::ids::NamespaceId;

use super::{Member, PRIME, PROPOSAL_TIMEOUT};
use crate::{
    Kind,
    command::{Action, Command, Failover},
    decisions::not_sync_replica,
    entry,
    evaluation::{Evaluator, Finding},
    member::outbox::Output,
    peer::{MemberId, Rules},
    pending_failover::{Cause, Next, PendingFailover},
    policy::Mode,
    protection::Unprotected,
    timing::RETRY_INTERVAL,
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
            leader_since: self.leader_since.unwrap_or(self.started),
        }
    }

    /// Handles a member's proposal.
    pub(super) fn handle_proposal(&mut self, from: MemberId, command: Command, has_stepped_down: bool) {
        if self.leader_since.is_none() || self.proposed.contains(&command.ticket) {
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
        let known = self.pending_failovers.get(&request.namespace).filter(|pending| pending.ticket == command.ticket);
        let pending = PendingFailover {
            to: request.to.clone(),
            requester: command.requester,
            reason: command.reason,
            at: command.at,
            ticket: command.ticket,
            version: request.version,
            stepped_down: has_stepped_down.then_some(request.revision).or(known.and_then(|known| known.stepped_down)),
            complete: has_stepped_down.then_some(request.revision),
            cause: Cause::of_proposal(request),
            since: known.map_or(self.now, |known| known.since),
            tried: known.and_then(|known| known.tried),
        };
        self.pending_failovers.insert(request.namespace, pending);
        self.advance_failovers();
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
                let remaining: Vec<_> = decisions.members.values().filter(|peer| peer.id != *id).collect();
                let mut automatic = decisions.namespaces.values().filter(|one| one.policy.mode != Mode::Manual);
                let needs = automatic.find(|one| {
                    let is_named = one.policy.order.contains(&leaver.name) || one.active_cluster == leaver.name;
                    let stays = remaining.iter().any(|peer| peer.name == leaver.name);
                    is_named && !stays || one.policy.mode == Mode::Automatic && remaining.len() < 3
                });
                match needs {
                    Some(one) => {
                        Err(format!("the policy of namespace {} needs this member: change the policy first", one.name))
                    }
                    None => Ok(()),
                }
            }
            Action::Failover(request) => {
                let governed = decisions.namespaces.get(&request.namespace);
                let governed = governed.ok_or("the quorum does not govern the namespace")?;
                match self.evaluator().ineligibility(governed, &request.to) {
                    _ if governed.active_cluster == request.to => {
                        Err(format!("it is already active in cluster {}", request.to))
                    }
                    // A member that lags behind the log takes an earlier decision in its record for an operator's.
                    _ if request.is_complete && !has_stepped_down && request.version <= governed.version => {
                        Err("the quorum has made that decision, or a later one".into())
                    }
                    Some(ineligibility) => Err(format!("cluster {}: {ineligibility}", request.to)),
                    // An operator may accept a loss, but not while a failover without one is possible.
                    None => match &governed.sync_replica {
                        Some(replica) if !has_stepped_down && *replica != request.to => {
                            let is_lost =
                                self.evaluator().replica_problem(request.namespace, governed, replica).is_some();
                            match decisions.has_in_sync_sets() && (is_lost || request.is_complete) {
                                true => Ok(()),
                                false => Err(not_sync_replica(replica, &request.to)),
                            }
                        }
                        _ => Ok(()),
                    },
                }?;
                let is_complete = has_stepped_down && request.revision == governed.revision;
                Cause::of_proposal(request).check(decisions, governed, &request.to, is_complete)
            }
            _ => Ok(()),
        }
    }

    pub(super) fn propose(&mut self, command: &Command) {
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
            self.proposed.insert(command.ticket);
            self.advance();
        }
    }

    /// The leader's periodic work.
    pub(super) fn lead(&mut self) {
        self.reconcile_voters();
        self.upgrade_rules();
        self.report_blocked_namespaces();
        let findings = self.findings();
        // A cluster that has recovered keeps its namespaces, and a target must stay eligible.
        let is_found = |namespace: &NamespaceId, pending: &PendingFailover| {
            findings.iter().any(|finding| finding.namespace == *namespace && finding.to.as_ref() == Ok(&pending.to))
        };
        self.pending_failovers
            .retain(|namespace, pending| pending.cause != Cause::Fault || is_found(namespace, pending));
        for finding in findings {
            let Finding { namespace, reason, to, is_graceful, .. } = finding;
            let Some(governed) = self.decisions().namespaces.get(&namespace).cloned() else { continue };
            let Ok(to) = to else { continue };
            let command = |action, ticket| Command {
                at: self.wall,
                requester: QUORUM.into(),
                reason: reason.clone(),
                ticket,
                action,
            };
            match governed.policy.mode {
                Mode::Manual => {}
                Mode::Recommend => {
                    let last = self
                        .decisions()
                        .journal
                        .iter()
                        .rev()
                        .find(|journal_entry| journal_entry.subject == governed.name);
                    let is_advised = last.is_some_and(|journal_entry| journal_entry.kind == Kind::Advised(to.clone()));
                    let ticket = namespace_ticket(namespace, governed.revision);
                    // A recommendation of another target has the same ticket, and must be corrected nevertheless.
                    let may_correct = last.is_some_and(|journal_entry| matches!(journal_entry.kind, Kind::Advised(_)))
                        && self.advised.get(&namespace).is_some_and(|at| ADVICE_INTERVAL <= self.now.since(*at));
                    if !is_advised && (may_correct || !self.proposed.contains(&ticket)) {
                        self.advised.insert(namespace, self.now);
                        self.propose(&command(Action::Advise { namespace, to }, ticket));
                    }
                }
                Mode::Automatic if is_graceful => {
                    if let Some(active) = self.decisions().cluster(&governed.active_cluster).map(|peer| peer.id)
                        && self.suggested.entry(namespace).or_default().attempt(governed.version, self.now)
                    {
                        let namespace_id = namespace_bytes(namespace);
                        let suggestion = wire::Suggestion { namespace_id, to: to.to_string(), why: reason };
                        match active == self.me.id {
                            true => {
                                let reason = suggestion.why;
                                self.outbox.push_now(Output::HandOver { namespace, to, reason });
                            }
                            false => self.send_now(active, Body::Suggestion(suggestion)),
                        }
                    }
                }
                Mode::Automatic if self.pending_failovers.contains_key(&namespace) => {}
                Mode::Automatic => {
                    let pending = PendingFailover {
                        to,
                        requester: QUORUM.into(),
                        reason,
                        at: self.wall,
                        ticket: self.entropy.next_u64() | 1,
                        version: governed.version,
                        stepped_down: None,
                        complete: None,
                        cause: Cause::Fault,
                        since: self.now,
                        tried: None,
                    };
                    self.pending_failovers.insert(namespace, pending);
                }
            }
        }
        self.advance_failovers();
    }

    /// Switches to the newest rules once no member can be rolled back to a release without them. A quorum that is still
    /// being formed may yet get such a member.
    fn upgrade_rules(&mut self) {
        let (decisions, ticket) = (self.decisions(), u64::from(Rules::NEWEST.0).wrapping_mul(PRIME) | 1);
        let is_finalized =
            |id: &MemberId| self.reports.fresh(*id, self.now).is_some_and(|it| Rules::NEWEST <= it.finalized_rules);
        if decisions.rules < Rules::NEWEST
            && 3 <= self.voters().len()
            && !self.node.raft.has_pending_conf()
            && !self.proposed.contains(&ticket)
            && decisions.members.keys().all(is_finalized)
        {
            let (reason, action) = ("every member is upgraded".into(), Action::Upgrade(Rules::NEWEST));
            self.propose(&Command { at: self.wall, requester: QUORUM.into(), reason, ticket, action });
        }
    }

    /// Records in the journal, once, that a namespace waits for its only current copy.
    fn report_blocked_namespaces(&mut self) {
        for Unprotected { namespace, name, reason, force_target, .. } in self.unprotected() {
            let Some(to) = force_target else { continue };
            let revision = self.decisions().namespaces[&namespace].revision;
            let mut since = self.decisions().journal.iter().rev().take_while(|entry| revision < entry.index);
            let is_recorded = since.any(|entry| entry.subject == name && matches!(entry.kind, Kind::Blocked(_)));
            let (ticket, action) = (namespace_ticket(namespace, revision), Action::Advise { namespace, to });
            if !is_recorded && !self.proposed.contains(&ticket) {
                self.propose(&Command { at: self.wall, requester: QUORUM.into(), reason, ticket, action });
            }
        }
    }

    /// Promotes learners that have caught up, and removes members of earlier store incarnations.
    pub(super) fn reconcile_voters(&mut self) {
        if self.node.raft.has_pending_conf() {
            return;
        }
        let log = self.node.store();
        let learner = log.members.learners.iter().find(|learner| {
            let progress = self.node.raft.prs().get(**learner);
            let known_rules = self.last_report(MemberId(**learner)).map(|(report, _)| report.known_rules);
            log.decisions.rules <= known_rules.unwrap_or_default()
                && progress.is_some_and(|progress| {
                    0 < progress.matched && log.applied.0 <= progress.matched + MAX_PROMOTION_LAG
                })
        });
        let learner = learner.map(|learner| MemberId(*learner));
        let decisions = log.decisions.clone();
        let former = decisions.members.values().find(|old| {
            let mut others = decisions.members.values().filter(|new| new.name == old.name && old.joined < new.joined);
            others.any(|new| self.is_voter(new.id))
        });
        let (action, reason) = match (learner, former) {
            (Some(learner), _) => (Action::Promote(learner), "it has followed the log"),
            (None, Some(former)) => (Action::Leave(former.id), "its store was replaced"),
            (None, None) => return,
        };
        let (at, requester, ticket) = (self.wall, QUORUM.to_owned(), self.entropy.next_u64() | 1);
        self.propose(&Command { at, requester, reason: reason.into(), ticket, action });
    }

    /// Advances the pending failovers.
    pub(super) fn advance_failovers(&mut self) {
        let decisions = self.decisions().clone();
        let mut next = Vec::new();
        let (now, voters) = (self.now, self.voters().to_vec());
        self.pending_failovers.retain(|namespace, pending| {
            let governed = decisions.namespaces.get(namespace);
            let Some(governed) = governed.filter(|governed| governed.active_cluster != pending.to) else {
                return false;
            };
            if pending
                .cause
                .check(&decisions, governed, &pending.to, pending.complete == Some(governed.revision))
                .is_err()
            {
                return false;
            }
            if PROPOSAL_TIMEOUT <= now.since(pending.since) {
                return false;
            }
            if pending.tried.is_some_and(|tried| now.since(tried) < RETRY_INTERVAL) {
                return true;
            }
            let active = &governed.active_cluster;
            // The cluster may count its grants by a membership that is not applied here yet.
            let is_lease_expired = !self.node.raft.has_pending_conf()
                && !self.grants.blocks_takeover(active, u64::MAX, now)
                && self.reports.is_lease_expired(active, &voters, now);
            pending.tried = Some(now);
            next.push((*namespace, governed.clone(), pending.clone(), pending.next(governed, is_lease_expired)));
            true
        });
        for (namespace, governed, pending, next) in next {
            let revision = governed.revision;
            match next {
                Next::Propose { is_forced_takeover } => {
                    let PendingFailover { to, requester, reason, at, ticket, version, complete, cause, .. } = pending;
                    let (from, is_complete) = (governed.active_cluster, complete == Some(revision));
                    let action = Action::Failover(Failover {
                        namespace,
                        revision,
                        from,
                        to,
                        version,
                        is_forced_takeover,
                        is_complete,
                        is_automatic: cause != Cause::Force,
                    });
                    self.propose(&Command { at, requester, reason, ticket, action });
                }
                Next::RequestStepDown => {
                    let Some(active) = decisions.cluster(&governed.active_cluster).map(|peer| peer.id) else {
                        continue;
                    };
                    if active == self.me.id {
                        self.step_down_for(namespace, revision);
                        if self.is_step_down_settled(namespace, revision)
                            && let Some(pending) = self.pending_failovers.get_mut(&namespace)
                        {
                            // The next tick proposes the failover.
                            (pending.stepped_down, pending.tried) = (Some(revision), None);
                        }
                    } else {
                        let namespace_id = namespace_bytes(namespace);
                        self.send_now(active, Body::Yield(wire::Yield { namespace_id, revision }));
                    }
                }
            }
        }
    }
}

/// A deterministic ticket, so that a recommendation is made only once, whichever member leads.
fn namespace_ticket(namespace: NamespaceId, revision: u64) -> u64 {
    let bytes = namespace.as_bytes();
    let half = u64::from_be_bytes(bytes[..8].try_into().expect("eight bytes"));
    (half ^ revision.wrapping_mul(PRIME)) | 1
}

/// The requester of automatic decisions.
const QUORUM: &str = "the quorum";

/// Minimum time before a recommendation is corrected, so that a flapping target does not flood the journal.
const ADVICE_INTERVAL: Duration = Duration::from_secs(30);

/// Maximum number of entries by which a learner may lag when it is promoted.
const MAX_PROMOTION_LAG: u64 = 8;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use replicator_types::{ids::ClusterId, version::FailoverVersion};

    use super::*;
    use crate::{
        member::Identity,
        peer::{Peer, Versions},
        policy::Policy,
        reports::{ClusterFault, NamespaceStatus, Report},
        timing::MonotonicTime,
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
            let (namespace, from, to, version) = (namespace(), "a".into(), "b".into(), FailoverVersion(version));
            let failover = Failover {
                namespace,
                revision: 1,
                from,
                to,
                version,
                is_forced_takeover: false,
                is_complete: true,
                is_automatic: false,
            };
            let (requester, reason) = Default::default();
            leader.check(
                &Command { at: leader.wall, requester, reason, ticket: 3, action: Action::Failover(failover) },
                false,
            )
        };
        assert_eq!((verdict(1).is_ok(), verdict(2).is_ok()), (false, true));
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
            active_cluster: "a".into(),
            version: FailoverVersion(1),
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
