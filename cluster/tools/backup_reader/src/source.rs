//! Reads one namespace from a store on which no cluster runs, and checks each run against its checksums.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::LocalBoxFuture;
use integrity::{CheckedStore, Fault, inspect};
use os::Failed;
use procedures::migration::import_backup::{Backup, BackupRun, ListedRun, Reading, Target};
use prost::Message as _;
use proto::meridian::routing::v1::Record;
use replicator::{
    history::{HistoryBatch, content::content_hash},
    ids::{EventId, RunKey, ShardId, WorkflowKey, shard_of},
    namespace::{Namespace, stored},
    workflow::{ExecutionKind, MutableState},
};
use reports::text::{plural, some_names};
use store::{
    HistoryError, Store as _, Unavailable,
    copy::{self, CopyableStore},
    visibility::filter::Query,
};

use super::{adaptation, losses, selection::Selection};

/// A namespace of a backup.
pub struct Source {
    store: CheckedStore,
    shard_count: u32,
    original: Namespace,
    selection: Selection,
}

impl Source {
    /// Finds the namespace `name` in a store. With a query, only the runs that it selects are read.
    ///
    /// # Errors
    ///
    /// The store is unreadable or lacks the namespace, or the query is invalid.
    pub async fn new(store: Arc<dyn CopyableStore>, name: &str, query: Option<&str>) -> Result<Self, Failed> {
        let (shard_count, _) = copy::shards_of(&*store).await.map_err(|why| Failed(format!("--from: {why}")))?;
        let records = store.namespaces().await.map_err(unreadable)?.namespaces;
        let all =
            Vec::from_iter(records.iter().filter_map(|it| stored::decode(&it.record).ok().filter(|ns| ns.id == it.id)));
        let Some(original) = all.iter().find(|namespace| namespace.name == name).cloned() else {
            let mut names = Vec::from_iter(all.iter().map(|namespace| namespace.name.clone()));
            // The name of a deleted namespace begins with its old one.
            names.sort_by_key(|other| (!other.starts_with(name), other.clone()));
            let mut has = if names.is_empty() { "none".into() } else { some_names(&names) };
            if let damaged @ 1.. = records.len() - all.len() {
                has = format!("{has}, and {}", plural(damaged, "damaged record"));
            }
            return Err(Failed(format!("--namespace: the backup has no namespace {name}; it has {has}")));
        };
        let selection = Selection::parse(query, &original).map_err(|why| Failed(format!("--query: {why}")))?;
        Ok(Self { store: CheckedStore::new(store), shard_count, original, selection })
    }

    /// Fails with the reason if the run cannot be copied.
    async fn read_run(&self, listed: &ListedRun, copy: &Target) -> Result<Reading, String> {
        let shard = self.shard_of(&listed.key.workflow);
        let stored = self.store.run(shard, &listed.key).await.map_err(|cause| format!("it cannot be read: {cause}"))?;
        let stored = stored.ok_or_else(|| damaged(&Fault::Missing))?;
        let state = MutableState::read(stored).map_err(|malformed| damaged(&Fault::State(malformed.0)))?;
        let current_state = async |workflow: &WorkflowKey| self.current_state(workflow).await;
        if state.is_deleted() || !self.selection.includes(&state, listed.is_current, current_state).await {
            return Ok(Reading::Skipped);
        }
        // Such a run is no part of its workflow's history, like a losing branch.
        if state.execution.is_zombie() || state.execution.close().is_some_and(|close| close.lost) {
            let has_inputs = state.execution.is_zombie() || state.has_inputs_to_reapply();
            let why = "it has lost to another run, which may still lack its signals and updates";
            return if has_inputs { Err(why.into()) } else { Ok(Reading::Skipped) };
        }
        // A job names the original, and may be the very mistake that is being undone.
        if state.kind() == ExecutionKind::BatchJob {
            return if state.is_open() { Err("it is a running batch job".into()) } else { Ok(Reading::Skipped) };
        }
        self.check(shard, &listed.key).await?;
        let batches = self.batches(shard, &state).await?;
        let reopened = self.reopened_children(&state, &batches).await;
        let has_pending_calls = state.pending_externals.needing_call().next().is_some();
        Ok(Reading::Run(Box::new(BackupRun {
            request: adaptation::request(&state, &batches, listed.is_current, &reopened, copy),
            close_time: state.execution.close().map(|close| close.time),
            has_pending_calls,
            losses: losses::of(state, &self.original),
        })))
    }

    async fn check(&self, shard: ShardId, run: &RunKey) -> Result<(), String> {
        let inspection =
            inspect(&self.store, shard, run, false).await.map_err(|cause| format!("it cannot be read: {cause}"))?;
        // The copy derives its tasks and its visibility record from the events.
        let is_harmful = |fault: &&Fault| !matches!(fault, Fault::Tasks(_) | Fault::Visibility);
        inspection.faults.iter().find(is_harmful).map_or(Ok(()), |fault| Err(damaged(fault)))
    }

