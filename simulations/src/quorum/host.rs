//! One member's process, its disk, and its cluster's view of the namespaces.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorum::{
    Action, Decisions, Identity, LeaseState, Malformed, Member, MemberId, MonotonicTime, NamespaceStatus, Output, Peer,
    peer::Versions,
};
use replicator::{
    ids::{ClusterId, NamespaceId},
    namespace::GroupMembership,
    placement::Placement,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use super::{BEGIN, drifted_time, namespace, parts::position_of, plan::Plan, writes::Writes};
use crate::random::Random;

pub(super) struct Host {
    number: usize,
    pub(super) name: ClusterName,
    versions: Option<Versions>,
    member: Option<Member>,
    /// The durable state, and an earlier copy of it.
    disk: Option<Bytes>,
    backup: Option<Bytes>,
    /// The store incarnation.
    store_incarnation: u64,
    ids: Random,
    rate: i64,
    /// The process incarnation: counts the starts of the process.
    pub(super) incarnation: u64,
    pub(super) is_up: bool,
    pub(super) is_asleep: bool,
    /// Whether the host is permanently down.
    pub(super) is_permanently_down: bool,
    /// Whether its store has failed permanently while its process keeps running.
    pub(super) has_lost_store: bool,
    /// For how long the member sleeps before another one's store dies.
    pub(super) final_sleep: Duration,
    pub(super) buffered: Vec<proto::meridian::quorum::v1::Packet>,
    /// The members that its packets do not reach.
    pub(super) cut: BTreeSet<usize>,
    /// The extra delay of packets to this host.
    pub(super) lag: Duration,
    pub(super) unhealthy_since: Option<Timestamp>,
    /// Where each namespace is active, as this cluster knows it. Durable.
    pub(super) records: Vec<Placement>,
    parts: Range<usize>,
    /// The cluster's writes, by namespace. Durable.
    pub(super) writes: Vec<Writes>,
    clusters: Vec<ClusterName>,
    evacuated: Option<ClusterName>,
    placement_order: Vec<ClusterName>,
    is_grouped: bool,
    lease_state: LeaseState,
}

impl Host {
    pub(super) fn new(number: usize, plan: &Plan, seed: u64) -> Self {
        let is_cluster = number < plan.clusters;
        let initial = ClusterId(i32::try_from(number).unwrap_or(0) + 1);
        let name = |number: usize| ClusterName::from(format!("c{number}"));
        Self {
            number,
            name: name(number),
            versions: is_cluster.then_some(Versions { initial, increment: 10 }),
            member: None,
            disk: None,
            backup: None,
            store_incarnation: 1,
            ids: Random::of(seed, "quorum's ids", number as u64),
            rate: plan.rates[number],
            incarnation: 0,
            is_up: false,
            is_asleep: false,
            is_permanently_down: false,
            has_lost_store: false,
            final_sleep: Duration::ZERO,
            buffered: Vec::new(),
            cut: BTreeSet::new(),
            lag: Duration::ZERO,
            unhealthy_since: None,
            records: vec![Placement::whole(name(0), FailoverVersion(1)); plan.namespaces],
            parts: plan.parts(),
            writes: vec![Writes::new(plan.clusters); plan.namespaces],
            clusters: (0..plan.clusters).map(name).collect(),
            evacuated: plan.evacuated.map(name),
            placement_order: plan.placement_order.iter().copied().map(name).collect(),
            is_grouped: plan.is_grouped,
            lease_state: LeaseState::default(),
        }
    }

    fn clock(&self, now: Timestamp) -> MonotonicTime {
        drifted_time(now.since(BEGIN), self.rate)
    }

    /// Whether both its process and its store are up.
    pub(super) fn can_write(&self) -> bool {
        self.is_up && !self.has_lost_store
    }

    /// Whether its lease lasts beyond `time`.
    pub(super) fn is_leased_at(&self, time: Timestamp) -> bool {
        Some(self.clock(time)) < self.lease_state.lease
    }

    /// Whether it would still know after a restart that a namespace needs a lease at a revision.
    pub(super) fn has_stored_lease_requirement(&self, id: NamespaceId, revision: u64) -> bool {
        let known = self.member.as_ref().and_then(|member| member.decisions().namespaces.get(&id));
        let since = known.map(|governed| governed.governed_from).filter(|since| *since <= revision);
        since.is_none_or(|since| since <= self.lease_state.decisions.index)
    }

    /// Starts the process. Returns the new process incarnation.
    pub(super) fn start(&mut self, now: Timestamp, seed: u64) -> u64 {
        self.incarnation += 1;
        self.is_up = true;
        let id = MemberId(self.ids.number() | 1);
        let me = Peer {
            id,
            name: self.name.clone(),
            address: format!("h{}:1", self.number),
            versions: self.versions,
            joined: 0,
        };
        let identity = Identity {
            me,
            store_incarnation: self.store_incarnation,
            is_restored: self.store_incarnation > 1,
            is_multi_host: false,
        };
        let member = Member::new(identity, self.disk.as_deref(), seed, self.clock(now));
        let mut member = member.expect("the member can read its own state");
        if self.versions.is_some() {
            for (number, record) in self.records.iter().enumerate() {
                member.handle_record(namespace(number), Some(record.clone()));
            }
        }
        self.lease_state = member.lease_state();
        self.member = Some(member);
        self.incarnation
    }

    pub(super) fn stop(&mut self) {
        self.is_up = false;
        self.is_asleep = false;
        self.member = None;
        self.buffered.clear();
    }

    /// Replaces the disk with an old backup. The store knows that it was restored.
    pub(super) fn restore(&mut self) {
        self.disk = self.backup.take();
        self.store_incarnation += 1;
    }

    pub(super) fn bootstrap(&mut self) {
        self.with(|member| _ = member.bootstrap());
    }

    fn with<T>(&mut self, act: impl FnOnce(&mut Member) -> T) -> Option<T> {
        let member = self.member.as_mut()?;
        let done = act(member);
        self.lease_state = member.lease_state();
        Some(done)
    }

    pub(super) fn tick(&mut self, now: Timestamp) {
        // A store that stays slow for long fails.
        let is_down = |lasted: Duration| self.has_lost_store || 8 <= lasted.as_secs();
        let fault_after =
            |lasted| quorum::ClusterFault { text: "unhealthy".to_owned(), lasted, is_down: is_down(lasted) };
        let (monotonic_now, fault) = (self.clock(now), self.unhealthy_since.map(|since| fault_after(now.since(since))));
        let mut statuses: BTreeMap<NamespaceId, NamespaceStatus> = BTreeMap::new();
        if self.versions.is_some() {
            for (number, writes) in self.writes.iter_mut().enumerate() {
                let group = self.is_grouped.then(|| GroupMembership { group: "group".into(), position: number as u32 });
                let evacuated = Vec::from_iter(self.evacuated.clone());
                let order = if self.records[number].is_split() { self.placement_order.clone() } else { Vec::new() };
                statuses.insert(
                    namespace(number),
                    // Whole servers check the exchange of third clusters' writes.
                    NamespaceStatus {
                        group,
                        evacuated,
                        order,
                        complete_versions: self.records[number].versions(),
                        ..writes.status(now, &self.clusters)
                    },
                );
            }
        }
        self.with(|member| {
            member.handle_state(fault, statuses);
            member.handle_time(monotonic_now, now);
        });
        for number in 0..self.writes.len() {
            let served =
                Vec::from_iter(self.parts.clone().filter(|part| self.serving_version(number, *part, now).is_some()));
            if self.can_write() && !served.is_empty() {
                self.writes[number].write(now, &served, &self.clusters);
            }
        }
    }

    pub(super) fn receive(
        &mut self,
        now: Timestamp,
        packet: &proto::meridian::quorum::v1::Packet,
    ) -> Result<(), Malformed> {
        let monotonic_now = self.clock(now);
        self.with(|member| member.handle_packet(monotonic_now, packet)).unwrap_or(Ok(()))
    }

    pub(super) fn written(&mut self, bytes: Bytes) {
        if self.incarnation.is_multiple_of(2) || self.backup.is_none() {
            self.backup = self.disk.replace(bytes);
        } else {
            self.disk = Some(bytes);
        }
        self.with(Member::handle_written);
    }

    pub(super) fn poll(&mut self) -> Option<Output> {
        self.with(Member::poll).flatten()
    }

    pub(super) fn submit(&mut self, action: Action, has_stepped_down: bool) {
        self.with(|member| member.submit("operator".into(), "a proposal".into(), action, has_stepped_down));
    }

    /// Sets or clears the synchronous replica for which callers wait.
    pub(super) fn set_sync_replica(&mut self, number: usize, sync_replica: quorum::Enforced) {
        self.writes[number].set_sync_replica(sync_replica);
        self.with(|member| member.handle_sync_replica_set(namespace(number)));
    }

    /// Applies a namespace record from another cluster or from the quorum.
    pub(super) fn learn(&mut self, number: usize, record: &Placement) {
        if !self.records[number].covers(record) {
            let record = self.records[number].merge(record);
            self.records[number] = record.clone();
            self.with(|member| member.handle_record(namespace(number), Some(record)));
        }
    }

    /// Applies the quorum's decisions to the namespace records. Returns the records that changed.
    pub(super) fn follow(&mut self, decisions: &Decisions) -> Vec<(usize, Placement)> {
        if self.versions.is_none() {
            return Vec::new();
        }
        let mut changed = Vec::new();
        for number in 0..self.records.len() {
            let Some(governed) = decisions.namespaces.get(&namespace(number)) else { continue };
            if !self.records[number].covers(&governed.placement) {
                self.learn(number, &governed.placement);
                changed.push((number, self.records[number].clone()));
            }
        }
        changed
    }

    /// The failover version under which this cluster serves a part of a namespace, if it does.
    pub(super) fn serving_version(&self, number: usize, part: usize, now: Timestamp) -> Option<FailoverVersion> {
        let active = self.records[number].value_at(position_of(part));
        let is_serving = self.is_up && !self.is_asleep && active.cluster == self.name;
        (is_serving && self.check_lease(number, part, now).is_ok()).then_some(active.version)
    }

    fn check_lease(&self, number: usize, part: usize, now: Timestamp) -> Result<(), quorum::Denied> {
        let record = (namespace(number), &self.records[number]);
        self.lease_state.check(&self.name, record, Some(position_of(part)), self.clock(now))
    }

    pub(super) fn id(&self) -> Option<MemberId> {
        self.member.as_ref().map(|member| member.me().id)
    }

    pub(super) fn peer(&self) -> Option<Peer> {
        self.member.as_ref().map(|member| member.me().clone())
    }

    pub(super) fn decisions(&self) -> Option<Arc<Decisions>> {
        self.member.as_ref().filter(|member| member.group().id != 0).map(|member| member.decisions().clone())
    }

    /// The names of the members that this one has lost contact with while it leads.
    pub(super) fn silent_members(&self) -> Vec<ClusterName> {
        let leader = self.member.iter().filter(|it| it.leader().is_some_and(|leader| leader.id == it.me().id));
        leader.flat_map(Member::silent).map(|peer| peer.name.clone()).collect()
    }

    pub(super) fn has_leader(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.leader().is_some())
    }

    /// Whether a member is a voter, as far as this one knows.
    pub(super) fn knows_voter(&self, id: MemberId) -> bool {
        self.member.as_ref().is_some_and(|member| member.is_voter(id))
    }

    /// Explains why this cluster does not serve a namespace.
    pub(super) fn explain_unserved(&self, number: usize, part: usize, now: Timestamp) -> String {
        let Some(member) = &self.member else { return format!("{} is dead", self.name) };
        let (active, may) = (self.records[number].value_at(position_of(part)), self.check_lease(number, part, now));
        let leader = member.leader().map(|leader| leader.name.to_string());
        format!("{}: {active:?}, {may:?}, {leader:?} leads, {:?}", self.name, member.findings())
    }
}
