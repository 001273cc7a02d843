//! Runs one seed of a scenario to completion.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use futures_util::FutureExt as _;
use replicator::probes;
use scenario::{Action, Check, Fault, Scenario, Step, Target};
use scenario_runner::{Failure, Outcome, Run};
use seeded_random::{Child, Side};
use serde::{Deserialize, Serialize};
use tokio::{select, time::Instant};

use crate::{trace::ServerLog, world::World};

/// All that a world has shown.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Findings {
    /// What a user of `meridian simulate` is told.
    pub outcome: Outcome,
    /// How often the active region was lost, in the world or in a fork of it.
    pub losses: u64,
    /// The loss in a fork that has violated an invariant, if any.
    pub fatal_loss: Option<Loss>,
    /// The bytes that went over the network.
    pub bytes: u64,
    /// Simulated time.
    pub elapsed: Duration,
    /// What was exercised, and how often.
    pub counts: BTreeMap<String, u64>,
    /// The paths of the gRPC methods that were called.
    pub methods: BTreeSet<String>,
    /// The names of the probes that were reached.
    pub probes: BTreeSet<String>,
    /// What the members and the operator have done, with the seconds since the scenario began.
    pub log: Vec<(f64, String)>,
}

/// The loss of a region.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Loss {
    /// The time since the scenario began.
    pub at: Duration,
    /// The region's cluster.
    pub cluster: String,
}

impl Loss {
    /// The scenario of the fork: the sequences of steps that had begun, and then this loss.
    #[must_use]
    pub fn ends(&self, scenario: &Scenario) -> Scenario {
        let sequences = scenario.steps.chunk_by(|_, next| next.at.is_none());
        let has_begun = |steps: &&[Step]| steps[0].at.as_ref().is_none_or(|at| *at.start() < self.at);
        let mut steps = Vec::from_iter(sequences.filter(has_begun).flatten().cloned());
        let action = Action::Fault(Fault::Kill(Target::whole(&self.cluster)), None);
        steps.push(Step { line: 0, at: Some(self.at..=self.at), when: None, after: None, action, is_optional: false });
        Scenario { steps, duration: scenario.duration.max(self.at + Duration::from_secs(1)), ..scenario.clone() }
    }
}

