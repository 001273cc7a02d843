//! Timing constants, and the clock on which they are measured.

use std::{
    ops::{Add, Sub},
    time::Duration,
};

/// An instant on a monotonic clock that keeps running while the machine is suspended. Meaningless on another machine.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct MonotonicTime(pub Duration);

impl MonotonicTime {
    /// Time since `earlier`, zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for MonotonicTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + duration)
    }
}

impl Sub<Duration> for MonotonicTime {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

/// How often [`crate::Member::handle_time`] has to be called.
pub const TICK: Duration = Duration::from_millis(100);

/// The duration of a lease grant: for this long, the member supports no takeover from the requesting cluster.
pub const LEASE: Duration = Duration::from_secs(3);

/// Maximum drift between two clocks over [`LEASE`]: one fiftieth. Even a faulty machine's quartz is five hundred times
/// more accurate; a machine that is paused as a whole, including its clock, is outside this bound.
pub const DRIFT: Duration = Duration::from_millis(60);

/// In a multi-host cluster: for how long a host may run the member after it began its last successful heartbeat in the
/// store. A new host assumes that the previous one is still running for this long.
pub const CLAIM: Duration = Duration::from_secs(2);

/// How often a cluster renews its lease and sends its report.
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// A member counts as reachable if its last report is at most this old.
pub(crate) const MAX_REPORT_AGE: Duration = Duration::from_millis(1_600);

/// How often a proposal is resent.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a cluster waits, after stepping down, for another to take over the namespace. Then it reclaims the
/// namespace.
pub(crate) const RECLAIM_TIMEOUT: Duration = Duration::from_secs(2);

/// A link counts as broken when two reports in a row have not arrived on it.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_millis(1_200);

/// Ticks between two leader heartbeats, and ticks without a heartbeat after which a member starts an election. The
/// actual timeout is up to twice as long, so that two members rarely campaign at the same time.
pub(crate) const HEARTBEAT_TICKS: usize = 2;
pub(crate) const ELECTION_TICKS: usize = 10;
