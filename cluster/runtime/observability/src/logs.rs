//! Where log entries are written.

use std::{io, io::IsTerminal, sync::Arc};

use config::{Format, Level, Log};
use tracing_subscriber::{
    EnvFilter, Layer as _, fmt::writer::BoxMakeWriter, layer::SubscriberExt as _, util::SubscriberInitExt as _,
};

use crate::repeats::LimitedOutput;

/// Sets up logging as configured. Only the first call in a process has an effect.
pub fn init(log: &Log) {
    if let Some(endpoint) = crate::telemetry::endpoint() {
        return init_with_tracing(log, &endpoint);
    }
    let (writer, is_terminal) = output(log);
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter(log.level)).with_ansi(is_terminal).with_writer(writer);
    // Fails only if a subscriber is already installed.
    let _second = match log.format {
        Format::Json => subscriber.json().flatten_event(true).with_current_span(false).try_init(),
        Format::Text => subscriber.with_target(false).try_init(),
    };
}

/// Like `init`, and also exports traces of calls.
fn init_with_tracing(log: &Log, endpoint: &str) {
    let (writer, is_terminal) = output(log);
    let layer = tracing_subscriber::fmt::layer().with_ansi(is_terminal).with_writer(writer);
    let layer = match log.format {
        Format::Json => layer.json().flatten_event(true).with_current_span(false).boxed(),
        Format::Text => layer.with_target(false).boxed(),
    };
    let (trace_layer, error) = match crate::telemetry::layer(endpoint) {
        Ok(layer) => (Some(layer), None),
        Err(error) => (None, Some(error)),
    };
    // Fails only if a subscriber is already installed.
    let _second =
        tracing_subscriber::registry().with(layer.with_filter(filter(log.level))).with(trace_layer).try_init();
    if let Some(error) = error {
        tracing::error!(endpoint, trouble = error, "cannot export traces; tracing is disabled");
    }
}

/// Where entries go, and whether that is a terminal.
fn output(log: &Log) -> (BoxMakeWriter, bool) {
    match log.stdout {
        true => (BoxMakeWriter::new(Arc::new(LimitedOutput::new(io::stdout()))), io::stdout().is_terminal()),
        false => (BoxMakeWriter::new(Arc::new(LimitedOutput::new(io::stderr()))), io::stderr().is_terminal()),
    }
}

/// Our own entries at the configured level, others only when they are warnings. Spans of calls are never logged.
fn filter(level: Level) -> EnvFilter {
    let (ours, others) = match level {
        Level::Error => ("error", "error"),
        Level::Warn => ("warn", "warn"),
        Level::Info => ("info", "warn"),
        Level::Debug => ("debug", "info"),
    };
    let ours = OURS.map(|target| format!("{target}={ours}")).join(",");
    EnvFilter::new(format!("{others},{ours},{}=off", host_calls::calls::TARGET))
}

/// The crates of a cluster. Every crate that logs must be listed.
const OURS: [&str; 25] = [
    "meridian",
    "archive",
    "authorization",
    "cluster",
    "config",
    "failover",
    "frontend",
    "history",
    "host_calls",
    "membership",
    "metadata",
    "multi_host",
    "network",
    "observability",
    "conflict_report",
    "damaged_rows",
    "reconciliation",
    "monitoring",
    "store_manager",
    "adapters",
    "quorum_driver",
    "takeover_readiness",
    "store",
    "os",
    "visibility",
];

#[cfg(test)]
mod tests {
    use std::fs;

    use super::OURS;

    #[test]
    fn every_crate_that_logs_is_ours() {
        let groups = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")).unwrap();
        for entry in groups.filter_map(|group| fs::read_dir(group.unwrap().path()).ok()).flatten() {
            let entry = entry.unwrap();
            let Ok(manifest) = fs::read_to_string(entry.path().join("Cargo.toml")) else { continue };
            let name = entry.file_name().into_string().unwrap();
            let logs = manifest.lines().any(|line| line.starts_with("tracing"));
            assert!(!logs || OURS.contains(&name.as_str()), "{name} is missing");
        }
    }
}
