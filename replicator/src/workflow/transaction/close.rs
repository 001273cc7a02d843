//! Closes a draft, turning its changes into one store transaction.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use prost::Message;

use super::{
    changes::{ChangeKind, Changes, CloseStep},
    draft::{Draft, Run},
    growth::HistoryStats,
    task_ids::TaskIds,
};
use crate::{
    defects::{Defect, planted},
    history::{Branch, HistoryBatch},
    ids::{EventId, RecordVersion, RunId, RunKey, TaskId},
    io::{CurrentWrite, HistoryWrite, Notification, Reply, Report, RequestId, RunChange, RunWrite, VisibilityWrite},
    namespace::archival,
    queue::Backlogs,
    task::{Category, HistoryReplicationTask, HistoryTask, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        MutableState,
        activities::{activity::Activity, sync_activity},
        conflicts::clock::RunClock,
        request,
        state::{checked::ItemChecksums, execution::Phase, mutable_state::FirstWrite},
        tasks::task_generation::{Scope, TaskDiff},
        workflow_tasks::speculative,
    },
};

/// The writes of a closed draft, and the outputs that may leave the shard once they are durable.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClosedDraft {
    /// The current-run pointer, if it changes.
    pub current: Option<CurrentWrite>,
    /// Runs that change.
    pub runs: Vec<RunWrite>,
    /// Batches that are added.
    pub history: Vec<HistoryWrite>,
    /// Tasks that are added.
    pub tasks: Vec<HistoryTask>,
    /// Tasks that are added only in memory: those of a speculative workflow task.
    pub speculative_tasks: Vec<HistoryTask>,
    /// Tasks that are no longer needed.
    pub completed: Vec<(Category, TaskKey)>,
    /// Visibility records that change.
    pub visibility: Vec<VisibilityWrite>,
    /// Runs that are hidden, with the sizes of their histories.
    pub hidden: Vec<(RunKey, u64)>,
    /// Whether a run waits until it is causally stable.
    pub awaits_stability: bool,
    /// Notifications for the runs that changed.
    pub notifications: Vec<Notification>,
    /// Workflow and activity tasks that are waiting for a worker but are no longer needed. They are withdrawn before
    /// new tasks are dispatched.
    pub withdrawn: Vec<(RunKey, EventId)>,
    /// Replies to earlier requests.
    pub replies: Vec<(RequestId, Reply)>,
    /// Reports for operators.
    pub reports: Vec<Report>,
}

