//! Logs, metrics and traces.

pub mod logs;
pub mod metrics;
pub mod process;
mod repeats;
mod schedules;
mod shard_reports;
pub mod telemetry;
pub mod usage;
pub mod witness;
pub mod workflows;
