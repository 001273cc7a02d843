//! The handle to the shards, for the other parts of the process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
};

use proto::temporal::server::api::replication::v1::ReplicationTask;
use replicator::{
    history::branch::BranchRange,
    ids::{ClusterId, EventId, NamespaceId, RunKey, ShardId, WorkflowKey},
    io::{Failure, Load, Loaded, Reply, Request, RunView},
    namespace::Namespace,
    shard::{NamespaceStatus, PeerReplicationStatus},
    stability::Waiting,
    time::Timestamp,
    version::ClusterName,
    workflow::transaction::limits::Limits,
};
use store::HistoryError;
use tokio::sync::oneshot;

use crate::{
    admission::AdmissionStats,
    event::Event,
    health::Checks,
    inbox::Kept,
    memory::Memory,
    ownership,
    page::Events,
    ports::Ports,
    recent::RecentBatches,
    shards::{Handle, KeptAnswers, Shards},
    streams::Bandwidth,
    watches::{RunWatch, Watches},
};

/// The handle to the shards of this host. Clones share them.
#[derive(Clone)]
pub struct History {
    pub(crate) shards: Arc<Shards>,
    ports: Ports,
    watches: Arc<Watches>,
    pub(crate) bandwidth: Arc<Bandwidth>,
    pub(crate) health_checks: Arc<Checks>,
    scrub_rate: Arc<AtomicU32>,
    repairs_automatically: Arc<AtomicBool>,
}

impl History {
    /// The shards of a cluster that has `count` of them. This host owns none before [`Self::hold`].
    #[must_use]
    pub fn new(count: u32, ports: Ports) -> Self {
        let watches = Arc::new(Watches::default());
        let shards = Shards::new(count, ports.clone(), Arc::clone(&watches));
        let has_other_hosts = ports.claim.is_some();
        if has_other_hosts {
            (ports.spawn)(Box::pin(ownership::check_ranges(Arc::downgrade(&shards))));
        }
        Self {
            shards,
            ports,
            watches,
            bandwidth: Arc::default(),
            health_checks: Arc::default(),
            scrub_rate: Arc::new(DEFAULT_SCRUB_RATE.into()),
            repairs_automatically: Arc::new(true.into()),
        }
    }

    /// Sets the shards that this host owns. New ones are acquired, and serve requests as soon as they can. Removed ones
    /// finish their writes, and their waiting callers get [`Failure::ShardMoved`].
    pub fn hold(&self, shards: &BTreeSet<ShardId>) {
        self.shards.hold(shards);
    }

    /// Like [`Self::hold`], with all shards of the cluster.
    pub fn hold_all(&self) {
        self.hold(&(1..=self.shard_count()).map(ShardId).collect());
    }

    /// The shards of this host.
    #[must_use]
    pub fn held(&self) -> BTreeSet<ShardId> {
        self.shards.all().into_keys().collect()
    }

    /// The shards of this host that panic repeatedly. Each restarts after a backoff.
    #[must_use]
    pub fn failing(&self) -> Vec<ShardId> {
        self.shards.failing()
    }

    /// The number of shard panics on this host.
    #[must_use]
    pub fn panic_count(&self) -> u64 {
        self.shards.panic_count()
    }

    /// A message about the shards that keep failing, if there are any.
    #[must_use]
    pub fn failure_summary(&self) -> Option<String> {
        match self.failing()[..] {
            [] => None,
            [shard] => Some(format!("shard {} keeps failing", shard.0)),
            [first, ref others @ ..] => Some(format!("shard {} and {} more keep failing", first.0, others.len())),
        }
    }

    /// Waits until this host owns none of these shards, and all their writes have finished.
    pub async fn released(&self, shards: &[ShardId]) {
        for shard in shards {
            self.shards.released(*shard).await;
        }
    }

