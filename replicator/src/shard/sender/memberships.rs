//! Tracks which clusters may still have a copy of a run that is removed here.
//!
//! A disconnected cluster keeps its copy of a run open even when the run closes and is removed here, so it must learn
//! of the removal later. Recording every removed run would be too expensive. But a run can only be open there if it
//! started before the cluster disconnected and closed afterwards. Only such a run leaves a tombstone, so there are
//! never more tombstones than runs that were open when the cluster disconnected. A cluster that has left the namespace
//! counts as disconnected since it left.
//!
//! A cluster may be disconnected from this one only, and receive new runs from a third. So runs to which it wrote are
//! remembered, too. It learns of other runs from their replication tasks, which are retained for it after the events
//! are deleted. If a peer closed the run, that peer's frontier tells who lacks the close (`frontier.rs`).
//!
//! "Before" and "afterwards" compare task ids, never clocks.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use bytes::Bytes;
use proto::meridian::persistence::{v1 as stored, v1::ShardRecord};

use crate::{
    ids::{ClusterId, NamespaceId, TaskId},
    io::StreamKey,
    ndc::RunClock,
    tables::Table,
    version::Topology,
    workflow::{MutableState, chains::record::StartClock},
};

/// Which other clusters are members of each namespace, and which have left it.
#[derive(Debug, Default)]
pub(super) struct Memberships {
    pub(super) known: Table<(NamespaceId, ClusterId), ()>,
    /// Those of them that are not simply members.
    absent: BTreeMap<(NamespaceId, ClusterId), Membership>,
    /// Whether the record is from before departures were tracked. Any cluster that is not a
    /// member may then have left.
    pub(super) has_untracked_departures: bool,
    /// The streams on which a rejoined cluster has requested a resync of the namespace. Not persisted: after a restart
    /// the cluster may request it once more.
    pub(super) resync_requested: BTreeSet<(NamespaceId, StreamKey)>,
    /// Clusters that left a namespace and have rejoined. They receive its new runs before they have requested a resync.
    pub(super) rejoined: BTreeSet<(NamespaceId, ClusterId)>,
}

impl Memberships {
    /// Reads the memberships from the shard record.
    pub(super) fn from_record(record: &ShardRecord) -> Self {
        let read = |row: &stored::Membership| {
            let namespace = NamespaceId::from_bytes(row.namespace.as_ref().try_into().ok()?);
            let absence = Absence { acked: TaskId(row.heard), left_at: TaskId(row.left) };
            let membership = match (row.left, row.has_asked) {
                (0, _) => Membership::Member,
                (_, false) => Membership::Left(absence),
                (_, true) => Membership::Resyncing(absence),
            };
            Some(((namespace, ClusterId(row.cluster_id)), membership))
        };
        let has_untracked_departures = !record.has_memberships;
        let mut memberships = Self { has_untracked_departures, ..Self::default() };
        record.memberships.iter().filter_map(read).for_each(|(key, membership)| memberships.set(key, membership));
        memberships
    }

    /// A cluster's membership of a namespace, unless it has never had one.
    pub(super) fn get(&self, key: (NamespaceId, ClusterId)) -> Option<Membership> {
        self.known.contains_key(&key).then(|| self.absent.get(&key).copied().unwrap_or(Membership::Member))
    }

    pub(super) fn set(&mut self, key: (NamespaceId, ClusterId), membership: Membership) {
        self.known.insert(key, ());
        match membership {
            Membership::Member => self.absent.remove(&key),
            Membership::Left(_) | Membership::Resyncing(_) => self.absent.insert(key, membership),
        };
    }

    /// Forgets a cluster that will never return.
    pub(super) fn forget(&mut self, cluster: ClusterId) {
        for key in Vec::from_iter(self.known.keys().filter(|(_, member)| *member == cluster)) {
            self.known.remove(&key);
            self.absent.remove(&key);
            self.rejoined.remove(&key);
        }
        self.resync_requested.retain(|(_, stream)| stream.cluster != cluster);
    }

