//! `simulate conversations`: runs or records conversations, without the other worlds of their seeds.

use std::{collections::BTreeSet, fs, io::Write, path::Path};

use anyhow::{Context, ensure};
use conversations::{
    costs,
    script::{self, Conversation},
};

use crate::{Verdict, args::Conversations};

pub(crate) fn conversations(args: &Conversations, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let failed = match &args.costs {
        Some(table) => count_costs(table, args.record, out)?,
        None if args.record => args.files.iter().map(|file| record(file, out)).sum::<anyhow::Result<_>>()?,
        None if args.drawn => run_generated(args, out)?,
        None => run_written(args, out)?,
    };
    Ok(if failed == 0 { Verdict::Passed } else { Verdict::Failed })
}

/// Returns how many conversations differed from their recording.
fn run_written(args: &Conversations, out: &mut impl Write) -> anyhow::Result<usize> {
    let named = args.files.iter().map(|file| read(file)).collect::<anyhow::Result<Vec<_>>>()?.concat();
    let all = if args.files.is_empty() { &*script::ALL } else { &named };
    ensure!(!all.is_empty(), "the files have no conversation");
    let (mut failed, mut seeds_run) = (BTreeSet::new(), 0);
    for seed in args.from..args.from.saturating_add(args.seeds) {
        seeds_run += 1;
        let outcome = conversations::run_seed(all, seed, true);
        let Some(violation) = outcome.violation.filter(|_| failed.insert(seed % all.len() as u64)) else { continue };
        let faults: Vec<_> = outcome.lines.iter().filter(|line| line.kind == "fault").map(|line| &line.text).collect();
        writeln!(out, "seed {seed}: {}\nafter {faults:?}\n", violation.finding.text)?;
        if !args.keep_going {
            break;
        }
    }
    writeln!(out, "{seeds_run} seeds of {} conversations, {} differed from the recording", all.len(), failed.len())?;
    Ok(failed.len())
}

/// Returns how many generated conversations violated an invariant.
fn run_generated(args: &Conversations, out: &mut impl Write) -> anyhow::Result<usize> {
    let (mut failed, mut seeds_run) = (0, 0);
    for seed in (args.from..args.from.saturating_add(args.seeds)).filter(|seed| !args.except.contains(seed)) {
        seeds_run += 1;
        let Some(violation) = conversations::generated::run_seed(seed, false).violation else { continue };
        failed += 1;
        writeln!(out, "seed {seed}: {}\n", violation.finding.text)?;
        if !args.keep_going {
            break;
        }
    }
    writeln!(out, "{seeds_run} generated conversations, {failed} violated an invariant")?;
    Ok(failed)
}

/// Returns how many costs differ from those in a table, or 1 if they cannot be counted.
fn count_costs(file: &Path, records: bool, out: &mut impl Write) -> anyhow::Result<usize> {
    let now = match costs::table(&script::ALL) {
        Ok(now) => now,
        Err(errors) => return Ok(writeln!(out, "{errors}").map(|()| 1)?),
    };
    if records {
        return fs::write(file, now).map(|()| 0).with_context(|| format!("cannot write {}", file.display()));
    }
    let recorded = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let changes = costs::changes(&recorded, &now);
    changes.iter().try_for_each(|change| writeln!(out, "{change}"))?;
    writeln!(out, "{} conversations, {} costs have changed", script::ALL.len(), changes.len())?;
    Ok(changes.len())
}

/// Returns how many conversations could not be run to completion.
fn record(file: &Path, out: &mut impl Write) -> anyhow::Result<usize> {
    let mut all = read(file)?;
    let errors: Vec<_> = all.iter_mut().filter_map(|one| conversations::record(one).err()).collect();
    errors.iter().try_for_each(|error| writeln!(out, "{error:#}"))?;
    fs::write(file, script::write(&all)).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(errors.len())
}

fn read(file: &Path) -> anyhow::Result<Vec<Conversation>> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(script::read(&file.display().to_string(), &text))
}
