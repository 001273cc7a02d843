//! A sliding-window rate counter.

use replicator_types::time::Timestamp;

/// Counts events in one-second slots.
///
/// `newest` is the last second counted; the slot of second `s` is `s mod WINDOW`, and slots of seconds in
/// `(newest - WINDOW, newest]` are current.
#[derive(Clone, Debug)]
pub(crate) struct Rate {
    counts: [i32; WINDOW],
    newest: i64,
}

impl Rate {
    pub(crate) fn new() -> Self {
        Self { counts: [0; WINDOW], newest: i64::MIN }
    }

    /// Counts one event.
    pub(crate) fn count(&mut self, now: Timestamp) {
        self.add(now, 1);
    }

    /// Counts events, or takes some back.
    pub(crate) fn add(&mut self, now: Timestamp, events: i64) {
        let second = self.advance(now);
        let slot = &mut self.counts[slot(second)];
        *slot = slot.saturating_add(events.clamp(i32::MIN.into(), i32::MAX.into()) as i32);
    }

    /// Events per second, averaged over the window.
    pub(crate) fn per_second(&mut self, now: Timestamp) -> f32 {
        self.advance(now);
        let total: i64 = self.counts.iter().map(|count| i64::from(*count)).sum();
        total.max(0) as f32 / WINDOW as f32
    }

    /// Clears the slots of elapsed seconds. If time goes backwards, the newest second is used.
    fn advance(&mut self, now: Timestamp) -> i64 {
        let second = now.0.div_euclid(1_000_000_000).max(self.newest);
        let oldest = second - (WINDOW as i64 - 1);
        for passed in oldest.max(self.newest.saturating_add(1))..=second {
            self.counts[slot(passed)] = 0;
        }
        self.newest = second;
        second
    }
}

fn slot(second: i64) -> usize {
    // The remainder of a positive divisor always fits.
    second.rem_euclid(WINDOW as i64) as usize
}

/// The length of the window, in seconds.
const WINDOW: usize = 30;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_older_than_the_window_does_not_count() {
        let at = |second: i64| Timestamp::from_millis(second * 1000);
        let mut rate = Rate::new();
        assert_eq!(rate.per_second(at(0)), 0.0);
        for _ in 0..60 {
            rate.count(at(100));
        }
        assert_eq!(rate.per_second(at(100)), 2.0);
        rate.count(at(99)); // Counts in second 100.
        for _ in 0..29 {
            rate.count(at(129));
        }
        assert_eq!(rate.per_second(at(129)), 3.0);
        assert_eq!(rate.per_second(at(130)), 29.0 / 30.0);
        assert_eq!(rate.per_second(at(159)), 0.0);
        assert_eq!(rate.per_second(at(1_000_000)), 0.0);
    }
}
