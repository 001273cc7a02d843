//! Operators' requests about quarantined replication tasks: list, retry or skip them.

use std::collections::BTreeMap;

use replicator::{
    ids::{ShardId, TaskId},
    io::{Failure, QuarantinedTask, Response},
};
use tokio::sync::oneshot;

use crate::{
    event::{Ask, Event},
    history::History,
};

impl History {
    /// The quarantined tasks of every shard that replies, in order of arrival.
    pub async fn quarantined(&self) -> BTreeMap<ShardId, Vec<QuarantinedTask>> {
        let mut found = self.ask(|answer| Event::Quarantine(Ask::List(answer))).await;
        found.values_mut().for_each(|of_shard| of_shard.sort_by_key(|kept| kept.task));
        found
    }

    /// Retries a task now. Returns whether it is the first of its run: later ones have to wait for the first.
    ///
    /// # Errors
    ///
    /// [`Failure::Unavailable`] when the shard has stopped.
    pub async fn retry_quarantined(&self, shard: ShardId, task: TaskId) -> Result<bool, Failure> {
        let (answer, reply) = oneshot::channel();
        let sent = self.handle(shard).ok_or(Failure::Moved)?.events.send(Event::Quarantine(Ask::Retry(task, answer)));
        sent.map_err(|_| gone())?;
        reply.await.map_err(|_| gone())
    }

    /// Removes tasks of a shard without applying them, all in one write. Once they are removed, returns those that
    /// existed.
    ///
    /// # Errors
    ///
    /// [`Failure::Unavailable`] when the outcome is unknown.
    pub async fn skip_quarantined(&self, shard: ShardId, tasks: Vec<TaskId>) -> Result<Vec<TaskId>, Failure> {
        let (answer, reply) = oneshot::channel();
        let sent = self.handle(shard).ok_or(Failure::Moved)?.events.send(Event::Quarantine(Ask::Skip(tasks, answer)));
        sent.map_err(|_| gone())?;
        match reply.await.unwrap_or_else(|_| Err(gone()))? {
            Response::Skipped(tasks) => Ok(tasks),
            _ => Err(Failure::Unavailable("unexpected response type".into())),
        }
    }
}

fn gone() -> Failure {
    Failure::Unavailable("the shard is shutting down".into())
}
