//! `simulate conversations`: runs or records conversations, without the other worlds of their seeds.

use std::{collections::BTreeSet, fs, io::Write, path::Path};

use anyhow::{Context, ensure};
use conversations::{
    costs,
    script::{self, Conversation},
};

use crate::{Verdict, args::Conversations};

pub(crate) fn conversations(args: &Conversations, out: &mut impl Write) -> anyhow::Result<Verdict> {
    let wrong = match &args.costs {
        Some(table) => count_costs(table, args.record, out)?,
        None if args.record => args.files.iter().map(|file| record(file, out)).sum::<anyhow::Result<_>>()?,
        None if args.drawn => play_drawn(args, out)?,
        None => play(args, out)?,
    };
    Ok(if wrong == 0 { Verdict::Kept } else { Verdict::Broken })
}

/// Returns how many conversations differed from their recording.
fn play(args: &Conversations, out: &mut impl Write) -> anyhow::Result<usize> {
    let named = args.files.iter().map(|file| read(file)).collect::<anyhow::Result<Vec<_>>>()?.concat();
    let all = if args.files.is_empty() { &*script::ALL } else { &named };
    ensure!(!all.is_empty(), "the files have no conversation");
    let (mut wrong, mut played) = (BTreeSet::new(), 0);
    for seed in args.from..args.from.saturating_add(args.seeds) {
        played += 1;
        let outcome = conversations::of_seed(all, seed, true);
        let Some(violation) = outcome.violation.filter(|_| wrong.insert(seed % all.len() as u64)) else { continue };
        let faults: Vec<_> = outcome.lines.iter().filter(|line| line.kind == "fate").map(|line| &line.text).collect();
        writeln!(out, "seed {seed}: {}\nafter {faults:?}\n", violation.finding.text)?;
        if !args.keep_going {
            break;
        }
    }
    writeln!(out, "{played} seeds of {} conversations, {} differed from the recording", all.len(), wrong.len())?;
    Ok(wrong.len())
}

/// Returns how many generated conversations violated an invariant.
fn play_drawn(args: &Conversations, out: &mut impl Write) -> anyhow::Result<usize> {
    let (mut wrong, mut played) = (0, 0);
    for seed in (args.from..args.from.saturating_add(args.seeds)).filter(|seed| !args.except.contains(seed)) {
        played += 1;
        let Some(violation) = conversations::drawn::of_seed(seed, false).violation else { continue };
        wrong += 1;
        writeln!(out, "seed {seed}: {}\n", violation.finding.text)?;
        if !args.keep_going {
            break;
        }
    }
    writeln!(out, "{played} generated conversations, {wrong} violated an invariant")?;
    Ok(wrong)
}

/// Returns how many costs differ from those in a table, or 1 if they cannot be counted.
fn count_costs(file: &Path, records: bool, out: &mut impl Write) -> anyhow::Result<usize> {
    let now = match costs::table(&script::ALL) {
        Ok(now) => now,
        Err(mistakes) => return Ok(writeln!(out, "{mistakes}").map(|()| 1)?),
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
    let mistakes: Vec<_> = all.iter_mut().filter_map(|one| conversations::record(one).err()).collect();
    mistakes.iter().try_for_each(|mistake| writeln!(out, "{mistake:#}"))?;
    fs::write(file, script::write(&all)).with_context(|| format!("cannot write {}", file.display()))?;
    Ok(mistakes.len())
}

fn read(file: &Path) -> anyhow::Result<Vec<Conversation>> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(script::read(&file.display().to_string(), &text))
}