    pub(super) fn all(&self) -> impl Iterator<Item = ((NamespaceId, ClusterId), Membership)> + '_ {
        self.known.keys().map(|key| (key, self.absent.get(&key).copied().unwrap_or(Membership::Member)))
    }

    /// Saves the memberships to the shard record. A member needs no row if that `is_implied` by the namespace's record.
    pub(super) fn save(&self, record: &mut ShardRecord, is_implied: impl Fn(NamespaceId, ClusterId) -> bool) {
        let write = |((namespace, cluster), membership): ((NamespaceId, ClusterId), Membership)| stored::Membership {
            namespace: Bytes::copy_from_slice(namespace.as_bytes()),
            cluster_id: cluster.0,
            left: membership.absence().map_or(0, |absence| absence.left_at.0),
            heard: membership.absence().map_or(0, |absence| absence.acked.0),
            has_asked: matches!(membership, Membership::Resyncing(_)),
        };
        let needs_row = |((id, cluster), membership): &((NamespaceId, ClusterId), Membership)| {
            *membership != Membership::Member || !is_implied(*id, *cluster)
        };
        record.memberships = self.all().filter(needs_row).map(write).collect();
        record.has_memberships = true;
    }

    /// Records that a peer shard has requested a resync of a namespace.
    pub(super) fn on_resync_requested(&mut self, key: StreamKey, id: NamespaceId) {
        let Some(membership) = self.absent.get_mut(&(id, key.cluster)) else { return };
        let Some(absence) = membership.absence() else { return };
        *membership = Membership::Resyncing(absence);
        self.resync_requested.insert((id, key));
    }

    /// Whether the cluster has left the namespace and has not completed a resync since.
    pub(super) fn needs_resync(&self, cluster: ClusterId, id: NamespaceId) -> bool {
        self.absent.contains_key(&(id, cluster))
    }

    /// The namespaces that the stream's cluster has left, and of which this peer shard has not requested a resync
    /// since.
    pub(super) fn unrequested_resyncs(&self, key: StreamKey) -> impl Iterator<Item = NamespaceId> + '_ {
        let left = self.absent.keys().filter(move |(_, cluster)| *cluster == key.cluster).map(|(id, _)| *id);
        left.filter(move |id| !self.resync_requested.contains(&(*id, key)))
    }

    /// Records that a cluster has received every resync that these streams requested. Returns whether a membership
    /// changed.
    pub(super) fn on_resync_complete(&mut self, cluster: ClusterId, streams: &BTreeSet<StreamKey>) -> bool {
        let is_complete = |(id, member): &(NamespaceId, ClusterId), membership: &mut Membership| {
            *member == cluster
                && matches!(membership, Membership::Resyncing(_))
                && streams.iter().all(|stream| self.resync_requested.contains(&(*id, *stream)))
        };
        let completed: BTreeMap<_, _> = self.absent.extract_if(.., is_complete).collect();
        self.resync_requested.retain(|(id, key)| !completed.contains_key(&(*id, key.cluster)));
        !completed.is_empty()
    }

    pub(super) fn of_namespace(&self, id: NamespaceId) -> impl Iterator<Item = (ClusterId, Membership)> + '_ {
        let keys = self.known.keys_from((id, ClusterId(i32::MIN))).take_while(move |(of, _)| *of == id);
        keys.filter_map(|key| Some((key.1, self.get(key)?)))
    }
}

/// A cluster's membership of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Membership {
    /// The cluster is a member.
    Member,
    /// The cluster left, and has not completed a resync since.
    Left(Absence),
    /// The cluster left, has rejoined, and has requested a resync.
    Resyncing(Absence),
}

impl Membership {
    pub(super) fn absence(self) -> Option<Absence> {
        match self {
            Self::Member => None,
            Self::Left(absence) | Self::Resyncing(absence) => Some(absence),
        }
    }
}

/// Bounds what a cluster that left a namespace still has of it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Absence {
    /// The cluster has everything up to this task.
    pub(super) acked: TaskId,
    /// The cluster has nothing that was written from this task id on.
    pub(super) left_at: TaskId,
}

impl Absence {
    /// The absence of a cluster that has never received anything from this one.
    pub(super) const ALWAYS: Self = Self { acked: TaskId(0), left_at: TaskId(1) };
}

