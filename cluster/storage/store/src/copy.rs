//! Copies all data of a cluster from one store to another, of any kind.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::try_join_all;
use prost::Message as _;
use proto::temporal::server::api::persistence::v1::ClusterMetadata;
use replicator_types::{
    history::Branch,
    ids::{
        BranchId, EventId, NamespaceId, RangeId, RecordVersion, RunId, RunKey, ShardId, TaskId, WorkflowKey, shard_of,
    },
    io::{
        CommitOutcome, CurrentWrite, HistoryWrite, Load, Loaded, RunChange, RunWrite, StoredRun, Transaction,
        TransactionId, VisibilityWrite,
    },
    task::{Category, HistoryTask, TaskKind},
    version::VersionHistories,
};

use crate::{
    Failed, Identity, NamespaceWrite, NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable,
    release::Release,
    table::{Columns, Malformed, bytes, column, counter::Counter},
};

/// The store operations that a copy needs and a server does not.
pub trait CopyableStore: Store {
    /// Summarize the store's contents.
    fn inventory(&self) -> StoreFuture<'_, Result<Inventory, Unavailable>>;

    /// Set the counters, to continue where another store stopped.
    fn set_counters(&self, counters: Counters) -> StoreFuture<'_, Result<(), Unavailable>>;
}

/// A summary of a store's contents.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Inventory {
    /// `None`: no cluster has started on this store.
    pub identity: Option<Identity>,
    /// The range id and record of each shard.
    pub shards: BTreeMap<ShardId, (RangeId, Bytes)>,
    /// The names of its documents.
    pub documents: BTreeSet<String>,
    /// Changes with every write, in a store that cannot lock servers out.
    pub writes: i64,
}

/// What a copy has to know of a run's state.
#[derive(Debug)]
pub struct RunOutline {
    /// Its visibility record. A hidden run has none.
    pub visibility: Option<VisibilityWrite>,
    /// Its branches.
    pub histories: VersionHistories,
}

/// Decodes a stored run, which only the core can do.
pub type DecodeRun = fn(StoredRun) -> Result<RunOutline, Failed>;

/// Where the data of the source goes in a target with another number of shards. Only the core can tell.
pub trait ShardLayout {
    /// The target's number of shards.
    fn shard_count(&self) -> u32;

    /// The range id and the record of one of them.
    fn shard(&self, shard: ShardId) -> (RangeId, Bytes);

    /// The shard of a task, and the task as it is stored there; `None` if it is not needed.
    fn task(&self, task: HistoryTask) -> Option<(ShardId, HistoryTask)>;

    /// A run as its shard stores it.
    ///
    /// # Errors
    ///
    /// The run cannot be decoded, or its shard must recover first.
    fn run(&self, stored: StoredRun) -> Result<StoredRun, Failed>;
}

/// What a [`ShardLayout`] is derived from.
#[derive(Debug)]
pub struct Source<'a> {
    /// The range id and record of each shard.
    pub shards: &'a BTreeMap<ShardId, (RangeId, Bytes)>,
    /// The record of the cluster.
    pub own: &'a ClusterMetadata,
    /// Those of its peers.
    pub peers: &'a [ClusterMetadata],
}

/// Counters that peers have seen, and that therefore must not restart.
#[derive(Clone, Copy, Debug)]
pub struct Counters {
    /// The id of the last message in the namespace replication queue.
    pub last_message: i64,
    /// How often a server has started on the store.
    pub incarnation: i64,
    /// The store incarnation.
    pub store_incarnation: i64,
}

impl Counters {
    pub(crate) fn entries(self) -> impl Iterator<Item = (Counter, i64)> + Send {
        [
            (Counter::LastMessage, self.last_message),
            (Counter::Incarnation, self.incarnation),
            (Counter::StoreIncarnation, self.store_incarnation),
        ]
        .into_iter()
    }
}

/// Selects what [`shard`] reads.
pub(crate) const SHARDS: &str = "SELECT s.id, s.range, s.state FROM shard AS s";

/// Read a row of [`SHARDS`].
pub(crate) fn shard(row: &impl Columns) -> Result<(ShardId, (RangeId, Bytes)), Malformed> {
    Ok((ShardId(column(row, 0)?), (RangeId(column(row, 1)?), bytes(row, 2)?)))
}

