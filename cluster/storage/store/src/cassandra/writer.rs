//! The writer of one shard. All queued transactions share its next conditional batch.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use replicator_types::{
    ids::{RangeId, ShardId},
    io::{CommitOutcome, RunChange, Transaction},
    task::Category,
};

use super::{
    gaps,
    gaps::FirstKeys,
    keys,
    keys::{Kind, RUN, SINGLETON, STATE},
    plan,
    plan::{Cache, Cut, Plan},
    records::{Changes, Head},
    session::run_concurrently,
    staging,
};
use crate::{
    Unavailable,
    cassandra::tables::Tables,
    group::{AcquiredShard, Member, Outcome, Queue, Turn, WriteError, WriteErrorKind},
    server::writer::Never,
};

pub(super) struct Writer {
    tables: Arc<Tables>,
    shard: ShardId,
    partition: String,
    /// The head after this writer's last write; `None`: this process does not own the shard.
    head: Option<Head>,
    /// The last serial attempted. Serials are never reused.
    serial: i64,
    /// Whether the outcome of the last batch is unknown.
    is_outcome_unknown: bool,
    cache: Cache,
    /// Keys of the stored tasks, for [`gaps`]. A queue's are loaded when it is first changed.
    queues: BTreeMap<Kind, FirstKeys>,
}

impl Writer {
    pub(super) fn new(tables: Arc<Tables>, shard: ShardId) -> Self {
        let (cache, queues) = Default::default();
        Self {
            tables,
            shard,
            partition: keys::partition(shard),
            head: None,
            serial: 0,
            is_outcome_unknown: false,
            cache,
            queues,
        }
    }

    /// Write until the store is closed.
    pub(super) async fn run(mut self, mut queue: Queue<Never>) {
        while let Some(Turn::Group(group)) = queue.next().await {
            let mut batches = batches(group);
            while let Some(batch) = batches.pop_front() {
                let done = match &batch[0] {
                    Member::Acquire(_, leaps, _) => {
                        self.acquire(*leaps).await.map(|taken| vec![Outcome::Acquired(taken)]).map_err(unwritten)
                    }
                    Member::Commit(..) => self.commit(&batch).await,
                };
                match done {
                    Ok(outcomes) => batch.into_iter().zip(outcomes).for_each(|(member, outcome)| member.reply(outcome)),
                    Err(error) => {
                        tracing::warn!(error = error.text, shard = self.shard.0, "a write failed");
                        self.cache = Cache::default();
                        batch.into_iter().for_each(|member| member.fail(&error));
                    }
                }
            }
        }
        queue.closed();
    }

    async fn acquire(&mut self, leaps: bool) -> Result<AcquiredShard, Unavailable> {
        self.release();
        let records = &self.tables.records;
        for _ in 0..MAX_ACQUIRE_ATTEMPTS {
            let before = records.head(&self.partition).await?;
            let range = RangeId(before.range).next(leaps);
            let head = Head { range: range.0, serial: 0 };
            if records.acquire(&self.partition, before, head).await? {
                let state = records.one(&self.partition, STATE, &SINGLETON).await?.unwrap_or_default();
                self.head = Some(head);
                return Ok((range, state.value));
            }
        }
        Err(Unavailable("other processes are competing for the shard".into()))
    }

    fn release(&mut self) {
        *self = Self::new(self.tables.clone(), self.shard);
    }

    /// The head for the next attempt. The stamp just before it is reserved for clearing leftovers.
    fn next(&mut self, head: Head) -> Head {
        self.serial += 2;
        Head { serial: self.serial, ..head }
    }

