//! All task queues of a cluster, and the work and polls that wait in them.

mod locality;
mod rerouting;
mod shares;
mod stored;

#[cfg(test)]
mod tests;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use replicator_types::{
    ids::NamespaceId,
    io::Dispatch,
    routing::{DispatchDirective, Routing, Routings},
    time::Timestamp,
};

pub use self::shares::Sharing;
use crate::{
    backlog::Rank,
    demand::{HostId, RemoteDemand},
    ids::{PollerId, QueryId, Serial, TaskName},
    key::{MAX_NAME_BYTES, QueueKey, QueueKind},
    pollers::Poller,
    queue::{Description, Queue, Step},
    throttle::Throttle,
};

/// Matches tasks and queries with polls.
///
/// In a multi-host cluster each host has its own instances, holding its partitions of every queue. Work stays where it
/// is; polls move. When work waits here without a poll, the poller demand is announced to the other hosts
/// ([`poll_demand_change`](Self::poll_untold)). Their demand arrives through [`set_remote_demand`](Self::want). A poll that finds no work
/// here is immediately redirected to a host with demand. So once all hosts know each other's demand, no poll waits on
/// one host while another has work for it.
///
/// Methods named by verbs are requests, `handle_timeout` advances time, `poll_output` returns the actions to perform,
/// and `poll_timeout` returns the next deadline. After each input, drain all outputs before the next input. Time may go
/// backwards, as clocks do: only ages and rates depend on it. Every method takes logarithmic time, plus a cost for each
/// task or poll that it moves.
#[derive(Debug, Default)]
pub struct TaskQueues {
    /// Loaded on first use, and unloaded when idle.
    queues: BTreeMap<Arc<QueueKey>, Queue>,
    /// Every task that was offered and neither taken nor withdrawn.
    tasks: BTreeMap<TaskName, Task>,
    /// For some of them, how many tasks wait behind them in their shard's store.
    stored: BTreeMap<TaskName, usize>,
    /// The queue of every waiting poll.
    polls: BTreeMap<PollerId, Arc<QueueKey>>,
    /// The number of waiting polls per namespace and kind of call.
    poll_counts: BTreeMap<(NamespaceId, QueueKind), usize>,
    /// Every pending query.
    queries: BTreeMap<QueryId, Query>,
    /// Deferred tasks, by the time at which they are requeued.
    deferred: BTreeMap<(Timestamp, Serial), TaskName>,
    /// Rate-limited queues, by the time at which their limiter allows the next task.
    throttled: BTreeSet<(Timestamp, Arc<QueueKey>)>,
    /// When to check whether a queue is idle; one entry per queue.
    checks: BTreeSet<(Timestamp, Arc<QueueKey>)>,
    /// Which worker versions get tasks, and the operators' queue configuration.
    routings: Routings,
    /// Rate limits of queues that operators have configured, by unversioned key.
    throttles: BTreeMap<QueueKey, Throttle>,
    /// The namespaces that are split.
    sharings: BTreeMap<NamespaceId, Sharing>,
    /// The poller demand of other hosts.
    remote_demand: RemoteDemand,
    /// Whether other hosts own partitions of the queues.
    is_shared: bool,
    /// Queues whose poller demand has not been announced to other hosts yet; empty unless queues are shared.
    demand_changes: BTreeSet<Arc<QueueKey>>,
    outputs: VecDeque<Output>,
    /// Numbers pollers, tasks and queries in arrival order.
    sequence: u64,
    /// The gap between two ids. The ids in it belong to the other stripes.
    skipped: u64,
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// A poll has completed and was dequeued.
    PollCompleted(PollerId, Matched),
    /// No worker can serve the query. It was dequeued.
    NoPoller(QueryId),
    /// The query's queue is on another host. The query was dequeued.
    Moved(QueryId),
}

/// The result of a poll.
#[derive(Clone, Debug, PartialEq)]
pub enum Matched {
    /// A task.
    Task(DispatchedTask),
    /// A query, and the queue that it was dispatched from.
    Query(QueryId, Arc<QueueKey>),
    /// No work: the worker or this host is shutting down.
    Nothing,
    /// The queue is on another host: poll there.
    Moved,
    /// Another host has work: poll there.
    Redirected(HostId),
}

