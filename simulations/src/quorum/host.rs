//! One member's process, its disk, and its cluster's view of the namespaces.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use quorum::{
    Decisions, Identity, Malformed, Member, MemberId, Output, Peer, Standing, Steady, Tenure, What, decisions::Versions,
};
use replicator::{
    ids::{ClusterId, NamespaceId},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

use super::{BEGIN, copies::Copies, namespace, plan::Plan, steady};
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
    store: u64,
    ids: Random,
    rate: i64,
    /// The process incarnation: counts the starts of the process.
    pub(super) life: u64,
    pub(super) is_up: bool,
    pub(super) is_asleep: bool,
    /// Whether the host is permanently down.
    pub(super) is_gone: bool,
    /// Whether its store has failed permanently while its process keeps running.
    pub(super) is_storeless: bool,
    pub(super) buffered: Vec<proto::meridian::quorum::v1::Packet>,
    /// The members that its packets do not reach.
    pub(super) cut: BTreeSet<usize>,
    /// The extra delay of packets to this host.
    pub(super) lag: Duration,
    pub(super) sick_since: Option<Timestamp>,
    /// Each namespace's active cluster and failover version, as this cluster knows them. Durable.
    pub(super) records: Vec<(ClusterName, FailoverVersion)>,
    /// The cluster's writes, by namespace. Durable.
    pub(super) copies: Vec<Copies>,
    clusters: Vec<ClusterName>,
    tenure: Tenure,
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
            store: 1,
            ids: Random::of(seed, "quorum's ids", number as u64),
            rate: plan.rates[number],
            life: 0,
            is_up: false,
            is_asleep: false,
            is_gone: false,
            is_storeless: false,
            buffered: Vec::new(),
            cut: BTreeSet::new(),
            lag: Duration::ZERO,
            sick_since: None,
            records: vec![(name(0), FailoverVersion(1)); plan.namespaces],
            copies: vec![Copies::new(plan.clusters); plan.namespaces],
            clusters: (0..plan.clusters).map(name).collect(),
            tenure: Tenure::default(),
        }
    }

    fn clock(&self, now: Timestamp) -> Steady {
        steady(now.since(BEGIN), self.rate)
    }

    /// Whether both its process and its store are up.
    pub(super) fn can_write(&self) -> bool {
        self.is_up && !self.is_storeless
    }

    /// Whether its lease lasts beyond `time`.
    pub(super) fn is_leased_at(&self, time: Timestamp) -> bool {
        Some(self.clock(time)) < self.tenure.lease
    }

    /// Whether it would still know after a restart that a namespace needs a lease at a revision.
    pub(super) fn has_stored_need(&self, id: NamespaceId, revision: u64) -> bool {
        let known = self.member.as_ref().and_then(|member| member.decisions().namespaces.get(&id));
        let since = known.map(|governed| governed.governed_from).filter(|since| *since <= revision);
        since.is_none_or(|since| since <= self.tenure.decisions.index)
    }

    /// Starts the process. Returns the new process incarnation.
    pub(super) fn start(&mut self, now: Timestamp, seed: u64) -> u64 {
        self.life += 1;
        self.is_up = true;
        let id = MemberId(self.ids.number() | 1);
        let me = Peer {
            id,
            name: self.name.clone(),
            address: format!("h{}:1", self.number),
            versions: self.versions,
            joined: 0,
        };
        let identity = Identity { me, life: self.store, is_restored: self.store > 1 };
        let member = Member::new(identity, self.disk.as_deref(), seed, self.clock(now));
        let mut member = member.expect("the member can read its own state");
        if self.versions.is_some() {
            for (number, record) in self.records.iter().enumerate() {
                member.handle_record(namespace(number), Some(record.clone()));
            }
        }
        self.tenure = member.tenure();
        self.member = Some(member);
        self.life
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
        self.store += 1;
    }

    pub(super) fn found(&mut self) {
        self.with(|member| _ = member.found());
    }

    fn with<T>(&mut self, act: impl FnOnce(&mut Member) -> T) -> Option<T> {
        let member = self.member.as_mut()?;
        let done = act(member);
        self.tenure = member.tenure();
        Some(done)
    }

    pub(super) fn tick(&mut self, now: Timestamp) {
        // A store that stays slow for long fails.
        let is_down = |lasted: Duration| self.is_storeless || 8 <= lasted.as_secs();
        let trouble = |lasted| quorum::Trouble { text: "sick".to_owned(), lasted, is_down: is_down(lasted) };
        let (steady, sick) = (self.clock(now), self.sick_since.map(|since| trouble(now.since(since))));
        let mut standings: BTreeMap<NamespaceId, Standing> = BTreeMap::new();
        if self.versions.is_some() {
            for (number, copies) in self.copies.iter_mut().enumerate() {
                standings.insert(namespace(number), copies.standing(now, &self.clusters));
            }
        }
        self.with(|member| {
            member.handle_state(sick, standings);
            member.handle_time(steady, now);
        });
        for number in 0..self.copies.len() {
            if self.can_write() && self.answers(number, now).is_some() {
                self.copies[number].write(now, &self.clusters);
            }
        }
    }

    pub(super) fn hear(
        &mut self,
        now: Timestamp,
        packet: &proto::meridian::quorum::v1::Packet,
    ) -> Result<(), Malformed> {
        let steady = self.clock(now);
        self.with(|member| member.handle_packet(steady, packet)).unwrap_or(Ok(()))
    }

    pub(super) fn written(&mut self, bytes: Bytes) {
        if self.life.is_multiple_of(2) || self.backup.is_none() {
            self.backup = self.disk.replace(bytes);
        } else {
            self.disk = Some(bytes);
        }
        self.with(Member::handle_written);
    }

    pub(super) fn poll(&mut self) -> Option<Output> {
        self.with(Member::poll).flatten()
    }

    pub(super) fn wish(&mut self, what: What, is_yielded: bool) {
        self.with(|member| member.wish("operator".into(), "a wish".into(), what, is_yielded));
    }

    /// Sets or clears the synchronous replica for which callers wait.
    pub(super) fn pair(&mut self, number: usize, partner: Option<ClusterName>) {
        self.copies[number].pair(partner);
        self.with(|member| member.handle_paired(namespace(number)));
    }

    /// Applies a namespace record from another cluster or from the quorum.
    pub(super) fn learn(&mut self, number: usize, record: (ClusterName, FailoverVersion)) {
        if self.records[number].1 < record.1 {
            self.records[number] = record.clone();
            self.with(|member| member.handle_record(namespace(number), Some(record)));
        }
    }

    /// Applies the quorum's decisions to the namespace records. Returns the records that changed.
    pub(super) fn follow(&mut self, decisions: &Decisions) -> Vec<(usize, (ClusterName, FailoverVersion))> {
        if self.versions.is_none() {
            return Vec::new();
        }
        let mut news = Vec::new();
        for number in 0..self.records.len() {
            let Some(governed) = decisions.namespaces.get(&namespace(number)) else { continue };
            if self.records[number].1 < governed.version {
                let record = (governed.holder.clone(), governed.version);
                self.learn(number, record.clone());
                news.push((number, record));
            }
        }
        news
    }

    /// The failover version under which this cluster serves a namespace, if it does.
    pub(super) fn answers(&self, number: usize, now: Timestamp) -> Option<FailoverVersion> {
        let (active, version) = &self.records[number];
        let may = self.tenure.check(&self.name, namespace(number), *version, self.clock(now)).is_ok();
        (self.is_up && !self.is_asleep && *active == self.name && may).then_some(*version)
    }

    pub(super) fn id(&self) -> Option<MemberId> {
        self.member.as_ref().map(|member| member.me().id)
    }

    pub(super) fn peer(&self) -> Option<Peer> {
        self.member.as_ref().map(|member| member.me().clone())
    }

    pub(super) fn decisions(&self) -> Option<Arc<Decisions>> {
        self.member.as_ref().filter(|member| member.group() != 0).map(|member| member.decisions().clone())
    }

    /// The names of the members that this one has lost contact with while it leads.
    pub(super) fn misses(&self) -> Vec<ClusterName> {
        self.member.iter().flat_map(Member::silent).map(|peer| peer.name.clone()).collect()
    }

    pub(super) fn is_led(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.leader().is_some())
    }

    /// Whether a member is a voter, as far as this one knows.
    pub(super) fn knows_voter(&self, id: MemberId) -> bool {
        self.member.as_ref().is_some_and(|member| member.is_voter(id))
    }

    /// Explains why this cluster does not serve a namespace.
    pub(super) fn excuse(&self, number: usize, now: Timestamp) -> String {
        let Some(member) = &self.member else { return format!("{} is dead", self.name) };
        let (active, version) = &self.records[number];
        let may = self.tenure.check(&self.name, namespace(number), *version, self.clock(now));
        let leader = member.leader().map(|leader| leader.name.to_string());
        format!("{}: {active} is active under {version}, {may:?}, {leader:?} leads, {:?}", self.name, member.findings())
    }
}
