//! A store that seals the batches which it writes, and checks the batches and tasks which it reads.
//!
//! The core checks a run's record and items itself, when it decodes them.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, Mutex},
};

use replicator::{
    history::Branch,
    ids::{EventId, NamespaceId, RunId, RunKey, ShardId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, StoredRun, Transaction},
    seal,
};
use store::{
    HistoryError, HistoryPage, Store, StoreFuture, Unavailable,
    visibility::{Count, Page, VisibilityError, filter::Query},
};

use crate::suspects::Suspects;

/// The store of a cluster, with checks.
pub struct CheckedStore {
    pub(crate) store: Arc<dyn Store>,
    /// What its readers have found damaged.
    pub suspects: Suspects,
    /// For the trees that were read last: the checksums of the unsealed batches that their branches' checksums have proved.
    pub(crate) proved: Mutex<VecDeque<(RunId, BTreeSet<u64>)>>,
}

impl CheckedStore {
    /// Wraps a store.
    #[must_use]
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store, suspects: Suspects::default(), proved: Mutex::default() }
    }

    /// Reads a run's rows, which are not checked.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn run(&self, shard: ShardId, run: &RunKey) -> Result<Option<StoredRun>, Unavailable> {
        found(self.store.load(shard, Load::Run(run.clone())).await)
    }

    /// Like [`Self::run`], for the run that a workflow's pointer names.
    ///
    /// # Errors
    ///
    /// [`Unavailable`].
    pub async fn current(&self, shard: ShardId, workflow: &WorkflowKey) -> Result<Option<StoredRun>, Unavailable> {
        found(self.store.load(shard, Load::Current(workflow.clone())).await)
    }
}

fn found(loaded: Loaded) -> Result<Option<StoredRun>, Unavailable> {
    match loaded {
        Loaded::Run(run) | Loaded::Current(run) => Ok(run),
        Loaded::NoRuns => Ok(None),
        other => Err(failure(other)),
    }
}

pub(crate) fn failure(loaded: Loaded) -> Unavailable {
    Unavailable(if let Loaded::Failed(why) = loaded { why } else { "the result does not match the read".into() })
}

/// The place that the seal of a batch covers. It leaves out the branch, because forks share batches.
pub(crate) fn place_of(tree: RunId, first: EventId) -> u64 {
    seal::place(&[tree.as_bytes(), &first.0.to_le_bytes()])
}

impl Store for CheckedStore {
    store::forward!(store without history);

    fn commit(&self, mut transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        for write in &mut transaction.history {
            write.events = seal::seal(&write.events, place_of(write.tree, write.node));
        }
        self.store.commit(transaction)
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        let or_failed = |loaded: Result<Loaded, Unavailable>| loaded.unwrap_or_else(|cause| Loaded::Failed(cause.0));
        match load {
            Load::Tasks { category, after, limit } => {
                Box::pin(async move { or_failed(self.tasks(shard, category, after, limit).await.map(Loaded::Tasks)) })
            }
            Load::Backlog { after, limit } => {
                Box::pin(async move { or_failed(self.backlog(shard, after, limit).await.map(Loaded::Backlog)) })
            }
            Load::Branch { workflow, branch, first, end } => Box::pin(async move {
                or_failed(store::loaded_branch(
                    self.read_history(shard, &workflow, &branch, first, end, usize::MAX).await,
                ))
            }),
            other => self.store.load(shard, other),
        }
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
        Box::pin(async move {
            let page = self.store.read_history(shard, workflow, branch, first, end, max_events).await;
            self.check_page(shard, workflow, branch, first, page.and_then(|page| reaching(page, end))).await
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
        Box::pin(async move {
            let page = self.store.read_history_reverse(shard, workflow, branch, first, end, max_events).await;
            self.check_page(shard, workflow, branch, first, page).await
        })
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        self.store.list(namespace, query, size, token)
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        self.store.count(namespace, query)
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        self.store.close()
    }
}

/// A last page must reach the end of its range. A store cannot tell a lost last batch from a range that is too long.
pub(crate) fn reaching(page: HistoryPage, end: EventId) -> Result<HistoryPage, HistoryError> {
    match page.batches.last().filter(|_| page.next.is_none() && end.0 != i64::MAX) {
        Some(last) if last.node.next < end => {
            Err(HistoryError::DataLoss(format!("events from {} to before {end} are missing", last.node.next)))
        }
        _ => Ok(page),
    }
}
