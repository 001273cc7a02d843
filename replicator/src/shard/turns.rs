//! Gives a workflow's turn what it reads of the other components, and makes one transaction of its decisions.

use alloc::{boxed::Box, string::String, vec::Vec};

use super::{
    decisions::{Decisions, Deletion, StopReason},
    failover::is_allowed_while_paused,
    storage::ReadPurpose,
    workflows::{AdmissionContext, FollowUp, Step, Turn},
};
use crate::{
    ids::{RunKey, TaskId, WorkflowKey},
    io::{BacklogTask, Dispatch, Output, Transaction},
    routing::Routing,
    shard::{
        Shard,
        erasure::{RemovalReason, unsettled_loss},
        failover::WorkflowStreams,
        in_flight::InFlightWrite,
        sender::RunFootprint,
        timers::Timer,
        work::Work,
    },
    stream::tail,
    task::{Category, HistoryTask, TaskKind},
    time::Timestamp,
    workflow::{
        tasks::dispatch,
        transaction::{
            close::ClosedDraft,
            draft::Draft,
            surroundings::{ErasedRuns, PendingWork},
        },
    },
};

impl Shard {
    /// Makes as much progress on the workflow's parked work as possible.
    pub(super) fn advance(&mut self, now: Timestamp, key: &WorkflowKey) {
        let (mut fewest_parked, mut idle_turns) = (usize::MAX, 0);
        loop {
            self.sync_speculative_tasks(key);
            if !self.is_ready() {
                return;
            }
            let is_allowed = self.work_filter(key);
            let Some(slot) = self.workflows.get_mut(key) else { return };
            idle_turns = if slot.parked_count() < fewest_parked { 0 } else { idle_turns + 1 };
            fewest_parked = fewest_parked.min(slot.parked_count());
            assert!(idle_turns < MAX_IDLE_TURNS, "a turn completes work, or starts a read or a write");
            let Some(step) = slot.next_step(key, is_allowed) else { return };
            let has_tombstones = self.tombstones.require(key, &mut self.storage);
            match step {
                Step::Read(load) => return self.load_slot(key, load),
                // Work waits for its namespace: a retention timer may be due before the shard knows it.
                Step::Decide if !has_tombstones || !self.meta.namespaces.contains_key(&key.namespace) => return,
                Step::Decide => self.take_turn(now, key, is_allowed),
            }
        }
    }

    /// Returns a predicate for the work of a workflow that may currently proceed.
    fn work_filter(&self, key: &WorkflowKey) -> fn(&Work) -> bool {
        if self.recoveries.is_recovering(key.namespace) {
            // Two clusters that were both restored resync each other.
            |work| matches!(work, Work::Incoming(_) | Work::Resync(..))
        } else if self.gates.is_closed(key) {
            |work| matches!(work, Work::Incoming(_))
        } else if self.handovers.is_paused(key) {
            is_allowed_while_paused
        } else {
            |_| true
        }
    }

