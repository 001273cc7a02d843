//! One task queue: polls that wait for work, and work that waits for polls.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator_types::time::Timestamp;

use crate::{
    backlog::{Age, Backlog, Rank},
    ids::{PollerId, QueryId, Serial, TaskName},
    key::QueueKind,
    limiter::{Limiter, Permit},
    pollers::{Poller, Pollers, SeenPoller},
    rate::Rate,
    throttle::Throttle,
};

/// Work and polls of one queue. Both wait at the same time only while the rate limiter holds tasks back.
#[derive(Debug)]
pub(crate) struct Queue {
    /// Waiting polls, with their arrival times. Ids increase, so the first has waited longest.
    waiting: BTreeMap<PollerId, Timestamp>,
    /// Waiting tasks.
    pub(crate) backlog: Backlog,
    /// Waiting queries, oldest first.
    queries: BTreeSet<(Timestamp, QueryId)>,
    limiter: Option<Limiter>,
    pollers: Pollers,
    /// Rates of added and dispatched tasks, by priority.
    added: BTreeMap<i32, Rate>,
    dispatched: BTreeMap<i32, Rate>,
    /// No worker is advised to scale up its pollers before this time.
    no_scale_up_until: Timestamp,
    /// When work was last dispatched.
    last_served: Option<Timestamp>,
    /// When a poller was last seen. `None` if there never was one, or the last one is permanently gone.
    last_polled: Option<Timestamp>,
    /// When the rate limiter allows the next task, if anything is waiting for that.
    pub(crate) wake: Option<Timestamp>,
    /// The time of the last activity on this queue.
    pub(crate) last_used: Timestamp,
    /// For a sticky queue, its normal queue, if a poller has named it.
    pub(crate) normal: Option<String>,
    /// The poller demand that was last announced to other hosts.
    pub(crate) announced_demand: usize,
    /// How many of the next polls go to any partition, because another host has lately run out of pollers.
    pub(crate) polls_to_spread: usize,
    /// The rate limit that pollers requested for the whole queue, if any. `limiter` enforces this host's share of it.
    rate_limit: Option<f64>,
    /// This host's share of rate limits, according to the last poll.
    pub(crate) share: Option<f64>,
    /// This cluster's fraction of rate limits, of which `share` is a part.
    cluster_fraction: f64,
    /// When a rate limit last held a task back.
    last_held_back: Option<Timestamp>,
}

/// The description of a queue, for operators.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// Recent pollers, by identity.
    pub pollers: Vec<SeenPoller>,
    /// Task statistics, by priority.
    pub loads: BTreeMap<i32, Load>,
    /// The rate limit, if pollers requested one.
    pub rate_limit: Option<f64>,
}

/// Backlog and throughput statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The number of waiting tasks.
    pub backlog: usize,
    /// The age of the oldest waiting task.
    pub backlog_age: Duration,
    /// Recent rate of offered tasks, per second.
    pub add_rate: f32,
    /// Recent rate of dispatched tasks, per second.
    pub dispatch_rate: f32,
}

impl Description {
    /// The totals over all priorities.
    #[must_use]
    pub fn load(&self) -> Load {
        self.loads.values().fold(Load::default(), |sum, load| Load {
            backlog: sum.backlog + load.backlog,
            backlog_age: sum.backlog_age.max(load.backlog_age),
            add_rate: sum.add_rate + load.add_rate,
            dispatch_rate: sum.dispatch_rate + load.dispatch_rate,
        })
    }
}

/// The next action of a queue.
#[derive(Debug)]
pub(crate) enum Step {
    /// Dispatch the task to the poller, which arrived at the given time. Both have been dequeued.
    Task(PollerId, Timestamp, TaskName, Serial),
    /// Dispatch the query to the poller. Both have been dequeued.
    Query(PollerId, QueryId),
    /// Nothing to do until this time.
    At(Timestamp),
    /// Nothing to do until something changes.
    Nothing,
}

impl Queue {
    pub(crate) fn new(now: Timestamp, cluster_fraction: f64) -> Self {
        Self {
            waiting: BTreeMap::new(),
            backlog: Backlog::default(),
            queries: BTreeSet::new(),
            limiter: None,
            pollers: Pollers::default(),
            added: BTreeMap::new(),
            dispatched: BTreeMap::new(),
            no_scale_up_until: now,
            last_served: None,
            last_polled: None,
            wake: None,
            last_used: now,
            normal: None,
            announced_demand: 0,
            polls_to_spread: 0,
            rate_limit: None,
            share: None,
            cluster_fraction,
            last_held_back: None,
        }
    }

    /// Adds a waiting poll.
    pub(crate) fn enter(&mut self, now: Timestamp, id: PollerId, poller: Poller) {
        self.last_polled = Some(now);
        self.last_used = now;
        self.share = poller.share;
        // Invalid rates are ignored.
        if let Some(rate) = poller.max_tasks_per_second.filter(|rate| rate.is_finite() && 0.0 <= *rate) {
            self.rate_limit = Some(rate);
            self.update_limiter(now);
        }
        self.normal = poller.normal.clone().or(self.normal.take());
        self.pollers.record(now, poller);
        self.waiting.insert(id, now);
    }