impl Draft<'_> {
    /// Turn the draft's changes into writes. The runs are left in their post-transaction state, with no pending
    /// changes.
    #[must_use]
    pub fn close(mut self) -> ClosedDraft {
        self.decide_schedules();
        self.inherit_orphans();
        // Existing runs come first: peers must receive a run's close before the run that replaces it.
        let (created, older): (Vec<RunId>, Vec<RunId>) =
            self.runs.keys().partition(|run| self.runs[run].changes.is_created());
        let touched = |run: &RunId| self.runs[run].changes.is_touched();
        let order: Vec<RunId> = older.into_iter().chain(created).filter(touched).collect();
        for run in &order {
            self.finish(*run);
        }
        self.clear_stale_current();
        let piggybacked = self.piggybacked_runs(&order);

        let mut closed = ClosedDraft {
            replies: core::mem::take(&mut self.replies),
            reports: core::mem::take(&mut self.reports),
            ..ClosedDraft::default()
        };
        self.check_phases();
        let has_sync_replica = self.namespace.sync_replica.is_some();
        let buffers = has_sync_replica && order.iter().any(|run| !self.runs[run].state.local.buffered.is_empty());
        let sends_buffer = buffers && !self.is_shared_with_temporal();
        for id in &order {
            let run = self.runs.get_mut(id).expect("a key of the map");
            run.changes.sends_buffer = sends_buffer;
            let replicates =
                !run.changes.is_passive() && self.namespace.has_members_other_than(self.topology.current());
            let before = (!run.changes.is_passive()).then(|| HistoryStats::stored(run));
            closed.reports.append(&mut run.changes.milestones);
            closed.write_run(run, self.now, self.task_ids, self.backlogs, replicates.then_some(&piggybacked));
            closed.reports.extend(before.into_iter().flat_map(|before| self.limits.warnings(run, before)));
        }
        if *self.current != self.stored_current && !planted(Defect::RunningRunIsNotCurrent) {
            closed.current =
                Some(CurrentWrite { workflow: self.key.clone(), expected: self.stored_current, next: *self.current });
        }
        closed
    }

    /// A workflow whose current run was deleted has no current run. An older closed run neither stays nor becomes
    /// current, even in a cluster that never had the deleted run.
    fn clear_stale_current(&mut self) {
        let Some(deleted) = self.erased.deleted_clock else { return };
        let precedes_deleted = |run: &Run| !run.state.is_open() && RunClock::from_state(&run.state) < deleted;
        self.current.take_if(|current| self.runs.get(current).is_some_and(|run| precedes_deleted(run)));
    }

    /// Asserts that at most one run of the workflow is running, that it is the current run, and that a recovery adds no events.
    fn check_phases(&self) {
        for (id, run) in self.runs.iter() {
            let is_current = *self.current == Some(*id);
            let has_own_events = !run.changes.is_passive() && run.changes.has_new_events();
            let is_suspended = self.namespace.may_write(self.assignment, self.topology.current()) && !self.is_active();
            let may_write = !self.is_recovering() && !is_suspended;
            assert!(may_write || !has_own_events, "invariant 4: run {id} is written during a recovery");
            match run.state.execution.phase {
                Phase::Running => assert!(is_current, "invariant 5: run {id} is running but not current"),
                Phase::Zombie => assert!(!is_current, "invariant 5: run {id} is current and a zombie"),
                Phase::Closed(_) => {}
            }
        }
    }

    /// Finalise a run: flush buffered events, schedule a workflow task if needed, close the open batch, and set the
    /// deletion time.
    fn finish(&mut self, id: RunId) {
        let (now, clock_trust) = (self.now, self.clock_trust);
        let retention = self.namespace.retention;
        // A history file may be older than the retention period, which therefore counts from its import.
        let is_imported = self.runs[&id].state.is_imported();
        let loaded_at =
            (is_imported && !self.namespace.is_importing() && !self.namespace.is_replicated()).then_some(self.now);
        let archive_at = archival::due(self.namespace, self.topology.current(), &self.key.workflow, self.now);
        self.drop_obsolete_peer_events(id);
        let mut transition = self.transition(id).expect("a key of the map");
        if !transition.run.changes.is_passive() {
            transition.flush_buffered();
            if transition.run.changes.needs(CloseStep::ScheduleWorkflowTask) {
                transition.schedule_workflow_task();
            }
        }
        // Late events from another cluster may have displaced the workflow task that local updates are waiting for.
        if !transition.run.changes.is_passive() || !transition.run.updates.admitted.is_empty() {
            speculative::schedule(&mut transition);
        }
        if transition.run.changes.is_passive() && request::has_callers_of_admitted(transition.run) {
            speculative::renew(&mut transition);
        }
        let run = transition.run;
        run.changes.finish_batch();
        run.schedule_zombie_check(now);
        // A zombie does this when it closes.
        if run.changes.needs(CloseStep::Rearchive)
            && !run.state.execution.is_zombie()
            && run.state.local.hidden.is_none()
        {
            run.changes.archive_at = archive_at;
        }
        if let Phase::Closed(close) = &mut run.state.execution.phase
            && close.delete_after == Timestamp::MAX
        {
            let end = close.retention_end(run.state.local.conflict_resolved_at.max(loaded_at), retention);
            close.delete_after = clock_trust.wait_for_detection(close.time, now).map_or(end, |time| time.max(end));
            run.changes.archive_at = archive_at;
            if run.state.local.hidden.is_some() {
                (close.delete_after, run.changes.archive_at) = (now, None);
            }
            run.changes.note_update();
        }
        // Replicated events may have completed what callers are waiting for.
        request::release_callers(self, id);
    }

    /// The new runs whose first batch is replicated in the task of the run that started them.
    fn piggybacked_runs(&self, order: &[RunId]) -> BTreeMap<RunId, WrittenBatch> {
        let started = order.iter().filter_map(|run| {
            let changes = &self.runs[run].changes;
            changes.new_run.filter(|_| !changes.batches.is_empty())
        });
        let first_batch = |id: RunId| {
            let run = self.runs.get(&id).filter(|run| run.changes.is_created())?;
            let batches = &run.changes.batches;
            let digest = (batches.len() == 1).then(|| run.state.digest());
            Some((id, describe_batch(&run.state, batches.first()?, digest)))
        };
        started.filter_map(first_batch).collect()
    }
}

