//! Which clusters may still have a copy of a run that is removed here.
//!
//! A cluster that is disconnected keeps its copy of a run open, even when the run closes and is removed here. So it has
//! to learn of the removal later. A record of every removed run would be too much. But a run can only be open there if
//! it began before the cluster disconnected and closed afterwards. Only such a run leaves a tombstone, so there are
//! never more than runs that were open when the cluster disconnected. A cluster that no longer has the namespace counts
//! as disconnected since it left.
//!
//! A cluster may be disconnected from this one alone, and receive new runs from a third. So runs to which it wrote are
//! remembered, too. Of other runs it learns by their replication tasks, which are kept for it after the events are
//! gone.
//!
//! "Before" and "afterwards" compare task ids of this shard. No clocks are compared.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::ToString,
    vec::Vec,
};

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use super::Shard;
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, TaskId, WorkflowKey},
    io::StreamKey,
    stream::Source,
    time::Timestamp,
    version::{ClusterName, Topology},
    workflow::MutableState,
};

/// Which other clusters have a namespace, and which have left it.
#[derive(Debug, Default)]
pub(super) struct Memberships {
    all: BTreeMap<(NamespaceId, ClusterId), Membership>,
    /// Whether an earlier release wrote the record. It did not note who left, so any cluster that is not a member may
    /// have.
    is_unsure: bool,
    /// Streams of clusters that left a namespace and are back, on which a full resend of it was asked for since. Not
    /// stored: after a restart they may ask once more.
    asked: BTreeSet<(NamespaceId, StreamKey)>,
    /// Clusters that left a namespace and are back. They get its new runs before they have asked for anything.
    back: BTreeSet<(NamespaceId, ClusterId)>,
}

/// What a cluster has of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Membership {
    /// It has the namespace.
    Stays,
    /// It left, and has not had a full resend since.
    Left(Absence),
    /// It left, is back, and has asked for a full resend.
    Asks(Absence),
}

/// What a cluster that left still has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Absence {
    /// Everything up to this task.
    acked: TaskId,
    /// Nothing that was written from this moment on.
    left: TaskId,
}

impl Absence {
    /// That of a cluster which has had nothing from this one.
    const ALWAYS: Self = Self { acked: TaskId(0), left: TaskId(1) };
}

impl Membership {
    fn absence(self) -> Option<Absence> {
        match self {
            Self::Stays => None,
            Self::Left(absence) | Self::Asks(absence) => Some(absence),
        }
    }
}

impl Memberships {
    /// Read from the shard's record.
    pub(super) fn of(record: &ShardRecord) -> Self {
        let read = |row: &stored::Membership| {
            let namespace = NamespaceId::from_bytes(row.namespace.as_ref().try_into().ok()?);
            let absence = Absence { acked: TaskId(row.heard), left: TaskId(row.left) };
            let membership = match (row.left, row.has_asked) {
                (0, _) => Membership::Stays,
                (_, false) => Membership::Left(absence),
                (_, true) => Membership::Asks(absence),
            };
            Some(((namespace, ClusterId(row.cluster_id)), membership))
        };
        let is_unsure = !record.has_memberships && *record != ShardRecord::default();
        Self { all: record.memberships.iter().filter_map(read).collect(), is_unsure, ..Self::default() }
    }

    /// Put them into the shard's record.
    pub(super) fn store(&self, record: &mut ShardRecord) {
        let write = |((namespace, cluster), membership): (&(NamespaceId, ClusterId), &Membership)| stored::Membership {
            namespace: Bytes::copy_from_slice(namespace.as_bytes()),
            cluster_id: cluster.0,
            left: membership.absence().map_or(0, |absence| absence.left.0),
            heard: membership.absence().map_or(0, |absence| absence.acked.0),
            has_asked: matches!(membership, Membership::Asks(_)),
        };
        record.memberships = self.all.iter().map(write).collect();
        record.has_memberships = true;
    }

