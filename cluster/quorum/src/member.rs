//! One member of the quorum.
//!
//! `handle_*` take what happened, [`Member::poll`] says what has to be done. Everything that others may learn of waits
//! until the state that it follows from is durable, as in a shard. Promises and what is asked of the moment do not wait:
//! a member that starts knows that it may have made some.

mod leading;
mod leasing;
mod outbox;
mod pairing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use proto::meridian::quorum::v1::{self as wire, packet::Body};
use raft::{Config, RawNode, StateRole, eraftpb::Entry};
use replicator_types::{
    entropy::Entropy,
    ids::NamespaceId,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use self::{outbox::Outbox, pairing::Pairing};
use crate::{
    decisions::{Decisions, MemberId, Peer, Tenancy},
    entry,
    judgement::Finding,
    leases::{Lease, Promises},
    log::Log,
    order::{Move, Order, What},
    pursuit::Pursuit,
    reports::{Report, Reports, Standing, Trouble},
    stored::{self, Stored},
    tenure::Tenure,
    timing::{ELECTION_TICKS, HEARTBEAT_TICKS, RENEWAL, Steady, TICK},
    wire::{Malformed, namespace_of},
};

/// Who a member is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// Itself. The id only counts if it has none from before.
    pub me: Peer,
    /// The life of its store. What was written in another one is forgotten: after a backup was restored, a member may
    /// have forgotten a vote.
    pub life: u64,
    /// The store was restored from a backup, and the quorum may decide about namespaces that this cluster believes to have.
    pub is_restored: bool,
}

/// Something to be done.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Write this in place of what was written before, then call [`Member::handle_written`].
    Write(Bytes),
    /// Send this to a member. It may get lost.
    Send(Peer, Box<wire::Packet>),
    /// This is decided, and durable.
    Decided(Arc<Decisions>),
    /// What became of a wish.
    Answer(u64, Result<(), String>),
    /// Let a cluster have every write of a namespace before a caller is told of it, or none, then call
    /// [`Member::handle_paired`].
    Pair(NamespaceId, Option<ClusterName>),
    /// The quorum asks this cluster to hand a namespace over in peace.
    HandOver {
        /// Which one.
        namespace: NamespaceId,
        /// To whom.
        to: ClusterName,
        /// Why.
        why: String,
    },
}

/// A wish of this cluster that is not decided.
#[derive(Clone, Debug)]
struct Wish {
    order: Order,
    is_yielded: bool,
    until: Steady,
    sent: Option<Steady>,
    /// Whether somebody waits for an answer.
    is_asked: bool,
}

/// A member.
pub struct Member {
    me: Peer,
    life: u64,
    is_restored: bool,
    group: u64,
    /// This life of the process.
    incarnation: u64,
    node: RawNode<Log>,
    entropy: Entropy,
    now: Steady,
    wall: Timestamp,
    ticked: Steady,
    renewed: Option<Steady>,
    promises: Promises,
    lease: Lease,
    /// Seizures that wait because something is promised, by cluster, and when they were last heard of.
    sought: BTreeMap<ClusterName, (u64, Steady)>,
    /// The member that took this one in, until the log names it.
    host: Option<Peer>,
    reports: Reports,
    own: Report,
    /// Where namespaces are, by the records of this cluster.
    records: BTreeMap<NamespaceId, (ClusterName, FailoverVersion)>,
    /// Namespaces for which this cluster stopped to answer: at which revision, and when.
    yielded: BTreeMap<NamespaceId, (u64, Steady)>,
    /// Namespaces that an operator gave this cluster without the quorum, and under which version.
    forced: BTreeMap<NamespaceId, FailoverVersion>,
    /// Who confirms writes.
    pairings: BTreeMap<NamespaceId, Pairing>,
    wishes: BTreeMap<u64, Wish>,
    pursuits: BTreeMap<NamespaceId, Pursuit>,
    /// Tickets of orders that were put into the log by this member while it leads.
    proposed: BTreeSet<u64>,
    leads_since: Option<Steady>,
    suggested: BTreeMap<NamespaceId, Steady>,
    outbox: Outbox,
}

