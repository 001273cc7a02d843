//! An upper bound on each peer's lag, on this cluster's clock alone.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::confirming::HasApplied;
use crate::{ids::TaskId, namespace::Namespace, time::Timestamp, version::ClusterName};

/// Samples of the shard's next task id, oldest first. A peer that has the tasks below one has all that was written
/// until its time.
#[derive(Debug, Default)]
pub(crate) struct WriteTimes(Vec<(TaskId, Timestamp)>);

impl WriteTimes {
    pub(crate) fn sample(&mut self, next: TaskId, now: Timestamp) {
        self.0.pop_if(|(last, _)| *last == next);
        self.0.push((next, now));
        if MAX_SAMPLES < self.0.len() {
            // Drop the sample whose loss adds the smallest relative error.
            let age = |index: usize| now.since(self.0[index].1).as_millis() + 100;
            let densest = (1..MAX_SAMPLES).min_by_key(|index| 1_000 * age(index - 1) / age(index + 1));
            self.0.remove(densest.unwrap_or(0));
        }
    }

    /// The time up to which a peer has every write, if that is known.
    fn applied_until(&self, has_applied: impl Fn(TaskId) -> bool) -> Option<Timestamp> {
        self.0[..self.0.partition_point(|(next, _)| has_applied(*next))].last().map(|(_, time)| *time)
    }

    /// An upper bound on the lag of each of the namespace's clusters for which one is known.
    pub(crate) fn lags(
        &self,
        now: Timestamp,
        namespace: &Namespace,
        oldest_buffered: Option<Timestamp>,
        has_applied: &HasApplied<'_>,
    ) -> BTreeMap<ClusterName, Duration> {
        let lag = |name: &ClusterName| {
            let until = self.applied_until(|next| has_applied(name, namespace.id, next))?;
            Some((name.clone(), now.since(oldest_buffered.into_iter().fold(until.min(now), Ord::min))))
        };
        namespace.clusters.iter().filter_map(lag).collect()
    }
}

const MAX_SAMPLES: usize = 48;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_samples_never_understate_a_lag_and_stay_close_to_it() {
        let (mut times, now) = (WriteTimes::default(), Timestamp::from_millis(3_600_000));
        (0..=3_600).for_each(|second| times.sample(TaskId(second), Timestamp::from_millis(1_000 * second)));
        assert_eq!(times.0.len(), MAX_SAMPLES);
        for lag in 0..3_600 {
            let bound = now.since(times.applied_until(|next| next.0 <= 3_600 - lag).unwrap()).as_secs().cast_signed();
            assert!(lag <= bound && bound <= lag + lag / 2, "{bound} for {lag}");
        }
        assert_eq!(times.applied_until(|_| false), None);
    }
}
