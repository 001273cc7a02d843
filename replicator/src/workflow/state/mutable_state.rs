//! Mutable state: the summary of a run, derived from its events.
//!
//! [`MutableState::apply`] (in `apply.rs`) is its only writer, whether the event was written here or came from another
//! cluster. What no event records is in three places: the attempts of activities (replicated by SyncActivity), the
//! start of a transient workflow task, and [`Local`], which never leaves the cluster.

use alloc::{string::String, vec::Vec};

use super::{execution::Execution, table::Table};
use crate::{
    divergence::{GaveWay, Origin, Outcome},
    history::event::HistoryEvent,
    ids::{EventId, RecordVersion, RunId, RunKey, TaskId},
    time::Timestamp,
    version::{FailoverVersion, VersionHistories, VersionHistoryItem},
    workflow::{
        activities::activity::Activities,
        chains::lineage::Lineage,
        comparison::contents::Contents,
        conflicts::reapplied::{Owed, Reapplied},
        external::ties::Ties,
        messages::{signal::Signals, update::Updates},
        nexus::{Callbacks, Operations},
        tasks::{outstanding::Outstanding, timer::Timers},
        workflow_tasks::workflow_task::WorkflowTasks,
    },
};

/// The summary of one run. Each sub-state owns its fields; this type only routes.
#[derive(Clone, Debug, PartialEq)]
pub struct MutableState {
    /// The run.
    pub run: RunKey,
    /// How it was started, whether it is open, how it closed.
    pub execution: Execution,
    /// The workflow task and the streak of attempts it belongs to.
    pub workflow_task: WorkflowTasks,
    /// Activities that were scheduled and have not closed.
    pub activities: Activities,
    /// Timers that were started and have not fired.
    pub timers: Timers,
    /// What connects it with other workflows.
    pub ties: Ties,
    /// Nexus operations that were scheduled and have not closed.
    pub operations: Operations,
    /// Who is told how the workflow ends.
    pub callbacks: Callbacks,
    /// Signals, as far as they must be recognised again.
    pub signals: Signals,
    /// Updates of which its events tell.
    pub updates: Updates,
    /// Inputs of losing branches that the run has.
    pub reapplied: Reapplied,
    /// Which runs wrote its events, if a reset made this one.
    pub lineage: Lineage,
    /// Request that made the run by a reset; the same request gets the same run. Peers get it beside the events.
    pub reset_request_id: String,
    /// Task id of the last event, as drawn by the cluster that wrote it: orders runs of one version.
    pub clock: TaskId,
    /// Branches of the run; the state summarises the current one.
    pub histories: VersionHistories,
    /// What only this cluster knows.
    pub local: Local,
}

/// State that is stored with the run and never leaves the cluster. Not part of the digest.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Local {
    /// Events that wait for the started workflow task to end, without ids.
    pub buffered: Vec<HistoryEvent>,
    /// Bytes of history written so far on the current branch.
    pub history_size: i64,
    /// Transactions so far.
    pub state_transitions: i64,
    /// Tasks of this run in the shard's queues.
    pub outstanding: Outstanding,
    /// How often the run was stored.
    pub record: RecordVersion,
    /// Id of the last transaction that appended to the current branch; the next one names it.
    pub last_append: TaskId,
    /// Inputs of losing branches that the workflow's current run still has to get.
    pub owed: Owed,
    /// What became of inputs of losing branches of the run, as far as this cluster decided it.
    pub fates: Table<Origin, Outcome>,
    /// The run that this one gave way to.
    pub gave_way: Option<GaveWay>,
    /// When another branch was last made current.
    pub resolved: Option<Timestamp>,
    /// A number for the events of each branch, as stored.
    pub contents: Contents,
    /// [`MutableState::digest`], as stored.
    pub digest: u64,
    /// The run that the last reset of this one made.
    pub reset_run: Option<RunId>,
    /// Whether a caller had the run deleted. It is gone for callers; a task removes it.
    pub is_deleted: bool,
    /// The last event that a peer had when it deleted the run, if the run had come further here.
    pub survived: Option<VersionHistoryItem>,
    /// The shard's next task id when this cluster first wrote the run; zero if it is not known, or if the run
    /// won over an older one that another cluster has open.
    pub born: TaskId,
    /// The replication task that told other clusters of the run's end; zero if none did, or if it is not known.
    pub told: TaskId,
    /// Queue of the worker that has the run in its cache, and for how long it is tried first.
    pub sticky: Option<Sticky>,
    /// The activities that were pending when the run closed, as operators saw them then.
    pub abandoned: Vec<proto::temporal::api::workflow::v1::PendingActivityInfo>,
}

/// A worker that has the run in its cache.
#[derive(Clone, Debug, PartialEq)]
pub struct Sticky {
    /// Its own queue.
    pub task_queue: String,
    /// How long a task may wait there.
    pub schedule_to_start: core::time::Duration,
}

impl MutableState {
    /// Id that the next event will get.
    #[must_use]
    pub fn next_event_id(&self) -> EventId {
        self.histories.current().versions.last().event_id.next()
    }

    /// Version of the last event.
    #[must_use]
    pub fn last_write_version(&self) -> FailoverVersion {
        self.histories.current().versions.last().version
    }

    /// The highest version under which anything of the run was changed, including attempts of activities, which have no
    /// events.
    #[must_use]
    pub fn newest_version(&self) -> FailoverVersion {
        let attempts = self.activities.table.versions().map(|(_, highest)| highest);
        attempts.into_iter().fold(self.last_write_version(), FailoverVersion::max)
    }

    /// Whether the run still runs.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.execution.is_open()
    }
}
