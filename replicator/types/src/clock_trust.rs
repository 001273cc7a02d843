//! How far the wall clocks may be trusted with what cannot be undone: hiding a run, and erasing it.
//!
//! Such a step compares two readings: the time now, and a stamp from which a period counts. The step comes too early if the
//! first reading is ahead, or if the second was behind.

use alloc::vec::Vec;
use core::time::Duration;

use crate::time::Timestamp;

/// Clocks that differ by no more than this agree. It is far below the shortest retention of a replicated namespace, and far above
/// the error of a synchronized clock.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(300);

/// A time in which one clock was behind another. Nobody knew then which of the two was wrong.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Skew {
    /// The last known reading of the clock that was behind.
    pub until: Timestamp,
    /// How far behind that clock was.
    pub by: Duration,
}

impl Skew {
    /// How often a skew is recorded while it lasts.
    pub const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

    /// Whether the clock that was behind may have been wrong, and may have made a stamp.
    fn may_affect(self, stamp: Timestamp, now: Timestamp) -> bool {
        let was_ahead_clock_wrong = now + CLOCK_TOLERANCE < self.until + self.by;
        stamp <= self.until + 2 * Self::REFRESH_INTERVAL && !was_ahead_clock_wrong
    }
}

/// What a process knows of its own clock, and of those that have made stamps.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClockTrust {
    /// The latest time that is known to be plausible. At a later one, nothing is hidden or erased.
    pub limit: Timestamp,
    /// The skews that any cluster has seen.
    pub skews: Vec<Skew>,
    /// How long a new skew may take to become known here. `None` if nobody compares clocks.
    pub detection: Option<Duration>,
}

impl ClockTrust {
    /// Every reading is trusted.
    pub const FULL: Self = Self { limit: Timestamp::MAX, skews: Vec::new(), detection: None };
    /// No reading is trusted.
    pub const NONE: Self = Self { limit: Timestamp(i64::MIN), skews: Vec::new(), detection: None };

    /// Whether a reading of this process's clock may be ahead.
    #[must_use]
    pub fn doubts(&self, now: Timestamp) -> bool {
        self.limit < now
    }

    /// How much later than its reading a stamp may have been made.
    #[must_use]
    pub fn error_of(&self, stamp: Timestamp, now: Timestamp) -> Duration {
        self.skews.iter().filter(|skew| skew.may_affect(stamp, now)).map(|skew| skew.by).max().unwrap_or_default()
    }

    /// Whether a period is surely over that began at `stamp`, and that ends at `end` by the same clock.
    #[must_use]
    pub fn has_passed(&self, stamp: Timestamp, end: Timestamp, now: Timestamp) -> bool {
        !self.doubts(now) && end + self.error_of(stamp, now) <= now
    }

    /// How much time has surely passed since a stamp. The correction of a clock does not count.
    #[must_use]
    pub fn least_time_since(&self, stamp: Timestamp, now: Timestamp) -> Duration {
        now.min(self.limit).max(stamp).since(stamp + self.error_of(stamp, now))
    }

    /// Until when to wait, if a stamp that has just arrived is so old that its clock may be behind, and nobody has noticed yet.
    #[must_use]
    pub fn wait_for_detection(&self, stamp: Timestamp, now: Timestamp) -> Option<Timestamp> {
        self.detection.filter(|_| CLOCK_TOLERANCE < now.since(stamp)).map(|detection| now + detection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minutes(count: u64) -> Duration {
        Duration::from_secs(60 * count)
    }

    fn at(minute: u64) -> Timestamp {
        Timestamp::ZERO + minutes(minute)
    }

    #[test]
    fn a_stamp_is_corrected_by_the_greatest_skew_that_may_have_made_it() {
        let skews = [(100, 60), (50, 600)].map(|(until, by)| Skew { until: at(until), by: minutes(by) });
        let trust = ClockTrust { skews: skews.into(), ..ClockTrust::FULL };
        for (stamp, now, error, why) in [
            (100, 160, 60, "the clock that was behind has been corrected"),
            (102, 160, 60, "the skew has outlasted its record"),
            (103, 160, 0, "the stamp is later"),
            (100, 155, 60, "this clock is a little behind"),
            (100, 154, 0, "the clock that was ahead was the wrong one"),
            (40, 160, 60, "only one of two skews has an effect"),
            (40, 650, 600, "both have"),
        ] {
            assert_eq!(trust.error_of(at(stamp), at(now)), minutes(error), "{why}");
        }
    }

    #[test]
    fn a_period_has_passed_only_by_a_trusted_clock_and_a_corrected_stamp() {
        let skews = [Skew { until: at(100), by: minutes(60) }];
        let trust = ClockTrust { limit: at(300), skews: skews.into(), detection: None };
        let has_passed = [209, 210, 301].map(|now| trust.has_passed(at(100), at(150), at(now)));
        assert_eq!(has_passed, [false, true, false]);
    }

    #[test]
    fn only_an_old_stamp_waits_for_the_detection_of_a_skew() {
        let trust = ClockTrust { detection: Some(minutes(1)), ..ClockTrust::FULL };
        assert_eq!([94, 95].map(|stamp| trust.wait_for_detection(at(stamp), at(100))), [Some(at(101)), None]);
    }
}
