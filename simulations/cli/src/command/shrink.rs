//! `simulate shrink`: minimises a failing world.

use std::{
    io::Write,
    path::PathBuf,
    time::{Duration, Instant},
};

use simulations::{run, shrink, written};

use super::replay::{selected_case, write};
use crate::{
    Verdict,
    args::Shrink,
    case::{Case, failing_conversation},
    progress::{Goal, Progress},
    report::text,
};

/// Shrinks the plan, prints the result, and writes it to a file.
pub(crate) fn shrink(args: &Shrink, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let case = selected_case(&args.which)?;
    let (name, plan) = (case.name(), case.plan());
    let begin = Instant::now();
    let time = args.time.unwrap_or(DEFAULT_TIME_LIMIT);
    let mut progress = Progress::new(Goal::Time(time));
    let shrunk = shrink::shrink(&plan, &mut |_, _| {
        progress.advance();
        begin.elapsed() < time
    });
    progress.clear();
    let Some(shrunk) = shrunk else {
        if let Case::Seed(seed) = case
            && let Some(outcome) = failing_conversation(seed, true)
            && let Some(violation) = &outcome.violation
        {
            writeln!(out, "A conversation of {name} violates an invariant. It has no plan to shrink.\n")?;
            text::violation(&name, violation, &outcome, out)?;
            return Ok(Verdict::Failed);
        }
        writeln!(out, "{name} violated no invariant: there is nothing to shrink")?;
        return Ok(Verdict::Passed);
    };
    let file = args.out.clone().unwrap_or_else(|| file_of(&case));
    write(&file, &written::write(&shrunk.plan))?;
    writeln!(
        out,
        "{name} violates the same invariant with {} of {} steps, {} of {} clusters and {} of {} s; {} worlds in \
             {:.1} s",
        shrunk.plan.steps.len(),
        plan.steps.len(),
        shrunk.plan.clusters(),
        plan.clusters(),
        shrunk.plan.duration.as_secs(),
        plan.duration.as_secs(),
        shrunk.tries,
        begin.elapsed().as_secs_f64(),
    )?;
    for step in &shrunk.plan.steps {
        writeln!(out, "  {:>9.3} s  {}", step.at.as_secs_f64(), step.what)?;
    }
    writeln!(out)?;
    let outcome = run::run(&shrunk.plan, true, None);
    let name = Case::Plan(file, Box::new(shrunk.plan.into())).name();
    text::violation(&name, &shrunk.violation, &outcome, out)?;
    Ok(Verdict::Failed)
}

fn file_of(case: &Case) -> PathBuf {
    let name: String = case.name().chars().filter(char::is_ascii_alphanumeric).collect();
    format!("shrunk-{name}.json").into()
}

/// Default time limit for shrinking.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(120);
