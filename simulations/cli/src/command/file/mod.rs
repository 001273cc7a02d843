//! `simulate file`, which is `meridian simulate`: runs the seeds of a scenario file, and shrinks the worst failure.

pub(crate) mod seed;
mod shrinking;

use std::io::{self, Write};

use anyhow::Error;
use scenario_runner::{
    options::Simulation,
    report::{Report, Shrunk},
};

use crate::{
    Verdict,
    args::Format,
    pool::{self, Stop},
    progress::{Goal, Progress},
};

pub(crate) fn file(options: &Simulation, format: Format, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let (files, jobs) = (&options.files, options.jobs.unwrap_or_else(pool::cores));
    let scenario = match servers::load_scenario(&files.file) {
        Ok(scenario) => scenario,
        Err(problems) => {
            return Ok(writeln!(io::stderr(), "{}", reports::text::lines(&problems)).map(|()| Verdict::Refused)?);
        }
    };
    let first = options.seed.or(options.from).unwrap_or(scenario.first_seed);
    let count = options.seed.map(|_| 1).or(options.seeds).unwrap_or(scenario.seeds);
    let (mut progress, mut outcomes) = (Progress::new(Goal::Worlds(count)), Vec::new());
    pool::map(
        jobs,
        0..count,
        |number| seed::run(&scenario, first.wrapping_add(number)),
        |outcome| {
            outcomes.push(outcome?);
            progress.advance();
            Ok(Stop::No)
        },
    )?;
    progress.clear();

    let mut report = Report::new(files.title(&scenario), true, outcomes);
    let (whole, worst) = (scenario.draw(report.worst().seed), report.worst().clone());
    let shrunk = if options.no_shrink { None } else { shrinking::shrink(&whole, &worst, jobs)? };
    let (is_smaller, (shown, outcome)) = (shrunk.is_some(), shrunk.unwrap_or((whole, worst)));
    let kept = (!report.passed).then(|| files.write_result("shrunk.yaml", &shown.to_string())).transpose();
    report.shrunk = kept.clone().unwrap_or_default().map(|file| Shrunk { file, steps: shown.steps.len(), is_smaller });
    let written = kept.and(files.write_reports(&mut report, &shown, &outcome));
    match format {
        Format::Text if options.coverage => write!(out, "{report}{}", report.coverage())?,
        Format::Text => write!(out, "{report}")?,
        Format::Json => write!(out, "{}", report.json())?,
    }
    out.flush()?;
    written.map_err(Error::msg)?;
    Ok(if report.passed { Verdict::Passed } else { Verdict::Failed })
}
