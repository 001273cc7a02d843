//! The recovery time (RTO) of automatic failover when the active cluster is lost, and whether harmless faults cause a
//! failover.
//!
//! Two clusters and a witness each run as one process. Workflows run at a steady rate, and one run is signalled
//! continuously, alternating between the clusters. Then the active cluster is killed or frozen, or its database is
//! killed or slowed down.

use std::{
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, ensure};
use clap::Args;
use scratch_postgres::link::Link;
use serde::Serialize;
use serde_json::Value;
use tests::{pair, quorum::Quorum, raw::Client as Raw};
use tokio::task::block_in_place;

use crate::{
    side::milliseconds,
    steady::{Outcome, Rate, Steady, start_idle},
    worker::Target,
};

/// Measures what clients and workers notice of a lost cluster.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of times the active cluster is killed, and number of times its machine is frozen.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Number of times a link flaps and a member is suspended, which must not cause a failover.
    #[arg(long, default_value_t = 10)]
    harmless: usize,
    /// Seconds for which the member is suspended.
    #[arg(long, default_value_t = 30)]
    sleep: u64,
    /// Use fast failure detection in the policy.
    #[arg(long)]
    fast: bool,
    /// Use synchronous replication.
    #[arg(long)]
    confirmed: bool,
    /// Run the active cluster on PostgreSQL, and fail or slow down the database instead of the cluster.
    #[arg(long)]
    store: bool,
}

/// Benchmark results.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    detection: &'static str,
    durability: &'static str,
    /// For each round, the time from the fault until a worker received a workflow task from the other cluster.
    killed_ms: Vec<f64>,
    stopped_ms: Vec<f64>,
    store_lost_ms: Vec<f64>,
    store_slow_ms: Vec<f64>,
    /// For each round, the longest time that the run went without a signal.
    client_gap_ms: Vec<f64>,
    /// Rounds of harmless faults, and how often the namespace failed over during them.
    harmless: usize,
    undue_moves: usize,
    workflows_finished: usize,
    /// Workflows that only the lost cluster had, and that continued after it returned.
    workflows_stranded: usize,
    signals_acknowledged: usize,
    signals_lost: usize,
    signals_doubled: usize,
    fatal_errors: Vec<String>,
    /// Time limit for the slowest round.
    bound_ms: f64,
}

impl Figures {
    /// Check that recovery was fast enough, that no signal was lost or duplicated, and that no failover was
    /// unnecessary.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let rounds = [&self.killed_ms, &self.stopped_ms, &self.store_lost_ms, &self.store_slow_ms];
        let slowest = rounds.into_iter().flatten().copied().fold(0.0, f64::max);
        ensure!(slowest <= self.bound_ms, "a round took {slowest:.0} ms");
        ensure!(self.undue_moves == 0, "the namespace failed over unnecessarily");
        ensure!(self.signals_doubled == 0 && self.signals_lost == 0, "signals were lost or duplicated");
        ensure!(
            self.durability == "local" || self.workflows_stranded == 0,
            "a synchronously replicated start was missing"
        );
        ensure!(self.fatal_errors.is_empty(), "errors reached clients");
        Ok(())
    }
}

/// How the active cluster fails.
#[derive(Clone, Copy)]
enum Fault {
    Killed,
    Stopped,
    /// The database is killed, and connections to it hang.
    StoreLost,
    /// Every database response takes a hundred times as long as usual.
    StoreSlow,
}

/// The database of the active cluster, for rounds that kill it or slow it down.
struct Database {
    server: scratch_postgres::Server,
    link: Link,
}

impl Database {
    fn start() -> Self {
        let server = scratch_postgres::Server::start(&[]);
        let link = Link::to_postgres(server.folder());
        Self { server, link }
    }
}

impl Fault {
    fn inject(self, quorum: &mut Quorum, database: Option<&Database>) {
        match (self, database) {
            (Self::Killed, _) => quorum.a.kill(),
            (Self::Stopped, _) => send(quorum.a.process().id(), "STOP"),
            (Self::StoreLost, Some(database)) => database.server.kill(),
            (Self::StoreSlow, Some(database)) => database.link.delay(SLOW),
            (Self::StoreLost | Self::StoreSlow, None) => unreachable!("these rounds have a database"),
        }
    }

    fn repair(self, quorum: &mut Quorum, database: Option<&Database>) {
        match (self, database) {
            (Self::Killed, _) => quorum.a.restart(),
            (Self::Stopped, _) => send(quorum.a.process().id(), "CONT"),
            (Self::StoreLost, Some(database)) => database.server.restart(),
            (Self::StoreSlow, Some(database)) => database.link.delay(Duration::ZERO),
            (Self::StoreLost | Self::StoreSlow, None) => unreachable!("these rounds have a database"),
        }
    }
}

