//! Logs, metrics and traces.

pub mod logs;
pub mod metrics;
mod repeats;
pub mod telemetry;
pub(crate) mod timeline;
pub(crate) mod usage;
