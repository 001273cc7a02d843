//! Runs one server from start to stop, and records its resource usage.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;
use tests::{dev::ON_DISK, server::Server};

use crate::{
    Options, checkpoint,
    load::{Load, Outcome, percentile},
    usage::Usage,
    worker::Target,
};

/// Which server.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Side {
    /// The binary under test.
    Meridian,
    /// The real dev server.
    Temporal,
}

/// The results for one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figures {
    /// Time from the start of the process to its first response.
    pub(crate) first_answer_ms: f64,
    /// Peak resident set size of the server.
    pub(crate) peak_megabytes: f64,
    /// In the order measured.
    pub(crate) levels: Vec<Level>,
}

/// The results at one concurrency.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Level {
    pub(crate) concurrency: usize,
    pub(crate) cpu_seconds_per_1000: f64,
    pub(crate) kilobytes_written_per_workflow: f64,
    pub(crate) write_calls_per_workflow: f64,
    pub(crate) workflows_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
}

/// Start the server, run all loads, stop it.
pub(crate) fn measure(side: Side, options: &Options) -> anyhow::Result<Figures> {
    let server = start(side, options);
    let address = server.address(0);
    let process = server.process().id();
    let runtime = tokio::runtime::Runtime::new()?;
    let run = |queue: String, workflows, concurrency| {
        let place = Target { namespace: "default".to_owned(), queue };
        runtime.block_on(Load { place, workflows, concurrency }.run(address))
    };
    run("warm-up".to_owned(), options.warm_up, 10)?;
    let checkpoint = || runtime.block_on(checkpoint::all(server.folder()));
    checkpoint()?;
    let mut levels = Vec::new();
    for &concurrency in &options.concurrency {
        let workflows = if concurrency == 1 { options.sequential } else { options.workflows };
        let before = Usage::of(process)?;
        let outcome = run(format!("bench-{concurrency}"), workflows, concurrency)?;
        let mut used = Usage::of(process)?.since(before);
        used.bytes_written += checkpoint()?;
        levels.push(Level::of(concurrency, &outcome, used));
    }
    let peak_megabytes = Usage::of(process)?.peak_bytes / 1e6;
    Ok(Figures { first_answer_ms: milliseconds(server.time_to_first_response()), peak_megabytes, levels })
}

fn start(side: Side, options: &Options) -> Server {
    match side {
        Side::Meridian if options.in_memory => Server::meridian("meridian", options.clusters, &[]),
        Side::Meridian => Server::meridian_on_disk("meridian", options.clusters),
        Side::Temporal if options.in_memory => Server::temporal("temporal", &[]),
        Side::Temporal => on_disk(side),
    }
}

/// Start a single-cluster server on an empty on-disk database.
pub(crate) fn on_disk(side: Side) -> Server {
    match side {
        Side::Meridian => Server::meridian_on_disk("meridian", 1),
        Side::Temporal => Server::temporal("temporal", &ON_DISK),
    }
}

impl Level {
    #[allow(clippy::cast_precision_loss, reason = "counts far below 2^53")]
    fn of(concurrency: usize, outcome: &Outcome, used: Usage) -> Self {
        let workflows = outcome.latencies.len() as f64;
        Self {
            concurrency,
            cpu_seconds_per_1000: used.cpu_seconds / workflows * 1e3,
            kilobytes_written_per_workflow: used.bytes_written / workflows / 1e3,
            write_calls_per_workflow: used.write_calls / workflows,
            workflows_per_second: workflows / outcome.elapsed.as_secs_f64(),
            p50_ms: milliseconds(percentile(&outcome.latencies, 50)),
            p99_ms: milliseconds(percentile(&outcome.latencies, 99)),
        }
    }
}

pub(crate) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