/// Run the benchmark.
pub(crate) async fn measure(options: &Options) -> anyhow::Result<Figures> {
    let (detection, bound_ms) = if options.fast { ("fast", 5_000.0) } else { ("normal", 10_000.0) };
    let durability = if options.confirmed { "remote" } else { "local" };
    let database = options.store.then(|| block_in_place(Database::start));
    let mut quorum = block_in_place(|| match &database {
        None => Quorum::start("outages"),
        Some(Database { server, link }) => {
            let name = server.create();
            let clusters = pair::start_forwarding_all_on_linked_postgres("outages", link, server, &name);
            Quorum::of("outages", clusters)
        }
    });
    let policy = ["policy", "shop", "--mode", "automatic", "--detection", detection, "--durability", durability];
    // By default, a slow cluster would keep the namespace for longer than a round takes.
    let policy = [&policy[..], &["--minimum-stay", "1s"]].concat();
    let _ = block_in_place(|| quorum.at_a(&policy).ok());
    let addresses = [quorum.a.address(0).to_owned(), quorum.b.address(0).to_owned()];
    let place = Target { namespace: "shop".to_owned(), queue: "outages".to_owned() };
    let signalled = ["signalled".to_owned()];
    start_idle(&Raw::connect(&addresses[0]).await?, "shop", &signalled[0]).await?;
    let rate = Rate { per_second: 20.0, workers: 4, pause: Duration::from_millis(5) };
    let load = Steady::start(addresses, place, &signalled, rate).await?;
    load.wait_for_stranded();

    let faults = if options.store { [Fault::StoreLost, Fault::StoreSlow] } else { [Fault::Killed, Fault::Stopped] };
    let (mut first_ms, mut second_ms, mut client_gap_ms) = (Vec::new(), Vec::new(), Vec::new());
    for (fault, took) in faults.into_iter().zip([&mut first_ms, &mut second_ms]) {
        for round in 0..options.rounds {
            tokio::time::sleep(SETTLE_TIME).await;
            ensure!(
                block_in_place(|| state(&quorum))?.0 == "a",
                "round {round}: the namespace failed over before the fault"
            );
            load.reset_stalls();
            let injected = SystemTime::now();
            block_in_place(|| fault.inject(&mut quorum, database.as_ref()));
            let version = block_in_place(|| until_active(&quorum, "b")).with_context(|| format!("round {round}"))?;
            let first = load.first_task(version).await.duration_since(injected).unwrap_or_default();
            took.push(milliseconds(first));
            tokio::time::sleep(SETTLE_TIME).await;
            client_gap_ms.extend(load.longest_stalls().into_values().max().map(milliseconds));
            block_in_place(|| {
                fault.repair(&mut quorum, database.as_ref());
                fail_back(&quorum)
            })?;
        }
    }
    let undue_moves = block_in_place(|| harmless(&quorum, options))?;
    let (killed, lost_store) = if options.store { (Vec::new(), first_ms) } else { (first_ms, Vec::new()) };
    let (stopped, slow_store) = if options.store { (Vec::new(), second_ms) } else { (second_ms, Vec::new()) };
    let Outcome { workflows, acknowledged, lost, doubled, stranded, fatal, .. } = load.end().await?;
    Ok(Figures {
        detection,
        durability,
        killed_ms: killed,
        stopped_ms: stopped,
        store_lost_ms: lost_store,
        store_slow_ms: slow_store,
        client_gap_ms,
        harmless: options.harmless,
        undue_moves,
        workflows_finished: workflows.len(),
        workflows_stranded: stranded,
        signals_acknowledged: acknowledged,
        signals_lost: lost,
        signals_doubled: doubled,
        fatal_errors: fatal,
        bound_ms,
    })
}

/// In each round, freeze a member and then make it flap. Returns the number of rounds after which the namespace had
/// failed over.
fn harmless(quorum: &Quorum, options: &Options) -> anyhow::Result<usize> {
    let (_, before) = state(quorum)?;
    let mut moves = 0;
    for round in 0..options.harmless {
        let member = if round % 2 == 0 { quorum.witness.id() } else { quorum.b.process().id() };
        send(member, "STOP");
        std::thread::sleep(Duration::from_secs(options.sleep));
        send(member, "CONT");
        for _ in 0..FLAPS {
            send(member, "STOP");
            std::thread::sleep(FLAP);
            send(member, "CONT");
            std::thread::sleep(FLAP);
        }
        moves += usize::from(state(quorum)?.1 != before);
    }
    Ok(moves)
}

/// Wait until `b` reports that `cluster` is active. Returns the failover version.
fn until_active(quorum: &Quorum, cluster: &str) -> anyhow::Result<i64> {
    let until = Instant::now() + FAILOVER_TIMEOUT;
    while Instant::now() < until {
        if let Ok((active, version)) = state(quorum)
            && active == cluster
        {
            return Ok(version);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    anyhow::bail!("the namespace is not active in {cluster} after {} s", FAILOVER_TIMEOUT.as_secs())
}

/// The active cluster and failover version, according to `b`.
fn state(quorum: &Quorum) -> anyhow::Result<(String, i64)> {
    let status: Value = serde_json::from_str(&quorum.at_b(&["status", "-o", "json"]).out)?;
    let shop = &status["namespaces"][0];
    let active = shop["active"].as_str().context("an active cluster")?;
    Ok((active.to_owned(), shop["failover_version"].as_i64().context("a version")?))
}

/// Fail the namespace back as soon as `a` can take it.
fn fail_back(quorum: &Quorum) -> anyhow::Result<()> {
    let until = Instant::now() + FAILOVER_TIMEOUT;
    loop {
        let outcome = quorum.at_b(&["failover", "shop", "--to", "a"]);
        match outcome.success {
            true => return until_active(quorum, "a").map(drop),
            false if until < Instant::now() => anyhow::bail!("the failback failed: {}", outcome.err),
            false => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}

fn send(process: u32, signal: &str) {
    let sent = Command::new("kill").args([&format!("-{signal}"), &process.to_string()]).status();
    assert!(sent.is_ok_and(|status| status.success()), "send {signal} to {process}");
}

/// The delay added to a slow database, which usually responds within a millisecond.
const SLOW: Duration = Duration::from_millis(100);

/// Settling time before and after a fault.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How many times a member flaps, and the length of each phase.
const FLAPS: usize = 5;
const FLAP: Duration = Duration::from_millis(300);

/// Timeout for a failover.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(60);
