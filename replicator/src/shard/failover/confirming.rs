//! Synchronous replication: holds a reply until another cluster has the write that it acknowledges.
//!
//! A namespace may have a *synchronous replica*: a cluster that must have every write before it is acknowledged to a
//! caller. A reply is then held until the replica has acknowledged everything that was written before it. Of the events
//! that are buffered behind a started workflow task, only signals are replicated. A reply that may acknowledge another
//! one also waits until it is flushed.

use alloc::{collections::BTreeSet, format, vec::Vec};
use core::time::Duration;

use super::confirmations::{Awaited, HeldReply, SyncReplica};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Failure, Output, RequestId},
    namespace::Namespace,
    shard::{Shard, status::ConfirmationStatus, workflows::Slot},
    time::Timestamp,
    version::ClusterName,
};

impl Shard {
    /// Updates the namespace's synchronous replica from its record.
    pub(in crate::shard) fn update_sync_replica(&mut self, previous: Option<&Namespace>, namespace: &Namespace) {
        let id = namespace.id;
        let is_active = namespace.is_active_in(self.topology.current());
        if is_active {
            self.failover.confirmations.taken_over.remove(&id);
        }
        match namespace.sync_replica.as_ref().filter(|_| is_active) {
            Some(name)
                if self.failover.confirmations.sync_replicas.get(&id).is_some_and(|known| known.name == *name) => {}
            Some(name) => {
                let replica = SyncReplica { name: name.clone(), initial_backlog: None };
                self.failover.confirmations.sync_replicas.insert(id, replica);
            }
            None if self.failover.confirmations.sync_replicas.remove(&id).is_none() => {}
            None => {
                if !is_active {
                    self.failover.confirmations.taken_over.insert(id);
                }
                for held in self.failover.confirmations.take_namespace(id) {
                    match is_active {
                        true => self.storage.emit(Output::Reply(held.request, held.reply)),
                        // The new active cluster may not have the write.
                        false => self.fail_unconfirmed(held.request, TAKEN_OVER),
                    }
                }
            }
        }
        // Another cluster may have been active in between. The replica then drops the signals of the earlier version.
        if previous.is_some_and(|previous| previous.failover_version < namespace.failover_version) {
            for (_, held) in self.failover.confirmations.awaiting_ack.remove(&id).into_iter().flatten() {
                self.hold(held);
            }
        }
    }

    /// Returns the output, unless it is a reply that must wait for the synchronous replica.
    pub(in crate::shard) fn hold_unconfirmed(&mut self, output: Output) -> Option<Output> {
        let Output::Reply(request, reply) = output else { return Some(output) };
        let Some((workflow, awaited)) = self.failover.confirmations.tracked_requests.remove(&request) else {
            return Some(Output::Reply(request, reply));
        };
        let namespace = workflow.namespace;
        if reply.is_ok() && self.failover.confirmations.taken_over.contains(&namespace) {
            self.fail_unconfirmed(request, TAKEN_OVER);
            return None;
        }
        let has_replica = self.failover.confirmations.sync_replicas.contains_key(&namespace);
        if reply.is_err() || !has_replica || planted(Defect::PartnerIsNotWaitedFor) {
            return Some(Output::Reply(request, reply));
        }
        let deadline = self.failover.confirmations.now + CONFIRMATION_TIMEOUT;
        self.failover.confirmations.deadlines.insert((deadline, request));
        self.hold(HeldReply { request, workflow, deadline, reply, awaited });
        self.release_confirmed_replies();
        None
    }

    fn hold(&mut self, held: HeldReply) {
        // The write in flight may be flushing the buffer, and may still fail.
        let is_writing = self.workflows.get(&held.workflow).is_some_and(Slot::is_writing);
        match is_writing || self.is_unreplicated(&held.workflow, &held.awaited) {
            true => self.failover.confirmations.awaiting_flush.entry(held.workflow.clone()).or_default().push(held),
            false => self.hold_for_ack(held),
        }
    }

    /// Checks after a write what is left in the workflow's event buffer. The replies that acknowledge none of it start
    /// waiting for the replica's acknowledgement.
    pub(in crate::shard) fn check_buffer_flushed(&mut self, workflow: &WorkflowKey) {
        let replica = self.failover.confirmations.sync_replicas.get(&workflow.namespace);
        let is_in_backlog = replica
            .and_then(|replica| replica.initial_backlog.as_ref())
            .is_some_and(|(_, unflushed)| unflushed.contains(workflow));
        if is_in_backlog
            && !self.has_buffered_events(workflow)
            && let Some(replica) = self.failover.confirmations.sync_replicas.get_mut(&workflow.namespace)
            && let Some((watermark, unflushed)) = &mut replica.initial_backlog
        {
            unflushed.remove(workflow);
            *watermark = self.storage.next_task_id();
        }
        for held in self.failover.confirmations.awaiting_flush.remove(workflow).into_iter().flatten() {
            match self.is_unreplicated(workflow, &held.awaited) {
                true => self.failover.confirmations.awaiting_flush.entry(workflow.clone()).or_default().push(held),
                false => self.hold_for_ack(held),
            }
        }
    }

    /// Checks the buffer after a turn that wrote nothing. Replies may have been waiting for an earlier write that
    /// failed.
    pub(in crate::shard) fn recheck_buffer_flushed(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if self.failover.confirmations.is_awaiting_flush(workflow) {
            self.check_buffer_flushed(workflow);
            self.release_confirmed_replies();
            self.schedule_send(now);
        }
    }

