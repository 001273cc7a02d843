//! Worlds in which parents and their children are active in different shares. While the calls between them are under way, the link
//! fails, runs are deleted, and one share is lost.

use std::time::Duration;

use super::{empty, pick};
use crate::{
    plan::{ClientCall, ClientRequest, FailoverKind, Plan, Selector, Step, StepKind},
    program::Program,
    random::{Random, Range},
};

pub(super) fn plan(seed: u64) -> Plan {
    let mut random = Random::of(seed, "families", 1);
    let mut plan = empty(seed, &[2], &mut random);
    (plan.kind, plan.duration, plan.is_varied) = (FailoverKind::Forced, Duration::from_secs(16), true);
    (plan.namespaces, plan.backlog) = (vec![0], None);
    plan.workers.vanish = 0;

    let half = Selector { prefix: String::new(), buckets: (0, 50) };
    let mut steps =
        vec![step(0, StepKind::Register(0)), step(200, StepKind::MoveIds { namespace: 0, ids: half, to: 1, by: None })];
    for parent in 0..4 + random.below(4) as u32 {
        steps.extend(family(parent, &mut random));
    }
    steps.extend(outage(&mut random));
    if random.chance(500_000) {
        steps.extend(loss_of_a_share(&mut random));
    }
    steps.sort_by_key(|step| step.at);
    Plan { steps, ..plan }
}

/// A parent starts a child. Perhaps one of the two is deleted.
fn family(parent: u32, random: &mut Random) -> Vec<Step> {
    let from = random.index(2);
    let request = |call| StepKind::Client(ClientRequest { from, namespace: 0, workflow: parent, call });
    let program = Program::parse(pick(random, PARENTS)).expect("the program is valid");
    let mut steps = vec![step(1_000 + random.below(300), request(ClientCall::Start(program)))];
    let deletion = random.pick(&[None, Some(ClientCall::Delete), Some(ClientCall::DeleteChild)]).clone();
    steps.extend(deletion.map(|call| step(1_600 + random.below(800), request(call))));
    steps
}

/// A cut stops the calls between the shares too. A disconnection stops only replication, so an answer overtakes its effect.
fn outage(random: &mut Random) -> Vec<Step> {
    let at = 1_400 + random.below(600);
    let length = random.duration(Range::millis(1_000, 14_000));
    match random.chance(500_000) {
        true => vec![step(at, StepKind::Cut(0, 1, length)), step(at, StepKind::Cut(1, 0, length))],
        false => vec![step(at, StepKind::Disconnect(0, 1, length))],
    }
}

/// A cluster loses its latest writes, and the other cluster takes all workflow IDs by force.
fn loss_of_a_share(random: &mut Random) -> [Step; 3] {
    let lost = random.index(2);
    let survivor = 1 - lost;
    let at = 3_000 + random.below(3_000);
    [
        step(1_500 + random.below(500), StepKind::BackUp(lost)),
        step(at, StepKind::Restore(lost, random.duration(Range::millis(500, 4_000)))),
        step(at + 100, StepKind::FailOver { namespace: 0, to: survivor, by: survivor }),
    ]
}

fn step(milliseconds: u64, what: StepKind) -> Step {
    Step { at: Duration::from_millis(milliseconds), what }
}

/// The first waits for a child that runs for a second. The others close before their children, whose parent close policies then apply.
const PARENTS: [&str; 4] = ["adopt:2", "keep:0 timer:1200", "keep:1 timer:1200", "keep:0 signals:1"];
