//! The leader's responsibilities.

use std::time::Duration;

use proto::meridian::quorum::v1::{self as wire, packet::Body};
use protobuf::Message as _;
use replicator_types::ids::NamespaceId;

use super::{LONGEST_WISH, Member, Output, PRIME};
use crate::{
    Kind,
    decisions::{MemberId, lacks},
    entry,
    judgement::{Finding, Moment},
    order::{Move, Order, What},
    policy::Mode,
    pursuit::{Next, Pursuit},
    timing::AGAIN,
    wire::namespace_bytes,
};

impl Member {
    pub(super) fn moment(&self) -> Moment<'_> {
        Moment {
            decisions: self.decisions(),
            reports: &self.reports,
            voters: self.voters(),
            now: self.now,
            wall: self.wall,
            leads_since: self.leads_since.unwrap_or(self.now),
        }
    }

    /// Handles a member's proposal.
    pub(super) fn consider(&mut self, from: MemberId, order: Order, is_yielded: bool) {
        if self.leads_since.is_none() || self.proposed.contains(&order.ticket) {
            return;
        }
        if let Err(text) = self.check(&order, is_yielded) {
            let ticket = order.ticket;
            match from == self.me.id {
                true => self.settle(ticket, Err(text)),
                false => self.tell(from, Body::Refusal(wire::Refusal { ticket, text })),
            }
            return;
        }
        let What::Move(wanted) = &order.what else { return self.propose(&order) };
        let known = self.pursuits.get(&wanted.namespace).filter(|pursuit| pursuit.ticket == order.ticket);
        let pursuit = Pursuit {
            to: wanted.to.clone(),
            who: order.who,
            why: order.why,
            at: order.at,
            ticket: order.ticket,
            version: wanted.version,
            yielded: is_yielded.then_some(wanted.revision).or(known.and_then(|known| known.yielded)),
            complete: is_yielded.then_some(wanted.revision),
            is_own: false,
            since: known.map_or(self.now, |known| known.since),
            tried: known.and_then(|known| known.tried),
        };
        self.pursuits.insert(wanted.namespace, pursuit);
        self.pursue();
    }

    /// Rejects a command up front if committing it would have no effect.
    fn check(&self, order: &Order, is_yielded: bool) -> Result<(), String> {
        let decisions = self.decisions();
        match &order.what {
            What::SetPolicy { policy, .. } => policy.check(decisions),
            What::Join(peer) if decisions.members.contains_key(&peer.id) => Err("it is already a member".into()),
            What::Leave(id) if *self.voters() == [id.0] => Err("it is the only voter".into()),
            What::Leave(id) => {
                let leaver = decisions.members.get(id).ok_or("it is not a member")?;
                let rest: Vec<_> = decisions.members.values().filter(|peer| peer.id != *id).collect();
                let mut automatic = decisions.namespaces.values().filter(|one| one.policy.mode != Mode::Manual);
                let needs = automatic.find(|one| {
                    let is_named = one.policy.order.contains(&leaver.name) || one.holder == leaver.name;
                    let stays = rest.iter().any(|peer| peer.name == leaver.name);
                    is_named && !stays || one.policy.mode == Mode::Automatic && rest.len() < 3
                });
                match needs {
                    Some(one) => {
                        Err(format!("the policy of namespace {} needs this member: change the policy first", one.name))
                    }
                    None => Ok(()),
                }
            }
            What::Move(wanted) => {
                let governed = decisions.namespaces.get(&wanted.namespace);
                let governed = governed.ok_or("the quorum does not govern the namespace")?;
                match self.moment().absence(governed, &wanted.to) {
                    _ if governed.holder == wanted.to => Err(format!("it is already active in cluster {}", wanted.to)),
                    Some(absence) => Err(format!("cluster {}: {absence}", wanted.to)),
                    None => match governed.partner.as_ref().filter(|partner| !is_yielded && **partner != wanted.to) {
                        Some(partner) => Err(lacks(partner, &wanted.to)),
                        None => Ok(()),
                    },
                }
            }
            _ => Ok(()),
        }
    }

    pub(super) fn propose(&mut self, order: &Order) {
        let proposed = match entry::change(order) {
            None => self.node.propose(Vec::new(), entry::encode(order)),
            Some(_) if self.node.raft.has_pending_conf() => return,
            Some(change) => {
                debug_assert!(change.is_initialized());
                if !matches!(order.what, What::Join(_)) {
                    self.promises.renew(self.now);
                }
                self.node.propose_conf_change(entry::encode(order), change)
            }
        };
        if proposed.is_ok() {
            self.proposed.insert(order.ticket);
            self.advance();
        }
    }

    /// The leader's periodic work.
    pub(super) fn lead(&mut self) {
        self.enfranchise();
        let findings = self.findings();
        // A cluster that has recovered keeps its namespaces.
        let is_found = |namespace: &NamespaceId| findings.iter().any(|finding| finding.namespace == *namespace);
        self.pursuits.retain(|namespace, pursuit| !pursuit.is_own || is_found(namespace));
        for finding in findings {
            let Finding { namespace, why, to, is_return, .. } = finding;
            let Some(governed) = self.decisions().namespaces.get(&namespace).cloned() else { continue };
            let Ok(to) = to else { continue };
            let order = |what, ticket| Order { at: self.wall, who: QUORUM.into(), why: why.clone(), ticket, what };
            match governed.policy.mode {
                Mode::Manual => {}
                Mode::Recommend => {
                    let last = self.decisions().journal.iter().rev().find(|deed| deed.what == governed.name);
                    let is_said = last.is_some_and(|deed| deed.kind == Kind::Advised(to.clone()));
                    let ticket = namespace_ticket(namespace, governed.revision);
                    if !is_said && !self.proposed.contains(&ticket) {
                        self.propose(&order(What::Advise { namespace, to }, ticket));
                    }
                }
                Mode::Automatic if is_return => {
                    let last = self.suggested.get(&namespace);
                    if last.is_none_or(|last| PEACE <= self.now.since(*last))
                        && let Some(holder) = self.decisions().cluster(&governed.holder).map(|peer| peer.id)
                    {
                        self.suggested.insert(namespace, self.now);
                        let namespace_id = namespace_bytes(namespace);
                        let suggestion = wire::Suggestion { namespace_id, to: to.to_string(), why };
                        match holder == self.me.id {
                            true => {
                                let why = suggestion.why;
                                self.outbox.now(Output::HandOver { namespace, to, why });
                            }
                            false => self.tell(holder, Body::Suggestion(suggestion)),
                        }
                    }
                }
                Mode::Automatic if self.pursuits.contains_key(&namespace) => {}
                Mode::Automatic => {
                    let pursuit = Pursuit {
                        to,
                        who: QUORUM.into(),
                        why,
                        at: self.wall,
                        ticket: self.entropy.next_u64() | 1,
                        version: governed.version,
                        yielded: None,
                        complete: None,
                        is_own: true,
                        since: self.now,
                        tried: None,
                    };
                    self.pursuits.insert(namespace, pursuit);
                }
            }
        }
        self.pursue();
    }

    /// Promotes learners that have caught up, and removes members of earlier store incarnations.
    pub(super) fn enfranchise(&mut self) {
        if self.node.raft.has_pending_conf() {
            return;
        }
        let log = self.node.store();
        let learner = log.members.learners.iter().find(|learner| {
            let progress = self.node.raft.prs().get(**learner);
            progress.is_some_and(|progress| 0 < progress.matched && log.applied.0 <= progress.matched + CLOSE)
        });
        let learner = learner.map(|learner| MemberId(*learner));
        let decisions = log.decisions.clone();
        let former = decisions.members.values().find(|old| {
            let mut others = decisions.members.values().filter(|new| new.name == old.name && old.joined < new.joined);
            others.any(|new| self.is_voter(new.id))
        });
        let (what, why) = match (learner, former) {
            (Some(learner), _) => (What::Enfranchise(learner), "it has followed the log"),
            (None, Some(former)) => (What::Leave(former.id), "its store was replaced"),
            (None, None) => return,
        };
        let (at, who, ticket) = (self.wall, QUORUM.to_owned(), self.entropy.next_u64() | 1);
        self.propose(&Order { at, who, why: why.into(), ticket, what });
    }

    /// Advances the pending failovers.
    pub(super) fn pursue(&mut self) {
        let decisions = self.decisions().clone();
        let mut next = Vec::new();
        let (now, voters) = (self.now, self.voters().to_vec());
        self.pursuits.retain(|namespace, pursuit| {
            let governed = decisions.namespaces.get(namespace);
            let Some(governed) = governed.filter(|governed| governed.holder != pursuit.to) else { return false };
            if pursuit.is_own && !governed.is_safe_in(&pursuit.to) {
                return false;
            }
            if LONGEST_WISH <= now.since(pursuit.since) {
                return false;
            }
            if pursuit.tried.is_some_and(|tried| now.since(tried) < AGAIN) {
                return true;
            }
            let holder = &governed.holder;
            let is_let_go =
                !self.promises.bind(holder, u64::MAX, now) && self.reports.have_let_go(holder, &voters, now);
            pursuit.tried = Some(now);
            next.push((*namespace, governed.clone(), pursuit.clone(), pursuit.next(governed, is_let_go)));
            true
        });
        for (namespace, governed, pursuit, next) in next {
            let revision = governed.revision;
            match next {
                Next::Propose { is_seizure } => {
                    let Pursuit { to, who, why, at, ticket, version, complete, .. } = pursuit;
                    let (from, is_complete) = (governed.holder, complete == Some(revision));
                    let what = What::Move(Move { namespace, revision, from, to, version, is_seizure, is_complete });
                    self.propose(&Order { at, who, why, ticket, what });
                }
                Next::Ask => {
                    let Some(holder) = decisions.cluster(&governed.holder).map(|peer| peer.id) else { continue };
                    if holder == self.me.id {
                        self.give_up(namespace, revision);
                        if let Some(pursuit) = self.pursuits.get_mut(&namespace) {
                            // The next tick proposes the failover.
                            (pursuit.yielded, pursuit.tried) = (Some(revision), None);
                        }
                    } else {
                        let namespace_id = namespace_bytes(namespace);
                        self.tell(holder, Body::Yield(wire::Yield { namespace_id, revision }));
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

/// How long a cluster has to hand a namespace back before it is asked again.
const PEACE: Duration = Duration::from_secs(60);

/// Maximum number of entries by which a learner may lag when it is promoted.
const CLOSE: u64 = 8;
