//! Randomness, derived entirely from the seed.
//!
//! Every concern has its own random stream, identified by name. A run with one fault removed therefore gets the same
//! latencies, delays and choices elsewhere, which is what lets a failing run shrink.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::written;

/// A stream of random numbers.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
}

impl Random {
    /// The stream of a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { state: mix(seed) }
    }

    /// The stream of one concern, independent of how much is taken from other streams.
    #[must_use]
    pub fn of(seed: u64, concern: &str, number: u64) -> Self {
        let named = concern.bytes().fold(seed, |state, byte| mix(state ^ u64::from(byte)));
        Self { state: mix(named ^ mix(number)) }
    }

    /// Any number.
    pub fn number(&mut self) -> u64 {
        self.state = self.state.wrapping_add(GAMMA);
        mix(self.state)
    }

    /// A number below `end`, which is not 0.
    pub fn below(&mut self, end: u64) -> u64 {
        assert!(end > 0, "there is no number below 0");
        // The modulo bias is far below what any run could show.
        self.number() % end
    }

    /// An index into a list of `length`, which is not empty.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).expect("an index fits")
    }

    /// A random element.
    pub fn pick<'a, T>(&mut self, list: &'a [T]) -> &'a T {
        &list[self.index(list.len())]
    }

    /// Returns `true` with the given probability per million.
    pub fn chance(&mut self, per_million: u32) -> bool {
        self.below(1_000_000) < u64::from(per_million)
    }

    /// A duration from a range, both ends included.
    pub fn duration(&mut self, range: Range) -> Duration {
        let (low, high) = (range.0.as_nanos() as u64, range.1.as_nanos() as u64);
        Duration::from_nanos(low + self.below(high.saturating_sub(low) + 1))
    }
}

/// An inclusive range of durations.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct Range(#[serde(with = "written::time")] pub Duration, #[serde(with = "written::time")] pub Duration);

impl Range {
    /// A range in microseconds.
    #[must_use]
    pub const fn micros(low: u64, high: u64) -> Self {
        Self(Duration::from_micros(low), Duration::from_micros(high))
    }

    /// A range in milliseconds.
    #[must_use]
    pub const fn millis(low: u64, high: u64) -> Self {
        Self(Duration::from_millis(low), Duration::from_millis(high))
    }
}

fn mix(mut z: u64) -> u64 {
    z = z.wrapping_add(GAMMA);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The increment of SplitMix64: odd, and without a pattern in its bits.
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
