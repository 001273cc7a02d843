//! How copies of the schedules of drills merge.

use proto::meridian::drill::v1::{DrillSchedule, DrillSchedules};
use replicator::time::Timestamp;

use crate::document::Replicated;

impl Replicated for DrillSchedules {
    const NAME: &'static str = "drill schedules";

    /// The later schedule of a name replaces the earlier one. Only its cluster writes its progress.
    fn merge_copy(&mut self, other: Self) {
        let created = |it: &DrillSchedule| it.create_time.map(Timestamp::from);
        for (name, theirs) in other.by_name {
            let ours = self.by_name.entry(name).or_default();
            let rank = |it: &DrillSchedule| (created(it), it.progress.as_ref().map(|it| (it.started, it.ended)));
            let is_deleted = created(ours) == created(&theirs) && (ours.is_deleted || theirs.is_deleted);
            if rank(ours) < rank(&theirs) {
                *ours = theirs;
            }
            ours.is_deleted |= is_deleted;
        }
        let mut deleted = Vec::from_iter(
            self.by_name.iter().filter(|(_, it)| it.is_deleted).map(|(name, it)| (created(it), name.clone())),
        );
        deleted.sort();
        deleted.iter().rev().skip(MAX_SCHEDULES).for_each(|(_, name)| drop(self.by_name.remove(name)));
    }
}

/// The maximum number of schedules, and of the deleted ones that are remembered.
pub const MAX_SCHEDULES: usize = 100;