    /// Decides the work that is parked at a ready slot.
    fn take_turn(&mut self, now: Timestamp, key: &WorkflowKey, is_allowed: fn(&Work) -> bool) {
        let namespace = &self.meta.namespaces[&key.namespace];
        let relay = self.relay(key);
        let horizon = self.horizon(now, namespace);
        let ids = self.storage.task_ids().expect("only an owner decides");
        let slot = self.workflows.get_mut(key).expect("work is parked at its slot");
        let min_task_id = ids.peek();
        let mut set = slot.begin_turn();
        let turn = Turn::new(self.reapplications.may_wait_for_writer(now, key), relay);
        let peers =
            WorkflowStreams::new(&self.meta, &self.receiver, &self.sender, self.quarantine.contains_workflow(key));
        let (deleted_clock, deleted_run) = self.tombstones.deleted_current(key).unzip();
        let mut draft = Draft {
            key,
            namespace,
            assignment: namespace.assignment(&key.workflow),
            namespaces: &self.meta.namespaces,
            topology: &self.meta.topology,
            peers: &peers,
            limits: self.limits.for_namespace(&namespace.name),
            endpoints: &self.endpoints,
            routing: Routing::of(&self.routings, key.namespace),
            backlogs: self.queues.backlogs(),
            loaded_ranges: &set.loaded_ranges,
            scans: &set.scans,
            absent: &set.absent,
            version_floor: self.recoveries.version_floor(namespace, &self.meta),
            horizon,
            erased: ErasedRuns {
                highest_version: self.tombstones.highest_version(key),
                has_expired_run: self.tombstones.has_expired_run(key),
                deleted_clock,
                deleted_run,
            },
            pending: PendingWork {
                unsettled_runs: &Vec::from_iter(self.queues.reapplications_of(key).map(|task| task.run.run)),
                fetched_gaps: &set.fetched,
                quarantined: &self.quarantine.recent_runs(key),
            },
            now,
            clock_trust: &self.meta.clock_trust,
            entropy: &mut self.entropy,
            task_ids: ids,
            stored_current: set.current,
            runs: &mut set.runs,
            current: &mut set.current,
            replies: Vec::new(),
            reports: Vec::new(),
        };
        let vector = self.stability.vector(key.namespace);
        let context =
            AdmissionContext::new(&self.receiver, &self.quarantine, &self.tombstones, vector, self.existed_since);
        let mut turn = slot.decide(turn, &mut draft, &context, is_allowed);
        let stop = turn.stop.take();
        if matches!(stop, Some(StopReason::Rejected(..))) {
            slot.roll_back(set, turn);
            return self.handle_turn_stop(now, key, stop);
        }
        let (is_active, closed) = (draft.is_active(), draft.close());
        slot.end_turn(set, stop.as_ref());
        // Later work in a turn may have made an earlier dispatch obsolete.
        turn.dispatches.retain(|it| slot.state(it.run.run).is_some_and(|state| dispatch::is_needed(state, it)));
        turn.completed_calls.drain(..).for_each(|id| self.outbound.end_call(&id));
        turn.completed_deliveries.drain(..).for_each(|id| self.outbound.end_request(&id));
        if is_active && !self.recoveries.is_recovering(key.namespace) && !namespace.is_soft_deleted() {
            turn.dispatches.extend(closed.speculative_tasks.iter().filter_map(Dispatch::of));
            turn.outbound = self.outbound.begin(now, slot.senders(stop.as_ref()), slot.current_state(), &self.meta);
        }
        let transaction = self.build_transaction(now, key, closed, &mut turn);
        self.finish_turn(now, key, min_task_id, transaction, turn, stop);
    }