/// A dispatched task, which must be requeued or released.
#[derive(Clone, Debug, PartialEq)]
pub struct DispatchedTask {
    /// The task.
    pub name: TaskName,
    /// The offer.
    pub serial: Serial,
    /// Attempt that was offered.
    pub attempt: i32,
    /// The queue that the task was dispatched from. A workflow task from a normal queue needs the full history.
    pub queue: Arc<QueueKey>,
    /// When the attempt became ready.
    pub scheduled_time: Timestamp,
    /// How many tasks are left in the queue.
    pub backlog: usize,
    /// How long the poll had waited.
    pub waited: Duration,
    /// Whether the poll arrived before the task (a sync match).
    pub is_sync: bool,
    /// Whether the worker may be advised to scale up its pollers.
    pub may_scale_up: bool,
}

/// Why a poll cannot wait here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PollRefused {
    /// The queue name is empty or longer than [`MAX_NAME_BYTES`]; retrying does not help.
    BadName,
    /// [`MAX_POLLS`] polls of the namespace are already waiting; retry later.
    TooMany,
    /// The queue is on another host: poll there.
    Moved,
    /// Another host has work: poll there.
    Redirected(HostId),
}

#[derive(Debug)]
struct Task {
    serial: Serial,
    attempt: i32,
    /// The queue partition that the task was offered to.
    partition: u32,
    scheduled_time: Timestamp,
    /// The queue that the task was offered to.
    origin: Arc<QueueKey>,
    /// The queue that gets the task when `origin`, a sticky queue, is abandoned.
    normal: Option<Arc<QueueKey>>,
    directions: DispatchDirective,
    rank: Rank,
    place: Place,
}

/// Where a task is.
#[derive(Debug)]
enum Place {
    Backlog(Arc<QueueKey>),
    Deferred(Timestamp),
    Dispatched,
    /// Dispatched, and offered again since. The response that its worker is about to get may predate that offer.
    Reoffered,
}

#[derive(Debug)]
struct Query {
    queue: Arc<QueueKey>,
    arrived: Timestamp,
}

impl TaskQueues {
    /// Creates an instance with no queues.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an instance with no queues. Ids of pollers, tasks and queries start above `sequence`.
    #[must_use]
    pub fn starting_at(sequence: u64) -> Self {
        Self { sequence, ..Self::default() }
    }

    /// Like [`Self::starting_at`], for instance `index` of `count`. No two of them use the same id.
    pub(crate) fn one_of(count: usize, index: usize, sequence: u64) -> Self {
        Self { skipped: count as u64 - 1, ..Self::starting_at(sequence + index as u64) }
    }

    /// Offers a shard's task to a partition of its queue. If the same attempt is already in the same queue, nothing
    /// changes. An offer with a different attempt or different `directions` replaces the earlier one.
    pub fn offer(&mut self, now: Timestamp, dispatch: Dispatch, partition: u32) {
        let (origin, normal) = QueueKey::for_dispatch(&dispatch);
        let attempt = dispatch.attempt;
        let name = TaskName { run: dispatch.run, scheduled: dispatch.scheduled };
        let directions = dispatch.directive;
        self.stored.remove(&name);
        let (version, rank) = rerouting::version_and_rank(
            Routing::of(&self.routings, origin.namespace),
            &name,
            normal.as_ref().unwrap_or(&origin),
            &directions,
        );
        let (origin, normal) = (origin.for_version(version.clone()), normal.map(|key| key.for_version(version)));
        if let Some(known) = self.tasks.get_mut(&name) {
            if known.attempt == attempt && *known.origin == origin && known.directions == directions {
                known.partition = partition;
                if matches!(known.place, Place::Dispatched) {
                    known.place = Place::Reoffered;
                }
                return;
            }
            self.remove(&name);
        }
        let (origin, normal) = (self.intern(origin), normal.map(|key| self.intern(key)));
        let (serial, scheduled_time) = (Serial(self.next()), dispatch.scheduled_time);
        let level = rank.level;
        // The task counts as dispatched until it is placed.
        let task = Task {
            serial,
            attempt,
            partition,
            scheduled_time,
            origin,
            normal,
            directions,
            rank,
            place: Place::Dispatched,
        };
        self.tasks.insert(name.clone(), task);
        let key = self.place(now, name);
        self.queue(&key).count(now, level, 1);
    }