impl Member {
    /// A member with what it had written.
    ///
    /// # Errors
    ///
    /// When that cannot be read.
    pub fn new(identity: Identity, kept: Option<&[u8]>, seed: u64, now: Steady) -> Result<Self, Malformed> {
        let mut entropy = Entropy::new(seed);
        let Identity { mut me, life, is_restored } = identity;
        let kept = kept.map(Stored::read).transpose()?.filter(|kept| kept.life == life);
        let is_new = kept.is_none();
        let Stored { id, group, log, yielded, forced, .. } = kept.unwrap_or_else(|| Stored::new(me.id, life));
        me.id = id;
        let decisions = log.decisions.clone();
        let config = Config {
            id: me.id.0,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: log.applied.0,
            max_size_per_msg: LONGEST_MESSAGE,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, log, &logger).map_err(|_| Malformed("the log of the quorum"))?;
        let mut outbox = Outbox::new(decisions.clone());
        let incarnation = entropy.next_u64() | 1;
        // What an earlier life left shows that something was lost, until a group takes the member back.
        if is_new && !is_restored {
            outbox.change();
        }
        outbox.later(Output::Decided(decisions));
        let mut member = Self {
            me,
            life,
            is_restored,
            group,
            incarnation,
            node,
            entropy,
            now,
            wall: Timestamp::ZERO,
            ticked: now,
            renewed: None,
            promises: Promises::new(now),
            lease: Lease::new(incarnation),
            sought: BTreeMap::new(),
            host: None,
            reports: Reports::default(),
            own: Report::default(),
            records: BTreeMap::new(),
            yielded: yielded.into_iter().map(|(namespace, revision)| (namespace, (revision, now))).collect(),
            forced,
            pairings: BTreeMap::new(),
            wishes: BTreeMap::new(),
            pursuits: BTreeMap::new(),
            proposed: BTreeSet::new(),
            leads_since: None,
            suggested: BTreeMap::new(),
            outbox,
        };
        member.draw_patience();
        Ok(member)
    }

    /// Itself.
    #[must_use]
    pub fn me(&self) -> &Peer {
        &self.me
    }

    /// The group; 0: it belongs to none.
    #[must_use]
    pub fn group(&self) -> u64 {
        self.group
    }

    /// Members that say nothing. Somebody should look who is there now: perhaps one whose store was restored.
    pub fn silent(&self) -> impl Iterator<Item = &Peer> {
        let leads = self.leads_since.is_some();
        let members = self.decisions().members.values().filter(move |_| leads);
        members.filter(|peer| self.reports.fresh(peer.id, self.now).is_none())
    }

    /// Everything that is decided, as far as it knows.
    #[must_use]
    pub fn decisions(&self) -> &Arc<Decisions> {
        &self.node.store().decisions
    }

    /// The member that leads, if it knows one.
    #[must_use]
    pub fn leader(&self) -> Option<&Peer> {
        self.decisions().members.get(&MemberId(self.node.raft.leader_id))
    }

