//! Simulates the quorum in a world of its own. Cluster members and witnesses crash, sleep, are partitioned, lose their
//! disks and return, while operators send commands. Messages are lost, delayed and duplicated, and every clock runs at
//! a different rate.
//!
//! Some seeds have such a world in addition to the world of their shards. Here a cluster is only what the quorum sees
//! of it: its namespace records, and which namespaces it may serve.

mod host;
mod liveness;
mod parts;
mod plan;
mod regions;
mod writes;

use std::time::Duration;

use proto::meridian::quorum::v1::packet::Body;
use quorum::{
    Accept, Action, Command, Durability, Kind, MemberId, Mode, MonotonicTime, Output, Policy, command::Failover,
};
use replicator::{
    ids::NamespaceId,
    placement::{IdSet, Placement},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

pub use self::plan::Plan;
use self::{
    host::Host,
    parts::{PARTS, ids_of, position_of},
    plan::Fault,
    writes::Writes,
};
use crate::{
    checkers::{Finding, Violation},
    coverage::Coverage,
    event_queue::EventQueue,
    exemption::Exemption,
    random::{Random, Range},
    trace::{Place, Trace},
    world::Outcome,
};

/// The events of this world.
#[derive(Debug)]
enum Event {
    Tick(usize, u64),
    Packet(usize, Box<proto::meridian::quorum::v1::Packet>),
    /// A disk write of the given process incarnation completes.
    Written(usize, u64, bytes::Bytes),
    /// A cluster receives another cluster's record of a namespace.
    Record(usize, usize, Placement),
    /// A cluster receives another cluster's writes, by namespace.
    Replicated(usize, usize, Vec<u64>),
    /// The writing cluster receives the confirmation.
    Confirmed(usize, usize, Vec<u64>),
    /// A cluster's callers start waiting for a synchronous replica, in the given process incarnation.
    SyncReplicaSet(usize, u64, usize, quorum::Enforced),
    Fault(Fault),
    Healed(Fault),
    Operator,
    /// All faults are healed for a while, and one member, or its store, is chosen to fail.
    LastFault,
    /// A cluster's store fails permanently. Its process keeps running.
    StoreDies(usize),
    /// Checks liveness once the member or its store has been down long enough. Holds the number of consecutive checks
    /// at which each part of each namespace was not served.
    CheckLiveness(Vec<[u32; PARTS]>),
}

/// A quorum and its simulated environment.
pub struct QuorumWorld {
    plan: Plan,
    random: Random,
    link_random: Random,
    replication_random: Random,
    hosts: Vec<Host>,
    events: EventQueue<Event>,
    now: Timestamp,
    end: Timestamp,
    trace: Trace,
    coverage: Coverage,
    /// For each part of each namespace, the highest failover version under which a cluster could serve it.
    highest_served: Vec<[FailoverVersion; PARTS]>,
    /// The decisions at each log index, as the first member to reach it had them.
    decided: std::collections::BTreeMap<u64, std::sync::Arc<quorum::Decisions>>,
    failovers: u64,
    requested_failovers: u64,
    violation: Option<Violation>,
}

/// The id of the namespace with this number.
fn namespace(number: usize) -> NamespaceId {
    NamespaceId::from_bytes([u8::try_from(number).unwrap_or(u8::MAX) + 1; 16])
}

impl QuorumWorld {
    /// Creates the world of a plan.
    #[must_use]
    pub fn new(plan: Plan, keeps_lines: bool) -> Self {
        let seed = plan.seed;
        let random = Random::of(seed, "quorum", 1);
        let hosts = (0..plan.members).map(|number| Host::new(number, &plan, seed)).collect();
        let mut world = Self {
            highest_served: vec![[FailoverVersion(0); PARTS]; plan.namespaces],
            random,
            link_random: Random::of(seed, "quorum's links", 0),
            replication_random: Random::of(seed, "quorum's copies", 0),
            hosts,
            events: EventQueue::default(),
            now: BEGIN,
            end: BEGIN + plan.duration + FINAL_PHASE,
            trace: Trace::new(BEGIN, keeps_lines),
            coverage: Coverage::default(),
            decided: std::collections::BTreeMap::new(),
            failovers: 0,
            requested_failovers: 0,
            violation: None,
            plan,
        };
        world.begin();
        world
    }

    /// Handles the next event. Returns whether there may be more.
    pub fn step(&mut self) -> bool {
        let Some((at, event)) = self.events.take() else { return false };
        if self.end < at {
            return false;
        }
        self.now = at;
        self.handle(event);
        if self.violation.is_none() {
            self.check_invariants();
        }
        self.violation.is_none()
    }

    /// Simulated time so far.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.now.since(BEGIN)
    }

    fn note(&mut self, host: usize, kind: &'static str, text: &str) {
        self.trace.note(self.now, Place::Cluster(host), kind, None, format_args!("{text}"));
    }

    fn begin(&mut self) {
        for host in 0..self.hosts.len() {
            self.start(host);
        }
        self.hosts[0].bootstrap();
        self.drain_outputs(0);
        for (at, fault) in self.plan.faults.clone() {
            self.events.put(BEGIN + at, Event::Fault(fault));
        }
        self.events.put(BEGIN + OPERATOR_START, Event::Operator);
        self.events.put(BEGIN + self.plan.duration, Event::LastFault);
        let first_check = BEGIN + self.plan.duration + FINAL_PHASE - LIVENESS_CHECKS * LIVENESS_INTERVAL;
        self.events.put(first_check, Event::CheckLiveness(vec![[0; PARTS]; self.plan.namespaces]));
    }

    fn start(&mut self, host: usize) {
        let incarnation = self.hosts[host].start(self.now, self.random.number());
        self.events.put(self.now, Event::Tick(host, incarnation));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(host, incarnation) => {
                if self.hosts[host].incarnation != incarnation || !self.hosts[host].is_up {
                    return;
                }
                if !self.hosts[host].is_asleep {
                    self.hosts[host].tick(self.now);
                    self.drain_outputs(host);
                    self.replicate(host);
                    self.probe_silent_members(host);
                }
                self.events.put(self.now + quorum::timing::TICK, Event::Tick(host, incarnation));
            }
            Event::Packet(host, packet) => {
                if self.hosts[host].is_asleep {
                    // The packet waits in an operating system buffer.
                    self.hosts[host].buffered.push(*packet);
                } else if self.hosts[host].is_up {
                    if let Err(malformed) = self.hosts[host].receive(self.now, &packet) {
                        self.fail(PACKETS_DECODE, malformed.to_string());
                    }
                    self.drain_outputs(host);
                }
            }
            Event::Written(host, incarnation, bytes) => {
                if self.hosts[host].incarnation == incarnation && self.hosts[host].can_write() {
                    self.hosts[host].written(bytes);
                    self.drain_outputs(host);
                }
            }
            Event::Record(host, number, record) => {
                if self.hosts[host].can_write() {
                    self.hosts[host].learn(number, &record);
                    self.drain_outputs(host);
                }
            }
            Event::Replicated(from, to, written) => self.on_replicated(from, to, written),
            Event::Confirmed(by, to, written) => {
                let copies = self.hosts[to].writes.iter_mut();
                copies.zip(written).for_each(|(copies, written)| copies.confirm(by, written));
            }
            Event::SyncReplicaSet(host, incarnation, number, sync_replica) => {
                if self.hosts[host].incarnation == incarnation && self.hosts[host].can_write() {
                    self.coverage.hit("path: quorum sets a sync replica");
                    self.note(host, "syncs", &format!("namespace {number} with {sync_replica:?}"));
                    self.hosts[host].set_sync_replica(number, sync_replica);
                    self.drain_outputs(host);
                }
            }
            Event::Fault(fault) => self.inject(fault),
            Event::Healed(fault) => self.heal(fault),
            Event::Operator => self.operate(),
            Event::LastFault => self.last_fault(),
            Event::StoreDies(host) => {
                self.coverage.hit("fault: quorum's member loses its store");
                self.note(host, "fault", "its store fails");
                (self.hosts[host].has_lost_store, self.hosts[host].unhealthy_since) = (true, Some(self.now));
            }
            Event::CheckLiveness(silent) => self.check_liveness(silent),
        }
    }

    /// A cluster replicates its writes to the others.
    fn replicate(&mut self, from: usize) {
        if self.plan.durability == Durability::Local || self.plan.clusters <= from {
            return;
        }
        let written: Vec<u64> = self.hosts[from].writes.iter().map(Writes::written).collect();
        for to in 0..self.plan.clusters {
            if to != from && !self.is_cut(from, to) {
                let takes = self.replication_random.duration(self.plan.latency);
                self.events.put(self.now + takes, Event::Replicated(from, to, written.clone()));
            }
        }
    }

    fn on_replicated(&mut self, from: usize, to: usize, written: Vec<u64>) {
        if !self.hosts[to].can_write() || self.hosts[to].is_asleep {
            return;
        }
        for (copies, written) in self.hosts[to].writes.iter_mut().zip(&written) {
            copies.received[from] = copies.received[from].max(*written);
        }
        if !self.is_cut(to, from) {
            let takes = self.replication_random.duration(self.plan.latency);
            self.events.put(self.now + takes, Event::Confirmed(to, from, written));
        }
    }

    /// After a failover, the new active cluster has every write that the old one acknowledged, if the quorum guaranteed
    /// that.
    fn check_sync_replica(&mut self, before: &quorum::Decisions, after: &quorum::Decisions) {
        for (number, part) in self.all_parts() {
            let (id, position) = (namespace(number), position_of(part));
            let Some((old, new)) = before.namespaces.get(&id).zip(after.namespaces.get(&id)) else { continue };
            let since = after.journal.iter().filter(|entry| {
                before.index < entry.index && entry.subject == old.name && *entry.ids.value_at(position)
            });
            let (source, target) = (old.share_at(position), new.share_at(position));
            let failovers = Vec::from_iter(since.filter(|entry| matches!(entry.kind, Kind::FailedOver { .. })));
            // Only an operator may cause a loss, and the journal must then say so.
            let is_guaranteed = old.policy.is_synchronous()
                && before.is_leased(old)
                && failovers.iter().all(|it| {
                    it.requester == "the quorum"
                        || !matches!(it.kind, Kind::FailedOver { loss: quorum::Loss::Possible, .. })
                });
            let is_plain = failovers.len() == 1 && old.governed_from == new.governed_from;
            if source.cluster == target.cluster || !is_guaranteed {
                continue;
            }
            if !is_plain {
                self.coverage.exemptions.hit(Exemption::QuorumFailoverWithOtherChange);
                continue;
            }
            let place = |name: &ClusterName| self.hosts.iter().position(|host| host.name == *name);
            let Some((from, to)) = place(&source.cluster).zip(place(&target.cluster)) else { continue };
            self.coverage.hit("path: quorum failover with sync replica");
            let (acknowledged, has) =
                (self.hosts[from].writes[number].acknowledged[part], self.hosts[to].writes[number].received[from]);
            if has < acknowledged {
                self.fail(
                    SYNC_REPLICA_HAS_WRITES,
                    format!("namespace {number}: {acknowledged} writes were acknowledged, but cluster {to} has {has}"),
                );
            }
        }
    }

    /// The number of each namespace, with each of its parts.
    fn all_parts(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let parts = self.plan.parts();
        (0..self.plan.namespaces).flat_map(move |number| parts.clone().map(move |part| (number, part)))
    }

    /// The leader probes the address of a silent member: the process there may have lost its state.
    fn probe_silent_members(&mut self, host: usize) {
        for name in self.hosts[host].silent_members() {
            let Some(probed) = self.hosts.iter().position(|other| other.name == name) else { continue };
            let is_reached = probed != host
                && self.hosts[probed].is_up
                && !self.hosts[probed].is_asleep
                && !self.is_cut(host, probed)
                && !self.is_cut(probed, host);
            let is_known = |id| self.hosts[host].decisions().is_some_and(|all| all.members.contains_key(&id));
            if is_reached
                && self.random.chance(200_000)
                && let Some(peer) = self.hosts[probed].peer().filter(|peer| !is_known(peer.id))
            {
                self.coverage.hit("path: quorum re-added a member");
                self.submit(host, Action::Join(peer));
            }
        }
    }

    /// Executes a member's outputs.
    fn drain_outputs(&mut self, host: usize) {
        while let Some(output) = self.hosts[host].poll() {
            match output {
                Output::Write(bytes) => {
                    let takes = self.link_random.duration(self.plan.disk);
                    let incarnation = self.hosts[host].incarnation;
                    self.events.put(self.now + takes, Event::Written(host, incarnation, bytes));
                }
                Output::Send(peer, packet) => self.send(host, peer.id, *packet),
                Output::Decided(decisions) => self.decided(host, &decisions),
                Output::ProposalResult(_, verdict) => {
                    if verdict.is_err() {
                        self.coverage.hit("path: quorum rejected a proposal");
                    }
                    self.note(host, "responds", &format!("{verdict:?}"));
                }
                Output::SetSyncReplica(id, sync_replica) => {
                    let Some(number) = (0..self.plan.namespaces).find(|number| namespace(*number) == id) else {
                        continue;
                    };
                    let takes = self.replication_random.duration(self.plan.disk);
                    let incarnation = self.hosts[host].incarnation;
                    self.events.put(self.now + takes, Event::SyncReplicaSet(host, incarnation, number, sync_replica));
                }
                Output::HandOver { namespace, ids, to, reason } => {
                    self.coverage.hit("path: quorum asked to hand over");
                    self.note(host, "hands over", &format!("{namespace} to {to}: {reason}"));
                    self.check_target(&to);
                    self.request_failover(host, (namespace, &ids), &to, true);
                }
            }
        }
    }

    fn send(&mut self, from: usize, to: MemberId, packet: proto::meridian::quorum::v1::Packet) {
        self.check_acceptance(from, &packet);
        let Some(to) = self.hosts.iter().position(|host| host.id() == Some(to)) else { return };
        if self.is_cut(from, to) || self.link_random.chance(self.plan.lost) {
            return;
        }
        let is_vote =
            matches!(&packet.body, Some(Body::Message(message)) if message.kind == VOTE_RESPONSE && !message.reject);
        if is_vote && self.plan.restarts_voters && self.now < BEGIN + self.plan.duration {
            self.events.put(self.now, Event::Fault(Fault::Crash(from, Duration::from_millis(1))));
        }
        let copies = if self.link_random.chance(self.plan.doubled) { 2 } else { 1 };
        for _ in 0..copies {
            let takes = self.link_random.duration(self.plan.latency) + self.hosts[to].lag;
            self.events.put(self.now + takes, Event::Packet(to, Box::new(packet.clone())));
        }
    }

    /// A namespace that a cluster accepts may be taken over by force. So the cluster must know after any restart that
    /// it needs a lease.
    fn check_acceptance(&mut self, from: usize, packet: &proto::meridian::quorum::v1::Packet) {
        // A relayed proposal was checked when its author sent it.
        let Some(Body::Wish(proposal)) = packet.body.as_ref().filter(|_| !packet.is_relayed) else { return };
        if let Some(Ok(Command { action: Action::Accept(Accept { namespace, revision, .. }), .. })) =
            proposal.order.as_ref().map(Command::try_from)
            && !self.hosts[from].has_stored_lease_requirement(namespace, revision)
        {
            self.fail(LEASE_REQUIREMENT_IS_STORED, format!("{from} accepts {namespace} at revision {revision}"));
        }
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.hosts[from].cut.contains(&to)
    }

    /// A member's decisions are durable: its cluster applies them, and replicates the changed records.
    fn decided(&mut self, host: usize, decisions: &std::sync::Arc<quorum::Decisions>) {
        if !self.decided.contains_key(&decisions.index)
            && let Some((_, before)) = self.decided.range(..decisions.index).next_back()
        {
            let before = before.clone();
            self.check_sync_replica(&before, decisions);
            self.check_automatic_failovers(&before, decisions);
        }
        let known = self.decided.entry(decisions.index).or_insert_with(|| decisions.clone()).clone();
        if *known != **decisions {
            self.fail(
                SAME_LOG_SAME_STATE,
                format!("member {} has a different state at log index {}", host, decisions.index),
            );
        }
        if let Some(last) = decisions.journal.back() {
            self.note(host, "decided", &format!("{}: {last:?}", decisions.index));
        }
        let failovers =
            decisions.journal.iter().filter(|entry| matches!(entry.kind, quorum::Kind::FailedOver { .. })).count();
        self.failovers = self.failovers.max(failovers as u64);
        for (number, record) in self.hosts[host].follow(decisions) {
            self.replicate_record(host, number, &record);
        }
    }

    /// Replicates a namespace record to the connected clusters.
    fn replicate_record(&mut self, from: usize, number: usize, record: &Placement) {
        for to in 0..self.plan.clusters {
            if to != from && !self.is_cut(from, to) {
                let takes = self.link_random.duration(self.plan.latency);
                self.events.put(self.now + takes, Event::Record(to, number, record.clone()));
            }
        }
    }

    fn fail(&mut self, invariant: &'static str, text: String) {
        let at = self.now.since(BEGIN);
        self.violation.get_or_insert(Violation { at, invariant, finding: Finding::global(text) });
    }

    /// Checks the invariants that must hold at all times.
    fn check_invariants(&mut self) {
        // By `over`, even a lease grant that the member with the fastest clock gave just now would have expired.
        let fastest = self.plan.rates.iter().copied().max().unwrap_or(0);
        let over = self.now + drifted_time(quorum::timing::LEASE, -fastest).0;
        if let Some(host) = self.hosts.iter().find(|host| host.is_leased_at(over)) {
            self.fail(LEASE_ENDS_FIRST, format!("the lease of {} lasts longer", host.name));
        }
        let newest = self.decided.last_key_value().map(|(_, decisions)| decisions.clone()).unwrap_or_default();
        for (number, part) in self.all_parts() {
            // Operators manage the other namespaces, as they would without a quorum.
            if !newest.namespaces.get(&namespace(number)).is_some_and(|governed| newest.is_leased(governed)) {
                continue;
            }
            let serving: Vec<(usize, FailoverVersion)> = (0..self.plan.clusters)
                .filter_map(|cluster| Some((cluster, self.hosts[cluster].serving_version(number, part, self.now)?)))
                .collect();
            if let [(one, under), (other, too), ..] = serving[..] {
                self.fail(
                    ONE_SERVING_CLUSTER,
                    format!("clusters {one} and {other} both serve namespace {number}, under {under} and {too}"),
                );
            }
            if let [(cluster, version)] = serving[..] {
                let share = newest.namespaces[&namespace(number)].share_at(position_of(part));
                if *share.lost.value_at(position_of(part)) && share.cluster == self.hosts[cluster].name {
                    self.fail(LOST_IDS_WAIT, format!("cluster {cluster} serves lost IDs of namespace {number}"));
                }
                let highest = &mut self.highest_served[number][part];
                if version < *highest {
                    let text = format!("cluster {cluster} serves namespace {number} under {version}, after {highest}");
                    self.fail(ONE_SERVING_CLUSTER, text);
                } else {
                    *highest = version;
                }
            }
        }
    }

    fn inject(&mut self, fault: Fault) {
        self.trace.note(self.now, Place::World, "fault", None, format_args!("{fault:?}"));
        let lasts = match &fault {
            Fault::Crash(host, lasts) => {
                self.coverage.hit("fault: quorum's member crashes");
                self.hosts[*host].stop();
                *lasts
            }
            Fault::Sleep(host, lasts) => {
                self.coverage.hit("fault: quorum's member pauses");
                self.hosts[*host].is_asleep = true;
                *lasts
            }
            Fault::Cut(from, to, lasts) => {
                self.coverage.hit("fault: quorum's link cut");
                self.hosts[*from].cut.insert(*to);
                *lasts
            }
            Fault::Restore(host, lasts) => {
                self.coverage.hit("fault: quorum's member restored from a backup");
                self.hosts[*host].stop();
                self.hosts[*host].restore();
                *lasts
            }
            Fault::Congest(host, lasts) => {
                self.coverage.hit("fault: quorum's link congested");
                self.hosts[*host].lag = self.link_random.duration(Range::millis(300, 6_000));
                *lasts
            }
            Fault::Unhealthy(host, lasts) => {
                self.coverage.hit("fault: cluster unhealthy");
                self.hosts[*host].unhealthy_since = Some(self.now);
                *lasts
            }
        };
        self.events.put(self.now + lasts, Event::Healed(fault));
    }

    fn heal(&mut self, fault: Fault) {
        self.trace.note(self.now, Place::World, "heals", None, format_args!("{fault:?}"));
        match fault {
            Fault::Crash(host, _) | Fault::Restore(host, _) => {
                // A planned crash may fall into the healthy period, and is not the final one.
                let is_final =
                    self.hosts[host].is_permanently_down && BEGIN + self.plan.duration + HEALTHY_PERIOD <= self.now;
                if !self.hosts[host].is_up && !is_final {
                    self.start(host);
                }
            }
            Fault::Sleep(host, _) => {
                self.hosts[host].is_asleep = false;
                for packet in std::mem::take(&mut self.hosts[host].buffered) {
                    self.events.put(self.now, Event::Packet(host, Box::new(packet)));
                }
            }
            Fault::Cut(from, to, _) => {
                self.hosts[from].cut.remove(&to);
                // Clusters that reconnect exchange all namespace records.
                if from < self.plan.clusters && to < self.plan.clusters {
                    for (number, record) in self.hosts[from].records.clone().into_iter().enumerate() {
                        self.events.put(self.now, Event::Record(to, number, record));
                    }
                }
            }
            Fault::Congest(host, _) => self.hosts[host].lag = Duration::ZERO,
            Fault::Unhealthy(host, _) => self.hosts[host].unhealthy_since = None,
        }
    }

    /// An operator sends a command: first to form the quorum and set policies, then at random.
    fn operate(&mut self) {
        let next = self.random.duration(Range::millis(200, 4_000));
        if self.now.since(BEGIN) + next < self.plan.duration {
            self.events.put(self.now + next, Event::Operator);
        }
        let asked = self.random.index(self.plan.clusters);
        if !self.hosts[asked].is_up || self.hosts[asked].is_asleep {
            return;
        }
        let Some(decisions) = self.hosts[asked].decisions() else { return };
        let absent = self
            .hosts
            .iter()
            .filter(|host| host.is_up)
            .find(|host| host.id().is_some_and(|id| !decisions.members.contains_key(&id)));
        if let Some(absent) = absent.and_then(Host::peer) {
            self.submit(asked, Action::Join(absent));
            return;
        }
        let number = self.random.index(self.plan.namespaces);
        let id = namespace(number);
        let governed = decisions.namespaces.get(&id).cloned();
        match (governed, self.random.below(12)) {
            (None, _) => self.set_policy(asked, number, Mode::Automatic, None),
            (Some(governed), _) if governed.policy.mode == Mode::Manual => {
                self.set_policy(asked, number, Mode::Automatic, None);
            }
            (Some(_), 0) => self.submit(asked, Action::Pause { namespace: None, is_paused: !decisions.is_paused }),
            (Some(governed), 1) => {
                self.submit(asked, Action::Pause { namespace: Some(id), is_paused: !governed.is_paused });
            }
            (Some(_), 2) => self.set_policy(asked, number, Mode::Manual, None),
            (Some(governed), 6..8) if self.plan.drains.is_some() => {
                let without = self.plan.drains.filter(|_| governed.policy.order.len() == self.plan.clusters);
                self.set_policy(asked, number, Mode::Automatic, without);
            }
            (Some(governed), 3..6 | 8..) if self.plan.splits && !decisions.is_paused => {
                let (parts, is_graceful) = (1 + self.random.index(7), self.random.chance(600_000));
                let ids =
                    (0..PARTS).filter(|it| parts >> it & 1 == 1).fold(IdSet::NONE, |ids, it| ids.union(&ids_of(it)));
                let to = self.hosts[self.random.index(self.plan.clusters)].name.clone();
                for (from, ids) in governed.placement.shares_of(&ids) {
                    let source = self.hosts.iter().position(|host| host.name == from && !host.is_asleep);
                    self.coverage.hit("path: quorum asked to move a share");
                    match source.filter(|_| is_graceful) {
                        Some(source) => self.request_failover(source, (id, &ids), &to, true),
                        None => self.request_failover(asked, (id, &ids), &to, false),
                    }
                }
            }
            (Some(_), 3..6) => {
                let to = self.hosts[self.random.index(self.plan.clusters)].name.clone();
                self.request_failover(asked, (id, &IdSet::ALL), &to, false);
            }
            _ if decisions.is_paused => self.submit(asked, Action::Pause { namespace: None, is_paused: false }),
            _ => {}
        }
    }

    fn set_policy(&mut self, asked: usize, number: usize, mode: Mode, without: Option<usize>) {
        let clusters = (0..self.plan.clusters).filter(|cluster| Some(*cluster) != without);
        let placement = self.hosts[asked].records[number].clone();
        let policy = Policy {
            is_local_by_choice: false,
            mode,
            order: clusters.map(|cluster| self.hosts[cluster].name.clone()).collect(),
            is_fast: self.plan.is_fast,
            minimum_stay: Duration::from_secs(5),
            fails_back: self.plan.returns,
            durability: if mode == Mode::Automatic { self.plan.durability } else { Durability::Local },
            ..Policy::default()
        };
        let (namespace, name) = (namespace(number), format!("n{number}"));
        self.submit(asked, Action::SetPolicy { namespace, name, policy, placement });
    }

    fn submit(&mut self, host: usize, action: Action) {
        self.note(host, "proposes", &format!("{action:?}"));
        self.hosts[host].submit(action, false);
        self.drain_outputs(host);
    }

    /// `has_stepped_down`: the active cluster steps down first.
    fn request_failover(
        &mut self,
        host: usize,
        (id, ids): (NamespaceId, &IdSet),
        to: &ClusterName,
        has_stepped_down: bool,
    ) {
        let governed = self.hosts[host].decisions().and_then(|decisions| decisions.namespaces.get(&id).cloned());
        let Some(governed) = governed else { return };
        let Some(share) = governed.part(ids).filter(|share| share.cluster != *to) else { return };
        if has_stepped_down && share.cluster != self.hosts[host].name {
            return;
        }
        if has_stepped_down && !self.hand_over(host, id, to) {
            return;
        }
        self.requested_failovers += 1;
        let (revision, from, to, version) =
            (share.revision, share.cluster, to.clone(), governed.placement.highest().version);
        let failover = Failover {
            namespace: id,
            ids: share.ids,
            revision,
            from,
            to,
            version,
            is_forced_takeover: false,
            is_complete: has_stepped_down,
            is_automatic: false,
            purpose: Default::default(),
        };
        self.note(host, "proposes", &format!("{failover:?}"));
        self.hosts[host].submit(Action::Failover(failover), has_stepped_down);
        self.drain_outputs(host);
    }

    /// Replicates all writes to the new cluster before it gets the namespace. Returns whether that succeeded.
    fn hand_over(&mut self, from: usize, id: NamespaceId, to: &ClusterName) -> bool {
        let Some(to) = self.hosts.iter().position(|host| host.name == *to) else { return false };
        let is_reached = self.hosts[to].can_write() && !self.hosts[to].is_asleep && !self.is_cut(from, to);
        if is_reached && let Some(number) = (0..self.plan.namespaces).find(|number| namespace(*number) == id) {
            self.hosts[to].writes[number].received[from] = self.hosts[from].writes[number].written();
        }
        is_reached
    }

    /// Heals all faults, and then lets one member, or its store, fail permanently.
    fn last_fault(&mut self) {
        for host in 0..self.hosts.len() {
            self.hosts[host].cut.clear();
            self.hosts[host].lag = Duration::ZERO;
            self.hosts[host].unhealthy_since = None;
            if self.hosts[host].is_asleep {
                self.heal(Fault::Sleep(host, Duration::ZERO));
            }
            if !self.hosts[host].is_up {
                self.start(host);
            }
        }
        (self.plan.lost, self.plan.doubled) = (0, 0);
        let victim = self.random.index(self.hosts.len());
        self.hosts[victim].is_permanently_down = true;
        let Some(later) = self.plan.store_dies.filter(|_| victim < self.plan.clusters) else {
            self.events.put(self.now + HEALTHY_PERIOD, Event::Fault(Fault::Crash(victim, 2 * FINAL_PHASE)));
            return;
        };
        // The other members sleep shortly before, so the store may fail in the middle of an election.
        let stalls = self.now + HEALTHY_PERIOD.saturating_sub(later);
        for other in (0..self.hosts.len()).filter(|other| *other != victim) {
            let lasts = self.random.duration(Range::millis(100, 2_500));
            self.hosts[other].final_sleep = lasts;
            self.events.put(stalls, Event::Fault(Fault::Sleep(other, lasts)));
        }
        self.events.put(self.now + HEALTHY_PERIOD, Event::StoreDies(victim));
    }

    /// Ends the run and returns its outcome.
    #[must_use]
    pub fn end(mut self) -> Outcome {
        self.coverage.hit("path: quorum simulated");
        if self.failovers > 0 {
            self.coverage.hit("path: quorum failover");
        }
        Outcome {
            violation: self.violation,
            coverage: self.coverage,
            elapsed: self.now.since(BEGIN),
            begin: BEGIN,
            event_count: self.trace.count(),
            hash: self.trace.hash(),
            lines: self.trace.into_lines(),
            final_runs: Vec::new(),
        }
    }
}

