//! The command-line arguments.

use std::{num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::{Parser, Subcommand, ValueEnum};
use simulations::durations;

/// Deterministic simulation of many clusters from one seed, with every invariant checked.
#[derive(Debug, Parser)]
#[command(name = "simulate", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Plant a known defect.
    #[cfg(feature = "defects")]
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) defect: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run seeds: by default the regression corpus, then fresh seeds. Exits with 1 if an invariant is violated.
    Run(Run),
    /// Replay one world and print what happens.
    Replay(Replay),
    /// Shrink a failing world to fewer steps, clusters and faults that still violate the same invariant.
    Shrink(Shrink),
    /// Add a world to the corpus, as a plan.
    Keep(Keep),
    /// Run only the conversations of seeds, or record their output. Exits with 1 if one fails.
    Conversations(Conversations),
    /// List the scenarios.
    Scenarios,
    /// Run whole servers: real clusters over a simulated network. Exits with 1 if an invariant is violated.
    #[cfg(feature = "servers")]
    Servers(Servers),
    /// Run a scenario file on whole servers, as `meridian simulate` does. Exits with 1 if it fails.
    #[cfg(feature = "servers")]
    File {
        #[command(flatten)]
        options: scenario_runner::options::Simulation,
        /// Format of standard output.
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    /// Run one seed for `file`, which passes it on standard input.
    #[cfg(feature = "servers")]
    #[command(hide = true)]
    FileSeed,
    /// Mutation testing: mutate a copy of the core, one change at a time, and report what detects each mutant.
    #[cfg(feature = "mutants")]
    Mutants(Mutants),
    /// Plant each known defect, or only the named one, and search for a world that reveals it. Exits with 1 if one
    /// survives.
    #[cfg(feature = "defects")]
    Power(Power),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("recorded").args(["files", "costs"]))]