/// The name of a document that is non-empty while the store holds an incomplete copy.
const UNFINISHED: &str = "unfinished copy";

/// Reject a store that holds an incomplete copy.
///
/// # Errors
///
/// The store holds an incomplete copy, or cannot be read.
pub async fn check_finished(store: &dyn Store) -> Result<(), Failed> {
    match store.document(UNFINISHED).await? {
        Some((_, mark)) if !mark.is_empty() => {
            Err(Failed("the database holds a copy that was not finished: remove it, and copy again".into()))
        }
        _ => Ok(()),
    }
}

/// The name of a document that is non-empty once the store's cluster has moved to a copy.
pub const SUPERSEDED: &str = "superseded";

/// Mark a store as the one that its cluster has left.
///
/// # Errors
///
/// The store cannot be written.
pub async fn supersede(store: &dyn Store) -> Result<(), Failed> {
    put_superseded(store, Bytes::from_static(b"yes")).await
}

/// Take [that mark](supersede) back.
///
/// # Errors
///
/// The store cannot be written.
pub async fn reinstate(store: &dyn Store) -> Result<(), Failed> {
    put_superseded(store, Bytes::new()).await
}

async fn put_superseded(store: &dyn Store, mark: Bytes) -> Result<(), Failed> {
    let (version, stored) = store.document(SUPERSEDED).await?.unzip();
    if stored.unwrap_or_default() != mark && store.put_document(SUPERSEDED, version, mark).await?.is_none() {
        return Err(Failed("another command is changing the database; try again".into()));
    }
    Ok(())
}

/// Reject a store whose cluster has moved to a copy.
///
/// # Errors
///
/// The store is superseded, or cannot be read.
pub async fn check_current(store: &dyn Store) -> Result<(), Failed> {
    check_mark(store.document(SUPERSEDED).await?.map(|(_, mark)| mark))
}

/// Like [`check_current`], given the store's document [`SUPERSEDED`].
///
/// # Errors
///
/// The store is superseded.
pub fn check_mark(mark: Option<Bytes>) -> Result<(), Failed> {
    if mark.is_none_or(|mark| mark.is_empty()) {
        return Ok(());
    }
    Err(Failed(
        "the database is superseded, because `meridian store copy` has moved its cluster to another one: use that database. To go \
         back to this database, stop the cluster and run `meridian schema restored` on this database"
            .into(),
    ))
}

/// Copy a store that is not being written to an empty one. Calls `progress` with the number of runs copied so far, and
/// returns the total.
///
/// # Errors
///
/// [`Failed`]. The source is unchanged, and no server starts on an incomplete copy.
pub async fn copy(
    from: &dyn CopyableStore,
    to: &dyn CopyableStore,
    decode: DecodeRun,
    progress: impl FnMut(u64),
) -> Result<u64, Failed> {
    copy_with_layout(from, to, decode, |_| Ok(None), progress).await
}

