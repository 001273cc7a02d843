//! `simulate servers`: simulates whole servers, with one process per world.

mod coverage;
mod report;
pub(super) mod result;

use std::{fs, io::Write, time::Instant};

use anyhow::Context;
use servers::generator::Aim;

use self::result::{Options, World, WorldResult};
use super::run::seed_from_clock;
use crate::{
    Verdict,
    args::Servers,
    corpus, pool,
    progress::{Goal, Progress},
    report::planted,
};

/// Runs the requested worlds, and reports.
pub(crate) fn servers(args: &Servers, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let aim = Aim { with: args.with.clone(), without: args.without.clone() };
    let options = Options { aim, forks: args.forks, planted: planted().into(), traced: args.trace.clone() };
    if let Some(world) = args.scenario.clone().map(World::File).or(args.seed.map(World::Seed)) {
        return run_one(args, &world, &options, out);
    }
    let first = args.from.unwrap_or_else(seed_from_clock);
    report::announce(first, args.time.is_none().then_some(args.seeds), out)?;
    let mut results = run_many(args, first, &options)?;
    results.sort_by(|one, other| one.world.cmp(&other.world));
    report::summary(&results, out)?;
    report::failures(&results, &options, out)?;
    let mut gaps = Vec::new();
    if args.coverage && args.time.is_none() {
        gaps.extend(coverage::uncalled_methods(&results));
    } else if args.coverage {
        coverage::write_table(&results, out)?;
        gaps.extend(
            coverage::unmet_pairs(&results, &options.aim).into_iter().chain(coverage::unreached_probes(&results)),
        );
    }
    gaps.iter().try_for_each(|gap| writeln!(out, "{gap}"))?;
    Ok(verdict(gaps.is_empty() && results.iter().all(WorldResult::has_passed)))
}

fn run_one(args: &Servers, world: &World, options: &Options, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let result = WorldResult::run_in_process(world, options)?;
    if let Some(file) = &args.keep {
        let (scenario, _) = world.scenario(&options.aim)?;
        let kept = result.findings.fatal_loss.as_ref().map(|loss| loss.ends(&scenario)).unwrap_or(scenario);
        fs::write(file, kept.to_string()).with_context(|| format!("cannot write {}", file.display()))?;
    }
    if args.told_as_json {
        serde_json::to_writer(&mut *out, &result)?;
    } else {
        if args.log || args.trace.is_some() {
            report::event_log(&result, out)?;
        }
        report::one(&result, out)?;
    }
    Ok(verdict(result.has_passed()))
}

fn verdict(has_passed: bool) -> Verdict {
    if has_passed { Verdict::Passed } else { Verdict::Failed }
}

/// Runs the corpus and the seeds in parallel.
fn run_many(args: &Servers, first: u64, options: &Options) -> anyhow::Result<Vec<WorldResult>> {
    let files = args.corpus.as_deref().map(|folder| corpus::files(folder, "yaml")).transpose()?.unwrap_or_default();
    let goal = args.time.map_or(Goal::Worlds(args.seeds.saturating_add(files.len() as u64)), Goal::Time);
    let (mut progress, begin) = (Progress::new(goal), Instant::now());
    let should_run = |number: &u64| args.time.map_or(*number < args.seeds, |time| begin.elapsed() < time);
    let seeds: Box<dyn Iterator<Item = u64> + Send> = match args.coverage && args.time.is_some() {
        true => Box::new(coverage::seeds_that_cover(first, &options.aim)),
        false => Box::new((0..).map(|number| first.wrapping_add(number))),
    };
    let (seeds, mut results) = ((0..).take_while(should_run).zip(seeds).map(|(_, seed)| seed), Vec::new());
    let worlds = files.into_iter().map(World::File).chain(seeds.map(World::Seed));
    let run = |world| WorldResult::run_in_child(&world, options);
    pool::map(args.jobs.unwrap_or_else(pool::cores), worlds, run, |result| {
        let mut result = result?;
        // A long search keeps all results.
        result.findings.log = Vec::new();
        let stop = if result.has_passed() || args.keep_going { pool::Stop::No } else { pool::Stop::Yes };
        results.push(result);
        progress.advance();
        Ok(stop)
    })?;
    progress.clear();
    Ok(results)
}
