//! The handle to the shards, for the other parts of the process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use replicator::{
    history::branch::BranchRange,
    ids::{EventId, NamespaceId, RunKey, ShardId, WorkflowKey},
    io::{Failure, Load, Loaded, Reply, Request, RunView},
    namespace::Namespace,
    shard::{Confirmation, Standing},
    time::Timestamp,
    version::ClusterName,
    workflow::transaction::limits::Limits,
};
use store::HistoryError;
use tokio::sync::oneshot;

use crate::{
    event::Event,
    page::Events,
    ports::Ports,
    recent::Recent,
    room::Memory,
    shards::{Handle, Shards},
    watches::{RunWatch, Watches},
};

/// The handle to the shards of this host. Clones share them.
#[derive(Clone)]
pub struct History {
    shards: Arc<Shards>,
    ports: Ports,
    watches: Arc<Watches>,
}

impl History {
    /// The shards of a cluster that has `count` of them. This host has none before [`Self::hold`].
    #[must_use]
    pub fn new(count: u32, ports: Ports) -> Self {
        let watches = Arc::new(Watches::default());
        Self { shards: Shards::new(count, ports.clone(), Arc::clone(&watches)), ports, watches }
    }

    /// From now on, have these shards and no others. New ones are taken over, and answer as soon as they can. Those
    /// that leave finish their writes; callers that wait at them get [`Failure::Moved`].
    pub fn hold(&self, shards: &BTreeSet<ShardId>) {
        self.shards.hold(shards);
    }

    /// The same with all shards of the cluster.
    pub fn hold_all(&self) {
        self.hold(&(1..=self.shard_count()).map(ShardId).collect());
    }

    /// The shards of this host.
    #[must_use]
    pub fn held(&self) -> BTreeSet<ShardId> {
        self.shards.all().into_keys().collect()
    }

    /// The shards of this host that panic again and again. Each starts again after a backoff.
    #[must_use]
    pub fn failing(&self) -> Vec<ShardId> {
        self.shards.failing()
    }

    /// How often a shard of this host has panicked.
    #[must_use]
    pub fn panic_count(&self) -> u64 {
        self.shards.panic_count()
    }

