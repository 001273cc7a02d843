//! Converts a shard record that a release before 0.5 has stored. The rest of the shard knows only today's form.

use proto::meridian::persistence::v1::ShardRecord;

use super::restore::Restore;
use crate::{
    ids::{StoreIncarnation, TaskId},
    stability::Gaps,
    time::Timestamp,
};

/// Brings a record that was just read into today's form. A record of that form stays as it is.
pub(super) fn convert(record: &mut ShardRecord, now: Timestamp) {
    // No cluster can have left a namespace of a new shard. In any other record, the flag stays unset until the shard has
    // assumed that every cluster which is no member has left.
    let is_new_shard = *record == ShardRecord::default();
    record.has_memberships |= is_new_shard;
    add_gap_of_last_restore(record);
    limit_watermarks_of_first_stores(record, now);
}

/// Such a release has recorded where its last restore continued, but not where the backup ended.
fn add_gap_of_last_restore(record: &mut ShardRecord) {
    if let Some(restore) = Restore::from_record(record).filter(|_| record.gaps.is_empty()) {
        let mut gaps = Gaps::default();
        gaps.add(TaskId(1)..restore.backup_end);
        record.gaps = gaps.to_wire();
    }
}

/// Such a release began every store with the same incarnation. Suppose that `a` wrote tasks 1 to 200, and was rebuilt. Its new
/// store writes task 5, and `b` takes that for a duplicate. So the watermark covers only tasks that are older than the record.
fn limit_watermarks_of_first_stores(record: &mut ShardRecord, now: Timestamp) {
    // The records of the earliest releases have no time.
    let record_time = if record.written_at == 0 { now.0 } else { record.written_at };
    for watermark in &mut record.acknowledged {
        let is_of_first_store = watermark.life[..] == StoreIncarnation::LEGACY_FIRST.as_bytes()[..];
        if is_of_first_store && !watermark.is_of_present_store && watermark.covers_until == 0 {
            watermark.covers_until = record_time;
        }
    }
}
