//! `simulate power`: known defects, planted one at a time. One that is not found reveals a gap in the checkers or in
//! the worlds.

use std::{io::Write, sync::OnceLock};

use anyhow::ensure;
use simulations::defects::{self, Defect};

use crate::{
    Verdict,
    args::Power,
    case::Case,
    pool::{self, CaseResult, Stop},
    progress::{Goal, Progress},
};

/// How a defect was found.
struct Found {
    /// The number of seeds that it took.
    seeds: u64,
    invariant: String,
}

/// Plants each defect, searches for it, and reports how many seeds that took.
pub(crate) fn power(args: &Power, defect: Option<Defect>, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let all: Vec<Defect> = defect.map_or_else(|| Defect::ALL.to_vec(), |defect| vec![defect]);
    writeln!(out, "| Defect | Found after | By |\n| --- | ---: | --- |")?;
    let (mut counts, mut survivors) = (Vec::new(), Vec::new());
    for defect in all {
        let description = defect.sentence();
        match search(args, defect)? {
            Some(Found { seeds, invariant }) => {
                writeln!(out, "| `{defect:?}`: {description} | {seeds} | {invariant} |")?;
                counts.push(seeds);
            }
            None => {
                writeln!(out, "| `{defect:?}`: {description} | not in {} | |", args.most)?;
                survivors.push(format!("{defect:?}"));
            }
        }
        out.flush()?;
    }
    counts.sort_unstable();
    let (all, found) = (counts.len() + survivors.len(), counts.len());
    if let Some(median) = counts.get(counts.len() / 2) {
        writeln!(out, "\n{all} defects, {found} found, the median after {median} seeds")?;
    }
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

/// Runs seeds with a defect until one violates an invariant that it does not violate without the defect.
fn search(args: &Power, defect: Defect) -> anyhow::Result<Option<Found>> {
    #[cfg(feature = "servers")]
    if OF_SERVERS.contains(&defect) || defect == Defect::PollWaitsInTwoShares {
        return search_servers(args, defect);
    }
    let mut next = 0;
    while let Some((index, invariant)) = first_violation(args, defect, next)? {
        defects::plant(None);
        let seed = args.from + index;
        if Case::World(seed).run(false).violation.is_none() {
            return Ok(Some(Found { seeds: index + 1, invariant: invariant.to_owned() }));
        }
        next = index + 1;
    }
    Ok(None)
}

/// The first seed, from index `next` on, that violates an invariant. No world is running at the moment the defect is
/// planted.
fn first_violation(args: &Power, defect: Defect, next: u64) -> anyhow::Result<Option<(u64, &'static str)>> {
    defects::plant(Some(defect));
    let from = args.from;
    // A conversation would hide a gap in the checkers.
    let cases = (next..args.most).map(move |number| Case::World(from + number));
    let mut first: Option<(u64, &'static str)> = None;
    let mut progress = Progress::new(Goal::Worlds(args.most));
    pool::run(args.jobs.unwrap_or_else(pool::cores), cases, |CaseResult { index, violation, .. }| {
        progress.advance();
        let Some(violation) = violation else { return Ok(Stop::No) };
        let index = next + index as u64;
        if first.is_none_or(|(earlier, _)| index < earlier) {
            first = Some((index, violation.invariant));
        }
        Ok(Stop::Yes)
    })?;
    progress.clear();
    Ok(first)
}

/// Like [`search`], in worlds of whole servers. They have a quorum, unless the defect is one of polls.
#[cfg(feature = "servers")]
fn search_servers(args: &Power, defect: Defect) -> anyhow::Result<Option<Found>> {
    use servers::run::Kind;

    use super::servers::result::{World, WorldResult};
    let kind = if OF_SERVERS.contains(&defect) { Kind::Quorum } else { Kind::Workflows };
    let run = |seed, options: &str| WorldResult::run_in_child(&World::Seed(kind, seed), options);
    for (seeds, seed) in (1..=args.most).zip(args.from..) {
        if let Some(violation) = run(seed, &format!("--defect {defect:?}"))?.broken
            && run(seed, "")?.broken.is_none()
        {
            return Ok(Some(Found { seeds, invariant: violation.promise }));
        }
    }
    Ok(None)
}

/// The defects that the checkers of whole servers must find.
#[cfg(feature = "servers")]
const OF_SERVERS: [Defect; 9] = [
    Defect::DroppedReplicaIsPromoted,
    Defect::ReadsAreNotConfirmed,
    Defect::CallbacksAreNotConfirmed,
    Defect::SettingsAreNotConfirmed,
    Defect::ReplicaLacksEarlierWrites,
    Defect::RestoreRepeatsIdentity,
    Defect::RollbackIsIgnored,
    Defect::PacketsAreNotRelayed,
    Defect::MovedIdsCountAsConfirmed,
];