    /// A sentence about the shards that keep failing, if there are any.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        match self.failing()[..] {
            [] => None,
            [shard] => Some(format!("shard {} keeps failing", shard.0)),
            [first, ref others @ ..] => Some(format!("shard {} and {} more keep failing", first.0, others.len())),
        }
    }

    /// Wait until this host has none of these shards, and all their writes are finished.
    pub async fn released(&self, shards: &[ShardId]) {
        for shard in shards {
            self.shards.released(*shard).await;
        }
    }

    /// Send a request to the workflow's shard and wait for the answer. What the answer promises is durable.
    ///
    /// This always ends: a shard that is not here answers [`Failure::Moved`], and one that has stopped
    /// [`Failure::Unavailable`]. When too many requests wait on this host, the answer is
    /// [`Failure::ResourceExhausted`]. If the caller stops waiting, a question is cancelled; everything else is
    /// still carried out.
    pub async fn call(&self, request: Request) -> Reply {
        self.shards.call(request).await
    }

    /// Stored batches of the view's current branch with the events from `first` to before `end`, oldest first, until
    /// there are `max_events`. Batches are never split, so the first one may begin before `first`. Recent batches come
    /// from memory.
    ///
    /// # Errors
    ///
    /// [`Failure::NotFound`] when the run is gone, [`Failure::Unavailable`] when the store cannot answer.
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
            // The stretch begins within a batch. So read from an earlier event, and leave out what was not asked for.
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
            let page = self.ports.store.read_history(shard, &view.run.workflow, branch, start, end, PAGE).await;
            let page = page.map_err(failure)?;
            batches.extend(page.batches.into_iter().filter(|batch| batch.node.next > first).map(|batch| batch.events));
            from = page.next;
        }
        Ok(Events { batches, next: None })
    }

    /// The same, newest batch first: batches that hold events before `end`.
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

    /// Watch a run. Begin to watch before reading the run's view: then no change is missed in between.
    #[must_use]
    pub fn watch(&self, run: &RunKey) -> RunWatch {
        self.watches.watch(self.shard_of(&run.workflow), run)
    }

    /// Give every shard the present record of a namespace, also those that come later. They act on it at once, above
    /// all on a failover.
    pub fn put_namespace(&self, namespace: &Namespace) {
        self.shards.put_namespace(namespace);
    }

    /// Have every shard report through [`Ports::handover`] when `to` is near enough to take over a namespace.
    pub fn watch_handover(&self, namespace: NamespaceId, to: &ClusterName) {
        // A shard that has stopped reports nothing, and the handover ends by its time limit.
        self.shards.tell(|| Event::WatchHandover(namespace, to.clone()));
    }

    /// Matching has lost some tasks: have every shard offer its tasks again.
    pub fn offer_again(&self) {
        self.shards.tell(|| Event::OfferAgain);
    }

    /// What peers lack, from every shard that answers. At most `limit` tasks are counted that are only in the store. If
    /// there are more, [`Standing::stored`] is still set.
    pub async fn standings(&self, limit: usize) -> BTreeMap<ShardId, Vec<Standing>> {
        let mut standings = self.ask(Event::Standings).await;
        for (shard, of_shard) in &mut standings {
            // A shard without a range waits for its store. A read would wait, too.
            for standing in of_shard.iter_mut().filter(|standing| standing.has_range()) {
                self.count_stored(*shard, standing, limit).await;
            }
        }
        standings
    }

    /// Count what a peer lacks and memory does not hold.
    async fn count_stored(&self, shard: ShardId, standing: &mut Standing, limit: usize) {
        let (mut after, mut counted) = (standing.acked, 0);
        while let Some(last) = standing.stored {
            let page = (limit - counted).min(BACKLOG);
            if page == 0 {
                return;
            }
            let Loaded::Backlog(rows) = self.ports.store.load(shard, Load::Backlog { after, limit: page }).await else {
                return;
            };
            counted += rows.len();
            let is_all = rows.len() < page || rows.last().is_some_and(|row| row.task.key.id >= last);
            after = rows.last().map_or(after, |row| row.task.key.id);
            for row in rows.iter().filter(|row| row.task.key.id <= last && row.task.is_for(standing.peer)) {
                standing.exposures.entry(row.task.run.workflow.namespace).or_default().add(row);
            }
            standing.stored = standing.stored.filter(|_| !is_all);
        }
    }

    /// For every shard that answers: whether it has had a full resend of a namespace.
    pub async fn told(&self, namespace: NamespaceId) -> BTreeMap<ShardId, bool> {
        self.ask(|answer| Event::IsSeeded(namespace, answer)).await
    }

    /// For every shard that answers: how the writes of a namespace are confirmed.
    pub async fn confirmations(&self, namespace: NamespaceId) -> BTreeMap<ShardId, Confirmation> {
        self.ask(|answer| Event::Confirmation(namespace, answer)).await
    }

    /// Clusters whose writes to a namespace may be missing in some shard. Neither this cluster nor the active one is
    /// among them.
    pub async fn unheard(&self, namespace: NamespaceId) -> BTreeSet<ClusterName> {
        let unheard = self.ask(|answer| Event::Unheard(namespace, answer)).await;
        unheard.into_values().flatten().collect()
    }

    /// For each shard and namespace: how many runs wait for the archives, and since when.
    pub async fn unarchived(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        self.ask(Event::Unarchived).await.into_values().flatten()
    }

    /// Other hosts declared this one dead, and may have taken its shards: have every shard be taken again.
    pub fn doubt(&self) {
        self.shards.tell(|| Event::Doubt);
    }

    /// Ask every shard of this host. Those that have stopped do not answer.
    pub(crate) async fn ask<T>(&self, event: impl Fn(oneshot::Sender<T>) -> Event) -> BTreeMap<ShardId, T> {
        let mut answers = BTreeMap::new();
        for (shard, handle) in self.shards.all() {
            let (answer, reply) = oneshot::channel();
            if handle.events.send(event(answer)).is_ok()
                && let Ok(reply) = reply.await
            {
                answers.insert(shard, reply);
            }
        }
        answers
    }

    /// What the shards of this host have in memory.
    #[must_use]
    pub fn memory(&self) -> Memory {
        self.shards.room().memory()
    }

    /// Limit the bytes that the workflows of all shards take in memory; `None`: the default.
    pub fn limit_cache(&self, bytes: Option<usize>) {
        self.shards.room().limit_cache(bytes);
    }

    /// Limit how large runs may grow, where this cluster decides.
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

    /// Stop the shards. Callers of requests under way get no answer.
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

pub(crate) fn lock(recent: &Mutex<Recent>) -> MutexGuard<'_, Recent> {
    recent.lock().unwrap_or_else(PoisonError::into_inner)
}

fn failure(error: HistoryError) -> Failure {
    match error {
        HistoryError::NotFound => Failure::NotFound("the history of the run is gone".into()),
        HistoryError::DataLoss(what) => Failure::Unavailable(format!("history cannot be read: {what}")),
        HistoryError::Unavailable(why) => Failure::Unavailable(why.0),
    }
}

/// Tasks per read when counting what peers lack.
const BACKLOG: usize = 128;

/// Events per read when a stretch begins within a batch.
const PAGE: usize = 1000;
