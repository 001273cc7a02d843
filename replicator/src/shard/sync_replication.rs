//! Routes outputs through the wait for a synchronous replica, and reports the state of the replicas to the quorum.

use super::{
    Shard,
    failover::{Buffers, Disposition},
    metadata::Metadata,
    sender::Sender,
    status::{ConfirmationStatus, ReplicaStatus},
    work::Work,
};
use crate::{
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Failure, Output},
    namespace::Namespace,
    stream::source::Proof,
    time::Timestamp,
    version::ClusterName,
};
use alloc::{collections::BTreeMap, format, vec::Vec};
use core::time::Duration;

impl Shard {
    /// Updates the namespace's synchronous replicas from its record.
    pub(super) fn update_sync_replica(&mut self, now: Timestamp, previous: Option<&Namespace>, namespace: &Namespace) {
        let has_new_version = previous.is_none_or(|previous| !previous.placement.covers(&namespace.placement));
        if has_new_version && namespace.needs_version_in_acks() {
            self.receiver.announce_failover(now, namespace.id, &mut self.timers);
        }
        let share = namespace.share_of(self.meta.topology.current());
        let held = self.confirmations.set_replicas(namespace, share, has_new_version, self.storage.next_task_id());
        let (kept, taken_over): (_, Vec<_>) = held.into_iter().partition(|held| self.meta.is_active(held.workflow()));
        let buffers = Buffers::new(&self.meta, &self.workflows, &self.queues);
        self.confirmations.hold_again(kept, &buffers, &applied_by(&self.sender, &self.meta));
        taken_over.into_iter().for_each(|held| self.abandon(held.into_output(), TAKEN_OVER));
    }

    /// Returns the output, unless it must wait for the synchronous replica.
    pub(super) fn hold_unconfirmed(&mut self, output: Output) -> Option<Output> {
        let buffers = Buffers::new(&self.meta, &self.workflows, &self.queues);
        let disposition = self.confirmations.on_output(output, &buffers, &applied_by(&self.sender, &self.meta));
        match disposition {
            Disposition::Emit(output) => return Some(output),
            Disposition::TakenOver(output) => self.abandon(output, TAKEN_OVER),
            Disposition::Held => {}
        }
        None
    }

    /// Checks after a write what is left in the workflow's event buffer.
    pub(super) fn check_buffer_flushed(&mut self, workflow: &WorkflowKey) {
        let (buffers, end) = (Buffers::new(&self.meta, &self.workflows, &self.queues), self.storage.next_task_id());
        self.confirmations.check_buffer(workflow, end, &buffers, &applied_by(&self.sender, &self.meta));
    }

    /// Drops the held requests that a write has made obsolete. A handler must not start an operation that has timed out.
    pub(super) fn drop_obsolete_requests(&mut self, workflow: &WorkflowKey) {
        let Some(slot) = self.workflows.get(workflow) else { return };
        for id in self.outbound.obsolete_requests(slot.runs().map(|run| &run.state)) {
            if self.confirmations.drop_request(&id) {
                self.outbound.end_request(&id);
            }
        }
    }

    /// Emits the held outputs whose writes the synchronous replicas have applied.
    pub(super) fn release_confirmed_outputs(&mut self) {
        self.confirmations.release_confirmed(&applied_by(&self.sender, &self.meta));
    }

    /// Checks the buffer after a turn that wrote nothing. Replies may have been waiting for an earlier write that
    /// failed.
    pub(super) fn recheck_buffer_flushed(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if self.confirmations.is_awaiting_flush(workflow) {
            self.check_buffer_flushed(workflow);
            self.schedule_send(now);
        }
    }

    /// Fails the replies that were not confirmed in time with a retryable error. A retried request takes effect only
    /// once. An activity that no worker has received is offered again, as the same attempt.
    pub(super) fn expire_held_replies(&mut self, now: Timestamp) {
        for held in self.confirmations.take_expired(now) {
            for start in self.confirmations.undelivered_starts(&held) {
                self.park_and_advance(now, held.workflow().clone(), Work::RevertStart(start));
            }
            self.abandon(held.into_output(), "the synchronous replica did not confirm it in time");
        }
    }

