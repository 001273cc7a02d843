//! Creates a run from its first event, whether written here or replicated.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use proto::temporal::api::history::v1::WorkflowExecutionStartedEventAttributes;

use super::{
    apply::ApplyError,
    event_context::EventContext,
    execution::{Execution, Start},
    mutable_state::Local,
    size::StoredRows,
};
use crate::{
    history::{
        Branch, HistoryBatch, event,
        event::{Attributes, HistoryEvent},
    },
    ids::{EventId, RunId, RunKey, TaskId},
    version::{VersionHistories, VersionHistory, VersionHistoryItem},
    workflow::{
        MutableState,
        activities::activity::Activities,
        chains::{lineage::Lineage, record::ChainRecord},
        conflicts::reapplied::ReappliedInputs,
        external::pending::PendingExternals,
        messages::{signal::Signals, update::Updates, updates_in_memory::UpdatesInMemory},
        nexus::{Callbacks, Operations},
        tasks::timer::Timers,
        transaction::{
            changes::{Changes, CloseStep},
            draft::{Draft, Run},
            transition::{EventMeta, new_event},
        },
        versions::versioning,
        workflow_tasks::workflow_task::WorkflowTasks,
    },
};

impl MutableState {
    /// The state after a run's first event.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the event is not a valid first event.
    pub fn from_start_event(
        run: RunKey,
        branch: Branch,
        request_id: String,
        event: &HistoryEvent,
    ) -> Result<Self, ApplyError> {
        let inconsistent = |reason| ApplyError::Inconsistent { event: EventId(event.event_id), reason };
        let at = EventContext::from_event(event, EventId::FIRST).map_err(inconsistent)?;
        let Some(Attributes::WorkflowExecutionStartedEventAttributes(attributes)) = &event.attributes else {
            return Err(inconsistent("a run begins with its start"));
        };
        if at.event != EventId::FIRST {
            return Err(inconsistent("the first event has another id"));
        }
        let first_run = match attributes.first_execution_run_id.as_str() {
            "" => run.run,
            text => RunId::parse(text).map_err(|_| inconsistent("the first run has no proper id"))?,
        };
        let start = Start {
            time: at.time,
            version: at.version,
            attributes: attributes.clone(),
            user_metadata: event.user_metadata.clone(),
            first_run,
            request_id,
            task_id: TaskId(event.task_id),
        };
        let versions = VersionHistory::new(VersionHistoryItem { event_id: at.event, version: at.version });
        let mut callbacks = Callbacks::default();
        callbacks.register(at, "", &attributes.completion_callbacks, None);
        Ok(Self {
            run,
            execution: Execution::new(start, versioning::begin(attributes)),
            workflow_task: WorkflowTasks { next_attempt: 1, ..WorkflowTasks::default() },
            activities: Activities::default(),
            timers: Timers::default(),
            pending_externals: PendingExternals::default(),
            operations: Operations::default(),
            callbacks,
            signals: Signals::default(),
            updates: Updates::default(),
            reapplied: ReappliedInputs::default(),
            lineage: Lineage::default(),
            reset_request_id: String::new(),
            chain: ChainRecord::default(),
            last_event_task_id: TaskId(event.task_id),
            histories: VersionHistories::new(branch, versions),
            local: Local::default(),
        })
    }
}

impl Run {
    /// Create a run that another cluster started, from its first batch. The run is not made current.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if the batch is not a valid first batch.
    pub fn from_replicated(
        run: RunKey,
        branch: Branch,
        request_id: String,
        batch: HistoryBatch,
    ) -> Result<Self, ApplyError> {
        let state = MutableState::from_start_event(run, branch, request_id, &batch.events()[0])?;
        let changes = Changes::of_new_run();
        let mut run = Self {
            state,
            changes,
            stored_rows: StoredRows::default(),
            queries: BTreeMap::new(),
            updates: UpdatesInMemory::default(),
            speculative_tasks: Vec::new(),
        };
        run.apply_replicated_from(batch, 1)?;
        Ok(run)
    }

    /// Apply a replicated batch, which must be the next one on the current branch.
    ///
    /// # Errors
    ///
    /// [`ApplyError`] if an event cannot be applied. The run is then partially modified and must be dropped.
    pub fn apply_replicated(&mut self, batch: HistoryBatch) -> Result<(), ApplyError> {
        self.apply_replicated_from(batch, 0)
    }

    fn apply_replicated_from(&mut self, batch: HistoryBatch, applied: usize) -> Result<(), ApplyError> {
        for event in &batch.events()[applied..] {
            self.state.apply(event, batch.first())?;
            if event.attributes.as_ref().is_some_and(event::is_workflow_task_event) {
                // A worker in another cluster has continued the run, so the local sticky worker's cache is stale.
                self.state.local.sticky = None;
            }
            self.changes.track_event(event);
        }
        // The workflow task that carried updates is stale too.
        self.updates.sent.clear();
        self.changes.note_replicated();
        self.changes.batches.push(batch);
        Ok(())
    }
}

impl Draft<'_> {
    /// Start a run and make it current. Its first workflow task is scheduled when the draft is closed, if the run's
    /// changes request one ([`CloseStep::ScheduleWorkflowTask`]) and no backoff delays it.
    pub fn create_run(
        &mut self,
        run: RunId,
        request_id: String,
        started: WorkflowExecutionStartedEventAttributes,
        meta: EventMeta,
    ) -> RunId {
        let key = RunKey { workflow: self.key.clone(), run };
        let branch = Branch::root(run, self.entropy);
        let at = EventContext {
            event: EventId::FIRST,
            batch: EventId::FIRST,
            time: self.now,
            version: self.assignment.version,
        };
        let attributes = Attributes::WorkflowExecutionStartedEventAttributes(started);
        let event = new_event(at, self.task_ids.next(), attributes, meta);
        let state = MutableState::from_start_event(key, branch, request_id, &event)
            .expect("a locally written start event is valid");
        let mut changes = Changes::of_new_run();
        changes.push_own_event(event);
        changes.request(CloseStep::ScheduleWorkflowTask);
        let new = Run {
            state,
            changes,
            stored_rows: StoredRows::default(),
            queries: BTreeMap::new(),
            updates: UpdatesInMemory::default(),
            speculative_tasks: Vec::new(),
        };
        self.runs.insert(run, Box::new(new));
        self.carry_over_reapplied(*self.current, run, false);
        *self.current = Some(run);
        run
    }

    /// Copy the set of reapplied inputs from the workflow's current run to the next one, so that no input is applied
    /// twice. `lost`: the previous run was open and was suppressed in a conflict.
    pub fn carry_over_reapplied(&mut self, before: Option<RunId>, next: RunId, lost: bool) {
        let before = before.filter(|before| *before != next).and_then(|before| self.runs.get(&before));
        let Some(known) = before.map(|before| before.state.reapplied.clone()) else { return };
        if let Some(run) = self.runs.get_mut(&next) {
            run.state.reapplied.carry_over(&known, lost);
        }
    }
}