    async fn commit(&mut self, members: &[Member]) -> Result<Vec<Outcome>, WriteError> {
        self.resolve_unknown_outcome().await.map_err(unwritten)?;
        let all: Vec<&Transaction> = members.iter().filter_map(Member::transaction).collect();
        let lost = || Ok(all.iter().map(|_| Outcome::Commit(CommitOutcome::ShardOwnershipLost)).collect());
        // When the stamps of a range id are exhausted, the shard has to acquire a new one.
        let Some(mut head) = self.head.filter(|_| self.serial < i32::MAX.into()) else { return lost() };
        self.cache.look_up(&self.tables, &self.partition, &all).await.map_err(unwritten)?;
        let mut trees = plan::trees(&self.tables, self.shard, &all).await.map_err(unwritten)?;
        let mut plan = Plan::default();
        let mut outcomes = Vec::new();
        for transaction in &all {
            outcomes.push(Outcome::Commit(match transaction.range.0 == head.range {
                true => plan.admit(&mut self.cache, &mut trees, transaction),
                false => CommitOutcome::ShardOwnershipLost,
            }));
        }

        // The cache is wrong if a row was lost or changed by someone else. A repair's next attempt must see the rows.
        let is_cache_doubted = outcomes.iter().any(|it| matches!(it, Outcome::Commit(CommitOutcome::ConditionFailed)));
        if is_cache_doubted {
            self.cache = Default::default();
        }

        // Serials are never reused, so this stamp identifies the values staged here.
        for staged in staging::stage(&mut plan.changes, Head { serial: self.serial + 1, ..head }.stamp()) {
            let next = self.next(head);
            match self.write(head, next, &staged).await {
                Ok(true) => head = next,
                Ok(false) => return lost(),
                Err(error) => return Err(WriteError { kind: WriteErrorKind::Environment, ..error }),
            }
        }
        let next = self.next(head);
        self.truncate(&plan.leftovers, next.stamp() - 1).await.map_err(unwritten)?;
        self.tables.nodes.put(self.shard, &plan.nodes, next.stamp()).await.map_err(unwritten)?;
        self.widen(&mut plan.changes).await.map_err(unwritten)?;
        match self.write(head, next, &plan.changes).await {
            Ok(true) => {}
            Ok(false) => return lost(),
            Err(error) => {
                self.queues.clear();
                return Err(error);
            }
        }
        if let Err(cause) = self.truncate(&plan.cuts, next.stamp()).await {
            tracing::warn!(%cause, "history of deleted runs remains until the next sweep");
        }
        Ok(outcomes)
    }

    /// Send the batch. Returns whether this process still owned the shard.
    async fn write(&mut self, head: Head, next: Head, changes: &Changes) -> Result<bool, WriteError> {
        match self.tables.records.write(&self.partition, head, next, changes).await {
            // A reader may have completed our write before its coordinator did.
            Ok(found) if found.is_none_or(|found| found == next) => self.head = Some(next),
            Ok(_) => self.release(),
            Err(error) if error.kind == WriteErrorKind::Unknown => {
                self.is_outcome_unknown = true;
                if self.resolve_unknown_outcome().await.is_err() || self.head.is_none() {
                    return Err(error);
                }
                if self.head != Some(next) {
                    return Err(WriteError { kind: WriteErrorKind::Environment, ..error });
                }
            }
            Err(error) => return Err(error),
        }
        Ok(self.head.is_some())
    }

    /// Resolve the outcome of a batch that got no response. A read is not enough, because the batch may still be in
    /// flight. So an empty batch with the same condition races it, and exactly one of the two is applied.
    async fn resolve_unknown_outcome(&mut self) -> Result<(), Unavailable> {
        let Some(head) = self.head.filter(|_| self.is_outcome_unknown) else { return Ok(()) };
        let fence = self.next(head);
        let found =
            self.tables.records.write(&self.partition, head, fence, &Changes::default()).await?.unwrap_or(fence);
        (self.head, self.is_outcome_unknown) = (Some(found), false);
        if found.range != head.range {
            self.release();
        }
        Ok(())
    }

