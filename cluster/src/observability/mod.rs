//! Logs, metrics and traces.

pub mod logs;
pub mod metrics;
pub mod telemetry;
pub(crate) mod timeline;
