//! `simulate replay`: runs one world again and prints what happens.

use std::{fs, io::Write, path::Path};

use anyhow::{Context, bail};
use simulations::{plans::Plans, report::page, run, scenario};

use crate::{
    Verdict,
    args::{Replay, WorldSelector},
    case::Case,
    report::{command, text},
};

/// Runs the world again, and prints its full log or the events that led to the violation.
pub(crate) fn replay(args: &Replay, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let case = selected_case(&args.which)?;
    let (name, plan) = (case.name(), case.plan());
    let outcome = match args.until {
        Some(until) => run::run(&plan, true, Some(until)),
        None => case.run(true),
    };
    if args.log {
        for line in &outcome.lines {
            writeln!(out, "{}", line.print(outcome.begin))?;
        }
        writeln!(out)?;
    }
    if let Some(file) = &args.html {
        write(file, &page::page(&case.title(), &command(&name), &plan, &outcome))?;
    }
    let Some(violation) = &outcome.violation else {
        writeln!(
            out,
            "{name}: no invariant violated in {:.6} s; {} events, trace {:016x}",
            outcome.elapsed.as_secs_f64(),
            text::number(outcome.event_count),
            outcome.hash,
        )?;
        return Ok(Verdict::Passed);
    };
    text::violation(&name, violation, &outcome, out)?;
    Ok(Verdict::Failed)
}

/// The case of the plan in a file.
pub(crate) fn case_of_plan(file: &Path) -> anyhow::Result<Case> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    match Plans::read(&text) {
        Ok(plan) => Ok(Case::Plan(file.into(), Box::new(plan))),
        Err(problem) => bail!("{} is not a valid plan: {problem}", file.display()),
    }
}

/// The case that the arguments select.
pub(crate) fn selected_case(which: &WorldSelector) -> anyhow::Result<Case> {
    if let Some(file) = &which.plan {
        return case_of_plan(file);
    }
    if let Some(name) = &which.scenario {
        return named(name);
    }
    Ok(Case::Seed(which.seed.context("a seed, a plan or a scenario must be named")?))
}

/// The scenario with this name.
pub(crate) fn named(name: &str) -> anyhow::Result<Case> {
    let scenario = scenario::named(name);
    Ok(Case::Scenario(
        scenario.with_context(|| format!("there is no scenario {name}; `simulate scenarios` lists them"))?,
    ))
}

/// Write a file.
pub(crate) fn write(file: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
}
