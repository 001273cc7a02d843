//! The in-memory transfer and timer queues of a shard.
//!
//! Every task here is also in the store. The transaction that generates a task writes it, and the one that makes it
//! obsolete deletes it. The queues therefore need no ack levels, and are reloaded after a restart. A standby holds
//! exactly the tasks that it must execute when it is promoted; it never drops a task because of its age.
//!
//! The only exception is the tasks of a speculative workflow task, which exist only while their run is in memory.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    ids::{NamespaceId, RunKey, WorkflowKey},
    task::{Category, HistoryTask, TaskKey, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
};

/// A shard's pending transfer and timer tasks.
#[derive(Debug, Default)]
pub struct Queues {
    /// Tasks for matching. Each stays until a worker has started it.
    transfer: BTreeMap<TaskKey, HistoryTask>,
    /// Timers that are not due, or have not been popped yet.
    timers: BTreeMap<TaskKey, HistoryTask>,
    /// Timers that have been popped and are not completed.
    fired: BTreeMap<TaskKey, HistoryTask>,
    /// The tasks in the three maps above that are not persisted.
    speculative: BTreeMap<WorkflowKey, Vec<HistoryTask>>,
    /// The reapplication tasks among the transfer tasks.
    reapplications: BTreeMap<WorkflowKey, BTreeSet<TaskKey>>,
}

impl Queues {
    /// Adds a task that a transaction wrote or that was loaded from the store. Other kinds are ignored: `stream` holds
    /// replication tasks, `quarantine` holds peers' tasks, and diverged runs are looked up in the store.
    pub fn add(&mut self, task: HistoryTask) {
        if task.kind == TaskKind::Transfer(TransferTask::Reapply) {
            self.reapplications.entry(task.run.workflow.clone()).or_default().insert(task.key);
        }
        match task.kind {
            TaskKind::Transfer(_) => self.transfer.insert(task.key, task),
            TaskKind::Timer(_) => self.timers.insert(task.key, task),
            TaskKind::Replication(_)
            | TaskKind::Quarantined(_)
            | TaskKind::Diverged
            | TaskKind::Tombstone(_)
            | TaskKind::ExpiredBranch(_)
            | TaskKind::Visibility(_) => None,
        };
    }

    /// Removes a task that a transaction made obsolete.
    pub fn remove(&mut self, category: Category, key: TaskKey) -> Option<HistoryTask> {
        match category {
            Category::Transfer => self.remove_transfer(key),
            Category::Timer => self.fired.remove(&key).or_else(|| self.timers.remove(&key)),
            Category::Replication
            | Category::Visibility
            | Category::Quarantine
            | Category::Divergence
            | Category::Tombstone => None,
        }
    }

