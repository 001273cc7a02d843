//! What the removal of a run adds to the transaction of its turn.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    deciding::{Deletion, Why},
    slot::Slot,
};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, RunId, RunKey, WorkflowKey},
    io::{CurrentWrite, RunChange, RunWrite, VisibilityWrite},
    shard::{Shard, sender::Spread},
    task::{HistoryTask, Removal, ReplicationTask, TaskKey, TaskKind, Tombstone},
    time::Timestamp,
    workflow::transaction::close::Closed,
};

impl Shard {
    /// Adds the removal of a run to the transaction of a closed draft.
    pub(super) fn remove_run(&mut self, now: Timestamp, key: &WorkflowKey, deletion: Deletion, closed: &mut Closed) {
        closed.completed.extend(deletion.done);
        let run = self.workflows.get(key).and_then(|slot| slot.runs.get(&deletion.run)).map(|run| &run.state);
        let spread = run.map(|state| Spread::of(state, &self.topology));
        let is_over = matches!(deletion.why, Why::Retention(_));
        let current = self.workflows.get(key).and_then(|slot| slot.current);
        let successor = current.filter(|current| is_over && *current != deletion.run);
        let was_current = deletion.why == Why::Deleted && current == Some(deletion.run);
        let current_task_id = run.filter(|_| was_current).map(|state| state.clock);
        let versions = run.map(|state| state.histories.current().versions.clone());
        let as_it_is = versions.map(|versions| Removal { versions, is_over, successor, current_task_id });
        self.delete(key, deletion.run, closed);
        if let Some(removal) = deletion.removal.or(as_it_is) {
            self.bury(now, RunKey { workflow: key.clone(), run: deletion.run }, spread, removal, deletion.why, closed);
        }
    }

    /// Deletes a run, and discards all other changes that the turn made to it.
    fn delete(&mut self, key: &WorkflowKey, id: RunId, closed: &mut Closed) {
        let slot = self.workflows.get_mut(key).expect("a run is deleted during its slot's turn");
        let Some(run) = slot.runs.remove(&id) else { return };
        // Earlier fetches are irrelevant to tasks that arrive for the run later.
        slot.fetched.remove(&id);
        let branches = run.state.histories.all().iter().map(|history| history.branch.clone()).collect();
        let written = closed.runs.iter().position(|write| write.run.run == id);
        let expected = match written {
            Some(index) => closed.runs.remove(index).expected,
            None => Some(run.state.local.record),
        };
        let is_stored = expected.is_some();
        let added: Vec<_> = closed.tasks.iter().filter(|task| task.run.run == id).map(|task| task.key).collect();
        closed.tasks.retain(|task| task.run.run != id);
        closed.visibility.retain(|VisibilityWrite::Put(record)| record.run.run != id);
        let own: Vec<_> = run.state.histories.all().iter().map(|history| history.branch.id).collect();
        closed.history.retain(|batch| !own.contains(&batch.branch));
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
    fn bury(
        &mut self,
        now: Timestamp,
        run: RunKey,
        spread: Option<Spread>,
        removal: Removal,
        why: Why,
        closed: &mut Closed,
    ) {
        if why == Why::Removed {
            return;
        }
        let ended = if let Why::Retention(ended) = why { ended } else { self.storage.drawn_end() };
        let has_moved = spread.as_ref().is_some_and(Spread::has_moved);
        let awaits = spread.map(|spread| self.holders(&run.workflow, &spread, ended)).unwrap_or_default();
        let namespace = self.namespaces.get(&run.workflow.namespace).expect("a turn waits for its namespace");
        let is_told = namespace.has_others_than(self.topology.current());
        let is_wanted = is_told && !matches!(why, Why::Retention(_));
        let waits_here = self.workflows.get(&run.workflow).is_some_and(Slot::holds_arrivals);
        // A resync page in flight may have been read before the run closed. A disconnected cluster reads its pages
        // later.
        let is_resent = self.is_being_seeded(run.workflow.namespace);
        let comes_late = has_moved || waits_here || is_resent || self.quarantine.holds_of(&run.workflow);
        let may_come_back = !awaits.is_empty() || comes_late;
        if !is_wanted && (!may_come_back || planted(Defect::EndIsForgotten)) {
            return;
        }
        // If every cluster knows that the run closed, any cluster that continues it has a winning branch.
        let is_over = removal.is_over && !(awaits.is_empty() && matches!(why, Why::Retention(_)));
        let removal = Removal { is_over, ..removal };
        // As long as the run would have been retained.
        let until = now + namespace.retention.max(SHORTEST_REST);
        let members = awaits.iter().filter(|cluster| self.is_member(**cluster, run.workflow.namespace));
        let recipients: Vec<Option<ClusterId>> = match why {
            Why::Deleted if is_told => [None].into(),
            // Other clusters may have received the run from this one.
            Why::Peer(from) if removal.is_over => members.filter(|to| **to != from).map(|to| Some(*to)).collect(),
            Why::Deleted | Why::Peer(_) | Why::Removed => Vec::new(),
            Why::Retention(_) => members.map(|cluster| Some(*cluster)).collect(),
        };
        let ids = self.storage.ids().expect("only an owner decides");
        let version = removal.last().version;
        let mut add = |fire_time, kind| {
            let key = TaskKey { fire_time, id: ids.next() };
            closed.tasks.push(HistoryTask { key, run: run.clone(), version, kind });
        };
        add(until, TaskKind::Tombstone(Box::new(Tombstone { removal: removal.clone(), awaits })));
        for to in recipients {
            let removal = Box::new(removal.clone());
            add(Timestamp::ZERO, TaskKind::Replication(ReplicationTask::Deletion { written: now, removal, to }));
        }
    }
}

/// The minimum time for which the tombstone of a deleted run is kept.
const SHORTEST_REST: Duration = Duration::from_secs(86_400);
