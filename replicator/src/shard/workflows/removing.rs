//! What the removal of a run adds to the transaction of its turn.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    deciding::{Deletion, RemovalReason},
    slot::Slot,
};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, EventId, RunId, RunKey, WorkflowKey},
    io::{CurrentWrite, RunChange, RunWrite, VisibilityWrite},
    shard::{Shard, sender::RunFootprint},
    stream::relay::Relay,
    task::{ExpiredBranch, HistoryTask, Removal, ReplicationTask, TaskKey, TaskKind, Tombstone},
    time::Timestamp,
    version::{VersionHistory, VersionHistoryItem},
    workflow::{MutableState, transaction::close::ClosedDraft},
};

impl Shard {
    /// Adds the removal of a run to the transaction of a closed draft.
    pub(super) fn remove_run(
        &mut self,
        now: Timestamp,
        key: &WorkflowKey,
        deletion: Deletion,
        closed: &mut ClosedDraft,
    ) {
        closed.completed.extend(deletion.completed_task);
        let run = self.workflows.get(key).and_then(|slot| slot.runs.get(&deletion.run)).map(|run| &run.state);
        let backup_end = self.restore.map(|restore| restore.backup_end);
        let footprint = run.map(|state| RunFootprint::from_state(state, &self.topology, backup_end));
        let is_expired = matches!(deletion.reason, RemovalReason::Retention(_));
        let current = self.workflows.get(key).and_then(|slot| slot.current);
        let successor = current.filter(|current| is_expired && *current != deletion.run);
        let was_current = matches!(deletion.reason, RemovalReason::Deleted | RemovalReason::DeletedEverywhere)
            && current == Some(deletion.run);
        let current_task_id = run.filter(|_| was_current).map(|state| state.last_event_task_id);
        let versions = run.map(|state| state.histories.current().versions.clone());
        let from_state =
            versions.map(|versions| Removal { versions, is_expired, successor, current_task_id, is_hidden: false });
        let unsettled = run.filter(|_| is_expired).and_then(|state| self.unsettled_loss(state));
        self.delete_run_state(key, deletion.run, closed);
        if let Some(branch) = unsettled {
            self.add_expired_branch(now, RunKey { workflow: key.clone(), run: deletion.run }, branch, closed);
        }
        if let Some(removal) = deletion.removal.or(from_state) {
            self.add_tombstone(
                now,
                RunKey { workflow: key.clone(), run: deletion.run },
                footprint,
                removal,
                deletion.reason,
                closed,
            );
        }
    }

    /// The conflict that ends unresolved with an expired run that was terminated because it lost. Either the active cluster,
    /// which would reapply its inputs, has not received that termination, or it had removed the winner by then.
    fn unsettled_loss(&self, state: &MutableState) -> Option<ExpiredBranch> {
        let (workflow, local) = (&state.run.workflow, &state.local);
        let namespace = self.namespaces.get(&workflow.namespace)?;
        let active = self.topology.id_of(&namespace.active)?;
        let version = if active == self.topology.current_id() {
            let lacks_winner = state.execution.close()?.lost && local.suppressed_by.is_none();
            lacks_winner.then_some(namespace.failover_version)?
        } else {
            let is_unreceived = local.pending_reapplications.has_pending(&state.histories)
                && self.topology.is_mine(state.last_write_version())
                && !self.has_received(active, workflow, local.close_replication_task_id);
            local.suppressed_by.filter(|_| is_unreceived)?.version
        };
        let start = VersionHistory::new(VersionHistoryItem { event_id: EventId::FIRST, version });
        ExpiredBranch::between(&start, &state.histories.current().versions)
    }

    /// Records an expired branch. The report has it for as long as it would have had a losing branch.
    ///
    /// If the run expired here, its removal is sent to every peer: one that had the close may have switched to the other
    /// branch since.
    pub(super) fn add_expired_branch(
        &mut self,
        now: Timestamp,
        run: RunKey,
        branch: ExpiredBranch,
        closed: &mut ClosedDraft,
    ) {
        let expires_at = now + self.namespaces[&run.workflow.namespace].retention.max(MIN_TOMBSTONE_RETENTION);
        let ids = self.storage.task_ids().expect("only an owner decides");
        let mut add = |fire_time, version, kind| {
            let key = TaskKey { fire_time, id: ids.next() };
            closed.tasks.push(HistoryTask { key, run: run.clone(), version, kind });
        };
        add(expires_at, branch.remote.last().version, TaskKind::ExpiredBranch(Box::new(branch)));
        if let Some(removal) = self.tombstones.removal(&run).filter(|removal| removal.is_expired) {
            let deletion = ReplicationTask::Deletion { written: now, removal: Box::new(removal.clone()), to: None };
            add(Timestamp::ZERO, removal.last().version, TaskKind::Replication(deletion));
        }
    }

    /// Deletes a run, and discards all other changes that the turn made to it.
    fn delete_run_state(&mut self, key: &WorkflowKey, id: RunId, closed: &mut ClosedDraft) {
        let slot = self.workflows.get_mut(key).expect("a run is deleted during its slot's turn");
        let Some(run) = slot.runs.remove(&id) else { return };
        // Earlier fetches are irrelevant to tasks that arrive for the run later.
        slot.fetched.remove(&id);
        let branches = run.state.histories.all().iter().map(|history| history.branch.clone()).collect();
        let written = closed.runs.iter().position(|write| write.run.run == id);
        let expected = match written {
            Some(index) => closed.runs.remove(index).expected,
            None => Some(run.state.local.record_version),
        };
        let is_stored = expected.is_some();
        let added: Vec<_> = closed.tasks.iter().filter(|task| task.run.run == id).map(|task| task.key).collect();
        closed.tasks.retain(|task| task.run.run != id);
        closed.visibility.retain(|VisibilityWrite::Put(record)| record.run.run != id);
        closed.hidden.retain(|(hidden, _)| hidden.run != id);
        let own_branches: Vec<_> = run.state.histories.all().iter().map(|history| history.branch.id).collect();
        closed.history.retain(|batch| !own_branches.contains(&batch.branch));
        closed.completed.extend(run.state.outstanding().filter(|(_, key)| !added.contains(key)));
        if is_stored {
            closed.runs.push(RunWrite { run: run.state.run.clone(), expected, change: RunChange::Delete { branches } });
        }
        if slot.current == Some(id) {
            slot.current = None;
            let before = closed.current.take().map_or(Some(id), |write| write.expected);
            closed.current = Some(CurrentWrite { workflow: key.clone(), expected: before, next: None });
        }
    }

