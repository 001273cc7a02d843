//! Serves a shard's loads with SQLite's reads.

use replicator_types::{
    history::Branch,
    ids::{NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowId, WorkflowKey},
    io::{BacklogTask, Loaded, StoredRun},
    task::{Category, HistoryTask, TaskKey},
};
use sqlx::sqlite::SqliteRow;

use super::backlog::backlog;
use crate::{
    HistoryError, HistoryPage, Unavailable,
    page::PageRequest,
    reads::Reads,
    select::{Dialect, Statement},
    sqlite::read::{Readers, current, filtered, history, run, runs, tasks},
    table::Malformed,
};

impl Reads for Readers {
    type Row = SqliteRow;

    const DIALECT: &'static Dialect = &crate::sqlite::DIALECT;

    fn current(&self, workflow: &WorkflowKey) -> impl Future<Output = Result<Loaded, Unavailable>> + Send {
        current(self, workflow)
    }

    fn run(&self, key: &RunKey) -> impl Future<Output = Result<Option<StoredRun>, Unavailable>> + Send {
        run(self, key)
    }

    fn runs(
        &self,
        namespace: NamespaceId,
        after: Option<(WorkflowId, RunId)>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<RunKey>, Unavailable>> + Send {
        runs(self, namespace, after, limit)
    }

    fn tasks(
        &self,
        shard: ShardId,
        category: Category,
        after: Option<TaskKey>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<HistoryTask>, Unavailable>> + Send {
        tasks(self, shard, category, after, limit)
    }

    fn backlog(
        &self,
        shard: ShardId,
        after: TaskId,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<BacklogTask>, Unavailable>> + Send {
        backlog(self, shard, after, limit)
    }

    fn history(
        &self,
        workflow: &WorkflowKey,
        branch: &Branch,
        request: PageRequest,
    ) -> impl Future<Output = Result<HistoryPage, HistoryError>> + Send {
        history(self, workflow, branch, request)
    }

    fn filtered<T: Send>(
        &self,
        statement: Statement,
        read: impl Fn(&SqliteRow) -> Result<T, Malformed> + Send,
    ) -> impl Future<Output = Result<Vec<T>, Unavailable>> + Send {
        filtered(self, statement, read)
    }
}
