//! Swarm worlds: each feature is switched on with chance one half, and all are aimed at one workflow, which may have
//! a child. Features that rarely meet in an ordinary world meet here all the time.

use std::time::Duration;

use super::{empty, pick, shapes};
use crate::{
    plan::{ClientCall, ClientRequest, FailoverKind, Plan, Step, StepKind, TemporalShape},
    program::Program,
    random::{Random, Range},
};

pub(super) fn plan(seed: u64) -> Plan {
    let mut random = Random::of(seed, "swarm", 0);
    let plan = empty(seed, &[2, 3], &mut random);
    let mut swarm = Swarm { plan, random };
    swarm.choose_environment();
    swarm.add(0, StepKind::Register(0));
    swarm.add_failovers();
    swarm.add_calls();
    if swarm.is_on() {
        swarm.plan.retention = Some(pick(&mut swarm.random, [500, 2_000]));
    }
    if swarm.is_on() {
        swarm.add_crash();
    }
    // Temporal can neither request nor send a resync, which restores and changes of members need.
    if swarm.plan.clusters() == 2 && swarm.random.chance(125_000) {
        swarm.add_temporal();
    } else {
        for add in [Swarm::add_restores, Swarm::add_absence, Swarm::limit_backlog] {
            if swarm.is_on() {
                add(&mut swarm);
            }
        }
    }
    swarm.plan.steps.sort_by_key(|step| step.at);
    swarm.plan
}

struct Swarm {
    plan: Plan,
    random: Random,
}

impl Swarm {
    fn choose_environment(&mut self) {
        let [is_calm, has_one_shard] = [self.is_on(), self.is_on()];
        let Self { plan, random } = self;
        (plan.kind, plan.duration, plan.is_varied) = (FailoverKind::Forced, Duration::from_millis(END), true);
        (plan.namespaces, plan.backlog) = (vec![0], None);
        plan.shards.iter_mut().for_each(|count| *count = if has_one_shard { 1 } else { pick(random, [1, 2]) });
        plan.network = shapes::generate_network(random, is_calm);
        plan.store = shapes::generate_store(random, is_calm);
        // Workers make progress on both sides of a partition, and no timeout outlasts the faults.
        (plan.workers.direct, plan.workers.vanish) = (1_000_000, 0);
    }

    fn add_failovers(&mut self) {
        for _ in 0..=self.random.below(4) {
            let (at, to) = (self.between(1_000, 7_000), self.cluster());
            self.add(at, StepKind::FailOver { namespace: 0, to, by: to });
            if self.random.chance(700_000) {
                let (at, one, length) = (at - self.between(0, 500), self.cluster(), self.length(500, 4_000));
                for other in (0..self.plan.clusters()).filter(|other| *other != one) {
                    self.add(at, StepKind::Cut(one, other, length));
                    self.add(at, StepKind::Cut(other, one, length));
                }
            }
        }
    }

    fn add_calls(&mut self) {
        let mut programs = vec!["signals:1", "signals:2", "reuse:1 signals:3"];
        programs.extend(OPTIONAL_PROGRAMS.into_iter().filter(|_| self.is_on()).flatten());
        let mut calls = vec![ClientCall::Signal; 4];
        calls.extend(OPTIONAL_CALLS.into_iter().filter(|_| self.is_on()));
        for number in 0..self.between(7, 18) {
            let at = if number == 0 { self.between(300, 1_000) } else { self.between(1_000, END) };
            let call = if number == 0 || self.random.chance(250_000) {
                let program =
                    Program::parse(programs[self.random.index(programs.len())]).expect("the program is valid");
                pick(&mut self.random, [ClientCall::Start, ClientCall::SignalWithStart])(program)
            } else {
                self.random.pick(&calls).clone()
            };
            let from = self.cluster();
            self.add(at, StepKind::Client(ClientRequest { from, namespace: 0, workflow: 0, call }));
        }
    }

    /// One or two clusters are restored, each once or twice, from one backup or from two in either order.
    fn add_restores(&mut self) {
        let first = self.cluster();
        for cluster in first..=first + usize::from(self.is_on()) {
            let (cluster, mut at) = (cluster % self.plan.clusters(), self.between(800, 4_000));
            self.add(at, StepKind::BackUp(cluster));
            // Drawn apart from the rest of the plan, which a seed keeps.
            let mut second = Random::of(self.plan.seed, "second backup", cluster as u64);
            let has_second = second.chance(500_000);
            if has_second {
                self.add(at + 1 + second.below(590), StepKind::BackUp(cluster));
            }
            for _ in 0..=usize::from(self.is_on()) {
                at += self.between(600, 3_000);
                if has_second && second.chance(750_000) {
                    self.add(at - 1, StepKind::SwapBackups(cluster));
                }
                let down = self.length(10, 500);
                self.add(at, StepKind::Restore(cluster, down));
            }
        }
    }

    fn add_absence(&mut self) {
        let (at, away, cluster) = (self.between(1_000, 6_000), self.between(500, 4_000), self.cluster());
        self.add(at, StepKind::Leave(cluster));
        self.add(at + away, StepKind::Join(cluster));
    }

    fn add_crash(&mut self) {
        let (at, cluster, down) = (self.between(1_000, END), self.cluster(), self.length(10, 2_000));
        self.add(at, StepKind::Crash(cluster, down));
    }

    fn limit_backlog(&mut self) {
        self.plan.backlog = Some(pick(&mut self.random, [1, 4, 16]));
    }

    fn add_temporal(&mut self) {
        self.plan.temporal = Some(TemporalShape { cluster: 0, sends_states: self.is_on(), has_lanes: self.is_on() });
    }

    fn is_on(&mut self) -> bool {
        self.random.chance(500_000)
    }

    fn cluster(&mut self) -> usize {
        self.random.index(self.plan.clusters())
    }

    fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.random.below(high - low)
    }

    fn length(&mut self, low: u64, high: u64) -> Duration {
        self.random.duration(Range::millis(low, high))
    }

    fn add(&mut self, milliseconds: u64, what: StepKind) {
        self.plan.steps.push(Step { at: Duration::from_millis(milliseconds), what });
    }
}

/// Continue-as-new, children and activities.
const OPTIONAL_PROGRAMS: [&[&str]; 3] = [
    &["signals:1 again signals:2", "signals:1 again signals:1 again signals:4"],
    &["signals:1 keep:0 signals:3", "signals:1 adopt:0 signals:2"],
    &["signals:1 act signals:2"],
];

const OPTIONAL_CALLS: [ClientCall; 4] =
    [ClientCall::Terminate, ClientCall::Delete, ClientCall::Reset, ClientCall::Update];

/// When calls and partitions end, in milliseconds.
const END: u64 = 8_000;