impl Changes {
    /// Select the activities to replicate. The first write under a new version replicates the state of all pending
    /// activities, which has no events: peers whose branch lost to this one have discarded that state, or never had it.
    /// The same holds for the delivery of callbacks.
    fn select_activities_to_sync(&mut self, state: &mut MutableState) {
        let versions = &state.histories.current().versions;
        let last = versions.last();
        for scheduled in &self.synced_activities {
            let is_known = |activity: &Activity| activity.changed_at == Some(last);
            if state.activities.table.get(scheduled).is_some_and(|activity| !is_known(activity))
                && let Some(activity) = state.activities.table.get_mut(scheduled)
            {
                activity.changed_at = Some(last);
            }
        }
        self.synced_activities.append(&mut self.resent_activities);
        let before = self.batches.first().and_then(|batch| versions.version_of(batch.first().previous()));
        if !self.is_passive() && before.is_some_and(|before| before < last.version) {
            let attempted = state.activities.table.iter().filter(|(_, activity)| activity.changed_at.is_some());
            self.synced_activities.extend(attempted.map(|(scheduled, _)| *scheduled));
            self.request(CloseStep::ReplicateCallbacks);
        }
    }
}

impl ClosedDraft {
    /// Add the writes for one run. `piggybacked` holds the new runs that need no replication task of their own, or is
    /// `None` if nothing is replicated.
    fn write_run(
        &mut self,
        run: &mut Run,
        now: Timestamp,
        ids: &mut TaskIds,
        backlogs: &Backlogs,
        piggybacked: Option<&BTreeMap<RunId, WrittenBatch>>,
    ) {
        let changes = core::mem::take(&mut run.changes);
        let withdrawn = speculative::drop_unwritten(run);
        let state = &mut run.state;
        if changes.needs(CloseStep::ForgetFirstWrite) {
            state.local.first_write = FirstWrite::Unknown;
        } else if changes.is_created() {
            state.local.first_write = FirstWrite::At(ids.peek());
        }
        let mut diff = reconcile_tasks(state, &changes, now, ids, backlogs);
        if let Some(time) = changes.archive_at {
            diff = state.schedule_archival(time, ids, backlogs, diff);
        }
        diff.withdrawn.extend(withdrawn);
        // A shard renews its task id range only after a write, so it must write before the ids run out.
        if !changes.needs_write() && diff.completed.is_empty() && diff.withdrawn.is_empty() && !ids.is_running_low() {
            self.speculative_tasks.extend_from_slice(&diff.added);
            run.speculative_tasks = diff.added;
            return;
        }
        let is_same = changes.batches.is_empty() && changes.backfill.is_empty() && diff.is_empty();
        if !changes.has_changed_state() && is_same {
            return;
        }
        for batch in &changes.batches {
            self.history.push(append(state, batch, ids.next()));
        }
        for (index, batch) in &changes.backfill {
            state.local.branch_checksums.add(*index, batch);
            let branch = &state.histories.all()[*index].branch;
            // There is no previous transaction: the last append was to another branch.
            self.history.push(write(branch, batch, ids.next(), TaskId(0)));
        }
        let mut changes = changes;
        changes.select_activities_to_sync(state);
        state.local.digest = state.digest();
        if let Some(piggybacked) = piggybacked {
            self.replicate(state, &changes, ids, now, piggybacked);
            if changes.sends_buffer {
                self.replicate_buffer(state, ids, now);
            }
            let close_task = self.tasks.last().filter(|task| task.run == state.run && !state.is_open());
            state.local.close_replication_task_id =
                close_task.map_or(state.local.close_replication_task_id, |task| task.key.id);
        }
        if changes.needs(CloseStep::Destabilize) || !changes.batches.is_empty() || !changes.backfill.is_empty() {
            state.local.changed_below = ids.peek();
        }
        self.awaits_stability |= changes.needs(CloseStep::AwaitStability);
        self.tasks.extend(diff.added);
        self.completed.extend(diff.completed);
        self.withdrawn.extend(diff.withdrawn.into_iter().map(|scheduled| (state.run.clone(), scheduled)));

        let expected = (!changes.is_created()).then_some(state.local.record_version);
        state.local.record_version = RecordVersion(state.local.record_version.0 + 1);
        if changes.kind == ChangeKind::StateTransition || !changes.batches.is_empty() {
            state.local.state_transitions += 1;
        }
        let change = put_run(state, &mut run.stored_rows.items, changes.is_created());
        run.stored_rows.update(&change);
        self.runs.push(RunWrite { run: state.run.clone(), expected, change });
        self.write_visibility(state, &changes);
        let has_closed_here = !changes.is_passive() && !changes.batches.is_empty();
        self.notifications.push(Notification {
            closed_as: state.execution.close().filter(|_| has_closed_here).map(|close| close.status),
            run: state.run.clone(),
            next_event_id: state.next_event_id(),
            is_open: state.is_open(),
        });
    }