    /// Withdraws a shard's task. If it was already dispatched, the worker's start will find it stale.
    pub fn withdraw(&mut self, name: &TaskName) {
        self.remove(name);
    }

    /// Releases a dispatched task that a worker has started or that was stale. A stale task that its shard has offered
    /// again in the meantime is requeued for the next worker.
    pub fn release(&mut self, now: Timestamp, dispatched: &DispatchedTask, was_started: bool) {
        if !was_started {
            self.return_permit(now, &dispatched.queue);
        }
        match self.tasks.get(&dispatched.name).filter(|task| task.serial == dispatched.serial) {
            Some(Task { place: Place::Reoffered, .. }) if !was_started => {
                drop(self.place(now, dispatched.name.clone()))
            }
            Some(_) => self.remove(&dispatched.name),
            None => {}
        }
    }

    /// Requeues a dispatched task that reached no worker or could not be started yet. It becomes available after
    /// `after`, at its original position.
    pub fn requeue(&mut self, now: Timestamp, dispatched: &DispatchedTask, after: Duration) {
        self.return_permit(now, &dispatched.queue);
        let Some(task) = self.tasks.get_mut(&dispatched.name).filter(|task| task.serial == dispatched.serial) else {
            return;
        };
        assert!(matches!(task.place, Place::Dispatched | Place::Reoffered), "only a dispatched task can be requeued");
        if after.is_zero() {
            self.place(now, dispatched.name.clone());
        } else {
            let until = now + after;
            task.place = Place::Deferred(until);
            self.deferred.insert((until, dispatched.serial), dispatched.name.clone());
        }
    }

    /// Registers a worker's poll of a queue.
    ///
    /// # Errors
    ///
    /// [`PollRefused`]; nothing has changed.
    pub fn poll(&mut self, now: Timestamp, key: QueueKey, poller: Poller) -> Result<PollerId, PollRefused> {
        if key.name.is_empty() || MAX_NAME_BYTES < key.name.len() {
            return Err(PollRefused::BadName);
        }
        let count = self.poll_counts.entry(poll_limit_key(&key)).or_default();
        if MAX_POLLS <= *count {
            return Err(PollRefused::TooMany);
        }
        *count += 1;
        let key = self.load(now, key);
        let id = PollerId(self.next());
        self.polls.insert(id, key.clone());
        self.queue(&key).enter(now, id, poller);
        self.configure(now, &key);
        self.pump(now, &key);
        Ok(id)
    }

    /// Removes a poll whose wait has ended. Returns whether it was still waiting. If not, its response is in flight.
    pub fn leave(&mut self, now: Timestamp, id: PollerId) -> bool {
        let Some(key) = self.polls.remove(&id) else { return false };
        self.queue(&key).leave(now, id);
        self.forget_poll(&key);
        self.check_demand(&key);
        true
    }

    /// Handles the disconnection of a poll's caller. The poll may have completed just before.
    pub fn handle_disconnect(&mut self, now: Timestamp, id: PollerId, key: &QueueKey) {
        self.leave(now, id);
        if key.kind == QueueKind::Sticky
            && let Some(queue) = self.queues.get_mut(key)
        {
            queue.handle_disconnect();
        }
    }

    /// Handles the shutdown of a sticky queue's worker. Its backlog moves to the normal queues immediately.
    pub fn shutdown_worker(&mut self, now: Timestamp, namespace: NamespaceId, sticky: &str) {
        if let Some(sharing) = self.sharings.get_mut(&namespace) {
            sharing.borrowed_sticky_queues.remove(sticky);
        }
        for key in self.versions(&QueueKey::new(namespace, QueueKind::Sticky, sticky)) {
            self.abandon_sticky_queue(now, &key);
        }
    }

