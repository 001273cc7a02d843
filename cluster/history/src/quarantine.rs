//! Operators' requests about peers' tasks in quarantine: list them, try one again, or skip some.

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
    /// The tasks in quarantine, from every shard that answers, in the order in which they came.
    pub async fn quarantined(&self) -> BTreeMap<ShardId, Vec<QuarantinedTask>> {
        let mut found = self.ask(|answer| Event::Quarantine(Ask::List(answer))).await;
        found.values_mut().for_each(|of_shard| of_shard.sort_by_key(|kept| kept.task));
        found
    }

    /// Try a task now. Answers whether it is the first of its run: the others have to wait for that one.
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

    /// Remove tasks of a shard without applying them, all in one write. When they are gone, the answer names those that
    /// were there.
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
            _ => Err(Failure::Unavailable("an answer to another question".into())),
        }
    }
}

fn gone() -> Failure {
    Failure::Unavailable("the shard is shutting down".into())
}
