//! Passes repairs to the shards of this host.

use std::sync::Arc;

use replicator::{
    clock_trust::ClockTrust,
    ids::{RunKey, ShardId},
    io::{Failure, Reply},
    task::{Category, TaskKey},
    time::Timestamp,
    workflow::{chains::record::StartClock, repair::Repair},
};
use tokio::sync::oneshot;

use crate::{
    event::{Event, RepairRequest},
    history::History,
};

impl History {
    /// Rewrites a damaged run.
    ///
    /// # Errors
    ///
    /// [`Failure::Unavailable`] if the run must be read again, [`Failure::FailedPrecondition`] if the content is refused, and
    /// [`Failure::ShardMoved`].
    pub async fn repair(&self, repair: Repair) -> Result<(), Failure> {
        self.shards.publish_if_new(repair.run.workflow.namespace);
        let shard = self.shard_of(&repair.run.workflow);
        let reply: Reply = self.ask(shard, |reply_to| RepairRequest::Run(Box::new(repair), reply_to)).await?;
        reply.map(drop)
    }

    /// Deletes a row of a queue that cannot be read.
    ///
    /// # Errors
    ///
    /// As [`Self::repair`].
    pub async fn delete_unreadable_task(
        &self,
        shard: ShardId,
        category: Category,
        key: TaskKey,
    ) -> Result<(), Failure> {
        self.ask(shard, |reply_to| RepairRequest::Task(category, key, reply_to)).await?.map(drop)
    }

    /// Whether the run's shard has applied all that it has acknowledged of the workflow, and whether its version vector covers a
    /// start of the run.
    ///
    /// # Errors
    ///
    /// [`Failure::ShardMoved`].
    pub async fn evidence(&self, run: &RunKey, start: StartClock) -> Result<(bool, bool), Failure> {
        self.ask(self.shard_of(&run.workflow), |reply_to| RepairRequest::Evidence(run.clone(), start, reply_to)).await
    }

    /// How far the clocks are trusted.
    #[must_use]
    pub fn clock_trust(&self) -> Arc<ClockTrust> {
        self.ports().clock_trust.borrow().clone()
    }

    /// Sets how far the clocks are trusted. `now` tells whether the shards have been waiting for that.
    pub fn set_clock_trust(&self, now: Timestamp, trust: ClockTrust) {
        let is_trusted = !trust.doubts(now);
        let before = self.ports().clock_trust.send_replace(Arc::new(trust));
        if is_trusted && before.doubts(now) {
            self.shards.broadcast(|| Event::ClockTrusted);
        }
    }

    async fn ask<T>(
        &self,
        shard: ShardId,
        request: impl FnOnce(oneshot::Sender<T>) -> RepairRequest,
    ) -> Result<T, Failure> {
        let (reply_to, reply) = oneshot::channel();
        let handle = self.handle(shard).ok_or(Failure::ShardMoved)?;
        handle.events.send(Event::Repair(request(reply_to))).map_err(|_| Failure::ShardMoved)?;
        reply.await.map_err(|_| Failure::ShardMoved)
    }
}