    /// Widen deletions of runs and tasks to range deletes. The replication queue needs none: it is trimmed from its
    /// start.
    async fn widen(&mut self, changes: &mut Changes) -> Result<(), Unavailable> {
        let records = &self.tables.records;
        let runs = changes.records.iter().filter(|((kind, _), record)| *kind == RUN && record.is_none());
        let neighbours = Vec::from_iter(runs.map(|((_, key), _)| records.neighbours(&self.partition, RUN, key)));
        let mut neighbours = run_concurrently(neighbours).await?.into_iter().flatten().collect();
        let is_queue =
            |kind: &Kind| *kind >= keys::queue(Category::Transfer) && *kind != keys::queue(Category::Replication);
        let queues: BTreeSet<Kind> = changes.records.keys().map(|(kind, _)| *kind).filter(is_queue).collect();
        let mut beyond = Vec::new();
        for &kind in &queues {
            if self.queues.get(&kind).is_none_or(FirstKeys::is_depleted) {
                let first = records.keys(&self.partition, kind, keys::all(), FirstKeys::LIMIT).await?;
                self.queues.insert(kind, FirstKeys::new(first));
            }
            let deleted = changes.records.iter().filter(|((of, _), record)| *of == kind && record.is_none());
            let unknown = deleted.map(|((_, key), _)| key).filter(|key| !self.queues[&kind].has_neighbours(key));
            beyond.push(
                run_concurrently(Vec::from_iter(unknown.map(|key| records.neighbours(&self.partition, kind, key))))
                    .await?,
            );
        }
        gaps::widen(changes, RUN, &mut neighbours);
        for (kind, neighbours) in queues.into_iter().zip(beyond) {
            self.queues.entry(kind).and_modify(|first| first.widen(changes, kind, neighbours.into_iter().flatten()));
        }
        Ok(())
    }

    async fn truncate(&self, cuts: &[Cut], stamp: i64) -> Result<(), Unavailable> {
        let cuts =
            cuts.iter().map(|(tree, from)| self.tables.nodes.tree(self.shard, tree.clone()).truncate(*from, stamp));
        run_concurrently(Vec::from_iter(cuts)).await.map(drop)
    }
}

fn unwritten(cause: Unavailable) -> WriteError {
    WriteError { text: cause.0, kind: WriteErrorKind::Environment, reconnect: false }
}

/// Split members, in order, into batches within Cassandra's size limit. A shard acquisition is a batch of its own.
fn batches(group: Vec<Member>) -> VecDeque<Vec<Member>> {
    let (mut batches, mut remaining) = (VecDeque::<Vec<Member>>::new(), 0);
    for member in group {
        let bytes = member.transaction().map_or(BATCH_BYTES, estimated_size);
        match batches.back_mut() {
            Some(batch) if bytes < remaining => batch.push(member),
            _ => {
                batches.push_back(vec![member]);
                remaining = BATCH_BYTES;
            }
        }
        remaining = remaining.saturating_sub(bytes);
    }
    batches
}

/// The estimated number of bytes that a transaction adds to a batch.
fn estimated_size(transaction: &Transaction) -> usize {
    let runs = transaction.runs.iter().map(|write| match &write.change {
        RunChange::Put { state, upserts, deletes, .. } => {
            state.len()
                + upserts.iter().map(|(_, value)| value.len() + ROW_BYTES).sum::<usize>()
                + deletes.len() * ROW_BYTES
        }
        RunChange::Delete { .. } => ROW_BYTES,
    });
    let tasks = transaction.tasks.iter().map(|task| task.encode().len() + ROW_BYTES);
    runs.chain(tasks).sum::<usize>() + transaction.completed.len() * ROW_BYTES
}

/// Cassandra's default limit is 16 MiB. A single transaction may exceed this constant; see [`staging`].
const BATCH_BYTES: usize = 2 << 20;
const ROW_BYTES: usize = 200;

/// Attempts to acquire a shard while other processes compete for it.
const MAX_ACQUIRE_ATTEMPTS: usize = 5;
