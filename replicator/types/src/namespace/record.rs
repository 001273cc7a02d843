//! The namespace record that every cluster keeps.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::{
    enums::v1::{self as enums, ArchivalState},
    namespace::v1::BadBinaryInfo,
};

use super::{ClosedRuns, Deletion, Fate, InitialMembers, Restorable, Stamps};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, NamespaceId, StoreIncarnation, WorkflowId},
    placement::{Assignment, IdSet, Placement},
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology},
};

/// A namespace. Clusters merge its settings by `stamps`, and its placement by failover version.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Namespace {
    /// The same in every cluster.
    pub id: NamespaceId,
    /// The name that callers use.
    pub name: String,
    /// Whether the namespace may be used.
    pub state: NamespaceState,
    /// Free text.
    pub description: String,
    /// Free text.
    pub owner_email: String,
    /// Custom entries; merged, never removed.
    pub data: BTreeMap<String, String>,
    /// How long closed runs are kept. Never zero.
    pub retention: Duration,
    /// Archival settings, bad binaries and search attribute aliases.
    pub extra_config: ExtraConfig,
    /// Whether the namespace may be in several clusters. The failover version is 0 if and only if it is local.
    pub is_global: bool,
    /// The active cluster and the failover version of each workflow ID.
    pub placement: Placement,
    /// The configured clusters. Two concurrent changes can leave an active one out: see [`Self::members`].
    pub clusters: Vec<ClusterName>,
    /// The clusters of the registration. A cluster keeps those of the first record that it gets, because its shard records rely on them.
    pub initial_members: InitialMembers,
    /// Whether the active cluster accepts writes.
    pub replication_state: ReplicationState,
    /// Grows with each change of settings. Orders records whose stamps are absent or not comparable.
    pub config_version: i64,
    /// Orders the changes of each setting.
    pub stamps: Stamps,
    /// The highest version that a move has given to only some workflow IDs; zero if there was none.
    pub split_version: FailoverVersion,
    /// The most that the highest version has risen at once, if this cluster has seen it rise. Not replicated.
    pub largest_version_step: Option<i64>,
    /// The latest failovers, oldest first; at most [`Self::MAX_FAILOVER_HISTORY`].
    pub failover_history: Vec<(Timestamp, FailoverVersion)>,
    /// The store incarnation in which this cluster last resumed the namespace after a restore, having asked the other
    /// clusters ([`super::recovery`]). Local to the cluster.
    pub resumed_in: Option<StoreIncarnation>,
    /// A lost store of this cluster may have written under any lower version, so this one never does. Not replicated.
    pub version_floor: FailoverVersion,
    /// A failover takes a version from this one on, because the lost store of a standby may have used lower ones.
    pub min_next_version: FailoverVersion,
    /// When this cluster resumed after a restore, unless a quorum decided that. Local to this cluster.
    pub resumed_at: Option<Timestamp>,
    /// The synchronous replica: the cluster that must have every write before it is acknowledged to the caller. Local
    /// to the cluster, and only used where the namespace is active.
    pub sync_replica: Option<ClusterName>,
    /// The cluster that is to replace the synchronous replica, and must have every write too. Not replicated.
    pub next_sync_replica: Option<ClusterName>,
    /// The latest deletion or restore. `None` if there was none, or if the namespace is removed.
    pub deletion: Option<Deletion>,
}

/// Additional settings of a namespace. A peer replaces the whole record, so a setting that is not sent is deleted
/// there.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ExtraConfig {
    /// Where the histories of closed runs are archived.
    pub history_archival: Archival,
    /// Where the visibility records of closed runs are archived.
    pub visibility_archival: Archival,
    /// Binaries that must not run, by checksum.
    pub bad_binaries: BTreeMap<String, BadBinaryInfo>,
    /// Name of each custom search attribute, by the field that holds it.
    pub search_attribute_aliases: BTreeMap<String, String>,
}

/// The settings of one of the two archives.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Archival {
    /// Whether archival is enabled.
    pub state: ArchivalState,
    /// The location of the archive.
    pub uri: String,
}

/// Whether a namespace may be used. The numbers are the API's.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum NamespaceState {
    /// In use.
    Registered = 1,
    /// Open runs continue; no new runs start.
    Deprecated = 2,
    /// Being removed.
    Deleted = 3,
}

/// Whether the active cluster accepts writes. Local to the cluster that set it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ReplicationState {
    /// Writes are accepted.
    Normal,
    /// Writes are paused, so that peers can catch up before one of them takes over.
    Handover(Pause),
}

