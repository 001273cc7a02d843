//! A draft's changes to one run.
//!
//! **For any one run, a transaction either applies a peer's changes or makes its own, never both** (invariant 17). Only a
//! cluster's own changes are replicated. A mix would either send a peer's events on as this cluster's, or keep this cluster's
//! events from its peers. So work calls [`Changes::require`] before it changes a run, and is postponed if the draft has
//! changed that run under the other policy.
//!
//! The policy belongs to the run, and not to the draft: a peer's task that creates a run may make this cluster terminate
//! another run, and that termination is replicated.

use alloc::{collections::BTreeSet, vec::Vec};

use super::postponed::Postponed;
use crate::{
    history::{HistoryBatch, event::HistoryEvent},
    ids::{EventId, RunId},
    io::Report,
    time::Timestamp,
    version::Base,
};

/// Who has decided the changes to a run. The terms are Temporal's.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum TransactionPolicy {
    /// This cluster. The changes are replicated, and closing the draft may add further events.
    #[default]
    Active,
    /// A peer. Closing the draft neither flushes buffered events nor schedules a workflow task.
    Passive,
}

/// Whether a write without events counts as a state transition, which callers can read.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ChangeKind {
    /// It counts.
    #[default]
    StateTransition,
    /// It changes only what this cluster notes about the run.
    Bookkeeping,
}

/// What a draft does to the run's record.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
enum RecordChange {
    #[default]
    Unchanged,
    Updated,
    Created,
}

/// Something that closing the draft must do for a run, besides writing its state and its events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CloseStep {
    /// Schedule a workflow task, because something happened that the workflow must see.
    ScheduleWorkflowTask,
    /// Offer a speculative workflow task that was scheduled or started. That alone needs no write.
    KeepSpeculativeTask,
    /// Offer the workflow task again, because matching has dispatched it to the wrong workers.
    Redispatch,
    /// Reconcile the tasks of everything that is pending, not only of what changed: on the first change after a promotion,
    /// after a rebuild, and when the run becomes or stops being a zombie. Missing tasks are added; existing ones stay.
    RegenerateTasks,
    /// Replace the reapplication task of a run that was stored as a zombie. The task may have run while there was nothing to do.
    RenewReapplicationTask,
    /// Replicate that a callback was delivered or abandoned.
    ReplicateCallbacks,
    /// Write the visibility record.
    WriteVisibility,
    /// Remove the visibility record, because the run was hidden from callers.
    Hide,
    /// Bring the archive up to date, because a branch that ends with a close has lost. Some cluster may have archived that close.
    Rearchive,
    /// Forget when the run was first written here, because the run has won over an older run that another cluster has open.
    /// When the winner is erased, every disconnected cluster then counts as one that may need its tombstone.
    ForgetFirstWrite,
    /// Record a change without events that must become causally stable before the run is erased.
    Destabilize,
    /// Ask for a round of barriers, because the run waits until it is causally stable.
    AwaitStability,
}

impl CloseStep {
    fn bit(self) -> u16 {
        1 << self as u16
    }
}

/// A draft's changes to one run.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    policy: TransactionPolicy,
    record: RecordChange,
    /// The requested [`CloseStep`]s, one bit each.
    close_steps: u16,
    /// Whether the changes count as a state transition even if they add no events.
    pub kind: ChangeKind,
    /// Complete batches: replicated ones, or ones that were closed early.
    pub batches: Vec<HistoryBatch>,
    /// Batches to append to non-current branches, with the index of the branch.
    pub backfill: Vec<(usize, HistoryBatch)>,
    /// Events of the batch that is still open. They have ids and are applied.
    pub events: Vec<HistoryEvent>,
    /// When to bring the archive up to date, if the run has just closed or a close has lost.
    pub archive_at: Option<Timestamp>,
    /// Activities that changed without an event and must be replicated.
    pub synced_activities: BTreeSet<EventId>,
    /// Activities whose state must be replicated again.
    pub resent_activities: BTreeSet<EventId>,
    /// Whether buffered events are replicated.
    pub sends_buffer: bool,
    /// A run that this one started in the same transaction.
    pub new_run: Option<RunId>,
    /// The base run, if a reset created this run in this draft.
    pub base: Option<Base>,
    /// Reports of the run's milestones. They belong to the run, so that a rejected completion discards its own.
    pub milestones: Vec<Report>,
}

