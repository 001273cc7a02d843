//! Writes the [repair](crate::workflow::repair) of a run. A repair takes no turn, because a turn begins by loading the run.

use alloc::{boxed::Box, vec::Vec};

use super::{Shard, decisions::Decisions, in_flight::InFlightWrite};
use crate::{
    ids::{RunKey, WorkflowKey},
    io::{Failure, Output, RequestId, Response, Transaction},
    namespace::archival,
    stability::Backup,
    task::{Category, TaskKey},
    time::Timestamp,
    workflow::{
        chains::record::StartClock,
        repair::{Context, Repair},
    },
};

impl Shard {
    /// Rewrites a damaged run, and replies once that is durable. [`Failure::Unavailable`] asks the caller to read the run again.
    pub fn repair(&mut self, now: Timestamp, id: RequestId, repair: Repair) {
        let (run, key) = (repair.run.clone(), repair.run.workflow.clone());
        if let Err(failure) = self.check_repair(&repair) {
            return self.storage.fail_request(id, failure);
        }
        let ids = self.storage.task_ids().expect("the shard is ready");
        let min_task_id = ids.peek();
        let context = Context {
            now,
            ids,
            entropy: &mut self.entropy,
            backlogs: self.queues.backlogs(),
            cached: self.workflows.get(&key).and_then(|slot| slot.state(run.run)),
            archive_at: archival::due(
                &self.meta.namespaces[&key.namespace],
                self.meta.topology.current(),
                &key.workflow,
                now,
            ),
            namespaces: &self.meta.namespaces,
            is_active: self.meta.namespaces[&key.namespace].is_active_for(&key.workflow, self.meta.topology.current()),
        };
        let writes = match repair.into_writes(context) {
            Ok(writes) => writes,
            Err(reason) => return self.storage.fail_request(id, Failure::FailedPrecondition(reason)),
        };
        let built = self.build_transaction(now, &key, writes, &mut Decisions::default());
        let (transaction, after_commit) = built.expect("a repair writes its run");
        let in_flight = InFlightWrite {
            workflow: Some(key.clone()),
            min_task_id,
            tasks: transaction.tasks.clone(),
            is_undispatched: true,
            completed: transaction.completed.clone(),
            record_gaps: transaction.shard_state.is_some().then(|| self.receiver.take_gaps()),
            ..InFlightWrite::default()
        };
        let write = self.storage.begin_write(transaction, in_flight);
        for output in after_commit.into_iter().chain([Output::Reply(id, Box::new(Ok(Response::Done)))]) {
            self.storage.emit_after_commit(write, output);
        }
        for caller in self.workflows.begin_repair(&key, write) {
            self.storage.fail_request(caller, Failure::Unavailable("the workflow is being repaired; try again".into()));
        }
        self.retry_quarantined_of(now, &key);
    }

    fn check_repair(&mut self, repair: &Repair) -> Result<(), Failure> {
        let key = &repair.run.workflow;
        let is_busy = !self.is_ready()
            || !self.meta.namespaces.contains_key(&key.namespace)
            || self.storage.needs_new_range()
            || self.workflows.write_in_flight(key).is_some()
            || self.confirmations.is_awaiting_flush(key)
            || !self.tombstones.require(key, &mut self.storage);
        if is_busy {
            return Err(Failure::Unavailable("the workflow is busy; try again".into()));
        }
        let is_recreated = repair.found.record.is_none() && repair.content.is_some();
        if is_recreated && self.tombstones.removal(&repair.run).is_some() {
            return Err(Failure::FailedPrecondition("the run was removed here".into()));
        }
        Ok(())
    }

    /// The peers' tasks that the damage has kept out are decided right after the repair.
    fn retry_quarantined_of(&mut self, now: Timestamp, key: &WorkflowKey) {
        let held = Vec::from_iter(self.quarantine.tasks().filter(|it| it.run.workflow == *key).map(|it| it.task));
        held.into_iter().for_each(|task| _ = self.quarantine.expedite(now, task));
        self.retry_due_quarantined(now);
    }

    /// Deletes the row of a task that cannot be read, and replies once that is durable.
    pub fn delete_unreadable_task(&mut self, id: RequestId, category: Category, key: TaskKey) {
        let Some(empty) = self.storage.new_transaction().filter(|_| self.is_ready()) else {
            return self.storage.fail_request(id, Failure::Unavailable("the shard is not ready; try again".into()));
        };
        let transaction = Transaction { completed: [(category, key)].into(), ..empty };
        // The shard's components have either never read the task, or hold an intact copy of it, which they keep.
        let write = self.storage.begin_write(transaction, InFlightWrite::without_task_ids());
        self.storage.emit_after_commit(write, Output::Reply(id, Box::new(Ok(Response::Done))));
    }

    /// Whether every member has had the start of a run. If this store has no trace of the run, it has then erased the run.
    #[must_use]
    pub fn has_had_start(&self, run: &RunKey, start: StartClock) -> bool {
        let (topology, vector) = (&self.meta.topology, self.stability.vector(run.workflow.namespace));
        let no_backup = Backup { cluster: topology.current_id(), incarnation: None };
        vector.is_some_and(|vector| vector.covers(topology, &run.workflow, start, no_backup))
    }

    /// Whether the shard has applied all that it has acknowledged of a workflow, and is not being resynced.
    #[must_use]
    pub fn has_applied_all_of(&self, key: &WorkflowKey) -> bool {
        self.is_ready()
            && !self.quarantine.contains_workflow(key)
            && !self.recoveries.is_recovering(key.namespace)
            && !self.receiver.is_receiving_resync(key.namespace)
    }
}
