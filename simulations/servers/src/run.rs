//! One seed, from its beginning to its end.

use std::{collections::BTreeMap, time::Duration};

use simulations::checkers::Violation;

use crate::{
    ledger::Ledger,
    network::{Network, Trace},
    plan::Plan,
    quorum,
    world::World,
};

/// What a world is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Workflows in two clusters, between which an operator moves their namespace.
    Workflows,
    /// A quorum, with restored backups and members that come and go.
    Quorum,
}

/// What came of a world.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The promise that was broken, if any.
    pub violation: Option<Violation>,
    /// What went over the network.
    pub trace: Trace,
    /// Simulated time.
    pub elapsed: Duration,
    /// What was exercised, and how often.
    pub counts: BTreeMap<&'static str, u64>,
    /// What happened, and when.
    pub story: Vec<(Duration, String)>,
}

impl Outcome {
    fn of(ledger: &Ledger, network: &Network) -> Self {
        let (violation, elapsed) = (ledger.violation(), ledger.elapsed());
        Self { violation, trace: network.trace(), elapsed, counts: ledger.counts(), story: ledger.story() }
    }
}

/// Play the world of a seed.
///
/// A process plays one, on a thread of its own: tokio numbers and seeds things for as long as the process lives, and the
/// standard library keeps what it drew for as long as the thread does.
///
/// # Panics
///
/// When the system has no memory for a runtime.
#[must_use]
pub fn run(seed: u64, kind: Kind) -> Outcome {
    chance::pin(seed);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let outcome = runtime.block_on(async {
        match kind {
            Kind::Workflows => {
                let world = World::new(Plan::of(seed));
                world.play().await;
                Outcome::of(&world.ledger, &world.network)
            }
            Kind::Quorum => {
                let world = quorum::World::new(seed);
                world.play().await;
                Outcome::of(&world.ledger, &world.network)
            }
        }
    });
    // Whatever still goes on is of no interest, and ends with the process.
    std::mem::forget(runtime);
    outcome
}
