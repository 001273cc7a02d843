//! Rewrites every run of the store to an index, and removes from the index what the store does not have.
//!
//! A document in the store lists the remaining shards. The pump of each shard's owner does the work between its rounds.
//! So a rebuild never overtakes the queue, and it resumes after a restart.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::future::try_join_all;
use prost::Message as _;
use proto::meridian::visibility::v1::{Progress, Rebuild};
use replicator::ids::{NamespaceId, RunKey, ShardId, WorkflowKey, shard_of};
use store::{Store, Unavailable, visibility::filter::Query};
use tokio::time::Instant;

use crate::{index::Entry, pump::Pump, sql};

const DOCUMENT: &str = "visibility rebuild";

/// Returns the latest rebuild.
///
/// # Errors
///
/// [`Unavailable`].
pub async fn describe(store: &dyn Store) -> Result<Rebuild, Unavailable> {
    change(store, |_| {}).await
}

/// Starts a rebuild of these indexes, replacing any other rebuild.
///
/// # Errors
///
/// [`Unavailable`].
pub async fn begin(store: &dyn Store, indexes: &[String], shards: u32) -> Result<Rebuild, Unavailable> {
    let all = Progress { shard_ids: (1..=shards).collect(), ..Progress::default() };
    change(store, |rebuild| {
        rebuild.number += 1;
        rebuild.indexes = indexes.iter().map(|name| (name.clone(), all.clone())).collect();
    })
    .await
}

async fn change(store: &dyn Store, edit: impl Fn(&mut Rebuild)) -> Result<Rebuild, Unavailable> {
    loop {
        let (version, bytes) = store.document(DOCUMENT).await?.unzip();
        let before = Rebuild::decode(bytes.unwrap_or_default()).unwrap_or_default();
        let mut rebuild = before.clone();
        edit(&mut rebuild);
        if rebuild == before || store.put_document(DOCUMENT, version, rebuild.encode_to_vec().into()).await?.is_some() {
            return Ok(rebuild);
        }
    }
}

/// One pump's share of a rebuild.
pub(crate) struct Rebuilder {
    shard_count: u32,
    next_check: Instant,
    pass: Option<Pass>,
}

/// A pass over all namespaces, for some shards.
struct Pass {
    number: i64,
    shards: BTreeSet<ShardId>,
    /// The remaining namespaces. The last one is in progress.
    namespaces: Vec<NamespaceId>,
    stage: Stage,
}

enum Stage {
    /// Scanning the store's runs, after this one.
    ScanStore(Option<RunKey>),
    /// Scanning the index's runs, from this token on.
    ScanIndex(Bytes),
}

impl Rebuilder {
    pub(crate) fn new(shard_count: u32) -> Self {
        Self { shard_count, next_check: Instant::now() + CHECK_INTERVAL, pass: None }
    }

    /// Processes one page, if there is any work. Returns whether there is more.
    pub(crate) async fn step(&mut self, pump: &Pump) -> Result<bool, Unavailable> {
        if self.pass.is_none() && self.next_check <= Instant::now() {
            self.next_check = Instant::now() + CHECK_INTERVAL;
            self.pass = Pass::begin(pump).await?;
        }
        let Some(pass) = &mut self.pass else { return Ok(false) };
        let page = pass.page(pump, self.shard_count).await;
        let is_over = pass.namespaces.is_empty();
        let done = if is_over { pass.owned(pump).await } else { BTreeSet::new() };
        let noted = change(&*pump.queues.store, |rebuild| {
            let Some(progress) = rebuild.indexes.get_mut(&pump.name).filter(|_| rebuild.number == pass.number) else {
                return;
            };
            let (written, removed) = page.clone().unwrap_or_default();
            progress.written += written;
            progress.removed += removed;
            progress.trouble = page.as_ref().err().map(ToString::to_string).unwrap_or_default();
            progress.shard_ids.retain(|shard| !done.contains(&ShardId(*shard)));
        });
        if noted.await?.number != pass.number || is_over {
            self.pass = None;
        }
        page.map(|_| true)
    }
}

impl Pass {
    async fn begin(pump: &Pump) -> Result<Option<Self>, Unavailable> {
        let mut rebuild = describe(&*pump.queues.store).await?;
        let shards =
            rebuild.indexes.remove(&pump.name).unwrap_or_default().shard_ids.into_iter().map(ShardId).collect();
        let mut pass = Self { number: rebuild.number, shards, namespaces: Vec::new(), stage: Stage::ScanStore(None) };
        pass.shards = pass.owned(pump).await;
        if pass.shards.is_empty() {
            return Ok(None);
        }
        pass.namespaces =
            pump.queues.store.namespaces().await?.namespaces.iter().map(|namespace| namespace.id).collect();
        Ok(Some(pass))
    }

    async fn owned(&self, pump: &Pump) -> BTreeSet<ShardId> {
        let versions = pump.queues.versions().into_values().filter(|version| self.shards.contains(&version.shard));
        pump.queues.confirm_ownership(versions.collect()).await
    }

    /// Returns the numbers of runs written and removed.
    async fn page(&mut self, pump: &Pump, shard_count: u32) -> Result<(i64, i64), Unavailable> {
        let Some(&namespace) = self.namespaces.last() else { return Ok((0, 0)) };
        let (store, versions) = (&*pump.queues.store, pump.queues.versions());
        self.shards.retain(|shard| versions.contains_key(shard));
        let (runs, next): (Vec<RunKey>, _) = match &self.stage {
            Stage::ScanStore(after) => {
                let runs = store
                    .scan(namespace, after.as_ref().map(|run| (&run.workflow.workflow, run.run)), PAGE_SIZE)
                    .await?;
                let runs = runs
                    .into_iter()
                    .map(|run| RunKey { workflow: WorkflowKey { namespace, workflow: run.workflow }, run: run.run });
                let runs: Vec<_> = runs.collect();
                let next = runs
                    .get(PAGE_SIZE - 1)
                    .map_or(Stage::ScanIndex(Bytes::new()), |last| Stage::ScanStore(Some(last.clone())));
                (runs, Some(next))
            }
            Stage::ScanIndex(token) => {
                let page = pump.index.list(namespace, &Query::default(), PAGE_SIZE, token).await;
                let page = page.map_err(|error| Unavailable(error.to_string()))?;
                (
                    page.records.into_iter().map(|record| record.run).collect(),
                    (!page.next.is_empty()).then_some(Stage::ScanIndex(page.next)),
                )
            }
        };
        let runs = runs.into_iter().map(|run| (shard_of(namespace, &run.workflow.workflow, shard_count), run));
        let runs: Vec<_> = runs.filter(|(shard, _)| self.shards.contains(shard)).collect();
        let found = try_join_all(runs.iter().map(|(shard, run)| sql::read(store, *shard, run))).await?;
        let removes = matches!(self.stage, Stage::ScanIndex(_));
        let entries = runs.into_iter().zip(found).filter(|(_, found)| found.is_none() == removes);
        let entries: Vec<_> = entries
            .map(|((shard, run), found)| Entry { run, record: found.unzip().1, version: versions[&shard] })
            .collect();
        let count = entries.len() as i64;
        pump.write(entries).await?;
        self.stage = next.unwrap_or_else(|| {
            self.namespaces.pop();
            Stage::ScanStore(None)
        });
        Ok(if removes { (0, count) } else { (count, 0) })
    }
}

const PAGE_SIZE: usize = 256;

/// How often a pump checks whether a rebuild was requested.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