    /// Leaves a tombstone if the removed run could be resurrected, and replicates the removal to peers that may not
    /// know of it.
    fn add_tombstone(
        &mut self,
        now: Timestamp,
        run: RunKey,
        footprint: Option<RunFootprint>,
        removal: Removal,
        reason: RemovalReason,
        closed: &mut ClosedDraft,
    ) {
        if reason == RemovalReason::NamespaceRemoved {
            return;
        }
        let ended = if let RemovalReason::Retention(ended) = reason { ended } else { self.storage.next_task_id() };
        let has_several_writers = footprint.as_ref().is_some_and(RunFootprint::has_several_writers);
        let was_open = footprint.as_ref().is_some_and(RunFootprint::is_open);
        let is_from_peer = footprint.as_ref().is_some_and(RunFootprint::is_closed_by_peer);
        let is_relayed = footprint.is_some() && !removal.is_expired && self.relay(run.workflow.namespace) == Relay::All;
        let has_expired_remotely = footprint.as_ref().is_some_and(RunFootprint::has_expired_remotely);
        let awaits = footprint
            .map(|footprint| self.clusters_with_open_copy(&run.workflow, &footprint, ended))
            .unwrap_or_default();
        let namespace = self.namespaces.get(&run.workflow.namespace).expect("a turn waits for its namespace");
        let has_peers = namespace.has_members_other_than(self.topology.current());
        let is_required = has_peers && !matches!(reason, RemovalReason::Retention(_));
        let has_inbound_tasks = self.workflows.get(&run.workflow).is_some_and(Slot::has_inbound_tasks);
        // A resync page in flight may have been read before the run closed. A disconnected cluster reads its pages
        // later.
        let is_resyncing = self.is_receiving_resync(run.workflow.namespace);
        // Before its first complete copy, this shard's lack of the run would prove nothing to its writer after a restore.
        // A cluster that has left the namespace expects no copy.
        let expects_copy =
            namespace.is_on(self.topology.current()) && !self.receiver.resyncs().has_completed(run.workflow.namespace);
        let is_incomplete = is_from_peer && expects_copy;
        let may_get_late_tasks = has_several_writers
            || has_inbound_tasks
            || is_resyncing
            || is_incomplete
            || self.quarantine.contains_workflow(&run.workflow);
        let may_resurrect = !awaits.is_empty() || may_get_late_tasks;
        if !is_required && (!may_resurrect || planted(Defect::EndIsForgotten)) {
            return;
        }
        // If every cluster knows that the run closed, any cluster that continues it has a winning branch, unless that
        // branch has expired already.
        // Temporal cannot be told that a run has expired, and continues it too.
        let may_continue = awaits.iter().all(|cluster| self.topology.is_temporal(*cluster))
            && matches!(reason, RemovalReason::Retention(_))
            && !has_expired_remotely;
        let is_expired = removal.is_expired && !may_continue;
        let removal = Removal { is_expired, ..removal };
        // As long as the run would have been retained.
        let expires_at = now + namespace.retention.max(MIN_TOMBSTONE_RETENTION);
        let members = awaits.iter().filter(|cluster| self.is_member(**cluster, run.workflow.namespace));
        let recipients: Vec<Option<ClusterId>> = match reason {
            // A peer that sent a stale copy here may have sent it to every cluster.
            RemovalReason::Deleted | RemovalReason::StaleCopy if has_peers => [None].into(),
            // Other clusters may have received the run from this one. A resync may have sent an open copy to any of them.
            RemovalReason::Peer(from) if removal.is_expired && was_open || is_relayed => {
                namespace.peers(&self.topology).filter(|to| *to != from).map(Some).collect()
            }
            RemovalReason::Peer(from) if removal.is_expired => {
                members.filter(|to| **to != from).map(|to| Some(*to)).collect()
            }
            RemovalReason::Retention(_) => members.map(|cluster| Some(*cluster)).collect(),
            RemovalReason::Deleted
            | RemovalReason::StaleCopy
            | RemovalReason::Peer(_)
            | RemovalReason::DeletedEverywhere
            | RemovalReason::NamespaceRemoved => Vec::new(),
        };
        let ids = self.storage.task_ids().expect("only an owner decides");
        let version = removal.last().version;
        let mut add = |fire_time, kind| {
            let key = TaskKey { fire_time, id: ids.next() };
            closed.tasks.push(HistoryTask { key, run: run.clone(), version, kind });
        };
        add(expires_at, TaskKind::Tombstone(Box::new(Tombstone { removal: removal.clone(), awaits })));
        for to in recipients {
            let removal = Box::new(removal.clone());
            add(Timestamp::ZERO, TaskKind::Replication(ReplicationTask::Deletion { written: now, removal, to }));
        }
    }
}

/// The minimum time for which the tombstone of a deleted run is kept.
const MIN_TOMBSTONE_RETENTION: Duration = Duration::from_secs(86_400);