/// The facts about a removed run that determine which clusters may have a copy.
pub(crate) struct RunFootprint {
    /// The position of the run's first event among the writes of its cluster.
    start_clock: StartClock,
    /// The shard's next task id when the run was first written here. Zero if any peer may have had the run before.
    start_task_id: TaskId,
    /// The replication task that carries the run's close, if this cluster wrote it.
    close_task_id: TaskId,
    /// The clusters that wrote to the run.
    writers: Vec<ClusterId>,
    /// The task id of the close event, if this cluster wrote it.
    own_close: Option<TaskId>,
    /// The close, if a peer wrote it.
    pub(super) remote_close: Option<RemoteClose>,
    is_open: bool,
    has_expired_remotely: bool,
}

/// A close that a peer wrote, with task ids of that peer's shard.
#[derive(Clone, Copy)]
pub(super) struct RemoteClose {
    pub(super) writer: ClusterId,
    /// The run's first event, unless other clusters have written to the run.
    pub(super) started: Option<TaskId>,
    pub(super) closed: TaskId,
}

impl RunFootprint {
    /// `backup_end`: after a restore of the store, an upper bound of the task ids that were assigned before it.
    pub(crate) fn from_state(state: &MutableState, topology: &Topology, backup_end: Option<TaskId>) -> Self {
        let items = state.histories.all().iter().flat_map(|history| history.versions.items());
        let writers: Vec<_> = items.filter_map(|item| topology.owner(item.version)).collect();
        let (start, end) = (RunClock::at_start(state), RunClock::from_state(state));
        let closer = topology.owner(end.version).filter(|closer| *closer != topology.current_id() && !state.is_open());
        let remote_close = closer.map(|writer| RemoteClose {
            writer,
            started: writers.iter().all(|other| *other == writer).then_some(start.task),
            closed: end.task,
        });
        // A run that a peer has sent back after a restore was replicated long before its first write here.
        let first_write = state.local.first_write.earliest();
        let came_back =
            topology.is_mine(start.version) && backup_end.is_some_and(|end| start.task < end && end <= first_write);
        Self {
            start_clock: state.start_clock(),
            start_task_id: if came_back { TaskId(0) } else { first_write },
            close_task_id: state.local.close_replication_task_id,
            writers,
            own_close: (topology.is_mine(end.version) && !state.is_open()).then_some(end.task),
            remote_close,
            is_open: state.is_open(),
            has_expired_remotely: state.is_closed_remotely(),
        }
    }

    /// The last task that a cluster must receive to know that the run has closed, given that it closed before the task
    /// `ended`.
    pub(crate) fn end_task_id(&self, ended: TaskId) -> TaskId {
        ended.max(self.close_task_id)
    }

    pub(crate) fn start_clock(&self) -> StartClock {
        self.start_clock
    }

    /// Whether another cluster wrote the close.
    pub(crate) fn is_closed_by_peer(&self) -> bool {
        self.remote_close.is_some()
    }

    /// Whether the close never arrived here.
    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether another cluster has closed the run on another branch, and has removed it.
    pub(crate) fn has_expired_remotely(&self) -> bool {
        self.has_expired_remotely
    }

    /// The task id from which the cluster may have the run.
    pub(super) fn start_task_id_for(&self, cluster: ClusterId) -> TaskId {
        // Another writer's part may reach it at any time, and only this cluster sends the close.
        let is_sent_by_others = self.own_close.is_some() && self.has_several_writers();
        if is_sent_by_others || self.writers.contains(&cluster) { TaskId(0) } else { self.start_task_id }
    }

    /// Whether this cluster closed the run before it was restored, so that acknowledgements do not prove that a peer has
    /// applied the close. Until the peer `is_resynced`, the close may have come back from another peer, or the peer may
    /// have left the namespace unnoticed. Or the run has won over another since, and the peer may have acknowledged its
    /// tasks when their events were gone.
    pub(super) fn may_be_unknown_after(&self, backup_end: TaskId, is_resynced: impl FnOnce() -> bool) -> bool {
        self.own_close.is_some_and(|close| close < backup_end) && (self.start_task_id == TaskId(0) || !is_resynced())
    }

    /// Whether several clusters wrote to the run. One that misses an acknowledgement resends its part, without the
    /// close.
    pub(crate) fn has_several_writers(&self) -> bool {
        self.writers.windows(2).any(|pair| pair[0] != pair[1])
    }
}
