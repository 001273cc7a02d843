//! Reads of shard data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use replicator_types::{
    ids::{BranchId, NamespaceId, RangeId, RecordVersion, RunId, RunKey, ShardId, WorkflowId, WorkflowKey},
    io::{Load, Loaded, StoredRun},
    task::{Category, HistoryTask, TaskKey},
    time::Timestamp,
};

use super::{
    keys,
    keys::{ITEM, Key, RUN, STAGED},
    session::run_concurrently,
    staging,
};
use crate::{
    ScannedRun, Unavailable,
    cassandra::tables::Tables,
    page,
    page::{MAX_HISTORY_PAGE_BYTES, PageRequest},
    stored_task,
};

impl Tables {
    /// Serve a shard's read request.
    pub(super) async fn load(&self, shard: ShardId, load: Load) -> Result<Loaded, Unavailable> {
        let partition = keys::partition(shard);
        match load {
            Load::Current(workflow) => self.current(&partition, workflow).await,
            Load::Run(run) => self.run(&partition, run).await.map(Loaded::Run),
            Load::Tasks { category, after, limit } => {
                self.tasks(&partition, category, after, limit).await.map(Loaded::Tasks)
            }
            Load::Backlog { after, limit } => {
                let after = Some(TaskKey { fire_time: Timestamp::ZERO, id: after });
                let tasks =
                    self.tasks(&partition, Category::Replication, after, limit).await?.into_iter().map(|task| {
                        let workflow = task.run.workflow.clone();
                        stored_task::with_events(task, move |tree| self.nodes.tree(shard, keys::run(&workflow, tree)))
                    });
                run_concurrently(Vec::from_iter(tasks)).await.map(Loaded::Backlog)
            }
            // Scan only this shard: the caller would skip the runs of other shards.
            Load::Runs { namespace, after, limit } => {
                let runs = self.scan(vec![shard], namespace, after, limit).await?;
                let key = |run: ScannedRun| RunKey {
                    workflow: WorkflowKey { namespace, workflow: run.workflow },
                    run: run.run,
                };
                Ok(Loaded::Runs(runs.into_iter().map(key).collect()))
            }
            Load::Branch { workflow, branch, first, end } => {
                let request = PageRequest { first, end, max_events: usize::MAX, max_bytes: MAX_HISTORY_PAGE_BYTES };
                let mut tree = self.nodes.tree(shard, keys::run(&workflow, branch.tree));
                page::loaded(page::forward(&mut tree, &branch, request).await)
            }
            Load::AcquireShard { .. } | Load::PeerHistory { .. } => {
                Err(Unavailable("this request is not a store read".into()))
            }
        }
    }

    async fn current(&self, partition: &str, workflow: WorkflowKey) -> Result<Loaded, Unavailable> {
        let pointer = keys::workflow(&workflow);
        match self.records.read_range(partition, &[RUN], keys::prefix_range(&pointer), 1).await?.pop() {
            None => Ok(Loaded::NoRuns),
            Some((_, key, _)) if key != pointer => Ok(Loaded::Current(None)),
            Some((.., record)) => {
                let run = RunId::from_bytes(keys::fixed(&record.value)?);
                self.run(partition, RunKey { workflow, run }).await.map(Loaded::Current)
            }
        }
    }

    async fn run(&self, partition: &str, run: RunKey) -> Result<Option<StoredRun>, Unavailable> {
        let key = keys::run(&run.workflow, run.run);
        let mut records =
            self.records.read_range(partition, &[RUN, ITEM], keys::prefix_range(&key), usize::MAX).await?.into_iter();
        let Some((RUN, _, record)) = records.next() else { return Ok(None) };
        let mut items = Vec::new();
        for (_, item, mut record) in records {
            let item = &item[key.len()..];
            if record.version != 0 {
                let staged = self.records.one(partition, STAGED, &staging::key(&key, item, record.version)).await?;
                record = staged.ok_or_else(|| Unavailable("a run was changed while it was read".into()))?;
            }
            // The checksum in the run's record shows that an unreadable item is missing.
            items.extend(keys::read_item(item).map(|item| (item, record.value)));
        }
        Ok(Some(StoredRun { run, record: RecordVersion(record.version), state: record.value, items }))
    }