/// Runs a scenario. At up to `forks` moments, a copy of the world loses its active region. `traced` adds the servers' log to the
/// event log, and the commits of the workflows whose IDs contain that text.
///
/// Run only one world per process, on a new thread: tokio keeps its counters and seeds for the life of the process, and
/// the standard library keeps its random keys for the life of the thread. For forks, every other thread must be blocked.
///
/// # Panics
///
/// When the system has no memory for a runtime, or no process for a fork.
#[must_use]
pub fn run(scenario: &Scenario, seed: u64, forks: u64, traced: Option<&str>) -> Findings {
    seeded_random::pin(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let findings = runtime.block_on(simulate(scenario, seed, forks, traced));
    // Tasks that are still running are irrelevant, and end with the process.
    std::mem::forget(runtime);
    findings
}

async fn simulate(scenario: &Scenario, seed: u64, forks: u64, traced: Option<&str>) -> Findings {
    let (started, world) = (Instant::now(), World::start(scenario, seed));
    let _server_log = traced.map(|text| {
        world.ledger.trace(text);
        tracing::subscriber::set_default(ServerLog(world.ledger.clone()))
    });
    let run = match Run::begin(scenario, seed, world.clone()).await {
        Ok(run) => run,
        Err(reason) => {
            let failure = world.violation().unwrap_or_else(|| Failure::aborted(reason));
            return findings(&world, Outcome::of_failure(seed, failure), Duration::ZERO);
        }
    };
    let (began, of_forks) = (run.began(), RefCell::new(Vec::new()));
    let fatal_fork = tokio::sync::Notify::new();
    let abort = async {
        let claims = async {
            if scenario.expects(&Check::Truthful) {
                world.check_claims(began + scenario.duration).await;
            }
            pending().await
        };
        select! {
            biased;
            failure = world.until_violation() => failure,
            () = fatal_fork.notified() => of_forks.borrow().last().map(|it: &Findings| it.outcome.failures[0].clone()).expect("it has failed"),
            never = claims => never,
        }
    };
    let branch = async {
        world.moments.clear();
        while (of_forks.borrow().len() as u64) < forks {
            world.moments.next().await;
            let Some(cluster) = world.leased_region() else { continue };
            let loss = Loss { at: began.elapsed(), cluster };
            let found = match seeded_random::fork().expect("a process for a fork") {
                Side::Child(child) => return (child, loss),
                Side::Parent(answer) => read_answer(&answer, seed, loss),
            };
            let is_fatal = found.fatal_loss.is_some();
            of_forks.borrow_mut().push(found);
            if is_fatal {
                fatal_fork.notify_one();
                break;
            }
        }
        pending().await
    };
    // A fork drops the run, so no further step fires. The load goes on, and faults end when their time is up.
    let ended = select! {
        biased;
        outcome = run.finish(None, abort.boxed_local()) => Ok(outcome),
        fork = branch => Err(fork),
    };
    let mut outcome = match ended {
        Ok(outcome) => outcome,
        Err((child, loss)) => lose_region_in_fork(&world, child, loss, began - started).await,
    };
    let losses = check_end(&world, scenario, &mut outcome).await;
    let mut all = Findings { losses, ..findings(&world, outcome, began - started) };
    of_forks.into_inner().into_iter().for_each(|fork| all.add_fork(fork));
    all
}

/// Returns how many regions it has lost.
async fn check_end(world: &World, scenario: &Scenario, outcome: &mut Outcome) -> u64 {
    if !outcome.is_quiescent() {
        return 0;
    }
    world.check_quiescent(&outcome.full_replicas).await;
    let loses_region =
        scenario.expects(&Check::Truthful) && scenario.expects(&Check::InOrder) && outcome.failures.is_empty();
    if loses_region {
        world.lose_region_at_end(&outcome.full_replicas).await;
    }
    outcome.failures.splice(..0, world.violation());
    loses_region.into()
}

async fn lose_region_in_fork(world: &World, child: Child, loss: Loss, set_up: Duration) -> ! {
    let (known_lines, known_counts) = (world.ledger.log().len(), world.ledger.counts());
    select! {
        biased;
        _ = world.until_violation() => {}
        () = world.lose_region(&loss.cluster) => {}
    }
    let mut found = Findings { losses: 1, ..findings(world, Outcome::default(), set_up) };
    found.log.drain(..known_lines);
    known_counts.into_iter().for_each(|(what, count)| *found.counts.entry(what.into()).or_default() -= count);
    if let Some(failure) = world.violation() {
        (found.outcome.failures, found.fatal_loss) = (vec![failure], Some(loss));
    }
    child.answer(&serde_json::to_vec(&found).expect("findings are plain data"))
}

fn read_answer(answer: &[u8], seed: u64, loss: Loss) -> Findings {
    serde_json::from_slice(answer).unwrap_or_else(|_| {
        let outcome = Outcome::of_failure(seed, Failure::aborted("a fork has died"));
        Findings { outcome, fatal_loss: Some(loss), ..Findings::default() }
    })
}

/// `set_up`: the time from the start of the world to that of the scenario.
fn findings(world: &World, mut outcome: Outcome, set_up: Duration) -> Findings {
    let (ledger, trace) = (&world.ledger, world.network.trace());
    outcome.exemptions.extend(ledger.exemptions());
    outcome.trace = Some(format!("{:016x}", trace.hash));
    let mut log =
        Vec::from_iter(ledger.log().into_iter().map(|(at, text)| (at.as_secs_f64() - set_up.as_secs_f64(), text)));
    log.extend(outcome.log());
    log.sort_by(|one, other| one.0.total_cmp(&other.0));
    Findings {
        outcome,
        bytes: trace.bytes,
        elapsed: ledger.elapsed(),
        counts: ledger.counts().into_iter().map(|(what, count)| (what.into(), count)).collect(),
        methods: ledger.methods(),
        probes: probes::reached().into_iter().flatten().map(|probe| format!("{probe:?}")).collect(),
        log,
        ..Findings::default()
    }
}

impl Findings {
    fn add_fork(&mut self, fork: Self) {
        self.losses += fork.losses;
        self.probes.extend(fork.probes);
        fork.counts.into_iter().for_each(|(what, count)| *self.counts.entry(what).or_default() += count);
        if fork.fatal_loss.is_some() {
            self.log.extend(fork.log);
            self.fatal_loss = fork.fatal_loss;
        }
    }
}
