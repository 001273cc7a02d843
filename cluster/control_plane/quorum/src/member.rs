//! One member of the quorum.
//!
//! The `handle_*` methods take inputs, and [`Member::poll`] returns outputs. As in a shard, every externally visible
//! output waits until the state that it depends on is durable. Lease grants and transient requests do not wait: a
//! starting member assumes that it may have issued grants.

mod accepting;
mod delegating;
mod evidence;
mod failing_over;
mod founding;
mod leading;
mod leasing;
pub(crate) mod outbox;
mod sending;
mod sync_replica;
mod upgrading;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use prost::Message as _;
use proto::meridian::quorum::{v1 as wire, v1::packet::Body};
use raft::{Config, RawNode, StateRole, eraftpb::Entry};
use replicator_types::{
    entropy::Entropy,
    ids::NamespaceId,
    placement::Placement,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use self::outbox::Outbox;
pub use self::{delegating::Confirmation, evidence::Unlogged};
use crate::{
    blame::Contact,
    command::{Action, Command, Failover},
    decisions::Decisions,
    delegation::Delegations,
    entry,
    evaluation::Finding,
    governed::Ownership,
    in_sync::Enforced,
    leadership::Leadership,
    lease_state::{LeaseState, StepDown},
    leases::{Lease, LeaseGrants},
    links::Links,
    log::Log,
    member::outbox::Output,
    observed::Observed,
    peer::{Group, MemberId, Peer},
    proposals::{Origin, Proposals},
    records::Records,
    replica_watch::ReplicaWatch,
    reports::{ClusterFault, NamespaceStatus, Report, Reports},
    step_downs::StepDowns,
    stored,
    stored::Stored,
    timing::{CLAIM, DRIFT, ELECTION_TICKS, HEARTBEAT_TICKS, LEASE, MonotonicTime, RENEWAL_INTERVAL, TICK},
    wire::{Malformed, ids_of, namespace_of},
};

/// The identity of a member.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Identity {
    /// The member itself. The id is used only if none is stored.
    pub me: Peer,
    /// The store incarnation. State written in another incarnation is discarded, because a member restored from a
    /// backup may have forgotten a vote.
    pub store_incarnation: u64,
    /// The store was restored from a backup, and the quorum may govern namespaces for which this cluster believes that
    /// it is active.
    pub is_restored: bool,
    /// The cluster has several hosts, which take turns to run the member. The driver must complete the first
    /// [`Output::Write`] before anything else, because it fences the previous host.
    pub is_multi_host: bool,
}

/// A member.
pub struct Member {
    me: Peer,
    store_incarnation: u64,
    is_restored: bool,
    /// See [`Self::has_lost_entries`].
    has_lost_entries: bool,
    /// Whether it has had all the decisions of a majority at some time since it started.
    has_caught_up: bool,
    group: Group,
    /// The decisions in the backup from which the store was restored, until the member belongs to a group again.
    backup: Option<Arc<Decisions>>,
    /// The process incarnation.
    process: u64,
    /// The incarnation under which the cluster holds its namespaces: that of the process, or in a multi-host cluster the
    /// member's id, so that another host continues without a log entry.
    incarnation: u64,
    /// The hosts' copies of the lease state; `None` in a single-host cluster.
    delegations: Option<Delegations>,
    /// Whether the report describes the cluster. A host that takes the member over must not report that the cluster
    /// knows no namespace.
    may_report: bool,
    node: RawNode<Log>,
    entropy: Entropy,
    now: MonotonicTime,
    wall: Timestamp,
    started: MonotonicTime,
    ticked: MonotonicTime,
    renewed: Option<MonotonicTime>,
    grants: LeaseGrants,
    lease: Lease,
    /// Since when a majority has granted the lease without a break.
    contact: Option<Contact>,
    /// Forced takeovers that a lease grant blocks, by cluster: their log index, and when they were last received.
    blocked_takeovers: BTreeMap<ClusterName, (u64, MonotonicTime)>,
    /// The member that added this one, until the log contains that member.
    inviter: Option<Peer>,
    reports: Reports,
    /// The members whose last report had outdated rules. No packet of theirs counts, and they are sent none.
    outdated: BTreeSet<MemberId>,
    links: Links,
    observed: Observed,
    own_report: Report,
    records: Records,
    step_downs: StepDowns,
    replicas: ReplicaWatch,
    proposals: Proposals,
    leadership: Leadership,
    outbox: Outbox,
}