    fn abandon_sticky_queue(&mut self, now: Timestamp, key: &QueueKey) {
        let queue = self.queue(key);
        let (pollers, tasks) = (queue.evict(), queue.take_backlog());
        let queries = queue.take_queries();
        for id in pollers {
            self.polls.remove(&id).expect("a waiting query is registered");
            self.forget_poll(key);
            self.outputs.push_back(Output::PollCompleted(id, Matched::Nothing));
        }
        for name in tasks {
            self.place(now, name);
        }
        for id in queries {
            self.queries.remove(&id).expect("a waiting query is registered");
            self.outputs.push_back(Output::NoPoller(id));
        }
    }

    /// Handles the shutdown of this host: every poll ends without work, and every query fails for lack of a poller.
    pub fn shutdown(&mut self) {
        for queue in self.queues.values_mut() {
            let polls = queue.evict().into_iter().map(|id| Output::PollCompleted(id, Matched::Nothing));
            self.outputs.extend(polls);
            queue.take_queries().for_each(drop);
        }
        self.polls.clear();
        self.poll_counts.clear();
        self.outputs.extend(std::mem::take(&mut self.queries).into_keys().map(Output::NoPoller));
    }

    /// Drops whatever this host no longer owns after task queues have moved between hosts. A task belongs to the owner
    /// of its normal queue's partition, everything else to the owner of the queue itself. Dropped polls and queries are
    /// notified. Shards offer their tasks again to the new owners.
    pub fn retain(
        &mut self,
        is_task_kept: impl Fn(NamespaceId, &str, u32) -> bool,
        is_kept: impl Fn(NamespaceId, &str) -> bool,
        is_host_kept: impl Fn(HostId) -> bool,
    ) {
        self.remote_demand.retain(|key| is_kept(key.namespace, &key.name), is_host_kept);
        let is_task_gone = |task: &Task| {
            let normal = task.normal.as_ref().unwrap_or(&task.origin);
            !is_task_kept(normal.namespace, &normal.name, task.partition)
        };
        let tasks: Vec<TaskName> =
            self.tasks.iter().filter(|(_, task)| is_task_gone(task)).map(|(name, _)| name.clone()).collect();
        for name in tasks {
            self.remove(&name);
        }
        let is_queue_gone = |(key, queue): &(&Arc<QueueKey>, &Queue)| {
            !is_kept(key.namespace, queue.normal.as_deref().unwrap_or(&key.name))
        };
        let queues: Vec<_> = self.queues.iter().filter(is_queue_gone).map(|(key, _)| key.clone()).collect();
        for key in queues {
            let queue = self.queue(&key);
            let (pollers, queries) = (queue.evict(), Vec::from_iter(queue.take_queries()));
            for id in pollers {
                self.polls.remove(&id).expect("a waiting query is registered");
                self.forget_poll(&key);
                self.outputs.push_back(Output::PollCompleted(id, Matched::Moved));
            }
            for id in queries {
                self.queries.remove(&id).expect("a waiting query is registered");
                self.outputs.push_back(Output::Moved(id));
            }
            self.check_demand(&key);
        }
    }

    /// Sets whether other hosts also own partitions of the queues. If so, the local poller demand is announced to them.
    pub fn set_shared(&mut self, is_shared: bool) {
        self.is_shared = is_shared;
        self.demand_changes.clear();
        self.reannounce_demand();
    }

    /// Announces the local poller demand again, because some hosts may not know it.
    pub fn reannounce_demand(&mut self) {
        let should_announce = |queue: &Queue| 0 < queue.poller_demand() || 0 < queue.announced_demand;
        let queues = self.queues.iter().filter(|(key, queue)| key.is_shared() && should_announce(queue));
        if self.is_shared {
            self.demand_changes.extend(queues.map(|(key, _)| key.clone()));
        }
    }

