//! Proves that a stream has found every task that its shard has [written](super::written).
//!
//! The stream counts the rows that it scans, whether or not they concern its peer. Whenever it reaches the end of the queue, it must
//! have the shard's own count. Until then the peer's acknowledgements confirm nothing, and if the counts differ, the peer gets a gap.
//!
//! A count is known only at the end of a batch of rows. So a stream resumes at the last such end that its peer has acknowledged, and the
//! queue keeps the rows after it.

use alloc::collections::VecDeque;

use super::written::Count;
use crate::ids::TaskId;

/// How far one stream has counted the queue.
#[derive(Debug)]
pub struct Scan {
    /// The rows that were scanned.
    counted: Count,
    /// The count at the end of each batch that is not acknowledged, oldest first.
    batches: VecDeque<Count>,
    /// The count at the end of the last acknowledged batch.
    acknowledged: Count,
    /// Up to this id the queue has lacked no row, unless `gap` says otherwise.
    matched: TaskId,
    /// Whether a row was missing, and the peer has not been told yet.
    is_broken: bool,
    gap: Option<Gap>,
}

/// A gap that the peer has not acknowledged. Until it does, it may never ask for a resync.
#[derive(Clone, Copy, Debug)]
struct Gap {
    through: TaskId,
    matched_before: TaskId,
}

/// Where a batch of rows comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rows {
    /// The shard's memory, which has them as they have committed.
    Cached,
    /// The store, which may have lost some.
    Stored,
}

impl Scan {
    /// A scan of a queue whose tasks are counted after `base`. Earlier tasks are taken on trust.
    #[must_use]
    pub fn after(base: TaskId) -> Self {
        Self::resume(Count { through: base, tasks: 0 }, base)
    }

    /// A scan as [`Self::to_stored`] has left it.
    #[must_use]
    pub fn resume(acknowledged: Count, proved: TaskId) -> Self {
        let matched = proved.min(acknowledged.through);
        Self { counted: acknowledged, batches: VecDeque::new(), acknowledged, matched, is_broken: false, gap: None }
    }

    /// What the next stream resumes with.
    #[must_use]
    pub fn to_stored(&self) -> (Count, TaskId) {
        (self.acknowledged, self.proved().min(self.acknowledged.through))
    }

    /// Goes back to the last acknowledged batch.
    pub fn rewind(&mut self) {
        let (acknowledged, proved) = self.to_stored();
        *self = Self::resume(acknowledged, proved);
    }

    /// Up to this id, an acknowledgement means that the peer has every task, or has stored its request for a resync.
    #[must_use]
    pub fn proved(&self) -> TaskId {
        self.gap.map_or(self.matched, |gap| gap.matched_before)
    }

    /// The next batch must begin after this id.
    #[must_use]
    pub fn counted_through(&self) -> TaskId {
        self.counted.through
    }

    /// The queue must keep the rows after this id.
    #[must_use]
    pub fn resumes_after(&self) -> TaskId {
        self.acknowledged.through
    }

    /// Whether a row was missing, and the peer has not been told yet.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.is_broken
    }

    /// Whether the peer was told of a gap, and has not acknowledged it.
    #[must_use]
    pub fn awaits_gap(&self) -> bool {
        self.gap.is_some()
    }

    /// Counts a batch that has all rows up to and including `last`. `written`: the shard's count when the batch was read.
    pub fn on_batch(&mut self, tasks: impl Iterator<Item = TaskId>, last: TaskId, rows: Rows, written: Count) {
        let before = self.counted;
        if last <= before.through {
            return;
        }
        let found = tasks.filter(|task| before.through < *task).count() as u64;
        self.counted = Count { through: last, tasks: before.tasks + found };
        if last == written.through && self.counted != written {
            self.is_broken = true;
            return;
        }
        if last == written.through || rows == Rows::Cached && self.matched == before.through {
            self.matched = last;
        }
        if self.batches.len() == MAX_BATCHES {
            self.batches = self.batches.iter().copied().skip(1).step_by(2).collect();
        }
        self.batches.push_back(self.counted);
    }

    /// Records that rows were counted, and were gone when they were read again.
    pub fn on_rows_vanished(&mut self) {
        self.is_broken = true;
        self.matched = self.matched.min(self.acknowledged.through);
    }

    /// Goes on at the end of the queue, after the peer was told of a gap.
    pub fn skip_to(&mut self, written: Count) {
        self.gap = Some(Gap { through: written.through, matched_before: self.proved() });
        (self.counted, self.matched, self.is_broken) = (written, written.through, false);
        self.batches = [written].into();
    }

    /// Takes the count as it is. That is for a peer that cannot be resynced, and should get what is left.
    pub fn accept(&mut self, written: Count) {
        self.skip_to(written);
        self.gap = None;
    }

    /// Records that the peer has acknowledged everything up to and including `acked`.
    pub fn on_acknowledged(&mut self, acked: TaskId) {
        while let Some(batch) = self.batches.pop_front_if(|batch| batch.through <= acked) {
            self.acknowledged = batch;
        }
        self.gap.take_if(|gap| gap.through <= acked);
    }
}

/// Beyond this number, every second batch is forgotten, and a stream resumes a little earlier.
const MAX_BATCHES: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    /// The shard has written the tasks 11 to 16.
    const WRITTEN: Count = Count { through: TaskId(20), tasks: 6 };

    fn read(scan: &mut Scan, tasks: &[i64], last: i64, rows: Rows) {
        scan.on_batch(tasks.iter().copied().map(TaskId), TaskId(last), rows, WRITTEN);
    }

    #[test]
    fn stored_rows_are_proved_at_the_end_of_the_queue_and_cached_ones_at_once() {
        for (rows, early) in [(Rows::Stored, 10), (Rows::Cached, 13)] {
            let mut scan = Scan::after(TaskId(10));
            read(&mut scan, &[9, 11, 12, 13], 13, rows);
            assert_eq!(scan.proved(), TaskId(early));
            read(&mut scan, &[14, 15, 16], 20, rows);
            assert_eq!((scan.proved(), scan.is_broken()), (TaskId(20), false));
        }
    }

    #[test]
    fn a_missing_row_is_found_again_until_the_peer_has_acknowledged_the_gap() {
        let mut scan = Scan::after(TaskId(10));
        read(&mut scan, &[11, 13], 13, Rows::Stored);
        scan.on_acknowledged(TaskId(13));
        for _stream in 0..2 {
            scan.rewind();
            read(&mut scan, &[14, 15, 16], 20, Rows::Stored);
            assert_eq!((scan.proved(), scan.is_broken()), (TaskId(10), true));
            scan.skip_to(WRITTEN);
            assert_eq!((scan.proved(), scan.is_broken()), (TaskId(10), false));
        }
        scan.on_acknowledged(TaskId(20));
        assert_eq!(scan.to_stored(), (WRITTEN, TaskId(20)));
    }

    #[test]
    fn a_long_backlog_keeps_few_counts() {
        let (mut scan, written) = (Scan::after(TaskId(0)), Count { through: TaskId(5_000), tasks: 5_000 });
        (1..=5_000).map(TaskId).for_each(|task| scan.on_batch([task].into_iter(), task, Rows::Stored, written));
        assert!(scan.batches.len() <= MAX_BATCHES);
        scan.on_acknowledged(TaskId(5_000));
        assert_eq!(scan.to_stored(), (written, TaskId(5_000)));
    }
}
