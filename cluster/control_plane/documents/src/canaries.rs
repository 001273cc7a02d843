//! How copies of the record of canary failovers merge.

use prost::Message as _;
use proto::meridian::shares::v1::{Canaries, Canary};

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
    }
}
