//! Lists the conflicts that were not resolved, because one side had been removed. They follow the diverged
//! runs in the report, and are read from the shards' queues of tombstones.

use prost::Message;
use proto::{
    meridian::divergence::v1::{ExpiredBranch, ListDivergencesResponse},
    temporal::api::history::v1::History,
};
use replicator::{
    ids::{NamespaceId, ShardId, TaskId},
    task::{Category, HistoryTask, TaskKey, TaskKind},
    time::Timestamp,
    version::VersionHistory,
};
use tokio::time::Instant;
use tonic::Status;

use crate::{
    events::item,
    report::{ConflictReport, PAGE_TIME},
};

/// Where a page of expired branches starts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Position {
    shard: ShardId,
    after: Option<TaskKey>,
}

impl Position {
    pub(super) const FIRST: Self = Self { shard: ShardId(1), after: None };

    /// `None` if the token is not one of these pages: that of a page of runs is shorter.
    pub(super) fn from_token(token: &[u8]) -> Option<Self> {
        let (shard, rest) = token.split_first_chunk::<4>()?;
        let (time, id) = rest.split_first_chunk::<8>()?;
        let id = TaskId(i64::from_be_bytes(id.try_into().ok()?));
        let after = Some(TaskKey { fire_time: Timestamp(i64::from_be_bytes(*time)), id });
        Some(Self { shard: ShardId(u32::from_be_bytes(*shard).max(1)), after })
    }
}

fn token(shard: ShardId, after: TaskKey) -> Vec<u8> {
    [shard.0.to_be_bytes().as_slice(), &after.fire_time.0.to_be_bytes(), &after.id.0.to_be_bytes()].concat()
}

impl ConflictReport {
    /// A page of a namespace's expired branches. `version`: only those of which one side has it after the fork; 0: all.
    pub(super) async fn expired_branches(
        &self,
        namespace: NamespaceId,
        version: i64,
        Position { mut shard, mut after }: Position,
        size: usize,
    ) -> Result<ListDivergencesResponse, Status> {
        let (mut page, began) = (ListDivergencesResponse::default(), Instant::now());
        while shard.0 <= self.history.shard_count() {
            // The keys of the overflow queue are the lower ones.
            let is_overflow = after.is_none_or(|key| key < END_OF_OVERFLOW);
            let category = if is_overflow { Category::TombstoneOverflow } else { Category::Tombstone };
            let tasks = self.stored_tasks(shard, category, after).await?;
            after = tasks.last().map(|task| task.key).or(is_overflow.then_some(END_OF_OVERFLOW));
            for task in &tasks {
                if let Some(listed) = to_wire(task, version).filter(|_| task.run.workflow.namespace == namespace) {
                    page.expired_branches.push(with_history(listed, task)?);
                }
                let bytes: usize = page.expired_branches.iter().map(|listed| listed.history_json.len()).sum();
                if MAX_PAGE_BYTES <= bytes || page.expired_branches.len() == size || began.elapsed() >= PAGE_TIME {
                    return Ok(ListDivergencesResponse { next_page_token: token(shard, task.key).into(), ..page });
                }
            }
            if after.is_none() {
                shard.0 += 1;
            }
        }
        Ok(page)
    }
}

const END_OF_OVERFLOW: TaskKey = TaskKey::last_at(Timestamp(-1));

/// A page ends when its histories reach this size.
const MAX_PAGE_BYTES: usize = 1 << 20;

fn with_history(listed: ExpiredBranch, task: &HistoryTask) -> Result<ExpiredBranch, Status> {
    let TaskKind::ExpiredBranch(branch) = task.kind.unwrapped() else { return Ok(listed) };
    let unreadable = |cause: String| Status::data_loss(format!("the salvaged events of run {}: {cause}", task.run.run));
    let History { events } = History::decode(branch.salvaged.clone()).map_err(|cause| unreadable(cause.to_string()))?;
    let Some(first) = events.first() else { return Ok(listed) };
    let history_json = archive::history_json(&events).map_err(|cause| unreadable(cause.0))?;
    Ok(ExpiredBranch { history_json, first_event_id: first.event_id, ..listed })
}

fn to_wire(task: &HistoryTask, version: i64) -> Option<ExpiredBranch> {
    let TaskKind::ExpiredBranch(branch) = task.kind.unwrapped() else { return None };
    let shared = branch.shared();
    let has_version = |side: &VersionHistory| {
        let mut own = side.items().iter().filter(|item| shared.is_none_or(|shared| shared.event_id < item.event_id));
        own.any(|item| item.version.0 == version)
    };
    let items = |side: &VersionHistory| side.items().iter().copied().map(item).collect();
    (version == 0 || has_version(&branch.remote) || has_version(&branch.local)).then(|| ExpiredBranch {
        workflow_id: task.run.workflow.workflow.to_string(),
        run_id: task.run.run.to_string(),
        remote: items(&branch.remote),
        local: items(&branch.local),
        kept_up_to: shared.map(item),
        ..ExpiredBranch::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_told_from_that_of_a_page_of_runs() {
        let (shard, key) = (ShardId(3), TaskKey { fire_time: Timestamp(7), id: TaskId(9) });
        assert_eq!(Position::from_token(&token(shard, key)), Some(Position { shard, after: Some(key) }));
        assert_eq!(Position::from_token(&crate::service::token(shard, key.id)), None);
        assert_eq!(Position::from_token(&[]), None);
    }
}
