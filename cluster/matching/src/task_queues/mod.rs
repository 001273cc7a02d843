//! Every task queue of a cluster, and what waits in them.

mod rerouting;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use replicator_types::{
    ids::{EventId, NamespaceId, RunKey},
    io::Dispatch,
    routing::{Directions, Routing, Routings},
    time::Timestamp,
};

use crate::{
    backlog::Rank,
    key::{MAX_NAME_BYTES, QueueKey, QueueKind},
    pollers::Poller,
    queue::{Description, Queue, Step},
    throttle::Throttle,
    wants::{HostId, Wants},
};

/// Matches tasks and queries with polls.
///
/// In a cluster of several hosts each host has one of these, with its own part of every queue. Work stays where it is;
/// polls move. If work waits here without a poll, the other hosts are told how many are lacking
/// ([`poll_untold`](Self::poll_untold)). What they lack comes in by [`want`](Self::want). A poll without work here
/// moves at once to a host that wants it. So as soon as all hosts know of each other's wants, no poll waits on one host
/// while another one has work for it.
///
/// Verbs are requests, `handle_timeout` says that time has passed, `poll_output` returns what has to be done, and
/// `poll_timeout` when to come back. After any input take all outputs before the next input. Time may go backwards as
/// far as clocks do: only ages and rates depend on it. The cost of every method is logarithmic, plus something for each
/// task or poll that it moves.
#[derive(Debug, Default)]
pub struct TaskQueues {
    /// Loaded when first used, and unloaded when unused.
    queues: BTreeMap<Arc<QueueKey>, Queue>,
    /// Every task that was offered and neither taken nor withdrawn.
    tasks: BTreeMap<TaskName, Task>,
    /// The queue of every poll that waits.
    polls: BTreeMap<PollerId, Arc<QueueKey>>,
    /// How many of them each namespace has, with activities (`true`) counted separately.
    polls_of: BTreeMap<(NamespaceId, QueueKind), usize>,
    /// Every query that was asked and is not over.
    queries: BTreeMap<QueryId, Query>,
    /// Deferred tasks, by when they come back.
    deferred: BTreeMap<(Timestamp, Serial), TaskName>,
    /// Queues whose limiter lets a task go at a moment.
    throttled: BTreeSet<(Timestamp, Arc<QueueKey>)>,
    /// When to check whether a queue is still used; one entry for each queue.
    checks: BTreeSet<(Timestamp, Arc<QueueKey>)>,
    /// Which versions of workers get tasks, and what operators have set for queues.
    routings: Routings,
    /// For queues that operators have configured, under their keys without a version.
    throttles: BTreeMap<QueueKey, Throttle>,
    /// The pollers that queues lack on other hosts.
    wants: Wants,
    /// Whether other hosts have parts of the queues.
    is_shared: bool,
    /// Queues whose number of lacking pollers other hosts do not know yet; empty unless queues are shared.
    untold: BTreeSet<Arc<QueueKey>>,
    outputs: VecDeque<Output>,
    /// Numbers pollers, tasks and queries in the order in which they come.
    sequence: u64,
}

/// Identifies a poll that waits.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct PollerId(u64);

/// Identifies one offer of a task. News of an older offer of the same task is ignored.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Serial(pub u64);

/// Identifies a query for as long as it is asked.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct QueryId(pub u64);

/// Names a task.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct TaskName {
    /// The run it belongs to.
    pub run: RunKey,
    /// The event that scheduled it.
    pub scheduled: EventId,
}

/// What has to be done.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// A poll is over. It no longer waits.
    Answer(PollerId, Matched),
    /// No worker can answer a query. It no longer waits.
    NoPoller(QueryId),
    /// The queue of a query is on another host. It no longer waits.
    Moved(QueryId),
}

/// The end of a poll.
#[derive(Clone, Debug, PartialEq)]
pub enum Matched {
    /// With a task.
    Task(HandedTask),
    /// With a query, which came through this queue.
    Query(QueryId, Arc<QueueKey>),
    /// Without work: the worker shuts down, or this host does.
    Nothing,
    /// The queue is on another host: poll there.
    Moved,
    /// Another host has work: poll there.
    Wanted(HostId),
}

