//! The corpus: plans that once failed, one per file. A list of seeds can be used instead.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail};
use simulations::plans::Plans;

use crate::case::Case;

/// The corpus folder, relative to the root of the repository.
pub(crate) const FOLDER: &str = "simulations/corpus";

/// The name and text of each corpus file at build time.
const BUILT_IN: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/corpus.rs"));

/// The corpus embedded in this binary.
pub(crate) fn built_in() -> anyhow::Result<Vec<Case>> {
    BUILT_IN.iter().map(|(name, text)| plan(&Path::new(FOLDER).join(name), text)).collect()
}

/// The plans in a folder, or the seeds in a file.
pub(crate) fn read(path: &Path) -> anyhow::Result<Vec<Case>> {
    let text = |file: &Path| fs::read_to_string(file).with_context(|| unreadable(file));
    if !path.is_dir() {
        return seeds(&text(path)?);
    }
    files(path, "json")?.iter().map(|file| plan(file, &text(file)?)).collect()
}

/// The files in a folder that have an extension, by name.
pub(crate) fn files(folder: &Path, extension: &str) -> anyhow::Result<Vec<PathBuf>> {
    let files = fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut files: Vec<_> = files.with_context(|| unreadable(folder))?;
    files.retain(|file| file.extension().is_some_and(|end| end == extension));
    files.sort();
    Ok(files)
}

pub(crate) fn unreadable(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

fn plan(file: &Path, text: &str) -> anyhow::Result<Case> {
    let plans = Plans::read(text).map_err(|problem| anyhow!("{} is not a valid plan: {problem}", file.display()))?;
    Ok(Case::CorpusPlan(file.to_owned(), Box::new(plans)))
}

/// Each line has a seed, then the invariant that it violated. Lines that are empty or begin with `#` are ignored.
fn seeds(text: &str) -> anyhow::Result<Vec<Case>> {
    let lines = text.lines().enumerate().map(|(number, line)| (number + 1, line.trim()));
    let entries = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    entries.map(|(number, line)| seed(line).with_context(|| format!("line {number} of the corpus"))).collect()
}

fn seed(line: &str) -> anyhow::Result<Case> {
    let (seed, note) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let seed = seed.parse().with_context(|| format!("{seed:?} is not a seed"))?;
    if note.trim().is_empty() {
        bail!("seed {seed} does not say what it showed");
    }
    Ok(Case::Corpus(seed, note.trim().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_seed_and_what_it_showed() {
        let cases = seeds("# for people\n\n 7  a run was open twice\n8\tb\n").unwrap();
        let read: Vec<_> = cases.iter().map(|case| (case.name(), case.note())).collect();
        assert_eq!(read, [("7".into(), Some("a run was open twice")), ("8".into(), Some("b"))]);
    }

    #[test]
    fn a_bad_line_is_named() {
        check("7 fine\nseven is not a seed", "line 2 of the corpus: \"seven\" is not a seed");
        check("7", "line 1 of the corpus: seed 7 does not say what it showed");
    }

    #[test]
    fn every_plan_of_the_corpus_can_be_read_and_says_why_it_is_kept() {
        let cases = built_in().unwrap();
        assert!(!cases.is_empty());
        for case in cases {
            assert!(case.note().is_some_and(|note| !note.is_empty()), "{}", case.name());
        }
    }

    #[track_caller]
    fn check(text: &str, error: &str) {
        let found = format!("{:#}", seeds(text).unwrap_err());
        assert!(found.starts_with(error), "{found}");
    }
}