pub(crate) struct Conversations {
    /// Conversation files. Default: the built-in conversations.
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Count the writes, reads and messages of the built-in conversations, and compare them with this table.
    #[arg(long, value_name = "FILE")]
    pub(crate) costs: Option<PathBuf>,
    /// Run the conversations without faults, and write the output into their files. With --costs: write the table.
    #[arg(long, requires = "recorded")]
    pub(crate) record: bool,
    /// Run conversations generated from seeds instead of written ones.
    #[arg(long, conflicts_with = "recorded")]
    pub(crate) drawn: bool,
    /// Number of seeds.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub(crate) seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    pub(crate) from: u64,
    /// Seeds of generated conversations to skip.
    #[arg(long, value_name = "SEED", value_delimiter = ',', requires = "drawn", hide = true)]
    pub(crate) except: Vec<u64>,
    /// Continue after a conversation fails.
    #[arg(long)]
    pub(crate) keep_going: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Run {
    /// Number of fresh seeds.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SEEDS, conflicts_with = "time")]
    pub(crate) seeds: u64,
    /// Run only this seed.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "from", "time"])]
    pub(crate) seed: Option<u64>,
    /// Run fresh seeds for this long: 90s, 10m, 8h.
    #[arg(long = "for", value_name = "TIME", value_parser = durations::parse_flag)]
    pub(crate) time: Option<Duration>,
    /// The first fresh seed, instead of one derived from the clock. The corpus is not run.
    #[arg(long, value_name = "SEED")]
    pub(crate) from: Option<u64>,
    /// Run only this scenario.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["seeds", "seed", "from", "time"])]
    pub(crate) scenario: Option<String>,
    /// Run only the world of each seed, and skip its conversations, which take longer.
    #[arg(long)]
    pub(crate) no_conversations: bool,
    /// Number of worlds to run in parallel. Default: one per core.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Continue after an invariant is violated.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Also fail if a required fault or code path was never exercised.
    #[arg(long)]
    pub(crate) all_covered: bool,
    /// Output format.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) format: Format,
    /// Write a report of every seed as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Write the whole result as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Print violations as annotations, which GitHub and compatible CI systems show beside a change.
    #[arg(long)]
    pub(crate) annotations: bool,
    /// Use this corpus instead of the built-in one: a folder of plans, or a file of seeds.
    #[arg(long, value_name = "PATH")]
    pub(crate) corpus: Option<PathBuf>,
}

/// Selects a world.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct WorldSelector {
    /// The world of this seed.
    #[arg(value_name = "SEED")]
    pub(crate) seed: Option<u64>,
    /// The world of this plan file.
    #[arg(long, value_name = "FILE")]
    pub(crate) plan: Option<PathBuf>,
    /// The world of this scenario.
    #[arg(long, value_name = "NAME")]
    pub(crate) scenario: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Keep {
    #[command(flatten)]
    pub(crate) which: WorldSelector,
    /// What the world revealed.
    #[arg(long, value_name = "TEXT")]
    pub(crate) note: String,
    /// The file to write. Default: a file in simulations/corpus.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Replay {
    #[command(flatten)]
    pub(crate) which: WorldSelector,
    /// Stop after this much simulated time: 12.5s, 800ms.
    #[arg(long, value_name = "TIME", value_parser = durations::parse_flag)]
    pub(crate) until: Option<Duration>,
    /// Print every event, not only the relevant ones.
    #[arg(long)]
    pub(crate) log: bool,
    /// Write an HTML page with a lane for each cluster, and messages, faults, failovers and branches.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Shrink {
    #[command(flatten)]
    pub(crate) which: WorldSelector,
    /// Where to write the shrunk plan.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Stop after this long. Default: 2m.
    #[arg(long = "for", value_name = "TIME", value_parser = durations::parse_flag)]
    pub(crate) time: Option<Duration>,
}

#[cfg(feature = "servers")]
#[derive(Debug, clap::Args)]
pub(crate) struct Servers {
    /// Number of seeds.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SERVER_SEEDS)]
    pub(crate) seeds: u64,
    /// Run fresh seeds for this long: 90s, 10m, 8h.
    #[arg(long = "for", value_name = "TIME", value_parser = durations::parse_flag, conflicts_with = "seeds")]
    pub(crate) time: Option<Duration>,
    /// Give every world these features and faults: Rewind,Crash.
    #[arg(long, value_name = "COINS", value_delimiter = ',')]
    pub(crate) with: Vec<servers::generator::Coin>,
    /// Give no world these features and faults.
    #[arg(long, value_name = "COINS", value_delimiter = ',')]
    pub(crate) without: Vec<servers::generator::Coin>,
    /// Try the loss of the active region at up to this many moments of each world. Default: 12 for a seed, none for a file.
    #[arg(long, value_name = "N")]
    pub(crate) forks: Option<u64>,
    /// Run only this seed, in this process.
    #[arg(long, value_name = "SEED", group = "one", conflicts_with_all = MANY_WORLDS)]
    pub(crate) seed: Option<u64>,
    /// Run only the first seed of this scenario file, in this process.
    #[arg(long, value_name = "FILE", group = "one", conflicts_with_all = MANY_WORLDS)]
    pub(crate) scenario: Option<PathBuf>,
    /// Write the world to this scenario file. If a fork has failed, the file ends with that loss of the region.
    #[arg(long, value_name = "FILE", requires = "one")]
    pub(crate) keep: Option<PathBuf>,
    /// Run the scenario files in this folder before the seeds.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) corpus: Option<PathBuf>,
    /// Fail if no world calls some method that changes a deployment. With --for: if no world reaches some probe, or has some two
    /// coins together.
    #[arg(long)]
    pub(crate) coverage: bool,
    /// The first seed, instead of one derived from the clock.
    #[arg(long, value_name = "SEED")]
    pub(crate) from: Option<u64>,
    /// Number of worlds to run in parallel. Default: one per core.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Continue after an invariant is violated.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Print the event log.
    #[arg(long, requires = "one")]
    pub(crate) log: bool,
    /// Print the event log with the servers' own log, and with each commit of the workflows whose IDs contain this text.
    #[arg(long, value_name = "TEXT", requires = "one")]
    pub(crate) trace: Option<String>,
    /// Print the result as JSON, for the parent process.
    #[arg(long, requires = "one", hide = true)]
    pub(crate) told_as_json: bool,
}

/// The options of `simulate servers` that make no sense for one world.
#[cfg(feature = "servers")]
const MANY_WORLDS: [&str; 7] = ["seeds", "time", "from", "jobs", "keep_going", "corpus", "coverage"];

#[cfg(feature = "mutants")]
#[derive(Debug, clap::Args)]
pub(crate) struct Mutants {
    /// Do not run the unit tests on the mutants that the simulator misses.
    #[arg(long)]
    pub(crate) worlds_only: bool,
    /// Number of mutants.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) sample: usize,
    /// The seed that selects the mutants and the worlds. Default: derived from the clock.
    #[arg(long, value_name = "SEED")]
    pub(crate) draw: Option<u64>,
    /// Number of worlds to run for each mutant.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub(crate) seeds: u64,
    /// Mutate only lines that differ from this commit.
    #[arg(long, value_name = "COMMIT")]
    pub(crate) changed: Option<String>,
    /// Number of mutants to test in parallel. Default: one per core.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Folders of the core to mutate. Default: those with decision logic.
    #[arg(value_name = "FOLDER")]
    pub(crate) folders: Vec<PathBuf>,
}

#[cfg(feature = "defects")]
#[derive(Debug, clap::Args)]
pub(crate) struct Power {
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    pub(crate) from: u64,
    /// Maximum number of seeds before a defect counts as a survivor.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub(crate) most: u64,
    /// Do not search: run each defect only in the world that this file records for it.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from", "most"])]
    pub(crate) recorded: Option<PathBuf>,
    /// Number of worlds to run in parallel. Default: one per core.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON document.
    Json,
}

/// Default number of fresh seeds.
const DEFAULT_SEEDS: u64 = 300;
const DEFAULT_SERVER_SEEDS: u64 = 50;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_definition_is_valid() {
        use clap::CommandFactory;
        Args::command().debug_assert();
    }
}
