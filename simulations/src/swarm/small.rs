//! Small worlds: one or two workflows and one theme, for a few seconds. Most steps are close to a failover.

use std::time::Duration;

use super::{conflicts, empty, faults, migrations, operators, pick, staged, users};
use crate::{
    plan::{ClientCall, ClientRequest, FailoverKind, Plan, Step, StepKind},
    program::{Extra, Instruction, Program},
    random::{Random, Range},
};

pub(super) fn plan(seed: u64) -> Plan {
    let random = &mut Random::of(seed, "small", 0);
    let mut plan = empty(seed, &[2, 2, 2, 3], random);
    (plan.duration, plan.is_varied) = (DURATION, true);
    plan.memory = random.chance(200_000).then(|| pick(random, [0, 4_000]));
    plan.archives = random.chance(100_000);
    plan.backlog = plan.backlog.map(|rows| rows / 2);
    let is_calm =
        plan.kind == FailoverKind::ForcedConnected || plan.kind == FailoverKind::HandedOver && random.chance(400_000);
    if is_calm {
        plan.network = super::shapes::generate_network(random, true);
        plan.store = super::shapes::generate_store(random, true);
        plan.backlog = None;
    }
    migrations::add_temporal(&mut plan);
    plan.steps
        .extend((0..plan.namespaces.len()).map(|number| Step { at: Duration::ZERO, what: StepKind::Register(number) }));
    operators::add_failovers(&mut plan, random);
    operators::add_edits(&mut plan, random);
    if !is_calm {
        add_disruptions(&mut plan, random);
    }
    if plan.temporal.is_some() {
        plan.backlog = None;
    } else {
        add_membership(&mut plan, is_calm, random);
    }
    add_workflow(&mut plan, 0, random);
    add_theme(&mut plan, random);
    users::add_versions(&mut plan, random);
    conflicts::add_pins(&mut plan, random);
    if !is_calm && plan.temporal.is_none() {
        staged::add_old_backup(&mut plan, random);
        staged::add_newer_backup(&mut plan);
    }
    migrations::drop_refused_calls(&mut plan);
    plan.steps.sort_by_key(|step| step.at);
    plan.has_sync_replica = operators::may_have_sync_replica(&plan) && random.chance(200_000);
    migrations::add_import(&mut plan);
    plan
}

/// The time and namespace of each failover.
fn failovers(plan: &Plan) -> Vec<(Duration, usize)> {
    let failover = |step: &Step| match step.what {
        StepKind::FailOver { namespace, .. } | StepKind::HandOver { namespace, .. } => Some((step.at, namespace)),
        _ => None,
    };
    plan.steps.iter().filter_map(failover).collect()
}

fn add_disruptions(plan: &mut Plan, random: &mut Random) {
    staged::add_cuts_at_switch(plan, random);
    faults::add_faults(plan, random);
    for (failover, _) in failovers(plan) {
        let at = failover.saturating_sub(random.duration(Range::millis(0, 1_000)));
        let (one, time) = (random.index(plan.clusters()), random.duration(Range::millis(500, 4_000)));
        let others = (0..plan.clusters()).filter(|other| *other != one);
        let disruptions = match random.below(10) {
            0..4 if plan.may_conflict() => {
                others.flat_map(|other| [StepKind::Cut(one, other, time), StepKind::Cut(other, one, time)]).collect()
            }
            4 => vec![StepKind::LoseMatchingTasks(one)],
            5 => vec![StepKind::DeclareDead(one)],
            _ => Vec::new(),
        };
        plan.steps.extend(disruptions.into_iter().map(|what| Step { at, what }));
    }
}

/// Clusters join, leave, are restored and remove closed runs.
fn add_membership(plan: &mut Plan, is_calm: bool, random: &mut Random) {
    if !is_calm {
        operators::add_restore(plan, random);
    }
    operators::add_late_cluster(plan, random);
    operators::add_leaving(plan, random);
    operators::add_retention(plan, random);
}

