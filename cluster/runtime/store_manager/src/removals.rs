//! Deletes the runs of removed namespaces, and finally their records.
//!
//! Each host handles the shards that it owns. The remaining work is in the store, so a restarted host resumes where it
//! left off.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use environment::{Clock, Spawner};
use futures_util::future::join_all;
use history::History;
use metadata::Namespaces;
use replicator::{
    ids::{NamespaceId, RunId, WorkflowId, WorkflowKey},
    io::{Call, Request},
    namespace::Namespace,
    search::Names,
    time::Timestamp,
};
use store::{ScannedRun, Store, Unavailable, visibility::filter};
use tokio::{select, sync::mpsc, time::sleep};

/// The removed namespaces that still have runs. Clones share them.
#[derive(Clone, Default)]
pub struct Removals(Arc<Mutex<Left>>);

/// Namespaces, each with its approximate number of remaining runs.
type Left = BTreeMap<NamespaceId, (Arc<Namespace>, i64)>;

/// The dependencies of the deletion task.
pub struct Parts {
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// The shards of this host.
    pub history: History,
    /// The cluster's namespaces.
    pub namespaces: Namespaces,
    /// The wall clock.
    pub clock: Clock,
}

impl Removals {
    /// The approximate number of remaining runs, by namespace name.
    pub fn left(&self) -> BTreeMap<String, i64> {
        self.lock().values().map(|(namespace, runs)| (namespace.name.clone(), *runs)).collect()
    }

    /// Starts deleting what remains of removed namespaces.
    pub async fn start(&self, parts: Parts, spawn: &Spawner) {
        let (removed, receiver) = mpsc::unbounded_channel();
        let listener = move |namespace: &Arc<Namespace>| {
            if namespace.is_removed() {
                // The receiver is gone when the process is stopping.
                let _ = removed.send(namespace.clone());
            }
        };
        parts.namespaces.listen(Box::new(listener)).await;
        spawn(Box::pin(self.clone().run(parts, receiver)));
    }

    async fn run(self, parts: Parts, mut receiver: mpsc::UnboundedReceiver<Arc<Namespace>>) {
        // The namespaces being cleaned up, and since when each has been empty.
        let mut open: BTreeMap<NamespaceId, (Arc<Namespace>, Option<Timestamp>)> = BTreeMap::new();
        loop {
            let has_open = !open.is_empty();
            select! {
                biased;
                removed = receiver.recv() => match removed {
                    Some(removed) => _ = open.insert(removed.id, (removed, None)),
                    None => return,
                },
                () = sleep(PASS_INTERVAL), if has_open => {}
            }
            while let Ok(removed) = receiver.try_recv() {
                open.insert(removed.id, (removed, None));
            }
            for (namespace, since) in open.values().cloned().collect::<Vec<_>>() {
                let now = (parts.clock)();
                // A write that was in flight when the namespace was removed may complete later.
                if since.is_some_and(|since| now < since + MAX_WRITE_DELAY) {
                    continue;
                }
                let is_empty = self.delete_runs(&parts, &namespace).await;
                open.insert(namespace.id, (namespace.clone(), matches!(is_empty, Ok(true)).then_some(now)));
                let is_over = match is_empty {
                    Ok(true) if since.is_some() => parts.release_record(&namespace).await,
                    other => other.map(|_| false),
                };
                match is_over {
                    Ok(true) => _ = open.remove(&namespace.id),
                    Ok(false) => {}
                    Err(cause) => {
                        tracing::debug!(namespace = namespace.name, %cause, "cannot clean up a removed namespace; retrying");
                    }
                }
            }
        }
    }

    /// Deletes a namespace's runs in the shards of this host. Returns whether no run remains in any shard.
    async fn delete_runs(&self, parts: &Parts, namespace: &Arc<Namespace>) -> Result<bool, Unavailable> {
        let held = parts.history.held();
        let mut after: Option<(WorkflowId, RunId)> = None;
        let mut is_empty = true;
        loop {
            let place = after.as_ref().map(|(workflow, run)| (workflow, *run));
            let runs = parts.store.scan(namespace.id, place, SCAN_PAGE_SIZE).await?;
            let Some(last) = runs.last() else { break };
            if after.is_none() {
                self.set_remaining(namespace, parts.count(namespace).await);
            }
            is_empty = false;
            after = Some((last.workflow.clone(), last.run));
            let key = |run: &ScannedRun| WorkflowKey { namespace: namespace.id, workflow: run.workflow.clone() };
            let here = runs.iter().filter(|run| held.contains(&parts.history.shard_of(&key(run))));
            let requests = here.map(|run| Request { workflow: key(run), run: Some(run.run), call: Call::Delete });
            for some in requests.collect::<Vec<_>>().chunks(DELETE_CONCURRENCY) {
                // Failed deletions are retried in the next pass.
                join_all(some.iter().map(|request| parts.history.call(request.clone()))).await;
                self.subtract_remaining(namespace.id, some.len());
                sleep(BATCH_DELAY).await;
            }
            if runs.len() < SCAN_PAGE_SIZE {
                break;
            }
        }
        if is_empty && self.lock().remove(&namespace.id).is_some() {
            tracing::info!(namespace = namespace.name, "all runs of the removed namespace are deleted");
        }
        Ok(is_empty)
    }

    fn set_remaining(&self, namespace: &Arc<Namespace>, runs: i64) {
        self.lock().insert(namespace.id, (namespace.clone(), runs));
    }

    fn subtract_remaining(&self, namespace: NamespaceId, runs: usize) {
        if let Some((_, left)) = self.lock().get_mut(&namespace) {
            *left = (*left - i64::try_from(runs).unwrap_or(i64::MAX)).max(0);
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Left> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Parts {
    /// Handles the record of a namespace that has no runs left. Returns whether the cleanup is complete.
    async fn release_record(&self, namespace: &Namespace) -> Result<bool, Unavailable> {
        // Other clusters may still have the old record, and must not resurrect the namespace.
        if namespace.is_global {
            return Ok(true);
        }
        let gone = self.namespaces.purge(namespace.id).await;
        gone.map(|()| true).map_err(|status| Unavailable(status.message().to_owned()))
    }

    /// The number of a namespace's runs in visibility.
    async fn count(&self, namespace: &Namespace) -> i64 {
        let Ok(all) = filter::parse("", Names::new(&BTreeMap::new())) else { return 0 };
        self.store.count(namespace.id, &all).await.map_or(0, |count| count.total)
    }
}

/// How long after the removal a write that was in flight may still become durable.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(10);

/// The interval between passes.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// The number of runs read at a time.
const SCAN_PAGE_SIZE: usize = 200;

/// The number of runs deleted concurrently, and the pause after each batch, which lets other work proceed.
const DELETE_CONCURRENCY: usize = 20;
const BATCH_DELAY: Duration = Duration::from_millis(20);
