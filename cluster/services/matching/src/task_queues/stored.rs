//! Counts the tasks that shards have not offered yet.
//!
//! A shard attaches the count to a task that it has offered. The count follows that task to another version, and ends with
//! it, so a shard that has moved or a host that has restarted leaves nothing stale behind.

use std::collections::BTreeMap;

use replicator_types::{
    ids::{EventId, RunId, RunKey, WorkflowKey},
    io::StoredBacklog,
    time::Timestamp,
};

use super::{Place, Task, TaskQueues};
use crate::{
    ids::TaskName,
    key::{QueueKey, QueueKind},
    queue::{Description, Load},
};

impl TaskQueues {
    /// Records how many tasks wait in the store behind a task that was offered.
    pub fn set_stored(&mut self, now: Timestamp, backlog: StoredBacklog) {
        let name = TaskName { run: backlog.task.run, scheduled: backlog.task.scheduled };
        let Some(task) = self.tasks.get(&name) else { return };
        if let Some(queue) = self.queues.get_mut(task.queue()) {
            queue.count(now, task.rank.level, backlog.change);
        }
        match usize::try_from(backlog.count).unwrap_or(usize::MAX) {
            0 => self.stored.remove(&name),
            count => self.stored.insert(name, count),
        };
    }

    /// Adds the size and the age of each backlog to `all`, summed over worker versions. Only queues of workflow tasks and
    /// activities count: a task leaves a sticky queue within seconds, and a Nexus queue has no backlog.
    pub fn add_backlogs(&self, now: Timestamp, all: &mut BTreeMap<QueueKey, Load>) {
        let is_counted = |key: &QueueKey| matches!(key.kind, QueueKind::Workflow | QueueKind::Activity);
        for (key, queue) in self.queues.iter().filter(|(key, _)| is_counted(key)) {
            let load = all.entry(key.for_version(None)).or_default();
            for (_, count, oldest) in queue.backlog.levels() {
                load.backlog = load.backlog.saturating_add(count);
                load.backlog_age = load.backlog_age.max(now.since(oldest));
            }
        }
        let stored = self.stored.iter().filter_map(|(name, count)| Some((self.tasks.get(name)?.queue(), count)));
        for (key, count) in stored.filter(|(key, _)| is_counted(key)) {
            let load = all.entry(key.for_version(None)).or_default();
            load.backlog = load.backlog.saturating_add(*count);
        }
    }

    pub(super) fn add_stored(&self, key: &QueueKey, description: &mut Description) {
        let workflow = WorkflowKey { namespace: key.namespace, workflow: "".into() };
        let first = TaskName { run: RunKey { workflow, run: RunId::from_bytes([0; 16]) }, scheduled: EventId::NONE };
        let counts = self.stored.range(first..).take_while(|(name, _)| name.run.workflow.namespace == key.namespace);
        for (task, count) in counts.filter_map(|(name, count)| Some((self.tasks.get(name)?, count))) {
            if task.queue() == key {
                let load = description.loads.entry(task.rank.level).or_default();
                load.backlog = load.backlog.saturating_add(*count);
            }
        }
    }
}

impl Task {
    fn queue(&self) -> &QueueKey {
        if let Place::Backlog(queue) = &self.place { queue } else { &self.origin }
    }
}