/// A task that was handed out, and has to be returned or released.
#[derive(Clone, Debug, PartialEq)]
pub struct HandedTask {
    /// The task.
    pub name: TaskName,
    /// The offer.
    pub serial: Serial,
    /// Attempt that was offered.
    pub attempt: i32,
    /// The queue it came through. A workflow task that comes through a normal queue needs the whole history.
    pub queue: Arc<QueueKey>,
    /// When the attempt became ready.
    pub scheduled_time: Timestamp,
    /// How many tasks are left in the queue.
    pub backlog: usize,
    /// How long the poll had waited.
    pub waited: Duration,
    /// Whether the poll was there before the task.
    pub is_sync: bool,
    /// Whether the worker may be advised to poll more.
    pub may_advise: bool,
}

/// Why a poll cannot wait here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PollRefused {
    /// The name of the queue is empty or longer than [`MAX_NAME_BYTES`]; it stays so.
    BadName,
    /// [`MAX_POLLS`] polls of the namespace wait already; try later.
    TooMany,
    /// The queue is on another host: poll there.
    Moved,
    /// Another host has work: poll there.
    Wanted(HostId),
}

#[derive(Debug)]
struct Task {
    serial: Serial,
    attempt: i32,
    /// The partition of its queue that it was offered to.
    partition: u32,
    scheduled_time: Timestamp,
    /// The queue that it was offered to.
    origin: Arc<QueueKey>,
    /// The queue that gets it when `origin`, a sticky queue, is given up.
    normal: Option<Arc<QueueKey>>,
    directions: Directions,
    rank: Rank,
    place: Place,
}

/// Where a task is.
#[derive(Debug)]
enum Place {
    Backlog(Arc<QueueKey>),
    Deferred(Timestamp),
    Handed,
    /// Handed out, and offered again since. What its worker is about to hear may be older than that offer.
    Renewed,
}

#[derive(Debug)]
struct Query {
    queue: Arc<QueueKey>,
    arrived: Timestamp,
}

impl TaskQueues {
    /// Without any queue.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Without any queue. Ids of pollers, tasks and queries begin above `sequence`.
    #[must_use]
    pub fn starting_at(sequence: u64) -> Self {
        Self { sequence, ..Self::default() }
    }

    /// A shard offers a task for a worker, and says which partition of its queue gets it. If the same attempt is
    /// already in the same queue, nothing changes. Another attempt replaces it, and so do other directions.
    pub fn offer(&mut self, now: Timestamp, dispatch: Dispatch, partition: u32) {
        let (origin, normal) = QueueKey::of(&dispatch);
        let attempt = dispatch.attempt;
        let name = TaskName { run: dispatch.run, scheduled: dispatch.scheduled };
        let directions = dispatch.directions;
        let (version, rank) = rerouting::aim(
            Routing::of(&self.routings, origin.namespace),
            &name,
            normal.as_ref().unwrap_or(&origin),
            &directions,
        );
        let (origin, normal) = (origin.for_version(version.clone()), normal.map(|key| key.for_version(version)));
        if let Some(known) = self.tasks.get_mut(&name) {
            if known.attempt == attempt && *known.origin == origin && known.directions == directions {
                known.partition = partition;
                if matches!(known.place, Place::Handed) {
                    known.place = Place::Renewed;
                }
                return;
            }
            self.remove(&name);
        }
        let (origin, normal) = (self.intern(origin), normal.map(|key| self.intern(key)));
        let (serial, scheduled_time) = (Serial(self.next()), dispatch.scheduled_time);
        let level = rank.level;
        // It counts as handed out until it is placed.
        let task =
            Task { serial, attempt, partition, scheduled_time, origin, normal, directions, rank, place: Place::Handed };
        self.tasks.insert(name.clone(), task);
        let key = self.place(now, name);
        self.queue(&key).count(now, level);
    }

    /// A shard withdraws a task. If it was handed out, the worker's start will show that it is over.
    pub fn withdraw(&mut self, name: &TaskName) {
        self.remove(name);
    }

    /// A task that was handed out is done: a worker has started it, or it was stale. If it was stale, and its shard
    /// has offered it again meanwhile, it waits for the next worker.
    pub fn let_go(&mut self, now: Timestamp, handed: &HandedTask, was_started: bool) {
        if !was_started {
            self.return_permit(now, &handed.queue);
        }
        match self.tasks.get(&handed.name).filter(|task| task.serial == handed.serial) {
            Some(Task { place: Place::Renewed, .. }) if !was_started => drop(self.place(now, handed.name.clone())),
            Some(_) => drop(self.tasks.remove(&handed.name)),
            None => {}
        }
    }

