//! Counts the tasks that shards have not offered yet.
//!
//! A shard attaches the count to a task that it has offered. The count follows that task to another version, and ends with
//! it, so a shard that has moved or a host that has restarted leaves nothing stale behind.

use replicator_types::{
    ids::{EventId, RunId, RunKey, WorkflowKey},
    io::StoredBacklog,
    time::Timestamp,
};

use super::{Place, Task, TaskQueues};
use crate::{ids::TaskName, key::QueueKey, queue::Description};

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
