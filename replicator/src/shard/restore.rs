//! What a shard remembers of the last restore of its store.

use alloc::collections::BTreeMap;

use bytes::Bytes;
use proto::meridian::persistence::v1::{self as stored, ShardRecord};

use crate::{
    ids::{StoreIncarnation, TaskId},
    stability::Gaps,
    time::Timestamp,
    workflow::transaction::task_ids::TaskIds,
};

/// A restore from a backup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Restore {
    /// When the shard noticed it.
    pub(super) time: Timestamp,
    /// The backup was taken at this time or later. Zero if that is unknown.
    pub(super) backup_time: Timestamp,
    /// The store incarnation in which the backup was taken.
    pub(super) backup_incarnation: StoreIncarnation,
    /// The backup's tasks have lower ids, and all later tasks higher ones.
    pub(super) backup_end: TaskId,
}

impl Restore {
    /// The restore of a backup that has this record, which was written in `backup_incarnation`.
    pub(super) fn of_backup(
        now: Timestamp,
        record: &ShardRecord,
        backup_incarnation: StoreIncarnation,
        backup_end: TaskId,
    ) -> Self {
        // A backup that was taken during a recovery has the runs of the backup before it.
        let unfinished = Self::from_record(record).filter(|_| !record.recovering.is_empty());
        let backup_time = unfinished.map_or(Timestamp(record.written_at), |earlier| earlier.backup_time);
        Self { time: now, backup_time, backup_incarnation, backup_end }
    }

    pub(super) fn from_record(record: &ShardRecord) -> Option<Self> {
        let stored = record.restore.as_ref()?;
        Some(Self {
            time: Timestamp(stored.restored_at),
            backup_time: Timestamp(stored.backup_time),
            backup_incarnation: StoreIncarnation::from_bytes(stored.backup_life.as_ref().try_into().ok()?),
            backup_end: TaskId(stored.backup_below_task_id),
        })
    }

    pub(super) fn to_stored(self) -> stored::Restore {
        stored::Restore {
            restored_at: self.time.0,
            backup_time: self.backup_time.0,
            backup_life: Bytes::copy_from_slice(self.backup_incarnation.as_bytes()),
            backup_below_task_id: self.backup_end.0,
        }
    }
}

/// The gaps of a shard that has loaded this record, and has a range that begins at `next_task`.
pub(super) fn gaps_of(record: &ShardRecord, next_task: TaskId) -> Gaps {
    let mut gaps = Gaps::from_wire(&record.gaps);
    let queued = record.backlog.iter().map(|segment| segment.last_task_id);
    let acknowledged = record.readers.iter().map(|reader| reader.acked_task_id);
    let last_known = TaskId(queued.chain(acknowledged).fold(record.floor, i64::max));
    let first_unknown = last_known.next().max(gaps.end());
    if is_across_restore(first_unknown, next_task) {
        // The queue may have later tasks than the record knows. They narrow the gap before the shard is ready.
        gaps.add(first_unknown..next_task);
    }
    gaps
}

/// Narrows the gap in which the shard has found a task of its backup. Returns whether there was one.
pub(super) fn narrow_gap(gaps: &mut Gaps, found: TaskId) -> bool {
    // A gap can also span what was written between two restores.
    gaps.start_of(found).is_some_and(|start| !is_across_restore(start, found)) && gaps.begin_after(found)
}

/// Whether two task ids of a shard are so far apart that a restore has skipped ids between them.
fn is_across_restore(earlier: TaskId, later: TaskId) -> bool {
    TaskIds::restore_distance() <= later.0.saturating_sub(earlier.0)
}

/// The task ids that peers have received from each incarnation of this store. The ranges that a restore skips are counted
/// from the backup, so an earlier restore of the same backup may have used the ids after them.
#[derive(Debug, Default)]
pub(super) struct UsedTaskIds(BTreeMap<u64, i64>);

impl UsedTaskIds {
    /// Adds a peer's watermarks, by the number of the incarnation.
    pub(super) fn add(&mut self, watermarks: &BTreeMap<u64, i64>) {
        for (incarnation, below) in
            watermarks.iter().filter(|(_, below)| **below / TaskIds::restore_distance() < MAX_RESTORES)
        {
            let known = self.0.entry(*incarnation).or_default();
            *known = (*known).max(*below);
            if MAX_RESTORES < self.0.len() as i64 {
                self.0.pop_first();
            }
        }
    }

    /// Whether a restored store must skip further, because another incarnation may have used its next id.
    pub(super) fn may_contain(&self, own: StoreIncarnation, next: TaskId) -> bool {
        let mut others = self.0.iter().filter(|(incarnation, _)| **incarnation != own.number());
        own.is_restored() && others.any(|(_, below)| next.0 < below + TaskIds::restore_distance())
    }
}

/// Bounds what a peer's watermarks can cause. Range ids have room for more.
const MAX_RESTORES: i64 = 1_000;