/// The target cluster and the deadline of a write pause.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Pause {
    /// The target cluster; `None` if an external caller drives the failover and only requested the pause.
    pub to: Option<ClusterName>,
    /// The active cluster resumes writes at this time, even if the requester of the pause is gone.
    pub until: Timestamp,
    /// The workflows whose writes are paused.
    pub ids: IdSet,
}

impl Namespace {
    /// The assignment of whatever has no workflow ID. Temporal's API shows it as that of the namespace.
    #[must_use]
    pub fn home(&self) -> &Assignment {
        self.placement.home()
    }

    /// The assignment of a workflow.
    #[must_use]
    pub fn assignment(&self, workflow: &WorkflowId) -> &Assignment {
        self.placement.get(workflow)
    }

    /// The record of an ordinary namespace that has the highest assignment of these IDs. It is for code that routes or
    /// judges one share, and must not be stored.
    #[must_use]
    pub fn view_of(&self, ids: &IdSet) -> Self {
        let assignments = self.placement.zip(ids, |it, is_included| is_included.then(|| it.clone()));
        Self {
            placement: Placement::uniform(assignments.highest().as_ref().unwrap_or(self.home()).clone()),
            ..self.clone()
        }
    }

    /// The entry of the data that shows callers the shares of a split namespace. It is computed, and never stored.
    pub const SHARES_KEY: &str = "meridian.shares";

    /// With a cluster's name appended, the entry of the data that says that the cluster is being replaced, and belongs to the namespace.
    /// Its value is the cluster's address, and is empty once the replacement has finished.
    pub const REPLACING_PREFIX: &str = "meridian.replacing.";

    /// The entry of the data that, if it is `false`, keeps the tasks of each share from the workers of other clusters.
    pub const BORROW_WORKERS_KEY: &str = "meridian.borrow-workers";

    /// Whether, in a namespace with this data, a share without workers borrows those of other clusters.
    #[must_use]
    pub fn borrows_workers(data: &BTreeMap<String, String>) -> bool {
        data.get(Self::BORROW_WORKERS_KEY).is_none_or(|value| value != "false")
    }

    /// Whether two workflows may have had different versions at any time since one of them had this one.
    #[must_use]
    pub fn was_split_since(&self, version: FailoverVersion) -> bool {
        self.split_version != FailoverVersion::EMPTY && version <= self.split_version
    }

    /// An upper bound on how far any failover or restore has raised the highest version.
    #[must_use]
    pub fn version_step_bound(&self) -> i64 {
        self.largest_version_step.unwrap_or(self.placement.highest().version.0)
    }

    /// Whether the record pauses a workflow's writes.
    #[must_use]
    pub fn pauses(&self, workflow: &WorkflowId) -> bool {
        self.replication_state.pause().is_some_and(|pause| pause.ids.contains(workflow))
    }

    /// The version from which that of the next failover is counted. IDs that do not move count too, so a later move
    /// never has a lower version, and a rebuilt cluster never gets one that it has had.
    #[must_use]
    pub fn failover_base(&self) -> FailoverVersion {
        self.placement.highest().version.max(self.min_next_version)
    }

    /// The entry of the data for [`Self::retries_lost_activities`]. It is not in the quorum's log, because a forced
    /// failover needs no quorum.
    pub const RETRY_ACTIVITIES_KEY: &str = "meridian.retry-activities";

    /// Whether a failover retries the activity attempts that a lost cluster had started.
    #[must_use]
    pub fn retries_lost_activities(&self) -> bool {
        self.data.get(Self::RETRY_ACTIVITIES_KEY).is_some_and(|value| value == "true")
    }

    /// The maximum length of the failover history.
    pub const MAX_FAILOVER_HISTORY: usize = 10;

    /// Creates a local namespace of `cluster` with minimal settings.
    #[must_use]
    pub fn local(id: NamespaceId, name: impl Into<String>, cluster: ClusterName, retention: Duration) -> Self {
        Self {
            id,
            name: name.into(),
            state: NamespaceState::Registered,
            description: String::new(),
            owner_email: String::new(),
            data: BTreeMap::new(),
            retention,
            extra_config: ExtraConfig::default(),
            is_global: false,
            placement: Placement::whole(cluster.clone(), FailoverVersion::EMPTY),
            clusters: alloc::vec![cluster],
            initial_members: InitialMembers::default(),
            replication_state: ReplicationState::Normal,
            config_version: 0,
            stamps: Stamps::default(),
            split_version: FailoverVersion::EMPTY,
            largest_version_step: None,
            failover_history: Vec::new(),
            resumed_in: None,
            version_floor: Default::default(),
            min_next_version: Default::default(),
            resumed_at: None,
            sync_replica: None,
            next_sync_replica: None,
            deletion: None,
        }
    }

