//! Operators' requests about quarantined replication tasks: list, retry or skip them.

use std::collections::BTreeMap;

use replicator::{
    ids::{ShardId, TaskId},
    io::{Failure, QuarantinedTask, Response},
};
use tokio::sync::oneshot;

use crate::{
    event::{Event, QuarantineRequest},
    history::History,
};

impl History {
    /// The quarantined tasks of every shard that replies, in order of arrival.
    pub async fn quarantined(&self) -> BTreeMap<ShardId, Vec<QuarantinedTask>> {
        let list = |reply_to| Event::Quarantine(QuarantineRequest::List(reply_to));
        let mut found = self.query_active_shards(list, |kept| &kept.quarantined, Vec::is_empty).await;
        found.values_mut().for_each(|tasks| tasks.sort_by_key(|entry| entry.task));
        found
    }

    /// Retries a task now. Returns whether it is the first of its run: later ones have to wait for the first.
    ///
    /// # Errors
    ///
    /// [`Failure::Unavailable`] when the shard has stopped.
    pub async fn retry_quarantined(&self, shard: ShardId, task: TaskId) -> Result<bool, Failure> {
        let (reply_to, reply) = oneshot::channel();
        let sent = self
            .handle(shard)
            .ok_or(Failure::ShardMoved)?
            .events
            .send(Event::Quarantine(QuarantineRequest::Retry(task, reply_to)));
        sent.map_err(|_| shutting_down())?;
        reply.await.map_err(|_| shutting_down())
    }

    /// Removes tasks of a shard without applying them, all in one write. Once they are removed, returns those that
    /// existed.
    ///
    /// # Errors
    ///
    /// [`Failure::Unavailable`] when the outcome is unknown.
    pub async fn skip_quarantined(&self, shard: ShardId, tasks: Vec<TaskId>) -> Result<Vec<TaskId>, Failure> {
        let (reply_to, reply) = oneshot::channel();
        let sent = self
            .handle(shard)
            .ok_or(Failure::ShardMoved)?
            .events
            .send(Event::Quarantine(QuarantineRequest::Skip(tasks, reply_to)));
        sent.map_err(|_| shutting_down())?;
        match reply.await.unwrap_or_else(|_| Err(shutting_down()))? {
            Response::Skipped(tasks) => Ok(tasks),
            _ => Err(Failure::Unavailable("unexpected response type".into())),
        }
    }
}

fn shutting_down() -> Failure {
    Failure::Unavailable("the shard is shutting down".into())
}