    /// Gives up on an output. Calls and requests are part of their run's state, so the active cluster sends them.
    fn abandon(&mut self, output: Output, reason: &str) {
        match output {
            Output::Reply(request, _) => self.storage.fail_request(
                request,
                Failure::Unavailable(format!("the write is durable in this cluster, but {reason}; try again")),
            ),
            Output::Call(call, _) => self.outbound.end_call(&call),
            Output::Outbound(request, _) => self.outbound.end_request(&request),
            archival => self.confirmations.release_unconfirmed(archival),
        }
    }

    /// Returns the namespace's synchronous replication status, or `None` if it is not known yet.
    pub fn poll_confirmation(&mut self, now: Timestamp, id: NamespaceId) -> Option<ConfirmationStatus> {
        if !self.storage.queues_loaded() || !self.queues.knows_started_tasks() {
            return None;
        }
        let (end, record) = (self.storage.next_task_id(), self.meta.namespaces.get(&id));
        self.confirmations.record_initial_backlog(id, end, &Buffers::new(&self.meta, &self.workflows, &self.queues));
        let status = self.confirmations.poll_status(now, id, record, end, &applied_by(&self.sender, &self.meta));
        Some(ConfirmationStatus { is_in_sync: status.is_in_sync && !self.recoveries.is_recovering(id), ..status })
    }

    /// If the namespace is active here, returns an upper bound on the lag of each peer for which one is known. The
    /// bound is as tight as the polls are frequent.
    pub fn poll_lags(&mut self, now: Timestamp, id: NamespaceId) -> BTreeMap<ClusterName, Duration> {
        let Some(namespace) = self.meta.namespaces.get(&id).filter(|_| self.is_ready() && self.meta.has_share(id))
        else {
            return BTreeMap::new();
        };
        self.write_times.sample(self.storage.next_task_id(), now);
        let oldest_buffered = Buffers::new(&self.meta, &self.workflows, &self.queues).oldest_event(namespace);
        self.write_times.lags(now, namespace, oldest_buffered, &applied_by(&self.sender, &self.meta))
    }

    /// Whether every poll until the shard's next input would repeat `status`, which was just polled. The driver may then skip those
    /// polls. It calls [`Self::sample_write_time`] before that input instead.
    #[must_use]
    pub fn is_steady(&self, id: NamespaceId, status: &ReplicaStatus) -> bool {
        let Some(namespace) = self.meta.namespaces.get(&id) else { return true };
        let (has_applied, end) = (applied_by(&self.sender, &self.meta), self.storage.next_task_id());
        let caught_up = &status.confirmation.caught_up;
        let has_buffered_events =
            Buffers::new(&self.meta, &self.workflows, &self.queues).oldest_event(namespace).is_some();
        let is_lag_growing = has_buffered_events || status.lags.keys().any(|name| !caught_up.contains(name));
        let is_waiting = self.confirmations.has_waiting_output(id) || self.earlier_writes.awaits_announcement(id);
        !is_lag_growing
            && !is_waiting
            && namespace.clusters.iter().filter(|name| has_applied(name, id, end)).eq(caught_up)
    }

    /// Records that the shard has written nothing since its last poll. Otherwise the lag of its next write would count from that poll.
    pub fn sample_write_time(&mut self, now: Timestamp) {
        if self.is_ready() {
            self.write_times.sample(self.storage.next_task_id(), now);
        }
    }
}

fn applied_by(sender: &Sender, meta: &Metadata) -> impl Fn(&ClusterName, NamespaceId, TaskId) -> bool {
    |peer, namespace, watermark| sender.has_applied_by(Proof::Position, peer, (namespace, watermark), meta)
}

const TAKEN_OVER: &str = "another cluster has taken over the namespace";
