//! Generates worlds of which every second one has damaged rows.

use std::time::Duration;

use super::small;
use crate::{
    damage::Damage,
    plan::{Plan, Step, StepKind},
    random::{Random, Range},
};

pub(super) fn plan(seed: u64) -> Plan {
    if seed.is_multiple_of(2) {
        return small::plan(seed);
    }
    // A repair needs a peer that keeps the run. Restores and changes of membership take copies away.
    let keeps_copies = |plan: &Plan| {
        let takes_a_copy =
            |step: &Step| matches!(step.what, StepKind::Restore(..) | StepKind::Leave(_) | StepKind::Remove(_));
        plan.temporal.is_none() && plan.retention.is_none() && !plan.is_imported && !plan.steps.iter().any(takes_a_copy)
    };
    let mut random = Random::of(seed, "damage", 0);
    let mut candidates = std::iter::repeat_with(|| small::plan(random.number() % super::DAMAGE));
    let mut plan = Plan { seed, ..candidates.find(keeps_copies).expect("the candidates never end") };
    for _ in 0..1 + random.below(8) {
        let what = StepKind::Damage(random.index(plan.clusters()), *random.pick(&Damage::ALL));
        plan.steps.push(Step { at: random.duration(Range(Duration::from_secs(1), plan.duration)), what });
    }
    plan.steps.sort_by_key(|step| step.at);
    plan
}
