//! Mutable state: the summary of a run, derived from its events.
//!
//! [`MutableState::apply`] (in `apply.rs`) is its only writer, whether the event was written here or replicated from
//! another cluster. State that no event records lives in three places: activity attempts (replicated by SyncActivity),
//! the start of a transient workflow task, and [`Local`], of which only buffered signals leave the cluster.

use alloc::{string::String, vec::Vec};

use super::{execution::Execution, items::AnyItemCollection, table::Table};
use crate::{
    divergence::{InputResolution, Origin, SuppressionCause},
    history::event::HistoryEvent,
    ids::{EventId, RecordVersion, RunId, RunKey, TaskId},
    time::Timestamp,
    version::{FailoverVersion, VersionHistories, VersionHistoryItem},
    workflow::{
        activities::activity::Activities,
        chains::{
            lineage::Lineage,
            record::{ChainRecord, StartClock},
        },
        comparison::checksums::BranchChecksums,
        conflicts::{
            evictions::Evictions,
            reapplied::{PendingReapplications, ReappliedInputs},
            verdict::Verdict,
        },
        external::pending::PendingExternals,
        messages::{signal::Signals, update::Updates},
        nexus::{Callbacks, Operations},
        tasks::{outstanding::OutstandingTasks, timer::Timers},
        workflow_tasks::workflow_task::WorkflowTasks,
    },
};

/// The summary of one run. Each sub-state owns its fields; this type only routes.
#[derive(Clone, Debug, PartialEq)]
pub struct MutableState {
    /// The run.
    pub run: RunKey,
    /// How the run was started, whether it is open, and how it closed.
    pub execution: Execution,
    /// The pending workflow task and its sequence of attempts.
    pub workflow_task: WorkflowTasks,
    /// Activities that were scheduled and have not closed.
    pub activities: Activities,
    /// Timers that were started and have not fired.
    pub timers: Timers,
    /// Pending children, signals, cancel requests and parent notifications.
    pub pending_externals: PendingExternals,
    /// Nexus operations that were scheduled and have not closed.
    pub operations: Operations,
    /// Completion callbacks.
    pub callbacks: Callbacks,
    /// The signal state needed for deduplication.
    pub signals: Signals,
    /// Updates that are recorded in the run's events.
    pub updates: Updates,
    /// Inputs of losing branches that have been reapplied to the run.
    pub reapplied: ReappliedInputs,
    /// Which runs wrote this run's events, if a reset created it.
    pub lineage: Lineage,
    /// Id of the reset request that created the run; a retry of that request gets the same run. Replicated alongside
    /// the events.
    pub reset_request_id: String,
    /// What the run inherits from the earlier runs of its chain. Replicated alongside its first event.
    pub chain: ChainRecord,
    /// Task id of the last event, allocated by the cluster that wrote it. Orders runs within one version.
    pub last_event_task_id: TaskId,
    /// Branches of the run; the state summarises the current one.
    pub histories: VersionHistories,
    /// Cluster-local state.
    pub local: Local,
}

/// State that is stored with the run and never leaves the cluster. Not part of the digest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Local {
    /// Events buffered until the started workflow task ends. They have no ids yet.
    pub buffered: Vec<HistoryEvent>,
    /// Events that another cluster has buffered, and whose flush has not arrived here yet.
    pub peer_events: Vec<HistoryEvent>,
    /// Bytes of history written so far on the current branch.
    pub history_size: i64,
    /// The payloads of those events that are in external storage.
    pub external_payloads: super::external_payloads::ExternalPayloads,
    /// The workflow tasks that have failed here since the last one completed.
    pub problems: crate::workflow::workflow_tasks::problems::Problems,
    /// Number of state transitions so far.
    pub state_transitions: i64,
    /// Tasks of this run in the shard's queues.
    pub outstanding: OutstandingTasks,
    /// The version of the stored record: how many times the run has been written.
    pub record_version: RecordVersion,
    /// Id of the last transaction that appended to the current branch. The next append refers to it.
    pub last_append: TaskId,
    /// Inputs of losing branches that must still be reapplied to the workflow's current run.
    pub pending_reapplications: PendingReapplications,
    /// The outcomes of the inputs on the run's losing branches, as far as this cluster decided them.
    pub input_outcomes: Table<Origin, InputResolution>,
    /// Whether the run has lost to another run.
    pub verdict: Verdict,
    /// The start of the newest run that was meant to replace this one, and lost to it.
    pub newest_loser: Option<StartClock>,
    /// The workers that were made to evict the run from their cache.
    pub evictions: Evictions,
    /// When another branch was last made current.
    pub conflict_resolved_at: Option<Timestamp>,
    /// The checksum of each branch's stored events.
    pub branch_checksums: BranchChecksums,
    /// [`MutableState::digest`], as stored.
    pub digest: u64,
    /// The run created by the latest reset of this run.
    pub reset_run: Option<RunId>,
    /// Whether a caller deleted the run. It is hidden from callers at once, and a task replicates that.
    pub is_deleted: bool,
    /// Why callers no longer see the run, if it waits for its erasure.
    pub hidden: Option<Hidden>,
    /// The shard's next task id after the run last got events, was deleted or became a zombie.
    pub changed_below: TaskId,
    /// For a zombie: when to check next whether its writer can still terminate it.
    pub zombie_check: Option<Timestamp>,
    /// Whether the current branch won after another run had become current. No run that was started here follows such a branch.
    pub has_late_branch: bool,
    /// The last event that a peer had when it deleted the run, if the run had progressed further here.
    pub survived_deletion: Option<VersionHistoryItem>,
    /// When this cluster first wrote the run.
    pub first_write: FirstWrite,
    /// The replication task that carried the run's close to other clusters. Zero if there was none, or if unknown.
    pub close_replication_task_id: TaskId,
    /// The sticky queue of the worker that has the run cached, and its timeout.
    pub sticky: Option<Sticky>,
    /// The activities that were pending when the run closed, as shown to operators at that time.
    pub abandoned_activities: Vec<proto::temporal::api::workflow::v1::PendingActivityInfo>,
    /// The branches that a repair has replaced. They are deleted with the run.
    pub replaced_branches: Vec<crate::history::Branch>,
}