    /// A shard of a cluster asks for a full resend of a namespace.
    pub(super) fn ask(&mut self, key: StreamKey, id: NamespaceId) {
        let Some(membership) = self.all.get_mut(&(id, key.cluster)) else { return };
        let Some(absence) = membership.absence() else { return };
        *membership = Membership::Asks(absence);
        self.asked.insert((id, key));
    }

    /// Whether a cluster has left a namespace, and has not had a full resend since.
    pub(super) fn was_out(&self, cluster: ClusterId, id: NamespaceId) -> bool {
        self.all.get(&(id, cluster)).is_some_and(|membership| membership.absence().is_some())
    }

    /// Namespaces that a cluster has left, and of which one of its shards has not asked for a full resend since.
    fn unasked(&self, key: StreamKey) -> impl Iterator<Item = NamespaceId> + '_ {
        let of_cluster = self.all.iter().filter(move |((_, cluster), _)| *cluster == key.cluster);
        let left = of_cluster.filter(|(_, membership)| membership.absence().is_some()).map(|((id, _), _)| *id);
        left.filter(move |id| !self.asked.contains(&(*id, key)))
    }

    /// A cluster has had everything that these streams of it asked for. Answers whether that changes anything.
    fn on_resent(&mut self, cluster: ClusterId, streams: &BTreeSet<StreamKey>) -> bool {
        let mut changed = false;
        for ((id, of), membership) in &mut self.all {
            let is_back = *of == cluster && matches!(membership, Membership::Asks(_));
            if is_back && streams.iter().all(|stream| self.asked.contains(&(*id, *stream))) {
                *membership = Membership::Stays;
                self.asked.retain(|(namespace, key)| namespace != id || key.cluster != cluster);
                changed = true;
            }
        }
        changed
    }

    fn of_namespace(&self, id: NamespaceId) -> impl Iterator<Item = (ClusterId, Membership)> + '_ {
        let all = (id, ClusterId(i32::MIN))..=(id, ClusterId(i32::MAX));
        self.all.range(all).map(|((_, cluster), membership)| (*cluster, *membership))
    }
}

/// What shows which clusters may have a removed run.
pub(super) struct Spread {
    /// When it was first written here.
    born: TaskId,
    /// The replication task with its end, if this cluster wrote that.
    told: TaskId,
    /// Clusters that wrote to it.
    writers: Vec<ClusterId>,
}

impl Spread {
    pub(super) fn of(state: &MutableState, topology: &Topology) -> Self {
        let items = state.histories.all().iter().flat_map(|history| history.versions.items());
        let writers = items.filter_map(|item| topology.owner(item.version));
        Self { born: state.local.born, told: state.local.told, writers: writers.collect() }
    }

    /// Whether several clusters wrote to it. One that misses an acknowledgement sends its part again, without the end.
    pub(super) fn has_moved(&self) -> bool {
        self.writers.windows(2).any(|pair| pair[0] != pair[1])
    }
}

