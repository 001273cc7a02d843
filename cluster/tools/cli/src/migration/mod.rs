//! `meridian migrate` and `meridian import`: the two ways from Temporal to Meridian.
//!
//! Each step derives what is left to do from the state of the two clusters, so it can be interrupted and run again.

mod side;

mod report;
mod settings;

mod check;
mod reachability;
mod steps;

mod import_runs;
mod import_schedules;

mod import;
mod migrate;

pub use self::{import::Import, migrate::Migrate};
