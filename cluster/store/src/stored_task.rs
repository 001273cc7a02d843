//! What the store has to know of tasks. Their bytes belong to the core, but some name batches.

use bytes::Bytes;
use replicator_types::{
    ids::RunId,
    io::BacklogTask,
    task::{Category, HistoryTask, ReplicationTask, TaskKey, TaskKind, WrittenBatch},
};

use crate::{
    HistoryError, Unavailable,
    page::{self, Tree, Wanted},
};

/// The task at a place; `None` when it does not belong to that queue.
pub(crate) fn decode(category: Category, key: TaskKey, body: Bytes) -> Option<HistoryTask> {
    HistoryTask::decode(key, body).ok().filter(|task| task.kind.category() == category)
}

/// The batches that a task names: its own, and the first of the run that it started.
pub(crate) fn batches(task: &HistoryTask) -> Option<(&WrittenBatch, Option<&WrittenBatch>)> {
    match &task.kind {
        TaskKind::Replication(ReplicationTask::History(stretch)) => {
            Some((&stretch.batch, stretch.new_run.as_ref().map(|(_, batch)| batch)))
        }
        _ => None,
    }
}

/// A replication task with the events that it names. `tree` leads to the trees of its workflow.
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
    Ok(BacklogTask { task, events, new_run_events })
}

/// All batches of a stretch; none when the run is gone.
async fn read(mut tree: impl Tree, batch: &WrittenBatch) -> Result<Vec<Bytes>, Unavailable> {
    let wanted = Wanted { first: batch.first, end: batch.next, max_events: usize::MAX, max_bytes: usize::MAX };
    match page::forward(&mut tree, &batch.branch, wanted).await {
        Ok(page) => Ok(page.batches.into_iter().map(|batch| batch.events).collect()),
        Err(HistoryError::NotFound) => Ok(Vec::new()),
        Err(HistoryError::DataLoss(text)) => Err(Unavailable(text)),
        Err(HistoryError::Unavailable(cause)) => Err(cause),
    }
}
