//! Benchmarks Meridian and Temporal's dev server in turn under the same load, and reports the ratios.
//!
//! Each server starts on an empty on-disk database with fully synchronous commits, and runs single-activity workflows
//! at several concurrencies. The client and worker use raw gRPC, so SDK overhead is not measured. Every result is
//! verified.

mod applications;
mod archival;
mod authorization;
mod catch_up;
mod checkpoint;
mod confirmed;
mod conflict;
mod distance;
mod drills;
mod fairness;
mod goals;
mod handover;
mod hosts;
mod isolation;
mod lists;
mod load;
mod memory;
mod open_workflows;
mod operations;
mod outages;
mod postgres;
mod production;
mod regions;
mod removed;
mod replication;
mod report;
mod scale;
mod scaling;
mod schedules;
mod side;
mod standalone;
mod steady;
mod stores;
mod timetable;
mod usage;
mod verification;
mod worker;

use clap::{Parser, Subcommand, ValueEnum};

use crate::{report::Report, side::Side};

/// Compares the cost and speed of Meridian with those of the real Temporal dev server.
#[derive(Debug, Parser)]
pub(crate) struct Options {
    #[command(subcommand)]
    other: Option<Benchmark>,
    /// Measure one side only.
    #[arg(long)]
    only: Option<Side>,
    /// Number of workflows at each concurrency above 1.
    #[arg(long, default_value_t = 1_000)]
    workflows: usize,
    /// Number of workflows at concurrency 1.
    #[arg(long, default_value_t = 200)]
    sequential: usize,
    /// Number of warm-up workflows before the measurement.
    #[arg(long, default_value_t = 50)]
    warm_up: usize,
    /// Concurrency levels; each is also the number of workers of each kind.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 10, 50, 100])]
    concurrency: Vec<usize>,
    /// Clusters of `meridian dev`; with more than one, the cost includes replication.
    #[arg(long, default_value_t = 1)]
    clusters: u16,
    /// Keep everything in memory.
    #[arg(long)]
    in_memory: bool,
    /// How to print the result.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// Fail unless the goals of the table are met.
    #[arg(long)]
    require: bool,
}

/// Benchmarks other than the default comparison.
#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Two replicating clusters on PostgreSQL, compared with two of Temporal's production server, as JSON.
    Production(production::comparison::Options),
    /// What processes, shards and replication each add to the cost of a workflow, as JSON.
    Shapes(production::shapes::Options),
    /// What a flood of one namespace does to it, to a quiet namespace and to the quorum, as JSON.
    Overload(production::overload::Options),
    /// Whether memory, files, rows and page reads level off under a long load with failovers, as JSON.
    Soak(production::soak::Options),
    /// Child workflows, updates and visibility queries, compared with Temporal's dev server, as JSON.
    Applications(applications::Options),
    /// The overhead of token authorization, as JSON.
    Authorization(authorization::Options),
    /// Lag, standby cost and forced failover of two clusters of Meridian, as JSON.
    Replication(replication::Options),
    /// How long a standby takes to rebuild a long run after its branch lost a conflict, as JSON.
    Conflict(conflict::Options),
    /// How fast two clusters are compared, as JSON.
    Verification(verification::Options),
    /// How fast a standby catches up on what it missed, and what that costs, as JSON.
    CatchUp(catch_up::Options),
    /// Bytes on the link, and how distance slows a standby that catches up, as JSON.
    Distance(distance::Options),
    /// How a quarantined workflow, a noisy neighbour and a dead peer affect a namespace, as JSON.
    Isolation(isolation::Options),
    /// The time for the first page of lists, and for counts, over a million runs, as JSON.
    Lists(lists::Options),
    /// What a workflow costs the databases of two clusters on PostgreSQL, by their own counters, as JSON.
    Postgres(postgres::Options),
    /// How long a load stalls when hosts of a multi-process cluster are killed and drained, as JSON.
    Hosts(hosts::Options),
    /// Graceful handovers back and forth between two clusters of eight processes each while hosts are killed, as JSON.
    Regions(regions::Options),
    /// How much memory a host takes with very many open workflows, and whether they all work, as JSON.
    Memory(memory::Options),
    /// What is stored about runs that retention removed, day by day while a peer is down, as JSON.
    Removed(removed::Options),
    /// Memory, restarts, failovers and resyncs as the data and the number of shards grow, as JSON.
    Scale(scale::Options),
    /// What a workflow or a call costs as shards, workflows, histories and pending activities grow, as JSON.
    Scaling(scaling::Options),
    /// The cost of firing schedules and of a batch job, compared with Temporal's dev server, as JSON.
    Schedules(schedules::Options),
    /// The outcome of scheduled actions while their namespace fails over repeatedly, as JSON.
    Timetable(timetable::Options),
    /// How long a namespace is unavailable when its cluster is lost and the quorum fails it over, as JSON.
    Outages(outages::Options),
    /// The cost of synchronous replication, by round-trip time to the replica, as JSON.
    Confirmed(confirmed::Options),
    /// The cost of a standalone activity, compared with Temporal's dev server, as JSON.
    Alone(standalone::Options),
    /// Whether a busy fairness key delays others, and whether high-priority tasks overtake a backlog, as JSON.
    Fairness(fairness::Options),
    /// What a workflow costs on each kind of database, and how soon it is visible in OpenSearch, as JSON.
    Stores(stores::Options),
    /// Whether archival to S3 keeps up with a steady load, and archived runs outlive the store, as JSON.
    Archival(archival::Options),
    /// Drills on a schedule, of namespaces under load, as JSON.
    Drills(drills::Options),
    /// Graceful handovers back and forth under half of the load that two clusters of Meridian sustain, as JSON.
    Handover(handover::Options),
}

