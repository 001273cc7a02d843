//! Conflict resolution for diverged histories: where a peer's events belong among a run's branches, which branch is
//! current, and which run of a workflow is current.
//!
//! The decisions are pure functions over version histories and clocks (`preparation`, `policy`), and their table-driven
//! tests list the rules. `resolution`, `placement` and `reapplication` apply the decisions to a draft. `reapplication`
//! settles what has lost: its runs (`chains`), its inputs (`inputs`, `predecessors`) and its other effects (`effects`).

pub(crate) mod chains;
mod effects;
mod inputs;
pub mod placement;
pub mod policy;
mod predecessors;
pub mod preparation;
pub mod reapplication;
pub mod resolution;

pub use preparation::Preparation;

pub use crate::workflow::conflicts::clock::RunClock;
