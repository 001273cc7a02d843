//! `simulate servers`: simulates whole servers, with one process per seed.

mod report;
pub(super) mod result;

use std::{fs, io::Write, path::Path, time::Instant};

use anyhow::Context;
use servers::{run::Kind, runbook::Plan};

use self::result::{World, WorldResult};
use super::run::seed_from_clock;
use crate::{
    Verdict,
    args::Servers,
    corpus::plan_files,
    pool,
    progress::{Goal, Progress},
    report::planted,
};

/// Runs the requested seeds, and reports.
pub(crate) fn servers(args: &Servers, out: &mut impl Write) -> anyhow::Result<Verdict> {
    if let Some((seed, file)) = args.seed.zip(args.keep.as_deref()) {
        return keep(seed, file).map(|()| Verdict::Passed);
    }
    if let Some(world) = args.plan.clone().map(World::Plan).or(args.seed.map(|seed| World::Seed(kind(args), seed))) {
        return run_one(args, &world, out);
    }
    let first = args.from.unwrap_or_else(seed_from_clock);
    report::announce(first, args.time.is_none().then_some(args.seeds), out)?;
    let begin = Instant::now();
    let mut result = run_many(args, first)?;
    result.sort_by(|one, other| one.world.cmp(&other.world));
    report::summary(&result, begin.elapsed(), out)?;
    let failed = result.iter().filter(|result| result.broken.is_some());
    failed.clone().try_for_each(|result| report::violation(result, out))?;
    let called = result.iter().flat_map(|result| result.methods.clone()).collect();
    let uncovered = if args.coverage { servers::methods::uncovered(&called) } else { Vec::new() };
    uncovered.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
    Ok(verdict(failed.count() + uncovered.len()))
}

fn kind(args: &Servers) -> Kind {
    match args {
        Servers { quorum: true, .. } => Kind::Quorum,
        Servers { runbook: true, .. } => Kind::Runbook,
        _ => Kind::Workflows,
    }
}

fn keep(seed: u64, file: &Path) -> anyhow::Result<()> {
    let text = serde_json::to_string_pretty(&Plan::from_seed(seed))? + "\n";
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}

fn run_one(args: &Servers, world: &World, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let result = WorldResult::run_in_process(world)?;
    if args.told_as_json {
        serde_json::to_writer(&mut *out, &result)?;
    } else {
        if args.log {
            report::event_log(&result, out)?;
        }
        report::one(&result, out)?;
        if result.broken.is_some() {
            report::violation(&result, out)?;
        }
    }
    Ok(verdict(usize::from(result.broken.is_some())))
}

fn verdict(failed: usize) -> Verdict {
    if failed == 0 { Verdict::Passed } else { Verdict::Failed }
}

/// Runs the corpus and consecutive seeds in parallel.
fn run_many(args: &Servers, first: u64) -> anyhow::Result<Vec<WorldResult>> {
    let plans = args.corpus.as_deref().map(plan_files).transpose()?.unwrap_or_default();
    let goal = args.time.map_or(Goal::Worlds(args.seeds.saturating_add(plans.len() as u64)), Goal::Time);
    let (mut progress, begin) = (Progress::new(goal), Instant::now());
    let should_run = |number: &u64| args.time.map_or(*number < args.seeds, |time| begin.elapsed() < time);
    let (seeds, mut results) = ((0..).take_while(should_run).map(|number| first.wrapping_add(number)), Vec::new());
    let worlds = plans.into_iter().map(World::Plan).chain(seeds.map(|seed| World::Seed(kind(args), seed)));
    let run = |world| WorldResult::run_in_child(&world, planted());
    pool::map(args.jobs.unwrap_or_else(pool::cores), worlds, run, |result| {
        let result = result?;
        let stop = if result.broken.is_none() || args.keep_going { pool::Stop::No } else { pool::Stop::Yes };
        results.push(result);
        progress.advance();
        Ok(stop)
    })?;
    progress.clear();
    Ok(results)
}