    /// The batches of a run's current branch.
    async fn batches(&self, shard: ShardId, state: &MutableState) -> Result<Vec<HistoryBatch>, String> {
        let (workflow, branch, end) = (&state.run.workflow, &state.histories.current().branch, state.next_event_id());
        let (mut batches, mut next) = (Vec::new(), Some(EventId::FIRST));
        while let Some(first) = next {
            let page = match self.store.read_history(shard, workflow, branch, first, end, usize::MAX).await {
                Ok(page) => page,
                Err(HistoryError::Unavailable(cause)) => return Err(format!("it cannot be read: {cause}")),
                Err(HistoryError::NotFound) => return Err(damaged(&"its events are missing")),
                Err(HistoryError::DataLoss(text)) => return Err(damaged(&text)),
            };
            for stored in page.batches {
                batches
                    .push(HistoryBatch::from_bytes(stored.events).map_err(|_| damaged(&"a batch cannot be decoded"))?);
            }
            next = page.next;
        }
        Ok(batches)
    }

    /// The events that initiated those children of a closed run that a reset has reopened since.
    async fn reopened_children(&self, parent: &MutableState, batches: &[HistoryBatch]) -> BTreeSet<EventId> {
        let mut reopened = BTreeSet::new();
        let Some(close) = parent.execution.close() else { return reopened };
        for (initiated, workflow) in adaptation::children_without_close(batches) {
            let child = self.current_state(&WorkflowKey { namespace: self.original.id, workflow }).await;
            if child.and_then(|child| child.chain.reopen_time()).is_some_and(|time| close.time <= time) {
                reopened.insert(initiated);
            }
        }
        reopened
    }

    /// The current run of a workflow, unless it is damaged. That is reported when the run itself is read.
    async fn current_state(&self, workflow: &WorkflowKey) -> Option<MutableState> {
        MutableState::read(self.store.current(self.shard_of(workflow), workflow).await.ok()??).ok()
    }

    fn shard_of(&self, workflow: &WorkflowKey) -> ShardId {
        shard_of(workflow.namespace, &workflow.workflow, self.shard_count)
    }
}

impl Backup for Source {
    fn original(&self) -> &Namespace {
        &self.original
    }

    fn routing(&self) -> LocalBoxFuture<'_, Result<Record, Failed>> {
        Box::pin(async {
            let document = self.store.document(&format!("routing-{}", self.original.id)).await.map_err(unreadable)?;
            Record::decode(document.unwrap_or_default().1).map_err(|error| Failed(damaged(&error)))
        })
    }

    fn runs_after<'a>(&'a self, after: Option<&'a RunKey>) -> LocalBoxFuture<'a, Result<Vec<ListedRun>, Failed>> {
        Box::pin(async move {
            let namespace = self.original.id;
            let page = self.store.scan(namespace, after.map(|it| (&it.workflow.workflow, it.run)), PAGE).await;
            let runs = Vec::from_iter(page.map_err(unreadable)?.into_iter().map(|run| ListedRun {
                key: RunKey { workflow: WorkflowKey { namespace, workflow: run.workflow }, run: run.run },
                is_current: run.is_current,
                checksum: content_hash(&run.state).wrapping_add(run.record.0.cast_unsigned()),
            }));
            // A damaged index could lead round in a circle.
            if runs.last().zip(after).is_some_and(|(last, after)| last.key <= *after) {
                return Err(Failed("--from: the backup is damaged: its runs are out of order".into()));
            }
            Ok(runs)
        })
    }

    fn read<'a>(&'a self, run: &'a ListedRun, copy: &'a Target) -> LocalBoxFuture<'a, Reading> {
        Box::pin(async { self.read_run(run, copy).await.unwrap_or_else(Reading::Refused) })
    }

    fn find_lost_runs<'a>(&'a self, found: &'a dyn Fn(&RunKey)) -> LocalBoxFuture<'a, Result<(), Failed>> {
        Box::pin(async move {
            let (everything, mut token) = (Query::default(), Vec::new());
            loop {
                let page = match self.store.list(self.original.id, &everything, PAGE, &token).await {
                    Ok(page) => page,
                    // Cassandra keeps no visibility records.
                    Err(_) if token.is_empty() => return Ok(()),
                    Err(why) => return Err(unreadable(Unavailable(why.to_string()))),
                };
                for record in page.records.iter().filter(|record| self.selection.matches(record)) {
                    if let Ok(None) = self.store.run(self.shard_of(&record.run.workflow), &record.run).await {
                        found(&record.run);
                    }
                }
                token = page.next.into();
                if token.is_empty() {
                    return Ok(());
                }
            }
        })
    }
}

fn unreadable(cause: Unavailable) -> Failed {
    Failed(format!("--from: the backup cannot be read: {cause}"))
}

fn damaged(how: &dyn std::fmt::Display) -> String {
    format!("it is damaged in the backup: {how}")
}

/// The rows of one read.
const PAGE: usize = 128;