impl Shard {
    /// Note which other clusters have a namespace, and which have left it.
    pub(super) fn note_members(&mut self, now: Timestamp, id: NamespaceId) {
        let Some(namespace) = self.namespaces.get(&id).filter(|_| self.is_record_read && self.storage.is_owned())
        else {
            return;
        };
        let (here, is_global) = (self.topology.current_id(), namespace.is_global);
        let members: Vec<ClusterId> =
            namespace.members().filter_map(|name| self.topology.id_of(name)).filter(|id| *id != here).collect();
        for (cluster, membership) in Vec::from_iter(self.memberships.of_namespace(id)) {
            if !members.contains(&cluster) {
                self.note_left(now, id, cluster);
            } else if membership != Membership::Stays {
                self.memberships.back.insert((id, cluster));
            }
        }
        let stays = |cluster: &ClusterId| self.memberships.all.get(&(id, *cluster)) == Some(&Membership::Stays);
        self.recoveries.ask_too(id, members.iter().copied().filter(|cluster| !stays(cluster)));
        let known = |cluster: &ClusterId| self.memberships.all.contains_key(&(id, *cluster));
        // Whoever joins while this cluster is out does not ask it for a full resend, and has to be reminded later.
        let is_out = !self.is_member(here, id) && self.memberships.of_namespace(id).next().is_some();
        let joined = if is_out { Membership::Left(Absence::ALWAYS) } else { Membership::Stays };
        let new = members.iter().filter(|cluster| !known(cluster)).map(|cluster| (*cluster, joined));
        let new: Vec<_> = new.collect();
        let others = self.topology.clusters().map(|(_, id)| id).filter(|id| *id != here);
        let unsure = others.filter(|id| self.memberships.is_unsure && is_global && !members.contains(id));
        let unsure = unsure.filter(|id| !known(id)).map(|id| (id, Membership::Left(self.absence_of(id))));
        let unsure: Vec<_> = unsure.collect();
        for (cluster, membership) in new.into_iter().chain(unsure) {
            self.memberships.all.insert((id, cluster), membership);
            self.memberships.asked.retain(|(namespace, key)| *namespace != id || key.cluster != cluster);
            self.chores.record = Some(now);
        }
    }

    /// Remind clusters of namespaces that they have again after they had left them, if they have not asked for a full
    /// resend since. A cluster that was disconnected all the time does not know that it had left.
    pub(super) fn remind_of_rejoined(&mut self) {
        if planted(Defect::ReturnIsNotTold) {
            return;
        }
        let open: Vec<StreamKey> = self.sources.values().filter(|source| source.is_open).map(|s| s.key).collect();
        for key in open {
            let left = self.memberships.unasked(key);
            let is_shared =
                |id: &_| self.is_member(key.cluster, *id) && self.is_member(self.topology.current_id(), *id);
            let rejoined: BTreeSet<NamespaceId> = left.filter(is_shared).collect();
            let Some(source) = self.sources.get_mut(&key) else { continue };
            let news: Vec<_> = rejoined.difference(&source.reminded).map(NamespaceId::to_string).collect();
            source.reminded = rejoined;
            if !news.is_empty() {
                self.send_rejoined(key, news);
            }
        }
    }

    /// Note which clusters are not known any more. They keep what they have of namespaces.
    pub(super) fn note_gone(&mut self, now: Timestamp, topology: &Topology) {
        let gone = self.memberships.all.keys().copied().filter(|(_, cluster)| topology.name_of(*cluster).is_none());
        for (id, cluster) in Vec::from_iter(gone) {
            self.note_left(now, id, cluster);
        }
    }

    /// A cluster does not have a namespace now.
    fn note_left(&mut self, now: Timestamp, id: NamespaceId, cluster: ClusterId) {
        let (key, mut absence) = ((id, cluster), self.absence_of(cluster));
        match (self.memberships.all[&key], self.memberships.back.remove(&key)) {
            (Membership::Stays, _) => {}
            (Membership::Left(_), false) => return,
            // It left again before it had everything. It still lacks what it lacked, and may have newer runs.
            (Membership::Left(before) | Membership::Asks(before), _) => absence.acked = before.acked,
        }
        self.memberships.all.insert(key, Membership::Left(absence));
        self.memberships.asked.retain(|(namespace, stream)| (*namespace, stream.cluster) != key);
        self.chores.record = Some(now);
    }

    /// What a cluster has of namespaces that it leaves now.
    fn absence_of(&self, cluster: ClusterId) -> Absence {
        let streams = self.sources.values().filter(|source| source.key.cluster == cluster);
        let acked = streams.map(|source| source.acked).min().unwrap_or_default();
        // Even if it is disconnected: the queue keeps for it what was written until now.
        Absence { acked, left: self.storage.drawn_end().max(TaskId(1)) }
    }

