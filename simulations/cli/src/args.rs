//! The command-line arguments.

use std::{num::NonZeroUsize, path::PathBuf, time::Duration};

use clap::{Parser, Subcommand, ValueEnum};
use simulations::written;

/// Many clusters, one seed, every promise checked.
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
    /// Run seeds. Without more: the corpus of plans that once failed, then fresh ones. Exits with 1 if a promise breaks.
    Run(Run),
    /// Run one world again and tell what happens.
    Replay(Replay),
    /// Make a failing world small: fewer steps, clusters and faults, as long as the same promise breaks.
    Shrink(Shrink),
    /// Add a world to the corpus, as a plan.
    Keep(Keep),
    /// Play only the conversations of seeds, or record what is seen in them. Exits with 1 if one goes otherwise.
    Conversations(Conversations),
    /// List the stories that can be played.
    Scenarios,
    /// Run whole servers: real clusters over a simulated network. Exits with 1 if a promise breaks.
    #[cfg(feature = "servers")]
    Servers(Servers),
    /// Put small mistakes into a copy of the core, one at a time, and see who finds them.
    #[cfg(feature = "mutants")]
    Mutants(Mutants),
    /// Plant known defects one at a time, or the one that was named, and see how many seeds each takes to be found. Exits with 1 if one survives.
    #[cfg(feature = "defects")]
    Power(Power),
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("recorded").args(["files", "costs"]))]
pub(crate) struct Conversations {
    /// Files of conversations. Without any: those that came with the program.
    #[arg(value_name = "FILE")]
    pub(crate) files: Vec<PathBuf>,
    /// Count the writes, reads and messages of those that came with the program, and compare them with this table.
    #[arg(long, value_name = "FILE")]
    pub(crate) costs: Option<PathBuf>,
    /// Play them without faults, and write what is seen into their files. With --costs: write the table.
    #[arg(long, requires = "recorded")]
    pub(crate) record: bool,
    /// Play conversations that seeds draw, in the place of written ones.
    #[arg(long, conflicts_with = "recorded")]
    pub(crate) drawn: bool,
    /// So many seeds.
    #[arg(long, value_name = "N", default_value_t = 1000)]
    pub(crate) seeds: u64,
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    pub(crate) from: u64,
    /// Seeds of drawn conversations that are not played.
    #[arg(long, value_name = "SEED", value_delimiter = ',', requires = "drawn", hide = true)]
    pub(crate) except: Vec<u64>,
    /// Go on after a conversation went otherwise.
    #[arg(long)]
    pub(crate) keep_going: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Run {
    /// So many fresh seeds.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SEEDS, conflicts_with = "time")]
    pub(crate) seeds: u64,
    /// This seed alone.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "from", "time"])]
    pub(crate) seed: Option<u64>,
    /// Fresh seeds for so long: 90s, 10m, 8h.
    #[arg(long = "for", value_name = "TIME", value_parser = time)]
    pub(crate) time: Option<Duration>,
    /// The first of the fresh seeds, instead of one drawn from the clock. The corpus is not run.
    #[arg(long, value_name = "SEED")]
    pub(crate) from: Option<u64>,
    /// This story alone.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["seeds", "seed", "from", "time"])]
    pub(crate) scenario: Option<String>,
    /// Play only the world of each seed. Its conversations take longer than its world.
    #[arg(long)]
    pub(crate) no_conversations: bool,
    /// Worlds at the same time; one for each core if not said.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Go on after a broken promise.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Fail, too, if something that must be exercised never happened.
    #[arg(long)]
    pub(crate) all_covered: bool,
    /// What is printed.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) format: Format,
    /// Write a report of every seed as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Write the whole result as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Print broken promises as annotations that GitHub, and what understands the same, shows beside a change.
    #[arg(long)]
    pub(crate) annotations: bool,
    /// Another corpus than the one that this program was built with: a folder of plans, or a file of seeds.
    #[arg(long, value_name = "PATH")]
    pub(crate) corpus: Option<PathBuf>,
}

/// Which world.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct WorldSelector {
    /// That of a seed.
    #[arg(value_name = "SEED")]
    pub(crate) seed: Option<u64>,
    /// That of a plan that was written down.
    #[arg(long, value_name = "FILE")]
    pub(crate) plan: Option<PathBuf>,
    /// That of a story.
    #[arg(long, value_name = "NAME")]
    pub(crate) scenario: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Keep {
    #[command(flatten)]
    pub(crate) which: WorldSelector,
    /// What it showed.
    #[arg(long, value_name = "TEXT")]
    pub(crate) note: String,
    /// The file; one in simulations/corpus if not said.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Replay {
    #[command(flatten)]
    pub(crate) which: WorldSelector,
    /// Stop after so much simulated time: 12.5s, 800ms.
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(crate) until: Option<Duration>,
    /// Print every happening, and not only the story.
    #[arg(long)]
    pub(crate) log: bool,
    /// Write a page that a browser shows: a lane for each cluster, messages, faults, failovers and branches.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Shrink {
    #[command(flatten)]
    pub(crate) which: WorldSelector,
    /// Where to write what is left.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Stop after this long: 2m if not said.
    #[arg(long = "for", value_name = "TIME", value_parser = time)]
    pub(crate) time: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Servers {
    /// So many seeds.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_SERVER_SEEDS)]
    pub(crate) seeds: u64,
    /// Fresh seeds for so long: 90s, 10m, 8h.
    #[arg(long = "for", value_name = "TIME", value_parser = time, conflicts_with = "seeds")]
    pub(crate) time: Option<Duration>,
    /// Worlds with a quorum, restored backups, and members that come and go.
    #[arg(long)]
    pub(crate) quorum: bool,
    /// This seed alone, in this process.
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "time", "from", "jobs", "keep_going"])]
    pub(crate) seed: Option<u64>,
    /// The first of the seeds, instead of one drawn from the clock.
    #[arg(long, value_name = "SEED")]
    pub(crate) from: Option<u64>,
    /// Worlds at the same time; one for each core if not said.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Go on after a broken promise.
    #[arg(long)]
    pub(crate) keep_going: bool,
    /// Print what happened.
    #[arg(long, requires = "seed")]
    pub(crate) log: bool,
    /// Print the outcome for the process that asked for it.
    #[arg(long, requires = "seed", hide = true)]
    pub(crate) told_as_json: bool,
}