    /// Whether a member has a vote.
    #[must_use]
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.voters().contains(&member.0)
    }

    /// What a member said last, and how long ago.
    #[must_use]
    pub fn heard(&self, member: MemberId) -> Option<(&Report, Duration)> {
        self.reports.of(member, self.now)
    }

    /// For which namespaces its cluster may answer. This has to be passed on after every other call, before any output is
    /// carried out.
    #[must_use]
    pub fn tenure(&self) -> Tenure {
        Tenure {
            decisions: self.outbox.decided.clone(),
            // The first thing that a new member follows is a snapshot from after it has joined.
            is_lost: self.is_restored && self.outbox.decided.index == 0,
            incarnation: self.incarnation,
            lease: self.lease.until(self.voters()).filter(|_| self.group != 0),
            yielded: self.yielded.iter().map(|(namespace, (revision, _))| (*namespace, *revision)).collect(),
            forced: self.forced.clone(),
            paired: self.paired(),
        }
    }

    /// What should be elsewhere, as this member sees it.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        self.moment().findings()
    }

    /// Found a group. Answers whether it did: a member of a group founds no other one.
    pub fn found(&mut self) -> bool {
        if self.group != 0 {
            return false;
        }
        self.group = self.entropy.next_u64() | 1;
        let log = self.node.mut_store();
        // Others get these decisions from a snapshot, because they have no entry that leads there.
        log.base = (1, 1);
        log.applied = log.base;
        log.hard.term = 1;
        log.hard.commit = 1;
        log.members = entry::members(&[self.me.id.0], &[]);
        let mut decisions = Decisions { index: 1, ..Decisions::default() };
        decisions.members.insert(self.me.id, self.me.clone());
        log.decisions = Arc::new(decisions);
        let kept = self.stored();
        let identity = Identity { me: self.me.clone(), life: self.life, is_restored: false };
        let (seed, now) = (self.entropy.next_u64(), self.now);
        let mut founded = Self::new(identity, Some(&kept), seed, now).expect("it was written just now");
        founded.wall = self.wall;
        founded.records = std::mem::take(&mut self.records);
        founded.own = std::mem::take(&mut self.own);
        founded.outbox.change();
        // Nobody else could be elected.
        _ = founded.node.campaign();
        founded.advance();
        *self = founded;
        true
    }

    /// Time has passed. Called every [`TICK`].
    pub fn handle_time(&mut self, now: Steady, wall: Timestamp) {
        (self.now, self.wall) = (now, wall);
        if self.group == 0 {
            return;
        }
        // After a long sleep, a few ticks tell as much as all of them.
        for _ in 0..MOST_TICKS {
            if now.since(self.ticked) < TICK {
                break;
            }
            self.ticked = self.ticked + TICK;
            self.node.tick();
        }
        if TICK <= now.since(self.ticked) {
            self.ticked = now;
        }
        self.advance();
        if self.renewed.is_none_or(|renewed| RENEWAL <= now.since(renewed)) {
            self.renewed = Some(now);
            self.renew();
        }
        self.accept();
        self.pair();
        self.resend();
        if self.node.raft.state == StateRole::Leader {
            self.lead();
        }
    }

    /// How this cluster is, and how it stands with the namespaces that it knows.
    pub fn handle_state(&mut self, trouble: Option<Trouble>, standings: BTreeMap<NamespaceId, Standing>) {
        (self.own.trouble, self.own.standings) = (trouble, standings);
        self.look_at_pairings();
    }

    /// Where a namespace is, by the record of this cluster; `None`: it is gone.
    pub fn handle_record(&mut self, namespace: NamespaceId, record: Option<(ClusterName, FailoverVersion)>) {
        match record {
            Some(record) => _ = self.records.insert(namespace, record),
            None => _ = self.records.remove(&namespace),
        }
        self.accept();
    }

    /// An operator has made this cluster the active one of a namespace under a version, without the quorum.
    pub fn handle_force(&mut self, namespace: NamespaceId, version: FailoverVersion) {
        self.forced.insert(namespace, version);
        self.yielded.remove(&namespace);
        self.outbox.change();
    }

    /// The backup belonged to a group that has removed this cluster since. Nobody will take it back.
    pub fn handle_dismissal(&mut self) {
        self.is_restored = false;
        self.outbox.change();
    }

    /// What was to be written is durable.
    pub fn handle_written(&mut self) {
        self.outbox.written();
    }

    /// Somebody wants this to be decided. Answers its ticket, under which [`Output::Answer`] comes.
    ///
    /// `is_yielded`: this cluster answers no more for the namespace that is to be moved.
    pub fn wish(&mut self, who: String, why: String, what: What, is_yielded: bool) -> u64 {
        let ticket = self.entropy.next_u64() | 1;
        if is_yielded && let What::Move(Move { namespace, revision, .. }) = &what {
            self.give_up(*namespace, *revision);
        }
        let order = Order { at: self.wall, who, why, ticket, what };
        self.want(order, is_yielded, true);
        ticket
    }

    /// Answer no more for a namespace, until there is a newer decision about it.
    fn give_up(&mut self, namespace: NamespaceId, revision: u64) {
        self.yielded.insert(namespace, (revision, self.now));
        self.outbox.change();
    }

    fn want(&mut self, order: Order, is_yielded: bool, is_asked: bool) {
        let until = self.now + LONGEST_WISH;
        self.wishes.insert(order.ticket, Wish { order, is_yielded, until, sent: None, is_asked });
        self.resend();
    }

    /// A packet of another member.
    ///
    /// # Errors
    ///
    /// When it makes no sense. It was ignored.
    pub fn handle_packet(&mut self, now: Steady, packet: &wire::Packet) -> Result<(), Malformed> {
        // A promise counts from now. Counted from the last tick, it could end before the lease that it is a part of.
        self.now = self.now.max(now);
        if packet.to != self.me.id.0 || packet.group == 0 || packet.from == self.me.id.0 {
            return Ok(());
        }
        if self.group == 0 && matches!(packet.body, Some(Body::Message(_))) {
            // Whoever was in no group belongs to the first one that takes it in.
            self.group = packet.group;
            self.outbox.change();
        }
        if packet.group != self.group {
            return Ok(());
        }
        let from = MemberId(packet.from);
        if let Some(sender) = packet.sender.as_ref().filter(|_| !self.decisions().members.contains_key(&from)) {
            self.host = Some(Peer::try_from(sender)?).filter(|sender| sender.id == from);
        }
        match packet.body.as_ref().ok_or(Malformed("packet.body"))? {
            Body::Message(message) => {
                let message = entry::message_in(message, packet.from, packet.to)?;
                if self.may_take(&message) {
                    // Who does not belong to the group, or says what is over, is told so by an error.
                    _ = self.node.step(message);
                    self.advance();
                }
            }
            Body::Renewal(renewal) => self.answer(from, renewal),
            Body::Grant(grant) => self.lease.grant(from, grant.number, self.now),
            Body::Report(report) => self.reports.hear(from, self.now, report.try_into()?),
            Body::Yield(asked) => {
                let namespace = namespace_of(&asked.namespace_id)?;
                let governed = self.decisions().namespaces.get(&namespace);
                let ours = governed.filter(|one| one.revision == asked.revision && one.holder == self.me.name);
                let Some(tenancy) = ours.map(|governed| governed.tenancy) else { return Ok(()) };
                self.give_up(namespace, asked.revision);
                match tenancy {
                    // Another life of the process would not answer before the quorum has heard of it.
                    Tenancy::Held(_) => self.tell(from, Body::Yielded(asked.clone())),
                    Tenancy::Free | Tenancy::Vacant => self.send(from, Body::Yielded(asked.clone())),
                }
            }
            Body::Yielded(yielded) => {
                if let Some(pursuit) = self.pursuits.get_mut(&namespace_of(&yielded.namespace_id)?) {
                    (pursuit.yielded, pursuit.tried) = (Some(yielded.revision), None);
                    self.pursue();
                }
            }
            Body::Wish(wish) => {
                let order = Order::try_from(wish.order.as_ref().ok_or(Malformed("wish.order"))?)?;
                self.consider(from, order, wish.is_yielded);
            }
            Body::Refusal(refusal) => self.settle(refusal.ticket, Err(refusal.text.clone())),
            Body::Suggestion(suggestion) => {
                let (to, why) = (suggestion.to.as_str().into(), suggestion.why.clone());
                let namespace = namespace_of(&suggestion.namespace_id)?;
                self.outbox.now(Output::HandOver { namespace, to, why });
            }
        }
        Ok(())
    }

    /// Everything that outlives the process.
    fn stored(&self) -> Vec<u8> {
        let yielded = self.yielded.iter().map(|(namespace, (revision, _))| (*namespace, *revision));
        stored::write(self.me.id, self.life, self.group, self.node.store(), yielded, &self.forced)
    }

    /// The next thing to be done.
    pub fn poll(&mut self) -> Option<Output> {
        let output = match self.outbox.take()? {
            outbox::Next::Write => return Some(Output::Write(self.stored().into())),
            outbox::Next::Output(output) => output,
        };
        if let Output::Decided(decisions) = &output {
            // Who follows these decisions knows what became of the namespaces that were given up before.
            let revision =
                |id: &NamespaceId| decisions.namespaces.get(id).map_or(u64::MAX, |governed| governed.revision);
            self.yielded.retain(|id, (yielded, _)| revision(id) <= *yielded);
            // And what was forced is decided, or overtaken.
            let version = |id: &NamespaceId| decisions.namespaces.get(id).map(|governed| governed.version);
            self.forced.retain(|id, forced| version(id) < Some(*forced));
        }
        Some(output)
    }
}

