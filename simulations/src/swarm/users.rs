//! Generates the workflows that clients start, and the calls that they make to them.

use std::time::Duration;

use super::{
    ACTIVITIES, BATCHES, CALLERS, CRON, CROSS_NAMESPACE, FAMILY, RING, SCHEDULES, pick, scaled,
    staged::{add_lost_handler, add_partitioned_operations},
};
use crate::{
    plan::{ClientCall, ClientRequest, Plan, Step, StepKind},
    program::{HANDLERS, Instruction, Program, RemoteTarget},
    random::{Random, Range},
};

pub(super) fn add_clients(plan: &mut Plan, random: &mut Random) {
    let workflows = u32::try_from(2 + random.index(14)).expect("few");
    let until = plan.duration.as_millis() as u64;
    for workflow in 0..workflows {
        let namespace = random.index(plan.namespaces.len());
        let mut request = |random: &mut Random, at: u64, call| {
            let from = random.index(plan.shards.len());
            let what = StepKind::Client(ClientRequest { from, namespace, workflow, call });
            plan.steps.push(Step { at: Duration::from_millis(at) + random.duration(Range::micros(0, 999)), what });
        };
        let start = random.below(until * 3 / 4);
        let program = generate_program(random);
        let first = if random.chance(200_000) { ClientCall::SignalWithStart } else { ClientCall::Start };
        request(random, start, first(program.clone()));
        // Another client starts the same id, perhaps in another region, perhaps at the same time.
        if random.chance(250_000) {
            let soon = pick(random, [5, 500, 20_000]);
            let later = start + random.below(soon);
            let other = generate_program(random);
            request(random, later, ClientCall::Start(other));
        }
        let signals = random.below(12);
        let spread = *random.pick(&[50, 2_000, 20_000]);
        for _ in 0..signals {
            let at = start + random.below(spread);
            request(random, at, ClientCall::Signal);
        }
        let calls = [
            (60_000, ClientCall::Cancel),
            (60_000, ClientCall::Terminate),
            (60_000, ClientCall::Reset),
            (40_000, ClientCall::Delete),
        ];
        for (chance, call) in calls {
            if random.chance(chance) {
                let at = start + random.below(10_000);
                request(random, at, call);
            }
        }
    }
}

pub(super) fn generate_program(random: &mut Random) -> Program {
    let steps = 1 + random.index(6);
    let step = |random: &mut Random| match random.below(12) {
        0..4 => Instruction::Activities(1 + random.below(3) as u32),
        4..6 => Instruction::Timer(Duration::from_millis(*random.pick(&[1, 100, 1_000, 8_000]))),
        6..8 => Instruction::Signals(1 + random.below(4) as u32),
        8 => Instruction::Mark,
        9 => Instruction::Transfer(1 + random.below(100) as u32),
        10 => Instruction::ParallelTimers(1 + random.below(8) as u32),
        _ => Instruction::ContinueAsNew,
    };
    let mut program: Vec<Instruction> = (0..steps).map(|_| step(random)).collect();
    if random.chance(50_000) {
        program.push(Instruction::Fail);
    }
    Program(program)
}

/// Some workflows are updated soon after they start.
pub(super) fn add_updates(plan: &mut Plan, random: &mut Random) {
    let is_start = |call: &ClientCall| matches!(call, ClientCall::Start(_) | ClientCall::SignalWithStart(_));
    let starts = plan.steps.iter().filter_map(|step| match &step.what {
        StepKind::Client(request) if is_start(&request.call) => Some((step.at, request.namespace, request.workflow)),
        _ => None,
    });
    let starts: Vec<_> = starts.collect();
    for (start, namespace, workflow) in starts.into_iter().filter(|_| random.chance(250_000)).collect::<Vec<_>>() {
        for _ in 0..=random.below(4) {
            let at = start + random.duration(Range::millis(0, 8_000));
            let request =
                ClientRequest { from: random.index(plan.clusters()), namespace, workflow, call: ClientCall::Update };
            plan.steps.push(Step { at, what: StepKind::Client(request) });
        }
    }
}

/// The time, namespace and workflow of each start.
pub(super) fn starts(plan: &Plan) -> Vec<(Duration, usize, u32)> {
    let starts = plan.steps.iter().filter_map(|step| match &step.what {
        StepKind::Client(request) if matches!(request.call, ClientCall::Start(_)) => {
            Some((step.at, request.namespace, request.workflow))
        }
        _ => None,
    });
    starts.collect()
}

