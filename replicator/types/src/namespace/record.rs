//! The namespace record that every cluster keeps.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::{
    enums::v1::{self as enums, ArchivalState},
    namespace::v1::BadBinaryInfo,
};

use super::{ClosedRuns, Stamps};
use crate::{
    ids::{ClusterId, NamespaceId, StoreIncarnation},
    time::Timestamp,
    version::{ClusterName, FailoverVersion, Topology},
};

/// A namespace. Clusters merge its settings by `stamps`, and its active cluster by `failover_version`.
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
    /// The cluster that may write.
    pub active: ClusterName,
    /// The configured clusters. Two concurrent changes can leave `active` out: see [`Self::members`].
    pub clusters: Vec<ClusterName>,
    /// Whether the active cluster accepts writes.
    pub replication_state: ReplicationState,
    /// Grows with each change of settings. Orders records whose stamps are absent or not comparable.
    pub config_version: i64,
    /// Orders the changes of each setting.
    pub stamps: Stamps,
    /// Identifies `active`, and increases with each change of it.
    pub failover_version: FailoverVersion,
    /// The latest failovers, oldest first; at most [`Self::MAX_FAILOVER_HISTORY`].
    pub failover_history: Vec<(Timestamp, FailoverVersion)>,
    /// The store incarnation in which this cluster last resumed the namespace after a restore, having asked the other
    /// clusters ([`super::recovery`]). Local to the cluster.
    pub resumed_in: Option<StoreIncarnation>,
    /// The lost store may have written under any lower version, so this one never does. Not replicated.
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
    /// The record of a removed namespace is kept at least until this time. Local to the cluster.
    pub kept_until: Option<Timestamp>,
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
}

impl Namespace {
    /// The version from which that of the next failover is counted.
    #[must_use]
    pub fn failover_base(&self) -> FailoverVersion {
        self.failover_version.max(self.min_next_version)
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
            active: cluster.clone(),
            clusters: alloc::vec![cluster],
            replication_state: ReplicationState::Normal,
            config_version: 0,
            stamps: Stamps::default(),
            failover_version: FailoverVersion::EMPTY,
            failover_history: Vec::new(),
            resumed_in: None,
            version_floor: Default::default(),
            min_next_version: Default::default(),
            resumed_at: None,
            sync_replica: None,
            next_sync_replica: None,
            kept_until: None,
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
        namespace.clusters = clusters;
        namespace.failover_version = version;
        namespace
    }

    /// Appends the current version to the failover history, unless it is already the last entry.
    pub(super) fn record_failover(&mut self, now: Timestamp) {
        let history = &mut self.failover_history;
        if history.last().is_none_or(|(_, version)| *version != self.failover_version) {
            history.push((now, self.failover_version));
        }
        let surplus = history.len().saturating_sub(Self::MAX_FAILOVER_HISTORY);
        history.drain(..surplus);
    }

    /// The member clusters: the configured ones, plus the active one if a concurrent change left it out.
    pub fn members(&self) -> impl Iterator<Item = &ClusterName> {
        let unlisted = (!self.clusters.contains(&self.active)).then_some(&self.active);
        self.clusters.iter().chain(unlisted)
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

    /// Whether `cluster` may write to the namespace. A local namespace is active in its cluster, except while it is imported.
    #[must_use]
    pub fn is_active_in(&self, cluster: &ClusterName) -> bool {
        if self.is_global { self.active == *cluster } else { !self.is_importing() }
    }

    /// Whether runs are being imported from a server that still runs them. The namespace is like a standby meanwhile.
    #[must_use]
    pub fn is_importing(&self) -> bool {
        !self.is_global && self.data.get(Self::IMPORT_KEY).is_some_and(|state| state == Self::IMPORT_RUNNING)
    }

    /// The entry of `data` that tells the state of an import.
    pub const IMPORT_KEY: &str = "meridian.import";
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