impl Benchmark {
    /// Run the benchmark. Returns its results, and whether they meet its goals.
    async fn measure(&self) -> anyhow::Result<(serde_json::Value, anyhow::Result<()>)> {
        let mut misses = goals::Misses::default();
        let figures = match self {
            Self::Production(options) => production::comparison::measure(options, &mut misses).await?,
            Self::Shapes(options) => production::shapes::measure(options, &mut misses).await?,
            Self::Overload(options) => production::overload::measure(options, &mut misses).await?,
            Self::Soak(options) => production::soak::measure(options, &mut misses).await?,

            Self::Applications(options) => {
                let options = options.clone();
                let figures = tokio::task::spawn_blocking(move || applications::measure(&options)).await??;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Authorization(options) => {
                let figures = authorization::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Replication(options) => serde_json::to_value(replication::measure(options).await?)?,
            Self::Lists(options) => lists::measure(options).await?,
            Self::Stores(options) => stores::measure(options).await?,
            Self::Archival(options) => archival::measure(options).await?,
            Self::Conflict(options) => serde_json::to_value(conflict::measure(options).await?)?,
            Self::Distance(options) => serde_json::to_value(distance::measure(options).await?)?,
            Self::CatchUp(options) => serde_json::to_value(catch_up::measure(options).await?)?,
            Self::Isolation(options) => serde_json::to_value(isolation::measure(options).await?)?,
            Self::Postgres(options) => serde_json::to_value(postgres::measure(options).await?)?,
            Self::Hosts(options) => {
                let figures = hosts::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Regions(options) => {
                let figures = regions::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Memory(options) => {
                let figures = memory::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Schedules(options) => {
                let figures = schedules::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Timetable(options) => {
                let figures = timetable::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Outages(options) => {
                let figures = outages::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Fairness(options) => {
                let figures = fairness::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Alone(options) => {
                let figures = standalone::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Confirmed(options) => {
                let figures = confirmed::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Drills(options) => {
                let figures = drills::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Removed(options) => {
                let figures = removed::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Scale(options) => return scale::measure(options).await,
            Self::Scaling(options) => {
                let figures = scaling::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
            Self::Verification(options) => serde_json::to_value(verification::measure(options).await?)?,
            Self::Handover(options) => {
                let figures = handover::measure(options).await?;
                return Ok((serde_json::to_value(&figures)?, figures.check()));
            }
        };
        Ok((figures, misses.verdict()))
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Output {
    Text,
    Json,
}

#[allow(clippy::print_stdout, reason = "the result")]
fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    if let Some(other) = &options.other {
        let (figures, verdict) = tokio::runtime::Runtime::new()?.block_on(other.measure())?;
        println!("{}", serde_json::to_string_pretty(&figures)?);
        return verdict;
    }
    let sides =
        [Side::Temporal, Side::Meridian].into_iter().filter(|&side| options.only.is_none_or(|only| only == side));
    let mut report = Report::default();
    for side in sides {
        report.add(side, side::measure(side, &options)?);
    }
    match options.output {
        Output::Text => print!("{report}"),
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
    }
    anyhow::ensure!(!options.require || report.goals_met(), "a goal was missed");
    Ok(())
}
