//! Synchronous replication: holds an output until another cluster has the writes that it depends on.
//!
//! The outbox holds an output until its write is durable. If the namespace has a *synchronous replica*, whatever would
//! leave the cluster then waits here: replies, calls to other workflows, Nexus requests, callbacks and archival. Offers
//! to matching and notifications need not, because they only lead to another request. Writes go on meanwhile.

use alloc::vec::Vec;
use core::time::Duration;

use proto::meridian::replication::v1::Settled;

use super::{
    buffers::Buffers,
    confirmations::{Confirmations, Held, SyncReplicas},
    dependencies::{Dependency, hands_out_task},
};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::Output,
    namespace::Namespace,
    placement::{IdSet, VersionMap},
    shard::{metadata::Metadata, status::ConfirmationStatus, workflows::Workflows},
    task::{HistoryTask, ReplicationTask, TaskKind},
    time::Timestamp,
    version::ClusterName,
};

/// Whether a peer has applied a namespace's tasks below a watermark.
pub(super) type HasApplied<'a> = dyn Fn(&ClusterName, NamespaceId, TaskId) -> bool + 'a;

/// What becomes of an output.
pub(crate) enum Disposition {
    /// It may leave the cluster.
    Emit(Output),
    /// It waits, and [`Confirmations::poll_released`] returns it later.
    Held,
    /// It must not leave: another cluster has taken over the namespace, and may lack its write.
    TakenOver(Output),
}

impl Confirmations {
    /// Updates the namespace's synchronous replicas from its record. If they or the failover version have changed, the writes
    /// below `end` count as unconfirmed, and the outputs that were held are returned.
    pub(crate) fn set_replicas(
        &mut self,
        namespace: &Namespace,
        share: IdSet,
        has_new_version: bool,
        end: TaskId,
    ) -> Vec<Held> {
        let id = namespace.id;
        self.newer_versions.retain(|of, newer| *of != id || !namespace.placement.versions().covers(newer));
        let protected = self.sync_replicas.get(&id).map(|it| it.share.clone()).unwrap_or_default();
        let taken_over = self.taken_over.remove(&id).unwrap_or_default().union(&protected).without(&share);
        self.taken_over.extend((!taken_over.is_empty()).then_some((id, taken_over)));
        let names = namespace.sync_replica.iter().chain(&namespace.next_sync_replica).filter(|_| !share.is_empty());
        let names = Vec::from_iter(names.cloned());
        // A write has no replication task for a replica that has left the namespace, so nothing would wait for that replica. What
        // is assumed to be unconfirmed holds every output back until it has rejoined, or is no replica any more.
        let are_members = names.iter().all(|name| namespace.is_on(name));
        match self.sync_replicas.get(&id) {
            None if names.is_empty() => return Vec::new(),
            Some(known) if known.names == names && known.are_members == are_members && !has_new_version => {
                return Vec::new();
            }
            _ => {}
        }
        let held = self.take(|held| held.workflow.namespace == id);
        if names.is_empty() {
            self.waiting.remove(&id);
            self.sync_replicas.remove(&id);
        } else {
            self.sync_replicas.insert(id, SyncReplicas { names, are_members, share, initial_backlog: None });
            self.assume_unconfirmed(id, end);
        }
        held
    }

    /// Decides again what outputs wait for. Under a new version, the replica may have dropped the buffered events of the
    /// earlier one.
    pub(crate) fn hold_again(&mut self, outputs: Vec<Held>, buffers: &Buffers<'_>, has_applied: &HasApplied<'_>) {
        for held in outputs {
            let output = self.hold(held, buffers, has_applied);
            self.released.extend(output);
        }
    }

    /// Handles the failover versions that a peer's acknowledgement names.
    pub(crate) fn on_peer_versions(&mut self, versions: &[Settled], meta: &Metadata) {
        for Settled { namespace_id, failover_version, version_map } in versions {
            let theirs = VersionMap::from_wire(*failover_version, version_map);
            let known = NamespaceId::parse(namespace_id).ok().and_then(|id| meta.namespaces.get(&id));
            if let Some(known) = known.filter(|known| !known.placement.versions().covers(&theirs)) {
                let newest = self.newer_versions.entry(known.id).or_default();
                *newest = newest.merge(&theirs);
            }
        }
    }

