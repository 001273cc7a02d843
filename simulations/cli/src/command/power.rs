//! `simulate power`: known defects, planted one at a time. One that is not found reveals a gap in the checkers or in
//! the worlds.

use std::{
    collections::BTreeMap,
    fmt, fs,
    io::Write,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use anyhow::{Context, bail, ensure};
use simulations::defects::{self, Defect};

use crate::{
    Verdict,
    args::Power,
    case::Case,
    pool::{self, CaseResult, Stop},
    progress::{Goal, Progress},
};

/// A world in which a defect is looked for.
#[derive(Clone, Debug)]
enum World {
    /// The world of a seed.
    Seed(u64),
    /// The plan in a file.
    Plan(PathBuf),
    /// The world of whole servers that a seed draws.
    Servers(u64),
    /// The world of whole servers in a scenario file.
    Scenario(PathBuf),
}

/// How a defect was found.
struct Found {
    world: World,
    invariant: String,
}

/// Plants each defect, and reports the world and the invariant that reveal it.
pub(crate) fn power(args: &Power, defect: Option<Defect>, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let all: Vec<Defect> = defect.map_or_else(|| Defect::ALL.to_vec(), |defect| vec![defect]);
    let recorded = args.recorded.as_deref().map(read_recorded_worlds).transpose()?;
    writeln!(out, "| Defect | Found in | By |\n| --- | --- | --- |")?;
    let mut survivors = Vec::new();
    for defect in all.iter().copied() {
        let name = format!("{defect:?}");
        let found = match &recorded {
            Some(worlds) => {
                find_in(worlds.get(&name).with_context(|| format!("{name} has no recorded world"))?, defect)?
            }
            None if OF_SERVERS.contains(&defect) => search_servers(args, defect)?,
            None => search(args, defect)?,
        };
        let description = defect.sentence();
        match found {
            Some(Found { world, invariant }) => writeln!(out, "| `{name}`: {description} | {world} | {invariant} |")?,
            None => {
                writeln!(out, "| `{name}`: {description} | not found | |")?;
                survivors.push(name);
            }
        }
        out.flush()?;
    }
    writeln!(out, "\n{} defects, {} found", all.len(), all.len() - survivors.len())?;
    if survivors.is_empty() {
        return Ok(Verdict::Passed);
    }
    writeln!(out, "\nsurvived: {}", survivors.join(", "))?;
    Ok(Verdict::Failed)
}

/// Plants the named defect, and remembers it for the replay commands that are printed.
pub(crate) fn plant(name: Option<&str>) -> anyhow::Result<Option<Defect>> {
    let Some(name) = name else { return Ok(None) };
    let defect = Defect::ALL.iter().find(|defect| format!("{defect:?}") == name).copied();
    ensure!(defect.is_some(), "there is no defect {name}; `simulate power` lists them");
    defects::plant(defect);
    PLANTED.get_or_init(|| format!(" --defect {name}"));
    Ok(defect)
}

/// The extra argument that a replay command needs to plant the same defect.
pub(crate) fn planted() -> &'static str {
    PLANTED.get().map_or("", String::as_str)
}

static PLANTED: OnceLock<String> = OnceLock::new();

/// Reads lines such as `StandbyWrites seed 3`, by the name of the defect.
fn read_recorded_worlds(file: &Path) -> anyhow::Result<BTreeMap<String, World>> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut worlds = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let bad_seed = || format!("{}: `{line}` does not end with a seed", file.display());
        let (defect, world) = match Vec::from_iter(line.split_whitespace())[..] {
            [defect, "seed", seed] => (defect, World::Seed(seed.parse().with_context(bad_seed)?)),
            [defect, "servers", seed] => (defect, World::Servers(seed.parse().with_context(bad_seed)?)),
            [defect, "scenario", file] => (defect, World::Scenario(file.into())),
            [defect, "plan", plan] => (defect, World::Plan(plan.into())),
            _ => bail!(
                "{}: `{line}` is not a defect, then `seed N`, `plan FILE`, `servers N` or `scenario FILE`",
                file.display()
            ),
        };
        worlds.insert(defect.to_owned(), world);
    }
    Ok(worlds)
}