impl Member {
    /// Creates a member from its stored state.
    ///
    /// # Errors
    ///
    /// If the stored state cannot be parsed.
    pub fn new(identity: Identity, persisted: Option<&[u8]>, seed: u64, now: MonotonicTime) -> Result<Self, Malformed> {
        let mut entropy = Entropy::new(seed);
        let Identity { mut me, store_incarnation, is_restored, is_multi_host } = identity;
        let mut persisted = persisted.map(Stored::read).transpose()?;
        let backup = persisted.take_if(|persisted| persisted.store_incarnation != store_incarnation);
        let is_new = persisted.is_none();
        let Stored { id, group, log, stepped_down, forced, settled_index, .. } =
            persisted.unwrap_or_else(|| Stored::new(me.id, store_incarnation));
        me.id = id;
        let decisions = log.decisions.clone();
        let node = raft_node(me.id, log)?;
        let mut outbox = Outbox::new(decisions.clone());
        let process = entropy.next_u64() | 1;
        let begins_with_write = match (is_new, is_restored) {
            // A new member stores its id.
            (true, false) => true,
            // State from an earlier store incarnation is the evidence of data loss. It is kept until a group readmits the member.
            (true, true) => false,
            // The write fences the previous host.
            (false, _) => is_multi_host,
        };
        if begins_with_write {
            outbox.mark_changed();
        }
        outbox.push_after_write(Output::Decided(decisions));
        // The previous host may run the member until its claim expires.
        let alone_at = if is_multi_host { now + CLAIM + DRIFT } else { now };
        let mut member = Self {
            incarnation: if is_multi_host { me.id.0 } else { process },
            me,
            store_incarnation,
            is_restored,
            has_lost_entries: false,
            group,
            backup: backup.filter(|it| it.group.id != 0).map(|it| it.log.decisions),
            process,
            delegations: is_multi_host.then(|| Delegations::new(settled_index, alone_at + LEASE)),
            may_report: !is_multi_host,
            node,
            entropy,
            now,
            wall: Timestamp::ZERO,
            started: now,
            ticked: now,
            renewed: None,
            has_caught_up: false,
            grants: LeaseGrants::new(alone_at),
            lease: Lease::new(process),
            contact: None,
            blocked_takeovers: BTreeMap::new(),
            inviter: None,
            reports: Reports::default(),
            outdated: BTreeSet::new(),
            links: Links::default(),
            observed: Observed::default(),
            own_report: Report::default(),
            records: Records::new(forced),
            step_downs: StepDowns::new(stepped_down, now),
            replicas: ReplicaWatch::default(),
            proposals: Proposals::default(),
            leadership: Leadership::default(),
            outbox,
        };
        member.set_election_timeout();
        Ok(member)
    }

    /// This member.
    #[must_use]
    pub fn me(&self) -> &Peer {
        &self.me
    }

    /// The group to which the member belongs.
    #[must_use]
    pub fn group(&self) -> Group {
        self.group
    }

    /// Whether the leader has had an acknowledgement of entries that this member lacks. Its store has gone back in time,
    /// so it may have forgotten a vote too, and must stop.
    #[must_use]
    pub fn has_lost_entries(&self) -> bool {
        self.has_lost_entries
    }

    /// Other members without a recent report. The driver should check who is at their addresses, which may be a member whose
    /// store was restored.
    pub fn silent(&self) -> impl Iterator<Item = &Peer> {
        let members = self.decisions().members.values().filter(|peer| peer.name != self.me.name);
        members.filter(|peer| self.reports.fresh(peer.id, self.now).is_none())
    }

    /// The decisions that this member has applied.
    #[must_use]
    pub fn decisions(&self) -> &Arc<Decisions> {
        &self.node.store().decisions
    }

