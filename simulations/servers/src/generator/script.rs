//! The steps of a scenario while they are drawn. Times are in milliseconds.

use std::{collections::BTreeSet, ops::Range};

use simulations::random::Random;

use super::Coin;

pub(super) struct Script<'a> {
    coins: &'a BTreeSet<Coin>,
    pub(super) random: Random,
    /// Without a spare one. The namespaces begin in the first.
    pub(super) clusters: Vec<&'static str>,
    pub(super) witness: Option<&'static str>,
    /// Of each cluster.
    pub(super) processes: Vec<u64>,
    /// No later sequence begins before this time, unless it changes only a clock.
    pub(super) calm_until: u64,
    /// Each with the time of its first step.
    sequences: Vec<(u64, Vec<String>)>,
    finally: Vec<String>,
}

impl<'a> Script<'a> {
    pub(super) fn new(seed: u64, coins: &'a BTreeSet<Coin>) -> Self {
        let mut random = Random::of(seed, "script", 0);
        let (clusters, has_witness) = match coins.contains(&Coin::ThreeClusters) {
            true => (vec!["a", "b", "c"], random.below(2) == 0),
            false => (vec!["a", "b"], !coins.contains(&Coin::NoQuorum)),
        };
        let mut processes = vec![1; clusters.len()];
        if coins.contains(&Coin::SeveralProcesses) {
            processes.fill_with(|| 1 + random.below(2));
            processes[random.index(2)] = 2 + random.below(2);
        }
        let witness = has_witness.then_some("w");
        Self { coins, random, clusters, witness, processes, calm_until: 0, sequences: Vec::new(), finally: Vec::new() }
    }

    pub(super) fn has(&self, coin: Coin) -> bool {
        self.coins.contains(&coin)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sequences.is_empty()
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.random.below(count) == 0
    }

    pub(super) fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.random.below(range.end - range.start)
    }

    pub(super) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.random.pick(choices)
    }

    /// A cluster, and more often the first.
    pub(super) fn cluster(&mut self) -> &'static str {
        if self.one_in(4) { self.clusters[0] } else { self.clusters[self.random.index(self.clusters.len())] }
    }

    pub(super) fn cluster_but(&mut self, other: &str) -> &'static str {
        let others = Vec::from_iter(self.clusters.iter().copied().filter(|it| *it != other));
        self.one_of(&others)
    }

    pub(super) fn members(&self) -> Vec<&'static str> {
        self.clusters.iter().copied().chain(self.witness).collect()
    }

    pub(super) fn member(&mut self) -> &'static str {
        let is_witness = self.one_in(6);
        self.witness.filter(|_| is_witness).unwrap_or_else(|| self.cluster())
    }

    /// A time for a sequence. Half of them fall just after the start of another, where faults do the most harm.
    pub(super) fn moment(&mut self) -> u64 {
        let earliest = self.calm_until.max(FIRST_STEP);
        let starts = Vec::from_iter(self.sequences.iter().map(|(at, _)| *at).filter(|at| earliest <= *at));
        if starts.is_empty() || self.one_in(2) {
            return self.within(earliest..LAST_STEP);
        }
        let longest = self.one_of(&[300, 2_000, 6_000]);
        (self.one_of(&starts) + self.random.below(longest)).min(LAST_STEP)
    }

    /// Adds steps that fire one after the other. Each is the inside of a flow map.
    pub(super) fn sequence(&mut self, at: u64, steps: impl IntoIterator<Item = String>) {
        self.sequences.push((at, steps.into_iter().collect()));
    }

    /// Adds an operation with which the operator finishes when the faults have ended.
    pub(super) fn finally(&mut self, operation: String) {
        self.finally.push(operation);
    }

    /// The keys `duration`, `steps` and `finally`.
    pub(super) fn steps(&mut self) -> String {
        self.sequences.sort_by_key(|(at, _)| *at);
        let mut text = format!("duration: {DURATION}ms\n");
        if !self.sequences.is_empty() {
            text += "steps:\n";
        }
        for (at, steps) in &self.sequences {
            for (index, step) in steps.iter().enumerate() {
                let begin = if index == 0 { format!("at: {at}ms, ") } else { String::new() };
                // An earlier step may last until the scenario ends, and damage may find no run.
                text += &format!("  - {{{begin}{step}, optional: true}}\n");
            }
        }
        if !self.finally.is_empty() {
            text += "finally:\n";
        }
        text + &String::from_iter(self.finally.iter().map(|operation| format!("  - {{{operation}}}\n")))
    }
}

pub(super) fn after(millis: u64, step: &str) -> String {
    format!("after: {millis}ms, {step}")
}

pub(super) const FIRST_STEP: u64 = 3_000;
pub(super) const LAST_STEP: u64 = 22_000;
pub(super) const DURATION: u64 = 32_000;