/// Start requests that attach to an existing workflow.
pub(super) fn add_attaching_starts(plan: &mut Plan, random: &mut Random) {
    let joins = if random.chance(300_000) { 2 + random.below(12) } else { 0 };
    let starts = starts(plan);
    // All workflows may have been started by signal-with-start.
    if starts.is_empty() {
        return;
    }
    for _ in 0..joins {
        let (start, namespace, workflow) = *random.pick(&starts);
        let call = ClientCall::Join(Program(vec![Instruction::Signals(1)]));
        let request = ClientRequest { from: random.index(plan.clusters()), namespace, workflow, call };
        plan.steps.push(Step { at: start + random.duration(Range::millis(0, 3_000)), what: StepKind::Client(request) });
    }
}

/// Operators pause, unpause and reset the activities of some workflows.
pub(super) fn add_activity_pauses(plan: &mut Plan, random: &mut Random) {
    if !random.chance(200_000) {
        return;
    }
    for (start, namespace, workflow) in starts(plan).into_iter().filter(|_| random.chance(400_000)).collect::<Vec<_>>()
    {
        let mut at = start;
        for _ in 0..1 + random.below(4) {
            at += random.duration(Range::millis(0, 3_000));
            let call = random
                .pick(&[ClientCall::Pause, ClientCall::Pause, ClientCall::Unpause, ClientCall::ResetActivities])
                .clone();
            let request = ClientRequest { from: random.index(plan.clusters()), namespace, workflow, call };
            plan.steps.push(Step { at, what: StepKind::Client(request) });
        }
    }
}

/// Workers are versioned, and operators move some workflows between versions.
pub(super) fn add_versions(plan: &mut Plan, random: &mut Random) {
    plan.has_versions = plan.temporal.is_none() && random.chance(200_000);
    if !plan.has_versions {
        let is_all_meridian = plan.temporal.is_none();
        plan.has_build_ids = is_all_meridian && random.chance(100_000);
        plan.has_rule = is_all_meridian && !plan.has_build_ids && random.chance(100_000);
        plan.is_eager = random.chance(200_000);
        return;
    }
    for (mut at, namespace, workflow) in starts(plan) {
        while random.chance(300_000) {
            at += random.duration(Range::millis(0, 3_000));
            let call = ClientCall::Pin(random.chance(700_000).then(|| random.below(3) as u32));
            let request = ClientRequest { from: random.index(plan.clusters()), namespace, workflow, call };
            plan.steps.push(Step { at, what: StepKind::Client(request) });
        }
    }
}

/// Operators pause some workflows.
pub(super) fn add_workflow_pauses(plan: &mut Plan, random: &mut Random) {
    if !random.chance(200_000) {
        return;
    }
    for (start, namespace, workflow) in starts(plan).into_iter().filter(|_| random.chance(400_000)).collect::<Vec<_>>()
    {
        let mut at = start;
        for call in [ClientCall::PauseWorkflow, ClientCall::UnpauseWorkflow, ClientCall::PauseWorkflow]
            .into_iter()
            .take(1 + random.index(3))
        {
            at += random.duration(Range::millis(0, 4_000));
            let request = ClientRequest { from: random.index(plan.clusters()), namespace, workflow, call };
            plan.steps.push(Step { at, what: StepKind::Client(request) });
        }
    }
}

/// Workflows that signal each other in a ring, from activities, for a number of laps.
pub(super) fn add_ring(plan: &mut Plan, random: &mut Random) {
    if !random.chance(200_000) {
        return;
    }
    let (namespace, members, laps) =
        (random.index(plan.namespaces.len()), 2 + random.below(3) as u32, 1 + random.below(4) as u32);
    let start = Duration::from_millis(2_000 + random.below(scaled(plan, 40_000)));
    for member in 0..members {
        let next = RING + (member + 1) % members;
        let program = Program(
            (1..=laps).flat_map(|lap| [Instruction::Signals(lap), Instruction::SignalFromActivity(next)]).collect(),
        );
        let from = random.index(plan.clusters());
        let call = if member == 0 { ClientCall::SignalWithStart(program) } else { ClientCall::Start(program) };
        // The other members start before the first one forwards a signal.
        let at = start + if member == 0 { Duration::from_secs(1) } else { random.duration(Range::millis(0, 500)) };
        let request = ClientRequest { from, namespace, workflow: RING + member, call };
        plan.steps.push(Step { at, what: StepKind::Client(request) });
    }
}

