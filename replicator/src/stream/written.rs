//! What a shard has written to its replication queue, kept apart from the queue's rows.
//!
//! Task ids have gaps, so a stream cannot see that a row is missing. The shard therefore counts the tasks that commit, and a stream
//! [counts](super::scan) those that it reads. The count is stored in the shard record. The next owner adds the rows that are newer than
//! the record.
//!
//! A task does not name its predecessor, because the writes of a shard are in flight together, and the predecessor's may still fail.
//! A count does not depend on the order of the commits.

use alloc::collections::BTreeSet;

use proto::meridian::persistence::v1 as stored;

use super::terms::{Position, Term, Terms};
use crate::ids::TaskId;

/// How many replication tasks a shard has written up to an id.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Count {
    /// The id, inclusive.
    pub through: TaskId,
    /// The number of tasks since [the base](WrittenTasks::base).
    pub tasks: u64,
}

impl From<stored::TaskCount> for Count {
    fn from(count: stored::TaskCount) -> Self {
        Self { through: TaskId(count.through_task_id), tasks: count.tasks }
    }
}

impl From<Count> for stored::TaskCount {
    fn from(count: Count) -> Self {
        Self { through_task_id: count.through.0, tasks: count.tasks }
    }
}

/// The replication tasks that a shard has written, whether or not its queue still has them.
#[derive(Debug, Default)]
pub struct WrittenTasks {
    base: TaskId,
    /// No further task can commit up to this id.
    settled: Count,
    /// The tasks that are known above it.
    later: BTreeSet<TaskId>,
    terms: Terms,
    /// The term of the present range.
    term: Term,
    /// Whether the store may have tasks above `settled` that `later` lacks.
    may_lack_rows: bool,
}

impl WrittenTasks {
    /// Begins to count after an id that no stored task exceeds.
    #[must_use]
    pub fn after(base: TaskId) -> Self {
        Self { base, settled: Count { through: base, tasks: 0 }, terms: Terms::after(base), ..Self::default() }
    }

    /// As a shard record has it. The rows that are newer than the record are yet to be read.
    #[must_use]
    pub fn from_stored(stored: &stored::WrittenTasks) -> Self {
        let settled = Count::from(stored.count.unwrap_or_default());
        let terms = stored.terms.as_ref().map(Terms::from).unwrap_or_default();
        // These count even if their rows are gone.
        let later = terms.ends().filter(|task| settled.through < *task).collect();
        Self { base: TaskId(stored.base_task_id), settled, later, terms, term: Term::UNKNOWN, may_lack_rows: true }
    }

    /// `carried`: the last task of the transaction that stores the record. `None` until the shard has written a task.
    #[must_use]
    pub fn to_stored(&self, carried: Option<TaskId>) -> Option<stored::WrittenTasks> {
        let mut terms = self.terms.clone();
        carried.into_iter().for_each(|task| terms.add(Position { task, term: self.term }));
        (0 < self.settled.tasks || terms.ends().next().is_some()).then(|| stored::WrittenTasks {
            base_task_id: self.base.0,
            count: Some(self.settled.into()),
            terms: Some((&terms).into()),
        })
    }

    /// Tasks up to this id are not counted. Two counts can be compared only if they have the same base.
    #[must_use]
    pub fn base(&self) -> TaskId {
        self.base
    }

    /// Whether this count goes on from another.
    #[must_use]
    pub fn continues(&self, other: &Self) -> bool {
        self.base == other.base && other.settled.through <= self.settled.through
    }

    /// The terms in which the tasks were written.
    #[must_use]
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// Begins a range.
    pub fn begin_term(&mut self, term: Term) {
        self.term = term;
    }

    /// Adds a task of the present range that has committed.
    pub fn add(&mut self, task: TaskId) {
        assert!(self.settled.through < task, "invariant 14: task {task:?} commits below the end of the readable queue");
        self.later.insert(task);
        self.terms.add(Position { task, term: self.term });
    }

    /// Records that writes were abandoned whose outcome is unknown.
    pub fn on_writes_abandoned(&mut self) {
        self.may_lack_rows = true;
    }

    /// The id after which the queue must be read before the shard is ready, if it must.
    #[must_use]
    pub fn unread_after(&self) -> Option<TaskId> {
        self.may_lack_rows.then_some(self.settled.through)
    }

    /// Adds a task that this read has found.
    pub fn on_row(&mut self, task: TaskId) {
        if self.settled.through < task {
            self.later.insert(task);
            self.terms.add(Position { task, term: Term::UNKNOWN });
        }
    }

    /// Ends that read.
    pub fn on_rows_read(&mut self) {
        self.may_lack_rows = false;
    }

    /// Counts the tasks below the end of the readable queue.
    pub fn settle(&mut self, end: TaskId) -> Count {
        let through = TaskId(end.0 - 1);
        if !self.may_lack_rows && self.settled.through < through {
            let tasks = self.later.extract_if(..end, |_| true).count() as u64;
            self.settled = Count { through, tasks: self.settled.tasks + tasks };
        }
        self.settled
    }

    /// Records that the tasks up to and including `floor` are deleted.
    pub fn on_deleted(&mut self, floor: TaskId) {
        self.terms.forget_through(floor.min(self.settled.through));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(through: i64, tasks: u64) -> Count {
        Count { through: TaskId(through), tasks }
    }

    #[test]
    fn a_task_counts_once_no_lower_one_can_commit() {
        let mut written = WrittenTasks::after(TaskId(10));
        assert_eq!(written.to_stored(None), None);
        written.add(TaskId(15));
        assert_eq!(written.settle(TaskId(12)), count(11, 0), "the write of task 12 is in flight");
        written.add(TaskId(12));
        assert_eq!(written.settle(TaskId(20)), count(19, 2));
    }

    #[test]
    fn the_next_owner_counts_the_rows_after_the_record_and_the_task_that_came_with_the_record() {
        let mut written = WrittenTasks::after(TaskId(10));
        written.add(TaskId(11));
        written.settle(TaskId(12));
        let record = written.to_stored(Some(TaskId(13))).unwrap();
        for (rows, tasks) in [(&[13, 14][..], 3), (&[14], 3), (&[], 2)] {
            let mut next = WrittenTasks::from_stored(&record);
            assert_eq!((next.settle(TaskId(100)), next.unread_after()), (count(11, 1), Some(TaskId(11))));
            rows.iter().for_each(|task| next.on_row(TaskId(*task)));
            next.on_rows_read();
            assert_eq!(next.settle(TaskId(100)), count(99, tasks), "{rows:?}");
        }
    }
}
