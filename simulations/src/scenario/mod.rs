//! Hand-written scenarios, in a small DSL. Each reads like an incident report. It must uphold every invariant, and have
//! the outcome that it states.
//!
//! ```text
//! let mut t = Script::of(2, Kind::Forced);
//! t.at(1.0).starts(A, 1, "signals:1 end");
//! t.at(2.0).cut(A, B, 3.0).fails_over(B);
//! t.at(3.0).signals(B, 1);
//! t.ends(1, "completed");
//! ```

mod conflicts;
mod examples;
mod incidents;
mod script;

pub use script::{A, B, C, Script};

use crate::{
    checkers::{Finding, Violation},
    run,
    world::Outcome,
};

/// A hand-written scenario.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// What happens, with the setup in parentheses.
    pub title: &'static str,
    /// Its source, and what went wrong there.
    pub about: &'static str,
    /// Builds its script.
    pub script: fn() -> Script,
}

/// All scenarios.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    examples::ALL.iter().chain(conflicts::ALL).chain(incidents::ALL)
}

/// The scenario with this name.
#[must_use]
pub fn named(name: &str) -> Option<&'static Scenario> {
    all().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// Runs the scenario. An unmet expectation is a violation like any other.
    #[must_use]
    pub fn run(&self) -> Outcome {
        let script = (self.script)();
        let mut outcome = run::run(script.plan(), true, None);
        if outcome.violation.is_none()
            && let Some(text) = script.unmet(&outcome)
        {
            outcome.violation = Some(Violation {
                at: outcome.elapsed,
                invariant: "the scenario has its expected outcome",
                finding: Finding::global(text),
            });
        }
        outcome
    }
}
