//! Staged coincidences that random generation rarely produces.

use std::time::Duration;

use super::{BACKED_UP, CALLERS, PARTITIONED_UPDATE, RETURN, SPLIT, THIRD, pick, scaled};
use crate::{
    plan::{ClientCall, ClientRequest, Plan, Step, StepKind},
    program::{Instruction, Program, RemoteTarget},
    random::{Random, Range},
};

/// Runs close and are removed while a cluster that has them open is away, and that cluster becomes active when it
/// returns.
pub(super) fn add_returning_cluster(plan: &mut Plan, random: &mut Random) {
    if !random.chance(250_000) {
        return;
    }
    plan.retention = Some(500);
    let begin = 3_000 + random.below(scaled(plan, 40_000));
    let namespace = random.index(plan.namespaces.len());
    let active = random.index(2);
    let away = 1 - active;
    let mut at = |milliseconds: u64, what| {
        plan.steps.push(Step { at: Duration::from_millis(begin + milliseconds), what });
    };
    let request = |from, call| StepKind::Client(ClientRequest { from, namespace, workflow: RETURN, call });
    // Either one run closes, or two continue as new. The successor of a short run starts after a backoff, and until
    // then only its predecessor refers to the third run.
    let program = match random.below(2) {
        0 => vec![Instruction::Signals(1)],
        _ => vec![
            Instruction::Signals(1),
            Instruction::ContinueAsNew,
            Instruction::Signals(1),
            Instruction::ContinueAsNew,
            Instruction::Signals(9),
        ],
    };
    let back = pick(random, [4_100, 8_000]);
    at(0, StepKind::FailOver { namespace, to: active, by: active });
    at(500, request(active, ClientCall::Start(Program(program))));
    if random.chance(500_000) {
        at(2_000, StepKind::Leave(away));
        at(back, StepKind::Join(away));
    } else {
        let time = Duration::from_millis(back - 2_000);
        at(2_000, StepKind::Cut(active, away, time));
        at(2_000, StepKind::Cut(away, active, time));
    }
    // Sometimes the cluster that is away was the active one.
    if random.chance(300_000) {
        at(1_900, StepKind::FailOver { namespace, to: away, by: away });
        at(2_200, StepKind::FailOver { namespace, to: active, by: active });
    }
    at(3_350, request(active, ClientCall::Signal));
    at(3_450, request(active, ClientCall::Signal));
    at(back + pick(random, [100, 2_000]), StepKind::FailOver { namespace, to: away, by: away });
}

/// A store is restored from a backup that is older than the retention period, and has a run open that is gone by then.
pub(super) fn add_old_backup(plan: &mut Plan, random: &mut Random) {
    let is_restored = plan.steps.iter().any(|step| matches!(step.what, StepKind::Restore(..)));
    if is_restored || !random.chance(150_000) {
        return;
    }
    plan.retention = Some(500);
    let begin = 1_000 + random.below(scaled(plan, 25_000));
    let (namespace, active, restored) = (random.index(plan.namespaces.len()), random.index(2), random.index(2));
    let request = |call| StepKind::Client(ClientRequest { from: active, namespace, workflow: BACKED_UP, call });
    let program = match random.below(2) {
        0 => vec![Instruction::Signals(1)],
        _ => vec![Instruction::Signals(1), Instruction::ContinueAsNew, Instruction::Signals(9)],
    };
    let steps = [
        (500, request(ClientCall::Start(Program(program)))),
        // Sometimes the backup still has the run's replication tasks.
        (pick(random, [520, 700, 1_500]), StepKind::BackUp(restored)),
        (1_600, request(ClientCall::Signal)),
        (pick(random, [2_500, 3_500]), StepKind::Restore(restored, random.duration(Range::millis(10, 2_000)))),
    ];
    let failover = plan.may_conflict().then_some((0, StepKind::FailOver { namespace, to: active, by: active }));
    plan.steps.extend(
        failover.into_iter().chain(steps).map(|(at, what)| Step { at: Duration::from_millis(begin + at), what }),
    );
}

