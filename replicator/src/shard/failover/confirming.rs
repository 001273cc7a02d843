//! Synchronous replication: holds an output until another cluster has the writes that it depends on.
//!
//! The outbox holds an output until its write is durable. If the namespace has a *synchronous replica*, whatever would
//! leave the cluster then waits here: replies, calls to other workflows, Nexus requests, callbacks and archival. Offers
//! to matching and notifications need not, because they only lead to another request. Writes go on meanwhile.

use alloc::{collections::BTreeSet, format, vec::Vec};
use core::time::Duration;

use proto::meridian::replication::v1::Settled;

use super::{
    confirmations::{Held, SyncReplicas},
    dependencies::{Dependency, hands_out_task},
};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Failure, Output},
    namespace::Namespace,
    shard::{Shard, status::ConfirmationStatus, work::Work, workflows::Slot},
    task::{HistoryTask, ReplicationTask, TaskKind},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

impl Shard {
    /// Updates the namespace's synchronous replicas from its record.
    pub(in crate::shard) fn update_sync_replica(&mut self, previous: Option<&Namespace>, namespace: &Namespace) {
        let (id, is_active) = (namespace.id, namespace.is_active_in(self.meta.topology.current()));
        let has_new_version = previous.is_none_or(|previous| previous.failover_version < namespace.failover_version);
        if has_new_version && namespace.sync_replica.is_some() {
            self.receiver.announce_failover(id);
        }
        let confirmations = &mut self.failover.confirmations;
        confirmations.newer_versions.retain(|of, version| *of != id || namespace.failover_version < *version);
        if is_active {
            confirmations.taken_over.remove(&id);
        }
        let names = namespace.sync_replica.iter().chain(&namespace.next_sync_replica).filter(|_| is_active);
        let names = Vec::from_iter(names.cloned());
        match confirmations.sync_replicas.get(&id) {
            None if names.is_empty() => return,
            Some(known) if known.names == names && !has_new_version => return,
            _ => {}
        }
        let held = confirmations.take(|held| held.workflow.namespace == id);
        if names.is_empty() {
            confirmations.waiting.remove(&id);
            confirmations.sync_replicas.remove(&id);
            confirmations.taken_over.extend((!is_active).then_some(id));
        } else {
            confirmations.sync_replicas.insert(id, SyncReplicas { names, initial_backlog: None });
            confirmations.assume_unconfirmed(id, self.storage.next_task_id());
        }
        for held in held {
            match is_active {
                // Under a new version, the replica may have dropped the buffered events of the earlier one.
                true => self
                    .hold(held)
                    .into_iter()
                    .for_each(|output| self.failover.confirmations.released.push_back(output)),
                false => self.abandon(held.output, TAKEN_OVER),
            }
        }
    }

    /// Handles the failover versions that a peer's acknowledgement names.
    pub(in crate::shard) fn on_peer_versions(&mut self, versions: &[Settled]) {
        for Settled { namespace_id, failover_version } in versions {
            let known = NamespaceId::parse(namespace_id).ok().and_then(|id| self.meta.namespaces.get(&id));
            if let Some(known) = known.filter(|known| known.failover_version.0 < *failover_version) {
                let newest = self.failover.confirmations.newer_versions.entry(known.id).or_default();
                *newest = FailoverVersion(*failover_version).max(*newest);
            }
        }
    }

    /// Records a replication task that has become durable.
    pub(in crate::shard) fn add_unconfirmed(&mut self, task: &HistoryTask) {
        let workflow = &task.run.workflow;
        let Some(replicas) = self.failover.confirmations.sync_replicas.get(&workflow.namespace) else { return };
        if !replicas.names.iter().any(|name| self.meta.topology.id_of(name).is_none_or(|replica| task.is_for(replica)))
        {
            return;
        }
        let has_events = match &task.kind {
            TaskKind::Replication(ReplicationTask::History(history)) => {
                let run = self.workflows.get(workflow).and_then(|slot| slot.runs().find(|it| it.state.run == task.run));
                let started = run.and_then(|run| run.state.workflow_task.pending.as_ref()?.started.as_ref());
                started.is_none_or(|started| started.event != history.batch.first)
            }
            TaskKind::Replication(_) => false,
            _ => return,
        };
        let waiting = self.failover.confirmations.waiting.entry(workflow.namespace).or_default();
        waiting.writes.add(&workflow.workflow, task.key.id, has_events);
    }

