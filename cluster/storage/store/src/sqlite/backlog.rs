//! Reads replication tasks with their events.
//!
//! Nearly every task refers to one batch. Those of many tasks are read with one statement, because sending a statement to
//! the connection's thread costs more than the read.

use std::collections::BTreeMap;

use bytes::Bytes;
use replicator_types::{
    ids::{ShardId, TaskId, WorkflowKey},
    io::BacklogTask,
    task::{Category, HistoryTask, TaskKey, WrittenBatch},
    time::Timestamp,
};

use super::{
    compression::unpack,
    read::{self, Readers},
    statement::tuples,
};
use crate::{
    HistoryError, Unavailable,
    page::PageRequest,
    select::Statement,
    stored_task,
    table::{Key as _, Values, bytes, column, name},
};

/// Read the replication tasks of a shard after `after`.
pub(super) async fn backlog(
    readers: &Readers,
    shard: ShardId,
    after: TaskId,
    limit: usize,
) -> Result<Vec<BacklogTask>, Unavailable> {
    let after = TaskKey { fire_time: Timestamp::ZERO, id: after };
    let tasks = read::tasks(readers, shard, Category::Replication, Some(after), limit).await?;
    let mut single = BTreeMap::new();
    for some in tasks.chunks(MAX_TASKS) {
        single.extend(single_batches(readers, some).await?);
    }
    let mut backlog = Vec::new();
    for task in tasks {
        let (mut events, mut new_run_events) = (Vec::new(), None);
        if let Some((batch, new_run)) = stored_task::batches(&task) {
            events = match single.remove(&task.key.id) {
                Some(only) => vec![only],
                None => batches(readers, &task.run.workflow, batch).await?,
            };
            if let Some(batch) = new_run {
                new_run_events = batches(readers, &task.run.workflow, batch).await?.into_iter().next();
            }
        }
        backlog.push(BacklogTask { task, events, new_run_events, is_damaged: false });
    }
    Ok(backlog)
}

/// The events of those tasks whose range is exactly one batch of their own branch, which was written only once.
async fn single_batches(readers: &Readers, tasks: &[HistoryTask]) -> Result<Vec<(TaskId, Bytes)>, Unavailable> {
    let (mut values, mut count) = (Values::default(), 0);
    for task in tasks {
        let Some((batch, _)) = stored_task::batches(task) else { continue };
        name::Key { workflow: task.run.workflow.clone(), run: Some(batch.branch.tree) }.bind(values.add(task.key.id.0));
        values.id(batch.branch.id.as_bytes()).add(batch.first.0).add(batch.next.0);
        count += 1;
    }
    if count == 0 {
        return Ok(Vec::new());
    }
    let text = format!(
        "WITH want (task, namespace, workflow, tree, branch, first, next) AS (VALUES {}) \
         SELECT want.task, node.events FROM want \
         CROSS JOIN name ON name.namespace = want.namespace AND name.workflow = want.workflow AND name.run = want.tree \
         CROSS JOIN node_at AS at ON at.tree = name.row AND at.branch = want.branch AND at.node = want.first \
         CROSS JOIN node ON node.seq = at.seq AND node.next = want.next \
         WHERE NOT EXISTS (SELECT 1 FROM node_at AS other WHERE other.tree = at.tree AND other.branch = at.branch \
         AND other.node >= want.first AND other.node < want.next AND other.seq <> at.seq)",
        tuples(7, count)
    );
    read::filtered(readers, Statement { text, values }, |row| Ok((TaskId(column(row, 0)?), unpack(bytes(row, 1)?))))
        .await
}

/// Read all batches of an event range; none if some are missing, as when the run is gone.
async fn batches(readers: &Readers, workflow: &WorkflowKey, batch: &WrittenBatch) -> Result<Vec<Bytes>, Unavailable> {
    let request = PageRequest { first: batch.first, end: batch.next, max_events: usize::MAX, max_bytes: usize::MAX };
    match read::history(readers, workflow, &batch.branch, request).await {
        Ok(page) => Ok(page.batches.into_iter().map(|batch| batch.events).collect()),
        Err(HistoryError::NotFound | HistoryError::DataLoss(_)) => Ok(Vec::new()),
        Err(HistoryError::Unavailable(cause)) => Err(cause),
    }
}

/// Tasks per statement: what a shard reads at a time.
const MAX_TASKS: usize = 128;
