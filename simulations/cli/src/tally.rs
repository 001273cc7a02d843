//! The aggregated results of many worlds.

use std::time::Duration;

use simulations::{checkers::Violation, coverage::Coverage, exemption::Exemptions};

use crate::{case::Case, pool::CaseResult};

/// The aggregated results of many worlds.
#[derive(Default)]
pub(crate) struct Tally {
    /// Every world, in the order of the cases.
    pub(crate) worlds: Vec<World>,
    pub(crate) coverage: Coverage,
    /// For each exemption, the number of worlds that used it.
    pub(crate) exempted_worlds: Exemptions,
    pub(crate) took: Duration,
}

/// The result of one world.
pub(crate) struct World {
    pub(crate) index: usize,
    pub(crate) case: Case,
    pub(crate) violation: Option<Violation>,
    pub(crate) simulated: Duration,
    pub(crate) events: u64,
    pub(crate) failovers: u64,
    /// The number of kinds of fault that occurred.
    pub(crate) faults: u64,
    pub(crate) hash: u64,
    pub(crate) took: Duration,
}

/// The medians over all worlds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Median {
    pub(crate) events: u64,
    pub(crate) failovers: u64,
    pub(crate) faults: u64,
}

/// The throughput of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Throughput {
    pub(crate) seeds_per_minute: f64,
    /// Simulated seconds per second of one thread.
    pub(crate) simulated_per_core_second: f64,
}

impl Tally {
    pub(crate) fn add(&mut self, done: CaseResult) {
        self.coverage.add(&done.coverage);
        done.coverage.exemptions.used().for_each(|exemption| self.exempted_worlds.hit(exemption));
        let counted = |prefix: &'static str| done.coverage.table().filter(move |(what, _)| what.starts_with(prefix));
        self.worlds.push(World {
            index: done.index,
            failovers: counted("path: failover").map(|(_, count)| count).sum(),
            faults: counted("fault: ").filter(|(_, count)| *count > 0).count() as u64,
            case: done.case,
            violation: done.violation,
            simulated: done.simulated,
            events: done.events,
            hash: done.hash,
            took: done.took,
        });
    }

    /// Finishes the tally. `took` is the wall-clock time of the whole run.
    pub(crate) fn close(&mut self, took: Duration) {
        self.took = took;
        self.worlds.sort_by_key(|world| world.index);
    }

    /// The worlds that violated an invariant, in order.
    pub(crate) fn violations(&self) -> impl Iterator<Item = (&World, &Violation)> {
        self.worlds.iter().filter_map(|world| world.violation.as_ref().map(|violation| (world, violation)))
    }

    /// What must be exercised and never happened.
    pub(crate) fn unexercised(&self) -> Vec<&'static str> {
        self.coverage.table().filter(|(_, count)| *count == 0).map(|(what, _)| what).collect()
    }

    /// A combined hash of the traces of all worlds.
    pub(crate) fn hash(&self) -> u64 {
        self.worlds.iter().fold(0, |hash, world| hash.rotate_left(7).wrapping_mul(ODD) ^ world.hash)
    }

    pub(crate) fn simulated(&self) -> Duration {
        self.worlds.iter().map(|world| world.simulated).sum()
    }

    pub(crate) fn median(&self) -> Median {
        let middle = |of: fn(&World) -> u64| {
            let mut all: Vec<u64> = self.worlds.iter().map(of).collect();
            all.sort_unstable();
            all.get(all.len() / 2).copied().unwrap_or(0)
        };
        Median {
            events: middle(|world| world.events),
            failovers: middle(|world| world.failovers),
            faults: middle(|world| world.faults),
        }
    }

    pub(crate) fn throughput(&self) -> Throughput {
        let busy: Duration = self.worlds.iter().map(|world| world.took).sum();
        let seconds = |duration: Duration| duration.as_secs_f64().max(f64::MIN_POSITIVE);
        Throughput {
            seeds_per_minute: self.worlds.len() as f64 / seconds(self.took) * 60.0,
            simulated_per_core_second: self.simulated().as_secs_f64() / seconds(busy),
        }
    }
}

/// Any odd number with well-mixed bits.
const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