/// Like [`copy`]. If `plan` returns a layout, the target gets its number of shards.
///
/// # Errors
///
/// As [`copy`]. If `plan` fails, the target is unchanged.
pub async fn copy_with_layout(
    from: &dyn CopyableStore,
    to: &dyn CopyableStore,
    decode: DecodeRun,
    plan: impl FnOnce(&Source<'_>) -> Result<Option<Box<dyn ShardLayout + Send + Sync>>, Failed>,
    mut progress: impl FnMut(u64),
) -> Result<u64, Failed> {
    check_finished(from).await?;
    check_current(from).await?;
    Release::current().check_store(from).await?;
    let inventory = from.inventory().await?;
    let identity = inventory.identity.ok_or_else(|| Failed("no cluster has started on the source".into()))?;
    let (own, peers) = cluster_records(from, identity).await?;
    let shards = own.history_shard_count.unsigned_abs();
    let layout = plan(&Source { shards: &inventory.shards, own: &own, peers: &peers })?;
    check_finished(to).await?;
    let target = to.inventory().await?;
    let is_used = target.identity.is_some() || !target.shards.is_empty();
    if is_used || to.put_document(UNFINISHED, None, Bytes::from_static(b"yes")).await?.is_none() {
        return Err(Failed("the target is not empty".into()));
    }
    let layout = layout.as_deref();
    let mut copy = Copy { from, to, decode, shards, layout, ranges: BTreeMap::new() };
    let planned =
        layout.map(|layout| (1..=layout.shard_count()).map(ShardId).map(|id| (id, layout.shard(id))).collect());
    for (shard, (range, state)) in planned.unwrap_or_else(|| inventory.shards.clone()) {
        copy.shard(shard, range, state).await?;
    }
    for shard in inventory.shards.keys() {
        copy.tasks(*shard).await?;
    }
    let mut runs = 0;
    for namespace in copy.shared(identity, &own, &inventory.documents).await? {
        copy.namespace(namespace, |more| {
            runs += more as u64;
            progress(runs);
        })
        .await?;
    }
    if from.inventory().await? != inventory {
        return Err(Failed("the source changed during the copy: stop every server that uses it".into()));
    }
    to.put_document(UNFINISHED, Some(1), Bytes::new()).await?;
    Ok(runs)
}

/// The number of shards of the cluster that has used a store, and the shards that it has acquired.
///
/// # Errors
///
/// No cluster has started on the store, this release cannot use it, or it holds an incomplete copy.
pub async fn shards_of(store: &dyn CopyableStore) -> Result<(u32, Vec<ShardId>), Failed> {
    check_finished(store).await?;
    Release::current().check_store(store).await?;
    let inventory = store.inventory().await?;
    let identity = inventory.identity.ok_or_else(|| Failed("no cluster has started on the database".into()))?;
    let (own, _) = cluster_records(store, identity).await?;
    Ok((own.history_shard_count.unsigned_abs(), inventory.shards.into_keys().collect()))
}

/// The record of the store's own cluster, and those of its peers.
async fn cluster_records(
    store: &dyn Store,
    identity: Identity,
) -> Result<(ClusterMetadata, Vec<ClusterMetadata>), Failed> {
    let records =
        store.clusters().await?.into_iter().filter_map(|cluster| ClusterMetadata::decode(cluster.record).ok());
    let (mut own, peers): (Vec<_>, _) = records.partition(|record| record.cluster_id == identity.id.to_string());
    let own = own.pop().filter(|own| 0 < own.history_shard_count);
    Ok((own.ok_or_else(|| Failed("the source has no record of its own cluster".into()))?, peers))
}

struct Copy<'a> {
    from: &'a dyn CopyableStore,
    to: &'a dyn CopyableStore,
    decode: DecodeRun,
    /// The source's number of shards.
    shards: u32,
    layout: Option<&'a (dyn ShardLayout + Send + Sync)>,
    /// The range ids in the target.
    ranges: BTreeMap<ShardId, RangeId>,
}

/// The branches of a workflow seen so far, by tree.
#[derive(Default)]
struct Branches {
    /// The event id up to which each branch has been copied.
    ends: BTreeMap<(RunId, BranchId), EventId>,
    /// The branches that belong to a run.
    owned: BTreeSet<(RunId, BranchId)>,
}

