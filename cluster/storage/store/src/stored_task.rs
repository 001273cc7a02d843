//! What the store has to know about tasks. Their encoding belongs to the core, but some refer to event batches.

use bytes::Bytes;
use replicator_types::{
    ids::RunId,
    io::BacklogTask,
    task::{Category, HistoryTask, MalformedTask, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
};

use crate::{
    HistoryError, Unavailable,
    page::{self, PageRequest, Tree},
};

/// Decodes the task at a key; `None` if it is of a later release. A damaged row must not keep the rest of its queue from being read.
pub(crate) fn decode(category: Category, key: TaskKey, body: Bytes) -> Option<HistoryTask> {
    match HistoryTask::decode(key, body) {
        Ok(task) if task.kind.category() == category => Some(task),
        Err(cause) if cause == MalformedTask::UNKNOWN_KIND => None,
        Ok(_) | Err(_) => Some(HistoryTask::unreadable(category, key)),
    }
}

/// The batches that a task refers to: its own, and the first batch of the run that it started.
pub(crate) fn batches(task: &HistoryTask) -> Option<(&WrittenBatch, Option<&WrittenBatch>)> {
    match &task.kind {
        TaskKind::Replication(ReplicationTask::History(event_range)) => {
            Some((&event_range.batch, event_range.new_run.as_ref().map(|(_, batch)| batch)))
        }
        _ => None,
    }
}

/// Load the events that a replication task refers to. `tree` opens a tree of its workflow.
pub(crate) async fn with_events<T: Tree>(
    task: HistoryTask,
    tree: impl Fn(RunId) -> T,
) -> Result<BacklogTask, Unavailable> {
    let (mut events, mut new_run_events) = (Vec::new(), None);
    if let Some((batch, new_run)) = batches(&task) {
        events = read(tree(batch.branch.tree), batch).await?;
        if let Some(batch) = new_run {
            new_run_events = read(tree(batch.branch.tree), batch).await?.into_iter().next();
        }
    }
    Ok(BacklogTask { task, events, new_run_events, is_damaged: false })
}

/// Read all batches of an event range; none if some are missing, as when the run is gone.
async fn read(mut tree: impl Tree, batch: &WrittenBatch) -> Result<Vec<Bytes>, Unavailable> {
    let request = PageRequest { first: batch.first, end: batch.next, max_events: usize::MAX, max_bytes: usize::MAX };
    match page::forward(&mut tree, &batch.branch, request).await {
        Ok(page) => Ok(page.batches.into_iter().map(|batch| batch.events).collect()),
        Err(HistoryError::NotFound | HistoryError::DataLoss(_)) => Ok(Vec::new()),
        Err(HistoryError::Unavailable(cause)) => Err(cause),
    }
}
