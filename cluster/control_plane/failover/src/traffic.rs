//! How much work a cluster does, and for which namespaces.
//!
//! The measure is the tasks that workers start. Calls would mislead, because a standby counts those that it only forwards.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use proto::meridian::timeline::v1::Traffic;

/// The recent traffic of one process.
#[derive(Default)]
pub(crate) struct TrafficMeter {
    /// By namespace: the tasks that were started until the last measurement, and their rate before it.
    totals: BTreeMap<String, u64>,
    rates: BTreeMap<String, f64>,
    history: VecDeque<f64>,
}

impl TrafficMeter {
    /// Notes how many tasks each namespace has started until the end of an interval.
    pub(crate) fn measure(&mut self, totals: BTreeMap<String, u64>, interval: Duration) {
        let rates = totals.iter().filter_map(|(namespace, total)| {
            let started = total.saturating_sub(self.totals.get(namespace).copied().unwrap_or(0));
            (0 < started).then(|| (namespace.clone(), started as f64 / interval.as_secs_f64().max(1.0)))
        });
        self.rates = rates.collect();
        self.totals = totals;
        self.history.push_back(self.rates.values().fold(0.0, |sum, rate| sum + rate));
        self.history.drain(..self.history.len().saturating_sub(MAX_INTERVALS));
    }

    pub(crate) fn traffic(&self) -> Traffic {
        Traffic {
            tasks_per_second: self.history.iter().copied().collect(),
            by_namespace: self.rates.clone(),
            ..Traffic::default()
        }
    }
}

/// The tasks of two processes together. One may have run for longer than the other.
pub(crate) fn sum(mut one: Traffic, mut other: Traffic) -> Traffic {
    if one.tasks_per_second.len() < other.tasks_per_second.len() {
        std::mem::swap(&mut one, &mut other);
    }
    for (rate, more) in one.tasks_per_second.iter_mut().rev().zip(other.tasks_per_second.iter().rev()) {
        *rate += more;
    }
    for (namespace, more) in other.by_namespace {
        *one.by_namespace.entry(namespace).or_default() += more;
    }
    one
}

/// Five minutes.
const MAX_INTERVALS: usize = 60;

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(totals: &[u64]) -> Traffic {
        let mut meter = TrafficMeter::default();
        totals.iter().for_each(|total| meter.measure([("shop".into(), *total)].into(), Duration::from_secs(5)));
        meter.traffic()
    }

    #[test]
    fn the_latest_intervals_of_two_processes_add_up() {
        let both = sum(measured(&[50]), measured(&[5, 5, 15]));
        assert_eq!(both.tasks_per_second, [1.0, 0.0, 12.0]);
        assert_eq!(both.by_namespace, [("shop".into(), 12.0)].into());
    }

    #[test]
    fn an_idle_namespace_and_old_intervals_are_dropped() {
        let traffic = measured(&[7; 100]);
        assert_eq!((traffic.tasks_per_second, traffic.by_namespace.len()), (vec![0.0; MAX_INTERVALS], 0));
    }
}