    /// Writes the turn's transaction, or emits its outputs immediately if there is nothing to write.
    fn finish_turn(
        &mut self,
        now: Timestamp,
        key: &WorkflowKey,
        min_task_id: TaskId,
        closed: Option<(Transaction, Vec<Output>)>,
        turn: Decisions,
        mut stop: Option<StopReason>,
    ) {
        let is_complete = stop.is_none();
        let has_new_run = closed.as_ref().is_some_and(|(transaction, _)| transaction.current.is_some());
        let outputs = turn.replies.into_iter().map(|(id, reply)| Output::Reply(id, Box::new(reply)));
        let outputs = outputs.chain(turn.dispatches.into_iter().map(Output::Dispatch)).chain(turn.outbound);
        let outputs = outputs.chain(turn.reports.into_iter().map(|report| Output::Report(Box::new(report))));
        match closed {
            None => {
                outputs.for_each(|output| self.storage.emit(output));
                // What follows may take another turn of this workflow, which must not overtake the stopped work.
                self.handle_turn_stop(now, key, stop.take());
                self.on_applied(now, &turn.applied);
                self.on_runs_resynced(now, &turn.resynced_runs);
                self.recheck_buffer_flushed(now, key);
                // Peers confirm every allocated id, including those of memory-only tasks.
                if min_task_id < self.storage.next_task_id() {
                    self.schedule_send(now);
                }
            }
            Some((transaction, after_commit)) => {
                // Nothing is sent for a run that has seen a later failover than this cluster.
                let version = self.meta.version(key);
                let is_ahead = transaction.tasks.iter().any(|task| version < task.version);
                let in_flight = InFlightWrite {
                    workflow: Some(key.clone()),
                    min_task_id,
                    tasks: transaction.tasks.clone(),
                    is_undispatched: is_ahead || !self.meta.is_active(key),
                    completed: transaction.completed.clone(),
                    replication_tasks: replication_tasks(&transaction, turn.resync_tasks),
                    applied: turn.applied,
                    work_to_retry: turn.work_to_retry,
                    resynced_runs: turn.resynced_runs,
                    record_gaps: transaction.shard_state.is_some().then(|| self.receiver.take_gaps()),
                    quarantined: None,
                    last_removal: None,
                    drained: Vec::new(),
                };
                let id = self.storage.begin_write(transaction, in_flight);
                for output in after_commit.into_iter().chain(outputs) {
                    self.storage.emit_after_commit(id, output);
                }
                self.workflows.get_mut(key).expect("a slot is not evicted during its turn").begin_write(id);
            }
        }
        self.check_lost_failover(key);
        if is_complete && let Some(slot) = self.workflows.get_mut(key) {
            slot.evict_predecessors();
        }
        if let Some(is_waiting) = turn.awaits_writer {
            self.reapplications.set_waiting_for_writer(now, key, is_waiting, &mut self.timers);
        }
        if has_new_run && !self.meta.is_active(key) {
            self.recheck_reapplications(now, key);
        }
        self.handle_turn_stop(now, key, stop);
        self.workflows.update_size(key);
        self.evict_some();
        for inbound in turn.to_quarantine {
            self.quarantine_inbound(now, inbound, String::new());
        }
    }

    /// Starts the read or fetch that the turn stopped for.
    fn handle_turn_stop(&mut self, now: Timestamp, key: &WorkflowKey, stop: Option<StopReason>) {
        match stop.and_then(|stop| self.workflows.get_mut(key)?.on_stop(key, stop)) {
            None => {}
            Some(FollowUp::Read(load)) => self.load_slot(key, load),
            Some(FollowUp::Fetch(run, load)) => {
                _ = self.storage.begin_read(ReadPurpose::PeerHistory(key.clone(), run), load)
            }
            Some(FollowUp::Reject(inbound, cause)) => self.reject_inbound(now, *inbound, cause),
        }
    }

