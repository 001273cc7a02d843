//! Keeps tasks and polls on the host where they arise, for as long as no task waits for that.
//!
//! With workers at every host, a task then reaches its worker without a call between hosts. Backlogs, rate limits and
//! hosts without workers need tasks and polls spread over the partitions.

use std::time::Duration;

use replicator_types::{io::Dispatch, routing::Routing, time::Timestamp};

use super::{TaskQueues, rerouting};
use crate::{ids::TaskName, key::QueueKey};

impl TaskQueues {
    /// Whether a new task would be matched here at once. An older one may be in the backlog of its partition already,
    /// where its offer has to replace it.
    #[must_use]
    pub fn would_match(&self, now: Timestamp, task: &Dispatch) -> bool {
        let (key, None) = QueueKey::for_dispatch(task) else { return false };
        let (name, routing) =
            (TaskName { run: task.run.clone(), scheduled: task.scheduled }, Routing::of(&self.routings, key.namespace));
        let (version, _) = rerouting::version_and_rank(routing, &name, &key, &task.directive);
        let queue = self.queues.get(&key.for_version(version));
        now.since(task.scheduled_time) < NEW_TASK_AGE
            && !self.throttles.contains_key(&key)
            && queue.is_some_and(|queue| 0 < queue.idle_polls() && !queue.is_rate_limited())
    }

    /// Decides whether a poll of any version of a queue should wait here, or at any partition.
    pub fn keeps_poll(&mut self, key: &QueueKey) -> bool {
        let needs_spreading = self.versions(key).iter().any(|key| {
            let queue = self.queue(key);
            let owed = queue.polls_to_spread;
            queue.polls_to_spread = owed.saturating_sub(1);
            0 < owed || queue.is_rate_limited()
        });
        !needs_spreading && !self.throttles.contains_key(key) && !self.remote_demand.has_any_version(key)
    }
}

const NEW_TASK_AGE: Duration = Duration::from_secs(1);
