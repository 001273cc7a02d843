//! How copies of the record of canary failovers merge.

use prost::Message as _;
use proto::meridian::shares::v1::{Canaries, Canary};
use replicator::time::Timestamp;

use crate::document::Replicated;

impl Replicated for Canaries {
    const NAME: &'static str = "canaries";

    /// The later canary of a namespace replaces the earlier one. Within one, the state and the steps only grow.
    fn merge_copy(&mut self, other: Self) {
        let began = |it: &Canary| (it.failover_version, it.start_time.map(|time| (time.seconds, time.nanos)));
        for (namespace, theirs) in other.by_namespace {
            let ours = self.by_namespace.entry(namespace).or_default();
            let outcome = |it: &Canary| (began(it), it.state, it.reason.clone());
            let steps = [&*ours, &theirs]
                .into_iter()
                .max_by_key(|it| (began(it), it.steps.len(), it.steps.last().map(|last| last.encode_to_vec())));
            let steps = steps.map(|it| it.steps.clone()).unwrap_or_default();
            *ours = Canary { steps, ..if outcome(ours) < outcome(&theirs) { theirs } else { ours.clone() } };
        }
        while MAX_CANARIES < self.by_namespace.len()
            && let Some(namespace) = oldest(self).map(|(namespace, _)| namespace.clone())
        {
            self.by_namespace.remove(&namespace);
        }
    }
}

/// If the limit is reached: the canary that is evicted when another namespace starts one.
#[must_use]
pub fn next_to_expire(canaries: &Canaries) -> Option<(&String, &Canary)> {
    oldest(canaries).filter(|_| MAX_CANARIES <= canaries.by_namespace.len())
}

fn oldest(canaries: &Canaries) -> Option<(&String, &Canary)> {
    canaries.by_namespace.iter().min_by_key(|(namespace, it)| (it.start_time.map(Timestamp::from), *namespace))
}

/// The number of namespaces whose latest canary is remembered.
const MAX_CANARIES: usize = 1_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn started(numbers: std::ops::Range<usize>) -> Canaries {
        let canary = |number| Canary { start_time: Some(Timestamp(number as i64).into()), ..Canary::default() };
        Canaries { by_namespace: numbers.map(|number| (number.to_string(), canary(number))).collect() }
    }

    #[test]
    fn the_oldest_canaries_are_forgotten_and_no_stale_copy_brings_them_back() {
        let mut ours = started(0..MAX_CANARIES - 1);
        assert_eq!(next_to_expire(&ours), None);
        ours.merge_copy(started(5..MAX_CANARIES + 2));
        ours.merge_copy(started(0..3));
        assert_eq!(ours, started(2..MAX_CANARIES + 2));
        assert_eq!(next_to_expire(&ours).map(|(namespace, _)| namespace.as_str()), Some("2"));
    }
}