    /// Returns the output, unless it must wait for the synchronous replica.
    pub(in crate::shard) fn hold_unconfirmed(&mut self, output: Output) -> Option<Output> {
        let confirmations = &mut self.failover.confirmations;
        let found = match &output {
            Output::Reply(request, reply) => (confirmations.tracked_requests.remove(request))
                .and_then(|(workflow, dependency)| Some((workflow, dependency.of_reply(reply)?))),
            Output::Call(call, _) => Some((call.run.workflow.clone(), Dependency::Writes)),
            Output::Outbound(request, _) => Some((request.run.workflow.clone(), Dependency::Writes)),
            Output::Archive(_, run) => Some((run.workflow.clone(), Dependency::Writes)),
            _ => None,
        };
        let Some((workflow, dependency)) = found else { return Some(output) };
        // A standby answers reads, and archives, from what it has.
        let is_standby_work = match &output {
            Output::Reply(_, reply) => !dependency.is_acknowledgement() && !hands_out_task(reply),
            output => matches!(output, Output::Archive(..)),
        };
        if !is_standby_work && confirmations.taken_over.contains(&workflow.namespace) {
            self.abandon(output, TAKEN_OVER);
            return None;
        }
        let is_read = matches!(output, Output::Reply(..)) && !dependency.is_acknowledgement();
        if planted(Defect::PartnerIsNotWaitedFor)
            || planted(Defect::ReadsAreNotConfirmed) && is_read
            || planted(Defect::CallbacksAreNotConfirmed) && matches!(output, Output::Outbound(..))
        {
            return Some(output);
        }
        let since = confirmations.now;
        self.hold(Held { output, workflow, dependency, since })
    }

    /// Returns the output if it need not wait.
    fn hold(&mut self, held: Held) -> Option<Output> {
        if !self.failover.confirmations.sync_replicas.contains_key(&held.workflow.namespace) {
            return Some(held.output);
        }
        // The write in flight may be flushing the buffer or removing the run, and may still fail.
        let may_flush = (held.dependency.is_acknowledgement() || held.dependency == Dependency::Absence)
            && self.workflows.get(&held.workflow).is_some_and(Slot::is_writing);
        self.hold_unless_confirmed(held, may_flush)
    }

    fn hold_unless_confirmed(&mut self, held: Held, may_flush: bool) -> Option<Output> {
        let namespace = held.workflow.namespace;
        let is_unreplicated = may_flush || self.is_unreplicated(&held.workflow, &held.dependency);
        let watermark = self.failover.confirmations.watermark(&held).filter(|it| !self.is_confirmed(namespace, *it));
        let confirmations = &mut self.failover.confirmations;
        let list = match watermark {
            _ if is_unreplicated => confirmations.awaiting_flush.entry(held.workflow.clone()).or_default(),
            Some(watermark) => {
                confirmations.waiting.entry(namespace).or_default().outputs.entry(watermark).or_default()
            }
            None => return Some(confirmations.release(held)),
        };
        confirmations.deadlines.extend(held.deadline());
        list.push(held);
        None
    }

    /// Checks after a write what is left in the workflow's event buffer. The replies that acknowledge none of it start
    /// waiting for the replica's acknowledgement.
    pub(in crate::shard) fn check_buffer_flushed(&mut self, workflow: &WorkflowKey) {
        let replica = self.failover.confirmations.sync_replicas.get(&workflow.namespace);
        let is_in_backlog = replica
            .and_then(|replica| replica.initial_backlog.as_ref())
            .is_some_and(|(_, unflushed)| unflushed.contains(workflow));
        if is_in_backlog
            && !self.is_unreplicated(workflow, &Dependency::Buffer)
            && let Some(replica) = self.failover.confirmations.sync_replicas.get_mut(&workflow.namespace)
            && let Some((watermark, unflushed)) = &mut replica.initial_backlog
        {
            unflushed.remove(workflow);
            *watermark = self.storage.next_task_id();
        }
        for held in self.failover.confirmations.awaiting_flush.remove(workflow).into_iter().flatten() {
            if let Some(output) = self.hold_unless_confirmed(held, false) {
                self.failover.confirmations.released.push_back(output);
            }
        }
    }

    /// Checks the buffer after a turn that wrote nothing. Replies may have been waiting for an earlier write that
    /// failed.
    pub(in crate::shard) fn recheck_buffer_flushed(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if self.failover.confirmations.is_awaiting_flush(workflow) {
            self.check_buffer_flushed(workflow);
            self.schedule_send(now);
        }
    }