    /// The leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<&Peer> {
        // A voter forgets a silent leader when it campaigns. A learner never campaigns.
        let raft = &self.node.raft;
        let is_silent = !raft.promotable() && 2 * raft.election_timeout() <= raft.election_elapsed;
        self.decisions().members.get(&MemberId(raft.leader_id)).filter(|_| !is_silent)
    }

    /// Whether a member is a voter.
    #[must_use]
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.voters().contains(&member.0)
    }

    /// A member's latest report, and its age.
    #[must_use]
    pub fn last_report(&self, member: MemberId) -> Option<(&Report, Duration)> {
        self.reports.latest(member, self.now)
    }

    /// Which namespaces this member's cluster may serve. Must be published after every other call, before any output is
    /// processed.
    #[must_use]
    pub fn lease_state(&self) -> LeaseState {
        LeaseState {
            decisions: self.outbox.decided.clone(),
            // The first thing that a new member applies is a snapshot taken after it joined.
            is_awaiting_readmission: self.is_restored && self.outbox.decided.index == 0,
            may_have_missed_resume: !self.has_caught_up,
            incarnation: self.incarnation,
            lease: self.lease.until(self.voters()).filter(|_| self.group.id != 0),
            copy_expires_at: None,
            stepped_down: self.step_downs.all().collect(),
            forced: self.records.forced().clone(),
            moved: self.reported_failovers(),
            sync_replicated: self.sync_replicated(),
        }
    }

    /// The namespaces that should fail over, in this member's view.
    #[must_use]
    pub fn findings(&self) -> Vec<Finding> {
        self.evaluator().findings()
    }

    /// Advances time. Called every [`TICK`].
    pub fn handle_time(&mut self, now: MonotonicTime, wall: Timestamp) {
        (self.now, self.wall) = (now, wall);
        if self.group.id == 0 {
            return;
        }
        // After a long pause, a few ticks have the same effect as all of them.
        for _ in 0..MAX_CATCH_UP_TICKS {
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
        if self.renewed.is_none_or(|renewed| RENEWAL_INTERVAL <= now.since(renewed)) {
            self.renewed = Some(now);
            self.renew();
        }
        let log = self.node.store();
        self.observed.update(&log.decisions, |name| self.reports.is_lease_expired(name, &log.members.voters, now), now);
        self.has_caught_up = self.has_caught_up || self.is_level_with_majority();
        self.contact = Contact::at(now, self.contact, self.lease.answered(self.voters()));
        self.request_upgrade();
        self.accept();
        self.note_unlogged_failovers();
        self.report_failovers_to_lost_clusters();
        self.reconcile_sync_replicas();
        self.resend();
        if self.node.raft.state == StateRole::Leader && !self.awaits_upgrade() {
            self.lead();
        }
    }

    /// Updates this cluster's health, and its status for each namespace that it knows.
    pub fn handle_state(&mut self, fault: Option<ClusterFault>, statuses: BTreeMap<NamespaceId, NamespaceStatus>) {
        (self.own_report.fault, self.own_report.statuses) = (fault, statuses);
        self.may_report = true;
        self.count_shard_check();
    }

    /// Updates a namespace's placement from this cluster's record; `None` if the namespace is gone.
    pub fn handle_record(&mut self, namespace: NamespaceId, record: Option<Placement>) {
        self.records.set(namespace, record);
        self.accept();
    }

    /// Records that an operator has made this cluster active for a namespace at a version, bypassing the quorum.
    pub fn handle_force(&mut self, namespace: NamespaceId, version: FailoverVersion) {
        self.records.on_forced(namespace, version);
        self.step_downs.remove(namespace);
        self.outbox.mark_changed();
    }

    /// Notes, for the journal, who is about to make this cluster active for a namespace, bypassing the quorum.
    pub fn set_force_requester(&mut self, namespace: NamespaceId, name: Option<String>) {
        self.records.set_requester(namespace, name);
    }

    /// Records that the backup's group has since removed this cluster, which will therefore not be readmitted.
    pub fn handle_removal(&mut self) {
        (self.is_restored, self.backup) = (false, None);
        for namespace in Vec::from_iter(self.records.placements().keys().copied()) {
            self.enforce(namespace, Enforced::default());
        }
        self.outbox.mark_changed();
    }

    /// Reports that the pending write is durable.
    pub fn handle_written(&mut self) {
        self.step_downs.on_written();
        self.outbox.written();
    }

    /// Submits a proposal. Returns the ticket that identifies its [`Output::ProposalResult`].
    ///
    /// `has_stepped_down`: this cluster steps down for the namespace that is to fail over.
    pub fn submit(&mut self, requester: String, reason: String, mut action: Action, has_stepped_down: bool) -> u64 {
        if let Action::Accept(accept) = &mut action {
            accept.member = Some(self.me.id);
        }
        let ticket = self.entropy.next_u64() | 1;
        if has_stepped_down && let Action::Failover(Failover { namespace, ids, revision, .. }) = &action {
            self.step_down_for(*namespace, &StepDown { revision: *revision, ids: ids.clone() });
        }
        let command = Command { at: self.wall, requester, reason, ticket, action };
        self.enqueue_proposal(command, if has_stepped_down { Origin::Handover } else { Origin::Caller });
        ticket
    }

    /// Stops serving some workflow IDs until there is a newer decision about this cluster's share.
    fn step_down_for(&mut self, namespace: NamespaceId, step_down: &StepDown) {
        self.step_downs.add(namespace, step_down, self.now);
        self.outbox.mark_changed();
    }

    fn enqueue_proposal(&mut self, command: Command, origin: Origin) {
        self.proposals.add(command, origin, self.now);
        self.resend();
    }

    /// Handles a packet from another member.
    ///
    /// # Errors
    ///
    /// If the packet is malformed. It is then ignored.
    pub fn handle_packet(&mut self, now: MonotonicTime, packet: &wire::Packet) -> Result<(), Malformed> {
        // A grant counts from now. Counted from the last tick, it could expire before the lease that it is part of.
        self.now = self.now.max(now);
        if packet.group == 0 || packet.from == self.me.id.0 || self.is_from_outdated_member(packet) {
            return Ok(());
        }
        if packet.to != self.me.id.0 {
            self.relay(packet);
            return Ok(());
        }
        let group = Group { generation: packet.generation, id: packet.group };
        if matches!(packet.body, Some(Body::Message(_))) {
            self.handle_invitation(group);
        }
        if group.id != self.group.id {
            return Ok(());
        }
        let from = MemberId(packet.from);
        if !packet.is_relayed {
            self.links.record(from, self.now);
        }
        if let Some(sender) = packet.sender.as_ref().filter(|_| !self.decisions().members.contains_key(&from)) {
            self.inviter = Some(Peer::try_from(sender)?).filter(|sender| sender.id == from);
        }
        match packet.body.as_ref().ok_or(Malformed("packet.body"))? {
            Body::Message(message) => {
                let message = entry::message_in(message, packet.from, packet.to)?;
                if self.may_step(&message) {
                    // Errors only indicate a sender outside the group or a stale message.
                    _ = self.node.step(message);
                    self.advance();
                }
            }
            Body::Renewal(renewal) => self.handle_renewal(from, renewal),
            Body::Grant(grant) => self.lease.handle_grant(from, grant.number, self.now),
            Body::Report(report) => self.reports.record(from, self.now, report.try_into()?),
            Body::Yield(asked) => self.handle_step_down_request(from, asked)?,
            Body::Yielded(stepped_down) => {
                let (namespace, step_down) = StepDown::from_wire(stepped_down)?;
                if self.leadership.on_step_down(namespace, &step_down) {
                    self.advance_failovers();
                }
            }
            Body::Wish(proposal) => {
                let command = Command::try_from(proposal.order.as_ref().ok_or(Malformed("wish.order"))?)?;
                self.handle_proposal(from, command, proposal.is_yielded);
            }
            Body::Refusal(refusal) => self.complete_proposal(refusal.ticket, Err(refusal.text.clone())),
            Body::Suggestion(suggestion) => {
                let (to, reason) = (suggestion.to.as_str().into(), suggestion.why.clone());
                let (namespace, ids) = (namespace_of(&suggestion.namespace_id)?, ids_of(&suggestion.ids)?);
                self.outbox.push_now(Output::HandOver { namespace, ids, to, reason });
            }
        }
        Ok(())
    }

    fn handle_step_down_request(&mut self, leader: MemberId, asked: &wire::Yield) -> Result<(), Malformed> {
        let (namespace, step_down) = StepDown::from_wire(asked)?;
        let share = self.decisions().namespaces.get(&namespace).and_then(|it| it.shares.get(&self.me.name));
        let Some(ownership) = share.filter(|it| it.revision == asked.revision).map(|it| it.ownership) else {
            return Ok(());
        };
        self.step_down_for(namespace, &step_down);
        match ownership {
            // The leader asks again.
            _ if !self.is_step_down_settled(namespace, &step_down) => {}
            // No need to wait for the write: another process incarnation would not serve the namespace before the quorum knows of it.
            Ownership::Held(_) => self.send_now(leader, Body::Yielded(asked.clone())),
            Ownership::Unleased | Ownership::Vacant => self.send(leader, Body::Yielded(asked.clone())),
        }
        Ok(())
    }

    /// Encodes the persistent state.
    fn stored(&self) -> Vec<u8> {
        let (id, log) = (self.me.id, self.node.store());
        let mut stored =
            stored::write(id, self.store_incarnation, self.group, log, self.step_downs.all(), self.records.forced());
        if self.delegations.is_some() {
            // No two hosts write the same bytes, so each recognizes its own write.
            (stored.writer, stored.settled_index) = (self.process, self.settled_index());
        }
        stored.encode_to_vec()
    }

    /// The next output.
    pub fn poll(&mut self) -> Option<Output> {
        self.settle();
        let output = match self.outbox.take()? {
            outbox::Next::Write => {
                self.step_downs.on_write_begun();
                return Some(Output::Write(self.stored().into()));
            }
            outbox::Next::Output(output) => output,
        };
        if let Output::Decided(decisions) = &output {
            self.step_downs.on_decided(decisions, &self.me.name);
            self.records.on_decided(decisions);
        }
        Some(output)
    }
}