    pub(crate) fn set_cluster_fraction(&mut self, now: Timestamp, fraction: f64) {
        self.cluster_fraction = fraction;
        self.update_limiter(now);
    }

    fn update_limiter(&mut self, now: Timestamp) {
        let Some(rate) = self.rate_limit else { return };
        let host_share = self.share.filter(|share| (0.0..=1.0).contains(share)).unwrap_or(1.0);
        let part = rate * self.cluster_fraction * host_share;
        self.limiter.get_or_insert_with(|| Limiter::new(part, now)).set(part, now);
    }

    /// The limit that pollers have asked for, if a host could reach it.
    pub(crate) fn requested_rate_limit(&self) -> Option<f64> {
        self.rate_limit.filter(|_| self.is_rate_limited())
    }

    /// Whether a rate limit keeps work from a poll, or did so a moment ago.
    pub(crate) fn is_held_back(&self, now: Timestamp) -> bool {
        let has_work = 0 < self.backlog.len() || !self.queries.is_empty();
        has_work && !self.waiting.is_empty()
            || self.last_held_back.is_some_and(|time| now.since(time) < SCALE_UP_COOLDOWN)
    }

    /// Recent tasks per second, of all priorities.
    pub(crate) fn dispatch_rate(&mut self, now: Timestamp) -> f64 {
        self.dispatched.values_mut().map(|rate| f64::from(rate.per_second(now))).sum()
    }

    /// Removes a poll that got no work.
    pub(crate) fn leave(&mut self, now: Timestamp, id: PollerId) {
        self.waiting.remove(&id);
        self.last_polled = Some(now);
        self.last_used = now;
    }

    /// Handles a broken connection of a sticky queue's poller, which also happens when a worker dies. If no other poll
    /// is waiting, none is expected: any worker can take these tasks, and a live worker polls again immediately.
    pub(crate) fn handle_disconnect(&mut self) {
        if self.waiting.is_empty() {
            self.last_polled = None;
        }
    }

    /// The number of waiting polls for which there is no work, not even rate-limited work.
    pub(crate) fn idle_polls(&self) -> usize {
        self.waiting.len().saturating_sub(self.backlog.ready() + self.queries.len())
    }