    fn hold_for_ack(&mut self, held: HeldReply) {
        let (namespace, watermark) = (held.workflow.namespace, self.storage.next_task_id());
        self.failover.confirmations.awaiting_ack.entry(namespace).or_default().push_back((watermark, held));
    }

    /// Whether what a reply acknowledges may be in no replication task yet.
    fn is_unreplicated(&self, workflow: &WorkflowKey, awaited: &Awaited) -> bool {
        let slot = self.workflows.get(workflow).filter(|slot| slot.runs().next().is_some());
        match (slot, self.namespaces.get(&workflow.namespace), awaited) {
            (Some(slot), Some(namespace), Awaited::Signal(id)) => {
                slot.runs().any(|run| run.state.has_unreplicated_signal(id, namespace.failover_version))
            }
            _ => self.has_buffered_events(workflow),
        }
    }

    /// Whether a run of the workflow has buffered events.
    fn has_buffered_events(&self, workflow: &WorkflowKey) -> bool {
        match self.workflows.get(workflow).filter(|slot| slot.runs().next().is_some()) {
            Some(slot) => slot.runs().any(|run| !run.state.local.buffered.is_empty()),
            None if !self.queues.knows_started_tasks() => true,
            None => self.queues.runs_with_started_task(workflow.namespace).any(|run| run.workflow == *workflow),
        }
    }

    /// Emits the held replies whose writes the synchronous replica has applied.
    pub(super) fn release_confirmed_replies(&mut self) {
        if self.failover.confirmations.awaiting_ack.is_empty() {
            return;
        }
        let mut confirmed = Vec::new();
        for (namespace, queue) in &self.failover.confirmations.awaiting_ack {
            let Some(replica) = self.failover.confirmations.sync_replicas.get(namespace) else { continue };
            let is_confirmed =
                |(watermark, _): &&(TaskId, HeldReply)| self.has_applied(&replica.name, *namespace, *watermark);
            let count = queue.iter().take_while(is_confirmed).count();
            if count > 0 {
                confirmed.push((*namespace, count));
            }
        }
        for (namespace, count) in confirmed {
            let queue = self.failover.confirmations.awaiting_ack.entry(namespace).or_default();
            for (_, held) in queue.drain(..count).collect::<Vec<_>>() {
                self.failover.confirmations.deadlines.remove(&(held.deadline, held.request));
                self.storage.emit(Output::Reply(held.request, held.reply));
            }
        }
        self.failover.confirmations.awaiting_ack.retain(|_, queue| !queue.is_empty());
    }

    /// Returns the namespace's synchronous replication status, or `None` if it is not known yet.
    pub fn poll_confirmation(&mut self, now: Timestamp, namespace: NamespaceId) -> Option<ConfirmationStatus> {
        if !self.queues_loaded || !self.queues.knows_started_tasks() {
            return None;
        }
        let end = self.storage.next_task_id();
        if let Some(replica) = self.failover.confirmations.sync_replicas.get(&namespace)
            && replica.initial_backlog.is_none()
        {
            let keys: BTreeSet<_> =
                self.queues.runs_with_started_task(namespace).map(|run| run.workflow.clone()).collect();
            let buffered = keys.into_iter().filter(|key| self.has_buffered_events(key)).collect();
            if let Some(replica) = self.failover.confirmations.sync_replicas.get_mut(&namespace) {
                replica.initial_backlog = Some((end, buffered));
            }
        }
        let previous_watermark = self.failover.confirmations.last_poll_watermarks.insert(namespace, end);
        let has_applied = |name: &ClusterName, watermark: TaskId| self.has_applied(name, namespace, watermark);
        let peers = self.namespaces.get(&namespace).into_iter().flat_map(|record| &record.clusters);
        let caught_up = peers
            .filter(|name| previous_watermark.is_some_and(|watermark| has_applied(name, watermark)))
            .cloned()
            .collect();
        let replica = self.failover.confirmations.sync_replicas.get(&namespace);
        let backlog = replica.and_then(|replica| Some((&replica.name, replica.initial_backlog.as_ref()?)));
        let first = self.failover.confirmations.awaiting_ack.get(&namespace).and_then(|queue| queue.front());
        Some(ConfirmationStatus {
            sync_replica: replica.map(|replica| replica.name.clone()),
            is_in_sync: backlog
                .is_some_and(|(name, (watermark, unflushed))| unflushed.is_empty() && has_applied(name, *watermark)),
            oldest_wait: first
                .map_or(Duration::ZERO, |(_, held)| CONFIRMATION_TIMEOUT.saturating_sub(held.deadline.since(now))),
            caught_up,
        })
    }

    /// Fails the replies that were not confirmed in time with a retryable error. A retried request takes effect only
    /// once.
    pub(in crate::shard) fn expire_held_replies(&mut self, now: Timestamp) {
        for request in self.failover.confirmations.take_expired(now) {
            self.fail_unconfirmed(request, "the synchronous replica did not confirm it in time");
        }
    }

    fn fail_unconfirmed(&mut self, request: RequestId, reason: &str) {
        self.storage.fail_request(
            request,
            Failure::Unavailable(format!("the write is durable in this cluster, but {reason}; try again")),
        );
    }
}

const TAKEN_OVER: &str = "another cluster has taken over the namespace";
/// How long a reply is held for a synchronous replica. Callers' deadlines are usually at least as long.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
