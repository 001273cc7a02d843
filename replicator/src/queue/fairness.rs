//! The order of a stored backlog: start-time fair queueing.
//!
//! A task gets a *pass* when it is written, and tasks are read in the order of their passes. A fairness key's passes grow
//! in inverse proportion to its weight, from the pass that is being served. So the first task of a quiet key is stored
//! at the front of the backlog.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

/// The passes of one lane, in thousandths.
#[derive(Debug, Default)]
pub(super) struct Passes {
    /// The highest pass of a task that has left the window.
    served: u64,
    /// The pass of each key's next task. A key that is missing has no backlog to speak of.
    next: BTreeMap<String, u64>,
}

impl Passes {
    /// The pass of a task that follows `earlier` unwritten ones of its key.
    pub(super) fn peek(&self, key: &str, weight: f32, earlier: u32) -> u64 {
        let first = self.next.get(key).map_or(self.served, |next| self.served.max(*next));
        (first + stride(weight) * u64::from(earlier)) / SCALE
    }

    /// Accounts for a stored task. Concurrent writes may have got the same pass.
    pub(super) fn on_stored(&mut self, key: &str, weight: f32, pass: u64) {
        match self.next.get_mut(key) {
            Some(next) => *next = (*next).max(pass * SCALE) + stride(weight),
            None => {
                self.make_room();
                self.next.insert(key.into(), pass * SCALE + stride(weight));
            }
        }
    }

    pub(super) fn on_served(&mut self, pass: u64) {
        self.served = self.served.max(pass * SCALE);
    }

    /// Forgets the half of the keys with the shortest backlogs. They lose nothing.
    fn make_room(&mut self) {
        if self.next.len() < MAX_KEYS {
            return;
        }
        let mut passes: Vec<u64> = self.next.values().copied().collect();
        let median = *passes.select_nth_unstable(MAX_KEYS / 2).1;
        self.next.retain(|_, next| median < *next);
    }
}

fn stride(weight: f32) -> u64 {
    (SCALE as f32 / weight + 0.5) as u64
}

/// The highest weight is 1,000.
const SCALE: u64 = 1000;
/// The fairness keys that one lane remembers.
const MAX_KEYS: usize = 256;
