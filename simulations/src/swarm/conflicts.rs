//! A workflow that clients and workers drive on both sides of a partition, while both sides are active.

use std::time::Duration;

use super::{CONTESTED, pick, scaled};
use crate::{
    plan::{ClientCall, ClientRequest, Plan, Step, StepKind},
    program::Program,
    random::Random,
};

/// Both sides continue as new, change options, start children, or terminate the workflow and start it again.
pub(super) fn add_contested_workflow(plan: &mut Plan, random: &mut Random) {
    if !random.chance(300_000) {
        return;
    }
    let begin = random.below(scaled(plan, 40_000).saturating_sub(4_000).max(1));
    let (namespace, clusters) = (random.index(plan.namespaces.len()), plan.clusters());
    let old = random.index(clusters);
    let new = (old + 1 + random.index(clusters - 1)) % clusters;
    let (program, calls) = generate_workload(random);
    // A worker that responds to the other side makes no progress.
    plan.workers.direct = 1_000_000;
    let mut at = |milliseconds: u64, what| {
        plan.steps.push(Step { at: Duration::from_millis(begin + milliseconds), what });
    };
    let request = |from, call| StepKind::Client(ClientRequest { from, namespace, workflow: CONTESTED, call });
    at(100, StepKind::FailOver { namespace, to: old, by: old });
    at(600, request(old, ClientCall::Start(program.clone())));
    let length = pick(random, [1_000, 2_500, 4_500]);
    for other in (0..clusters).filter(|other| *other != old) {
        at(CUT, StepKind::Cut(old, other, Duration::from_millis(length)));
        at(CUT, StepKind::Cut(other, old, Duration::from_millis(length)));
    }
    let failover = CUT + random.below(length / 2);
    at(failover, StepKind::FailOver { namespace, to: new, by: new });
    let end = CUT + length;
    // Before the partition, on both sides of it, and after it.
    for (from, first, last, most) in
        [(old, 800, CUT, 2), (old, CUT, end, 7), (new, failover, end, 5), (new, end, end + 1_000, 3)]
    {
        for _ in 0..random.below(most) {
            let (time, call) = (first + random.below(last - first), random.pick(calls).clone());
            if call == ClientCall::Terminate && random.chance(800_000) {
                at(time + pick(random, [30, 300]), request(from, ClientCall::Start(program.clone())));
            }
            at(time, request(from, call));
        }
    }
    match random.below(4) {
        0 => at(end + random.below(2_000), StepKind::HandOver { namespace, to: old }),
        1 => at(failover + random.below(length), StepKind::FailOver { namespace, to: old, by: new }),
        _ => {}
    }
}

/// A program, and the calls that clients make to it.
fn generate_workload(random: &mut Random) -> (Program, &'static [ClientCall]) {
    use ClientCall::{Cancel, PauseWorkflow, Prioritize, Signal, SignalAs, Terminate, UnpauseWorkflow, Update};
    const INPUTS: &[ClientCall] = &[Signal, Signal, SignalAs(0), SignalAs(0), SignalAs(1), Update];
    const OPTIONS: &[ClientCall] =
        &[Signal, Signal, Prioritize, Prioritize, Prioritize, PauseWorkflow, UnpauseWorkflow];
    const ENDS: &[ClientCall] = &[Signal, Signal, Signal, Signal, Terminate, Terminate, Cancel];
    let (text, calls) = pick(
        random,
        [
            ("signals:1 again signals:1 again signals:1 again signals:4", INPUTS),
            ("signals:1 again signals:2", INPUTS),
            ("signals:1 again signals:2 again signals:4", OPTIONS),
            ("signals:6", OPTIONS),
            ("reuse:1 signals:6", ENDS),
            ("reuse:3 signals:1 again signals:5", ENDS),
            ("signals:1 keep:0 signals:4", ENDS),
            ("signals:1 again keep:1 signals:4", INPUTS),
            ("signals:2 keep:1 adopt:0 signals:4", INPUTS),
        ],
    );
    (Program::parse(text).expect("the program is valid"), calls)
}

/// If workers are versioned, some of the changes to that workflow's options pin or unpin it.
pub(super) fn add_pins(plan: &mut Plan, random: &mut Random) {
    if !plan.has_versions {
        return;
    }
    for step in &mut plan.steps {
        if let StepKind::Client(ClientRequest { workflow: CONTESTED, call, .. }) = &mut step.what
            && *call == ClientCall::Prioritize
            && random.chance(600_000)
        {
            *call = ClientCall::Pin(random.chance(700_000).then(|| random.below(3) as u32));
        }
    }
}

/// When the partition begins, in milliseconds.
const CUT: u64 = 1_500;
