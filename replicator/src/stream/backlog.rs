//! Tracks the size of the replication queue and decides which tasks may be deleted.
//!
//! Tasks are kept until every peer has them, but a disconnected peer must not fill the disk. Beyond a limit the oldest
//! tasks are deleted, and the peer is resynced when it reconnects. Rows are accounted for in segments rather than
//! individually, and the segments are stored in the shard's record.

use alloc::{collections::VecDeque, vec::Vec};
use core::time::Duration;

use proto::meridian::persistence::v1::BacklogSegment;

use crate::{ids::TaskId, time::Timestamp};

/// How much is retained for a disconnected peer. The oldest tasks are deleted when any of these limits is exceeded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BacklogLimit {
    /// Maximum number of tasks per shard.
    pub rows: u64,
    /// Maximum total size of their events, in bytes.
    pub bytes: u64,
    /// Maximum age of the oldest task.
    pub age: Duration,
}

impl Default for BacklogLimit {
    /// One week, because a peer that is disconnected for longer rarely returns, and a size per shard that a disk easily
    /// holds.
    fn default() -> Self {
        Self { rows: 1_000_000, bytes: 4 << 30, age: Duration::from_secs(7 * 24 * 3600) }
    }
}

/// The size of the replication queue, in segments.
#[derive(Debug, Default)]
pub struct Backlog {
    /// Oldest first; increasing in `last`.
    segments: VecDeque<Segment>,
}

/// Totals for consecutively written tasks.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Segment {
    /// Id of the last task.
    last: TaskId,
    rows: u64,
    bytes: u64,
    /// When the first task was written.
    since: Timestamp,
}

/// The size of a peer's backlog.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct BacklogSize {
    /// Number of tasks.
    pub rows: u64,
    /// Total size of their events, in bytes.
    pub bytes: u64,
    /// When the oldest task was written.
    pub since: Option<Timestamp>,
}

impl Backlog {
    /// Read from the shard's record.
    #[must_use]
    pub fn from_stored(segments: &[BacklogSegment]) -> Self {
        let number = |number: i64| u64::try_from(number).unwrap_or(0);
        let segments = segments.iter().map(|stored| Segment {
            last: TaskId(stored.last_task_id),
            rows: number(stored.rows),
            bytes: number(stored.bytes),
            since: Timestamp(stored.since),
        });
        Self { segments: segments.collect() }
    }

    /// Whether the backlog is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    /// The segments as stored in the shard's record.
    #[must_use]
    pub fn to_stored(&self) -> Vec<BacklogSegment> {
        let number = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let segment = |segment: &Segment| BacklogSegment {
            last_task_id: segment.last.0,
            rows: number(segment.rows),
            bytes: number(segment.bytes),
            since: segment.since.0,
        };
        self.segments.iter().map(segment).collect()
    }

    /// Account for a task that became durable. Transactions commit in any order, so a segment's totals may be slightly off,
    /// which is harmless.
    pub fn add(&mut self, now: Timestamp, task: TaskId, bytes: usize, limit: &BacklogLimit) {
        let bytes = bytes as u64;
        let is_full = |segment: &Segment| {
            segment.rows >= (limit.rows / SEGMENTS_PER_LIMIT).max(1)
                || segment.bytes >= (limit.bytes / SEGMENTS_PER_LIMIT).max(1)
                || now.since(segment.since) >= limit.age / SEGMENTS_PER_LIMIT as u32
        };
        match self.segments.back_mut() {
            Some(segment) if !is_full(segment) => {
                segment.last = segment.last.max(task);
                segment.rows += 1;
                segment.bytes += bytes;
            }
            last => {
                let last = last.map_or(task, |before| before.last.max(task));
                self.segments.push_back(Segment { last, rows: 1, bytes, since: now });
            }
        }
    }

    /// Drop the segments whose tasks are all at or below `floor`, and so deleted.
    pub fn trim(&mut self, floor: TaskId) {
        while self.segments.front().is_some_and(|segment| segment.last <= floor) {
            self.segments.pop_front();
        }
    }

    /// The backlog of a peer that has acknowledged everything up to `acked`. A partly acknowledged segment counts in
    /// full.
    #[must_use]
    pub fn size_after(&self, acked: TaskId) -> BacklogSize {
        let waiting = self.segments.iter().filter(|segment| segment.last > acked);
        waiting.fold(BacklogSize::default(), |size, segment| BacklogSize {
            rows: size.rows + segment.rows,
            bytes: size.bytes + segment.bytes,
            since: size.since.or(Some(segment.since)),
        })
    }

    /// The newest task that exceeds the limit, if any.
    #[must_use]
    pub fn last_over_limit(&self, now: Timestamp, limit: &BacklogLimit) -> Option<TaskId> {
        let (mut rows, mut bytes) = (0_u64, 0_u64);
        let mut kept = self.segments.iter().rev().take_while(|segment| {
            rows = rows.saturating_add(segment.rows);
            bytes = bytes.saturating_add(segment.bytes);
            rows <= limit.rows && bytes <= limit.bytes && now.since(segment.since) <= limit.age
        });
        let kept = kept.by_ref().count();
        let first_kept = self.segments.len() - kept;
        first_kept.checked_sub(1).map(|index| self.segments[index].last)
    }
}

/// Number of segments into which the limit is divided. More would enforce it more precisely, but enlarge the shard's
/// record.
const SEGMENTS_PER_LIMIT: u64 = 32;

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: BacklogLimit = BacklogLimit { rows: 64, bytes: 3200, age: Duration::from_secs(32) };

    /// A backlog of `rows` tasks of `bytes` bytes each, written `spacing` apart.
    fn backlog(rows: i64, bytes: usize, spacing: Duration) -> (Backlog, Timestamp) {
        let mut backlog = Backlog::default();
        let mut now = Timestamp::from_millis(1000);
        for task in 1..=rows {
            backlog.add(now, TaskId(task * 10), bytes, &LIMIT);
            now = now + spacing;
        }
        (backlog, now)
    }

    #[test]
    fn tasks_beyond_a_limit_are_deleted() {
        check(64, 10, Duration::ZERO, None);
        check(66, 10, Duration::ZERO, Some(20));
        check(100, 10, Duration::ZERO, Some(360));
        check(32, 200, Duration::ZERO, Some(160));
        check(40, 10, Duration::from_secs(1), Some(80));
        check(0, 0, Duration::ZERO, None);
    }

    #[test]
    fn a_peers_backlog_is_what_it_has_not_acknowledged() {
        let (mut backlog, _) = backlog(100, 10, Duration::ZERO);
        assert_eq!(backlog.size_after(TaskId(0)).rows, 100);
        assert_eq!(backlog.size_after(TaskId(980)).rows, 2);
        assert_eq!(backlog.size_after(TaskId(1000)), BacklogSize::default());
        backlog.trim(TaskId(500));
        assert_eq!(backlog.size_after(TaskId(0)).rows, 50);
        assert_eq!(Backlog::from_stored(&backlog.to_stored()).size_after(TaskId(0)), backlog.size_after(TaskId(0)));
    }

    #[track_caller]
    fn check(rows: i64, bytes: usize, spacing: Duration, expected: Option<i64>) {
        let (backlog, now) = backlog(rows, bytes, spacing);
        assert_eq!(backlog.last_over_limit(now, &LIMIT), expected.map(TaskId));
        assert!(backlog.to_stored().len() <= 2 * SEGMENTS_PER_LIMIT as usize + 40, "the record stays small");
    }
}
