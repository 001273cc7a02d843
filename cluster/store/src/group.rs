//! What waits for the writer of a store, and which of it shares a write.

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
    /// Something that shares its write with others.
    Member(Member),
    /// Something that is written on its own.
    Chore(C),
    /// Close the store.
    Close(oneshot::Sender<()>),
}

/// Part of a group.
pub(crate) enum Member {
    Commit(Box<Transaction>, oneshot::Sender<Result<CommitOutcome, Unavailable>>),
    /// A shard, under the next range or under one far above.
    Acquire(ShardId, bool, oneshot::Sender<Result<Taken, Unavailable>>),
}

/// A shard's range and record.
pub(crate) type Taken = (RangeId, Bytes);

/// What the writer does next.
pub(crate) enum Turn<C> {
    /// These share a write.
    Group(Vec<Member>),
    /// This is written alone.
    Chore(C),
}

/// What became of a member.
pub(crate) enum Outcome {
    Commit(CommitOutcome),
    Acquired(Taken),
}

impl Member {
    /// What it commits, if it commits.
    pub(crate) fn transaction(&self) -> Option<&Transaction> {
        match self {
            Self::Commit(transaction, _) => Some(transaction),
            Self::Acquire(..) => None,
        }
    }

    /// Answer the caller with the outcome.
    pub(crate) fn answer(self, outcome: Outcome) {
        // The caller may have gone.
        match (self, outcome) {
            (Self::Commit(_, reply), Outcome::Commit(outcome)) => drop(reply.send(Ok(outcome))),
            (Self::Acquire(.., reply), Outcome::Acquired(taken)) => drop(reply.send(Ok(taken))),
            _ => unreachable!("outcomes are in the order of the members"),
        }
    }

    /// Answer the caller that the job was not carried out, and why.
    pub(crate) fn refuse(self, trouble: &Trouble) {
        match self {
            Self::Commit(_, reply) => drop(reply.send(match trouble.kind {
                TroubleKind::Unknown => Ok(CommitOutcome::Unknown),
                TroubleKind::World | TroubleKind::Rows => Err(Unavailable(trouble.text.clone())),
            })),
            Self::Acquire(.., reply) => drop(reply.send(Err(Unavailable(trouble.text.clone())))),
        }
    }
}

/// Why a write was not carried out.
#[derive(Clone, Debug)]
pub(crate) struct Trouble {
    /// The text for the caller.
    pub(crate) text: String,
    /// What is certain about the write.
    pub(crate) kind: TroubleKind,
    /// Whether the connection is to be replaced.
    pub(crate) reconnect: bool,
}

impl From<Trouble> for Unavailable {
    fn from(trouble: Trouble) -> Self {
        Self(trouble.text)
    }
}

/// What is certain about a write that failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum TroubleKind {
    /// The disk, the server or a lock is the cause. Nothing was written.
    World,
    /// It may have been written.
    Unknown,
    /// One of the rows is the cause. Nothing was written.
    Rows,
}

/// What waits.
pub(crate) struct Queue<C> {
    jobs: mpsc::Receiver<Job<C>>,
    /// What was taken out and did not fit into the group of that moment.
    waiting: VecDeque<Job<C>>,
    closing: Vec<oneshot::Sender<()>>,
    /// Members of the last group.
    answered: usize,
}

impl<C> Queue<C> {
    pub(crate) fn new(jobs: mpsc::Receiver<Job<C>>) -> Self {
        Self { jobs, waiting: VecDeque::new(), closing: Vec::new(), answered: 0 }
    }

    /// The next job; `None`: the store is closed, or no caller is left.
    pub(crate) async fn next(&mut self) -> Option<Turn<C>> {
        let writers = std::mem::take(&mut self.answered) + self.waiting.len() + self.jobs.len();
        loop {
            let job = match self.waiting.pop_front() {
                Some(job) => job,
                None => self.jobs.recv().await?,
            };
            match job {
                Job::Member(first) => {
                    self.linger().await;
                    self.wait_for(writers).await;
                    let group = self.gather(first);
                    self.answered = group.len();
                    return Some(Turn::Group(group));
                }
                Job::Chore(chore) => return Some(Turn::Chore(chore)),
                Job::Close(reply) => {
                    // Everything that was sent before is written, and nothing more can be sent.
                    self.jobs.close();
                    self.closing.push(reply);
                }
            }
        }
    }

    /// Everything was written.
    pub(crate) fn closed(self) {
        for reply in self.closing {
            let _ = reply.send(());
        }
    }

    /// Give others time to send their transactions, as long as more come: one write of many costs little more than one
    /// of a single transaction.
    async fn linger(&mut self) {
        let mut waiting = self.jobs.len();
        for _ in 0..LONGEST_LINGER {
            tokio::task::yield_now().await;
            let more = self.jobs.len();
            if more == waiting {
                break;
            }
            waiting = more;
        }
    }

    /// Those who were just answered will write again soon. If there are many writers, wait a moment for them. Otherwise they
    /// take turns in small groups, each of which writes the same pages.
    async fn wait_for(&mut self, writers: usize) {
        if writers < CROWD || !self.waiting.is_empty() {
            return;
        }
        let others = async {
            while self.waiting.len() + 1 < writers.min(ENOUGH)
                && let Some(job) = self.jobs.recv().await
            {
                self.waiting.push_back(job);
            }
        };
        let _ = timeout(COMMIT_DELAY, others).await;
    }

    /// The group that begins with `first`: everything that waits and may share a write. What may not is left in
    /// `waiting`.
    fn gather(&mut self, first: Member) -> Vec<Member> {
        let mut deleted = BTreeSet::new();
        let mut touched = BTreeSet::new();
        let mut joins = |member: &Member| match member {
            Member::Acquire(..) => true,
            Member::Commit(transaction, _) => {
                let Some(workflow) = plan::workflow(transaction) else { return true };
                // What a deletion removes is looked up before the group is written.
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
        let mut group = vec![first];
        while group.len() < MAX_GROUP {
            let Some(job) = self.waiting.pop_front().or_else(|| self.jobs.try_recv().ok()) else { break };
            match job {
                Job::Member(member) if joins(&member) => group.push(member),
                job => {
                    self.waiting.push_front(job);
                    break;
                }
            }
        }
        group
    }
}

/// Transactions of a group at most, so that the first of them does not wait for ever.
const MAX_GROUP: usize = 256;

/// With fewer writers nobody waits. Under a moderate load they do not write again soon, so a group would wait in vain.
const CROWD: usize = 24;

/// A group of so many waits for no more.
const ENOUGH: usize = 128;

/// How long a group waits at most. Timers round it up to the next millisecond.
const COMMIT_DELAY: Duration = Duration::from_micros(500);

/// Turns of the other tasks that a write waits for at most.
const LONGEST_LINGER: usize = 8;

/// How many jobs may wait for the writer. Further callers wait until they can queue theirs.
pub(crate) const QUEUE: usize = 1024;