/// A cron workflow that repeats, whatever happens, for a number of runs.
pub(super) fn add_cron(plan: &mut Plan, random: &mut Random) {
    if random.chance(125_000) {
        let (from, namespace) = (random.index(plan.clusters()), random.index(plan.namespaces.len()));
        let program = Program(vec![Instruction::Cron(2 + random.below(8) as u32), Instruction::Activities(1)]);
        let at = random.duration(Range(Duration::from_secs(2), plan.duration));
        let request = ClientRequest { from, namespace, workflow: CRON, call: ClientCall::Start(program) };
        plan.steps.push(Step { at, what: StepKind::Client(request) });
    }
}

/// Schedules that start workflows a few times.
pub(super) fn add_schedules(plan: &mut Plan, random: &mut Random) {
    let schedules = if random.chance(150_000) { 1 + random.below(2) as u32 } else { 0 };
    for number in 0..schedules {
        let (from, namespace) = (random.index(plan.clusters()), random.index(plan.namespaces.len()));
        let at = random.duration(Range::millis(2_000, scaled(plan, 30_000)));
        let request = ClientRequest { from, namespace, workflow: SCHEDULES + number, call: ClientCall::Schedule };
        plan.steps.push(Step { at, what: StepKind::Client(request) });
    }
}

/// Batch jobs that signal several workflows.
pub(super) fn add_batches(plan: &mut Plan, random: &mut Random) {
    let jobs = if random.chance(150_000) { 1 + random.below(2) as u32 } else { 0 };
    for number in 0..jobs {
        let (from, namespace) = (random.index(plan.clusters()), random.index(plan.namespaces.len()));
        let at = random.duration(Range(Duration::from_secs(2), plan.duration));
        let request = ClientRequest { from, namespace, workflow: BATCHES + number, call: ClientCall::Batch };
        plan.steps.push(Step { at, what: StepKind::Client(request) });
    }
}

/// Standalone activities.
pub(super) fn add_activities(plan: &mut Plan, random: &mut Random) {
    let activities = if random.chance(200_000) { 1 + random.below(4) as u32 } else { 0 };
    for number in 0..activities {
        let (from, namespace) = (random.index(plan.clusters()), random.index(plan.namespaces.len()));
        let at = random.duration(Range(Duration::from_secs(2), plan.duration));
        let request = ClientRequest { from, namespace, workflow: ACTIVITIES + number, call: ClientCall::Activity };
        plan.steps.push(Step { at, what: StepKind::Client(request) });
    }
}

/// Workflows that start children, and signal each other and the workflows of clients.
pub(super) fn add_parents(plan: &mut Plan, random: &mut Random) {
    let families = if random.chance(250_000) { 1 + random.below(3) as u32 } else { 0 };
    let namespace = random.index(plan.namespaces.len());
    for family in 0..families {
        let step = |random: &mut Random| match random.below(8) {
            0..3 => Instruction::Child(1 + random.below(2) as u32),
            3 => Instruction::SignalExternal(FAMILY + random.below(3) as u32),
            4 => Instruction::SignalExternal(random.below(6) as u32),
            5 => Instruction::Activities(1),
            6 => Instruction::Timer(Duration::from_millis(*random.pick(&[1, 1_000, 8_000]))),
            _ => Instruction::ContinueAsNew,
        };
        let program = Program((0..1 + random.index(6)).map(|_| step(random)).collect());
        let from = random.index(plan.clusters());
        let request = |call| StepKind::Client(ClientRequest { from, namespace, workflow: FAMILY + family, call });
        let at = random.duration(Range(Duration::from_secs(2), plan.duration));
        plan.steps.push(Step { at, what: request(ClientCall::Start(program)) });
        for call in [ClientCall::Cancel, ClientCall::Terminate, ClientCall::Reset] {
            if random.chance(60_000) {
                plan.steps.push(Step { at: at + random.duration(Range::millis(0, 10_000)), what: request(call) });
            }
        }
    }
}