fn add_theme(plan: &mut Plan, random: &mut Random) {
    let is_all_meridian = plan.temporal.is_none();
    let is_forced = plan.may_conflict();
    let add: fn(&mut Plan, &mut Random) = match random.below(28) {
        0 => users::add_ring,
        1 => users::add_cron,
        2 => users::add_schedules,
        3 if plan.temporal.is_none() => users::add_batches,
        4 if plan.temporal.is_none() => users::add_activities,
        5 => users::add_parents,
        6..9 => users::add_operations,
        9 if is_all_meridian && plan.late.is_empty() => users::add_cross_namespace_calls,
        10 if is_all_meridian => operators::add_removal,
        11 if is_forced => staged::add_partitioned_updates,
        12..15 if is_forced && 2 < plan.clusters() => staged::add_split_brain,
        12..15 if is_forced && is_all_meridian => staged::add_returning_cluster,
        15..19 => |plan, random| add_workflow(plan, 1, random),
        19..25 if is_forced => conflicts::add_contested_workflow,
        25.. if is_all_meridian && 2 < plan.clusters() && plan.kind != FailoverKind::ForcedConnected => {
            staged::add_third_cluster_without_close
        }
        _ => return,
    };
    // Each generator adds steps only occasionally.
    let before = plan.steps.len();
    for _ in 0..30 {
        if plan.steps.len() == before {
            add(plan, random);
        }
    }
}

/// A workflow that is running when its namespace fails over, and calls to it from clients in every region.
fn add_workflow(plan: &mut Plan, workflow: u32, random: &mut Random) {
    let (failover, namespace) = *random.pick(&failovers(plan));
    let lead = pick(random, [100, 1_500, 3_000]);
    let start = failover.saturating_sub(random.duration(Range::millis(0, lead)));
    let mut calls = vec![(start, generate_start(random))];
    let candidates: Vec<&ClientCall> = (0..3).flat_map(|_| *random.pick(&CALL_GROUPS)).collect();
    let spread = lead + pick(random, [100, 1_000, 3_000]);
    for _ in 0..2 + random.below(12) {
        let call = match random.below(16) {
            0 => generate_start(random),
            1..5 => ClientCall::Signal,
            5..8 => ClientCall::Describe,
            _ => (*random.pick(&candidates)).clone(),
        };
        calls.push((start + random.duration(Range::millis(0, spread)), call));
    }
    for (at, call) in calls {
        let request = ClientRequest { from: random.index(plan.clusters()), namespace, workflow, call };
        plan.steps.push(Step { at, what: StepKind::Client(request) });
    }
}

fn generate_start(random: &mut Random) -> ClientCall {
    let mut steps = users::generate_program(random).0;
    steps.truncate(2);
    for _ in 0..random.below(3) {
        let extra = Instruction::Extra(pick(random, Extra::STEPS), random.below(12) as u32);
        steps.insert(random.index(steps.len() + 1), extra);
    }
    match random.below(8) {
        0 => steps.push(Instruction::Fail),
        1..5 => steps.push(Instruction::Signals(1 + random.below(4) as u32)),
        _ => {}
    }
    for option in Extra::OPTIONS {
        if random.chance(120_000) {
            steps.insert(0, Instruction::Extra(option, 1 + random.below(3) as u32));
        }
    }
    pick(
        random,
        [
            ClientCall::Start,
            ClientCall::Start,
            ClientCall::Start,
            ClientCall::SignalWithStart,
            ClientCall::Join,
            ClientCall::UpdateWithStart,
        ],
    )(Program(steps))
}

/// Groups of client calls. A world uses three of them.
const CALL_GROUPS: [&[ClientCall]; 12] = [
    &[ClientCall::Signal, ClientCall::Signal],
    &[ClientCall::Signal, ClientCall::Query],
    &[ClientCall::Query, ClientCall::ResetStickyQueue],
    &[ClientCall::Update, ClientCall::Update],
    &[ClientCall::AwaitUpdate, ClientCall::BadUpdate],
    &[ClientCall::Pause, ClientCall::Unpause, ClientCall::ResetActivities],
    &[ClientCall::UpdateActivityOptions, ClientCall::Prioritize],
    &[ClientCall::PauseWorkflow, ClientCall::UnpauseWorkflow],
    &[ClientCall::Reset, ClientCall::ResetFirst],
    &[ClientCall::Cancel],
    &[ClientCall::Terminate],
    &[ClientCall::Delete],
];

const DURATION: Duration = Duration::from_secs(8);
