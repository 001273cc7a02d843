//! Conflict resolution for diverged histories: where a peer's events belong among a run's branches, which branch is
//! current, and which run of a workflow is current.
//!
//! The decisions are pure functions over version histories and clocks (`preparation`, `policy`), and their table-driven
//! tests list the rules. The other modules apply the decisions to a draft, in this order:
//!
//! 1. `resolution` stores the events on a branch, and makes the branch with the highest version current.
//! 2. `placement` makes the run with the highest clock current, and `suppression` stops the open run that it replaces.
//! 3. `losers` decides whether a run that is not current has lost, and `chains` carries that loss to related runs.
//!    `lost_runs.rs` states their result in one function, and is the place to begin.
//! 4. `reapplication` settles what has lost: its inputs (`inputs`, `predecessors`) and its other effects (`effects`).
//!
//! All of this compares two runs that are both here. `stream/erased_rivals/` has the rules for a rival that was erased.

pub(crate) mod chains;
mod effects;
mod inputs;
pub(crate) mod losers;
#[cfg(test)]
pub(crate) mod lost_runs;
pub mod placement;
pub mod policy;
mod predecessors;
pub mod preparation;
pub mod reapplication;
pub mod resolution;
pub(crate) mod suppression;
pub(crate) mod zombies;

pub use preparation::Preparation;

pub use crate::workflow::conflicts::clock::RunClock;