/// A cluster is cut off, starts a run, and is restored from a backup that lacks the run. After a round of barriers, the operator
/// finds a newer backup that has it.
pub(super) fn add_newer_backup(plan: &mut Plan) {
    let random = &mut Random::of(plan.seed, "newer backup", 0);
    let is_restored = plan.steps.iter().any(|step| matches!(step.what, StepKind::Restore(..)));
    if is_restored || !plan.may_conflict() || !random.chance(200_000) {
        return;
    }
    plan.retention = Some(500);
    let begin = 1_000 + random.below(scaled(plan, 25_000));
    let (namespace, restored) = (random.index(plan.namespaces.len()), random.index(2));
    let request = |workflow, call| StepKind::Client(ClientRequest { from: restored, namespace, workflow, call });
    let start = || request(BACKED_UP, ClientCall::Start(Program(vec![Instruction::Signals(1)])));
    let mut steps = vec![
        (0, StepKind::FailOver { namespace, to: restored, by: restored }),
        (500, StepKind::BackUp(restored)),
        (700, start()),
        (1_000, StepKind::BackUp(restored)),
        (1_100, StepKind::SwapBackups(restored)),
        (1_200, StepKind::Restore(restored, random.duration(Range::millis(10, 300)))),
        (7_000, StepKind::SwapBackups(restored)),
        (7_100, StepKind::Restore(restored, random.duration(Range::millis(10, 300)))),
    ];
    if random.chance(700_000) {
        let others = (0..plan.clusters()).filter(|other| *other != restored);
        steps.extend(others.map(|other| (600, StepKind::Cut(restored, other, Duration::from_millis(700)))));
        // The next run of the workflow ends at once, and its retention begins a round.
        steps.push((3_500, request(BACKED_UP, ClientCall::Start(Program(Vec::new())))));
    } else {
        // The peers have the run. It is erased between the restores, and must not run again.
        steps.push((3_500, request(BACKED_UP, ClientCall::Signal)));
    }
    plan.steps.extend(steps.into_iter().map(|(at, what)| Step { at: Duration::from_millis(begin + at), what }));
}

/// A run closes while its cluster is cut off from just one other, and the third cluster removes it.
pub(super) fn add_third_cluster_without_close(plan: &mut Plan, random: &mut Random) {
    if !random.chance(250_000) {
        return;
    }
    plan.retention = Some(500);
    let (begin, namespace) = (1_000 + random.below(scaled(plan, 10_000)), random.index(plan.namespaces.len()));
    let first = random.index(plan.clusters());
    let [closer, remover, unaware] = [0, 1, 2].map(|place| (first + place) % plan.clusters());
    let is_forced = plan.may_conflict();
    let mut at = |milliseconds: u64, what| {
        plan.steps.push(Step { at: Duration::from_millis(begin + milliseconds), what });
    };
    let move_to = |to| match is_forced {
        true => StepKind::FailOver { namespace, to, by: to },
        false => StepKind::HandOver { namespace, to },
    };
    let request = |from, call| StepKind::Client(ClientRequest { from, namespace, workflow: THIRD, call });
    let start = || ClientCall::Start(Program(vec![Instruction::Signals(1), Instruction::Signals(2)]));
    at(0, move_to(unaware));
    at(600, request(unaware, start()));
    at(1_200, move_to(closer));
    at(2_000, StepKind::Cut(closer, unaware, Duration::from_secs(5)));
    at(2_100, request(closer, ClientCall::Terminate));
    // The cluster that lacks the close continues the run, or learns of the next one.
    let (next, call) = if is_forced { (unaware, ClientCall::Signal) } else { (remover, start()) };
    let time = 2_300 + random.below(1_500);
    at(time, move_to(next));
    at(time + 1_000, request(next, call));
    at(time + 1_000 + random.below(100), move_to(remover));
}

/// Two regions start the same workflow id, and the losing run is written to again.
pub(super) fn add_split_brain(plan: &mut Plan, random: &mut Random) {
    if !random.chance(300_000) {
        return;
    }
    let begin = 3_000 + random.below(scaled(plan, 45_000));
    let namespace = random.index(plan.namespaces.len());
    let [a, b, c] = [0, 1, 2].map(|place| (place + namespace) % plan.shards.len());
    let mut steps = Vec::new();
    let mut at = |milliseconds: u64, what| {
        let at = Duration::from_millis(begin + milliseconds);
        steps.push(Step { at, what });
    };
    let cut = |one, other| StepKind::Cut(one, other, Duration::from_millis(2_500));
    let fail_over = |to, by| StepKind::FailOver { namespace, to, by };
    let request = |from, call| StepKind::Client(ClientRequest { from, namespace, workflow: SPLIT, call });
    let program = || {
        Program(vec![
            Instruction::Timer(Duration::from_millis(1_000)),
            Instruction::Signals(3),
            Instruction::ContinueAsNew,
            Instruction::Signals(9),
        ])
    };
    at(0, fail_over(a, a));
    let both = |one, other| [cut(one, other), cut(other, one)];
    both(a, b).into_iter().for_each(|cut| at(1_000, cut));
    at(1_050, request(a, ClientCall::Start(program())));
    if random.chance(500_000) {
        // `c` fails the namespace over to `b` and back to `a`, which has not received the run that `b` started: the
        // first run is the newer one again.
        at(1_300, fail_over(b, c));
        at(1_700, request(b, ClientCall::Start(program())));
        at(2_000, fail_over(a, c));
        (0..3).for_each(|signal| at(2_400 + signal * 300, request(a, ClientCall::Signal)));
    } else {
        // All three are partitioned. `c` continues the run that `a` started, and `b` starts another under a higher
        // version.
        [both(a, c), both(b, c)].into_iter().flatten().for_each(|cut| at(1_400, cut));
        at(1_450, fail_over(c, c));
        at(1_450, fail_over(b, b));
        at(1_500, fail_over(c, b));
        at(1_550, fail_over(b, b));
        at(1_600, request(b, ClientCall::Start(program())));
        [a, c, a, c].into_iter().for_each(|region| at(1_700, request(region, ClientCall::Signal)));
    }
    plan.steps.extend(steps);
}

