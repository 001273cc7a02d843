//! The concurrency limit, which follows the queueing delay of writes.
//!
//! A *path* is what a write waits for: the store, and perhaps a synchronous replica. Its *baseline* is its latency under
//! light load. A write may wait for the group commit before its own, so queueing begins at twice that. With a baseline
//! of 5 ms, the limit falls once the median write takes over 60 ms. With a replica 100 ms away, that is 250 ms.

use std::{collections::BTreeMap, time::Duration};

use replicator::version::ClusterName;
use tokio::time::Instant;

pub(super) struct Limit {
    slots: usize,
    max_slots: usize,
    /// By synchronous replica.
    paths: BTreeMap<Option<ClusterName>, Path>,
    interval_began: Instant,
    /// The most slots that were held in this interval.
    peak: usize,
    /// Writes that began before this say nothing about the present limit.
    lowered: Instant,
}

#[derive(Default)]
struct Path {
    /// The latencies in this interval.
    samples: Vec<Duration>,
    baseline: Option<Duration>,
    /// Since when the load has been light, and the lowest median in that time.
    light: Option<(Instant, Duration)>,
    /// When the last median was taken, and by how much it was too high.
    excess: Option<(Instant, Duration)>,
}

impl Limit {
    pub(super) fn new(max_slots: usize, now: Instant) -> Self {
        Self { slots: max_slots, max_slots, paths: BTreeMap::new(), interval_began: now, peak: 0, lowered: now }
    }

    pub(super) fn slots(&self) -> usize {
        self.slots
    }

    pub(super) fn is_lowered(&self) -> bool {
        self.slots < self.max_slots
    }

    /// A limit from before an idle period is lifted.
    pub(super) fn on_arrival(&mut self, now: Instant, held: usize) {
        self.peak = self.peak.max(held);
        if held == 0 && self.interval_began + MEMORY < now {
            self.slots = self.max_slots;
        }
    }

    pub(super) fn on_write(&mut self, now: Instant, began: Instant, replica: Option<ClusterName>, held: usize) {
        self.peak = self.peak.max(held);
        if began < self.lowered {
            return;
        }
        self.paths.entry(replica).or_default().samples.push(now - began);
        if self.interval_began + INTERVAL <= now {
            self.adjust(now);
            (self.interval_began, self.peak) = (now, 0);
        }
    }

    /// The queueing delay that the slowest replica adds to that of the store.
    pub(super) fn replica_delay(&self, now: Instant) -> Duration {
        let worst = self.paths.values().map(|path| path.excess(now)).max().unwrap_or_default();
        (worst - self.paths.get(&None).map_or(Duration::ZERO, |path| path.excess(now))).min(MEMORY / 2)
    }

    fn adjust(&mut self, now: Instant) {
        let is_light = self.peak.min(self.slots) <= MIN_SLOTS;
        let load = self.paths.values_mut().filter_map(|path| path.end_interval(now, is_light)).fold(0.0, f64::max);
        if 1.0 < load && !is_light {
            let slots = self.slots.min(self.peak) as f64 / load.clamp(1.1, 4.0);
            (self.slots, self.lowered) = ((slots as usize).max(MIN_SLOTS), now);
        } else if self.paths.values().all(|path| path.excess(now).is_zero()) {
            self.slots = (self.slots + self.slots / 8).min(self.max_slots);
        }
    }
}

impl Path {
    /// Returns the median latency as a multiple of what is tolerated.
    fn end_interval(&mut self, now: Instant, is_light: bool) -> Option<f64> {
        self.samples.sort_unstable();
        let median = *self.samples.get(self.samples.len() / 2)?;
        self.samples.clear();
        let (since, lowest) = self.light.unwrap_or((now, median));
        self.light = is_light.then_some((since, lowest.min(median)));
        // Latency that outlasts the load is distance or a slow disk. The baseline rises in no other way, or it would
        // follow a standing queue upwards.
        let relearned = self.light.take_if(|_| since + MEMORY <= now).map(|(_, lowest)| lowest);
        let baseline = relearned.or(self.baseline).unwrap_or(MAX_FIRST_BASELINE).min(median);
        let tolerated = 2 * baseline + TARGET_DELAY;
        (self.baseline, self.excess) = (Some(baseline), Some((now, median.saturating_sub(tolerated))));
        Some(median.div_duration_f64(tolerated))
    }

    fn excess(&self, now: Instant) -> Duration {
        self.excess.filter(|(at, _)| now < *at + MEMORY).map_or(Duration::ZERO, |(_, excess)| excess)
    }
}

/// Enough for group commits to pay. So little load is never the cause of a delay.
pub(super) const MIN_SLOTS: usize = 16;

const TARGET_DELAY: Duration = Duration::from_millis(50);
const INTERVAL: Duration = Duration::from_millis(100);

/// How long a measurement holds.
const MEMORY: Duration = Duration::from_secs(2);

/// After a failover, the first writes of a path may already be part of a flood.
const MAX_FIRST_BASELINE: Duration = Duration::from_millis(150);
