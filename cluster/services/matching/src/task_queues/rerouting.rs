//! Reroutes waiting tasks when operators change deployments or task queue configuration.

use std::sync::Arc;

use replicator_types::{
    ids::NamespaceId,
    routing::{DispatchDirective, Routing, Version},
    time::Timestamp,
};

use super::{Place, TaskQueues};
use crate::{backlog::Rank, ids::TaskName, key::QueueKey};

/// The worker version that gets a task of a normal queue, and the task's rank there.
pub(super) fn version_and_rank(
    routing: &Routing,
    task: &TaskName,
    queue: &QueueKey,
    directions: &DispatchDirective,
) -> (Option<Version>, Rank) {
    let (kind, workflow) = (queue.kind.into(), task.run.workflow.workflow.as_str());
    let version = routing.version_for(kind, &queue.name, workflow, &directions.affinity);
    (version, Rank::new(directions.priority.as_ref(), routing.config(kind, &queue.name)))
}

impl TaskQueues {
    /// Updates the routing of a namespace. Scans every task.
    pub fn route(&mut self, now: Timestamp, namespace: NamespaceId, routing: Arc<Routing>) {
        let mut moved = Vec::new();
        for (name, task) in self.tasks.iter_mut().filter(|(name, _)| name.run.workflow.namespace == namespace) {
            let (version, rank) =
                version_and_rank(&routing, name, task.normal.as_ref().unwrap_or(&task.origin), &task.directions);
            if version == task.origin.version && rank == task.rank {
                continue;
            }
            if let Place::Backlog(key) = &task.place
                && let Some(queue) = self.queues.get_mut(key)
            {
                let age = (task.scheduled_time, task.serial);
                moved.extend(queue.backlog.remove(&task.rank, age).map(|name| (rank.level, age, name)));
            }
            for key in task.normal.iter_mut().chain([&mut task.origin]) {
                *key = Arc::new(key.for_version(version.clone()));
            }
            task.rank = rank;
        }
        self.routings.insert(namespace, routing);
        let queues: Vec<_> = self.queues.keys().filter(|key| key.namespace == namespace).cloned().collect();
        for key in &queues {
            self.configure(now, key);
            self.queue(key).backlog.wake(Timestamp::MAX);
        }
        // Requeue in dispatch order, because waiting polls take whatever is placed first.
        moved.sort_unstable();
        for (.., name) in moved {
            self.place(now, name);
        }
        queues.iter().for_each(|key| self.pump(now, key));
    }

    /// Applies the operator's configuration to a queue.
    pub(super) fn configure(&mut self, now: Timestamp, key: &QueueKey) {
        let (host_share, cluster_fraction) = (self.queue(key).share, self.rate_fraction(key));
        if let Some(config) = Routing::of(&self.routings, key.namespace).config(key.kind.into(), &key.name) {
            self.throttles.entry(key.for_version(None)).or_default().set(now, config, host_share, cluster_fraction);
        }
    }

    /// The loaded queues of all versions of a queue.
    #[must_use]
    pub fn versions(&self, key: &QueueKey) -> Vec<Arc<QueueKey>> {
        let plain = key.for_version(None);
        let from = self.queues.range::<QueueKey, _>(&plain..).map(|(key, _)| key);
        from.take_while(|key| key.for_version(None) == plain).cloned().collect()
    }
}