/// The `raft` message type of a vote response.
const VOTE_RESPONSE: i32 = 6;

const ONE_SERVING_CLUSTER: &str = "two clusters never serve a namespace at the same time";
const LEASE_ENDS_FIRST: &str = "a lease expires before the grants that it is based on";
const LEASE_REQUIREMENT_IS_STORED: &str = "a cluster accepts a lease only when it has stored that it needs one";
const SYNC_REPLICA_HAS_WRITES: &str =
    "the synchronous replica has every acknowledged write when the quorum fails a namespace over";
const LOST_IDS_WAIT: &str = "workflow IDs whose only current copy is lost are not served until an operator decides";
const SAME_LOG_SAME_STATE: &str = "members that applied the same log prefix have the same state";
const PACKETS_DECODE: &str = "members of the quorum can decode each other's packets";

const BEGIN: Timestamp = Timestamp::from_millis(1_800_000_000_000);
/// When operators start sending commands.
const OPERATOR_START: Duration = Duration::from_millis(300);
/// How long the world is healthy before the last fault.
const HEALTHY_PERIOD: Duration = Duration::from_secs(20);
/// The time from the end of the faults to the last liveness check.
const FINAL_PHASE: Duration = Duration::from_secs(45);
/// The interval and the number of the liveness checks.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);
const LIVENESS_CHECKS: u32 = 4;

/// The time on a clock that runs fast by `rate` parts per million.
fn drifted_time(real: Duration, rate: i64) -> MonotonicTime {
    let millionth = i64::try_from(real.as_nanos() / 1_000_000).unwrap_or(i64::MAX);
    let shifted = i64::try_from(real.as_nanos()).unwrap_or(i64::MAX) + millionth * rate;
    MonotonicTime(Duration::from_nanos(shifted.unsigned_abs()))
}