/// Consensus.
impl Member {
    fn voters(&self) -> &[u64] {
        &self.node.store().members.voters
    }

    /// Sets the randomized election timeout deterministically. `raft` would use system randomness.
    fn set_election_timeout(&mut self) {
        let raft = &mut self.node.raft;
        let mut entropy_of_term = Entropy::new(self.me.id.0 ^ raft.term.wrapping_mul(PRIME) ^ raft.state as u64);
        let more = entropy_of_term.next_u64() % ELECTION_TICKS as u64;
        raft.set_randomized_election_timeout(ELECTION_TICKS + usize::try_from(more).unwrap_or(0));
    }

    /// Whether a message may be passed to `raft`: nothing in it violates a lease grant. `raft` retransmits a dropped
    /// message.
    fn may_step(&mut self, message: &raft::eraftpb::Message) -> bool {
        let last = self.node.store().last();
        // A heartbeat commits only what its receiver has acknowledged. `raft` would panic.
        if message.get_msg_type() == raft::eraftpb::MessageType::MsgHeartbeat && last < message.commit {
            self.has_lost_entries = true;
            return false;
        }
        let mut takeovers: Vec<(ClusterName, u64)> = Vec::new();
        let mut has_voters = false;
        for entry in message.get_entries() {
            let is_known = entry.index <= last && self.node.store().term_of(entry.index) == Some(entry.term);
            let Some(command) = entry::command(entry).filter(|_| !is_known) else { continue };
            has_voters |= matches!(command.action, Action::Promote(_) | Action::Leave(_));
            takeovers.extend(command.taken_over_from().map(|cluster| (cluster.clone(), entry.index)));
        }
        if !message.get_snapshot().is_empty() {
            let received = entry::decisions(message.get_snapshot());
            let known = &self.decisions().last_takeover;
            takeovers
                .extend(received.last_takeover.into_iter().filter(|(cluster, index)| known.get(cluster) < Some(index)));
        }
        let is_blocked = |(cluster, index): &(ClusterName, u64)| self.grants.blocks_takeover(cluster, *index, self.now);
        let blocked: Vec<_> = takeovers.into_iter().filter(is_blocked).collect();
        if blocked.is_empty() {
            if has_voters {
                self.grants.handle_voter_change(self.now);
            }
            return true;
        }
        // The cluster gets no further grant, so the block is temporary.
        self.blocked_takeovers.extend(blocked.into_iter().map(|(cluster, index)| (cluster, (index, self.now))));
        false
    }