/// A world reveals a defect if it violates an invariant with the defect, and none without.
fn find_in(world: &World, defect: Defect) -> anyhow::Result<Option<Found>> {
    let Some(invariant) = world.violated_invariant(Some(defect))? else { return Ok(None) };
    let is_caused_by_defect = world.violated_invariant(None)?.is_none();
    Ok(is_caused_by_defect.then(|| Found { world: world.clone(), invariant }))
}

/// Runs seeds until one reveals the defect.
fn search(args: &Power, defect: Defect) -> anyhow::Result<Option<Found>> {
    let mut next = 0;
    while let Some(index) = first_violation(args, defect, next)? {
        if let Some(found) = find_in(&World::Seed(args.from + index), defect)? {
            return Ok(Some(found));
        }
        next = index + 1;
    }
    Ok(None)
}

/// The index of the first seed, from index `next` on, that violates an invariant. No world is running at the moment the
/// defect is planted.
fn first_violation(args: &Power, defect: Defect, next: u64) -> anyhow::Result<Option<u64>> {
    defects::plant(Some(defect));
    let from = args.from;
    // A conversation would hide a gap in the checkers.
    let cases = (next..args.most).map(move |number| Case::World(from + number));
    let mut violating = Vec::new();
    let mut progress = Progress::new(Goal::Worlds(args.most));
    pool::run(args.jobs.unwrap_or_else(pool::cores), cases, |CaseResult { index, violation, .. }| {
        progress.advance();
        if violation.is_none() {
            return Ok(Stop::No);
        }
        violating.push(next + index as u64);
        Ok(Stop::Yes)
    })?;
    progress.clear();
    Ok(violating.into_iter().min())
}

/// Like [`search`], in worlds of whole servers.
fn search_servers(args: &Power, defect: Defect) -> anyhow::Result<Option<Found>> {
    for seed in args.from..args.from + args.most {
        if let Some(found) = find_in(&World::Servers(seed), defect)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

impl World {
    /// Runs the world, with a defect or without.
    fn violated_invariant(&self, defect: Option<Defect>) -> anyhow::Result<Option<String>> {
        let case = match self {
            Self::Seed(seed) => Case::World(*seed),
            Self::Plan(file) => super::replay::case_of_plan(file)?,
            Self::Servers(_) | Self::Scenario(_) => return invariant_violated_by_servers(self, defect),
        };
        defects::plant(defect);
        Ok(case.run(false).violation.map(|violation| violation.invariant.to_owned()))
    }
}

#[cfg(feature = "servers")]
fn invariant_violated_by_servers(world: &World, defect: Option<Defect>) -> anyhow::Result<Option<String>> {
    use super::servers::result::{self, Options, WorldResult};

    let planted = defect.map(|defect| format!("--defect {defect:?}")).unwrap_or_default();
    let world = match world {
        World::Servers(seed) => result::World::Seed(*seed),
        World::Scenario(file) => result::World::File(file.clone()),
        World::Seed(_) | World::Plan(_) => unreachable!("{world} is a world of the core"),
    };
    let result = WorldResult::run_in_child(&world, &Options { planted, ..Options::default() })?;
    Ok(result.failures().first().map(|failure| failure.subject.clone()))
}

#[cfg(not(feature = "servers"))]
fn invariant_violated_by_servers(_: &World, _: Option<Defect>) -> anyhow::Result<Option<String>> {
    bail!("this defect is found in worlds of whole servers: build with the feature `servers`")
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seed(seed) => write!(f, "seed {seed}"),
            Self::Plan(file) => write!(f, "plan {}", file.display()),
            Self::Servers(seed) => write!(f, "servers {seed}"),
            Self::Scenario(file) => write!(f, "scenario {}", file.display()),
        }
    }
}

/// The defects that the checkers of whole servers must find.
const OF_SERVERS: [Defect; 6] = [
    Defect::RewindDoesNothing,
    Defect::CompletionIsDropped,
    Defect::TaskIsConfirmedUnstored,
    Defect::OutOfSyncReplicaIsPromoted,
    Defect::ReadPrecedesSyncReplica,
    Defect::RolledBackStoreStaysInSync,
];
