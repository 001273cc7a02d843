//! The record of the times in which clocks have disagreed. It is never written while they agree.

use std::{cmp::Reverse, time::Duration};

use proto::meridian::documents::v1::{ClockSkew, ClockSkews};
use replicator::{
    clock_trust::{CLOCK_TOLERANCE, Skew},
    time::Timestamp,
};

use crate::document::Replicated;

impl Replicated for ClockSkews {
    const NAME: &'static str = "clock skews";

    /// Keeps the last reading of each skew, and the skews that ended last by the clock that was ahead.
    fn merge_copy(&mut self, other: Self) {
        self.skews.extend(other.skews);
        self.skews.sort_by_key(|it| (it.first, it.by, Reverse(it.last)));
        self.skews.dedup_by_key(|it| (it.first, it.by));
        self.skews.sort_by_key(|it| Reverse(it.last.saturating_add_unsigned(it.by)));
        self.skews.truncate(MAX_SKEWS);
    }
}

/// The skews of a record.
#[must_use]
pub fn skews(all: &ClockSkews) -> Vec<Skew> {
    all.skews.iter().map(|it| Skew { until: time(it.last), by: Duration::from_secs(it.by) }).collect()
}

/// What to merge into the record, because a skew was seen. `None` if the record has that skew, and is recent enough.
#[must_use]
pub fn entry_for(all: &ClockSkews, seen: Skew) -> Option<ClockSkew> {
    let (reading, by) = (seen.until.seconds(), seen.by.as_secs());
    let is_same = |it: &&ClockSkew| {
        let is_near = time(it.first) - CLOCK_TOLERANCE <= seen.until && seen.until <= time(it.last) + CLOCK_TOLERANCE;
        is_near && it.by.abs_diff(by) <= MAX_MEASURING_ERROR.as_secs()
    };
    match all.skews.iter().filter(is_same).max_by_key(|it| it.last) {
        Some(known) if seen.until < time(known.last) + Skew::REFRESH_INTERVAL => None,
        Some(known) => Some(ClockSkew { last: reading, ..*known }),
        None => Some(ClockSkew { first: reading, last: reading, by }),
    }
}

fn time(seconds: i64) -> Timestamp {
    Timestamp(seconds.saturating_mul(1_000_000_000))
}

/// Two measurements of one skew differ by less than this.
const MAX_MEASURING_ERROR: Duration = Duration::from_secs(30);

const MAX_SKEWS: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    fn entry((first, last, by): (i64, i64, u64)) -> ClockSkew {
        ClockSkew { first, last, by }
    }

    #[test]
    fn a_skew_that_lasts_is_written_once_a_minute() {
        let all = ClockSkews { skews: vec![entry((1_000, 2_000, 3_600))] };
        for (until, by, expected, why) in [
            (2_059, 3_601, None, "it is known"),
            (2_060, 3_601, Some((1_000, 2_060, 3_600)), "it has lasted"),
            (2_010, 7_200, Some((2_010, 2_010, 7_200)), "it has another size"),
            (9_000, 3_600, Some((9_000, 9_000, 3_600)), "it is a later one"),
        ] {
            let seen = Skew { until: time(until), by: Duration::from_secs(by) };
            assert_eq!(entry_for(&all, seen), expected.map(entry), "{why}");
        }
    }

    #[test]
    fn copies_merge_in_any_order_and_stay_small() {
        let one = ClockSkews { skews: (0..200).map(|first| entry((first, first, 600))).collect() };
        let other = ClockSkews { skews: vec![entry((0, 500, 600))] };
        let [merged, reversed] = [(one.clone(), other.clone()), (other, one)].map(|(mut ours, theirs)| {
            ours.merge_copy(theirs);
            ours
        });
        assert_eq!(merged, reversed);
        assert_eq!((merged.skews.len(), merged.skews[0]), (MAX_SKEWS, entry((0, 500, 600))));
    }
}
