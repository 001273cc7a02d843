//! One run: a plan, its world, and the outcome.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use crate::{
    checkers::{Finding, Violation},
    plan::Plan,
    plans::Plans,
    quorum::QuorumWorld,
    world::{Outcome, World},
};

/// Runs the worlds of a seed.
#[must_use]
pub fn seed(seed: u64, keeps_lines: bool) -> Outcome {
    plans(&Plans::of_seed(seed), keeps_lines)
}

/// Runs the world of the shards, and that of a quorum if there is one. After a violation, returns the outcome of the
/// world in which it occurred.
#[must_use]
pub fn plans(plans: &Plans, keeps_lines: bool) -> Outcome {
    let mut outcome = run(&plans.world, keeps_lines, None);
    let Some(quorum) = plans.quorum.as_ref().filter(|_| outcome.violation.is_none()) else { return outcome };
    let mut quorum_world = QuorumWorld::new(quorum.clone(), keeps_lines);
    let failed = catch_panic(|| while quorum_world.step() {});
    let at = quorum_world.elapsed();
    let mut quorum_outcome = quorum_world.end();
    quorum_outcome.violation = failed.map(|text| panic_violation(at, text)).or(quorum_outcome.violation);
    outcome.coverage.add(&quorum_outcome.coverage);
    if quorum_outcome.violation.is_some() {
        return quorum_outcome;
    }
    outcome.hash ^= quorum_outcome.hash.rotate_left(1);
    outcome
}

/// Runs a plan to its end, or until the given time.
///
/// A failed assertion in the core is a violation like any other.
#[must_use]
pub fn run(plan: &Plan, keeps_lines: bool, until: Option<Duration>) -> Outcome {
    let mut world = World::new(plan.clone(), keeps_lines);
    let failed = catch_panic(|| while until.is_none_or(|until| world.elapsed() <= until) && world.step() {});
    let at = world.elapsed();
    let mut outcome = world.end();
    if let Some(text) = failed {
        outcome.violation = Some(panic_violation(at, text));
    }
    outcome
}

/// Runs a closure. Returns the message of the assertion that failed, if one did.
pub fn catch_panic(body: impl FnOnce()) -> Option<String> {
    IS_IN_WORLD.set(true);
    let ended = catch_unwind(AssertUnwindSafe(body));
    IS_IN_WORLD.set(false);
    let panic = ended.err()?;
    let text = panic.downcast_ref::<String>().cloned();
    Some(text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string)).unwrap_or_default())
}

fn panic_violation(at: Duration, text: String) -> Violation {
    Violation { at, invariant: "no assertion in the core fails", finding: Finding::global(text) }
}

/// Whether this thread is running a world. An assertion that fails there is part of the outcome.
#[must_use]
pub fn is_in_world() -> bool {
    IS_IN_WORLD.get()
}

thread_local! {
    static IS_IN_WORLD: Cell<bool> = const { Cell::new(false) };
}