    /// Records a replication task that has become durable.
    pub(crate) fn add_unconfirmed(&mut self, task: &HistoryTask, workflows: &Workflows, meta: &Metadata) {
        let workflow = &task.run.workflow;
        let Some(replicas) = self.sync_replicas.get(&workflow.namespace) else { return };
        if !replicas.names.iter().any(|name| meta.topology.id_of(name).is_none_or(|replica| task.is_for(replica))) {
            return;
        }
        let has_events = match &task.kind {
            TaskKind::Replication(ReplicationTask::History(history)) => {
                let run = workflows.get(workflow).and_then(|slot| slot.runs().find(|it| it.state.run == task.run));
                let started = run.and_then(|run| run.state.workflow_task.pending.as_ref()?.started.as_ref());
                started.is_none_or(|started| started.event != history.batch.first)
            }
            TaskKind::Replication(_) => false,
            _ => return,
        };
        let waiting = self.waiting.entry(workflow.namespace).or_default();
        waiting.writes.add(&workflow.workflow, task.key.id, has_events);
    }

    /// Decides whether an output may leave the cluster.
    pub(crate) fn on_output(
        &mut self,
        output: Output,
        buffers: &Buffers<'_>,
        has_applied: &HasApplied<'_>,
    ) -> Disposition {
        let found = match &output {
            Output::Reply(request, reply) => (self.tracked_requests.remove(request))
                .and_then(|(workflow, dependency)| Some((workflow, dependency.of_reply(reply)?))),
            Output::Call(call, _) => Some((call.run.workflow.clone(), Dependency::Writes)),
            Output::Outbound(request, _) => Some((request.run.workflow.clone(), Dependency::Writes)),
            Output::Archive(_, run) => Some((run.workflow.clone(), Dependency::Writes)),
            _ => None,
        };
        let Some((workflow, dependency)) = found else { return Disposition::Emit(output) };
        // A standby answers reads, and archives, from what it has.
        let is_standby_work = match &output {
            Output::Reply(_, reply) => !dependency.is_acknowledgement() && !hands_out_task(reply),
            output => matches!(output, Output::Archive(..)),
        };
        if !is_standby_work
            && self.taken_over.get(&workflow.namespace).is_some_and(|ids| ids.contains(&workflow.workflow))
        {
            return Disposition::TakenOver(output);
        }
        let is_read = matches!(output, Output::Reply(..)) && !dependency.is_acknowledgement();
        if planted(Defect::ReplyPrecedesSyncReplica) || planted(Defect::ReadPrecedesSyncReplica) && is_read {
            return Disposition::Emit(output);
        }
        let held = Held { output, workflow, dependency, since: self.now };
        self.hold(held, buffers, has_applied).map_or(Disposition::Held, Disposition::Emit)
    }

    /// Returns the output if it need not wait.
    fn hold(&mut self, held: Held, buffers: &Buffers<'_>, has_applied: &HasApplied<'_>) -> Option<Output> {
        if !self.has_replica(&held.workflow) {
            return Some(held.output);
        }
        // The write in flight may be flushing the buffer or removing the run, and may still fail.
        let may_flush = (held.dependency.is_acknowledgement() || held.dependency == Dependency::Absence)
            && buffers.is_writing(&held.workflow);
        self.hold_unless_confirmed(held, may_flush, buffers, has_applied)
    }

    fn hold_unless_confirmed(
        &mut self,
        held: Held,
        may_flush: bool,
        buffers: &Buffers<'_>,
        has_applied: &HasApplied<'_>,
    ) -> Option<Output> {
        let namespace = held.workflow.namespace;
        let is_unreplicated = may_flush || buffers.is_unreplicated(&held.workflow, &held.dependency);
        let watermark = self.watermark(&held).filter(|it| !self.is_confirmed(namespace, *it, has_applied));
        let list = match watermark {
            _ if is_unreplicated => self.awaiting_flush.entry(held.workflow.clone()).or_default(),
            Some(watermark) => self.waiting.entry(namespace).or_default().outputs.entry(watermark).or_default(),
            None => return Some(self.release(held)),
        };
        self.deadlines.extend(held.deadline());
        list.push(held);
        None
    }