    /// A task that was handed out reached no worker, or could not be started now. It is offered again after `after`, in
    /// its old order.
    pub fn give_back(&mut self, now: Timestamp, handed: &HandedTask, after: Duration) {
        self.return_permit(now, &handed.queue);
        let Some(task) = self.tasks.get_mut(&handed.name).filter(|task| task.serial == handed.serial) else { return };
        assert!(matches!(task.place, Place::Handed | Place::Renewed), "only what was handed out can be given back");
        if after.is_zero() {
            self.place(now, handed.name.clone());
        } else {
            let until = now + after;
            task.place = Place::Deferred(until);
            self.deferred.insert((until, handed.serial), handed.name.clone());
        }
    }

    /// A worker polls a queue.
    ///
    /// # Errors
    ///
    /// [`PollRefused`]; nothing has changed.
    pub fn poll(&mut self, now: Timestamp, key: QueueKey, poller: Poller) -> Result<PollerId, PollRefused> {
        if key.name.is_empty() || MAX_NAME_BYTES < key.name.len() {
            return Err(PollRefused::BadName);
        }
        let count = self.polls_of.entry(method(&key)).or_default();
        if MAX_POLLS <= *count {
            return Err(PollRefused::TooMany);
        }
        *count += 1;
        let key = self.load(now, key);
        let id = PollerId(self.next());
        self.polls.insert(id, key.clone());
        self.configure(now, &key, poller.share);
        self.queue(&key).enter(now, id, poller);
        self.pump(now, &key);
        Ok(id)
    }

    /// A poll has waited long enough. Answers whether it still waited. If not, its answer is on the way.
    pub fn leave(&mut self, now: Timestamp, id: PollerId) -> bool {
        let Some(key) = self.polls.remove(&id) else { return false };
        self.queue(&key).leave(now, id);
        self.forget_poll(&key);
        self.weigh(&key);
        true
    }

    /// The caller of a poll is gone. The poll may have been answered just before.
    pub fn lose(&mut self, now: Timestamp, id: PollerId, key: &QueueKey) {
        self.leave(now, id);
        if key.kind == QueueKind::Sticky
            && let Some(queue) = self.queues.get_mut(key)
        {
            queue.lose();
        }
    }

    /// The worker of a sticky queue shuts down. What waits there moves on at once.
    pub fn shutdown_worker(&mut self, now: Timestamp, namespace: NamespaceId, sticky: &str) {
        for key in self.versions(&QueueKey::new(namespace, QueueKind::Sticky, sticky)) {
            self.give_up(now, &key);
        }
    }

    fn give_up(&mut self, now: Timestamp, key: &QueueKey) {
        let queue = self.queue(key);
        let (pollers, tasks) = (queue.evict(), queue.take_backlog());
        let queries = queue.take_queries();
        for id in pollers {
            self.polls.remove(&id).expect("it waited");
            self.forget_poll(key);
            self.outputs.push_back(Output::Answer(id, Matched::Nothing));
        }
        for name in tasks {
            self.place(now, name);
        }
        for id in queries {
            self.queries.remove(&id).expect("it waited");
            self.outputs.push_back(Output::NoPoller(id));
        }
    }

    /// This host shuts down: every poll ends without work, and every query without a worker.
    pub fn shutdown(&mut self) {
        for queue in self.queues.values_mut() {
            let polls = queue.evict().into_iter().map(|id| Output::Answer(id, Matched::Nothing));
            self.outputs.extend(polls);
            queue.take_queries().for_each(drop);
        }
        self.polls.clear();
        self.polls_of.clear();
        self.outputs.extend(std::mem::take(&mut self.queries).into_keys().map(Output::NoPoller));
    }