/// Consensus.
impl Member {
    fn voters(&self) -> &[u64] {
        &self.node.store().members.voters
    }

    /// How long this member waits for a leader. `raft` would draw that from the system.
    fn draw_patience(&mut self) {
        let raft = &mut self.node.raft;
        let mut drawn = Entropy::new(self.me.id.0 ^ raft.term.wrapping_mul(PRIME) ^ raft.state as u64);
        let more = drawn.next_u64() % ELECTION_TICKS as u64;
        raft.set_randomized_election_timeout(ELECTION_TICKS + usize::try_from(more).unwrap_or(0));
    }

    /// Whether a message may be taken: nothing in it breaks a promise. `raft` sends it again.
    fn may_take(&mut self, message: &raft::eraftpb::Message) -> bool {
        let last = self.node.store().last();
        let mut seized: Vec<(ClusterName, u64)> = Vec::new();
        let mut has_voters = false;
        for entry in message.get_entries() {
            let is_known = entry.index <= last && self.node.store().term_of(entry.index) == Some(entry.term);
            let Some(order) = entry::order(entry).filter(|_| !is_known) else { continue };
            has_voters |= matches!(order.what, What::Enfranchise(_) | What::Leave(_));
            seized.extend(order.seized_from().map(|cluster| (cluster.clone(), entry.index)));
        }
        if !message.get_snapshot().is_empty() {
            let told = entry::decisions(message.get_snapshot());
            let known = &self.decisions().deposed;
            seized.extend(told.deposed.into_iter().filter(|(cluster, index)| known.get(cluster) < Some(index)));
        }
        let is_bound = |(cluster, index): &(ClusterName, u64)| self.promises.bind(cluster, *index, self.now);
        let bound: Vec<_> = seized.into_iter().filter(is_bound).collect();
        if bound.is_empty() {
            if has_voters {
                self.promises.renew(self.now);
            }
            return true;
        }
        // It gets no further promise, so this does not last.
        self.sought.extend(bound.into_iter().map(|(cluster, index)| (cluster, (index, self.now))));
        false
    }