    /// Creates a global namespace of `clusters`, active in the first of them under `version`.
    ///
    /// # Panics
    ///
    /// If there is no cluster, or the version is that of local namespaces.
    #[must_use]
    pub fn global(
        id: NamespaceId,
        name: impl Into<String>,
        clusters: Vec<ClusterName>,
        version: FailoverVersion,
        retention: Duration,
    ) -> Self {
        assert!(version > FailoverVersion::EMPTY, "version {version} is that of local namespaces");
        let mut namespace = Self::local(id, name, clusters[0].clone(), retention);
        namespace.is_global = true;
        namespace.placement = Placement::whole(clusters[0].clone(), version);
        namespace.clusters = clusters;
        namespace
    }

    /// Whether acknowledgements must name the failover versions, because a deposed cluster may take them for confirmations. After
    /// a failover, this record does not tell whether the deposed cluster waits for a replica: the new side may have none.
    #[must_use]
    pub fn needs_version_in_acks(&self) -> bool {
        self.sync_replica.is_some() || !self.failover_history.is_empty()
    }

    /// Assigns those of the IDs that have a lower version, and records that as a failover.
    pub(super) fn assign(&mut self, ids: &IdSet, to: &Assignment, now: Timestamp) {
        let is_moved = |old: &Assignment| old.version < to.version || planted(Defect::FailoverVersionDecreases);
        let moved = self.placement.map(is_moved).intersection(ids);
        if moved.is_empty() {
            return;
        }
        if !moved.is_all() {
            self.split_version = self.split_version.max(to.version);
        }
        self.set_placement(self.placement.with(&moved, to));
        self.failover_history.push((now, to.version));
        self.trim_failover_history();
    }

    /// Replaces the placement. A handover ends if any of its workflows has moved.
    pub(super) fn set_placement(&mut self, placement: Placement) {
        let moved = placement.zip(&self.placement, PartialEq::ne);
        if self.replication_state.pause().is_some_and(|pause| pause.ids.overlaps(&moved)) {
            self.replication_state = ReplicationState::Normal;
        }
        let step = placement.highest().version.0.saturating_sub(self.placement.highest().version.0);
        self.largest_version_step = Some(self.version_step_bound().max(step));
        self.placement = placement;
    }

    /// Appends the highest version to the failover history, unless it is there.
    pub(super) fn record_failover(&mut self, now: Timestamp) {
        let highest = self.placement.highest().version;
        if self.failover_history.iter().all(|(_, version)| *version != highest) {
            self.failover_history.push((now, highest));
        }
        self.trim_failover_history();
    }

    pub(super) fn trim_failover_history(&mut self) {
        self.failover_history.drain(..self.failover_history.len().saturating_sub(Self::MAX_FAILOVER_HISTORY));
    }

    /// The clusters that have a share, each once.
    pub fn active_clusters(&self) -> impl Iterator<Item = &ClusterName> {
        let all = self.placement.values().map(|assignment| &assignment.cluster);
        all.clone()
            .enumerate()
            .filter_map(move |(index, cluster)| all.clone().take(index).all(|it| it != cluster).then_some(cluster))
    }

    /// The member clusters: the configured ones, plus any active one that a concurrent change left out.
    pub fn members(&self) -> impl Iterator<Item = &ClusterName> {
        self.clusters.iter().chain(self.active_clusters().filter(|active| !self.clusters.contains(active)))
    }

    /// The ids of its other clusters, as far as `topology` knows them.
    pub fn peers<'a>(&'a self, topology: &'a Topology) -> impl Iterator<Item = ClusterId> + 'a {
        self.members().filter_map(|name| topology.id_of(name)).filter(|id| *id != topology.current_id())
    }

    /// Whether `cluster` has it.
    #[must_use]
    pub fn is_on(&self, cluster: &ClusterName) -> bool {
        self.members().any(|member| member == cluster)
    }

    /// If the namespace is deleted, and can still be restored: its former name, and until when.
    #[must_use]
    pub fn restorable(&self) -> Option<Restorable> {
        match self.deletion.as_ref()? {
            Deletion { fate: Fate::ErasedAt(until), name, .. } => {
                Some(Restorable { until: *until, name: name.clone() })
            }
            Deletion { fate: Fate::Restored, .. } => None,
        }
    }

    /// Whether the namespace is deleted, and can still be restored.
    #[must_use]
    pub fn is_restorable(&self) -> bool {
        self.deletion.as_ref().is_some_and(|deletion| deletion.fate != Fate::Restored)
    }

