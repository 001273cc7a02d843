//! Scheduled drills: namespaces under load repeatedly fail over and back, and each drill records evidence.

use std::{process::Command, time::Duration};

use anyhow::{Context, ensure};
use clap::Args;
use serde::Serialize;
use serde_json::Value;
use tests::{
    cli,
    pair::{self, Keep},
    raw::Client as Raw,
    wait,
};
use tokio::task::{JoinSet, block_in_place};

use crate::{
    steady::{Outcome, Rate, Steady, start_idle},
    worker::Target,
};

/// Carries out drills under load, and one that is aborted.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of drills.
    #[arg(long, default_value_t = 20)]
    drills: usize,
    /// Seconds between the starts of consecutive drills.
    #[arg(long, default_value_t = 60)]
    every: u64,
    /// Number of namespaces that fail over in each drill.
    #[arg(long, default_value_t = 4)]
    namespaces: usize,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    drills: usize,
    passed: usize,
    /// Drills with incomplete evidence.
    incomplete: usize,
    longest_pause_ms: f64,
    longest_first_task_ms: f64,
    /// Whether the drill that was aborted midway left every namespace in its original cluster.
    abort_left_all_at_home: bool,
    workflows_finished: usize,
    signals_acknowledged: usize,
    signals_lost: usize,
    signals_doubled: usize,
    histories_that_differ: usize,
    fatal_errors: Vec<String>,
}

impl Figures {
    /// Check that all drills passed with complete evidence, and that clients were unaffected.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(self.passed == self.drills, "{} of {} drills passed", self.passed, self.drills);
        ensure!(self.incomplete == 0, "{} drills lack evidence", self.incomplete);
        ensure!(self.abort_left_all_at_home, "the aborted drill did not fail back every namespace");
        ensure!(self.signals_lost == 0 && self.signals_doubled == 0, "signals were lost or duplicated");
        ensure!(self.histories_that_differ == 0, "histories differ between the clusters");
        ensure!(self.fatal_errors.is_empty(), "errors reached clients");
        Ok(())
    }
}

/// Run the benchmark.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let [a, b] = block_in_place(|| {
        let clusters = pair::start_forwarding_all("drills", Keep::OnDisk);
        pair::join(&clusters[0], &clusters[1]);
        clusters
    });
    let names: Vec<String> = (0..options.namespaces).map(|number| format!("shop-{number}")).collect();
    let addresses = [a.address(0).to_owned(), b.address(0).to_owned()];
    let mut loads = Vec::new();
    for name in &names {
        block_in_place(|| pair::register(&a, name));
        let signalled = [format!("signalled in {name}")];
        start_idle(&Raw::connect(&addresses[0]).await?, name, &signalled[0]).await?;
        let place = Target { namespace: name.clone(), queue: QUEUE.to_owned() };
        let rate = Rate { per_second: 1.0, workers: 1, pause: Duration::from_millis(50) };
        loads.push(Steady::start(addresses.clone(), place, &signalled, rate).await?);
    }

    let drill = |stay: &str| {
        let mut words = vec!["drill".to_owned(), "run".to_owned()];
        words.extend(names.clone());
        words.extend(["--to", "b", "--workers", QUEUE, "--stay", stay, "--address", a.address(0)].map(str::to_owned));
        words
    };
    let mut timed = drill("10s");
    timed
        .extend(["--every", &format!("{}s", options.every), "--times", &options.drills.to_string()].map(str::to_owned));
    let _ = block_in_place(|| cli::meridian(&timed.iter().map(String::as_str).collect::<Vec<_>>()));
    let drills = block_in_place(|| listed(a.address(0)))?;
    let abort_left_all_at_home = block_in_place(|| abort_one(a.address(0), &drill("1h"), &names))?;

    let (mut finished, mut acknowledged, mut lost, mut doubled, mut differ) = (0, 0, 0, 0, 0);
    let mut fatal_errors = Vec::new();
    let mut ending: JoinSet<anyhow::Result<Outcome>> = loads.into_iter().map(Steady::end).collect();
    while let Some(ended) = ending.join_next().await {
        let Outcome { workflows, acknowledged: acked, lost: gone, doubled: twice, differing, fatal, .. } = ended??;
        finished += workflows.len();
        (acknowledged, lost, doubled, differ) =
            (acknowledged + acked, lost + gone, doubled + twice, differ + differing);
        fatal_errors.extend(fatal);
    }
    let crossings: Vec<&Value> = drills.iter().flat_map(failovers).collect();
    let longest = |values: Vec<f64>| values.into_iter().fold(0.0, f64::max) * 1_000.0;
    Ok(Figures {
        drills: options.drills,
        passed: drills.iter().filter(|drill| drill["state"] == "passed").count(),
        incomplete: drills.iter().filter(|drill| !is_complete(drill, names.len())).count(),
        longest_pause_ms: longest(crossings.iter().filter_map(|it| it["writes_paused_seconds"].as_f64()).collect()),
        longest_first_task_ms: longest(
            crossings.iter().filter_map(|it| it["workers"][0]["first_task_seconds"].as_f64()).collect(),
        ),
        abort_left_all_at_home,
        workflows_finished: finished,
        signals_acknowledged: acknowledged,
        signals_lost: lost,
        signals_doubled: doubled,
        histories_that_differ: differ,
        fatal_errors,
    })
}

