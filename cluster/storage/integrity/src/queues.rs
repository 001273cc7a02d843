//! Checks the rows of queues. A damaged row is passed over, so that it holds up no other run.

use bytes::Bytes;
use replicator::{
    history::Branch,
    ids::{RunKey, ShardId, TaskId},
    io::{BacklogTask, Load, Loaded},
    seal::{self, Opened},
    task::{Category, HistoryTask, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
    workflow::state::checked::Outline,
};
use store::{HistoryError, Store, Unavailable};

use crate::{
    checked::{CheckedStore, failure, place_of},
    suspects::Suspect,
};

/// What a store has of the events that a replication task refers to.
enum Events {
    Intact(Vec<Bytes>),
    /// They were removed with their run.
    Gone,
    Damaged,
}

impl CheckedStore {
    /// The intact tasks of a queue. As from any store, fewer than the limit means that there are no more.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn tasks(
        &self,
        shard: ShardId,
        category: Category,
        mut after: Option<TaskKey>,
        limit: usize,
    ) -> Result<Vec<HistoryTask>, Unavailable> {
        let mut tasks = Vec::new();
        loop {
            let wanted = limit - tasks.len();
            let page = match self.store.load(shard, Load::Tasks { category, after, limit: wanted }).await {
                Loaded::Tasks(page) => page,
                other => return Err(failure(other)),
            };
            let is_last = page.len() < wanted;
            after = page.last().map(|task| task.key);
            tasks.extend(page.into_iter().filter(|task| self.is_readable(shard, task)));
            if is_last || limit <= tasks.len() {
                return Ok(tasks);
            }
        }
    }

    /// Like [`Self::tasks`], for replication tasks with their events.
    pub(crate) async fn backlog(
        &self,
        shard: ShardId,
        mut after: TaskId,
        limit: usize,
    ) -> Result<Vec<BacklogTask>, Unavailable> {
        let mut rows = Vec::new();
        loop {
            let wanted = limit - rows.len();
            let page = match self.store.load(shard, Load::Backlog { after, limit: wanted }).await {
                Loaded::Backlog(page) => page,
                other => return Err(failure(other)),
            };
            let is_last = page.len() < wanted;
            after = page.last().map_or(after, |row| row.task.key.id);
            for row in page.into_iter().filter(|row| self.is_readable(shard, &row.task)) {
                rows.push(self.check_row(shard, row).await?);
            }
            if is_last || limit <= rows.len() {
                return Ok(rows);
            }
        }
    }

    fn is_readable(&self, shard: ShardId, task: &HistoryTask) -> bool {
        let TaskKind::Unreadable(category) = task.kind else { return true };
        self.suspects.add(Suspect::Task(shard, category, task.key));
        false
    }

    async fn check_row(&self, shard: ShardId, row: BacklogTask) -> Result<BacklogTask, Unavailable> {
        let BacklogTask { task, events, new_run_events, .. } = row;
        let mut checked = BacklogTask { task, events: Vec::new(), new_run_events: None, is_damaged: false };
        let TaskKind::Replication(ReplicationTask::History(history)) = &checked.task.kind else { return Ok(checked) };
        match self.check_events(shard, &checked.task.run, &history.batch, &events).await? {
            Events::Intact(events) => checked.events = events,
            Events::Gone => {}
            Events::Damaged => checked.is_damaged = true,
        }
        if let Some((run, batch)) = &history.new_run {
            let run = RunKey { workflow: checked.task.run.workflow.clone(), run: *run };
            if let Events::Intact(events) = self.check_events(shard, &run, batch, new_run_events.as_slice()).await? {
                checked.new_run_events = events.into_iter().next();
            }
        }
        Ok(checked)
    }

    /// `read`: what the store has returned for the batch.
    async fn check_events(
        &self,
        shard: ShardId,
        run: &RunKey,
        batch: &WrittenBatch,
        read: &[Bytes],
    ) -> Result<Events, Unavailable> {
        // The common case needs no further read: a local write is one batch.
        if let [only] = read
            && let Opened::Intact(events) = seal::open(only.clone(), place_of(batch.branch.tree, batch.first))
            && is_single_batch(&events, batch)
        {
            return Ok(Events::Intact(vec![events]));
        }
        if !read.is_empty()
            && let Some(events) = Box::pin(self.read_range(shard, run, &batch.branch, batch)).await?
        {
            return Ok(Events::Intact(events));
        }
        Box::pin(self.find_events(shard, run, batch)).await
    }

    /// Tells a removal from damage. A peer asks again only for damaged events.
    async fn find_events(&self, shard: ShardId, run: &RunKey, batch: &WrittenBatch) -> Result<Events, Unavailable> {
        let stored = match self.run(shard, run).await? {
            None => self.current(shard, &run.workflow).await?.filter(|current| current.run == *run),
            stored => stored,
        };
        let Some(stored) = stored else { return Ok(Events::Gone) };
        if let Ok(outline) = Outline::read(run, stored.state) {
            // A repair may have moved the events to another branch. If none has them, the run was removed and came back.
            let last = batch.versions.version_of(batch.next.previous());
            let has_them = |it: &&replicator::version::histories::BranchHistory| {
                it.versions.version_of(batch.next.previous()) == last
            };
            let Some(history) = outline.histories.all().iter().find(has_them) else { return Ok(Events::Gone) };
            if let Some(events) = self.read_range(shard, run, &history.branch, batch).await? {
                return Ok(Events::Intact(events));
            }
        }
        self.suspects.add(Suspect::Run(run.clone()));
        Ok(Events::Damaged)
    }

    /// All batches of a task's range on a branch; `None` unless they are intact.
    async fn read_range(
        &self,
        shard: ShardId,
        run: &RunKey,
        branch: &Branch,
        range: &WrittenBatch,
    ) -> Result<Option<Vec<Bytes>>, Unavailable> {
        let (mut events, mut next) = (Vec::new(), Some(range.first));
        while let Some(first) = next {
            match self.read_history(shard, &run.workflow, branch, first, range.next, usize::MAX).await {
                Ok(page) => {
                    next = page.next;
                    events.extend(page.batches.into_iter().map(|batch| batch.events));
                }
                Err(HistoryError::NotFound | HistoryError::DataLoss(_)) => return Ok(None),
                Err(HistoryError::Unavailable(cause)) => return Err(cause),
            }
        }
        Ok(Some(events))
    }
}

/// Whether one encoded batch has all events of a range. It counts the fields of the `History` message, and decodes no event.
fn is_single_batch(mut encoded: &[u8], range: &WrittenBatch) -> bool {
    let mut count = 0;
    while let [_tag, rest @ ..] = encoded {
        encoded = rest;
        let Some(rest) = prost::decode_length_delimiter(&mut encoded).ok().and_then(|it| encoded.get(it..)) else {
            return false;
        };
        (encoded, count) = (rest, count + 1);
    }
    count == range.next.0 - range.first.0
}
