//! The kinds of a shard's deadlines, and the table of those that no component keeps itself.
//!
//! A new kind needs a variant of [`Timer`] and an arm in each of the two matches in `timeouts.rs`.

use core::{fmt, time::Duration};

use crate::{ids::ShardId, shard::metadata::Metadata, time::Timestamp};

/// Defines [`Timer`] together with the list of its variants.
macro_rules! timers {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A kind of deadline. Those that are due together fire in this order.
        #[derive(Clone, Copy, Debug, Eq, PartialEq)]
        pub(super) enum Timer { $($(#[$doc])* $name,)* }

        impl Timer {
            pub(super) const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

timers! {
    /// Acquire the shard, because the last attempt failed.
    Acquire,
    /// The next task of the timer queue.
    Tasks,
    /// Read the windows of the queues again, because a read failed.
    QueueRead,
    /// A failover gate, a handover pause or a held reply times out.
    Failover,
    /// Retry tasks in quarantine.
    Quarantine,
    /// Retry outbound requests.
    Outbound,
    /// Remove expired tombstones.
    Tombstones,
    /// Retry the pending reapplications.
    Reapply,
    /// Look for children and Nexus handlers that a failover or a restore may have lost.
    LostTargets,
    /// Ask the survivors of a failover for a lost cluster's writes.
    EarlierWrites,
    /// Retry workflows whose read or write failed.
    WorkflowRetry,
    /// Resume the namespaces of a restored store even though some tasks are still quarantined.
    Recovery,
    /// Retry runs that could not be read for a resync.
    ResyncRetry,
    /// Drop peers' tasks of unknown namespaces.
    UnknownNamespaces,
    /// Repeat the watermarks on streams with Temporal clusters.
    KeepAlive,
    /// Send acknowledgements.
    Ack,
    /// Send the replication tasks that were written since the last send, or could not be read.
    Send,
    /// Announce how far peers have applied this shard's writes.
    Frontier,
    /// Request barriers, and respond to those that have been passed.
    Barriers,
    /// Repeat a write that was to prove that the shard is still owned.
    OwnershipProof,
    /// Persist the progress of the streams. Unlike `Record`, it adds the record to no write before it is due.
    StoreAcks,
    /// Write the shard record.
    Record,
}

/// At most one deadline of each kind.
#[derive(Default)]
pub(super) struct Timers([Option<Timestamp>; Timer::ALL.len()]);

/// Names each deadline. The simulator compares an idle shard with a restarted one by these names.
impl fmt::Debug for Timers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(Timer::ALL.iter().zip(&self.0)).finish()
    }
}

impl Timers {
    pub(super) fn get(&self, timer: Timer) -> Option<Timestamp> {
        self.0[timer as usize]
    }

    pub(super) fn replace(&mut self, timer: Timer, due: Option<Timestamp>) {
        self.0[timer as usize] = due;
    }

    pub(super) fn set(&mut self, timer: Timer, due: Timestamp) {
        self.replace(timer, Some(due));
    }

    pub(super) fn clear(&mut self, timer: Timer) {
        self.replace(timer, None);
    }

    /// Keeps a deadline that is already set, whether it is earlier or later.
    pub(super) fn set_if_unset(&mut self, timer: Timer, due: Timestamp) {
        self.set(timer, self.get(timer).unwrap_or(due));
    }

    /// Marks the record as dirty after a change that every new namespace causes in every shard. A large record waits for
    /// more such changes.
    pub(super) fn write_record_soon(&mut self, now: Timestamp, meta: &Metadata) {
        if meta.namespaces.count() < LARGE_RECORD_NAMESPACES {
            self.set(Timer::Record, now);
        } else {
            self.set_no_later_than(Timer::Record, now + staggered(meta.shard, COALESCING_DELAY));
        }
    }

    /// Sets a timer for the next write of peers' progress.
    pub(super) fn set_for_progress(&mut self, timer: Timer, now: Timestamp, meta: &Metadata) {
        let (namespaces, width) = (meta.namespaces.count(), (meta.shard_count() / WIDE_SHARDS).clamp(1, 8));
        let delay = record_write_delay(meta.shard, namespaces);
        let due = if namespaces < LARGE_RECORD_NAMESPACES { aligned(now + delay * width, meta) } else { now + delay };
        self.set_if_unset(timer, due);
    }

    pub(super) fn set_no_later_than(&mut self, timer: Timer, due: Timestamp) {
        self.set(timer, self.get(timer).map_or(due, |known| known.min(due)));
    }
}

/// How long a large record waits for further namespaces.
const COALESCING_DELAY: Duration = Duration::from_secs(5);

/// The delay before a failed read is retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The delay before deferred reapplications are checked again.
pub(super) const REAPPLY_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The least time for which peers' progress may be unstored. It grows with the shard record.
pub(super) fn record_write_delay(shard: ShardId, namespaces: usize) -> Duration {
    let delay = Duration::from_secs(2 * (1 + namespaces / LARGE_RECORD_NAMESPACES).min(15) as u64);
    if namespaces < LARGE_RECORD_NAMESPACES { delay } else { staggered(shard, delay) }
}

/// From half of a delay to one and a half times it, by shard. Thousands of large records that were written at the same
/// time would all be in memory at once.
pub(super) fn staggered(shard: ShardId, delay: Duration) -> Duration {
    delay / 2 + delay * (shard.0 % 32) / 32
}

/// With this many namespaces, the shard record is as large as a typical write.
pub(super) const LARGE_RECORD_NAMESPACES: usize = 50;

/// Moves a deadline in a wide cluster back to a tick that all shards share, so that their writes share a group commit.
fn aligned(due: Timestamp, meta: &Metadata) -> Timestamp {
    if is_wide(meta) { Timestamp(due.0 - due.0.rem_euclid(SHARED_TICK_NANOS)) } else { due }
}

/// Whether the cluster has so many shards that each is mostly idle, even under load. Work is then batched across them.
pub(super) fn is_wide(meta: &Metadata) -> bool {
    WIDE_SHARDS <= meta.shard_count()
}

const WIDE_SHARDS: u32 = 64;
const SHARED_TICK_NANOS: i64 = 1_250_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_deadline() {
        let mut timers = Timers::default();
        Timer::ALL.iter().zip(0..).for_each(|(timer, due)| timers.set(*timer, Timestamp(due)));
        assert!(Timer::ALL.iter().zip(0..).all(|(timer, due)| timers.get(*timer) == Some(Timestamp(due))));
    }

    #[test]
    fn a_deadline_moves_only_as_asked() {
        let mut timers = Timers::default();
        timers.set_if_unset(Timer::Ack, Timestamp(5));
        timers.set_if_unset(Timer::Ack, Timestamp(3));
        timers.set_no_later_than(Timer::Ack, Timestamp(7));
        assert_eq!(timers.get(Timer::Ack), Some(Timestamp(5)));
        timers.set_no_later_than(Timer::Ack, Timestamp(4));
        assert_eq!(timers.get(Timer::Ack), Some(Timestamp(4)));
    }
}