    /// The next queue whose [poller demand](Self::lacking) must be announced to other hosts.
    pub fn poll_demand_change(&mut self) -> Option<Arc<QueueKey>> {
        let key = self.demand_changes.pop_first()?;
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.announced_demand = queue.poller_demand();
        }
        Some(key)
    }

    /// Whether the poller demand of any queue must be announced to other hosts.
    #[must_use]
    pub fn has_demand_changes(&self) -> bool {
        !self.demand_changes.is_empty()
    }

    /// How many more pollers of a queue would get work here immediately.
    #[must_use]
    pub fn poller_demand(&self, key: &QueueKey) -> usize {
        self.queues.get(key).map_or(0, Queue::poller_demand)
    }

    /// Records the poller demand of a queue on another host.
    pub fn set_remote_demand(&mut self, now: Timestamp, key: QueueKey, host: HostId, count: usize) {
        let key = self.intern(key);
        self.remote_demand.put(&key, host, count);
        self.pump(now, &key);
    }

    /// Enqueues a query for the workers of a queue. It waits for a poll, except at a sticky queue whose worker has not
    /// polled recently, because any other worker can serve it.
    pub fn query(&mut self, now: Timestamp, key: QueueKey) -> Option<QueryId> {
        if key.kind == QueueKind::Sticky && !self.is_polled(now, &key) {
            return None;
        }
        let key = self.load(now, key);
        let id = QueryId(self.next());
        self.queries.insert(id, Query { queue: key.clone(), arrived: now });
        self.queue(&key).put_query(now, now, id);
        self.pump(now, &key);
        Some(id)
    }

    /// Requeues a dispatched query that reached no worker.
    pub fn requeue_query(&mut self, now: Timestamp, id: QueryId) {
        let Some(query) = self.queries.get(&id) else { return };
        let (key, arrived) = (query.queue.clone(), query.arrived);
        self.load(now, (*key).clone());
        if key.kind == QueueKind::Sticky && !self.is_polled(now, &key) {
            self.queries.remove(&id);
            self.outputs.push_back(Output::NoPoller(id));
        } else {
            self.queue(&key).put_query(now, arrived, id);
            self.pump(now, &key);
        }
    }

    /// Whether a query is still waiting at a queue that no worker has polled recently.
    #[must_use]
    pub fn has_no_poller(&self, now: Timestamp, id: QueryId) -> bool {
        self.queries.get(&id).is_some_and(|query| {
            let waits = |queue: &Queue| queue.holds_query(query.arrived, id);
            self.queues.get(&query.queue).is_some_and(waits) && !self.is_polled(now, &query.queue)
        })
    }

    fn is_polled(&self, now: Timestamp, key: &QueueKey) -> bool {
        self.queues.get(key).is_some_and(|queue| queue.is_polled(now, key.kind)) || self.is_borrowed(key)
    }

    /// Removes a query that no worker has got. Returns whether it was still waiting.
    pub fn withdraw_query(&mut self, id: QueryId) -> bool {
        let waits = |query: &Query| self.queues.get(&query.queue).is_some_and(|it| it.holds_query(query.arrived, id));
        let is_waiting = self.queries.get(&id).is_some_and(waits);
        if is_waiting {
            self.end_query(id);
        }
        is_waiting
    }

    /// Removes a query that got its response or whose caller has gone.
    pub fn end_query(&mut self, id: QueryId) {
        if let Some(query) = self.queries.remove(&id)
            && let Some(queue) = self.queues.get_mut(&query.queue)
        {
            queue.remove_query(query.arrived, id);
            self.check_demand(&query.queue);
        }
    }

    /// Describes a queue for operators, without loading it.
    pub fn describe(&mut self, now: Timestamp, key: &QueueKey) -> Description {
        let mut description = self.queues.get_mut(key).map(|queue| queue.describe(now)).unwrap_or_default();
        self.add_stored(key, &mut description);
        description
    }

    /// How many queues are loaded.
    #[must_use]
    pub fn loaded(&self) -> usize {
        self.queues.len()
    }

    /// How many polls are waiting.
    #[must_use]
    pub fn pending_polls(&self) -> usize {
        self.polls.len()
    }

    /// How many tasks were offered and neither taken nor withdrawn, or wait behind those.
    #[must_use]
    pub fn pending_tasks(&self) -> usize {
        self.stored.values().fold(self.tasks.len(), |sum, count| sum.saturating_add(*count))
    }

    /// The queues in which tasks wait and that no worker has polled lately, except sticky ones, whose tasks fall back.
    pub fn without_workers(&self, now: Timestamp) -> impl Iterator<Item = &QueueKey> {
        let normal = self.queues.iter().filter(|(key, _)| key.kind != QueueKind::Sticky);
        normal
            .filter(move |(key, queue)| 0 < queue.backlog.len() && !queue.is_polled(now, key.kind))
            .map(|(key, _)| &**key)
    }

    /// The namespace's queues in which work waits for a poll.
    pub fn awaiting_polls(&self, namespace: NamespaceId) -> impl Iterator<Item = &QueueKey> {
        self.queues
            .iter()
            .filter(move |(key, queue)| key.namespace == namespace && 0 < queue.poller_demand())
            .map(|(key, _)| &**key)
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        while let Some(((until, _), _)) = self.deferred.first_key_value()
            && *until <= now
        {
            let (_, name) = self.deferred.pop_first().expect("seen");
            self.place(now, name);
        }
        while let Some((moment, _)) = self.throttled.first()
            && *moment <= now
        {
            let (_, key) = self.throttled.pop_first().expect("seen");
            if let Some(queue) = self.queues.get_mut(&key) {
                queue.wake = None;
            }
            self.pump(now, &key);
        }
        while let Some(key) = self.remote_demand.poll_due(now) {
            self.pump(now, &key);
        }
        while let Some((moment, _)) = self.checks.first()
            && *moment <= now
        {
            let (_, key) = self.checks.pop_first().expect("seen");
            let queue = self.queue(&key);
            let unload = queue.last_used + IDLE_TIMEOUT;
            if !queue.is_empty() {
                self.checks.insert((now + IDLE_TIMEOUT, key));
            } else if now < unload {
                self.checks.insert((unload, key));
            } else {
                self.queues.remove(&key);
            }
        }
    }

    /// The next output, oldest first.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        let deferred = self.deferred.first_key_value().map(|((until, _), _)| *until);
        let throttled = self.throttled.first().map(|(moment, _)| *moment);
        let check = self.checks.first().map(|(moment, _)| *moment);
        [deferred, throttled, check, self.remote_demand.poll_timeout()].into_iter().flatten().min()
    }

    /// Put a task into the queue where it belongs now, and return that queue.
    fn place(&mut self, now: Timestamp, name: TaskName) -> Arc<QueueKey> {
        let task = &self.tasks[&name];
        let key = match &task.normal {
            Some(normal) if !self.is_polled(now, &task.origin) => normal.clone(),
            _ => task.origin.clone(),
        };
        let (rank, age) = (task.rank.clone(), (task.scheduled_time, task.serial));
        let key = self.load(now, (*key).clone());
        self.queue(&key).put_task(now, &rank, age, name.clone());
        self.tasks.get_mut(&name).expect("seen").place = Place::Backlog(key.clone());
        self.pump(now, &key);
        key
    }

    /// Remove a task, wherever it is.
    fn remove(&mut self, name: &TaskName) {
        let Some(task) = self.tasks.remove(name) else { return };
        self.stored.remove(name);
        match task.place {
            Place::Backlog(key) => {
                self.queue(&key).backlog.remove(&task.rank, (task.scheduled_time, task.serial));
                self.check_demand(&key);
            }
            Place::Deferred(until) => drop(self.deferred.remove(&(until, task.serial))),
            Place::Dispatched | Place::Reoffered => {}
        }
    }

    /// Matches as much as possible in a queue, and redirects idle polls to hosts with poller demand.
    fn pump(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        self.match_waiting(now, key);
        self.redirect_idle_polls(now, key);
        self.check_demand(key);
    }

    fn redirect_idle_polls(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        while let spare @ 1.. = queue.idle_polls()
            && let Some((host, count)) = self.remote_demand.take(now, key, spare)
        {
            for id in queue.take_polls(now, count) {
                self.polls.remove(&id).expect("a waiting poll is registered");
                forget_poll(&mut self.poll_counts, key);
                self.outputs.push_back(Output::PollCompleted(id, Matched::Redirected(host)));
            }
        }
    }

    /// Marks a queue for announcement if its poller demand has changed enough.
    fn check_demand(&mut self, key: &QueueKey) {
        if self.is_shared
            && key.is_shared()
            && let Some((key, queue)) = self.queues.get_key_value(key)
            && queue.should_announce_demand()
        {
            self.demand_changes.insert(key.clone());
        }
    }

    fn match_waiting(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        let mut open = Throttle::default();
        let throttle = self.throttles.get_mut(&key.for_version(None)).unwrap_or(&mut open);
        loop {
            let (id, matched) = match queue.step(now, throttle) {
                Step::Nothing => return,
                Step::At(moment) => {
                    if queue.wake.is_none_or(|wake| moment < wake) {
                        if let Some(later) = queue.wake.replace(moment) {
                            self.throttled.remove(&(later, key.clone()));
                        }
                        self.throttled.insert((moment, key.clone()));
                    }
                    return;
                }
                Step::Query(id, query) => (id, Matched::Query(query, key.clone())),
                Step::Task(id, since, name, serial) => {
                    let task = self.tasks.get_mut(&name).expect("a waiting poll is registered");
                    assert_eq!(task.serial, serial, "only the latest offer of a task is in the backlog");
                    task.place = Place::Dispatched;
                    let dispatched = DispatchedTask {
                        name,
                        serial,
                        attempt: task.attempt,
                        queue: key.clone(),
                        scheduled_time: task.scheduled_time,
                        backlog: queue.backlog.len(),
                        may_scale_up: queue.may_scale_up(now),
                        waited: now.since(since),
                        is_sync: id.0 < serial.0,
                    };
                    (id, Matched::Task(dispatched))
                }
            };
            self.polls.remove(&id).expect("a waiting poll is registered");
            forget_poll(&mut self.poll_counts, key);
            self.outputs.push_back(Output::PollCompleted(id, matched));
        }
    }

    fn return_permit(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        if let Some(queue) = self.queues.get_mut(key) {
            queue.refund_token(self.throttles.get_mut(&key.for_version(None)).unwrap_or(&mut Throttle::default()));
            self.pump(now, key);
        }
    }

    fn forget_poll(&mut self, key: &QueueKey) {
        forget_poll(&mut self.poll_counts, key);
    }

    /// The queue of this name, loaded if necessary.
    fn load(&mut self, now: Timestamp, key: QueueKey) -> Arc<QueueKey> {
        if let Some((key, _)) = self.queues.get_key_value(&key) {
            return key.clone();
        }
        let key = Arc::new(key);
        self.queues.insert(key.clone(), Queue::new(now, self.rate_fraction(&key)));
        self.checks.insert((now + IDLE_TIMEOUT, key.clone()));
        key
    }

    /// The shared copy of a key, if its queue is loaded.
    fn intern(&self, key: QueueKey) -> Arc<QueueKey> {
        self.queues.get_key_value(&key).map_or_else(|| Arc::new(key), |(key, _)| key.clone())
    }

    fn queue(&mut self, key: &QueueKey) -> &mut Queue {
        self.queues.get_mut(key).expect("a queue stays loaded while anything waits in it")
    }

    fn next(&mut self) -> u64 {
        self.sequence += 1 + self.skipped;
        self.sequence
    }
}

fn forget_poll(poll_counts: &mut BTreeMap<(NamespaceId, QueueKind), usize>, key: &QueueKey) {
    let count = poll_counts.get_mut(&poll_limit_key(key)).expect("a waiting poll is counted");
    *count -= 1;
    if *count == 0 {
        poll_counts.remove(&poll_limit_key(key));
    }
}

/// The number of polls is limited for each namespace and kind of call.
fn poll_limit_key(key: &QueueKey) -> (NamespaceId, QueueKind) {
    (key.namespace, if key.kind == QueueKind::Sticky { QueueKind::Workflow } else { key.kind })
}

/// Maximum number of waiting polls per namespace and kind of call.
pub const MAX_POLLS: usize = 1200;

/// How long an idle queue stays loaded.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
