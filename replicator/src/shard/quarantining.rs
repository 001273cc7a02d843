//! Routes peers' tasks that cannot be applied into quarantine, and back to their workflows.

use super::{
    Shard,
    quarantine::parse_quarantined,
    timers::Timer,
    work::{InboundOrigin, InboundTask, RejectedTask, Work},
    workflows::{Cause, Rejection},
};
use crate::{
    ids::TaskId,
    io::{Failure, Loaded, Output, QuarantinedTask, Report, RequestId, Response},
    task::{HistoryTask, TaskKey},
    time::Timestamp,
};
use alloc::{boxed::Box, string::String, vec, vec::Vec};

impl Shard {
    /// The quarantined tasks that are in memory, grouped by run, in arrival order.
    pub fn quarantined(&self) -> impl Iterator<Item = QuarantinedTask> + '_ {
        self.quarantine.tasks()
    }

    /// The number of quarantined tasks that [`Self::quarantined`] does not list, because they are not in memory.
    #[must_use]
    pub fn quarantined_in_store(&self) -> usize {
        self.quarantine.count_in_store()
    }

    /// Retries a task immediately. Returns `false` unless it is the first of its run, which the others must wait for.
    pub fn retry_quarantined(&mut self, now: Timestamp, task: TaskId) -> bool {
        let is_first = self.quarantine.expedite(now, task);
        if is_first {
            self.retry_due_quarantined(now);
        }
        is_first
    }

    /// Removes tasks without applying them, in a single write. The tasks behind them are retried afterwards. The reply
    /// is sent once they are removed, and lists those that were found.
    pub fn skip_quarantined(&mut self, id: RequestId, tasks: &[TaskId]) {
        if !self.is_ready() {
            let failure = Failure::Unavailable("the shard is being acquired; try again".into());
            return self.storage.fail_request(id, failure);
        }
        let found = self.quarantine.stored_among(tasks);
        let reply = Response::Skipped(found.iter().map(|key| key.id).collect());
        let reply = Output::Reply(id, Box::new(Ok(reply)));
        match self.quarantine.begin_removal(found, &mut self.storage) {
            Some(transaction) => self.storage.emit_after_commit(transaction, reply),
            None => self.storage.emit(reply),
        }
    }

    /// Rejects a task that cannot currently be applied.
    pub(super) fn reject_inbound(&mut self, now: Timestamp, inbound: InboundTask, cause: Cause) {
        if let Some(rejection) = self.workflows.reject(now, inbound, cause, &self.meta.topology) {
            self.on_rejected(now, rejection);
        }
    }

    pub(super) fn on_rejected(&mut self, now: Timestamp, rejection: Rejection) {
        match rejection {
            Rejection::Fail(id, reason) => self.storage.fail_request(id, Failure::FailedPrecondition(reason)),
            Rejection::Quarantine(inbound, reason) => self.quarantine_inbound(now, inbound, reason),
            Rejection::KeepQuarantined(key, reason) => self.quarantine.set_reason(key, reason),
            Rejection::Skip(inbound) => self.skip_inbound(now, &inbound),
        }
    }

    /// Treats a task as done without applying it.
    fn skip_inbound(&mut self, now: Timestamp, inbound: &InboundTask) {
        match &inbound.origin {
            InboundOrigin::Streamed(_) => self.on_applied(now, &[(inbound.stream, inbound.incoming.task)]),
            InboundOrigin::Quarantined(key) => _ = self.quarantine.begin_removal(vec![*key], &mut self.storage),
            InboundOrigin::Requested(id) => self.storage.emit(Output::Reply(*id, Box::new(Ok(Response::Done)))),
            InboundOrigin::Piggybacked | InboundOrigin::Fetched(_) => {}
        }
    }

    /// Quarantines a task from a stream that cannot be applied, or is blocked behind one that cannot.
    pub(super) fn quarantine_inbound(&mut self, now: Timestamp, inbound: InboundTask, reason: String) {
        if let InboundOrigin::Streamed(task) = inbound.origin {
            let (stream, source_task_id, run) = (inbound.stream, inbound.incoming.task, inbound.incoming.run);
            self.quarantine_task(now, RejectedTask { stream, source_task_id, run, task, reason });
        }
    }

    /// Quarantines a task, or acknowledges it if a restarted stream has repeated it.
    pub(super) fn quarantine_task(&mut self, now: Timestamp, rejected: RejectedTask) {
        match self.quarantine.contains_task(&rejected) {
            true => self.on_applied(now, &[(rejected.stream, rejected.source_task_id)]),
            false => self.quarantine.begin_write(now, rejected, &mut self.storage),
        }
    }

    /// Retries the tasks that are due, and the writes to quarantine that failed.
    pub(super) fn retry_due_quarantined(&mut self, now: Timestamp) {
        for rejected in self.quarantine.take_unwritten(now) {
            self.quarantine_task(now, rejected);
        }
        let due = self.quarantine.take_due(now);
        let has_retried = !due.is_empty();
        for (run, key, task) in due {
            if self.meta.namespaces.contains_key(&run.workflow.namespace)
                && let Some(inbound) = parse_quarantined(key, task)
            {
                self.park_and_advance(now, run.workflow, Work::Incoming(Box::new(inbound)));
            }
        }
        // A resync waits for the first few retries only.
        if has_retried {
            self.advance_resyncs();
        }
    }

    /// Handles a task that was removed from the store, because a retry applied it or an operator skipped it.
    pub(super) fn on_quarantine_released(&mut self, now: Timestamp, key: TaskKey) {
        let Some((run, task)) = self.quarantine.remove(now, key) else { return };
        if !self.quarantine.contains_run(&run) {
            self.resync_released_run(now, &run, &task, self.quarantine.has_inherited());
        }
        if !self.quarantine.contains_workflow(&run.workflow) {
            self.reapplications.unblock(&run.workflow).into_iter().for_each(|task| self.execute_task(now, task));
        }
        self.quarantine.on_released(now);
        self.storage.report(Report::Released { from: task.cluster, task: task.source, run });
        self.timers.set_if_unset(Timer::Ack, now);
        self.retry_due_quarantined(now);
        self.finish_recoveries(now);
        self.advance_resyncs();
    }

    /// Handles the result of a read after the shard has become ready.
    pub(super) fn on_quarantine_loaded(&mut self, now: Timestamp, loaded: Loaded) {
        let Loaded::Tasks(tasks) = loaded else { return self.quarantine.on_read_failed(now) };
        let was_counted = self.quarantine.is_counted();
        self.on_quarantine_page(now, tasks);
        if !was_counted && self.quarantine.is_counted() {
            self.timers.set_if_unset(Timer::Ack, now);
            self.finish_recoveries(now);
            self.advance_resyncs();
        }
    }

    pub(super) fn on_quarantine_page(&mut self, now: Timestamp, tasks: Vec<HistoryTask>) {
        self.quarantine.on_page(now, tasks, &self.uncommitted_tasks(), self.queues.limits(), &self.meta.topology);
    }
}