#[cfg(feature = "mutants")]
#[derive(Debug, clap::Args)]
pub(crate) struct Mutants {
    /// Do not ask the unit tests about the mistakes that worlds miss.
    #[arg(long)]
    pub(crate) worlds_only: bool,
    /// So many mistakes.
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) sample: usize,
    /// The seed that draws them, and the worlds; taken from the clock if not said.
    #[arg(long, value_name = "SEED")]
    pub(crate) draw: Option<u64>,
    /// Worlds that look for each.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub(crate) seeds: u64,
    /// Only in lines that differ from this commit.
    #[arg(long, value_name = "COMMIT")]
    pub(crate) changed: Option<String>,
    /// Mistakes that are tried at the same time; one for each core if not said.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
    /// Folders of the core; those that decide something if not said.
    #[arg(value_name = "FOLDER")]
    pub(crate) folders: Vec<PathBuf>,
}

#[cfg(feature = "defects")]
#[derive(Debug, clap::Args)]
pub(crate) struct Power {
    /// The first seed.
    #[arg(long, value_name = "SEED", default_value_t = 1)]
    pub(crate) from: u64,
    /// Seeds until a defect counts as one that survives.
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub(crate) most: u64,
    /// Worlds at the same time; one for each core if not said.
    #[arg(long, value_name = "J")]
    pub(crate) jobs: Option<NonZeroUsize>,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    #[default]
    Text,
    /// For programs: one JSON document.
    Json,
}

/// Parses a human-readable duration. A bare number is seconds.
fn time(text: &str) -> Result<Duration, String> {
    let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { "s" } else { "" };
    written::duration(&format!("{text}{unit}"))
        .ok_or_else(|| "a number of seconds, or a number and one of ms, s, m, h, like 10m".into())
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

    #[test]
    fn a_time_may_have_a_unit() {
        for (text, milliseconds) in
            [("90", 90_000), ("90s", 90_000), ("12.5", 12_500), ("800ms", 800), ("10m", 600_000)]
        {
            assert_eq!(time(text), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "s", "soon", "-1"] {
            assert!(time(text).is_err(), "{text}");
        }
    }
}