    /// Whether callers see the namespace as deleted, whether or not it can be restored.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.state == NamespaceState::Deleted || self.is_restorable()
    }

    /// What happens to inputs of losing branches when the workflow is closed.
    #[must_use]
    pub fn closed_runs(&self) -> ClosedRuns {
        ClosedRuns::from_data(&self.data)
    }

    /// Whether the namespace's writes must be replicated to other clusters.
    #[must_use]
    pub fn is_replicated(&self) -> bool {
        self.is_global && self.members().nth(1).is_some()
    }

    /// Whether the writes of `cluster` must be replicated to other clusters. A cluster that was removed from the
    /// namespace may still have to close runs.
    #[must_use]
    pub fn has_members_other_than(&self, cluster: &ClusterName) -> bool {
        self.is_global && self.members().any(|member| member != cluster)
    }

    /// The workflows that `cluster` may write to.
    #[must_use]
    pub fn share_of(&self, cluster: &ClusterName) -> IdSet {
        self.placement.map(|it| self.may_write(it, cluster))
    }

    /// Whether `cluster` may write to any workflow.
    #[must_use]
    pub fn has_share_in(&self, cluster: &ClusterName) -> bool {
        self.placement.values().any(|it| self.may_write(it, cluster))
    }

    /// Whether `cluster` may write to every workflow.
    #[must_use]
    pub fn is_active_in(&self, cluster: &ClusterName) -> bool {
        self.placement.values().all(|it| self.may_write(it, cluster))
    }

    /// Whether `cluster` may write to a workflow.
    #[must_use]
    pub fn is_active_for(&self, workflow: &WorkflowId, cluster: &ClusterName) -> bool {
        self.may_write(self.assignment(workflow), cluster)
    }

    /// Whether an assignment lets `cluster` write. A local namespace is active in its cluster, except while it is imported.
    #[must_use]
    pub fn may_write(&self, assignment: &Assignment, cluster: &ClusterName) -> bool {
        if self.is_global { assignment.cluster == *cluster } else { !self.is_importing() }
    }

    /// Whether an assignment of this cluster is from before a restore, and has got no new version since. This cluster is like a
    /// standby for its IDs meanwhile, although no other is active.
    #[must_use]
    pub fn is_suspended(&self, assignment: &Assignment) -> bool {
        assignment.version < self.version_floor
    }

    /// Whether this cluster, `here`, executes the workflows of an assignment.
    #[must_use]
    pub fn executes(&self, assignment: &Assignment, here: &ClusterName) -> bool {
        self.may_write(assignment, here) && !self.is_suspended(assignment)
    }

    /// The share of this cluster, `here`, without what is suspended.
    #[must_use]
    pub fn executed_ids(&self, here: &ClusterName) -> IdSet {
        self.placement.map(|it| self.executes(it, here))
    }

    /// Whether runs are being imported from a server that still runs them. The namespace is like a standby meanwhile.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        !self.is_global && self.data.get(Self::IMPORT_KEY).is_some_and(|state| state == Self::IMPORT_RUNNING)
    }

    /// The entry of `data` that tells the state of an import.
    pub const IMPORT_KEY: &str = "meridian.import";

    /// The entry of the data with which a new namespace is registered if it is to get its deployment's default policy. An empty
    /// value removes the entry, once the quorum has that policy.
    pub const DEFAULT_POLICY_KEY: &str = "meridian.default-policy";
    /// Its value during the import.
    pub const IMPORT_RUNNING: &str = "running";
}

impl NamespaceState {
    /// Converts from the API's enum value.
    #[must_use]
    pub fn from_wire(number: i32) -> Option<Self> {
        match number {
            1 => Some(Self::Registered),
            2 => Some(Self::Deprecated),
            3 => Some(Self::Deleted),
            _ => None,
        }
    }
}

impl ReplicationState {
    /// Converts to the API's enum value.
    #[must_use]
    pub fn to_wire(&self) -> i32 {
        match self {
            Self::Normal => enums::ReplicationState::Normal.into(),
            Self::Handover(_) => enums::ReplicationState::Handover.into(),
        }
    }

    /// The write pause, if there is one.
    #[must_use]
    pub fn pause(&self) -> Option<&Pause> {
        match self {
            Self::Normal => None,
            Self::Handover(pause) => Some(pause),
        }
    }
}

impl Default for Archival {
    /// Never enabled, as reported by a cluster without archives.
    fn default() -> Self {
        Self { state: ArchivalState::Disabled, uri: String::new() }
    }
}
