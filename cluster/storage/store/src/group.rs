//! Group commit: the queue of a store's writer, and which jobs share a write.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use replicator_types::{
    ids::{RangeId, ShardId},
    io::{CommitOutcome, Transaction},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, timeout},
};

use crate::{Unavailable, plan};

/// A job for the writer.
pub(crate) enum Job<C> {
    /// A job that shares its write with others.
    Member(Member),
    /// A job that is written on its own.
    Standalone(C),
    /// Close the store.
    Close(oneshot::Sender<()>),
}

/// A job in a group.
pub(crate) enum Member {
    Commit(Box<Transaction>, oneshot::Sender<Result<CommitOutcome, Unavailable>>),
    /// Acquire a shard under the next range id, or, if the flag is set, under a much higher one.
    Acquire(ShardId, bool, oneshot::Sender<Result<AcquiredShard, Unavailable>>),
}

/// A shard's range id and record.
pub(crate) type AcquiredShard = (RangeId, Bytes);

/// What the writer does next.
pub(crate) enum Turn<C> {
    /// Write these jobs together.
    Group(Vec<Member>),
    /// Write this job on its own.
    Standalone(C),
}

/// The result of a group member.
pub(crate) enum Outcome {
    Commit(CommitOutcome),
    Acquired(AcquiredShard),
}

impl Member {
    /// The transaction, if this member is a commit.
    pub(crate) fn transaction(&self) -> Option<&Transaction> {
        match self {
            Self::Commit(transaction, _) => Some(transaction),
            Self::Acquire(..) => None,
        }
    }

    fn history_bytes(&self) -> usize {
        self.transaction().iter().flat_map(|it| &it.history).map(|write| write.events.len()).sum()
    }

    /// Send the outcome to the caller.
    pub(crate) fn reply(self, outcome: Outcome) {
        // The caller may have gone.
        match (self, outcome) {
            (Self::Commit(_, reply), Outcome::Commit(outcome)) => drop(reply.send(Ok(outcome))),
            (Self::Acquire(.., reply), Outcome::Acquired(acquired)) => drop(reply.send(Ok(acquired))),
            _ => unreachable!("outcomes are in the order of the members"),
        }
    }

    /// Send the error to the caller.
    pub(crate) fn fail(self, error: &WriteError) {
        match self {
            Self::Commit(_, reply) => drop(reply.send(match error.kind {
                WriteErrorKind::Unknown => Ok(CommitOutcome::Unknown),
                WriteErrorKind::Environment | WriteErrorKind::InvalidRow => Err(Unavailable(error.text.clone())),
            })),
            Self::Acquire(.., reply) => drop(reply.send(Err(Unavailable(error.text.clone())))),
        }
    }
}

/// Why a write failed.
#[derive(Clone, Debug)]
pub(crate) struct WriteError {
    /// The text for the caller.
    pub(crate) text: String,
    /// What is known about the outcome.
    pub(crate) kind: WriteErrorKind,
    /// Whether the connection must be replaced.
    pub(crate) reconnect: bool,
}

impl From<WriteError> for Unavailable {
    fn from(error: WriteError) -> Self {
        Self(error.text)
    }
}

/// What is known about the outcome of a failed write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum WriteErrorKind {
    /// The disk, the server or a lock is the cause. Nothing was written.
    Environment,
    /// The write may have been applied.
    Unknown,
    /// One of the rows is the cause. Nothing was written.
    InvalidRow,
}

/// What a commit costs apart from its rows. That decides how long a group waits to grow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum CommitCost {
    /// Little CPU time, as for an fsync in this process.
    Low,
    /// A database server executes a statement over all tables. The processes of a cluster divide the callers among them, so each
    /// has few writers.
    High,
}