    /// Take what `raft` has decided and wants to say.
    fn advance(&mut self) {
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            let log = self.node.mut_store();
            if !ready.snapshot().is_empty() {
                log.restore(ready.snapshot());
                self.outbox.later(Output::Decided(log.decisions.clone()));
            }
            log.append(ready.entries());
            if let Some(hard) = ready.hs() {
                log.hard = hard.clone();
            }
            if !ready.snapshot().is_empty() || !ready.entries().is_empty() || ready.hs().is_some() {
                self.outbox.change();
            }
            let mut messages = ready.take_messages();
            messages.extend(ready.take_persisted_messages());
            let mut committed = ready.take_committed_entries();
            let mut rest = self.node.advance_append(ready);
            if let Some(commit) = rest.commit_index() {
                self.node.mut_store().hard.commit = commit;
                self.outbox.change();
            }
            messages.extend(rest.take_messages());
            committed.extend(rest.take_committed_entries());
            self.apply(&committed);
            self.node.advance_apply();
            for message in messages {
                let is_snapshot = !message.get_snapshot().is_empty();
                self.send(MemberId(message.to), Body::Message(entry::message_out(&message)));
                if is_snapshot {
                    // If it got lost, the answer to the next message says so.
                    self.node.report_snapshot(message.to, raft::SnapshotStatus::Finish);
                }
            }
        }
        self.draw_patience();
        let leads = self.node.raft.state == StateRole::Leader;
        if leads != self.leads_since.is_some() {
            self.leads_since = leads.then_some(self.now);
            self.pursuits.clear();
            self.proposed.clear();
            self.suggested.clear();
        }
    }

    fn apply(&mut self, entries: &[Entry]) {
        let mut answers = Vec::new();
        for one in entries {
            let order = entry::order(one);
            if let Some(change) = order.as_ref().and_then(entry::change) {
                let members = self.node.apply_conf_change(&change).expect("a change of one member is simple");
                let log = self.node.mut_store();
                (log.members, log.membership) = (members, one.index);
                self.step_down_if_removed();
            }
            let log = self.node.mut_store();
            log.applied = (one.index, one.term);
            if let Some(order) = order {
                let verdict = Arc::make_mut(&mut log.decisions).apply(one.index, &order);
                answers.push((order.ticket, verdict));
            }
        }
        if !answers.is_empty() {
            let log = self.node.mut_store();
            log.compact();
            self.reports.expect(&log.decisions.members, self.now);
            self.outbox.later(Output::Decided(log.decisions.clone()));
            answers.into_iter().for_each(|(ticket, verdict)| self.settle(ticket, verdict));
        }
    }

    /// `raft` lets a leader that was removed go on: it drops every proposal, and its heartbeats prevent an election.
    fn step_down_if_removed(&mut self) {
        if self.node.raft.state == StateRole::Leader && !self.is_voter(self.me.id) {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn settle(&mut self, ticket: u64, verdict: Result<(), String>) {
        if self.wishes.remove(&ticket).is_some_and(|wish| wish.is_asked) {
            self.outbox.later(Output::Answer(ticket, verdict));
        }
    }

    /// Send something that follows from the state, once that is durable.
    fn send(&mut self, to: MemberId, body: Body) {
        if let Some(output) = self.packet(to, body) {
            self.outbox.later(output);
        }
    }

    /// Send something that is only true for a moment.
    fn tell(&mut self, to: MemberId, body: Body) {
        if let Some(output) = self.packet(to, body) {
            self.outbox.now(output);
        }
    }

    fn packet(&self, to: MemberId, body: Body) -> Option<Output> {
        let host = self.host.as_ref().filter(|host| host.id == to);
        let peer = self.decisions().members.get(&to).or(host)?.clone();
        let sender = matches!(body, Body::Message(_)).then(|| (&self.me).into());
        let packet = wire::Packet { group: self.group, from: self.me.id.0, to: to.0, sender, body: Some(body) };
        Some(Output::Send(peer, Box::new(packet)))
    }
}

/// How long somebody waits for a decision. Whoever called waits a little longer.
const LONGEST_WISH: Duration = Duration::from_secs(8);

/// Ticks that one call makes up for.
const MOST_TICKS: usize = 3;

/// Bytes of entries in one message.
const LONGEST_MESSAGE: u64 = 1 << 20;

const PRIME: u64 = 0x9e37_79b9_7f4a_7c15;