    /// Sends a request to the workflow's shard and waits for the reply. Whatever the reply acknowledges is durable.
    ///
    /// This always returns: [`Failure::ShardMoved`] if the shard is not on this host, [`Failure::Unavailable`] if it has
    /// stopped, and [`Failure::ResourceExhausted`] if too many requests are pending on this host. If the caller stops
    /// waiting, a request that the shard has not begun to decide is dropped, unless it is a worker's.
    pub async fn call(&self, request: Request) -> Reply {
        self.shards.call(request).await
    }

    /// The hidden runs that wait for other clusters, for each namespace in each shard that replies.
    pub async fn unstable_runs(&self) -> Vec<(NamespaceId, Waiting)> {
        let by_shard = self.query_active_shards(Event::UnstableRuns, |kept| &kept.unstable_runs, Vec::is_empty).await;
        by_shard.into_values().flatten().collect()
    }

    /// Applies a replication task of a workflow that came on no stream, and waits until it is durable. Missing events are
    /// fetched from the cluster `from`.
    ///
    /// # Errors
    ///
    /// [`Failure::FailedPrecondition`] if it cannot be applied, and the failures of [`Self::call`].
    pub async fn apply(&self, workflow: &WorkflowKey, from: ClusterId, task: ReplicationTask) -> Result<(), Failure> {
        let (reply_to, reply) = oneshot::channel();
        self.shards.publish_if_new(workflow.namespace);
        let handle = self.handle(self.shard_of(workflow)).ok_or(Failure::ShardMoved)?;
        handle.events.send(Event::Apply(from, Box::new(task), reply_to)).map_err(|_| Failure::ShardMoved)?;
        reply.await.unwrap_or_else(|_| Err(Failure::Unavailable("the shard is shutting down".into()))).map(drop)
    }