    /// Task queues have moved between hosts: drop what does not belong here any more. A task belongs where its normal
    /// queue and partition are, everything else where the queue itself is. Polls and queries that are dropped are told
    /// so. Shards offer their tasks again, to the new hosts.
    pub fn keep(
        &mut self,
        is_task_kept: impl Fn(NamespaceId, &str, u32) -> bool,
        is_kept: impl Fn(NamespaceId, &str) -> bool,
        is_host_kept: impl Fn(HostId) -> bool,
    ) {
        self.wants.keep(|key| is_kept(key.namespace, &key.name), is_host_kept);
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
                self.polls.remove(&id).expect("it waited");
                self.forget_poll(&key);
                self.outputs.push_back(Output::Answer(id, Matched::Moved));
            }
            for id in queries {
                self.queries.remove(&id).expect("it waited");
                self.outputs.push_back(Output::Moved(id));
            }
            self.weigh(&key);
        }
    }

    /// Whether other hosts also have parts of the queues. They will be told which pollers are lacking here.
    pub fn share(&mut self, is_shared: bool) {
        self.is_shared = is_shared;
        self.untold.clear();
        self.tell_again();
    }

    /// Tell other hosts again which pollers are lacking here: some may not know.
    pub fn tell_again(&mut self) {
        let is_worth_telling = |queue: &Queue| 0 < queue.lacking() || 0 < queue.told;
        let queues = self.queues.iter().filter(|(key, queue)| key.is_shared() && is_worth_telling(queue));
        if self.is_shared {
            self.untold.extend(queues.map(|(key, _)| key.clone()));
        }
    }

    /// The next queue of which other hosts have to be told how many pollers it [lacks](Self::lacking).
    pub fn poll_untold(&mut self) -> Option<Arc<QueueKey>> {
        let key = self.untold.pop_first()?;
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.told = queue.lacking();
        }
        Some(key)
    }

    /// Whether other hosts have to be told of a queue.
    #[must_use]
    pub fn has_untold(&self) -> bool {
        !self.untold.is_empty()
    }

    /// How many more pollers of a queue would get work here at once.
    #[must_use]
    pub fn lacking(&self, key: &QueueKey) -> usize {
        self.queues.get(key).map_or(0, Queue::lacking)
    }

    /// A queue on another host lacks so many pollers.
    pub fn want(&mut self, now: Timestamp, key: QueueKey, host: HostId, count: usize) {
        let key = self.intern(key);
        self.wants.put(&key, host, count);
        self.pump(now, &key);
    }

    /// A caller sends a query to the workers of a queue. It waits for a poll, but not at a sticky queue whose worker
    /// has not polled lately: any other worker can answer.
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

    /// A query that was handed out reached no worker. It waits again.
    pub fn return_query(&mut self, now: Timestamp, id: QueryId) {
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

    /// Whether a query still waits at a queue that no worker has polled lately.
    #[must_use]
    pub fn is_forlorn(&self, now: Timestamp, id: QueryId) -> bool {
        self.queries.get(&id).is_some_and(|query| {
            let waits = |queue: &Queue| queue.holds_query(query.arrived, id);
            self.queues.get(&query.queue).is_some_and(waits) && !self.is_polled(now, &query.queue)
        })
    }

    fn is_polled(&self, now: Timestamp, key: &QueueKey) -> bool {
        self.queues.get(key).is_some_and(|queue| queue.is_polled(now, key.kind))
    }

    /// A query is over: it was answered, or its caller has gone.
    pub fn end_query(&mut self, id: QueryId) {
        if let Some(query) = self.queries.remove(&id)
            && let Some(queue) = self.queues.get_mut(&query.queue)
        {
            queue.remove_query(query.arrived, id);
            self.weigh(&query.queue);
        }
    }

    /// What an operator sees of a queue. This does not load the queue.
    pub fn describe(&mut self, now: Timestamp, key: &QueueKey) -> Description {
        self.queues.get_mut(key).map(|queue| queue.describe(now)).unwrap_or_default()
    }

    /// How many queues are loaded.
    #[must_use]
    pub fn loaded(&self) -> usize {
        self.queues.len()
    }

    /// How many polls wait.
    #[must_use]
    pub fn pending_polls(&self) -> usize {
        self.polls.len()
    }

    /// How many tasks were offered and neither taken nor withdrawn.
    #[must_use]
    pub fn pending_tasks(&self) -> usize {
        self.tasks.len()
    }

    /// Time has passed.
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
        while let Some(key) = self.wants.poll_due(now) {
            self.pump(now, &key);
        }
        while let Some((moment, _)) = self.checks.first()
            && *moment <= now
        {
            let (_, key) = self.checks.pop_first().expect("seen");
            let queue = self.queue(&key);
            let unload = queue.last_used + DISUSE;
            if !queue.is_empty() {
                self.checks.insert((now + DISUSE, key));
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
        [deferred, throttled, check, self.wants.poll_timeout()].into_iter().flatten().min()
    }

    /// Put a task into the queue where it belongs now, and return that queue.
    fn place(&mut self, now: Timestamp, name: TaskName) -> Arc<QueueKey> {
        let task = &self.tasks[&name];
        let is_origin_polled = || self.queues.get(&task.origin).is_some_and(|q| q.is_polled(now, task.origin.kind));
        let key = match &task.normal {
            Some(normal) if !is_origin_polled() => normal.clone(),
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
        match task.place {
            Place::Backlog(key) => {
                self.queue(&key).backlog.remove(&task.rank, (task.scheduled_time, task.serial));
                self.weigh(&key);
            }
            Place::Deferred(until) => drop(self.deferred.remove(&(until, task.serial))),
            Place::Handed | Place::Renewed => {}
        }
    }

    /// Match what can be matched in a queue. Send polls without work to hosts that want them.
    fn pump(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        self.bring_together(now, key);
        self.send_away(now, key);
        self.weigh(key);
    }

    fn send_away(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        while let spare @ 1.. = queue.spare()
            && let Some((host, count)) = self.wants.take(now, key, spare)
        {
            for id in queue.send_away(now, count) {
                self.polls.remove(&id).expect("what waits is known");
                forget_poll(&mut self.polls_of, key);
                self.outputs.push_back(Output::Answer(id, Matched::Wanted(host)));
            }
        }
    }

    /// Note whether other hosts have to be told how many pollers a queue lacks now.
    fn weigh(&mut self, key: &QueueKey) {
        if self.is_shared
            && key.is_shared()
            && let Some((key, queue)) = self.queues.get_key_value(key)
            && queue.is_worth_telling()
        {
            self.untold.insert(key.clone());
        }
    }

    fn bring_together(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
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
                    let task = self.tasks.get_mut(&name).expect("what waits is known");
                    assert_eq!(task.serial, serial, "only the last offer of a task waits");
                    task.place = Place::Handed;
                    let handed = HandedTask {
                        name,
                        serial,
                        attempt: task.attempt,
                        queue: key.clone(),
                        scheduled_time: task.scheduled_time,
                        backlog: queue.backlog.len(),
                        may_advise: queue.may_advise(now),
                        waited: now.since(since),
                        is_sync: id.0 < serial.0,
                    };
                    (id, Matched::Task(handed))
                }
            };
            self.polls.remove(&id).expect("what waits is known");
            forget_poll(&mut self.polls_of, key);
            self.outputs.push_back(Output::Answer(id, matched));
        }
    }

    fn return_permit(&mut self, now: Timestamp, key: &Arc<QueueKey>) {
        if let Some(queue) = self.queues.get_mut(key) {
            queue.unused(self.throttles.get_mut(&key.for_version(None)).unwrap_or(&mut Throttle::default()));
            self.pump(now, key);
        }
    }

    fn forget_poll(&mut self, key: &QueueKey) {
        forget_poll(&mut self.polls_of, key);
    }

    /// The queue of this name, loaded if necessary.
    fn load(&mut self, now: Timestamp, key: QueueKey) -> Arc<QueueKey> {
        if let Some((key, _)) = self.queues.get_key_value(&key) {
            return key.clone();
        }
        let key = Arc::new(key);
        self.queues.insert(key.clone(), Queue::new(now));
        self.checks.insert((now + DISUSE, key.clone()));
        key
    }

    /// The one copy of a name, if its queue is loaded.
    fn intern(&self, key: QueueKey) -> Arc<QueueKey> {
        self.queues.get_key_value(&key).map_or_else(|| Arc::new(key), |(key, _)| key.clone())
    }

    fn queue(&mut self, key: &QueueKey) -> &mut Queue {
        self.queues.get_mut(key).expect("a queue is loaded while something of it waits")
    }

    fn next(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }
}

fn forget_poll(polls_of: &mut BTreeMap<(NamespaceId, QueueKind), usize>, key: &QueueKey) {
    let count = polls_of.get_mut(&method(key)).expect("a poll that waits is counted");
    *count -= 1;
    if *count == 0 {
        polls_of.remove(&method(key));
    }
}

/// The number of polls is limited for each namespace and kind of call.
fn method(key: &QueueKey) -> (NamespaceId, QueueKind) {
    (key.namespace, if key.kind == QueueKind::Sticky { QueueKind::Workflow } else { key.kind })
}

/// The most polls of one namespace and kind of call that may wait.
pub const MAX_POLLS: usize = 1200;

/// How long an unused queue stays loaded.
const DISUSE: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests;