    /// Checks after a write what is left in the workflow's event buffer. The replies that acknowledge none of it start
    /// waiting for the replica's acknowledgement.
    pub(crate) fn check_buffer(
        &mut self,
        workflow: &WorkflowKey,
        end: TaskId,
        buffers: &Buffers<'_>,
        has_applied: &HasApplied<'_>,
    ) {
        if let Some(replica) = self.sync_replicas.get_mut(&workflow.namespace)
            && let Some((watermark, unflushed)) = &mut replica.initial_backlog
            && unflushed.contains(workflow)
            && !buffers.is_unreplicated(workflow, &Dependency::Buffer)
        {
            unflushed.remove(workflow);
            *watermark = end;
        }
        for held in self.awaiting_flush.remove(workflow).into_iter().flatten() {
            if let Some(output) = self.hold_unless_confirmed(held, false, buffers, has_applied) {
                self.released.push_back(output);
            }
        }
    }

    /// Whether every synchronous replica has the namespace's tasks below a watermark.
    fn is_confirmed(&self, namespace: NamespaceId, watermark: TaskId, has_applied: &HasApplied<'_>) -> bool {
        let mut names = self.sync_replicas.get(&namespace).into_iter().flat_map(|replicas| &replicas.names);
        !self.newer_versions.contains_key(&namespace) && names.all(|name| has_applied(name, namespace, watermark))
    }

    /// Releases the held outputs whose writes the synchronous replicas have applied.
    pub(crate) fn release_confirmed(&mut self, has_applied: &HasApplied<'_>) {
        let mut all = core::mem::take(&mut self.waiting);
        all.retain(|namespace, waiting| {
            for held in waiting.confirm(|watermark| self.is_confirmed(*namespace, watermark, has_applied)) {
                let output = self.release(held);
                self.released.push_back(output);
            }
            !waiting.is_empty()
        });
        self.waiting = all;
    }

    /// Records, once, what a new replica must have before it is in sync.
    pub(crate) fn record_initial_backlog(&mut self, namespace: NamespaceId, end: TaskId, buffers: &Buffers<'_>) {
        if let Some(replicas) = self.sync_replicas.get_mut(&namespace) {
            replicas.initial_backlog.get_or_insert_with(|| (end, buffers.unreplicated_workflows(namespace)));
        }
    }

    /// Returns the namespace's status. At the next poll, a cluster is caught up if it has the tasks below `end`.
    pub(crate) fn poll_status(
        &mut self,
        now: Timestamp,
        namespace: NamespaceId,
        record: Option<&Namespace>,
        end: TaskId,
        has_applied: &HasApplied<'_>,
    ) -> ConfirmationStatus {
        let previous_watermark = self.last_poll_watermarks.insert(namespace, end);
        let has_applied = |name: &ClusterName, watermark: TaskId| has_applied(name, namespace, watermark);
        let caught_up = (record.into_iter().flat_map(|record| &record.clusters))
            .filter(|name| previous_watermark.is_some_and(|watermark| has_applied(name, watermark)));
        let replicas = self.sync_replicas.get(&namespace);
        let backlog = replicas.and_then(|replicas| replicas.names.last().zip(replicas.initial_backlog.as_ref()));
        let oldest = self.waiting.get(&namespace).and_then(|waiting| waiting.oldest());
        ConfirmationStatus {
            sync_replica: record.and_then(|record| record.sync_replica.clone()),
            next_sync_replica: record.and_then(|record| record.next_sync_replica.clone()),
            is_in_sync: backlog
                .is_some_and(|(name, (watermark, unflushed))| unflushed.is_empty() && has_applied(name, *watermark)),
            oldest_wait: oldest.map_or(Duration::ZERO, |(since, _)| now.since(since)),
            caught_up: caught_up.cloned().collect(),
        }
    }
}
