//! Two clusters with a backlog: their memory, a crash, both kinds of failover, and the drain.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde::Serialize;
use serde_json::Value;
use tests::{
    pair::{self, Keep},
    server::Server,
};

use super::{
    Misses,
    backlog::{self, Kind, Workers},
    command, until, until_replicated,
};
use crate::{
    load::connect,
    replication::{NAMESPACE, register},
    usage::Usage,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Store {
    Sqlite,
    Postgres,
}

/// Pairs are the active cluster and the standby.
#[derive(Debug, Serialize)]
struct Figures {
    size: usize,
    filled_in_seconds: f64,
    running_megabytes: [f64; 2],
    /// The peak from the restart until the backlog was counted.
    restarted_megabytes: [f64; 2],
    /// From the launch of the process.
    start_answered_seconds: f64,
    first_task_seconds: f64,
    backlog_counted_seconds: f64,
    status_seconds: f64,
    failover_plan_seconds: f64,
    graceful_pause_seconds: f64,
    /// From the launch of the command.
    task_after_forced_failover_seconds: f64,
    /// Only the smaller backlog is drained.
    drained_once_in_seconds: Option<f64>,
    /// Of the active cluster's SQLite file.
    stored_megabytes: Option<f64>,
}

pub(super) async fn measure(sizes: [usize; 2], store: Store, misses: &mut Misses) -> anyhow::Result<Value> {
    let both = [at(sizes[0], store, true).await?, at(sizes[1], store, false).await?];
    for figures in &both {
        let mut at_most =
            |what, figure, goal| misses.at_most(&format!("{store:?}, {}: {what}", figures.size), figure, goal);
        let memory = figures.running_megabytes.into_iter().chain(figures.restarted_megabytes);
        at_most("memory", memory.fold(0.0, f64::max), 500.0);
        at_most("the time to a start and a task", figures.first_task_seconds, 2.0);
        at_most("the pause", figures.graceful_pause_seconds, 0.25);
        at_most("the time to a task after a forced failover", figures.task_after_forced_failover_seconds, 1.0);
    }
    let [small, large] = both.each_ref().map(|it| [it.running_megabytes, it.restarted_megabytes].concat());
    let growth = small.iter().zip(large).map(|(small, large)| large / small).fold(0.0, f64::max);
    misses.at_most(&format!("{store:?}: the growth of memory"), growth, 1.25);
    Ok(serde_json::to_value(both)?)
}

async fn at(size: usize, store: Store, drains: bool) -> anyhow::Result<Figures> {
    let database = (store == Store::Postgres).then(|| scratch_postgres::Server::start(&[]));
    let [mut a, mut b] = match &database {
        Some(server) => {
            ["a", "b"].map(|name| pair::on_postgres(&format!("bench-scale-{name}"), name, server, &server.create()))
        }
        None => pair::start("bench-scale", Keep::OnDisk),
    };
    pair::join(&a, &b);
    register(&a, &b).await?;
    let began = Instant::now();
    let kinds: &[Kind] = if database.is_some() { &[Kind::Waiting] } else { &[Kind::Closed, Kind::WaitingWithTimer] };
    for kind in kinds {
        backlog::fill(a.address(0), *kind, size).await?;
    }
    until_replicated(&a).await?;
    let filled_in_seconds = seconds(began);
    ensure!(backlog::described(a.address(0)).await? == size, "the described backlog is not {size}");
    tokio::time::sleep(SETTLING_TIME).await;
    let running_megabytes = megabytes([&a, &b], |usage| usage.resident_bytes)?;

    let workers = Workers::default();
    a.kill();
    b.kill();
    b.restart();
    let began = Instant::now();
    a.restart();
    let mut client = connect(a.address(0)).await?;
    backlog::start(&mut client, backlog::request("after the crash", 0, "other")).await?;
    let start_answered_seconds = seconds(began);
    workers.take(&mut client).await?;
    let first_task_seconds = seconds(began);
    until("the backlog is counted", async || Ok(backlog::described(a.address(0)).await? == size - 1)).await?;
    let backlog_counted_seconds = seconds(began);
    until_replicated(&a).await?;
    tokio::time::sleep(SETTLING_TIME).await;
    let restarted_megabytes = megabytes([&a, &b], |usage| usage.peak_bytes)?;

    let status_seconds = timed(&a, "status").await?;
    let failover_plan_seconds = timed(&a, &format!("failover {NAMESPACE} --to b --plan")).await?;
    let moved = command(&a, &format!("failover {NAMESPACE} --to b")).await?;
    let graceful_pause_seconds = moved["writes_paused_seconds"].as_f64().context("no pause")?;
    b.kill();
    let began = Instant::now();
    command(&a, &format!("failover {NAMESPACE} --to a --force --yes")).await?;
    workers.take(&mut client).await?;
    let task_after_forced_failover_seconds = seconds(began);
    b.restart();

    let stored = std::fs::metadata(a.folder().join("cluster-a.db")).ok();
    let began = Instant::now();
    if drains {
        workers.drain(a.address(0), size).await?;
        ensure!(backlog::described(a.address(0)).await? == 0, "a backlog remains");
    }
    Ok(Figures {
        size,
        filled_in_seconds,
        running_megabytes,
        restarted_megabytes,
        start_answered_seconds,
        first_task_seconds,
        backlog_counted_seconds,
        status_seconds,
        failover_plan_seconds,
        graceful_pause_seconds,
        task_after_forced_failover_seconds,
        drained_once_in_seconds: drains.then(|| seconds(began)),
        stored_megabytes: stored.map(|file| file.len() as f64 / 1e6),
    })
}

fn megabytes(servers: [&Server; 2], bytes: fn(Usage) -> f64) -> anyhow::Result<[f64; 2]> {
    let [a, b] = servers.map(|server| Usage::of(server.process().id()));
    Ok([bytes(a?) / 1e6, bytes(b?) / 1e6])
}

async fn timed(server: &Server, words: &str) -> anyhow::Result<f64> {
    let began = Instant::now();
    command(server, words).await?;
    Ok(seconds(began))
}

fn seconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64()
}

const SETTLING_TIME: Duration = Duration::from_secs(5);