    /// Whether what an output depends on may be in no replication task yet.
    fn is_unreplicated(&self, workflow: &WorkflowKey, dependency: &Dependency) -> bool {
        let version = self.meta.namespaces.get(&workflow.namespace).map(|it| it.failover_version).unwrap_or_default();
        let mut runs = self.workflows.get(workflow).into_iter().flat_map(Slot::runs).map(|run| &run.state).peekable();
        let is_cached = runs.peek().is_some();
        match dependency {
            Dependency::Events | Dependency::Writes | Dependency::ActivityStart(_) => false,
            Dependency::Removal | Dependency::Absence => runs.any(|run| run.local.is_deleted),
            Dependency::Signal(id) if is_cached => runs.any(|run| run.has_unreplicated_signal(id, version)),
            Dependency::Buffer if is_cached => runs.any(|run| run.unreplicated_events(version).next().is_some()),
            _ if !self.queues.knows_started_tasks() => true,
            _ => self.queues.runs_with_started_task(workflow.namespace).any(|run| run.workflow == *workflow),
        }
    }

    /// Whether every synchronous replica has the namespace's tasks below a watermark.
    fn is_confirmed(&self, namespace: NamespaceId, watermark: TaskId) -> bool {
        let confirmations = &self.failover.confirmations;
        let mut names = confirmations.sync_replicas.get(&namespace).into_iter().flat_map(|replicas| &replicas.names);
        !confirmations.newer_versions.contains_key(&namespace)
            && names.all(|name| self.sender.has_applied(name, namespace, watermark, &self.meta))
    }

    /// Emits the held outputs whose writes the synchronous replicas have applied.
    pub(super) fn release_confirmed_outputs(&mut self) {
        let mut all = core::mem::take(&mut self.failover.confirmations.waiting);
        all.retain(|namespace, waiting| {
            for held in waiting.confirm(|watermark| self.is_confirmed(*namespace, watermark)) {
                let output = self.failover.confirmations.release(held);
                self.failover.confirmations.released.push_back(output);
            }
            !waiting.is_empty()
        });
        self.failover.confirmations.waiting = all;
    }

    /// Returns the namespace's synchronous replication status, or `None` if it is not known yet.
    pub fn poll_confirmation(&mut self, now: Timestamp, namespace: NamespaceId) -> Option<ConfirmationStatus> {
        if !self.storage.queues_loaded() || !self.queues.knows_started_tasks() {
            return None;
        }
        let end = self.storage.next_task_id();
        if let Some(replica) = self.failover.confirmations.sync_replicas.get(&namespace)
            && replica.initial_backlog.is_none()
        {
            let keys: BTreeSet<_> =
                self.queues.runs_with_started_task(namespace).map(|run| run.workflow.clone()).collect();
            let buffered = keys.into_iter().filter(|key| self.is_unreplicated(key, &Dependency::Buffer)).collect();
            if let Some(replica) = self.failover.confirmations.sync_replicas.get_mut(&namespace) {
                replica.initial_backlog = Some((end, buffered));
            }
        }
        let previous_watermark = self.failover.confirmations.last_poll_watermarks.insert(namespace, end);
        let has_applied =
            |name: &ClusterName, watermark: TaskId| self.sender.has_applied(name, namespace, watermark, &self.meta);
        let (record, confirmations) = (self.meta.namespaces.get(&namespace), &self.failover.confirmations);
        let caught_up = (record.into_iter().flat_map(|record| &record.clusters))
            .filter(|name| previous_watermark.is_some_and(|watermark| has_applied(name, watermark)));
        let replicas =
            confirmations.sync_replicas.get(&namespace).filter(|_| !self.recoveries.is_recovering(namespace));
        let backlog = replicas.and_then(|replicas| replicas.names.last().zip(replicas.initial_backlog.as_ref()));
        let oldest = confirmations.waiting.get(&namespace).and_then(|waiting| waiting.oldest());
        Some(ConfirmationStatus {
            sync_replica: record.and_then(|record| record.sync_replica.clone()),
            next_sync_replica: record.and_then(|record| record.next_sync_replica.clone()),
            is_in_sync: backlog
                .is_some_and(|(name, (watermark, unflushed))| unflushed.is_empty() && has_applied(name, *watermark)),
            oldest_wait: oldest.map_or(Duration::ZERO, |(since, _)| now.since(since)),
            caught_up: caught_up.cloned().collect(),
        })
    }

    /// Fails the replies that were not confirmed in time with a retryable error. A retried request takes effect only
    /// once. An activity that no worker has received is offered again, as the same attempt.
    pub(in crate::shard) fn expire_held_replies(&mut self, now: Timestamp) {
        for held in self.failover.confirmations.take_expired(now) {
            for start in self.failover.confirmations.undelivered_starts(&held) {
                self.park_and_advance(now, held.workflow.clone(), Work::RevertStart(start));
            }
            self.abandon(held.output, "the synchronous replica did not confirm it in time");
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
            archival => self.failover.confirmations.released.push_back(archival),
        }
    }
}

const TAKEN_OVER: &str = "another cluster has taken over the namespace";
