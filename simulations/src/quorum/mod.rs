//! Simulates the quorum in a world of its own. Cluster members and witnesses crash, sleep, are partitioned, lose their
//! disks and return, while operators send commands. Messages are lost, delayed and duplicated, and every clock runs at
//! a different rate.
//!
//! Some seeds have such a world in addition to the world of their shards. Here a cluster is only what the quorum sees
//! of it: its namespace records, and which namespaces it may serve.

mod copies;
mod host;
mod plan;

use std::time::Duration;

use proto::meridian::quorum::v1::packet::Body;
use quorum::{Durability, Kind, MemberId, Mode, Order, Output, Policy, Steady, Tenancy, What, order::Move};
use replicator::{
    ids::NamespaceId,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

pub use self::plan::Plan;
use self::{copies::Copies, host::Host, plan::Fault};
use crate::{
    agenda::Agenda,
    checkers::{Finding, Violation},
    coverage::Coverage,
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
    Record(usize, usize, (ClusterName, FailoverVersion)),
    /// A cluster receives another cluster's writes, by namespace.
    Copied(usize, usize, Vec<u64>),
    /// The writing cluster receives the confirmation.
    Confirmed(usize, usize, Vec<u64>),
    /// A cluster's callers start waiting for a synchronous replica, in the given process incarnation.
    Paired(usize, u64, usize, Option<ClusterName>),
    Fault(Fault),
    Mended(Fault),
    Operator,
    /// All faults are healed for a while, and one member, or its store, is chosen to fail.
    LastFault,
    /// A cluster's store fails permanently. Its process keeps running.
    StoreDies(usize),
    /// Checks liveness once the member or its store has been down long enough. Holds the number of consecutive checks
    /// at which each namespace was not served.
    Judge(Vec<u32>),
}

/// A quorum and its simulated environment.
pub struct Council {
    plan: Plan,
    random: Random,
    chance: Random,
    copying: Random,
    hosts: Vec<Host>,
    agenda: Agenda<Event>,
    now: Timestamp,
    end: Timestamp,
    trace: Trace,
    coverage: Coverage,
    /// For each namespace, the highest failover version under which a cluster could serve it.
    answered: Vec<FailoverVersion>,
    /// The decisions at each log index, as the first member to reach it had them.
    decided: std::collections::BTreeMap<u64, std::sync::Arc<quorum::Decisions>>,
    moves: u64,
    wished_moves: u64,
    violation: Option<Violation>,
}

/// The id of the namespace with this number.
fn namespace(number: usize) -> NamespaceId {
    NamespaceId::from_bytes([u8::try_from(number).unwrap_or(u8::MAX) + 1; 16])
}

impl Council {
    /// Creates the world of a plan.
    #[must_use]
    pub fn new(plan: Plan, keeps_lines: bool) -> Self {
        let seed = plan.seed;
        let random = Random::of(seed, "quorum", 1);
        let hosts = (0..plan.members).map(|number| Host::new(number, &plan, seed)).collect();
        let mut council = Self {
            answered: vec![FailoverVersion(0); plan.namespaces],
            random,
            chance: Random::of(seed, "quorum's links", 0),
            copying: Random::of(seed, "quorum's copies", 0),
            hosts,
            agenda: Agenda::default(),
            now: BEGIN,
            end: BEGIN + plan.duration + LAST,
            trace: Trace::new(BEGIN, keeps_lines),
            coverage: Coverage::default(),
            decided: std::collections::BTreeMap::new(),
            moves: 0,
            wished_moves: 0,
            violation: None,
            plan,
        };
        council.begin();
        council
    }

    /// Handles the next event. Returns whether there may be more.
    pub fn step(&mut self) -> bool {
        let Some((at, event)) = self.agenda.take() else { return false };
        if self.end < at {
            return false;
        }
        self.now = at;
        self.handle(event);
        if self.violation.is_none() {
            self.look();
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
        self.hosts[0].found();
        self.carry_out(0);
        for (at, fault) in self.plan.faults.clone() {
            self.agenda.put(BEGIN + at, Event::Fault(fault));
        }
        self.agenda.put(BEGIN + SETTLED, Event::Operator);
        self.agenda.put(BEGIN + self.plan.duration, Event::LastFault);
        let judged = BEGIN + self.plan.duration + LAST - LOOKS * LOOK;
        self.agenda.put(judged, Event::Judge(vec![0; self.plan.namespaces]));
    }

    fn start(&mut self, host: usize) {
        let life = self.hosts[host].start(self.now, self.random.number());
        self.agenda.put(self.now, Event::Tick(host, life));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(host, life) => {
                if self.hosts[host].life != life || !self.hosts[host].is_up {
                    return;
                }
                if !self.hosts[host].is_asleep {
                    self.hosts[host].tick(self.now);
                    self.carry_out(host);
                    self.replicate(host);
                    self.greet(host);
                }
                self.agenda.put(self.now + quorum::timing::TICK, Event::Tick(host, life));
            }
            Event::Packet(host, packet) => {
                if self.hosts[host].is_asleep {
                    // The packet waits in an operating system buffer.
                    self.hosts[host].buffered.push(*packet);
                } else if self.hosts[host].is_up {
                    if let Err(malformed) = self.hosts[host].hear(self.now, &packet) {
                        self.fail(ONE_LANGUAGE, malformed.to_string());
                    }
                    self.carry_out(host);
                }
            }
            Event::Written(host, life, bytes) => {
                if self.hosts[host].life == life && self.hosts[host].can_write() {
                    self.hosts[host].written(bytes);
                    self.carry_out(host);
                }
            }
            Event::Record(host, number, record) => {
                if self.hosts[host].can_write() {
                    self.hosts[host].learn(number, record);
                    self.carry_out(host);
                }
            }
            Event::Copied(from, to, written) => self.copied(from, to, written),
            Event::Confirmed(by, to, written) => {
                let copies = self.hosts[to].copies.iter_mut();
                copies.zip(written).for_each(|(copies, written)| copies.confirm(by, written));
            }
            Event::Paired(host, life, number, partner) => {
                if self.hosts[host].life == life && self.hosts[host].can_write() {
                    self.coverage.hit("path: quorum pairs clusters");
                    self.note(host, "pairs", &format!("namespace {number} with {partner:?}"));
                    self.hosts[host].pair(number, partner);
                    self.carry_out(host);
                }
            }
            Event::Fault(fault) => self.strike(fault),
            Event::Mended(fault) => self.mend(fault),
            Event::Operator => self.operate(),
            Event::LastFault => self.last_fault(),
            Event::StoreDies(host) => {
                self.coverage.hit("fault: quorum's member loses its store");
                self.note(host, "breaks", "its store fails");
                (self.hosts[host].is_storeless, self.hosts[host].sick_since) = (true, Some(self.now));
            }
            Event::Judge(silent) => self.judge(silent),
        }
    }

    /// A cluster replicates its writes to the others.
    fn replicate(&mut self, from: usize) {
        if self.plan.durability == Durability::Local || self.plan.clusters <= from {
            return;
        }
        let written: Vec<u64> = self.hosts[from].copies.iter().map(Copies::written).collect();
        for to in 0..self.plan.clusters {
            if to != from && !self.plan_is_cut(from, to) {
                let takes = self.copying.duration(self.plan.latency);
                self.agenda.put(self.now + takes, Event::Copied(from, to, written.clone()));
            }
        }
    }

    fn copied(&mut self, from: usize, to: usize, written: Vec<u64>) {
        if !self.hosts[to].can_write() || self.hosts[to].is_asleep {
            return;
        }
        for (copies, written) in self.hosts[to].copies.iter_mut().zip(&written) {
            copies.heard[from] = copies.heard[from].max(*written);
        }
        if !self.plan_is_cut(to, from) {
            let takes = self.copying.duration(self.plan.latency);
            self.agenda.put(self.now + takes, Event::Confirmed(to, from, written));
        }
    }

    /// After a failover, the new active cluster has every write that the old one acknowledged, if the quorum guaranteed
    /// that.
    fn look_at_copies(&mut self, before: &quorum::Decisions, after: &quorum::Decisions) {
        for number in 0..self.plan.namespaces {
            let id = namespace(number);
            let Some((old, new)) = before.namespaces.get(&id).zip(after.namespaces.get(&id)) else { continue };
            let mut since = after.journal.iter().filter(|deed| before.index < deed.index && deed.what == old.name);
            let is_plain = since.all(|deed| matches!(deed.kind, Kind::Moved { .. }));
            if old.holder == new.holder || old.partner.is_none() || !is_plain {
                continue;
            }
            let place = |name: &ClusterName| self.hosts.iter().position(|host| host.name == *name);
            let Some((from, to)) = place(&old.holder).zip(place(&new.holder)) else { continue };
            self.coverage.hit("path: quorum moved a paired namespace");
            let (told, has) = (self.hosts[from].copies[number].told, self.hosts[to].copies[number].heard[from]);
            if has < told {
                self.fail(
                    IS_THERE,
                    format!("namespace {number}: {told} writes were acknowledged, but cluster {to} has {has}"),
                );
            }
        }
    }

    /// The leader probes the address of a silent member: the process there may have lost its state.
    fn greet(&mut self, host: usize) {
        for name in self.hosts[host].misses() {
            let Some(there) = self.hosts.iter().position(|other| other.name == name) else { continue };
            let is_reached = there != host
                && self.hosts[there].is_up
                && !self.hosts[there].is_asleep
                && !self.plan_is_cut(host, there)
                && !self.plan_is_cut(there, host);
            let is_known = |id| self.hosts[host].decisions().is_some_and(|all| all.members.contains_key(&id));
            if is_reached
                && self.random.chance(200_000)
                && let Some(peer) = self.hosts[there].peer().filter(|peer| !is_known(peer.id))
            {
                self.coverage.hit("path: quorum took a member back");
                self.wish(host, What::Join(peer));
            }
        }
    }

    /// Executes a member's outputs.
    fn carry_out(&mut self, host: usize) {
        while let Some(output) = self.hosts[host].poll() {
            match output {
                Output::Write(bytes) => {
                    let takes = self.chance.duration(self.plan.disk);
                    let life = self.hosts[host].life;
                    self.agenda.put(self.now + takes, Event::Written(host, life, bytes));
                }
                Output::Send(peer, packet) => self.send(host, peer.id, *packet),
                Output::Decided(decisions) => self.decided(host, &decisions),
                Output::Answer(_, verdict) => {
                    if verdict.is_err() {
                        self.coverage.hit("path: quorum refused a wish");
                    }
                    self.note(host, "answers", &format!("{verdict:?}"));
                }
                Output::Pair(id, partner) => {
                    let Some(number) = (0..self.plan.namespaces).find(|number| namespace(*number) == id) else {
                        continue;
                    };
                    let takes = self.copying.duration(self.plan.disk);
                    let life = self.hosts[host].life;
                    self.agenda.put(self.now + takes, Event::Paired(host, life, number, partner));
                }
                Output::HandOver { namespace, to, why } => {
                    self.coverage.hit("path: quorum asked to hand over");
                    self.note(host, "hands over", &format!("{namespace} to {to}: {why}"));
                    self.wish_move(host, namespace, &to, true);
                }
            }
        }
    }

    fn send(&mut self, from: usize, to: MemberId, packet: proto::meridian::quorum::v1::Packet) {
        self.look_at_acceptance(from, &packet);
        let Some(to) = self.hosts.iter().position(|host| host.id() == Some(to)) else { return };
        if self.plan_is_cut(from, to) || self.chance.chance(self.plan.lost) {
            return;
        }
        let is_vote = matches!(&packet.body, Some(Body::Message(message)) if message.kind == VOTE && !message.reject);
        if is_vote && self.plan.restarts_voters && self.now < BEGIN + self.plan.duration {
            self.agenda.put(self.now, Event::Fault(Fault::Crash(from, Duration::from_millis(1))));
        }
        let copies = if self.chance.chance(self.plan.doubled) { 2 } else { 1 };
        for _ in 0..copies {
            let takes = self.chance.duration(self.plan.latency) + self.hosts[to].lag;
            self.agenda.put(self.now + takes, Event::Packet(to, Box::new(packet.clone())));
        }
    }

    /// A namespace that a cluster accepts may be taken over by force. So the cluster must know after any restart that
    /// it needs a lease.
    fn look_at_acceptance(&mut self, from: usize, packet: &proto::meridian::quorum::v1::Packet) {
        let Some(Body::Wish(wish)) = &packet.body else { return };
        if let Some(Ok(Order { what: What::Accept { namespace, revision, .. }, .. })) =
            wish.order.as_ref().map(Order::try_from)
            && !self.hosts[from].has_stored_need(namespace, revision)
        {
            self.fail(NEED_IS_STORED, format!("{from} accepts {namespace} at revision {revision}"));
        }
    }

    fn plan_is_cut(&self, from: usize, to: usize) -> bool {
        self.hosts[from].cut.contains(&to)
    }

    /// A member's decisions are durable: its cluster applies them, and replicates the changed records.
    fn decided(&mut self, host: usize, decisions: &std::sync::Arc<quorum::Decisions>) {
        if !self.decided.contains_key(&decisions.index)
            && let Some((_, before)) = self.decided.range(..decisions.index).next_back()
        {
            let before = before.clone();
            self.look_at_copies(&before, decisions);
        }
        let known = self.decided.entry(decisions.index).or_insert_with(|| decisions.clone()).clone();
        if *known != **decisions {
            self.fail(ONE_LOG, format!("member {} has a different state at log index {}", host, decisions.index));
        }
        if let Some(last) = decisions.journal.back() {
            self.note(host, "decided", &format!("{}: {last:?}", decisions.index));
        }
        let moves = decisions.journal.iter().filter(|deed| matches!(deed.kind, quorum::Kind::Moved { .. })).count();
        self.moves = self.moves.max(moves as u64);
        for (number, record) in self.hosts[host].follow(decisions) {
            self.tell(host, number, &record);
        }
    }

    /// Replicates a namespace record to the connected clusters.
    fn tell(&mut self, from: usize, number: usize, record: &(ClusterName, FailoverVersion)) {
        for to in 0..self.plan.clusters {
            if to != from && !self.plan_is_cut(from, to) {
                let takes = self.chance.duration(self.plan.latency);
                self.agenda.put(self.now + takes, Event::Record(to, number, record.clone()));
            }
        }
    }

    fn fail(&mut self, promise: &'static str, text: String) {
        let at = self.now.since(BEGIN);
        self.violation.get_or_insert(Violation { at, promise, finding: Finding::of_all(text) });
    }

    /// Checks the invariants that must hold at all times.
    fn look(&mut self) {
        // By `over`, even a lease grant that the member with the fastest clock gave just now would have expired.
        let fastest = self.plan.rates.iter().copied().max().unwrap_or(0);
        let over = self.now + steady(quorum::timing::LEASE, -fastest).0;
        if let Some(host) = self.hosts.iter().find(|host| host.is_leased_at(over)) {
            self.fail(LEASE_ENDS_FIRST, format!("the lease of {} lasts longer", host.name));
        }
        let newest = self.decided.last_key_value().map(|(_, decisions)| decisions.clone()).unwrap_or_default();
        for number in 0..self.plan.namespaces {
            // Operators manage the other namespaces, as they would without a quorum.
            if !newest.namespaces.get(&namespace(number)).is_some_and(|governed| newest.is_leased(governed)) {
                continue;
            }
            let answering: Vec<(usize, FailoverVersion)> = (0..self.plan.clusters)
                .filter_map(|cluster| Some((cluster, self.hosts[cluster].answers(number, self.now)?)))
                .collect();
            if let [(one, under), (other, too), ..] = answering[..] {
                self.fail(
                    ONE_ANSWERS,
                    format!("clusters {one} and {other} both serve namespace {number}, under {under} and {too}"),
                );
            }
            if let [(cluster, version)] = answering[..] {
                let highest = &mut self.answered[number];
                if version < *highest {
                    let text = format!("cluster {cluster} serves namespace {number} under {version}, after {highest}");
                    self.fail(ONE_ANSWERS, text);
                } else {
                    *highest = version;
                }
            }
        }
    }

    fn strike(&mut self, fault: Fault) {
        self.trace.note(self.now, Place::World, "breaks", None, format_args!("{fault:?}"));
        let lasts = match &fault {
            Fault::Crash(host, lasts) => {
                self.coverage.hit("fault: quorum's member crashes");
                self.hosts[*host].stop();
                *lasts
            }
            Fault::Sleep(host, lasts) => {
                self.coverage.hit("fault: quorum's member sleeps");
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
            Fault::Clog(host, lasts) => {
                self.coverage.hit("fault: quorum's link clogs");
                self.hosts[*host].lag = self.chance.duration(Range::millis(300, 6_000));
                *lasts
            }
            Fault::Sick(host, lasts) => {
                self.coverage.hit("fault: cluster in trouble");
                self.hosts[*host].sick_since = Some(self.now);
                *lasts
            }
        };
        self.agenda.put(self.now + lasts, Event::Mended(fault));
    }

    fn mend(&mut self, fault: Fault) {
        self.trace.note(self.now, Place::World, "mends", None, format_args!("{fault:?}"));
        match fault {
            Fault::Crash(host, _) | Fault::Restore(host, _) => {
                if !self.hosts[host].is_up && !self.hosts[host].is_gone {
                    self.start(host);
                }
            }
            Fault::Sleep(host, _) => {
                self.hosts[host].is_asleep = false;
                for packet in std::mem::take(&mut self.hosts[host].buffered) {
                    self.agenda.put(self.now, Event::Packet(host, Box::new(packet)));
                }
            }
            Fault::Cut(from, to, _) => {
                self.hosts[from].cut.remove(&to);
                // Clusters that reconnect exchange all namespace records.
                if from < self.plan.clusters && to < self.plan.clusters {
                    for (number, record) in self.hosts[from].records.clone().into_iter().enumerate() {
                        self.agenda.put(self.now, Event::Record(to, number, record));
                    }
                }
            }
            Fault::Clog(host, _) => self.hosts[host].lag = Duration::ZERO,
            Fault::Sick(host, _) => self.hosts[host].sick_since = None,
        }
    }

    /// An operator sends a command: first to form the quorum and set policies, then at random.
    fn operate(&mut self) {
        let next = self.random.duration(Range::millis(200, 4_000));
        if self.now.since(BEGIN) + next < self.plan.duration {
            self.agenda.put(self.now + next, Event::Operator);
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
            self.wish(asked, What::Join(absent));
            return;
        }
        let number = self.random.index(self.plan.namespaces);
        let id = namespace(number);
        let governed = decisions.namespaces.get(&id).cloned();
        match (governed, self.random.below(12)) {
            (None, _) => self.set_policy(asked, number, Mode::Automatic),
            (Some(governed), _) if governed.policy.mode == Mode::Manual => {
                self.set_policy(asked, number, Mode::Automatic);
            }
            (Some(_), 0) => self.wish(asked, What::Pause { namespace: None, is_paused: !decisions.is_paused }),
            (Some(governed), 1) => {
                self.wish(asked, What::Pause { namespace: Some(id), is_paused: !governed.is_paused });
            }
            (Some(_), 2) => self.set_policy(asked, number, Mode::Manual),
            (Some(_), 3..6) => {
                let to = self.hosts[self.random.index(self.plan.clusters)].name.clone();
                self.wish_move(asked, id, &to, false);
            }
            _ if decisions.is_paused => self.wish(asked, What::Pause { namespace: None, is_paused: false }),
            _ => {}
        }
    }

    fn set_policy(&mut self, asked: usize, number: usize, mode: Mode) {
        let (holder, version) = self.hosts[asked].records[number].clone();
        let policy = Policy {
            mode,
            order: (0..self.plan.clusters).map(|cluster| self.hosts[cluster].name.clone()).collect(),
            is_fast: self.plan.is_fast,
            minimum_stay: Duration::from_secs(5),
            returns: self.plan.returns,
            durability: if mode == Mode::Automatic { self.plan.durability } else { Durability::Local },
        };
        let (namespace, name) = (namespace(number), format!("n{number}"));
        self.wish(asked, What::SetPolicy { namespace, name, policy, holder, version });
    }

    fn wish(&mut self, host: usize, what: What) {
        self.note(host, "is asked", &format!("{what:?}"));
        self.hosts[host].wish(what, false);
        self.carry_out(host);
    }

    /// `is_yielded`: the active cluster steps down first.
    fn wish_move(&mut self, host: usize, id: NamespaceId, to: &ClusterName, is_yielded: bool) {
        let governed = self.hosts[host].decisions().and_then(|decisions| decisions.namespaces.get(&id).cloned());
        let Some(governed) = governed.filter(|governed| governed.holder != *to) else { return };
        if is_yielded && governed.holder != self.hosts[host].name {
            return;
        }
        if is_yielded && !self.hand_over(host, id, to) {
            return;
        }
        self.wished_moves += 1;
        let (revision, from, to, version) = (governed.revision, governed.holder, to.clone(), governed.version);
        let wanted = Move { namespace: id, revision, from, to, version, is_seizure: false, is_complete: is_yielded };
        self.note(host, "is asked", &format!("{wanted:?}"));
        self.hosts[host].wish(What::Move(wanted), is_yielded);
        self.carry_out(host);
    }

    /// Replicates all writes to the new cluster before it gets the namespace. Returns whether that succeeded.
    fn hand_over(&mut self, from: usize, id: NamespaceId, to: &ClusterName) -> bool {
        let Some(to) = self.hosts.iter().position(|host| host.name == *to) else { return false };
        let is_reached = self.hosts[to].can_write() && !self.hosts[to].is_asleep && !self.plan_is_cut(from, to);
        if is_reached && let Some(number) = (0..self.plan.namespaces).find(|number| namespace(*number) == id) {
            self.hosts[to].copies[number].heard[from] = self.hosts[from].copies[number].written();
        }
        is_reached
    }

    /// Heals all faults, and then lets one member, or its store, fail permanently.
    fn last_fault(&mut self) {
        for host in 0..self.hosts.len() {
            self.hosts[host].cut.clear();
            self.hosts[host].lag = Duration::ZERO;
            self.hosts[host].sick_since = None;
            if self.hosts[host].is_asleep {
                self.mend(Fault::Sleep(host, Duration::ZERO));
            }
            if !self.hosts[host].is_up {
                self.start(host);
            }
        }
        (self.plan.lost, self.plan.doubled) = (0, 0);
        let victim = self.random.index(self.hosts.len());
        self.hosts[victim].is_gone = true;
        let Some(later) = self.plan.store_dies.filter(|_| victim < self.plan.clusters) else {
            self.agenda.put(self.now + MENDED, Event::Fault(Fault::Crash(victim, 2 * LAST)));
            return;
        };
        // The other members sleep shortly before, so the store may fail in the middle of an election.
        let stalls = self.now + MENDED.saturating_sub(later);
        for other in (0..self.hosts.len()).filter(|other| *other != victim) {
            let lasts = self.random.duration(Range::millis(100, 2_500));
            self.agenda.put(stalls, Event::Fault(Fault::Sleep(other, lasts)));
        }
        self.agenda.put(self.now + MENDED, Event::StoreDies(victim));
    }

    /// One of at least three members has been down for a while, so every namespace with automatic failover must be
    /// served.
    fn judge(&mut self, mut silent: Vec<u32>) {
        let living = self.hosts.iter().find(|host| host.can_write() && host.decisions().is_some());
        let Some(decisions) = living.and_then(Host::decisions) else { return };
        // Members that lost their disks do not count, even if their processes are up.
        let votes = |id| living.is_some_and(|host| host.knows_voter(id));
        let present = self.hosts.iter().filter(|host| host.can_write() && host.id().is_some_and(votes)).count();
        let is_majority_there = decisions.members.keys().filter(|id| votes(**id)).count() < 2 * present;
        if !is_majority_there || !living.is_some_and(Host::is_led) {
            if is_majority_there {
                self.fail(IS_SERVED, "the quorum has no leader, though a majority of its members is up".into());
            }
            return;
        }
        for (number, silent) in silent.iter_mut().enumerate() {
            let Some(governed) = decisions.namespaces.get(&namespace(number)) else { continue };
            let may_wait = governed.policy.durability == Durability::RemoteOrWait;
            if !decisions.is_leased(governed) || governed.tenancy == Tenancy::Free || may_wait {
                continue;
            }
            self.coverage.hit("path: quorum serves after a death");
            let is_served = (0..self.plan.clusters).any(|cluster| {
                let host = &self.hosts[cluster];
                host.can_write() && host.answers(number, self.now).is_some() && host.copies[number].is_served(self.now)
            });
            *silent = if is_served { 0 } else { *silent + 1 };
            // A namespace that is failing over is served a moment later.
            if LOOKS <= *silent {
                let why: Vec<String> = self.hosts.iter().map(|host| host.excuse(number, self.now)).collect();
                self.fail(IS_SERVED, format!("no cluster serves namespace {number}: {governed:?}; {why:?}"));
            }
        }
        if self.plan.faults.is_empty() && self.moves > self.wished_moves + self.plan.namespaces as u64 {
            let text = format!("{} failovers, of which {} were requested", self.moves, self.wished_moves);
            self.fail(NOTHING_MOVES, text);
        }
        self.agenda.put(self.now + LOOK, Event::Judge(silent));
    }

    /// Ends the run and returns its outcome.
    #[must_use]
    pub fn end(mut self) -> Outcome {
        self.coverage.hit("path: quorum played");
        if self.moves > 0 {
            self.coverage.hit("path: quorum moved a namespace");
        }
        Outcome {
            violation: self.violation,
            coverage: self.coverage,
            elapsed: self.now.since(BEGIN),
            begin: BEGIN,
            happenings: self.trace.count(),
            hash: self.trace.hash(),
            lines: self.trace.into_lines(),
            endings: Vec::new(),
        }
    }
}

/// The `raft` message type of a vote response.
const VOTE: i32 = 6;

const ONE_ANSWERS: &str = "two clusters never serve a namespace at the same time";
const LEASE_ENDS_FIRST: &str = "a lease expires before the grants that it is based on";
const NEED_IS_STORED: &str = "a cluster accepts a lease only when it has stored that it needs one";
const IS_THERE: &str = "the synchronous replica has every acknowledged write when the quorum fails a namespace over";
const ONE_LOG: &str = "members that applied the same log prefix have the same state";
const ONE_LANGUAGE: &str = "members of the quorum can decode each other's packets";
const IS_SERVED: &str = "a namespace with automatic failover is served while a majority of the members is up";
const NOTHING_MOVES: &str = "no namespace fails over without a reason";

const BEGIN: Timestamp = Timestamp::from_millis(1_800_000_000_000);
/// When operators start sending commands.
const SETTLED: Duration = Duration::from_millis(300);
/// How long the world is healthy before the last fault.
const MENDED: Duration = Duration::from_secs(20);
/// The time from the end of the faults to the last liveness check.
const LAST: Duration = Duration::from_secs(45);
/// The interval and the number of the liveness checks.
const LOOK: Duration = Duration::from_secs(1);
const LOOKS: u32 = 4;

/// The time on a clock that runs fast by `rate` parts per million.
fn steady(real: Duration, rate: i64) -> Steady {
    let millionth = i64::try_from(real.as_nanos() / 1_000_000).unwrap_or(i64::MAX);
    let shifted = i64::try_from(real.as_nanos()).unwrap_or(i64::MAX) + millionth * rate;
    Steady(Duration::from_nanos(shifted.unsigned_abs()))
}
