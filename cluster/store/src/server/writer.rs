//! The one writer of this process. It takes the transactions that wait, writes them together, and answers.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    pin::pin,
    time::Duration,
};

use replicator_types::ids::{RangeId, ShardId};
use tokio::time::{Instant, timeout};

use super::Options;
use crate::group::{Member, Outcome, Queue, Trouble, TroubleKind, Turn};

/// How groups are written to one database.
pub(crate) trait Hand: Send {
    /// Take shards, and drop what is known of their workflows.
    fn acquire(&mut self, group: &[Member]) -> impl Future<Output = Result<Vec<Outcome>, Trouble>> + Send;

    /// Decide commits and write those that hold.
    fn commit(&mut self, group: &[Member]) -> impl Future<Output = Result<Vec<Outcome>, Trouble>> + Send;

    /// Send something, so that the server does not end the session. Connects first if there is no connection.
    fn beat(&mut self) -> impl Future<Output = Result<(), Trouble>> + Send;

    /// A write failed: drop what is known, and also the connection if it cannot be used any more.
    fn forget(&mut self, reconnect: bool);

    /// A group is done: forget what is too much to keep.
    fn trim(&mut self);

    /// Close the connection.
    fn close(self) -> impl Future<Output = ()> + Send;
}

/// A connection that writes.
pub(crate) struct Session<C> {
    pub(crate) connection: C,
    since: Instant,
    used: Instant,
}

impl<C> Session<C> {
    /// One that was made just now.
    pub(crate) fn new(connection: C) -> Self {
        let now = Instant::now();
        Self { connection, since: now, used: now }
    }

    /// The same for another statement, if the session is still usable: it is not too old, and the server has not ended
    /// it. Otherwise a process that was paused would write into an ended session, and the outcome would be unknown.
    pub(crate) fn again<O>(mut self, options: &Options<O>) -> Option<Self> {
        let is_old = options.max_lifetime.is_some_and(|lifetime| self.since.elapsed() > lifetime);
        let is_gone = self.used.elapsed() >= options.silence;
        self.used = Instant::now();
        (!is_old && !is_gone).then_some(self)
    }
}

/// The writer has no jobs that are written on their own. What shards share is written on other connections.
pub(crate) enum Never {}

/// The error when another process has exclusive use of the database.
pub(crate) const IN_USE: &str = "it is in use by another process";

/// Connect when a store is opened. A process that has exclusive use may be on a machine that disappeared. So wait until
/// the server would have noticed that.
pub(crate) async fn connect<C>(hand: &mut impl Hand, options: &Options<C>) -> Result<(), Trouble> {
    // He may have vanished with a statement under way.
    let until = Instant::now() + options.statement_timeout + options.silence;
    loop {
        match hand.beat().await {
            Err(trouble) if trouble.text == IN_USE && Instant::now() < until => {
                tracing::info!("{options} is in use by another process; waiting, for that one may be gone");
            }
            done => return done,
        }
    }
}

/// Write until the store is closed, or no caller is left. At least every `silence`, something is sent.
pub(crate) async fn run(mut hand: impl Hand, mut queue: Queue<Never>, silence: Duration) {
    while let Some(turn) = next(&mut hand, &mut queue, silence / BEATS).await {
        match turn {
            Turn::Group(group) => write(&mut hand, group).await,
            Turn::Chore(never) => match never {},
        }
    }
    hand.close().await;
    queue.closed();
}

/// The next job. While there is none, the session is kept alive.
async fn next(hand: &mut impl Hand, queue: &mut Queue<Never>, pause: Duration) -> Option<Turn<Never>> {
    let mut turn = pin!(queue.next());
    loop {
        match timeout(pause, turn.as_mut()).await {
            Ok(turn) => return turn,
            Err(_) => {
                // The next caller learns what is wrong.
                if let Err(trouble) = hand.beat().await {
                    hand.forget(trouble.reconnect);
                }
            }
        }
    }
}

/// How often an idle writer sends something, within the time after which its session would be ended.
const BEATS: u32 = 5;

/// Write a group and answer. Shards are taken apart from commits. When a row is at fault, the members are written one by
/// one, so that only the one with that row fails.
async fn write(hand: &mut impl Hand, group: Vec<Member>) {
    let mut parts = apart(group);
    while let Some(group) = parts.pop_front() {
        let done = match &group[0] {
            Member::Acquire(..) => hand.acquire(&group).await,
            Member::Commit(..) => hand.commit(&group).await,
        };
        match done {
            Ok(outcomes) => {
                for (member, outcome) in group.into_iter().zip(outcomes) {
                    member.answer(outcome);
                }
            }
            Err(trouble) => {
                hand.forget(trouble.reconnect);
                if trouble.kind == TroubleKind::Rows && group.len() > 1 {
                    parts.extend(group.into_iter().map(|member| vec![member]));
                } else {
                    tracing::warn!(error = trouble.text, members = group.len(), "a write was not carried out");
                    group.into_iter().for_each(|member| member.refuse(&trouble));
                }
            }
        }
    }
    hand.trim();
}

/// Members in their order, shards that are taken apart from commits.
fn apart(group: Vec<Member>) -> VecDeque<Vec<Member>> {
    let mut parts: VecDeque<Vec<Member>> = VecDeque::new();
    for member in group {
        match parts.back_mut() {
            Some(part) if part[0].transaction().is_some() == member.transaction().is_some() => part.push(member),
            _ => parts.push_back(vec![member]),
        }
    }
    parts
}

/// How far the range of each shard of a group rises: one that two members ask for is taken once for each.
pub(crate) fn wanted(group: &[Member]) -> BTreeMap<ShardId, i64> {
    let mut times: BTreeMap<ShardId, i64> = BTreeMap::new();
    for member in group {
        *times.entry(member_shard(member)).or_default() += rise(member);
    }
    times
}

/// What the members of a group got: `taken` are the last range of each shard and its record.
pub(crate) fn acquired(group: &[Member], taken: &BTreeMap<ShardId, (RangeId, bytes::Bytes)>) -> Vec<Outcome> {
    let mut left = wanted(group);
    let outcomes = group.iter().map(|member| {
        let shard = member_shard(member);
        let (range, state) = taken.get(&shard).expect("every shard is answered");
        let left = left.get_mut(&shard).expect("it was wanted");
        *left -= rise(member);
        Outcome::Acquired((RangeId(range.0 - *left), state.clone()))
    });
    outcomes.collect()
}

/// How far a member raises the range of its shard.
fn rise(member: &Member) -> i64 {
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