impl CommitCost {
    /// How long a group waits for so many writers, if it waits at all. `last_write` is the duration of the last write,
    /// less the time for which the writer has been idle since.
    fn delay(self, writers: usize, last_write: Duration) -> Option<Duration> {
        match self {
            Self::Low => (MIN_WRITERS_FOR_DELAY <= writers).then_some(COMMIT_DELAY),
            Self::High => {
                (MIN_WRITERS_FOR_SERVER_DELAY <= writers).then(|| last_write.clamp(COMMIT_DELAY, MAX_COMMIT_DELAY))
            }
        }
    }
}

/// The writer's job queue.
pub(crate) struct Queue<C> {
    jobs: mpsc::Receiver<Job<C>>,
    /// Jobs that were received but did not fit into the group being formed.
    waiting: VecDeque<Job<C>>,
    closing: Vec<oneshot::Sender<()>>,
    cost: CommitCost,
    /// The size of the last group, and when its write began.
    last_group: Option<(usize, Instant)>,
    /// How many more standalone jobs may overtake the next group.
    overtakes: usize,
}

impl<C> Queue<C> {
    pub(crate) fn new(jobs: mpsc::Receiver<Job<C>>, cost: CommitCost) -> Self {
        Self { jobs, waiting: VecDeque::new(), closing: Vec::new(), cost, last_group: None, overtakes: 0 }
    }

    /// Takes a standalone job out of turn. Leases and probes must not wait behind the writes of callers.
    fn take_standalone(&mut self) -> Option<Job<C>> {
        self.overtakes = self.overtakes.checked_sub(1)?;
        while self.waiting.len() < QUEUE_CAPACITY
            && let Ok(job) = self.jobs.try_recv()
        {
            self.waiting.push_back(job);
        }
        self.waiting.remove(self.waiting.iter().position(|job| matches!(job, Job::Standalone(_)))?)
    }

    /// The next job; `None`: the store is closed, or no caller is left.
    pub(crate) async fn next(&mut self) -> Option<Turn<C>> {
        let (last_size, last_write) =
            self.last_group.take().map_or_else(Default::default, |(size, at)| (size, at.elapsed()));
        let idle_since = Instant::now();
        let writers = last_size + self.waiting.len() + self.jobs.len();
        loop {
            let job = match self.take_standalone().or_else(|| self.waiting.pop_front()) {
                Some(job) => job,
                None => self.jobs.recv().await?,
            };
            match job {
                Job::Member(first) => {
                    self.linger().await;
                    self.wait_for(writers, last_write.saturating_sub(idle_since.elapsed())).await;
                    let group = self.gather(first);
                    self.last_group = Some((group.len(), Instant::now()));
                    self.overtakes = if self.waiting.is_empty() && self.jobs.is_empty() { 0 } else { MAX_OVERTAKES };
                    return Some(Turn::Group(group));
                }
                Job::Standalone(standalone) => return Some(Turn::Standalone(standalone)),
                Job::Close(reply) => {
                    // Accept no more jobs. Those already sent are still written.
                    self.jobs.close();
                    self.closing.push(reply);
                }
            }
        }
    }

    /// Notify the callers of `close` that everything has been written.
    pub(crate) fn closed(self) {
        for reply in self.closing {
            let _ = reply.send(());
        }
    }

    /// Yield to other tasks for as long as more transactions arrive: writing many costs little more than writing one.
    async fn linger(&mut self) {
        let mut waiting = self.jobs.len();
        for _ in 0..MAX_LINGER_YIELDS {
            tokio::task::yield_now().await;
            let more = self.jobs.len();
            if more == waiting {
                break;
            }
            waiting = more;
        }
    }

    /// The callers of the last group will write again soon. If there are many writers, wait briefly for them. Otherwise
    /// they would alternate in small groups, each of which writes the same pages.
    async fn wait_for(&mut self, writers: usize, last_write: Duration) {
        let Some(delay) = self.cost.delay(writers, last_write).filter(|_| self.waiting.is_empty()) else { return };
        let others = async {
            while self.waiting.len() + 1 < writers.min(TARGET_GROUP_SIZE)
                && let Some(job) = self.jobs.recv().await
            {
                self.waiting.push_back(job);
            }
        };
        let _ = timeout(delay, others).await;
    }

