//! The metrics of schedules, under Temporal's names.

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, Registry};
use replicator::io::ScheduleTally;

use crate::metrics::counter;

/// The metrics of the schedules that this process decides.
pub(crate) struct ScheduleMetrics {
    started: IntCounterVec,
    refused: IntCounterVec,
    missed: IntCounterVec,
    skipped: IntCounterVec,
    dropped: IntCounterVec,
    delay: HistogramVec,
}

impl ScheduleMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let by_namespace = |name, help| counter(registry, name, help, &["namespace"]);
        let by_action = |name, help| counter(registry, name, help, &["namespace", "schedule_action"]);
        let help = "How late automatic actions of schedules started, in seconds";
        let opts = HistogramOpts::new("schedule_action_delay", help).buckets(DELAYS.to_vec());
        let delay = HistogramVec::new(opts, &["namespace"]).expect("the names are constants");
        registry.register(Box::new(delay.clone())).expect("the name is used once");
        Self {
            started: by_action("schedule_action_success", "Actions of schedules whose workflow started"),
            refused: by_action("schedule_action_errors", "Actions of schedules whose workflow could not be started"),
            missed: by_namespace("schedule_missed_catchup_window", "Actions of schedules that were too late to start"),
            skipped: by_namespace("schedule_overlap_skipped", "Actions of schedules that an overlap policy dropped"),
            dropped: by_namespace("schedule_buffer_overruns", "Actions of schedules that found the buffer full"),
            delay,
        }
    }

    /// Counts a decision. Every counter of the namespace then exists, because `increase` misses the first step of an absent one.
    pub(crate) fn count(&self, namespace: &str, tally: &ScheduleTally) {
        for (family, count) in [(&self.started, tally.started), (&self.refused, tally.refused)] {
            family.with_label_values(&[namespace, "start_workflow"]).inc_by(count);
        }
        for (family, count) in
            [(&self.missed, tally.missed), (&self.skipped, tally.skipped), (&self.dropped, tally.dropped)]
        {
            family.with_label_values(&[namespace]).inc_by(count);
        }
        for delay in &tally.delays {
            self.delay.with_label_values(&[namespace]).observe(delay.as_secs_f64());
        }
    }
}

/// Buckets in seconds. An action is late by milliseconds, or by an outage, or by the run that it has waited for.
const DELAYS: [f64; 6] = [0.1, 1.0, 10.0, 60.0, 600.0, 3600.0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_action_creates_every_counter_of_its_namespace() {
        let registry = Registry::new();
        let metrics = ScheduleMetrics::new(&registry);
        metrics.count("shop", &ScheduleTally { started: 1, ..ScheduleTally::default() });
        assert_eq!(registry.gather().len(), 5);
        metrics.count("shop", &ScheduleTally { missed: 5, ..ScheduleTally::default() });
        assert_eq!(metrics.missed.with_label_values(&["shop"]).get(), 5);
    }
}
