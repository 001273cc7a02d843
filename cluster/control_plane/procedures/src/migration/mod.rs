//! The steps of the two ways from Temporal to Meridian: a migration by replication (`check`, `steps`), and an `import` through
//! the public API. They use only gRPC services, and show their progress through an [`operator::Operator`].
//!
//! Each step derives what is left to do from the state of the two clusters, so it can be interrupted and run again.

pub mod check;
pub mod import;
mod import_runs;
mod import_schedules;
pub mod operator;
pub mod reachability;
pub mod report;
mod settings;
pub mod side;
pub mod steps;
