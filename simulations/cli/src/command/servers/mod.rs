//! `simulate servers`: simulates whole servers, with one process per seed.

mod report;
pub(super) mod result;

use std::{io::Write, time::Instant};

use self::result::WorldResult;
use super::run::seed_from_clock;
use crate::{
    Verdict,
    args::Servers,
    pool,
    progress::{Goal, Progress},
    report::planted,
};

/// Runs the requested seeds, and reports.
pub(crate) fn servers(args: &Servers, out: &mut impl Write) -> anyhow::Result<Verdict> {
    if let Some(seed) = args.seed {
        return run_one(args, seed, out);
    }
    let first = args.from.unwrap_or_else(seed_from_clock);
    report::announce(first, args.time.is_none().then_some(args.seeds), out)?;
    let begin = Instant::now();
    let mut result = run_many(args, first)?;
    result.sort_by_key(|result| result.seed);
    report::summary(&result, begin.elapsed(), out)?;
    let failed = result.iter().filter(|result| result.broken.is_some());
    failed.clone().try_for_each(|result| report::violation(result, out))?;
    Ok(verdict(failed.count()))
}

fn run_one(args: &Servers, seed: u64, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let result = WorldResult::run_in_process(seed, args.quorum)?;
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

/// Runs consecutive seeds in parallel.
fn run_many(args: &Servers, first: u64) -> anyhow::Result<Vec<WorldResult>> {
    let (mut progress, begin) = (Progress::new(args.time.map_or(Goal::Worlds(args.seeds), Goal::Time)), Instant::now());
    let should_run = |number: &u64| args.time.map_or(*number < args.seeds, |time| begin.elapsed() < time);
    let (seeds, mut results) = ((0..).take_while(should_run).map(|number| first.wrapping_add(number)), Vec::new());
    let run = |seed| WorldResult::run_in_child(seed, args.quorum, planted());
    pool::map(args.jobs.unwrap_or_else(pool::cores), seeds, run, |result| {
        let result = result?;
        let stop = if result.broken.is_none() || args.keep_going { pool::Stop::No } else { pool::Stop::Yes };
        results.push(result);
        progress.advance();
        Ok(stop)
    })?;
    progress.clear();
    Ok(results)
}
