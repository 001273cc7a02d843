//! Logs, metrics and traces.

pub mod logs;
pub mod metrics;
mod repeats;
pub mod telemetry;
pub mod usage;