    fn write_visibility(&mut self, state: &mut MutableState, changes: &Changes) {
        let pauses_changed = core::mem::take(&mut state.activities.pauses_changed);
        let problem_changed = core::mem::take(&mut state.local.problems.has_changed);
        let has_changes =
            changes.batches.first().is_some_and(|batch| state.has_visibility_changes_since(batch.first()));
        if state.local.hidden.is_some() {
            self.hidden.extend(
                changes.needs(CloseStep::Hide).then(|| (state.run.clone(), state.local.history_size.unsigned_abs())),
            );
        } else if changes.is_created()
            || changes.needs(CloseStep::WriteVisibility)
            || pauses_changed
            || problem_changed
            || has_changes
        {
            self.visibility.push(state.visibility());
        }
    }

    /// Add a replication task for the signals that were buffered since the last one.
    fn replicate_buffer(&mut self, state: &mut MutableState, ids: &mut TaskIds, now: Timestamp) {
        if let Some(task) = state.replicate_new_events(now, ids.peek()) {
            let (key, kind) = (TaskKey { fire_time: Timestamp::ZERO, id: ids.next() }, TaskKind::Replication(task));
            self.tasks.push(HistoryTask { key, run: state.run.clone(), version: state.last_write_version(), kind });
        }
    }

    /// Add a replication task for each batch, and one for each pending activity that changed without an event.
    fn replicate(
        &mut self,
        state: &MutableState,
        changes: &Changes,
        ids: &mut TaskIds,
        now: Timestamp,
        piggybacked: &BTreeMap<RunId, WrittenBatch>,
    ) {
        let mut add_task = |version: FailoverVersion, task: ReplicationTask| {
            let key = TaskKey { fire_time: Timestamp::ZERO, id: ids.next() };
            let kind = TaskKind::Replication(task);
            self.tasks.push(HistoryTask { key, run: state.run.clone(), version, kind });
        };
        let is_piggybacked = changes.is_created() && piggybacked.contains_key(&state.run.run);
        let mut new_run = changes.new_run.and_then(|run| Some((run, piggybacked.get(&run)?.clone())));
        let synced = || changes.synced_activities.iter().filter_map(|scheduled| state.activities.table.get(scheduled));
        // Attempts with a higher version came from a newer active cluster. A third cluster may lack them, so its digest
        // may differ.
        let has_later_attempts = state.last_write_version() < state.newest_version();
        let last = changes.batches.len().saturating_sub(1);
        for (index, batch) in changes.batches.iter().enumerate().skip(usize::from(is_piggybacked)) {
            let is_end = index == last;
            let sends_digest = is_end && synced().next().is_none() && state.is_comparable() && !has_later_attempts;
            let digest = sends_digest.then_some(state.local.digest);
            let mut written_batch = describe_batch(state, batch, digest);
            let new_run = if is_end { new_run.take() } else { None };
            let base = changes.base.clone().filter(|_| index == 0);
            if base.is_some() {
                written_batch.start_request_id = state.execution.start.request_id.clone();
                written_batch.chain_record = state.chain.encode();
            }
            let history_task =
                HistoryReplicationTask { written: now, batch: written_batch, new_run, base, is_past: false, to: None };
            add_task(batch.version(), ReplicationTask::History(Box::new(history_task)));
        }
        if changes.needs(CloseStep::ReplicateCallbacks)
            && let Some(task) = state.callback_sync_task(now, None)
        {
            add_task(state.last_write_version(), task);
        }
        for activity in synced() {
            let scheduled = activity.scheduled;
            if let Some(message) = sync_activity::message(state, scheduled) {
                let attributes = message.encode_to_vec().into();
                add_task(
                    activity.version,
                    ReplicationTask::SyncActivity { written: now, scheduled, attributes, to: None },
                );
            }
        }
    }
}