    /// Whether pollers have asked for a rate that a host could reach. The Go SDK always asks for 100,000.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.rate_limit.is_some_and(|rate| rate < 100_000.0)
    }

    /// How many more pollers would get work here.
    pub(crate) fn poller_demand(&self) -> usize {
        if self.waiting.is_empty() { self.backlog.ready() + self.queries.len() } else { 0 }
    }

    /// Whether the poller demand has changed enough to announce it to other hosts.
    pub(crate) fn should_announce_demand(&self) -> bool {
        let (announced_demand, poller_demand) = (self.announced_demand, self.poller_demand());
        (announced_demand == 0) != (poller_demand == 0)
            || announced_demand.saturating_mul(2) < poller_demand
            || poller_demand < announced_demand / 2
    }

    /// Removes the longest-waiting polls, to redirect them to another host.
    pub(crate) fn take_polls(&mut self, now: Timestamp, count: usize) -> Vec<PollerId> {
        self.last_used = now;
        self.polls_to_spread = count * SPREAD_PER_REDIRECT;
        std::iter::from_fn(|| self.waiting.pop_first()).take(count).map(|(id, _)| id).collect()
    }

    /// Removes all polls. No further poll is expected.
    pub(crate) fn evict(&mut self) -> Vec<PollerId> {
        self.last_polled = None;
        std::mem::take(&mut self.waiting).into_keys().collect()
    }

    /// Whether a poller is waiting, or was seen recently enough that it may return to a queue of this kind.
    pub(crate) fn is_polled(&self, now: Timestamp, kind: QueueKind) -> bool {
        let timeout = if kind == QueueKind::Sticky { STICKY_POLLER_TIMEOUT } else { QUERY_POLLER_TIMEOUT };
        !self.waiting.is_empty() || self.last_polled.is_some_and(|seen| now.since(seen) <= timeout)
    }

    pub(crate) fn put_task(&mut self, now: Timestamp, rank: &Rank, age: Age, name: TaskName) {
        self.last_used = now;
        self.backlog.insert(rank, age, name);
    }

    /// Counts new tasks of this priority. A negative number takes back offers of tasks that were counted in the store.
    pub(crate) fn count(&mut self, now: Timestamp, level: i32, tasks: i64) {
        self.added.entry(level).or_insert_with(Rate::new).add(now, tasks);
    }

    /// Removes and returns all waiting tasks.
    pub(crate) fn take_backlog(&mut self) -> impl Iterator<Item = TaskName> + use<> {
        std::mem::take(&mut self.backlog).into_names()
    }

    pub(crate) fn put_query(&mut self, now: Timestamp, arrived: Timestamp, id: QueryId) {
        self.last_used = now;
        self.queries.insert((arrived, id));
    }

    pub(crate) fn holds_query(&self, arrived: Timestamp, id: QueryId) -> bool {
        self.queries.contains(&(arrived, id))
    }

    pub(crate) fn remove_query(&mut self, arrived: Timestamp, id: QueryId) {
        self.queries.remove(&(arrived, id));
    }

    /// Removes and returns all waiting queries.
    pub(crate) fn take_queries(&mut self) -> impl Iterator<Item = QueryId> + use<> {
        std::mem::take(&mut self.queries).into_iter().map(|(_, id)| id)
    }

    /// Refunds the rate limit token of a dispatched task that reached no worker.
    pub(crate) fn refund_token(&mut self, throttle: &mut Throttle) {
        if let Some(limiter) = throttle.queue_limiter.as_mut().or(self.limiter.as_mut()) {
            limiter.refund();
        }
    }

    /// Matches the oldest poll with the next task, or with an older query. The rate limit that workers request applies
    /// only to tasks.
    pub(crate) fn step(&mut self, now: Timestamp, throttle: &mut Throttle) -> Step {
        self.backlog.wake(now);
        let mut held = Permit::Now;
        if let Some((&poller, &since)) = self.waiting.first_key_value() {
            let take = |limiter: Option<&mut Limiter>| limiter.map_or(Permit::Now, |limiter| limiter.take(now));
            let query = self.queries.first().copied();
            if self.backlog.peek().is_some_and(|(_, (time, _))| query.is_none_or(|(arrived, _)| time <= arrived)) {
                held = take(throttle.queue_limiter.as_mut().or(self.limiter.as_mut()));
                if held == Permit::Now {
                    if let Some((level, serial, name)) = self.backlog.pop(|rank| throttle.permit(now, rank)) {
                        self.dispatched.entry(level).or_insert_with(Rate::new).count(now);
                        self.record_dispatch(now, poller);
                        return Step::Task(poller, since, name, serial);
                    }
                    self.refund_token(throttle);
                }
                self.no_scale_up_until = now + SCALE_UP_COOLDOWN;
                self.last_held_back = Some(now);
            }
            if let Some((arrived, id)) = query {
                held = take(throttle.queue_limiter.as_mut());
                if held == Permit::Now {
                    self.queries.remove(&(arrived, id));
                    self.record_dispatch(now, poller);
                    return Step::Query(poller, id);
                }
            }
        }
        match held {
            // All versions share the throttle's limiter. The most recently served version retries last.
            Permit::At(moment) if throttle.queue_limiter.is_some() => {
                let waited = self.last_served.map_or(Duration::MAX, |served| moment.since(served));
                Step::At(moment + Duration::from_millis(1).saturating_sub(waited / 100_000))
            }
            Permit::At(moment) => Step::At(moment),
            Permit::Now | Permit::Never => self.backlog.next_wake().map_or(Step::Nothing, Step::At),
        }
    }

    /// Whether a worker may be advised to scale up its pollers. Each worker gets that advice at most ten times per
    /// second, and never while a rate limit holds tasks back.
    pub(crate) fn may_scale_up(&mut self, now: Timestamp) -> bool {
        let may = self.no_scale_up_until <= now;
        if may {
            self.no_scale_up_until =
                now + SCALE_UP_COOLDOWN / 10 / u32::try_from(self.pollers.len()).unwrap_or(1).max(1);
        }
        may
    }

    fn record_dispatch(&mut self, now: Timestamp, poller: PollerId) {
        self.waiting.remove(&poller);
        self.last_served = Some(now);
        self.last_polled = Some(now);
        self.last_used = now;
    }

    pub(crate) fn describe(&mut self, now: Timestamp) -> Description {
        let mut loads = BTreeMap::new();
        for (level, backlog, oldest) in self.backlog.levels() {
            loads.insert(level, Load { backlog, backlog_age: now.since(oldest), ..Load::default() });
        }
        for (level, rate) in &mut self.added {
            loads.entry(*level).or_default().add_rate = rate.per_second(now);
        }
        for (level, rate) in &mut self.dispatched {
            loads.entry(*level).or_default().dispatch_rate = rate.per_second(now);
        }
        Description { pollers: self.pollers.list(now), loads, rate_limit: self.rate_limit }
    }

    /// Whether no poll, task or query is waiting.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.backlog.len() == 0 && self.queries.is_empty()
    }
}

/// A sticky queue is abandoned when its worker has not polled for this long.
const STICKY_POLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// A waiting query fails when no worker has polled for this long.
const QUERY_POLLER_TIMEOUT: Duration = Duration::from_secs(20);

/// For this long after a rate limit has held a task back, more polls would not help.
const SCALE_UP_COOLDOWN: Duration = Duration::from_secs(1);

/// A redirected poll costs several calls between hosts, and one that is spread at most one.
const SPREAD_PER_REDIRECT: usize = 4;
