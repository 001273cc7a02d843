//! The kinds of a shard's deadlines, and the table of those that no part keeps.
//!
//! A new kind is a variant of [`Timer`] and an arm in each of the two matches of `timeouts.rs`.

use core::{fmt, time::Duration};

use crate::time::Timestamp;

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
    /// A failover, a handover or a synchronous reply has waited for long enough.
    Failover,
    /// Retry tasks in quarantine.
    Quarantine,
    /// Retry outbound requests.
    Outbound,
    /// Remove expired tombstones.
    Tombstones,
    /// Look again at the inputs of losing branches.
    Reapply,
    /// Retry workflows whose read or write failed.
    WorkflowRetry,
    /// Let the namespaces of a restored store go on, though some tasks are still in quarantine.
    Recovery,
    /// Retry runs that could not be read for a full resend.
    ResyncRetry,
    /// Drop peers' tasks of unknown namespaces.
    UnknownNamespaces,
    /// Send acknowledgements.
    Ack,
    /// Send replication tasks that were written since the last time, or could not be read.
    Send,
    /// Write something, to learn whether the shard is still ours.
    OwnershipCheck,
    /// Store what was acknowledged to peers.
    StoreAcks,
    /// Write the shard's record.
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

    /// A deadline that is set already stays, whether it is earlier or later.
    pub(super) fn set_if_unset(&mut self, timer: Timer, due: Timestamp) {
        self.set(timer, self.get(timer).unwrap_or(due));
    }

    pub(super) fn set_no_later_than(&mut self, timer: Timer, due: Timestamp) {
        self.set(timer, self.get(timer).map_or(due, |known| known.min(due)));
    }
}

/// How long to wait before a failed read is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(100);
/// How long inputs of losing branches wait before they are looked at again.
pub(super) const REAPPLY_AFTER: Duration = Duration::from_secs(5);

/// How far peers are is stored with the next write, or by itself after this long.
pub(super) const RECORD_AFTER: Duration = Duration::from_secs(2);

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
