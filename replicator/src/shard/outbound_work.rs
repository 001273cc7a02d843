//! Routes the results and the retries of outbound work to the runs that requested it.

use alloc::boxed::Box;

use crate::{
    ids::NamespaceId,
    io::{CallId, CallOutcome, Delivery, OutboundId},
    queue::TimerClass,
    shard::{Shard, work::Work},
    task::TaskKey,
    time::Timestamp,
};

impl Shard {
    /// Handles the outcome of a call to another workflow. `None` means that the outcome is unknown, or that the call
    /// must be retried later.
    pub fn handle_call_outcome(&mut self, now: Timestamp, id: CallId, outcome: Option<CallOutcome>) {
        self.confirmations.set_time(now);
        match outcome {
            Some(outcome) => self.park_and_advance(now, id.run.workflow.clone(), Work::CallCompleted(id, outcome)),
            None => self.outbound.retry_call(now, id),
        }
        if let Some(run) = self.outbound.next_caller() {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
    }

    /// Handles the result of a request to a Nexus handler or callback receiver.
    pub fn handle_delivery(&mut self, now: Timestamp, id: OutboundId, delivery: Delivery) {
        self.confirmations.set_time(now);
        if let Some(run) = self.outbound.on_response(&id) {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
        self.park_and_advance(now, id.run.workflow.clone(), Work::DeliveryCompleted(id, Box::new(delivery)));
    }

    /// Handles the result of [`crate::io::Output::Archive`]. A failed attempt is retried.
    pub fn handle_archived(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey, is_archived: bool) {
        self.confirmations.set_time(now);
        if !self.archiving.end(now, namespace, key, is_archived) {
            return;
        }
        if let Some(task) = self.queues.timer(key).filter(|_| is_archived).cloned() {
            self.park_and_advance(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
        }
        for attempt in self.archiving.resume(now, namespace, &self.queues) {
            self.storage.emit(attempt);
        }
        self.advance_queues(now);
    }

    /// For each namespace, the number of runs that are due for archival but not archived yet, and when the oldest
    /// became due. A namespace may be listed twice.
    pub fn archival_backlog(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        let deferred = self.queues.deferred_timers().filter(|(group, ..)| group.class == TimerClass::Archival);
        self.archiving.backlog().chain(deferred.map(|(group, count, since)| (group.namespace, count, since)))
    }

    /// Handles an archival timer that is due.
    pub(super) fn on_archival_due(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey) {
        if let Some(attempt) = self.archiving.add(now, namespace, key, &self.queues) {
            self.storage.emit(attempt);
        }
    }

    /// Retries the outbound work whose backoff is over.
    pub(super) fn retry_outbound(&mut self, now: Timestamp) {
        for run in self.outbound.take_due_callers(now) {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
        for run in self.outbound.take_due_senders(now) {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
        for attempt in self.archiving.take_due(now, &self.queues) {
            self.storage.emit(attempt);
        }
    }
}
