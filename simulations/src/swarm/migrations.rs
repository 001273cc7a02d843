//! Generates migrations: a peer that stands for Temporal, and imports.

use super::pick;
use crate::{
    plan::{ClientCall, Plan, Step, StepKind, TemporalShape},
    random::{Random, Range},
};

/// The cluster in which the first namespace starts stands for Temporal. The other one may join late, and copy its runs.
pub(super) fn add_temporal(plan: &mut Plan) {
    let random = &mut Random::of(plan.seed, "temporal", 0);
    if plan.clusters() != 2 || !random.chance(100_000) {
        return;
    }
    let cluster = plan.namespaces[0];
    plan.temporal =
        Some(TemporalShape { cluster, sends_states: random.chance(750_000), has_lanes: pick(random, [false, true]) });
    if random.chance(400_000) {
        plan.namespaces.fill(cluster);
        plan.late.push(1 - cluster);
        plan.steps.push(Step { at: random.duration(Range::millis(200, 4_000)), what: StepKind::Join(1 - cluster) });
    }
}

/// Leaves out the calls whose effect Temporal could not take over.
pub(super) fn drop_refused_calls(plan: &mut Plan) {
    let is_refused = |step: &Step| matches!(&step.what, StepKind::Client(it) if matches!(it.call, ClientCall::ResetActivities | ClientCall::UpdateActivityOptions));
    let has_temporal = plan.temporal.is_some();
    plan.steps.retain(|step| !(has_temporal && is_refused(step)));
}

/// An import orders the runs of a workflow by time, so it needs a source with one history and steady clocks.
pub(super) fn add_import(plan: &mut Plan) {
    let is_restored = plan.steps.iter().any(|step| matches!(step.what, StepKind::Restore(..)));
    let has_one_history = !plan.may_conflict() && !is_restored && plan.has_steady_clocks();
    plan.is_imported = has_one_history && Random::of(plan.seed, "import", 0).chance(200_000);
}
