//! The DSL in which scenarios are written.

use std::time::Duration;

use crate::{
    plan::{
        ClientCall, ClientRequest, FailoverKind, NetworkShape, Plan, Step, StepKind, StoreShape, WorkerShape,
        workflow_name,
    },
    program::Program,
    random::Range,
    world::{FinalRun, Outcome},
};

/// The first cluster, in which namespaces are initially active.
pub const A: usize = 0;
/// The second cluster.
pub const B: usize = 1;
/// The third cluster.
pub const C: usize = 2;

/// The steps and expectations of a scenario. Unless it says otherwise, everything is fast and nothing fails.
#[derive(Clone, Debug)]
pub struct Script {
    plan: Plan,
    /// The time of the next step.
    now: Duration,
    expectations: Vec<Expectation>,
}

/// An expectation about a scenario's outcome.
#[derive(Clone, Debug)]
enum Expectation {
    /// This coverage point was hit.
    Covered(&'static str),
    /// The workflow's current run ended in this phase, in every cluster.
    End(u32, &'static str),
    /// A run of the workflow other than the current one ended in this phase, in every cluster.
    OtherRunEnd(u32, &'static str),
    /// A run of the workflow has this many branches, in every cluster.
    BranchCount(u32, usize),
    /// The workflow's current run has this many events of a type, in every cluster.
    EventCount(u32, &'static str, usize),
    /// The world is quiescent within this time.
    QuiescentWithin(Duration),
}

impl Script {
    /// A fault-free world of `clusters` clusters with one shard each, 5 ms apart.
    #[must_use]
    pub fn of(clusters: usize, kind: FailoverKind) -> Self {
        let quick = Range::micros(100, 100);
        let plan = Plan {
            seed: 1,
            kind,
            shards: vec![1; clusters],
            temporal: None,
            is_imported: false,
            namespaces: vec![A],
            late: Vec::new(),
            network: NetworkShape { latency: Range::millis(5, 5), loss: 0 },
            store: StoreShape {
                arrival: quick,
                sync: Range::millis(1, 1),
                read: quick,
                answer: quick,
                unknown: 0,
                failed: 0,
                page: 1_000,
            },
            workers: WorkerShape {
                poll: Range::millis(1, 1),
                think: Range::millis(2, 2),
                act: Range::millis(10, 10),
                vanish: 0,
                fail: 0,
                repeat: 0,
                sticky: 0,
                shared: 0,
                direct: 0,
            },
            backlog: None,
            retention: None,
            has_sync_replica: false,
            has_versions: false,
            has_build_ids: false,
            is_eager: false,
            has_rule: false,
            is_varied: false,
            memory: None,
            window: None,
            batching_of: None,
            suspension: None,
            archives: false,
            retries_activities: false,
            has_initial_members: false,
            duration: Duration::from_secs(1),
            steps: vec![Step { at: Duration::ZERO, what: StepKind::Register(0) }],
        };
        Self { plan, now: Duration::ZERO, expectations: Vec::new() }
    }

    /// Sets the time of the following steps, in seconds since the beginning.
    pub fn at(&mut self, seconds: f64) -> &mut Self {
        self.now = Duration::from_secs_f64(seconds);
        self.plan.duration = self.plan.duration.max(self.now + Duration::from_secs(1));
        self
    }

    /// The resulting plan.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    fn add_step(&mut self, what: StepKind) -> &mut Self {
        self.plan.steps.push(Step { at: self.now, what });
        self.plan.steps.sort_by_key(|step| step.at);
        self
    }

    fn add_request(&mut self, from: usize, workflow: u32, call: ClientCall) -> &mut Self {
        self.add_step(StepKind::Client(ClientRequest { from, namespace: 0, workflow, call }))
    }

    /// A client of a cluster starts a workflow.
    pub fn starts(&mut self, from: usize, workflow: u32, program: &str) -> &mut Self {
        let program = Program::parse(program).expect("the scenario's program is valid");
        self.add_request(from, workflow, ClientCall::Start(program))
    }

    /// A client of a cluster signals a workflow.
    pub fn signals(&mut self, from: usize, workflow: u32) -> &mut Self {
        self.add_request(from, workflow, ClientCall::Signal)
    }

    /// A client of a cluster makes any call to a workflow.
    pub fn calls(&mut self, from: usize, workflow: u32, call: ClientCall) -> &mut Self {
        self.add_request(from, workflow, call)
    }

    /// An operator fails the namespace over.
    pub fn fails_over(&mut self, to: usize) -> &mut Self {
        self.add_step(StepKind::FailOver { namespace: 0, to, by: to })
    }

    /// Cuts the link in both directions for `seconds`.
    pub fn cut(&mut self, one: usize, other: usize, seconds: f64) -> &mut Self {
        let time = Duration::from_secs_f64(seconds);
        self.add_step(StepKind::Cut(one, other, time)).add_step(StepKind::Cut(other, one, time))
    }

    /// A cluster is down for `seconds`.
    pub fn crashes(&mut self, cluster: usize, seconds: f64) -> &mut Self {
        self.add_step(StepKind::Crash(cluster, Duration::from_secs_f64(seconds)))
    }

    /// A cluster's clock jumps by `seconds`.
    pub fn clock_jumps(&mut self, cluster: usize, seconds: f64) -> &mut Self {
        self.add_step(StepKind::Skew(cluster, (seconds * 1_000.0) as i64))
    }

    /// Workers take `seconds` for a workflow task.
    pub fn workers_think(&mut self, seconds: f64) -> &mut Self {
        let time = Duration::from_secs_f64(seconds);
        self.plan.workers.think = Range(time, time);
        self
    }

    /// Workers respond to the cluster that gave them the task.
    pub fn workers_respond_directly(&mut self) -> &mut Self {
        self.plan.workers.direct = 1_000_000;
        self
    }

    /// One worker with a cache takes the workflow tasks of all clusters.
    pub fn one_worker_caches_all(&mut self) -> &mut Self {
        (self.plan.workers.sticky, self.plan.workers.shared) = (1_000_000, 1_000_000);
        self
    }

    /// Expects this coverage point to be hit.
    pub fn exercises(&mut self, what: &'static str) -> &mut Self {
        self.expectations.push(Expectation::Covered(what));
        self
    }

    /// Expects the workflow's current run to end in this phase, in every cluster.
    pub fn ends(&mut self, workflow: u32, phase: &'static str) -> &mut Self {
        self.expectations.push(Expectation::End(workflow, phase));
        self
    }

    /// Expects a run of the workflow other than the current one to end in this phase, in every cluster.
    pub fn other_run_ends(&mut self, workflow: u32, phase: &'static str) -> &mut Self {
        self.expectations.push(Expectation::OtherRunEnd(workflow, phase));
        self
    }

    /// Expects a run of the workflow to have `count` branches, in every cluster.
    pub fn branches(&mut self, workflow: u32, count: usize) -> &mut Self {
        self.expectations.push(Expectation::BranchCount(workflow, count));
        self
    }

    /// Expects the workflow's current run to have `count` events of a type, in every cluster.
    pub fn holds(&mut self, workflow: u32, event: &'static str, count: usize) -> &mut Self {
        self.expectations.push(Expectation::EventCount(workflow, event, count));
        self
    }

    /// Expects the world to be quiescent within `seconds`.
    pub fn quiesces_within(&mut self, seconds: f64) -> &mut Self {
        self.expectations.push(Expectation::QuiescentWithin(Duration::from_secs_f64(seconds)));
        self
    }

    /// The first unmet expectation.
    pub(super) fn unmet(&self, outcome: &Outcome) -> Option<String> {
        self.expectations.iter().find_map(|expectation| self.unmet_one(expectation, outcome))
    }

    fn unmet_one(&self, expectation: &Expectation, outcome: &Outcome) -> Option<String> {
        // Checks that every cluster has a run that satisfies a condition.
        let everywhere = |workflow: u32, holds: &dyn Fn(&FinalRun) -> bool, what: String| {
            let name = workflow_name(workflow);
            let lacks = |cluster: &usize| {
                let mut runs = outcome.final_runs.iter().filter(|ending| ending.cluster == *cluster);
                !runs.any(|ending| ending.run.workflow.workflow.as_str() == name && holds(ending))
            };
            let cluster = (0..self.plan.clusters()).find(lacks)?;
            Some(format!("in {} no run of {name} {what}", crate::trace::name(cluster)))
        };
        match expectation {
            Expectation::Covered(what) => {
                (outcome.coverage.of(what) == 0).then(|| format!("it never happened: {what}"))
            }
            Expectation::End(workflow, phase) => {
                everywhere(*workflow, &|ending| ending.is_current && ending.phase == *phase, format!("is {phase}"))
            }
            Expectation::OtherRunEnd(workflow, phase) => {
                let holds = |ending: &FinalRun| !ending.is_current && ending.phase == *phase;
                everywhere(*workflow, &holds, format!("is {phase} beside the current one"))
            }
            Expectation::BranchCount(workflow, count) => {
                everywhere(*workflow, &|ending| ending.branches.len() == *count, format!("has {count} branches"))
            }
            Expectation::EventCount(workflow, event, count) => {
                let held = |ending: &FinalRun| ending.events.iter().filter(|held| held == event).count();
                let holds = |ending: &FinalRun| ending.is_current && held(ending) == *count;
                everywhere(*workflow, &holds, format!("holds {event} {count} times"))
            }
            Expectation::QuiescentWithin(time) => {
                let took = outcome.elapsed;
                (took > *time).then(|| format!("it became quiescent after {took:?}, later than {time:?}"))
            }
        }
    }
}
