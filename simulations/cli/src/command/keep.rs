//! `simulate keep`: adds a world to the corpus.

use std::{io::Write, path::Path};

use anyhow::ensure;
use simulations::{plans::Plans, written};

use super::replay::{selected_case, write};
use crate::{Verdict, args::Keep, corpus};

/// Writes the world's plans to a new file.
pub(crate) fn keep(args: &Keep, out: &mut impl Write) -> anyhow::Result<Verdict> {
    ensure!(!args.note.trim().is_empty(), "--note is empty: describe what the world revealed");
    let plans = Plans { note: Some(args.note.clone()), ..selected_case(&args.which)?.plans() };
    let in_corpus = || Path::new(corpus::FOLDER).join(format!("{}.json", args.which.seed.unwrap_or(plans.world.seed)));
    let file = args.out.clone().unwrap_or_else(in_corpus);
    ensure!(!file.exists(), "{} already exists: name another file with --out", file.display());
    write(&file, &written::write(&plans))?;
    writeln!(out, "{}", file.display())?;
    Ok(Verdict::Passed)
}
