//! The writers of this process. Each writes the queued transactions of its shards in groups, and replies to their callers.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    pin::pin,
    time::Duration,
};

use environment::Spawner;
use replicator_types::ids::{RangeId, ShardId};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};

use super::Options;
use crate::{
    group,
    group::{CommitCost, Job, Member, Outcome, Queue, Turn, WriteError, WriteErrorKind},
};

/// How groups are written to one database.
pub(crate) trait WriteBackend: Send {
    /// Acquire shards, and drop their cached workflows.
    fn acquire(&mut self, group: &[Member]) -> impl Future<Output = Result<Vec<Outcome>, WriteError>> + Send;

    /// Check the conditions of commits and write those that pass.
    fn commit(&mut self, group: &[Member]) -> impl Future<Output = Result<Vec<Outcome>, WriteError>> + Send;

    /// Send a heartbeat, so that the server does not end the session. Connects first if there is no connection.
    fn heartbeat(&mut self) -> impl Future<Output = Result<(), WriteError>> + Send;

    /// After a failed write, drop the cache, and also the connection if it is unusable.
    fn invalidate(&mut self, reconnect: bool);

    /// After a group, shrink the cache if it is too large.
    fn trim(&mut self);

    /// Close the connection.
    fn close(self) -> impl Future<Output = ()> + Send;
}

/// The queues of the writers.
#[derive(Clone)]
pub(crate) struct Writers(Vec<mpsc::Sender<Job<Never>>>);

impl Writers {
    /// Start `first`, which is connected, and as many others as the options ask for.
    pub(crate) fn start<C: Clone, B: WriteBackend + 'static>(
        first: B,
        other: impl Fn(Options<C>) -> B,
        options: &Options<C>,
        spawner: &Spawner,
    ) -> Self {
        let mut shared = options.clone();
        shared.exclusive = false;
        let backends = [first].into_iter().chain((1..options.writers()).map(|_| other(shared.clone())));
        let start = |backend| {
            let (jobs, queue) = mpsc::channel(group::QUEUE_CAPACITY);
            spawner(Box::pin(run(backend, Queue::new(queue, CommitCost::High), options.session_timeout)));
            jobs
        };
        Self(backends.map(start).collect())
    }

    /// For a read-only store: every write fails.
    pub(crate) fn none() -> Self {
        Self(vec![mpsc::channel(1).0])
    }

    /// The writer that acquires all shards. Only it holds the lock for exclusive use, so a process that has lost the lock
    /// acquires nothing. The other writers learn of a new range id as they do when another host has acquired the shard.
    pub(crate) fn acquiring(&self) -> &mpsc::Sender<Job<Never>> {
        &self.0[0]
    }

    /// The writer of a shard's transactions.
    pub(crate) fn of(&self, shard: ShardId) -> &mpsc::Sender<Job<Never>> {
        &self.0[shard.0 as usize % self.0.len()]
    }

    /// Write what is queued, and disconnect. The lock for exclusive use is released last.
    pub(crate) async fn close(&self) {
        for jobs in self.0.iter().rev() {
            let (done, closed) = oneshot::channel();
            if jobs.send(Job::Close(done)).await.is_ok() {
                let _ = closed.await;
            }
        }
    }
}

/// A writer's connection.
pub(crate) struct Session<C> {
    pub(crate) connection: C,
    since: Instant,
    used: Instant,
}

impl<C> Session<C> {
    /// Wrap a new connection.
    pub(crate) fn new(connection: C) -> Self {
        let now = Instant::now();
        Self { connection, since: now, used: now }
    }

    /// Returns the session for another statement if it is still usable: not too old, and not ended by the server.
    /// Without this check, a process that was paused would write to an ended session, and the outcome would be unknown.
    pub(crate) fn reuse<O>(mut self, options: &Options<O>) -> Option<Self> {
        let is_old = options.max_lifetime.is_some_and(|lifetime| self.since.elapsed() > lifetime);
        let is_gone = self.used.elapsed() >= options.session_timeout;
        self.used = Instant::now();
        (!is_old && !is_gone).then_some(self)
    }
}

/// This writer has no standalone jobs. Data shared by all shards is written on other connections.
pub(crate) enum Never {}

/// The error when another process has exclusive use of the database.
pub(crate) const IN_USE: &str = "it is in use by another process";

