//! Runs one seed to completion.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use simulations::checkers::Violation;

use crate::{
    ledger::Ledger,
    network::{Network, Trace},
    plan::Plan,
    quorum, runbook,
    world::World,
};

/// The kind of world.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Kind {
    /// Workflows in two clusters, between which an operator fails their namespace over.
    Workflows,
    /// A quorum, with restored backups and membership changes.
    Quorum,
    /// An operator's procedures, each with a fault, and then the loss of the active region.
    Runbook,
}

/// The result of a world.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The first violation, if any.
    pub violation: Option<Violation>,
    /// What went over the network.
    pub trace: Trace,
    /// Simulated time.
    pub elapsed: Duration,
    /// What was exercised, and how often.
    pub counts: BTreeMap<&'static str, u64>,
    /// The paths of the gRPC methods that were called.
    pub methods: BTreeSet<String>,
    /// The event log, with times.
    pub log: Vec<(Duration, String)>,
}

impl Outcome {
    fn new(ledger: &Ledger, network: &Network) -> Self {
        let (violation, elapsed) = (ledger.violation(), ledger.elapsed());
        let (counts, methods, log) = (ledger.counts(), ledger.methods(), ledger.log());
        Self { violation, trace: network.trace(), elapsed, counts, methods, log }
    }
}

/// Runs the world of a seed.
///
/// Run only one world per process, on a new thread: tokio keeps its counters and seeds for the life of the process, and
/// the standard library keeps its random keys for the life of the thread.
///
/// # Panics
///
/// When the system has no memory for a runtime.
#[must_use]
pub fn run(seed: u64, kind: Kind) -> Outcome {
    run_to_end(seed, async {
        match kind {
            Kind::Workflows => {
                let world = World::new(Plan::from_seed(seed));
                world.run().await;
                Outcome::new(&world.ledger, &world.network)
            }
            Kind::Quorum => {
                let world = quorum::World::new(seed);
                world.run().await;
                Outcome::new(&world.ledger, &world.network)
            }
            Kind::Runbook => follow(runbook::Plan::from_seed(seed)).await,
        }
    })
}

/// Runs the world of a plan that was kept, under the conditions of [`run`].
#[must_use]
pub fn run_plan(plan: runbook::Plan) -> Outcome {
    run_to_end(plan.seed, follow(plan))
}

async fn follow(plan: runbook::Plan) -> Outcome {
    let world = runbook::World::new(plan);
    world.run().await;
    Outcome::new(&world.ledger, &world.network)
}

/// Runs one seed of a scenario file, under the conditions of [`run`].
#[must_use]
pub fn run_scenario(scenario: &scenario::Scenario, seed: u64) -> scenario_runner::Outcome {
    run_to_end(seed, crate::testbed::simulate(scenario, seed))
}

fn run_to_end<T>(seed: u64, world: impl Future<Output = T>) -> T {
    seeded_random::pin(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let outcome = runtime.block_on(world);
    // Tasks that are still running are irrelevant, and end with the process.
    std::mem::forget(runtime);
    outcome
}