/// The evidence of all drills so far.
fn listed(address: &str) -> anyhow::Result<Vec<Value>> {
    let listed = cli::meridian(&["drill", "list", "-o", "json", "--address", address]).json();
    let ids = listed["drills"].as_array().context("a list of drills")?.clone();
    let show = |drill: &Value| {
        let id = drill["id"].as_str().unwrap_or_default();
        cli::meridian(&["drill", "show", id, "-o", "json", "--address", address]).json()
    };
    Ok(ids.iter().map(show).collect())
}

fn failovers(drill: &Value) -> impl Iterator<Item = &Value> {
    let trials = drill["namespaces"].as_array().into_iter().flatten();
    trials.flat_map(|trial| [&trial["there"], &trial["back"]])
}

/// Whether each namespace has evidence of the failover, the failback, its workers, its signals, and a comparison
/// without differences.
fn is_complete(drill: &Value, namespaces: usize) -> bool {
    let trials = drill["namespaces"].as_array().map_or(&[][..], Vec::as_slice);
    let has_evidence = |trial: &Value| {
        let directions = [&trial["there"], &trial["back"]];
        let is_known =
            |direction: &&Value| direction["writes_paused_seconds"].is_number() && direction["workers"][0].is_object();
        let signals = &trial["signals"];
        directions.iter().all(is_known)
            && signals["acknowledged"].as_u64() > Some(0)
            && (signals["lost"] == 0 && signals["doubled"] == 0)
            && trial["compared"]["different"] == 0
    };
    trials.len() == namespaces && trials.iter().all(has_evidence)
}

/// Abort a drill after its namespaces have failed over. Returns whether all of them failed back.
fn abort_one(address: &str, drill: &[String], names: &[String]) -> anyhow::Result<bool> {
    let active = || {
        let status = cli::meridian(&["status", "-o", "json", "--address", address]).json();
        let all = status["namespaces"].as_array().cloned().unwrap_or_default();
        let ours = all.into_iter().filter(|it| names.iter().any(|name| it["name"] == *name));
        ours.map(|it| it["active"].clone()).collect::<Vec<_>>()
    };
    let mut running = Command::new(tests::provision::meridian()).args(drill).spawn()?;
    wait::until("the namespaces to fail over", || {
        let active = active();
        if active.iter().all(|it| it == "b") { Ok(()) } else { Err(format!("{active:?}")) }
    });
    let latest = cli::meridian(&["drill", "list", "-o", "json", "--address", address]).json()["drills"][0].clone();
    let id = latest["id"].as_str().context("a drill")?;
    let _ = cli::meridian(&["drill", "abort", id, "--address", address]).ok();
    running.wait()?;
    Ok(active().iter().all(|it| it == "a"))
}

/// The task queue of every namespace.
const QUEUE: &str = "drills";
