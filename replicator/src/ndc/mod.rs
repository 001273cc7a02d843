//! Histories that diverged: what a peer's events mean for the branches of a run, which branch is current, and which run of
//! a workflow is.
//!
//! The decisions are pure functions over version histories and clocks (`preparation`, `policy`), and their
//! tests are the tables of the rules. `resolution`, `placement` and `reapplication` carry them out on a draft.

pub mod placement;
pub mod policy;
pub mod preparation;
pub mod reapplication;
pub mod resolution;

pub use preparation::Preparation;

pub use crate::workflow::conflicts::clock::RunClock;