impl Copy<'_> {
    async fn shard(&mut self, shard: ShardId, range: RangeId, state: Bytes) -> Result<(), Failed> {
        // Task ids derive from the range id and must keep increasing.
        let mut taken = RangeId(0);
        while taken < range {
            match self.to.load(shard, Load::AcquireShard { skip_ahead: range.0 - taken.0 > MAX_RANGE_INCREMENTS }).await
            {
                Loaded::Shard { range, .. } => taken = range,
                other => return Err(load_error(other)),
            }
        }
        self.ranges.insert(shard, taken);
        self.commit(Transaction { shard_state: Some(state), ..self.empty_transaction(shard) }).await
    }

    /// Copy the queues of a shard of the source.
    async fn tasks(&self, shard: ShardId) -> Result<(), Failed> {
        for category in Category::ALL {
            let mut after = None;
            loop {
                let tasks = match self.from.load(shard, Load::Tasks { category, after, limit: PAGE }).await {
                    Loaded::Tasks(tasks) => tasks,
                    other => return Err(load_error(other)),
                };
                let Some(last) = tasks.last() else { break };
                after = Some(last.key);
                // The scrubber gives a run new tasks if one is missing.
                let readable = tasks.into_iter().filter(|task| !matches!(task.kind, TaskKind::Unreadable(_)));
                let placed = readable.filter_map(|task| match self.layout {
                    Some(layout) => layout.task(task),
                    None => Some((shard, task)),
                });
                let one =
                    |(shard, task)| self.commit(Transaction { tasks: vec![task], ..self.empty_transaction(shard) });
                try_join_all(placed.map(one)).await?;
            }
        }
        Ok(())
    }

    /// Copy the data shared by all shards, except member records. Returns the namespace ids.
    async fn shared(
        &self,
        identity: Identity,
        own: &ClusterMetadata,
        documents: &BTreeSet<String>,
    ) -> Result<Vec<NamespaceId>, Failed> {
        let Self { from, to, .. } = self;
        to.begin_incarnation(identity.id).await?;
        let messages = from.published(-1, usize::MAX).await?;
        let last_message = messages.first().map_or(from.last_published().await?, |(first, _)| first - 1);
        let store_incarnation = from.store_incarnation().await?.number().cast_signed();
        to.set_counters(Counters { last_message, incarnation: identity.incarnation, store_incarnation }).await?;
        for some in messages.chunks(PAGE) {
            to.publish(some.iter().map(|(_, message)| message.clone()).collect()).await?;
        }
        for (cluster, id) in from.published_acks().await? {
            to.ack_published(&cluster, Some(id)).await?;
        }
        for cluster in from.clusters().await? {
            let record = match self.layout.filter(|_| cluster.name == own.cluster_name) {
                Some(layout) => {
                    let history_shard_count = layout.shard_count().cast_signed();
                    ClusterMetadata { history_shard_count, ..own.clone() }.encode_to_vec().into()
                }
                None => cluster.record,
            };
            to.put_cluster(&cluster.name, None, record).await?;
        }
        for name in documents.iter().filter(|name| *name != UNFINISHED) {
            to.put_document(name, None, from.document(name).await?.unwrap_or_default().1).await?;
        }
        let namespaces = from.namespaces().await?.namespaces;
        for (some, number) in namespaces.chunks(PAGE).zip(0..) {
            let writes = some.iter().map(|namespace| NamespaceWrite::Put(namespace.id, namespace.record.clone()));
            let written = to.write_namespaces(number, writes.collect(), Vec::new()).await?;
            if !matches!(written, NamespacesWritten::Committed { .. }) {
                return Err(Failed(format!("the target rejected the namespaces: {written:?}")));
            }
        }
        Ok(namespaces.iter().map(|namespace| namespace.id).collect())
    }

    async fn namespace(&self, namespace: NamespaceId, mut copied: impl FnMut(usize)) -> Result<(), Failed> {
        let mut runs: Vec<ScannedRun> = Vec::new();
        loop {
            let page = self.from.scan(namespace, runs.last().map(|run| (&run.workflow, run.run)), PAGE).await?;
            // The last workflow of a page may have more runs on the next one.
            let open = page.get(PAGE - 1).map(|run| run.workflow.clone());
            runs.extend(page.into_iter().map(|run| ScannedRun { state: Bytes::new(), ..run }));
            let whole = runs.partition_point(|run| Some(&run.workflow) != open.as_ref());
            let workflows = runs[..whole].chunk_by(|a, b| a.workflow == b.workflow);
            try_join_all(workflows.map(|runs| self.workflow(namespace, runs))).await?;
            copied(runs.drain(..whole).len());
            if open.is_none() {
                return Ok(());
            }
        }
    }

    async fn workflow(&self, namespace: NamespaceId, runs: &[ScannedRun]) -> Result<(), Failed> {
        let workflow = WorkflowKey { namespace, workflow: runs[0].workflow.clone() };
        let shard = shard_of(namespace, &workflow.workflow, self.layout.map_or(self.shards, ShardLayout::shard_count));
        let mut branches = Branches::default();
        for run in runs {
            let key = RunKey { workflow: workflow.clone(), run: run.run };
            let copied = self.run(shard, key, run.is_current, &mut branches).await;
            copied.map_err(|why| Failed(format!("run {} of {:?}: {why}", run.run, run.workflow.as_str())))?;
        }
        // Other runs still read from these branches, whose own runs are gone. A store learns that only from a run
        // deletion.
        let orphans = branches.ends.keys().filter(|branch| !branches.owned.contains(branch));
        let branches: Vec<_> = orphans.map(|&(tree, id)| Branch { tree, id, ancestors: Vec::new() }).collect();
        if !branches.is_empty() {
            let (run, record) = (RunKey { workflow, run: RunId::from_bytes([0; 16]) }, RecordVersion(1));
            for (expected, change) in
                [(None, put(record, Bytes::new())), (Some(record), RunChange::Delete { branches })]
            {
                let runs = vec![RunWrite { run: run.clone(), expected, change }];
                self.commit(Transaction { runs, ..self.empty_transaction(shard) }).await?;
            }
        }
        Ok(())
    }

    async fn run(&self, shard: ShardId, run: RunKey, is_current: bool, branches: &mut Branches) -> Result<(), Failed> {
        let source = shard_of(run.workflow.namespace, &run.workflow.workflow, self.shards);
        let stored = match (self.from.load(source, Load::Run(run.clone())).await, self.layout) {
            (Loaded::Run(Some(stored)), Some(layout)) => layout.run(stored)?,
            (Loaded::Run(Some(stored)), None) => stored,
            (other, _) => return Err(load_error(other)),
        };
        let RunOutline { visibility, histories } = (self.decode)(stored.clone())?;
        let write = |expected, upserts| {
            let change =
                RunChange::Put { record: stored.record, state: stored.state.clone(), upserts, deletes: Vec::new() };
            Transaction { runs: vec![RunWrite { run: run.clone(), expected, change }], ..self.empty_transaction(shard) }
        };
        let current =
            is_current.then(|| CurrentWrite { workflow: run.workflow.clone(), expected: None, next: Some(run.run) });
        let visibility = Vec::from_iter(visibility);
        self.commit(Transaction { current, visibility, ..write(None, stored.items.clone()) }).await?;
        for history in histories.all() {
            let (branch, tree) = (&history.branch, history.branch.tree);
            branches.owned.insert((tree, branch.id));
            for range in branch.ranges(EventId::FIRST, history.versions.last().event_id.next()) {
                let end = branches.ends.entry((tree, range.branch)).or_insert(range.begin);
                while *end < range.end {
                    let page = self.from.read_history(source, &run.workflow, branch, *end, range.end, usize::MAX).await;
                    let page =
                        page.map_err(|error| Failed(format!("its events from {end} on cannot be read: {error:?}")))?;
                    *end = page.batches.last().map_or(range.end, |batch| batch.node.next);
                    // Superseded batches are not copied, so no batch needs a link to its predecessor.
                    let history = page.batches.into_iter().map(|batch| HistoryWrite {
                        tree,
                        branch: range.branch,
                        node: batch.node.first,
                        next: batch.node.next,
                        transaction: batch.transaction,
                        previous: TaskId(0),
                        events: batch.events,
                    });
                    self.commit(Transaction { history: history.collect(), ..write(Some(stored.record), Vec::new()) })
                        .await?;
                }
            }
        }
        Ok(())
    }

    fn empty_transaction(&self, shard: ShardId) -> Transaction {
        Transaction::new(TransactionId(0), shard, self.ranges.get(&shard).copied().unwrap_or_default())
    }

    async fn commit(&self, transaction: Transaction) -> Result<(), Failed> {
        match self.to.commit(transaction).await? {
            CommitOutcome::Committed => Ok(()),
            other => Err(Failed(format!("the target rejected a write: {other:?}"))),
        }
    }
}

fn put(record: RecordVersion, state: Bytes) -> RunChange {
    RunChange::Put { record, state, upserts: Vec::new(), deletes: Vec::new() }
}

fn load_error(loaded: Loaded) -> Failed {
    match loaded {
        Loaded::Failed(why) => Failed(why),
        _ => Failed("data disappeared during the copy: stop every server that uses the source".into()),
    }
}

/// Rows that are read and written together.
const PAGE: usize = 128;

/// A range id that is further behind than this leaps instead of being incremented. Peers take a leap for a restore.
const MAX_RANGE_INCREMENTS: i64 = 1024;