    /// A peer acknowledged something: perhaps its full resend is complete.
    pub(super) fn note_resent(&mut self, now: Timestamp, key: StreamKey) {
        let floor = self.replication.floor();
        let Some(source) = self.sources.get_mut(&key) else { return };
        if source.acked < floor || !self.seeders.are_through(key, source.acked) {
            return;
        }
        let mut changed = core::mem::take(&mut source.lacks_some);
        let joined = self.topology.joined(self.id, key.cluster).map(|shard| StreamKey { shard, ..key });
        let streams = self.sources.keys().copied().filter(|stream| stream.cluster == key.cluster);
        let streams: BTreeSet<StreamKey> = joined.chain(streams).collect();
        let is_through = |stream: &StreamKey| {
            let source = self.sources.get(stream).filter(|source| source.is_open);
            source.is_some_and(|source| self.seeders.are_through(*stream, source.acked))
        };
        if streams.iter().all(is_through) {
            changed |= self.memberships.on_resent(key.cluster, &streams);
        }
        if changed {
            self.chores.record = Some(now);
        }
    }

    /// Clusters that have not received the end of a run, which is the task `ended`, and so may have it open.
    pub(super) fn holders(&self, workflow: &WorkflowKey, spread: &Spread, ended: TaskId) -> Vec<ClusterId> {
        let ended = ended.max(spread.told);
        let others = self.memberships.of_namespace(workflow.namespace);
        let may_have = |(cluster, membership): &(ClusterId, Membership)| {
            let born = if spread.writers.contains(cluster) { TaskId(0) } else { spread.born };
            let is_away = |absence: Absence| born <= absence.left && absence.acked < ended;
            let absence = membership.absence().filter(|_| !planted(Defect::LeaverIsForgotten));
            absence.is_some_and(is_away)
                || self.streams_of(*cluster, workflow).any(|source| source.may_have_open(born, ended))
        };
        others.filter(may_have).map(|(cluster, _)| cluster).collect()
    }

    /// Whether a cluster has received all that this shard wrote of a workflow up to a task.
    pub(super) fn has_heard(&self, cluster: ClusterId, workflow: &WorkflowKey, task: TaskId) -> bool {
        let membership = self.memberships.all.get(&(workflow.namespace, cluster));
        let mut streams = self.streams_of(cluster, workflow).peekable();
        membership == Some(&Membership::Stays)
            && streams.peek().is_some()
            && streams.all(|source| task <= source.acked && !source.lacks_some)
    }

    /// Whether a cluster has applied all that this shard wrote of a namespace under lower ids, full resends included.
    pub(super) fn has_applied(&self, to: &ClusterName, id: NamespaceId, mark: TaskId) -> bool {
        let Some(cluster) = self.topology.id_of(to) else { return false };
        let is_through = |source: &Source| {
            let is_resent = !source.lacks_some && self.seeders.are_heard(source.key, source.acked);
            is_resent && source.has_all(id, mark)
        };
        let mut streams = self.sources.values().filter(|source| source.key.cluster == cluster).peekable();
        // While a stream is not there yet, nobody knows what the peer's shard at its end has.
        let mut joined = self.topology.joined(self.id, cluster);
        let is_there = |shard| self.sources.keys().any(|key| (key.cluster, key.shard) == (cluster, shard));
        self.memberships.all.get(&(id, cluster)) == Some(&Membership::Stays)
            && !self.is_seeding(to, id)
            && streams.peek().is_some()
            && joined.all(is_there)
            && streams.all(is_through)
    }

    /// Whether a cluster has a namespace now.
    pub(super) fn is_member(&self, cluster: ClusterId, id: NamespaceId) -> bool {
        let name = self.topology.name_of(cluster);
        name.zip(self.namespaces.get(&id)).is_some_and(|(name, namespace)| namespace.is_on(name))
    }

    fn streams_of(&self, cluster: ClusterId, workflow: &WorkflowKey) -> impl Iterator<Item = &Source> {
        let of_cluster = self.sources.values().filter(move |source| source.key.cluster == cluster);
        of_cluster.filter(move |source| self.topology.is_way_of(workflow, cluster, cluster, source.key.shard))
    }
}