    fn remove_transfer(&mut self, key: TaskKey) -> Option<HistoryTask> {
        let task = self.transfer.remove(&key)?;
        let workflow = &task.run.workflow;
        if self.reapplications.get_mut(workflow).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
            self.reapplications.remove(workflow);
        }
        Some(task)
    }

    /// The reapplication tasks of all workflows.
    #[must_use]
    pub fn reapplications(&self) -> Vec<HistoryTask> {
        self.reapplications.keys().flat_map(|workflow| self.reapplications_of(workflow)).collect()
    }

    /// The reapplication tasks of a workflow, oldest first.
    #[must_use]
    pub fn reapplications_of(&self, workflow: &WorkflowKey) -> Vec<HistoryTask> {
        let keys = self.reapplications.get(workflow).into_iter().flatten();
        keys.filter_map(|key| self.transfer.get(key).cloned()).collect()
    }

    /// Replaces the set of a workflow's tasks that exist only in memory.
    pub fn set_speculative(&mut self, workflow: &WorkflowKey, tasks: Vec<HistoryTask>) {
        let previous = self.speculative.remove(workflow).unwrap_or_default();
        for task in previous.iter().filter(|task| !tasks.contains(task)) {
            self.remove(task.kind.category(), task.key);
        }
        for task in tasks.iter().filter(|task| !previous.contains(task)) {
            self.add(task.clone());
        }
        if !tasks.is_empty() {
            self.speculative.insert(workflow.clone(), tasks);
        }
    }

    /// When the next timer is due.
    #[must_use]
    pub fn next_due(&self) -> Option<Timestamp> {
        self.timers.first_key_value().map(|(key, _)| key.fire_time)
    }

    /// Pops a timer that is due. The timer is retained until it is removed, or until [`Queues::requeue_timer`] makes it due
    /// again.
    pub fn pop_due(&mut self, now: Timestamp) -> Option<HistoryTask> {
        let (key, task) = self.timers.first_entry().filter(|due| due.key().fire_time <= now)?.remove_entry();
        self.fired.insert(key, task.clone());
        Some(task)
    }

    /// Returns a timer that is not completed, whether or not it has been popped.
    #[must_use]
    pub fn timer(&self, key: TaskKey) -> Option<&HistoryTask> {
        self.fired.get(&key).or_else(|| self.timers.get(&key))
    }

    /// Makes a popped timer due again, because a write failed or the namespace was not active here.
    pub fn requeue_timer(&mut self, key: TaskKey) {
        if let Some(task) = self.fired.remove(&key) {
            self.timers.insert(key, task);
        }
    }

    /// Returns the namespace's transfer tasks and its popped, uncompleted timers, which a promoted cluster reprocesses.
    /// Timers that are not due yet fire on their own.
    #[must_use]
    pub fn tasks_to_reprocess(&self, namespace: NamespaceId) -> Vec<HistoryTask> {
        let all = self.transfer.values().chain(self.fired.values());
        all.filter(|task| task.run.workflow.namespace == namespace).cloned().collect()
    }

    /// Returns the namespace's tasks that cover calls to other workflows.
    #[must_use]
    pub fn calls_of(&self, namespace: NamespaceId) -> Vec<HistoryTask> {
        let calls = self.transfer.values().filter(|task| task.kind == TaskKind::Transfer(TransferTask::Call));
        calls.filter(|task| task.run.workflow.namespace == namespace).cloned().collect()
    }

    /// Returns the namespace's runs that have a started workflow task, found by its start-to-close timer.
    pub fn runs_with_started_task(&self, namespace: NamespaceId) -> impl Iterator<Item = &RunKey> {
        let is_timeout = move |task: &&HistoryTask| {
            task.run.workflow.namespace == namespace
                && matches!(task.kind, TaskKind::Timer(TimerTask::WorkflowTaskStartToClose { .. }))
        };
        self.fired.values().chain(self.timers.values()).filter(is_timeout).map(|task| &task.run)
    }

    /// The number of pending tasks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.transfer.len() + self.timers.len() + self.fired.len()
    }

    /// Whether no task is pending.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Drops the persisted tasks, which are about to be reloaded.
    pub fn clear_stored(&mut self) {
        for (workflow, tasks) in core::mem::take(self).speculative {
            self.set_speculative(&workflow, tasks);
        }
    }

    /// Drops all tasks, because every workflow is being unloaded.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ids::{RunId, TaskId, WorkflowKey},
        version::FailoverVersion,
    };
    use std::vec;

    #[test]
    fn timers_come_out_once_and_in_order() {
        let mut queues = Queues::default();
        for (time, id) in [(30, 1), (10, 3), (10, 2)] {
            queues.add(timer(time, id));
        }
        assert_eq!(queues.next_due(), Some(Timestamp(10)));
        assert_eq!(due(&mut queues, 20), vec![2, 3]);
        assert_eq!(due(&mut queues, 20), vec![]);
        assert_eq!(queues.next_due(), Some(Timestamp(30)));
    }

    #[test]
    fn a_requeued_timer_is_due_again() {
        let mut queues = Queues::default();
        queues.add(timer(10, 1));
        assert_eq!(due(&mut queues, 20), vec![1]);
        queues.requeue_timer(timer(10, 1).key);
        assert_eq!(due(&mut queues, 20), vec![1]);
        queues.remove(Category::Timer, timer(10, 1).key);
        assert!(queues.is_empty());
    }

    fn due(queues: &mut Queues, now: i64) -> Vec<i64> {
        core::iter::from_fn(|| queues.pop_due(Timestamp(now))).map(|task| task.key.id.0).collect()
    }

    fn timer(time: i64, id: i64) -> HistoryTask {
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: "w".into() };
        HistoryTask {
            key: TaskKey { fire_time: Timestamp(time), id: TaskId(id) },
            run: RunKey { workflow, run: RunId::from_bytes([2; 16]) },
            version: FailoverVersion(1),
            kind: TaskKind::Timer(TimerTask::UserTimer),
        }
    }
}