    /// Stored batches of the view's current branch with the events from `first` to before `end`, oldest first, up to
    /// `max_events`. Batches are never split, so the first one may begin before `first`. Recent batches come from
    /// memory.
    ///
    /// # Errors
    ///
    /// [`Failure::NotFound`] when the run no longer exists, [`Failure::Unavailable`] when the store is unavailable.
    pub async fn events(
        &self,
        view: &RunView,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> Result<Events, Failure> {
        if first >= end {
            return Ok(Events { batches: Vec::new(), next: None });
        }
        let branch = &view.histories.current().branch;
        let shard = self.shard_of(&view.run.workflow);
        let ranges: Vec<BranchRange> = branch.ranges(first, end).collect();
        let recent = self.handle(shard).and_then(|handle| lock(&handle.recent).read(&ranges, max_events));
        if let Some(events) = recent {
            return Ok(events);
        }
        let read = |from| self.ports.store.read_history(shard, &view.run.workflow, branch, from, end, max_events);
        let page = match read(first).await {
            // The range begins within a batch, so read from an earlier event and drop what was not requested.
            Err(HistoryError::NotFound | HistoryError::DataLoss(_)) if first > EventId::FIRST => {
                return self.events_within(view, first, end).await;
            }
            page => page.map_err(failure)?,
        };
        Ok(Events { batches: page.batches.into_iter().map(|batch| batch.events).collect(), next: page.next })
    }

    /// Like [`Self::events`], when `first` is within a batch.
    async fn events_within(&self, view: &RunView, first: EventId, end: EventId) -> Result<Events, Failure> {
        let branch = &view.histories.current().branch;
        let shard = self.shard_of(&view.run.workflow);
        let mut batches = Vec::new();
        let mut from = Some(EventId::FIRST);
        while let Some(start) = from {
            let page =
                self.ports.store.read_history(shard, &view.run.workflow, branch, start, end, EVENT_PAGE_SIZE).await;
            let page = page.map_err(failure)?;
            batches.extend(page.batches.into_iter().filter(|batch| batch.node.next > first).map(|batch| batch.events));
            from = page.next;
        }
        Ok(Events { batches, next: None })
    }

    /// Like [`Self::events`], but newest batch first: the batches that hold events before `end`.
    ///
    /// # Errors
    ///
    /// As [`Self::events`].
    pub async fn events_reverse(&self, view: &RunView, end: EventId, max_events: usize) -> Result<Events, Failure> {
        let branch = &view.histories.current().branch;
        let (shard, workflow) = (self.shard_of(&view.run.workflow), &view.run.workflow);
        let page = self.ports.store.read_history_reverse(shard, workflow, branch, EventId::FIRST, end, max_events);
        let page = page.await.map_err(failure)?;
        Ok(Events { batches: page.batches.into_iter().map(|batch| batch.events).collect(), next: page.next })
    }

    /// Watches a run. Start watching before reading the run's view, so that no change is missed in between.
    #[must_use]
    pub fn watch(&self, run: &RunKey) -> RunWatch {
        self.watches.watch(self.shard_of(&run.workflow), run)
    }

    /// Gives the current record of a namespace to every shard, including those acquired later. They act on it
    /// immediately, in particular on a failover.
    pub fn put_namespace(&self, namespace: &Namespace) {
        self.shards.put_namespace(namespace);
        if namespace.is_removed() {
            self.watches.outcomes.forget(namespace.id);
        }
    }

    /// How the runs of a namespace have ended that this process has closed.
    #[must_use]
    pub fn run_outcomes(&self, namespace: NamespaceId) -> crate::outcomes::RunOutcomes {
        self.watches.outcomes.of(namespace)
    }

    /// Has every shard report through [`Ports::handover`] when `to` has caught up enough to take over a namespace.
    pub fn watch_handover(&self, namespace: NamespaceId, to: &ClusterName) {
        self.shards.publish_if_new(namespace);
        // A shard that has stopped reports nothing, and the handover times out.
        self.shards.broadcast(|| Event::WatchHandover(namespace, to.clone()));
    }

    /// Matching has lost some tasks: have every shard offer its tasks again.
    pub fn offer_again(&self) {
        self.shards.broadcast(|| Event::OfferAgain);
    }

    /// The replication lag of each peer, from every shard that replies. Counts at most `limit` tasks that are only in
    /// the store. If there are more, [`PeerReplicationStatus::uncounted_through`] remains set.
    pub async fn replication_lag(&self, limit: usize) -> BTreeMap<ShardId, Vec<PeerReplicationStatus>> {
        let is_small = |lags: &Vec<PeerReplicationStatus>| {
            lags.iter().all(|lag| lag.unreplicated.is_empty() && lag.resyncing.is_empty() && lag.recovering.is_empty())
        };
        let mut lags = self.query_active_shards(Event::ReplicationLag, |kept| &kept.lags, is_small).await;
        for (shard, shard_lags) in &mut lags {
            // A shard without a range id is waiting for its store. A read would wait, too.
            for lag in shard_lags.iter_mut().filter(|lag| lag.has_range()) {
                self.count_stored(*shard, lag, limit).await;
            }
        }
        lags
    }

    /// Counts the tasks that a peer lacks and that are not in memory.
    async fn count_stored(&self, shard: ShardId, lag: &mut PeerReplicationStatus, limit: usize) {
        let (mut after, mut counted) = (lag.acked, 0);
        while let Some(last) = lag.uncounted_through {
            let page = (limit - counted).min(BACKLOG_PAGE_SIZE);
            if page == 0 {
                return;
            }
            let Loaded::Backlog(rows) = self.ports.store.load(shard, Load::Backlog { after, limit: page }).await else {
                return;
            };
            counted += rows.len();
            let is_complete = rows.len() < page || rows.last().is_some_and(|row| row.task.key.id >= last);
            after = rows.last().map_or(after, |row| row.task.key.id);
            for row in rows.iter().filter(|row| row.task.key.id <= last && row.task.is_for(lag.peer)) {
                lag.unreplicated.entry(row.task.run.workflow.namespace).or_default().add(row);
            }
            lag.uncounted_through = lag.uncounted_through.filter(|_| !is_complete);
        }
    }

    /// For every shard that replies: whether it has completed a resync of a namespace.
    pub async fn resynced(&self, namespace: NamespaceId) -> BTreeMap<ShardId, bool> {
        self.query_shards(|reply_to| Event::IsResynced(namespace, reply_to)).await
    }

    /// A wrapping counter of the history that this host has written, in the slots of admission control.
    #[must_use]
    pub fn written_slots(&self) -> usize {
        self.shards.written.load(Relaxed)
    }

    /// The state of this host's admission control.
    #[must_use]
    pub fn admission(&self) -> AdmissionStats {
        self.shards.admission.stats()
    }

    /// Clusters whose writes to a namespace may be missing in some shard. Neither this cluster nor the active one is
    /// among them.
    pub async fn missing_writers(&self, namespace: NamespaceId) -> BTreeSet<ClusterName> {
        let writers = self.query_shards(|reply_to| Event::MissingWriters(namespace, reply_to)).await;
        writers.into_values().flatten().collect()
    }

    /// What the shards know of a namespace and its clusters; `None` if no ready shard has the namespace.
    pub async fn namespace_status(&self, namespace: NamespaceId) -> Option<NamespaceStatus> {
        let statuses = self.query_shards(|reply_to| Event::NamespaceStatus(namespace, reply_to)).await;
        statuses.into_values().flatten().reduce(NamespaceStatus::merge)
    }

    /// For each shard and namespace: how many runs are waiting for archival, and since when.
    pub async fn unarchived(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        self.query_active_shards(Event::Unarchived, |kept| &kept.unarchived, Vec::is_empty)
            .await
            .into_values()
            .flatten()
    }

    /// Has every shard reacquired: other hosts declared this host dead, and may have taken its shards.
    pub fn reacquire(&self) {
        self.shards.broadcast(|| Event::Reacquire);
    }

    /// Sends a request to every shard of this host. Stopped shards do not reply.
    pub(crate) async fn query_shards<T>(&self, event: impl Fn(oneshot::Sender<T>) -> Event) -> BTreeMap<ShardId, T> {
        let ask = |(shard, handle): (ShardId, Arc<Handle>)| (shard, handle.events.ask(&event));
        let mut replies = BTreeMap::new();
        for (shard, reply) in Vec::from_iter(self.shards.all().into_iter().map(ask)) {
            replies.extend(reply.await.ok().map(|reply| (shard, reply)));
        }
        replies
    }

    /// The same for a question whose answer does not depend on the time. A shard that has had no input since its last answer is not
    /// woken. An answer is kept only if it `is_small`.
    pub(crate) async fn query_active_shards<T: Clone>(
        &self,
        event: impl Fn(oneshot::Sender<T>) -> Event,
        kept: fn(&KeptAnswers) -> &Kept<T>,
        is_small: fn(&T) -> bool,
    ) -> BTreeMap<ShardId, T> {
        let (mut replies, mut asked) = (BTreeMap::new(), Vec::new());
        for (shard, handle) in self.shards.all() {
            let inputs = handle.events.activity.inputs();
            match kept(&handle.kept).get(inputs) {
                Some(answer) => _ = replies.insert(shard, answer),
                None => asked.push((shard, inputs, handle.events.ask(&event), handle)),
            }
        }
        for (shard, asked_at, reply, handle) in asked {
            let Ok(answer) = reply.await else { continue };
            kept(&handle.kept).set(asked_at, is_small(&answer).then(|| answer.clone()));
            replies.insert(shard, answer);
        }
        replies
    }

    /// The memory use of this host's shards.
    #[must_use]
    pub fn memory(&self) -> Memory {
        let recent =
            |shard: Arc<Handle>| shard.recent.lock().unwrap_or_else(std::sync::PoisonError::into_inner).bytes();
        self.shards.budget().memory(self.shards.all().into_values().map(recent).sum())
    }

    /// Whether the workflows of a namespace may call those of other namespaces.
    #[must_use]
    pub fn allows_cross_namespace_commands(&self, namespace: &str) -> bool {
        self.shards.limits().for_namespace(namespace).cross_namespace_commands
    }

    /// Limit the bytes that the workflows of all shards take in memory; `None`: the default.
    pub fn limit_cache(&self, bytes: Option<usize>) {
        self.shards.budget().limit_cache(bytes);
    }

    /// Limits the tasks of each kind that all shards together hold in memory; `None`: the default.
    pub fn limit_tasks(&self, tasks: Option<usize>) {
        self.shards.budget().limit_tasks(tasks);
    }

    /// Limits the bytes per second that the streams of this host send to each peer; `None`: no limit.
    pub fn limit_bandwidth(&self, bytes_per_second: Option<u64>) {
        self.bandwidth.limit(bytes_per_second);
    }

    /// Limits the runs per second that the scans of this host pass over; `None`: the default.
    pub fn limit_scans(&self, runs_per_second: Option<u32>) {
        self.shards.scans().limit_rate(runs_per_second);
    }

    /// Waits until that limit allows this many more runs.
    pub async fn pace_scan(&self, runs: usize) {
        self.shards.scans().pace(runs).await;
    }

    /// Limits the runs per second that the scrubber reads; `None`: the default.
    pub fn limit_scrubbing(&self, runs_per_second: Option<u32>) {
        self.scrub_rate.store(runs_per_second.unwrap_or(DEFAULT_SCRUB_RATE).max(1), Relaxed);
    }

    /// That limit.
    #[must_use]
    pub fn scrub_rate(&self) -> u32 {
        self.scrub_rate.load(Relaxed)
    }

    /// Sets whether damaged runs are repaired without an operator's command.
    pub fn set_automatic_repair(&self, is_enabled: bool) {
        self.repairs_automatically.store(is_enabled, Relaxed);
    }

    /// Whether damaged runs are repaired without an operator's command.
    #[must_use]
    pub fn repairs_automatically(&self) -> bool {
        self.repairs_automatically.load(Relaxed)
    }

    /// Has every shard read [`Ports::routings`] again.
    pub fn on_routings_changed(&self) {
        self.shards.broadcast(|| Event::Routings);
    }

    /// Limits how large runs may grow while this cluster is active.
    pub fn limit_runs(&self, limits: Limits) {
        self.shards.put_limits(Arc::new(limits));
    }

    /// Shard of a workflow.
    #[must_use]
    pub fn shard_of(&self, workflow: &WorkflowKey) -> ShardId {
        replicator::ids::shard_of(workflow.namespace, &workflow.workflow, self.shard_count())
    }

    /// How many shards the cluster has.
    #[must_use]
    pub fn shard_count(&self) -> u32 {
        self.shards.count()
    }

    /// Stops the shards. Requests in flight get no reply.
    pub fn shut_down(&self) {
        self.shards.stop();
    }

    pub(crate) fn handle(&self, shard: ShardId) -> Option<Arc<Handle>> {
        self.shards.get(shard)
    }

    pub(crate) fn ports(&self) -> &Ports {
        &self.ports
    }
}

pub(crate) fn lock(recent: &Mutex<RecentBatches>) -> MutexGuard<'_, RecentBatches> {
    recent.lock().unwrap_or_else(PoisonError::into_inner)
}

fn failure(error: HistoryError) -> Failure {
    match error {
        HistoryError::NotFound => Failure::NotFound("the history of the run no longer exists".into()),
        HistoryError::DataLoss(what) => Failure::Damaged(format!("history cannot be read: {what}")),
        HistoryError::Unavailable(why) => Failure::Unavailable(why.0),
    }
}

/// A pass over 17 million runs then takes a day.
const DEFAULT_SCRUB_RATE: u32 = 200;

/// Tasks per read when counting a peer's backlog.
const BACKLOG_PAGE_SIZE: usize = 128;

/// Events per read when a range begins within a batch.
const EVENT_PAGE_SIZE: usize = 1000;