    /// Builds the transaction of a closed draft, with the outputs to emit once it is durable. Returns `None` if there
    /// is nothing to write.
    pub(super) fn build_transaction(
        &mut self,
        now: Timestamp,
        key: &WorkflowKey,
        mut closed: ClosedDraft,
        turn: &mut Decisions,
    ) -> Option<(Transaction, Vec<Output>)> {
        turn.replies.append(&mut closed.replies);
        turn.reports.append(&mut closed.reports);
        closed.completed.extend(turn.fired_timers.drain(..).map(|key| (Category::Timer, key)));
        for deletion in core::mem::take(&mut turn.deletions) {
            turn.dispatches.retain(|dispatched| dispatched.run.run != deletion.run);
            self.remove_run(now, key, deletion, &mut closed);
        }
        // After the removals, which discard the other tasks of their runs.
        for (run, branch) in core::mem::take(&mut turn.expired_branches) {
            closed.tasks.extend(self.expired_branch_tasks(now, &RunKey { workflow: key.clone(), run }, branch));
        }
        for task in closed.tasks.iter_mut().filter(|task| task.kind.category() == Category::Tombstone) {
            *task = self.tombstones.place(task.clone(), self.queues.limits().tasks);
        }
        closed.completed.extend(turn.released.drain(..).map(|key| (Category::Quarantine, key)));
        let is_unchanged = closed.runs.is_empty() && closed.current.is_none();
        if is_unchanged && closed.completed.is_empty() && closed.tasks.is_empty() && turn.resync_tasks.is_empty() {
            return None;
        }
        closed.tasks.extend(turn.resync_tasks.iter().map(|row| row.task.clone()));
        let withdrawn = closed.withdrawn.into_iter().map(|(run, event)| Output::Withdraw(run, event));
        let after_commit = withdrawn.chain(closed.notifications.into_iter().map(Output::Notify)).collect();
        if closed.awaits_stability {
            self.stability.demand(now, key.namespace, closed.hidden.iter().map(|(_, bytes)| *bytes));
            self.timers.set_for_progress(Timer::StoreAcks, now, &self.meta);
        }
        let replication_tasks = closed.tasks.iter().filter(|task| task.kind.category() == Category::Replication);
        let carried = replication_tasks.map(|task| task.key.id).max();
        if carried.is_some() && !self.sender.has_anchor() {
            self.timers.set(Timer::Record, now);
        } else if carried.is_some() && self.sender.lacks_witness(now) {
            self.timers.write_record_soon(now, &self.meta);
        }
        // The shard record piggybacks on a write that happens anyway.
        let (shard_state, replicated) = match self.take_dirty_record(now, carried) {
            Some((state, replicated)) => (Some(state), replicated),
            None => (None, None),
        };
        let transaction = Transaction {
            current: closed.current,
            runs: closed.runs,
            history: closed.history,
            tasks: closed.tasks,
            completed: closed.completed,
            replicated,
            visibility: closed.visibility,
            hidden: closed.hidden.into_iter().map(|(run, _)| run).collect(),
            shard_state,
            ..self.storage.new_transaction().expect("only an owner decides")
        };
        Some((transaction, after_commit))
    }

    /// Adds the removal of a run to the transaction of a closed draft.
    fn remove_run(&mut self, now: Timestamp, key: &WorkflowKey, deletion: Deletion, closed: &mut ClosedDraft) {
        let Deletion { run, completed_task, removal, reason } = deletion;
        let slot = self.workflows.get_mut(key).expect("a run is deleted during its slot's turn");
        let state = slot.state(run);
        let footprint = state
            .map(|it| RunFootprint::from_state(it, &self.meta.topology, self.meta.restore.map(|it| it.backup_end)));
        let expired = state.filter(|_| matches!(reason, RemovalReason::Retention(_)));
        let unsettled = expired.and_then(|state| unsettled_loss(state, &self.meta, &self.sender));
        let (removal, has_inbound_tasks) = (removal.or(slot.removal_of(run, reason)), slot.has_inbound_tasks());
        closed.completed.extend(completed_task);
        slot.delete_run(key, run, closed);
        let run = RunKey { workflow: key.clone(), run };
        if let Some(branch) = unsettled {
            closed.tasks.extend(self.expired_branch_tasks(now, &run, branch));
        }
        if let Some(removal) = removal {
            closed.tasks.extend(self.tombstone_tasks(
                now,
                &run,
                footprint.as_ref(),
                removal,
                reason,
                has_inbound_tasks,
            ));
        }
    }
}

fn replication_tasks(transaction: &Transaction, resync_tasks: Vec<BacklogTask>) -> Vec<BacklogTask> {
    let is_resync_task = |task: &&HistoryTask| resync_tasks.iter().any(|resync_task| resync_task.task.key == task.key);
    let written = transaction.tasks.iter().filter(|task| matches!(task.kind, TaskKind::Replication(_)));
    let written =
        written.filter(|task| !is_resync_task(task)).map(|task| tail::with_events(task.clone(), &transaction.history));
    let written: Vec<BacklogTask> = written.collect();
    written.into_iter().chain(resync_tasks).collect()
}

/// The number of consecutive turns without progress after which the shard is considered livelocked.
const MAX_IDLE_TURNS: u32 = 10_000;