/// Workflows and clients that call Nexus handlers, in their own namespace and in others.
pub(super) fn add_operations(plan: &mut Plan, random: &mut Random) {
    // An operation whose handler's namespace is removed waits for its timeout, as in a single cluster.
    let has_removal = plan.steps.iter().any(|step| matches!(step.what, StepKind::Remove(_)));
    if has_removal || plan.temporal.is_some() || !random.chance(250_000) {
        return;
    }
    let namespaces = plan.namespaces.len();
    if plan.may_conflict() && 1 < namespaces && plan.late.is_empty() && random.chance(300_000) {
        let is_restored = plan.steps.iter().any(|step| matches!(step.what, StepKind::Restore(..)));
        match is_restored || random.chance(500_000) {
            true => add_partitioned_operations(plan, random),
            false => add_lost_handler(plan, random),
        }
    }
    let failover = |step: &Step| match step.what {
        StepKind::FailOver { namespace, .. } | StepKind::HandOver { namespace, .. } => Some((step.at, namespace)),
        _ => None,
    };
    let failovers: Vec<_> = plan.steps.iter().filter_map(failover).collect();
    for workflow in CALLERS..CALLERS + 1 + random.below(scaled(plan, 8).max(2)) as u32 {
        let handler = |random: &mut Random| random.index(HANDLERS.len()) as u32;
        let step = |random: &mut Random| match random.below(6) {
            0 => Instruction::Timer(Duration::from_secs(1)),
            _ => Instruction::Operation(RemoteTarget {
                namespace: random.index(namespaces) as u32,
                number: handler(random),
            }),
        };
        let (begin, ends) = match random.below(8) {
            0 => (ClientCall::Activity, vec![ClientCall::CancelActivity]),
            1 | 2 => (ClientCall::Operation(handler(random)), vec![ClientCall::TerminateOperation]),
            _ => (
                ClientCall::Start(Program((0..1 + random.index(4)).map(|_| step(random)).collect())),
                vec![ClientCall::Cancel, ClientCall::Terminate, ClientCall::Signal],
            ),
        };
        // Most operations are in flight when their namespace fails over.
        let (end, namespace) = match !failovers.is_empty() && random.chance(800_000) {
            true => *random.pick(&failovers),
            false => (random.duration(Range(Duration::from_secs(2), plan.duration)), random.index(namespaces)),
        };
        let lead = *random.pick(&[100, 1_000, 3_000]);
        let (at, from) = (end.saturating_sub(random.duration(Range::millis(0, lead))), random.index(plan.clusters()));
        let request = |call| StepKind::Client(ClientRequest { from, namespace, workflow, call });
        plan.steps.push(Step { at, what: request(begin) });
        if random.chance(400_000) {
            let at = at + random.duration(Range::millis(0, 3_000));
            plan.steps.push(Step { at, what: request(random.pick(&ends).clone()) });
        }
    }
}

/// Workflows that start and signal workflows in another namespace, which fails over independently.
pub(super) fn add_cross_namespace_calls(plan: &mut Plan, random: &mut Random) {
    if plan.namespaces.len() < 2 || !random.chance(250_000) {
        return;
    }
    for workflow in CROSS_NAMESPACE..CROSS_NAMESPACE + 1 + random.below(3) as u32 {
        let namespace = random.index(2);
        let step = |random: &mut Random| {
            let target = |number| RemoteTarget { namespace: 1 - namespace as u32, number };
            match random.below(6) {
                0..3 => Instruction::ChildIn(target(1 + random.below(2) as u32)),
                3 => Instruction::SignalExternalIn(target(CROSS_NAMESPACE + random.below(3) as u32)),
                4 => Instruction::SignalExternalIn(target(random.below(6) as u32)),
                _ => Instruction::Timer(Duration::from_millis(*random.pick(&[1, 1_000, 8_000]))),
            }
        };
        let program = Program((0..1 + random.index(4)).map(|_| step(random)).collect());
        let from = random.index(plan.clusters());
        let request = |call| StepKind::Client(ClientRequest { from, namespace, workflow, call });
        let at = random.duration(Range(Duration::from_secs(2), plan.duration));
        plan.steps.push(Step { at, what: request(ClientCall::Start(program)) });
        for call in [ClientCall::Cancel, ClientCall::Terminate, ClientCall::Reset] {
            if random.chance(60_000) {
                plan.steps.push(Step { at: at + random.duration(Range::millis(0, 10_000)), what: request(call) });
            }
        }
    }
}