/// Connect when a store is opened. A process with exclusive use may be on a machine that has disappeared, so retry
/// until the server would have noticed that.
pub(crate) async fn connect<C>(backend: &mut impl WriteBackend, options: &Options<C>) -> Result<(), WriteError> {
    // That process may have disappeared with a statement in flight.
    let until = Instant::now() + options.statement_timeout + options.session_timeout;
    loop {
        match backend.heartbeat().await {
            Err(error) if error.text == IN_USE && Instant::now() < until => {
                tracing::info!("{options} is in use by another process; waiting in case that process is gone");
            }
            done => return done,
        }
    }
}

/// Write until the store is closed, or no caller is left. The session is never idle for as long as `session_timeout`.
async fn run(mut backend: impl WriteBackend, mut queue: Queue<Never>, session_timeout: Duration) {
    while let Some(turn) = next(&mut backend, &mut queue, session_timeout / HEARTBEATS_PER_TIMEOUT).await {
        match turn {
            Turn::Group(group) => write(&mut backend, group).await,
            Turn::Standalone(never) => match never {},
        }
    }
    backend.close().await;
    queue.closed();
}

/// The next job. While there is none, the session is kept alive.
async fn next(backend: &mut impl WriteBackend, queue: &mut Queue<Never>, interval: Duration) -> Option<Turn<Never>> {
    let mut turn = pin!(queue.next());
    loop {
        match timeout(interval, turn.as_mut()).await {
            Ok(turn) => return turn,
            Err(_) => {
                // The next caller will get the error.
                if let Err(error) = backend.heartbeat().await {
                    backend.invalidate(error.reconnect);
                }
            }
        }
    }
}

/// The number of heartbeats that an idle writer sends per session timeout.
const HEARTBEATS_PER_TIMEOUT: u32 = 5;

/// Write a group and reply. Shard acquisitions are written separately from commits. If a row is invalid, the members
/// are retried one by one, so that only the one with that row fails.
async fn write(backend: &mut impl WriteBackend, group: Vec<Member>) {
    let mut parts = split_by_kind(group);
    while let Some(group) = parts.pop_front() {
        let done = match &group[0] {
            Member::Acquire(..) => backend.acquire(&group).await,
            Member::Commit(..) => backend.commit(&group).await,
        };
        match done {
            Ok(outcomes) => {
                for (member, outcome) in group.into_iter().zip(outcomes) {
                    member.reply(outcome);
                }
            }
            Err(error) => {
                backend.invalidate(error.reconnect);
                if error.kind == WriteErrorKind::InvalidRow && group.len() > 1 {
                    parts.extend(group.into_iter().map(|member| vec![member]));
                } else {
                    tracing::warn!(error = error.text, members = group.len(), "a write failed");
                    group.into_iter().for_each(|member| member.fail(&error));
                }
            }
        }
    }
    backend.trim();
}

/// Split members, in order, into runs of shard acquisitions and runs of commits.
fn split_by_kind(group: Vec<Member>) -> VecDeque<Vec<Member>> {
    let mut parts: VecDeque<Vec<Member>> = VecDeque::new();
    for member in group {
        match parts.back_mut() {
            Some(part) if part[0].transaction().is_some() == member.transaction().is_some() => part.push(member),
            _ => parts.push_back(vec![member]),
        }
    }
    parts
}

/// The total range id increment for each shard of a group. A shard that two members request is acquired once for each.
pub(crate) fn range_increments(group: &[Member]) -> BTreeMap<ShardId, i64> {
    let mut increments: BTreeMap<ShardId, i64> = BTreeMap::new();
    for member in group {
        *increments.entry(member_shard(member)).or_default() += range_increment(member);
    }
    increments
}

/// The outcome of each member of a group. `taken` has the final range id and the record of each shard.
pub(crate) fn acquired(group: &[Member], taken: &BTreeMap<ShardId, (RangeId, bytes::Bytes)>) -> Vec<Outcome> {
    let mut left = range_increments(group);
    let outcomes = group.iter().map(|member| {
        let shard = member_shard(member);
        let (range, state) = taken.get(&shard).expect("every shard was acquired");
        let left = left.get_mut(&shard).expect("the shard was requested");
        *left -= range_increment(member);
        Outcome::Acquired((RangeId(range.0 - *left), state.clone()))
    });
    outcomes.collect()
}

/// The amount by which a member raises its shard's range id.
fn range_increment(member: &Member) -> i64 {
    match member {
        Member::Acquire(_, leaps, _) => RangeId(0).next(*leaps).0,
        Member::Commit(..) => 0,
    }
}

fn member_shard(member: &Member) -> ShardId {
    match member {
        Member::Acquire(shard, ..) => *shard,
        Member::Commit(transaction, _) => transaction.shard,
    }
}