    /// Processes the ready state of `raft`: committed entries and outgoing messages.
    fn advance(&mut self) {
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            let log = self.node.mut_store();
            if !ready.snapshot().is_empty() {
                log.restore(ready.snapshot());
                self.reports.set_members(&log.decisions.members, self.now);
                self.outbox.push_after_write(Output::Decided(log.decisions.clone()));
            }
            log.append(ready.entries());
            if let Some(hard) = ready.hs() {
                log.hard = hard.clone();
            }
            if !ready.snapshot().is_empty() || !ready.entries().is_empty() || ready.hs().is_some() {
                self.outbox.mark_changed();
            }
            let mut messages = ready.take_messages();
            messages.extend(ready.take_persisted_messages());
            let mut committed = ready.take_committed_entries();
            let mut light_ready = self.node.advance_append(ready);
            if let Some(commit) = light_ready.commit_index() {
                self.node.mut_store().hard.commit = commit;
                self.outbox.mark_changed();
            }
            messages.extend(light_ready.take_messages());
            committed.extend(light_ready.take_committed_entries());
            self.apply(&committed);
            self.node.advance_apply();
            for message in messages {
                let is_snapshot = !message.get_snapshot().is_empty();
                self.send(MemberId(message.to), Body::Message(entry::message_out(&message)));
                if is_snapshot {
                    // If the snapshot is lost, the response to the next message reveals that.
                    self.node.report_snapshot(message.to, raft::SnapshotStatus::Finish);
                }
            }
        }
        self.set_election_timeout();
        self.leadership.on_role(self.node.raft.state == StateRole::Leader, self.now);
    }

    fn apply(&mut self, entries: &[Entry]) {
        let (mut results, mut place) = (Vec::new(), None);
        for one in entries {
            let command = entry::command(one);
            if let Some(change) = command.as_ref().and_then(entry::change) {
                let members =
                    self.node.apply_conf_change(&change).expect("a single-member configuration change is valid");
                let log = self.node.mut_store();
                (log.members, log.membership) = (members, one.index);
                self.step_down_if_removed();
            }
            let log = self.node.mut_store();
            log.applied = (one.index, one.term);
            if let Some(command) = command {
                place.get_or_insert_with(|| self.outbox.place_for_decisions());
                let verdict = Arc::make_mut(&mut log.decisions).apply(one.index, &command);
                results.push((command.ticket, verdict));
            }
        }
        if let Some(place) = place {
            let log = self.node.mut_store();
            log.compact();
            self.reports.set_members(&log.decisions.members, self.now);
            self.outbox.insert_decisions(place, log.decisions.clone());
            results.into_iter().for_each(|(ticket, verdict)| self.complete_proposal(ticket, verdict));
        }
    }

    /// `raft` lets a removed leader continue: it drops every proposal, and its heartbeats prevent an election.
    fn step_down_if_removed(&mut self) {
        if self.node.raft.state == StateRole::Leader && !self.is_voter(self.me.id) {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    fn complete_proposal(&mut self, ticket: u64, verdict: Result<(), String>) {
        let Some(proposal) = self.proposals.remove(ticket) else { return };
        if verdict.is_ok() {
            self.on_own_entry(&proposal.command.action);
        }
        if proposal.origin != Origin::Member {
            self.outbox.push_after_write(Output::ProposalResult(ticket, verdict));
        }
    }
}

fn raft_node(id: MemberId, log: Log) -> Result<RawNode<Log>, Malformed> {
    let config = Config {
        id: id.0,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: HEARTBEAT_TICKS,
        applied: log.applied.0,
        max_size_per_msg: MAX_MESSAGE_BYTES,
        check_quorum: true,
        pre_vote: true,
        ..Config::default()
    };
    let logger = slog::Logger::root(slog::Discard, slog::o!());
    RawNode::new(&config, log, &logger).map_err(|_| Malformed("the log of the quorum"))
}

/// Maximum number of ticks that one call catches up on.
const MAX_CATCH_UP_TICKS: usize = 3;

/// Maximum size of the entries in one message, in bytes.
const MAX_MESSAGE_BYTES: u64 = 1 << 20;

const PRIME: u64 = 0x9e37_79b9_7f4a_7c15;
