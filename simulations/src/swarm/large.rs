//! Large worlds: up to five clusters for a minute, with many workflows and many features combined.

use std::time::Duration;

use super::{
    conflicts, empty, faults,
    operators::{self, may_have_sync_replica},
    staged, users,
};
use crate::{
    plan::{FailoverKind, Plan, Step, StepKind},
    random::{Random, Range},
};

pub(super) fn plan(seed: u64) -> Plan {
    let mut random = Random::of(seed, "swarm", 0);
    let mut plan = empty(seed, &[2, 2, 2, 3, 3, 4, 5], &mut random);
    let (kind, clusters, is_calm) = (plan.kind, plan.clusters(), plan.kind == FailoverKind::ForcedConnected);
    for namespace in 0..plan.namespaces.len() {
        let late = if random.chance(200_000) { random.duration(Range::millis(0, 5_000)) } else { Duration::ZERO };
        plan.steps.push(Step { at: late, what: StepKind::Register(namespace) });
    }
    users::add_clients(&mut plan, &mut Random::of(seed, "wishes", 0));
    users::add_ring(&mut plan, &mut Random::of(seed, "ring", 0));
    users::add_cron(&mut plan, &mut Random::of(seed, "schedule", 0));
    users::add_schedules(&mut plan, &mut Random::of(seed, "schedules", 0));
    users::add_batches(&mut plan, &mut Random::of(seed, "batches", 0));
    users::add_activities(&mut plan, &mut Random::of(seed, "standalone activities", 0));
    users::add_updates(&mut plan, &mut Random::of(seed, "updates", 0));
    users::add_parents(&mut plan, &mut Random::of(seed, "families", 0));
    users::add_activity_pauses(&mut plan, &mut Random::of(seed, "pauses", 0));
    users::add_workflow_pauses(&mut plan, &mut Random::of(seed, "rests", 0));
    users::add_attaching_starts(&mut plan, &mut Random::of(seed, "joins", 0));
    operators::add_failovers(&mut plan, &mut Random::of(seed, "failovers", 0));
    operators::add_edits(&mut plan, &mut Random::of(seed, "edits", 0));
    if kind == FailoverKind::Forced && clusters > 2 {
        staged::add_split_brain(&mut plan, &mut Random::of(seed, "splits", 0));
    }
    if kind == FailoverKind::Forced {
        staged::add_partitioned_updates(&mut plan, &mut Random::of(seed, "unheard updates", 0));
        conflicts::add_contested_workflow(&mut plan, &mut Random::of(seed, "contested", 0));
    }
    if !is_calm {
        staged::add_cuts_at_switch(&mut plan, &mut Random::of(seed, "silences", 0));
        faults::add_faults(&mut plan, &mut Random::of(seed, "faults", 0));
    }
    if !is_calm {
        operators::add_restore(&mut plan, &mut Random::of(seed, "restore", 0));
    }
    operators::add_late_cluster(&mut plan, &mut Random::of(seed, "late", 0));
    // Namespaces can call each other only if they are in the same clusters.
    if plan.late.is_empty() {
        users::add_cross_namespace_calls(&mut plan, &mut Random::of(seed, "neighbours", 0));
    }
    operators::add_leaving(&mut plan, &mut Random::of(seed, "leaving", 0));
    operators::add_retention(&mut plan, &mut Random::of(seed, "retention", 0));
    if clusters == 2 && plan.may_conflict() {
        staged::add_returning_cluster(&mut plan, &mut Random::of(seed, "return", 0));
    }
    if 2 < clusters && !is_calm {
        staged::add_third_cluster_without_close(&mut plan, &mut Random::of(seed, "third", 0));
    }
    operators::add_removal(&mut plan, &mut Random::of(seed, "removal", 0));
    users::add_operations(&mut plan, &mut Random::of(seed, "operations", 0));
    users::add_versions(&mut plan, &mut Random::of(seed, "versions", 0));
    conflicts::add_pins(&mut plan, &mut Random::of(seed, "pins", 0));
    plan.steps.sort_by_key(|step| step.at);
    plan.has_sync_replica = may_have_sync_replica(&plan) && Random::of(seed, "partners", 0).chance(300_000);
    plan.archives = Random::of(seed, "archives", 0).chance(120_000);
    plan
}