/// When a cluster first wrote a run. No peer can have received the run from this cluster before.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FirstWrite {
    /// At any time. That is also recorded for a run that has won over an older run which another cluster has open.
    #[default]
    Unknown,
    /// When this was the shard's next task id.
    At(TaskId),
}

impl FirstWrite {
    /// Reads the stored form, in which zero means that the first write is unknown.
    #[must_use]
    pub fn from_stored(id: i64) -> Self {
        if id == 0 { Self::Unknown } else { Self::At(TaskId(id)) }
    }

    /// The lowest task id that the first write can have had. This is also the stored form.
    #[must_use]
    pub fn earliest(self) -> TaskId {
        match self {
            Self::Unknown => TaskId(0),
            Self::At(id) => id,
        }
    }
}

/// Why a run is hidden. It does not exist for callers, and is an ordinary run for replication. The numbers are stored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Hidden {
    /// Its retention has expired, by this cluster's clock.
    Expired = 1,
    /// A caller of any cluster has deleted it.
    Deleted = 2,
    /// A caller of this cluster has deleted it. Peers learn of that when it is erased.
    DeletionDeferred = 3,
}

impl Hidden {
    pub(super) const ALL: [Self; 3] = [Self::Expired, Self::Deleted, Self::DeletionDeferred];
}

/// The sticky queue of a worker that has the run cached.
#[derive(Clone, Debug, PartialEq)]
pub struct Sticky {
    /// Name of the sticky queue.
    pub task_queue: String,
    /// How long a workflow task may wait in it.
    pub schedule_to_start: core::time::Duration,
}

/// A run's item collections, in the order in which they are stored and digested. Add new ones at the end.
macro_rules! list {
    ($state:expr $(, $mut:tt)?) => {
        [
            & $($mut)? $state.activities,
            & $($mut)? $state.timers,
            & $($mut)? $state.signals,
            & $($mut)? $state.reapplied,
            & $($mut)? $state.local.input_outcomes,
            & $($mut)? $state.pending_externals,
            & $($mut)? $state.updates,
            & $($mut)? $state.operations,
            & $($mut)? $state.callbacks,
        ]
    };
}

impl MutableState {
    /// Id that the next event will get.
    #[must_use]
    pub fn next_event_id(&self) -> EventId {
        self.histories.current().versions.last().event_id.next()
    }

    /// Whether the last event came from an import. Imported events have negative task ids, so that the events of any
    /// shard are newer.
    #[must_use]
    pub fn is_imported(&self) -> bool {
        self.last_event_task_id < TaskId(0)
    }

    /// What suppressed the run, if anything.
    #[must_use]
    pub fn suppression_cause(&self) -> Option<SuppressionCause> {
        self.local.verdict.suppression().map(|suppression| suppression.cause(self.run.run))
    }

    /// Whether the run is closed here, and was closed differently in a cluster that has erased it. Events after that remote
    /// close are ignored when the run is compared with its successors.
    #[must_use]
    pub fn is_closed_remotely(&self) -> bool {
        !self.is_open() && self.suppression_cause() == Some(SuppressionCause::RemoteClose)
    }

    /// Version of the last event.
    #[must_use]
    pub fn last_write_version(&self) -> FailoverVersion {
        self.histories.current().versions.last().version
    }

    /// The highest version under which any part of the run was changed, including activity attempts, which have no
    /// events.
    #[must_use]
    pub fn newest_version(&self) -> FailoverVersion {
        let attempts = self.activities.table.versions().map(|(_, highest)| highest);
        attempts.into_iter().fold(self.last_write_version(), FailoverVersion::max)
    }

    /// Whether the run is open: running or a zombie.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.execution.is_open()
    }

    /// Whether the run exists for callers.
    #[must_use]
    pub fn is_visible(&self) -> bool {
        !self.local.is_deleted && self.local.hidden.is_none()
    }

    /// Whether a caller of any cluster has deleted the run.
    #[must_use]
    pub fn is_deleted(&self) -> bool {
        self.local.is_deleted || matches!(self.local.hidden, Some(Hidden::Deleted | Hidden::DeletionDeferred))
    }

    /// Version and task id of the event that created the run: its first event, or its reset.
    #[must_use]
    pub fn start_clock(&self) -> StartClock {
        let start = &self.execution.start;
        let reset = self.lineage.reset_that_created(self.run.run);
        reset.map_or((start.version, start.task_id), |reset| (reset.version, reset.task_id))
    }

    /// All item collections of the run.
    pub(in crate::workflow) fn collections(&self) -> impl Iterator<Item = &dyn AnyItemCollection> {
        let collections: [&dyn AnyItemCollection; _] = list!(self);
        collections.into_iter()
    }

    /// All item collections of the run, mutably.
    pub(in crate::workflow) fn collections_mut(&mut self) -> impl Iterator<Item = &mut dyn AnyItemCollection> {
        let collections: [&mut dyn AnyItemCollection; _] = list!(self, mut);
        collections.into_iter()
    }
}