impl Changes {
    /// The changes of a run that did not exist before.
    #[must_use]
    pub fn of_new_run() -> Self {
        Self { record: RecordChange::Created, close_steps: CloseStep::WriteVisibility.bit(), ..Self::default() }
    }

    /// Requires that the run may be changed under a policy.
    ///
    /// # Errors
    ///
    /// [`Postponed::AfterWrite`] if the draft has changed the run under the other policy.
    pub fn require(&self, policy: TransactionPolicy) -> Result<(), Postponed> {
        if self.policy == policy { Ok(()) } else { self.require_untouched() }
    }

    /// Requires that the run is as it is stored, for example because its events are about to be read.
    ///
    /// # Errors
    ///
    /// [`Postponed::AfterWrite`] if the draft has changed the run.
    pub fn require_untouched(&self) -> Result<(), Postponed> {
        if self.is_touched() { Err(Postponed::AfterWrite) } else { Ok(()) }
    }

    /// Notes that the run's state has changed, with or without an event.
    pub fn note_update(&mut self) {
        self.record = self.record.max(RecordChange::Updated);
    }

    /// Notes that the run's state has changed as a peer decided.
    pub fn note_replicated(&mut self) {
        self.make_passive();
        self.note_update();
    }

    /// Notes a change of cluster-local state. If it is the run's first change, the run gets this policy, and the write is no
    /// state transition.
    pub fn note_bookkeeping(&mut self, policy: TransactionPolicy) {
        if !self.is_touched() {
            self.kind = ChangeKind::Bookkeeping;
            self.policy = policy;
        }
        self.note_update();
    }

    /// Keeps the changes from being replicated, and closing the draft from deciding anything for the run.
    pub fn make_passive(&mut self) {
        debug_assert!(self.events.is_empty(), "invariant 17: a peer's change follows this cluster's events");
        self.policy = TransactionPolicy::Passive;
    }

    /// Adds an event that this cluster has written to the open batch.
    pub(in crate::workflow) fn push_own_event(&mut self, event: HistoryEvent) {
        debug_assert!(!self.is_passive(), "invariant 17: this cluster's event follows a peer's change: {event:?}");
        self.note_update();
        self.events.push(event);
    }

    /// Asks for a step when the draft is closed.
    pub fn request(&mut self, step: CloseStep) {
        self.close_steps |= step.bit();
    }

    /// Withdraws the request for a step.
    pub fn cancel(&mut self, step: CloseStep) {
        self.close_steps &= !step.bit();
    }

    /// Requests a step or withdraws the request, whatever was requested before.
    pub fn set(&mut self, step: CloseStep, is_needed: bool) {
        if is_needed { self.request(step) } else { self.cancel(step) }
    }

    /// Whether a step is requested.
    #[must_use]
    pub fn needs(&self, step: CloseStep) -> bool {
        self.close_steps & step.bit() != 0
    }

    /// Whether a peer has decided the changes.
    #[must_use]
    pub fn is_passive(&self) -> bool {
        self.policy == TransactionPolicy::Passive
    }

    /// Whether the run did not exist before.
    #[must_use]
    pub fn is_created(&self) -> bool {
        self.record == RecordChange::Created
    }

    /// Whether the run was created or its state has changed.
    #[must_use]
    pub fn has_changed_state(&self) -> bool {
        self.record != RecordChange::Unchanged
    }

    /// Whether there may be anything to write.
    #[must_use]
    pub fn is_touched(&self) -> bool {
        self.needs(CloseStep::KeepSpeculativeTask) || self.needs_write()
    }

    /// Whether anything other than a speculative workflow task changed.
    pub(super) fn needs_write(&self) -> bool {
        self.has_changed_state()
            || self.needs(CloseStep::RegenerateTasks)
            || self.needs(CloseStep::ScheduleWorkflowTask)
            || self.has_new_events()
            || !self.backfill.is_empty()
    }

    /// Whether the current branch has events that are not stored yet.
    #[must_use]
    pub fn has_new_events(&self) -> bool {
        !self.events.is_empty() || !self.batches.is_empty()
    }
}
