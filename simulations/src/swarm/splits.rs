//! Worlds whose namespaces are split. Most failovers of a swarm world or an ordinary one become moves of some workflow IDs.

use std::time::Duration;

use super::{dense, families, pick, small};
use crate::{
    plan::{Plan, Selector, Step, StepKind},
    random::{Random, Range},
};

pub(super) fn plan(seed: u64) -> Plan {
    if Random::of(seed, "families", 0).chance(125_000) {
        return families::plan(seed);
    }
    let mut random = Random::of(seed, "splits", 0);
    let mut plan = if random.chance(200_000) { small::plan(seed) } else { dense::plan(seed) };
    // The server refuses a split while a member is Temporal.
    plan.temporal = None;
    plan.suspension = pick(&mut Random::of(seed, "suspension", 0), [None, Some(300), Some(3_000), Some(8_000)]);
    for step in &mut plan.steps {
        let (namespace, to, by) = match step.what {
            StepKind::FailOver { namespace, to, by } => (namespace, to, Some(by)),
            StepKind::HandOver { namespace, to } => (namespace, to, None),
            _ => continue,
        };
        if random.chance(700_000) {
            step.what = StepKind::MoveIds { namespace, ids: selector(&mut random), to, by };
        }
    }
    for namespace in 0..plan.namespaces.len() {
        let to = (plan.namespaces[namespace] + 1) % plan.clusters();
        let what = StepKind::MoveIds { namespace, ids: selector(&mut random), to, by: None };
        plan.steps.push(Step { at: random.duration(Range::millis(100, 800)), what });
        if plan.may_conflict() && random.chance(300_000) {
            let what = StepKind::Coalesce { namespace, by: random.index(plan.clusters()) };
            plan.steps.push(Step { at: random.duration(Range(Duration::ZERO, plan.duration)), what });
        }
    }
    plan.steps.sort_by_key(|step| step.at);
    plan
}

fn selector(random: &mut Random) -> Selector {
    let edge = 1 + random.below(99) as u32;
    let buckets = pick(random, [(0, edge), (edge, 100)]);
    match pick(random, ["", "", "order-", "order-0", "order-1"]) {
        prefix @ ("" | "order-") => Selector { prefix: prefix.into(), buckets },
        prefix => Selector { prefix: prefix.into(), buckets: (0, 100) },
    }
}
