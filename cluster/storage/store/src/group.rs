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
    time::timeout,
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

/// The writer's job queue.
pub(crate) struct Queue<C> {
    jobs: mpsc::Receiver<Job<C>>,
    /// Jobs that were received but did not fit into the group being formed.
    waiting: VecDeque<Job<C>>,
    closing: Vec<oneshot::Sender<()>>,
    /// The size of the last group.
    last_group_size: usize,
    /// How many more standalone jobs may overtake the next group.
    overtakes: usize,
}

impl<C> Queue<C> {
    pub(crate) fn new(jobs: mpsc::Receiver<Job<C>>) -> Self {
        Self { jobs, waiting: VecDeque::new(), closing: Vec::new(), last_group_size: 0, overtakes: 0 }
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
        let writers = std::mem::take(&mut self.last_group_size) + self.waiting.len() + self.jobs.len();
        loop {
            let job = match self.take_standalone().or_else(|| self.waiting.pop_front()) {
                Some(job) => job,
                None => self.jobs.recv().await?,
            };
            match job {
                Job::Member(first) => {
                    self.linger().await;
                    self.wait_for(writers).await;
                    let group = self.gather(first);
                    self.last_group_size = group.len();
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
    async fn wait_for(&mut self, writers: usize) {
        if writers < MIN_WRITERS_FOR_DELAY || !self.waiting.is_empty() {
            return;
        }
        let others = async {
            while self.waiting.len() + 1 < writers.min(TARGET_GROUP_SIZE)
                && let Some(job) = self.jobs.recv().await
            {
                self.waiting.push_back(job);
            }
        };
        let _ = timeout(COMMIT_DELAY, others).await;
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

/// A group of this size stops waiting for more.
const TARGET_GROUP_SIZE: usize = 128;

/// Maximum time that a group waits. Timers round it up to the next millisecond.
const COMMIT_DELAY: Duration = Duration::from_micros(500);

/// Maximum number of times that the writer yields before a write.
const MAX_LINGER_YIELDS: usize = 8;

/// Capacity of the writer's queue. Further callers wait for a free slot.
pub(crate) const QUEUE_CAPACITY: usize = 1024;
