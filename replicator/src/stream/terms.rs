//! Who has written a replication task, so that a target can tell whether its source continues what the target has.
//!
//! A task id alone does not identify a task: a store that has gone back in time uses ids again. So each owner of a shard draws a
//! random *term* for its range, as a leader of Raft has one. The source states the last task of each term, and the target takes nothing
//! unless its own newest task is among those.
//!
//! ```text
//!   the target has    x1 x2 y7 y8
//!   source            x1 x2 y7 y8 y9      follows
//!   source            x1 x2 y7            has lost y8
//!   source            x1 x2 z7 z8 z9      has lost y7 and y8, and has used their ids again
//! ```

use alloc::vec::Vec;

use proto::meridian::replication::v1 as wire;

use crate::{ids::TaskId, workflow::transaction::task_ids::TaskIds};

/// The identity of the owner of one range of a shard.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Term(u64);

impl Term {
    /// That of an owner that stopped before it had stored its term, or that has none.
    pub const UNKNOWN: Self = Self(0);

    /// A new term.
    #[must_use]
    pub fn new(random: u64) -> Self {
        Self(random.max(1))
    }

    fn may_be(self, other: Self) -> bool {
        self == other || self == Self::UNKNOWN || other == Self::UNKNOWN
    }
}

/// A replication task, and who wrote it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Position {
    /// The task.
    pub task: TaskId,
    /// Its writer.
    pub term: Term,
}

impl Position {
    /// The one with the higher task id.
    #[must_use]
    pub fn later(self, other: Option<Self>) -> Self {
        other.filter(|other| self.task < other.task).unwrap_or(self)
    }
}

impl From<wire::Position> for Position {
    fn from(position: wire::Position) -> Self {
        Self { task: TaskId(position.task_id), term: Term(position.term) }
    }
}

impl From<Position> for wire::Position {
    fn from(position: Position) -> Self {
        Self { task_id: position.task.0, term: position.term.0 }
    }
}

/// The replication tasks that a shard has written after an id.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Terms {
    /// Nothing is stated about the tasks up to this one. No later task has so low an id.
    since: TaskId,
    /// The last task of each range that has any; increasing, and above `since`.
    ends: Vec<Position>,
}

impl Terms {
    /// Those of a shard that has written nothing after `since`.
    #[must_use]
    pub fn after(since: TaskId) -> Self {
        Self { since, ends: Vec::new() }
    }

    /// Whether a target whose newest task is at this position may take further tasks from the shard.
    #[must_use]
    pub fn contains(&self, position: Position) -> bool {
        let is_before = |end: Position| position.task <= end.task && position.term.may_be(end.term);
        position.task <= self.since || self.end_of_range(position.task).is_some_and(is_before)
    }

    /// The position of a task.
    #[must_use]
    pub fn position_of(&self, task: TaskId) -> Position {
        Position { task, term: self.end_of_range(task).map_or(Term::UNKNOWN, |end| end.term) }
    }

    /// Adds a durable task. Transactions commit in any order.
    pub(super) fn add(&mut self, written: Position) {
        if written.task <= self.since {
            return;
        }
        match self.ends.binary_search_by_key(&TaskIds::range_of(written.task), |end| TaskIds::range_of(end.task)) {
            Ok(index) => self.ends[index].task = self.ends[index].task.max(written.task),
            Err(index) => self.ends.insert(index, written),
        }
        if MAX_TERMS < self.ends.len() {
            self.forget_through(self.ends[0].task);
        }
    }

    /// Forgets the terms whose tasks are all deleted. A target that is not beyond them gets a gap anyway.
    pub(super) fn forget_through(&mut self, floor: TaskId) {
        let deleted = self.ends.extract_if(.., |end| end.task <= floor).last();
        self.since = deleted.map_or(self.since, |end| end.task);
    }

    /// The last task of each term.
    pub(super) fn ends(&self) -> impl Iterator<Item = TaskId> {
        self.ends.iter().map(|end| end.task)
    }

    /// The last task of all.
    #[must_use]
    pub fn newest(&self) -> Option<TaskId> {
        self.ends.last().map(|end| end.task)
    }

    fn end_of_range(&self, task: TaskId) -> Option<Position> {
        self.ends.iter().copied().find(|end| TaskIds::range_of(end.task) == TaskIds::range_of(task))
    }
}

impl From<&wire::Terms> for Terms {
    fn from(stated: &wire::Terms) -> Self {
        let mut terms = Self::after(TaskId(stated.since_task_id));
        stated.ends.iter().for_each(|end| terms.add((*end).into()));
        terms
    }
}

impl From<&Terms> for wire::Terms {
    fn from(terms: &Terms) -> Self {
        Self { since_task_id: terms.since.0, ends: terms.ends.iter().copied().map(Into::into).collect() }
    }
}

/// Bounds the shard record while a peer is away. A term is kept until this many later owners have written.
const MAX_TERMS: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::RangeId;

    fn at(range: i64, offset: i64, term: u64) -> Position {
        Position { task: TaskId(TaskIds::for_range(RangeId(range)).peek().0 + offset), term: Term(term) }
    }

    #[test]
    fn a_source_continues_only_a_task_that_it_has_written() {
        let mut terms = Terms::after(at(2, 5, 0).task);
        [at(3, 9, 31), at(3, 7, 31), at(5, 2, 0), at(6, 4, 61)].into_iter().for_each(|task| terms.add(task));
        for (newest, follows, case) in [
            (at(1, 3, 11), true, "from before the terms"),
            (at(3, 8, 31), true, "within a term"),
            (at(3, 9, 31), true, "the end of a term"),
            (at(3, 9, 0), true, "sent without its term"),
            (at(5, 2, 51), true, "of an owner that has not stored its term"),
            (at(3, 10, 31), false, "the source has lost the end of a term"),
            (at(2, 6, 21), false, "it has lost the end of a term that it has forgotten"),
            (at(4, 0, 41), false, "it has lost a whole term"),
            (at(6, 1, 63), false, "it has used the range again"),
            (at(7, 0, 71), false, "it has yet to use the range again"),
        ] {
            assert_eq!(terms.contains(newest), follows, "{case}");
            assert_eq!(Terms::from(&wire::Terms::from(&terms)).contains(newest), follows, "{case}");
        }
    }

    #[test]
    fn forgetting_a_term_refutes_none_of_its_tasks() {
        let mut terms = Terms::default();
        (1..=40).for_each(|range| terms.add(at(range, 1, 7)));
        assert_eq!(terms.ends().count(), MAX_TERMS);
        terms.forget_through(at(40, 0, 0).task);
        assert_eq!(terms.ends().count(), 1);
        assert!((1..=40).all(|range| terms.contains(at(range, 1, 7))));
        assert!(!terms.contains(at(39, 2, 7)));
    }
}
