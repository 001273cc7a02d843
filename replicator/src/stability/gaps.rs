//! The task ids that a shard has skipped because its store was restored.
//!
//! A backup ends at task 100. The store goes on to task 150 and is lost, and the restored store continues at task 1,000. Tasks 101 to
//! 999 are then a gap: some of them were written, but a barrier proves nothing about them, because the restored store cannot send
//! what it does not have. They may be in no store at all, and come back with a newer backup.

use alloc::vec::Vec;
use core::ops::Range;

use proto::meridian::replication::v1::TaskGap;

use crate::ids::TaskId;

/// Ranges of task ids that do not overlap, lowest first.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Gaps(Vec<Range<TaskId>>);

impl Gaps {
    /// Whether a task id was skipped.
    #[must_use]
    pub fn contains(&self, task: TaskId) -> bool {
        self.start_of(task).is_some()
    }

    /// The first id of the gap that contains a task id.
    #[must_use]
    pub fn start_of(&self, task: TaskId) -> Option<TaskId> {
        self.0.iter().find(|gap| gap.contains(&task)).map(|gap| gap.start)
    }

    /// The first id of the highest gap.
    #[must_use]
    pub fn last_start(&self) -> Option<TaskId> {
        self.0.last().map(|gap| gap.start)
    }

    /// The id after the highest gap; zero if there is none.
    #[must_use]
    pub fn end(&self) -> TaskId {
        self.0.last().map_or(TaskId(0), |gap| gap.end)
    }

    /// Records that some ids were skipped. Beyond `MAX_GAPS` the two lowest gaps become one, which only makes a vector prove less.
    pub fn add(&mut self, skipped: Range<TaskId>) {
        if skipped.is_empty() {
            return;
        }
        let touches = |gap: &mut Range<TaskId>| gap.start <= skipped.end && skipped.start <= gap.end;
        let join = |sum: Range<TaskId>, gap: Range<TaskId>| sum.start.min(gap.start)..sum.end.max(gap.end);
        let joined = self.0.extract_if(.., touches).fold(skipped.clone(), join);
        self.0.insert(self.0.partition_point(|gap| gap.start < joined.start), joined);
        if MAX_GAPS < self.0.len() {
            let lowest = self.0.remove(0);
            self.0[0].start = lowest.start;
        }
    }

    /// Lets the gap that contains a task id begin after it. Returns whether there is such a gap.
    pub fn begin_after(&mut self, task: TaskId) -> bool {
        let gap = self.0.iter_mut().find(|gap| gap.contains(&task));
        gap.map(|gap| gap.start = task.next()).is_some()
    }

    /// The form in which they are sent and stored.
    #[must_use]
    pub fn to_wire(&self) -> Vec<TaskGap> {
        self.0.iter().map(|gap| TaskGap { first_task_id: gap.start.0, below_task_id: gap.end.0 }).collect()
    }

    /// Reads that form. The gaps may overlap, and be in any order.
    #[must_use]
    pub fn from_wire<'a>(rows: impl IntoIterator<Item = &'a TaskGap>) -> Self {
        let mut gaps = Self::default();
        rows.into_iter().for_each(|row| gaps.add(TaskId(row.first_task_id)..TaskId(row.below_task_id)));
        gaps
    }
}

/// Each restore adds a gap, and each entry of a version vector repeats the gaps of its writer.
const MAX_GAPS: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn gaps(ranges: impl IntoIterator<Item = (i64, i64)>) -> Gaps {
        let rows = ranges.into_iter().map(|(first_task_id, below_task_id)| TaskGap { first_task_id, below_task_id });
        Gaps::from_wire(&Vec::from_iter(rows))
    }

    #[test]
    fn gaps_that_touch_become_one_and_empty_ones_are_dropped() {
        assert_eq!(gaps([(30, 40), (10, 20), (20, 25), (9, 3), (35, 50)]).0, [10..25, 30..50].map(ids));
    }

    #[test]
    fn a_task_of_the_backup_narrows_only_the_gap_that_it_is_in() {
        let mut gaps = gaps([(10, 20), (30, 40)]);
        assert_eq!([25, 33, 31].map(|task| gaps.begin_after(TaskId(task))), [false, true, false]);
        assert_eq!(gaps.0, [10..20, 34..40].map(ids));
    }

    #[test]
    fn no_skipped_id_is_forgotten_however_many_restores_there_are() {
        let many = gaps((0..100).map(|restore| (10 * restore, 10 * restore + 5)));
        assert_eq!(many.0.len(), MAX_GAPS);
        assert!((0..100).all(|restore| many.contains(TaskId(10 * restore))) && !many.contains(TaskId(985)));
    }

    fn ids(range: Range<i64>) -> Range<TaskId> {
        TaskId(range.start)..TaskId(range.end)
    }
}
