//! Generates operator actions on namespaces and clusters.

use std::time::Duration;

use super::{pick, scaled};
use crate::{
    plan::{ClientCall, ClientRequest, FailoverKind, Plan, Step, StepKind},
    program::Instruction,
    random::{Random, Range},
};

pub(super) fn add_failovers(plan: &mut Plan, random: &mut Random) {
    let count = 1 + random.below(scaled(plan, 6).max(2));
    for _ in 0..count {
        let at = random.duration(Range(Duration::from_secs(1), plan.duration));
        let namespace = random.index(plan.namespaces.len());
        let clusters = plan.shards.len();
        let kind = plan.kind;
        let fail_over = |random: &mut Random| {
            let to = random.index(clusters);
            if kind == FailoverKind::HandedOver || kind == FailoverKind::Forced && random.chance(200_000) {
                return StepKind::HandOver { namespace, to };
            }
            let by = if random.chance(300_000) { random.index(clusters) } else { to };
            StepKind::FailOver { namespace, to, by }
        };
        plan.steps.push(Step { at, what: fail_over(random) });
        // The operator aborts the handover.
        if plan.kind == FailoverKind::HandedOver && random.chance(100_000) {
            let at = at + random.duration(Range::micros(0, 200_000));
            plan.steps.push(Step { at, what: StepKind::AbortHandover(namespace) });
        }
        // Another operator acts concurrently.
        if random.chance(200_000) {
            let at = at + random.duration(Range::micros(0, 50_000));
            plan.steps.push(Step { at, what: fail_over(random) });
        }
        // A failback within seconds. If the plan requires replication to catch up first, it gets the time for that.
        if random.chance(400_000) {
            let soonest = if plan.kind == FailoverKind::ForcedConnected { 1_500 } else { 10 };
            let at = at + random.duration(Range::millis(soonest, 4_000));
            plan.steps.push(Step { at, what: fail_over(random) });
        }
    }
}

pub(super) fn add_edits(plan: &mut Plan, random: &mut Random) {
    let (clusters, max_edits) = (plan.shards.len(), pick(random, [1, 1, 6]));
    for _ in 0..random.below(max_edits) {
        let namespace = random.index(plan.namespaces.len());
        let at = random.duration(Range(Duration::ZERO, plan.duration));
        // Sometimes two clusters are edited concurrently.
        for _ in 0..1 + u64::from(random.chance(300_000)) {
            let by = random.index(clusters);
            plan.steps.push(Step { at, what: StepKind::Edit { namespace, by } });
        }
    }
}

/// A cluster in which no namespace starts joins late.
pub(super) fn add_late_cluster(plan: &mut Plan, random: &mut Random) {
    let cluster = random.index(plan.clusters());
    if random.chance(150_000) && !plan.namespaces.contains(&cluster) {
        plan.late.push(cluster);
        let at = random.duration(Range(Duration::from_secs(5), plan.duration));
        plan.steps.push(Step { at, what: StepKind::Join(cluster) });
    }
}

/// A cluster is removed from every namespace, and is added again with the data that it still has.
pub(super) fn add_leaving(plan: &mut Plan, random: &mut Random) {
    let cluster = random.index(plan.clusters());
    if random.chance(100_000) && !plan.late.contains(&cluster) {
        let at = random.duration(Range(Duration::from_secs(3), plan.duration));
        let away = random.duration(Range::millis(500, scaled(plan, 30_000)));
        plan.steps.push(Step { at, what: StepKind::Leave(cluster) });
        plan.steps.push(Step { at: at + away, what: StepKind::Join(cluster) });
    }
}

/// A namespace is removed while workflows run there.
pub(super) fn add_removal(plan: &mut Plan, random: &mut Random) {
    // A workflow that calls into a missing namespace makes no progress.
    let is_called = |namespace: usize| {
        let programs = plan.steps.iter().filter_map(|step| match &step.what {
            StepKind::Client(ClientRequest { call: ClientCall::Start(program), .. }) => Some(program),
            _ => None,
        });
        let mut steps = programs.flat_map(|program| &program.0);
        steps
            .any(|step| matches!(step, Instruction::ChildIn(target) | Instruction::SignalExternalIn(target) if target.namespace as usize == namespace))
    };
    let namespace = random.index(plan.namespaces.len());
    if random.chance(80_000) && !is_called(namespace) {
        let at = random.duration(Range(plan.duration / 4, plan.duration));
        plan.steps.push(Step { at, what: StepKind::Remove(namespace) });
    }
}

/// Runs are removed soon after they close, while clusters that have them open are away.
pub(super) fn add_retention(plan: &mut Plan, random: &mut Random) {
    if random.chance(200_000) {
        plan.retention = Some(pick(random, [500, 2_000, 6_000, 15_000]));
    }
}

/// A store is lost and restored from a backup. The resync that follows needs Meridian peers.
pub(super) fn add_restore(plan: &mut Plan, random: &mut Random) {
    if !random.chance(200_000) || plan.temporal.is_some() {
        return;
    }
    let cluster = random.index(plan.clusters());
    let backup = random.duration(Range(Duration::from_secs(6), plan.duration));
    let ages = pick(random, [Range::millis(1, 300), Range::millis(300, 10_000)]);
    let age = random.duration(ages);
    let down = random.duration(Range::millis(10, 5_000));
    plan.steps.push(Step { at: backup, what: StepKind::BackUp(cluster) });
    plan.steps.push(Step { at: backup + age, what: StepKind::Restore(cluster, down) });
}

/// Whether every cluster can be a synchronous replica throughout. Only a quorum replaces one, and these worlds have none.
pub(super) fn may_have_sync_replica(plan: &Plan) -> bool {
    let changes_members = |step: &Step| matches!(step.what, StepKind::Leave(_) | StepKind::Join(_));
    plan.late.is_empty() && plan.temporal.is_none() && !plan.steps.iter().any(changes_members)
}
