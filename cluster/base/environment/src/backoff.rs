//! The delays between the attempts of something that fails.

use std::time::Duration;

/// Delays that double up to a maximum. The caller does the waiting, and there is no jitter, so a simulation repeats exactly.
#[derive(Clone, Debug)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// A backoff whose first delay is `initial`.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, next: initial }
    }

    /// Returns the delay before the next attempt, and doubles the following one.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = delay.saturating_mul(2).min(self.max);
        delay
    }

    /// Starts again with the initial delay.
    pub fn reset(&mut self) {
        self.next = self.initial;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(300));
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_millis()), [50, 100, 200, 300, 300]);
        backoff.reset();
        assert_eq!([(); 2].map(|()| backoff.next_delay().as_millis()), [50, 100]);
    }
}
