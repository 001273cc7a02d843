//! The steps of the two ways from Temporal to Meridian: a migration by replication (`check`, `steps`), and an `import` through
//! the public API. `import_backup` takes the runs from a backup instead. They use only gRPC services, and show their progress
//! through an [`operator::Operator`].
//!
//! Each step derives what is left to do from the state of the two clusters, so it can be interrupted and run again.

pub mod check;
pub mod import;
pub mod import_backup;
mod import_runs;
mod import_schedules;
pub mod operator;
pub mod reachability;
pub mod report;
mod settings;
pub mod side;
pub mod steps;
