//! Divides the rate limits of task queues among the clusters of a split namespace, by their demand.
//!
//! A limit protects another system, so the parts must add up to the whole. Every cluster computes the same division from the demands
//! that all report. The division is max-min fair: a cluster gets what it asks for, or else as much as any other cluster.

use proto::meridian::shares::v1::{QueueName, RateDemands};

/// What a cluster has reported; `None` if it does not respond.
pub(super) type Reported<'a> = Option<&'a RateDemands>;

/// This cluster's fraction of a queue's limit.
pub(super) fn own_fraction(queue: &QueueName, own: Reported<'_>, others: &[Reported<'_>]) -> f64 {
    let equal_part = equal_part(others.len());
    let Some(own) = own else { return equal_part };
    let own = demand_for(queue, own);
    let mut demands = Vec::from_iter(others.iter().flatten().map(|it| demand_for(queue, it)).chain([own]));
    // A silent cluster does not hear this one either, and so uses an equal part.
    let available = equal_part * demands.len() as f64;
    demands.sort_by(f64::total_cmp);
    let mut left = available;
    for (served, demand) in demands.iter().enumerate() {
        let fair_part = left / (demands.len() - served) as f64;
        if fair_part < *demand {
            return own.min(fair_part);
        }
        left -= demand;
    }
    own + left / demands.len() as f64
}

/// The fraction of each cluster, if none has any demand.
pub(super) fn equal_part(other_clusters: usize) -> f64 {
    1.0 / (other_clusters + 1) as f64
}

fn demand_for(queue: &QueueName, reported: &RateDemands) -> f64 {
    let entries = reported.queues.iter().filter(|it| it.queue.as_ref() == Some(queue) && it.fraction.is_finite());
    entries.map(|it| it.fraction).sum::<f64>().clamp(MIN_DEMAND, 1.0)
}

/// An idle cluster keeps a small part, because a rate of zero would hold back even its first task.
const MIN_DEMAND: f64 = 0.01;

#[cfg(test)]
mod tests {
    use proto::meridian::shares::v1::RateDemand;

    use super::*;

    /// The percentage of each cluster that has a demand, as that cluster computes it.
    fn division(demands: &[Option<f64>]) -> Vec<f64> {
        let queue = QueueName::default();
        let report = |fraction| RateDemands { queues: vec![RateDemand { queue: Some(queue.clone()), fraction }] };
        let reports = Vec::from_iter(demands.iter().map(|demand| demand.map(report)));
        let percentage = |index| {
            let mut others = Vec::from_iter(reports.iter().map(Option::as_ref));
            let own = others.remove(index);
            (100.0 * own_fraction(&queue, own, &others)).round()
        };
        (0..demands.len()).map(percentage).collect()
    }

    #[test]
    fn a_cluster_gets_what_it_asks_for_or_as_much_as_any_other() {
        assert_eq!(division(&[Some(1.0), Some(0.0)]), [99.0, 1.0]);
        assert_eq!(division(&[Some(1.0), Some(0.2)]), [80.0, 20.0]);
        assert_eq!(division(&[Some(1.0), Some(0.7)]), [50.0, 50.0]);
        assert_eq!(division(&[Some(1.0), Some(1.0), Some(0.1)]), [45.0, 45.0, 10.0]);
    }

    #[test]
    fn what_nobody_asks_for_is_divided_equally() {
        assert_eq!(division(&[Some(0.0), Some(0.0)]), [50.0, 50.0]);
        assert_eq!(division(&[Some(0.4), Some(0.2)]), [60.0, 40.0]);
    }

    #[test]
    fn a_silent_cluster_keeps_an_equal_part() {
        assert_eq!(division(&[Some(1.0), None]), [50.0, 50.0]);
        assert_eq!(division(&[Some(1.0), Some(0.0), Some(0.0), None]), [73.0, 1.0, 1.0, 25.0]);
    }
}
