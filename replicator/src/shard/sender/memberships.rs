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
    vec::Vec,
};

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use crate::{
    ids::{ClusterId, NamespaceId, TaskId},
    io::StreamKey,
    version::Topology,
    workflow::MutableState,
};

/// Which other clusters have a namespace, and which have left it.
#[derive(Debug, Default)]
pub(super) struct Memberships {
    pub(super) all: BTreeMap<(NamespaceId, ClusterId), Membership>,
    /// Whether an earlier release wrote the record. It did not note who left, so any cluster that is not a member may
    /// have.
    pub(super) is_unsure: bool,
    /// Streams of clusters that left a namespace and are back, on which a full resend of it was asked for since. Not
    /// stored: after a restart they may ask once more.
    pub(super) asked: BTreeSet<(NamespaceId, StreamKey)>,
    /// Clusters that left a namespace and are back. They get its new runs before they have asked for anything.
    pub(super) back: BTreeSet<(NamespaceId, ClusterId)>,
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
    pub(super) fn unasked(&self, key: StreamKey) -> impl Iterator<Item = NamespaceId> + '_ {
        let of_cluster = self.all.iter().filter(move |((_, cluster), _)| *cluster == key.cluster);
        let left = of_cluster.filter(|(_, membership)| membership.absence().is_some()).map(|((id, _), _)| *id);
        left.filter(move |id| !self.asked.contains(&(*id, key)))
    }

    /// A cluster has had everything that these streams of it asked for. Answers whether that changes anything.
    pub(super) fn on_resent(&mut self, cluster: ClusterId, streams: &BTreeSet<StreamKey>) -> bool {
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

    pub(super) fn of_namespace(&self, id: NamespaceId) -> impl Iterator<Item = (ClusterId, Membership)> + '_ {
        let all = (id, ClusterId(i32::MIN))..=(id, ClusterId(i32::MAX));
        self.all.range(all).map(|((_, cluster), membership)| (*cluster, *membership))
    }
}

/// What a cluster has of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Membership {
    /// It has the namespace.
    Stays,
    /// It left, and has not had a full resend since.
    Left(Absence),
    /// It left, is back, and has asked for a full resend.
    Asks(Absence),
}

impl Membership {
    pub(super) fn absence(self) -> Option<Absence> {
        match self {
            Self::Stays => None,
            Self::Left(absence) | Self::Asks(absence) => Some(absence),
        }
    }
}

/// What a cluster that left still has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Absence {
    /// Everything up to this task.
    pub(super) acked: TaskId,
    /// Nothing that was written from this moment on.
    pub(super) left: TaskId,
}

impl Absence {
    /// That of a cluster which has had nothing from this one.
    pub(super) const ALWAYS: Self = Self { acked: TaskId(0), left: TaskId(1) };
}

/// What shows which clusters may have a removed run.
pub(crate) struct Spread {
    /// When it was first written here.
    born: TaskId,
    /// The replication task with its end, if this cluster wrote that.
    told: TaskId,
    /// Clusters that wrote to it.
    writers: Vec<ClusterId>,
}

impl Spread {
    pub(crate) fn of(state: &MutableState, topology: &Topology) -> Self {
        let items = state.histories.all().iter().flat_map(|history| history.versions.items());
        let writers = items.filter_map(|item| topology.owner(item.version));
        Self { born: state.local.born, told: state.local.told, writers: writers.collect() }
    }

    /// The last task that a cluster needs to know of the run's end, which came before the task `ended`.
    pub(crate) fn end(&self, ended: TaskId) -> TaskId {
        ended.max(self.told)
    }

    /// The task from which on a cluster may have the run.
    pub(super) fn begin_for(&self, cluster: ClusterId) -> TaskId {
        if self.writers.contains(&cluster) { TaskId(0) } else { self.born }
    }

    /// Whether several clusters wrote to it. One that misses an acknowledgement sends its part again, without the end.
    pub(crate) fn has_moved(&self) -> bool {
        self.writers.windows(2).any(|pair| pair[0] != pair[1])
    }
}