    async fn tasks(
        &self,
        partition: &str,
        category: Category,
        after: Option<TaskKey>,
        limit: usize,
    ) -> Result<Vec<HistoryTask>, Unavailable> {
        let start = after.map_or(keys::all().start, |after| keys::next(&keys::task(after)));
        let records =
            self.records.read_range(partition, &[keys::queue(category)], start..keys::all().end, limit).await?;
        let tasks = records.into_iter().map(|(_, key, record)| {
            stored_task::decode(category, keys::read_task(&key)?, record.value).ok_or_else(keys::malformed)
        });
        tasks.collect()
    }

    /// The branches that have batches in a tree.
    pub(super) async fn branches(&self, shard: ShardId, tree: Key) -> Result<Vec<BranchId>, Unavailable> {
        let ends = self.nodes.tree(shard, tree).ends().await?;
        Ok(Vec::from_iter(BTreeSet::from_iter(ends.into_iter().map(|(branch, _)| BranchId(branch)))))
    }

    /// The shards that have ever been acquired.
    pub(super) async fn shards(&self) -> Result<Vec<ShardId>, Unavailable> {
        Ok(self.ranges().await?.into_keys().collect())
    }

    /// Those shards, with their range ids.
    pub(super) async fn ranges(&self) -> Result<BTreeMap<ShardId, RangeId>, Unavailable> {
        let of_shard = |(partition, range): (String, Option<i64>)| {
            Some((keys::shard_of(&partition)?, RangeId(range.unwrap_or(0))))
        };
        Ok(self.records.partitions().await?.into_iter().filter_map(of_shard).collect())
    }

    /// Runs of a namespace in these shards, merged in order. Each shard is read in pages of about its share of `limit`.
    pub(super) async fn scan(
        &self,
        shards: Vec<ShardId>,
        namespace: NamespaceId,
        after: Option<(WorkflowId, RunId)>,
        limit: usize,
    ) -> Result<Vec<ScannedRun>, Unavailable> {
        let all = keys::prefix_range(namespace.as_bytes());
        let start = after
            .map_or(all.start, |(workflow, run)| keys::next(&keys::run(&WorkflowKey { namespace, workflow }, run)));
        // Most runs also have a pointer record.
        let stride = (limit / shards.len().max(1)).saturating_add(2).saturating_mul(2);
        let cursors = shards.into_iter().map(|shard| {
            let (next, end) = (Some(start.clone()), all.end.clone());
            Cursor { partition: keys::partition(shard), next, end, pointer: None, runs: VecDeque::new() }
                .refill(self, stride)
        });
        let mut cursors: BTreeMap<_, _> =
            run_concurrently(Vec::from_iter(cursors)).await?.into_iter().flatten().collect();
        let mut runs = Vec::new();
        while runs.len() < limit
            && let Some((_, mut cursor)) = cursors.pop_first()
        {
            runs.extend(cursor.runs.pop_front());
            cursors.extend(cursor.refill(self, stride).await?);
        }
        Ok(runs)
    }
}

/// The scan position in one shard.
struct Cursor {
    partition: String,
    /// `None`: everything was read.
    next: Option<Key>,
    end: Key,
    /// The last workflow seen, and the id of its current run.
    pointer: Option<(WorkflowKey, bytes::Bytes)>,
    runs: VecDeque<ScannedRun>,
}

impl Cursor {
    /// Refill the cursor and return it with the sort key of its next run; `None` if it is exhausted.
    async fn refill(
        mut self,
        tables: &Tables,
        stride: usize,
    ) -> Result<Option<((WorkflowId, RunId), Self)>, Unavailable> {
        while self.runs.is_empty()
            && let Some(start) = self.next.take()
        {
            let records = tables.records.read_range(&self.partition, &[RUN], start..self.end.clone(), stride).await?;
            self.next = records.get(stride - 1).map(|(_, key, _)| keys::next(key));
            for (_, key, record) in records {
                let (workflow, run) = keys::read_run(&key)?;
                let Some(run) = run else {
                    self.pointer = Some((workflow, record.value));
                    continue;
                };
                // The scan may have started after the pointer.
                if self.pointer.is_none() {
                    let pointer = tables.records.one(&self.partition, RUN, &keys::workflow(&workflow)).await?;
                    self.pointer = Some((workflow.clone(), pointer.unwrap_or_default().value));
                }
                let is_current =
                    self.pointer.as_ref().is_some_and(|(of, id)| *of == workflow && id[..] == *run.as_bytes());
                let (state, record) = (record.value, RecordVersion(record.version));
                self.runs.push_back(ScannedRun { workflow: workflow.workflow, run, record, state, is_current });
            }
        }
        Ok(self.runs.front().map(|run| (run.workflow.clone(), run.run)).map(|place| (place, self)))
    }
}