/// A worker accepts an update in a cluster that is partitioned from the new active one.
pub(super) fn add_partitioned_updates(plan: &mut Plan, random: &mut Random) {
    if !random.chance(250_000) {
        return;
    }
    let begin = 3_000 + random.below(scaled(plan, 45_000));
    let namespace = random.index(plan.namespaces.len());
    let [a, b] = [0, 1].map(|place| (place + namespace) % plan.clusters());
    let request = |from, call| StepKind::Client(ClientRequest { from, namespace, workflow: PARTITIONED_UPDATE, call });
    let cut = |one, other| StepKind::Cut(one, other, Duration::from_millis(2_500));
    let alone = (0..plan.clusters()).filter(|other| *other != a).flat_map(|other| [cut(a, other), cut(other, a)]);
    let alone: Vec<_> = alone.map(|cut| (2_500, cut)).collect();
    let steps = [
        (0, StepKind::FailOver { namespace, to: a, by: a }),
        (1_000, request(a, ClientCall::Start(Program(vec![Instruction::Signals(3)])))),
        (2_550, StepKind::FailOver { namespace, to: b, by: b }),
        (2_600, request(a, ClientCall::Update)),
        (2_700, request(b, ClientCall::Signal)),
        (2_800, request(a, ClientCall::Update)),
    ];
    let steps = steps.into_iter().chain(alone);
    let steps = steps.map(|(at, what)| Step { at: Duration::from_millis(begin + at), what });
    plan.steps.extend(steps);
}

/// A handler calls back while its caller fails over to a disconnected cluster: the callback lands on the losing branch,
/// or arrives before the caller's events.
pub(super) fn add_partitioned_operations(plan: &mut Plan, random: &mut Random) {
    let (begin, a, b) = (3_000 + random.below(scaled(plan, 40_000)), 0, 1);
    let request =
        |from, number, call| StepKind::Client(ClientRequest { from, namespace: 0, workflow: CALLERS - number, call });
    let start = || ClientCall::Start(Program(vec![Instruction::Operation(RemoteTarget { namespace: 1, number: 2 })]));
    let steps = [
        (0, StepKind::FailOver { namespace: 0, to: a, by: a }),
        (0, StepKind::FailOver { namespace: 1, to: *random.pick(&[a, b]), by: a }),
        (1_500, request(a, 1, start())),
        (2_600, request(a, 2, start())),
        (3_500, StepKind::FailOver { namespace: 0, to: b, by: b }),
        (4_000, request(b, 1, ClientCall::Signal)),
    ];
    let apart = (2_500, StepKind::Disconnect(a, b, Duration::from_secs(8)));
    plan.steps.extend(
        steps.into_iter().chain([apart]).map(|(at, what)| Step { at: Duration::from_millis(begin + at), what }),
    );
}

/// The cluster of a handler's namespace loses its store before it has replicated the handler. The caller is elsewhere.
pub(super) fn add_lost_handler(plan: &mut Plan, random: &mut Random) {
    let (begin, a, b) = (1_000 + random.below(scaled(plan, 20_000)), 0, 1);
    let call = ClientCall::Start(Program(vec![Instruction::Operation(RemoteTarget { namespace: 1, number: 2 })]));
    let apart = (0..plan.clusters()).filter(|other| *other != b);
    let apart = apart.map(|other| (1_400, StepKind::Disconnect(other, b, Duration::from_secs(2))));
    let steps = [
        (0, StepKind::FailOver { namespace: 0, to: a, by: a }),
        (0, StepKind::FailOver { namespace: 1, to: b, by: b }),
        (1_400, StepKind::BackUp(b)),
        (1_500, StepKind::Client(ClientRequest { from: a, namespace: 0, workflow: CALLERS - 3, call })),
        (2_500, StepKind::Restore(b, random.duration(Range::millis(10, 3_000)))),
    ];
    let steps = steps.into_iter().chain(apart);
    plan.steps.extend(steps.map(|(at, what)| Step { at: Duration::from_millis(begin + at), what }));
}

/// The link is cut at the very moment when a handover switches.
pub(super) fn add_cuts_at_switch(plan: &mut Plan, random: &mut Random) {
    let handovers = plan.steps.iter().filter_map(|step| match step.what {
        StepKind::HandOver { namespace, .. } => Some((step.at, namespace)),
        _ => None,
    });
    let cuts = handovers.filter_map(|(at, namespace)| {
        let time = random.duration(Range(Duration::from_secs(2), Duration::from_secs(14)));
        random.chance(100_000).then_some(Step { at, what: StepKind::CutAtSwitch { namespace, time } })
    });
    plan.steps.extend(cuts.collect::<Vec<Step>>());
}
