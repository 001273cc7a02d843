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
        self.failover.set_time(now);
        match outcome {
            Some(outcome) => self.park_and_advance(now, id.run.workflow.clone(), Work::CallCompleted(id, outcome)),
            None => self.retry_call(now, id),
        }
        if let Some(run) = self.outbound.calls.next_waiter() {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
    }

    /// Handles the result of a request to a Nexus handler or callback receiver.
    pub fn handle_delivery(&mut self, now: Timestamp, id: OutboundId, delivery: Delivery) {
        self.failover.set_time(now);
        if let Some(run) = self.outbound.nexus.on_response(&id) {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
        self.park_and_advance(now, id.run.workflow.clone(), Work::DeliveryCompleted(id, Box::new(delivery)));
    }

    /// Handles the result of [`crate::io::Output::Archive`]. A failed attempt is retried.
    pub fn handle_archived(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey, is_archived: bool) {
        self.failover.set_time(now);
        if !self.outbound.archiving.end(now, namespace, key, is_archived) {
            return;
        }
        if let Some(task) = self.queues.timer(key).filter(|_| is_archived).cloned() {
            self.park_and_advance(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
        }
        for attempt in self.outbound.archiving.resume(now, namespace, &self.queues) {
            self.storage.emit(attempt);
        }
        self.advance_queues(now);
    }

    /// For each namespace, the number of runs that are due for archival but not archived yet, and when the oldest
    /// became due. A namespace may be listed twice.
    pub fn archival_backlog(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        let deferred = self.queues.deferred_timers().filter(|(group, ..)| group.class == TimerClass::Archival);
        self.outbound.archiving.backlog().chain(deferred.map(|(group, count, since)| (group.namespace, count, since)))
    }

    /// Handles an archival timer that is due.
    pub(in crate::shard) fn on_archival_due(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey) {
        if let Some(attempt) = self.outbound.archiving.add(now, namespace, key, &self.queues) {
            self.storage.emit(attempt);
        }
    }

    /// Retries a call with backoff, because its response is unknown or could not be handled.
    pub(in crate::shard) fn retry_call(&mut self, now: Timestamp, id: CallId) {
        self.outbound.calls.retry(now, id);
    }

    /// Retries the outbound work whose backoff is over.
    pub(in crate::shard) fn retry_outbound(&mut self, now: Timestamp) {
        for run in self.outbound.calls.take_due(now) {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
        for run in self.outbound.nexus.take_due(now) {
            self.park_and_advance(now, run.workflow.clone(), Work::CheckOutbound(run));
        }
        for attempt in self.outbound.archiving.take_due(now, &self.queues) {
            self.storage.emit(attempt);
        }
    }
}
