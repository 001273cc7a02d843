//! `simulate run`: runs many worlds and reports the results.

use std::{
    fs,
    io::{self, Write},
    time::{Duration, Instant, SystemTime},
};

use anyhow::Context;

use super::replay::named;
use crate::{
    Verdict,
    args::{Format, Run},
    case::Case,
    corpus,
    pool::{self, Stop},
    progress::{Goal, Progress},
    report::{annotations, json, junit, text},
    tally::Tally,
};

/// Runs the requested cases, and reports.
pub(crate) fn run(args: &Run, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let workload = Workload::from_args(args)?;
    if args.format == Format::Text {
        workload.announce(out)?;
        out.flush()?;
    }
    let begin = Instant::now();
    let mut progress = Progress::new(workload.goal());
    let mut tally = Tally::default();
    let is_expired = |time: Option<Duration>| time.is_some_and(|time| begin.elapsed() >= time);
    let case_for_seed = if args.no_conversations { Case::World } else { Case::Seed };
    pool::run(args.jobs.unwrap_or_else(pool::cores), workload.cases(case_for_seed), |done| {
        progress.advance();
        let should_stop = done.violation.is_some() && !args.keep_going || is_expired(args.time);
        tally.add(done);
        Ok(if should_stop { Stop::Yes } else { Stop::No })
    })?;
    progress.clear();
    tally.close(begin.elapsed());
    report(args, &tally, out)?;
    let is_covered = !args.all_covered || tally.unexercised().is_empty();
    Ok(if tally.violations().next().is_none() && is_covered { Verdict::Passed } else { Verdict::Failed })
}

fn report(args: &Run, tally: &Tally, out: &mut impl Write) -> anyhow::Result<()> {
    if let Some(file) = &args.junit {
        let mut document = Vec::new();
        junit::write(tally, &mut document)?;
        fs::write(file, document).with_context(|| format!("cannot write {}", file.display()))?;
    }
    let document = || serde_json::to_string_pretty(&json::document(tally)).map(|text| text + "\n");
    if let Some(file) = &args.json {
        fs::write(file, document()?).with_context(|| format!("cannot write {}", file.display()))?;
    }
    if args.annotations {
        annotations::write(tally, out)?;
    }
    match args.format {
        Format::Json => out.write_all(document()?.as_bytes())?,
        Format::Text => {
            text::summary(tally, out)?;
            print_violations(tally, out)?;
        }
    }
    Ok(())
}

/// Prints the first violation in full, and the others by name.
fn print_violations(tally: &Tally, out: &mut impl Write) -> io::Result<()> {
    let mut violations = tally.violations();
    let Some((first, violation)) = violations.next() else { return Ok(()) };
    let others: Vec<String> =
        violations.map(|(world, violation)| world_line(&world.case, violation.invariant)).collect();
    if !others.is_empty() {
        writeln!(out, "other violations:")?;
        others.iter().try_for_each(|line| writeln!(out, "  {line}"))?;
        writeln!(out)?;
    }
    if let Some(note) = first.case.note() {
        writeln!(out, "{} failed before. It violated this invariant: {note}", first.case.title())?;
    }
    let outcome = first.case.run(true);
    text::violation(&first.case.name(), violation, &outcome, out)
}

fn world_line(case: &Case, invariant: &str) -> String {
    format!("{} {invariant}", case.name())
}

/// The cases to run.
struct Workload {
    /// The cases that run first.
    before: Vec<Case>,
    /// The first of the seeds that follow, and how many.
    first: u64,
    count: u64,
    time: Option<Duration>,
}

impl Workload {
    fn from_args(args: &Run) -> anyhow::Result<Self> {
        if let Some(seed) = args.seed {
            return Ok(Self { before: Vec::new(), first: seed, count: 1, time: None });
        }
        if let Some(name) = &args.scenario {
            return Ok(Self { before: vec![named(name)?], first: 0, count: 0, time: None });
        }
        let before = match (&args.corpus, args.from) {
            (Some(path), _) => corpus::read(path)?,
            (None, Some(_)) => Vec::new(),
            (None, None) => corpus::built_in()?,
        };
        let count = if args.time.is_some() { u64::MAX } else { args.seeds };
        Ok(Self { before, first: args.from.unwrap_or_else(seed_from_clock), count, time: args.time })
    }

    fn announce(&self, out: &mut impl Write) -> io::Result<()> {
        match self.before.as_slice() {
            [] => {}
            [Case::Scenario(scenario)] => writeln!(out, "{}: {}", scenario.name, scenario.title)?,
            failed => writeln!(out, "{} worlds that once failed", failed.len())?,
        }
        match (self.count, self.time) {
            (_, Some(time)) => writeln!(out, "seeds from {} for {time:?}", self.first)?,
            (0, None) => {}
            (1, None) => writeln!(out, "seed {}", self.first)?,
            (count, None) => writeln!(out, "seeds {} to {}", self.first, self.first.wrapping_add(count - 1))?,
        }
        writeln!(out)
    }

    fn goal(&self) -> Goal {
        self.time.map_or(Goal::Worlds((self.before.len() as u64).saturating_add(self.count)), Goal::Time)
    }

    fn cases(&self, case_for_seed: fn(u64) -> Case) -> impl Iterator<Item = Case> + Send + use<> {
        let first = self.first;
        self.before
            .clone()
            .into_iter()
            .chain((0..self.count).map(move |number| case_for_seed(first.wrapping_add(number))))
    }
}

/// A fresh seed, derived from the clock.
pub(super) fn seed_from_clock() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(0)
}