    /// Form the group that starts with `first`, from all queued jobs that may share a write. The others stay in
    /// `waiting`.
    fn gather(&mut self, first: Member) -> Vec<Member> {
        let mut deleted = BTreeSet::new();
        let mut touched = BTreeSet::new();
        let mut joins = |member: &Member| match member {
            Member::Acquire(..) => true,
            Member::Commit(transaction, _) => {
                let Some(workflow) = plan::workflow(transaction) else { return true };
                // The rows that a deletion removes are looked up before the group is written.
                let deletes = plan::deletes(transaction);
                if deleted.contains(workflow) || deletes && touched.contains(workflow) {
                    return false;
                }
                touched.insert(workflow.clone());
                if deletes {
                    deleted.insert(workflow.clone());
                }
                true
            }
        };
        joins(&first);
        let (mut bytes, mut group) = (first.history_bytes(), vec![first]);
        while group.len() < MAX_GROUP && bytes < MAX_GROUP_BYTES {
            let Some(job) = self.waiting.pop_front().or_else(|| self.jobs.try_recv().ok()) else { break };
            match job {
                Job::Member(member) if joins(&member) => {
                    bytes += member.history_bytes();
                    group.push(member);
                }
                job => {
                    self.waiting.push_front(job);
                    break;
                }
            }
        }
        group
    }
}

/// Maximum number of transactions in a group, which bounds the wait of the first.
const MAX_GROUP: usize = 256;

/// A group with this much history takes no more members.
const MAX_GROUP_BYTES: usize = 2 << 20;

/// Maximum number of standalone jobs that go ahead of one group.
const MAX_OVERTAKES: usize = 4;

/// With fewer writers, a group does not wait. Under moderate load they do not write again soon, so waiting gains
/// nothing.
const MIN_WRITERS_FOR_DELAY: usize = 24;

/// The same for a database server.
const MIN_WRITERS_FOR_SERVER_DELAY: usize = 8;

/// A group of this size stops waiting for more.
const TARGET_GROUP_SIZE: usize = 128;

/// The time that a group waits for its writers. Timers round it up to the next millisecond.
const COMMIT_DELAY: Duration = Duration::from_micros(500);

/// The group of a database server waits as long as the last write took, up to this time.
const MAX_COMMIT_DELAY: Duration = Duration::from_millis(10);

/// Maximum number of times that the writer yields before a write.
const MAX_LINGER_YIELDS: usize = 8;

/// Capacity of the writer's queue. Further callers wait for a free slot.
pub(crate) const QUEUE_CAPACITY: usize = 1024;

#[cfg(test)]
mod tests {
    use futures_util::future::join;
    use tokio::time::sleep;

    use super::*;

    /// So many writers share a write of 8 ms. One writes again at once, and the others 3 ms later. Returns the size of the next group.
    async fn second_group(cost: CommitCost, writers: u32) -> usize {
        let (jobs, inbox) = mpsc::channel::<Job<()>>(QUEUE_CAPACITY);
        let send = |count| {
            for shard in 0..count {
                assert!(
                    jobs.try_send(Job::Member(Member::Acquire(ShardId(shard), false, oneshot::channel().0))).is_ok()
                );
            }
        };
        let mut queue = Queue::new(inbox, cost);
        send(writers);
        queue.next().await;
        sleep(Duration::from_millis(8)).await;
        send(1);
        let late = async {
            sleep(Duration::from_millis(3)).await;
            send(writers - 1);
        };
        let (Some(Turn::Group(group)), ()) = join(queue.next(), late).await else { panic!("no group") };
        group.len()
    }

    #[tokio::test(start_paused = true)]
    async fn the_group_of_a_database_server_waits_only_for_many_writers() {
        assert_eq!(second_group(CommitCost::High, 8).await, 8);
        assert_eq!(second_group(CommitCost::High, 4).await, 1);
        assert_eq!(second_group(CommitCost::Low, 8).await, 1);
    }
}