/// Describes a batch of the current branch for its replication task.
fn describe_batch(state: &MutableState, batch: &HistoryBatch, digest: Option<u64>) -> WrittenBatch {
    let current = state.histories.current();
    let is_first_batch = batch.first() == EventId::FIRST;
    WrittenBatch {
        branch: current.branch.clone(),
        versions: current.versions.clone(),
        first: batch.first(),
        next: batch.last().next(),
        start_request_id: if is_first_batch { state.execution.start.request_id.clone() } else { String::new() },
        reset_request_id: String::new(),
        chain_record: if is_first_batch { state.chain.encode() } else { Default::default() },
        digest,
    }
}

/// Append a batch to the current branch.
fn append(state: &mut MutableState, batch: &HistoryBatch, transaction: TaskId) -> HistoryWrite {
    let write = write(&state.histories.current().branch, batch, transaction, state.local.last_append);
    state.local.last_append = transaction;
    state.local.history_size += batch.size();
    state.local.external_payloads.add(batch);
    let branch = state.histories.current_index();
    state.local.branch_checksums.add(branch, batch);
    write
}

fn write(branch: &Branch, batch: &HistoryBatch, transaction: TaskId, previous: TaskId) -> HistoryWrite {
    HistoryWrite {
        tree: branch.tree,
        branch: branch.id,
        node: batch.first(),
        next: batch.last().next(),
        transaction,
        previous,
        events: batch.bytes().clone(),
    }
}

/// The write for the run's record and its changed items. The start item is written only once.
fn put_run(state: &mut MutableState, items: &mut ItemChecksums, created: bool) -> RunChange {
    let (mut upserts, deletes) = state.take_changed_items();
    if created {
        upserts.push(state.start_item());
    }
    items.update(&upserts, &deletes);
    RunChange::Put {
        record: state.local.record_version,
        state: state.sealed_record(items),
        upserts,
        deletes: if created { Vec::new() } else { deletes },
    }
}

/// The tasks that a run gains and loses by its changes.
fn reconcile_tasks(
    state: &mut MutableState,
    changes: &Changes,
    now: Timestamp,
    ids: &mut TaskIds,
    backlogs: &Backlogs,
) -> TaskDiff {
    if changes.is_passive() && planted(Defect::StandbyLacksTasks) {
        return TaskDiff::default();
    }
    let is_due = changes.needs(CloseStep::RenewReapplicationTask) && state.has_inputs_to_reapply();
    let idle_task = state.local.outstanding.reapply.take_if(|_| is_due);
    let scope = if changes.needs(CloseStep::RegenerateTasks) { Scope::All } else { Scope::Changed };
    let mut diff = state.generate_tasks(now, scope, ids, backlogs);
    diff.completed.extend(idle_task.map(|key| (Category::Transfer, key)));
    diff
}
