//! A store wrapper that records metrics for operations and rate-limits them.

mod counts;
mod throttle;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use config::Setting::{FrontendQps, HistoryQps};
use observability::usage::TopRuns;
use replicator::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, RunChange, Transaction},
    task::Category,
};
use store::{
    ClusterRecord, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable, NamespaceWrite,
    NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};
use uuid::Uuid;

pub use crate::counted_store::{counts::Counts, throttle::Throttle};
use crate::{
    counted_store::counts::{
        Operation, Scope, commit_error_type, default_error_type, history_error_type, load_error_type,
        visibility_error_type,
    },
    writability::Writability,
};

/// A store with its metrics and rate limits.
pub struct Counted {
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// The metrics of its operations.
    pub counts: Counts,
    /// The limits on their rates.
    pub throttle: Throttle,
    /// Whether the store takes writes.
    pub writability: Writability,
    /// The busiest and the largest runs.
    pub top_runs: TopRuns,
}

impl Counted {
    /// Measures an operation that has no namespace and is not throttled.
    fn system<'a, T>(
        &self,
        name: &'static str,
        future: StoreFuture<'a, Result<T, Unavailable>>,
    ) -> StoreFuture<'a, Result<T, Unavailable>>
    where
        T: Send + 'a,
    {
        self.counts.measured(Operation { name, service: "server", scope: Scope::System }, future, default_error_type)
    }
}

impl Store for Counted {
    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        self.throttle.admit(HistoryQps, move || {
            let operation = write_operation(&transaction);
            self.top_runs.on_write(&transaction);
            self.counts.measured(operation, self.store.commit(transaction), |result| {
                self.writability.on_commit(result);
                commit_error_type(result)
            })
        })
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        self.throttle.admit(HistoryQps, move || {
            let operation = read_operation(&load);
            self.counts.measured(operation, self.store.load(shard, load), load_error_type)
        })
    }

    fn read_history<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        self.throttle.admit(HistoryQps, move || {
            let future = self.store.read_history(shard, workflow, branch, first, end, max_events);
            self.counts.measured(run_operation("ReadHistoryBranch", workflow.namespace), future, history_error_type)
        })
    }

    fn read_history_reverse<'a>(
        &'a self,
        shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        self.throttle.admit(HistoryQps, move || {
            let future = self.store.read_history_reverse(shard, workflow, branch, first, end, max_events);
            self.counts.measured(
                run_operation("ReadHistoryBranchReverse", workflow.namespace),
                future,
                history_error_type,
            )
        })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.throttle.admit(FrontendQps, move || {
            let future = self.store.list(namespace, query, page_size, token);
            self.counts.measured(
                visibility_operation("ListWorkflowExecutions", namespace),
                future,
                visibility_error_type,
            )
        })
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.throttle.admit(FrontendQps, move || {
            let future = self.store.count(namespace, query);
            self.counts.measured(
                visibility_operation("CountWorkflowExecutions", namespace),
                future,
                visibility_error_type,
            )
        })
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        let future = self.store.scan(namespace, after, limit);
        self.counts.measured(run_operation("ListConcreteExecutions", namespace), future, default_error_type)
    }

    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        self.system("ListNamespaces", self.store.namespaces())
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        self.system("GetNamespace", self.store.namespace(id))
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        self.system("UpdateNamespace", self.store.write_namespaces(expected, writes, publish))
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        self.system("EnqueueMessage", self.store.publish(messages))
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        self.system("ReadQueueMessages", self.store.published(after, limit))
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        self.system("ReadQueueMessages", self.store.last_published())
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        self.system("GetAckLevels", self.store.published_acks())
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        self.system("UpdateAckLevel", self.store.ack_published(cluster, id))
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.system("DeleteQueueMessagesBefore", self.store.forget_published(id))
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        self.system("ListClusterMetadata", self.store.clusters())
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        self.system("SaveClusterMetadata", self.store.put_cluster(name, expected, record))
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        self.system("GetDocument", self.store.document(name))
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        self.system("SaveDocument", self.store.put_document(name, expected, record))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        self.system("DeleteClusterMetadata", self.store.delete_cluster(name))
    }

    fn size(&self) -> StoreFuture<'_, Result<Option<i64>, Unavailable>> {
        self.store.size()
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        self.system("AssertShardOwnership", self.store.ranges())
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        self.system("GetClusterMembers", self.store.members())
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.system("UpsertClusterMembership", self.store.put_member(member))
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.system("PruneClusterMembership", self.store.remove_members(ids))
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        self.system("GetCurrentClusterMetadata", self.store.store_incarnation())
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        self.system("SaveClusterMetadata", self.store.set_store_incarnation(next))
    }

    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        self.system("SaveClusterMetadata", self.store.begin_incarnation(fresh))
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        self.store.close()
    }
}

/// Temporal's name for a write. One write here may be several in Temporal; the most important one then gives the name.
fn write_operation(transaction: &Transaction) -> Operation {
    let Some(run) = transaction.runs.first() else {
        return match transaction.tasks.is_empty() {
            true => shard_operation("UpdateShard"),
            false => shard_operation("AddHistoryTasks"),
        };
    };
    let is_gone = transaction.runs.iter().any(|run| matches!(run.change, RunChange::Delete { .. }));
    let is_new = transaction.runs.iter().any(|run| run.expected.is_none());
    let name = match (is_gone, is_new) {
        (true, _) => "DeleteWorkflowExecution",
        (false, true) => "CreateWorkflowExecution",
        (false, false) => "UpdateWorkflowExecution",
    };
    run_operation(name, run.run.workflow.namespace)
}

/// Temporal's name for a read.
fn read_operation(load: &Load) -> Operation {
    match load {
        Load::AcquireShard { .. } => shard_operation("GetOrCreateShard"),
        Load::Current(workflow) => run_operation("GetCurrentExecution", workflow.namespace),
        Load::Run(run) => run_operation("GetWorkflowExecution", run.workflow.namespace),
        Load::Tasks { category, .. } => shard_operation(match category {
            Category::Transfer => "GetTransferTasks",
            Category::Timer => "GetTimerTasks",
            Category::Replication => "GetReplicationTasks",
            Category::Visibility => "GetVisibilityTasks",
            Category::Quarantine => "GetReplicationTasksFromDLQ",
            Category::Divergence => "GetDivergenceTasks",
            Category::Tombstone | Category::TombstoneOverflow => "GetTombstoneTasks",
        }),
        Load::Backlog { .. } => shard_operation("GetReplicationTasks"),
        Load::Runs { namespace, .. } => run_operation("ListConcreteExecutions", *namespace),
        Load::Branch { workflow, .. } => run_operation("ReadHistoryBranch", workflow.namespace),
        Load::PeerHistory { run, .. } => run_operation("ReadHistoryBranch", run.workflow.namespace),
    }
}

fn shard_operation(name: &'static str) -> Operation {
    Operation { name, service: "history", scope: Scope::System }
}

fn run_operation(name: &'static str, namespace: NamespaceId) -> Operation {
    Operation { name, service: "history", scope: Scope::Runs(namespace) }
}

fn visibility_operation(name: &'static str, namespace: NamespaceId) -> Operation {
    Operation { name, service: "frontend", scope: Scope::Visibility(namespace) }
}
