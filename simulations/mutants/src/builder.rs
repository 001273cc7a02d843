//! Builds a copy of the core with many mutants in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::{
    copy,
    find::{Mutant, find},
    weave::{self, Woven, weave},
};

/// A mutant, and the file that it is in.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Site {
    /// Relative to the root of the repository.
    pub file: PathBuf,
    /// The mutation.
    pub mutant: Mutant,
}

/// All mutation sites in folders of the core. `since`: only in lines that differ from this commit.
///
/// # Errors
///
/// When a file cannot be read, or git does not know the commit.
pub fn sites(root: &Path, folders: &[PathBuf], since: Option<&str>) -> anyhow::Result<Vec<Site>> {
    let mut files = Vec::new();
    for folder in folders {
        list(root, folder, &mut files)?;
    }
    let mut all = Vec::new();
    for file in files {
        let text = fs::read_to_string(root.join(&file)).with_context(|| format!("cannot read {}", file.display()))?;
        let found = find(&text).with_context(|| format!("{} is not valid Rust", file.display()))?;
        let lines = since.map(|since| copy::changed(root, since, &file)).transpose()?;
        let is_selected = |line: usize| lines.as_ref().is_none_or(|all| all.iter().any(|lines| lines.contains(&line)));
        let selected = found.into_iter().filter(|mutant| is_selected(mutant.line));
        all.extend(selected.map(|mutant| Site { file: file.clone(), mutant }));
    }
    Ok(all)
}

/// Lists the Rust files, except tests, ordered by name.
fn list(root: &Path, folder: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    let here = root.join(folder);
    let entries = fs::read_dir(&here).with_context(|| format!("cannot read {}", here.display()))?;
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<anyhow::Result<Vec<_>>>()?;
    names.sort();
    for name in names {
        let path = folder.join(&name);
        if root.join(&path).is_dir() {
            if name != "tests" {
                list(root, &path, files)?;
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") && name != "tests.rs" {
            files.push(path);
        }
    }
    Ok(())
}

/// A copy of the sources, and what is built from it.
#[derive(Debug)]
pub struct MutantBuild {
    root: PathBuf,
    copy: PathBuf,
    target: PathBuf,
}

impl MutantBuild {
    /// Copy the sources.
    ///
    /// # Errors
    ///
    /// When that fails.
    pub fn open(root: &Path, folder: &Path) -> anyhow::Result<Self> {
        let (copy, target) = (folder.join("source"), folder.join("target"));
        fs::create_dir_all(&copy)?;
        copy::update(root, &copy)?;
        Ok(Self { root: root.to_owned(), copy, target })
    }

    /// Inserts mutants into the copy, and numbers them. Those that do not compile are dropped.
    ///
    /// # Errors
    ///
    /// When the copy does not compile for another reason.
    pub fn put(&self, sites: Vec<Site>) -> anyhow::Result<BTreeMap<u32, Site>> {
        copy::write(&self.copy.join("replicator/types/src/mutants.rs"), weave::module(sites.len()).as_bytes())?;
        for (library, line) in SWITCH {
            let library = self.copy.join(library);
            copy::write(&library, format!("{}\n{line}\n", fs::read_to_string(&library)?).as_bytes())?;
        }
        let mut left: BTreeMap<u32, Site> = (1..).zip(sites).collect();
        let files: BTreeSet<PathBuf> = left.values().map(|site| site.file.clone()).collect();
        loop {
            let mut woven: BTreeMap<&Path, Woven> = BTreeMap::new();
            for file in &files {
                let text = fs::read_to_string(self.root.join(file))?;
                let here = left.iter().filter(|(_, site)| site.file == *file);
                let here: Vec<_> = here.map(|(number, site)| (*number, &site.mutant)).collect();
                let file_woven = weave(&text, &here);
                copy::write(&self.copy.join(file), file_woven.text.as_bytes())?;
                woven.insert(file, file_woven);
            }
            let errors = self.check()?;
            if errors.is_empty() {
                return Ok(left);
            }
            let culprits: BTreeSet<u32> = errors.iter().filter_map(|error| error.mutant(&woven)).collect();
            if culprits.is_empty() {
                let texts: Vec<_> = errors.iter().map(|error| error.text.as_str()).collect();
                bail!("the copy of the core does not compile\n{}", texts.join("\n"));
            }
            left.retain(|number, _| !culprits.contains(number));
        }
    }

    /// Build the simulator from the copy.
    ///
    /// # Errors
    ///
    /// When that fails.
    pub fn simulator(&self) -> anyhow::Result<PathBuf> {
        let built = self.cargo(&["build", "--release", "-p", "simulate", "--no-default-features"], &[])?;
        executable(&built, "simulate")
    }

    /// Builds the core's unit tests from the copy, one binary per package.
    ///
    /// # Errors
    ///
    /// When that fails.
    pub fn unit_tests(&self) -> anyhow::Result<Vec<PathBuf>> {
        // They run for only seconds each, so a fast build matters more than optimisation.
        let quickly = ["profile.release.package.replicator.opt-level=1"];
        let built = self.cargo(&["test", "--release", "-p", CORE[0], "-p", CORE[1], "--lib", "--no-run"], &quickly)?;
        CORE.iter().map(|package| executable(&built, &package.replace('-', "_"))).collect()
    }

    fn check(&self) -> anyhow::Result<Vec<CompileError>> {
        match self.simulator() {
            Ok(_) => Ok(Vec::new()),
            Err(error) => match error.downcast::<BuildFailed>() {
                Ok(BuildFailed(errors)) => Ok(errors),
                Err(error) => Err(error),
            },
        }
    }

    /// Runs cargo in the copy, and parses its messages.
    fn cargo(&self, arguments: &[&str], settings: &[&str]) -> anyhow::Result<Vec<Value>> {
        let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let mut command = Command::new(cargo);
        command.current_dir(&self.copy).args(arguments).args(["--locked", "--message-format=json"]);
        command.arg("--target-dir").arg(&self.target);
        settings.iter().for_each(|setting| _ = command.args(["--config", setting]));
        let done = command.output().context("cannot run cargo")?;
        let messages: Vec<Value> =
            String::from_utf8_lossy(&done.stdout).lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        if done.status.success() {
            return Ok(messages);
        }
        let errors: Vec<_> = messages.iter().filter_map(CompileError::from_message).collect();
        ensure!(!errors.is_empty(), "cargo {}: {}", arguments.join(" "), String::from_utf8_lossy(&done.stderr).trim());
        Err(BuildFailed(errors).into())
    }
}

/// A build that failed with compile errors.
#[derive(Debug)]
struct BuildFailed(Vec<CompileError>);

impl std::error::Error for BuildFailed {}

impl std::fmt::Display for BuildFailed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let texts: Vec<_> = self.0.iter().map(|error| error.text.as_str()).collect();
        f.write_str(&texts.join("\n"))
    }
}

#[derive(Debug)]
struct CompileError {
    /// The files and byte offsets of the error's spans. The primary span comes first.
    places: Vec<(PathBuf, usize)>,
    text: String,
}

impl CompileError {
    fn from_message(message: &Value) -> Option<Self> {
        let message = message.get("message")?;
        if message["level"] != "error" {
            return None;
        }
        let mut spans = Vec::from_iter(message["spans"].as_array()?);
        spans.sort_by_key(|span| span["is_primary"] != true);
        let place = |span: &Value| {
            let at = usize::try_from(span["byte_start"].as_u64()?).ok()?;
            Some((PathBuf::from(span["file_name"].as_str()?), at))
        };
        let text = message["rendered"].as_str().unwrap_or_default().to_owned();
        Some(Self { places: spans.into_iter().filter_map(place).collect(), text })
    }

    /// The mutant that causes the error. The compiler may blame other code: a mutant moves a value that is used later,
    /// or keeps one that should have been dropped. So a mutant between the spans of the error counts, too.
    fn mutant(&self, woven: &BTreeMap<&Path, Woven>) -> Option<u32> {
        let named = self.places.iter().find_map(|(file, at)| woven.get(file.as_path())?.at(*at));
        let (file, _) = self.places.first()?;
        let places = || self.places.iter().filter(|(other, _)| other == file).map(|(_, at)| *at);
        let span = places().min()?..places().max()?;
        let mut between = woven.get(file.as_path()).into_iter().flat_map(|woven| &woven.places);
        named.or_else(|| between.find(|(_, place)| span.contains(&place.start)).map(|(number, _)| *number))
    }
}

/// The executable of a target that cargo has built.
fn executable(messages: &[Value], target: &str) -> anyhow::Result<PathBuf> {
    let built = messages.iter().filter(|message| message["target"]["name"] == target);
    let executable = built.filter_map(|message| message["executable"].as_str()).next_back();
    executable.map(PathBuf::from).with_context(|| format!("cargo has built no binary {target}"))
}

/// The packages of the core.
const CORE: [&str; 2] = ["replicator", "replicator-types"];

/// The line by which each of them gets the mutant support module.
const SWITCH: [(&str, &str); 2] = [
    ("replicator/types/src/lib.rs", "pub mod mutants;"),
    ("replicator/src/lib.rs", "pub use replicator_types::mutants;"),
];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_error_is_that_of_the_mutant_which_the_compiler_blames_mentions_or_surrounds() {
        let woven = Woven { text: String::new(), places: vec![(1, 10..20), (2, 30..40)] };
        let woven = BTreeMap::from([(Path::new("a.rs"), woven)]);
        let mutant = |mentioned: usize, blamed: usize| {
            let span = |at, is_primary| json!({"file_name": "a.rs", "byte_start": at, "is_primary": is_primary});
            let spans = [span(mentioned, false), span(blamed, true)];
            CompileError::from_message(&json!({"message": {"level": "error", "spans": spans}}))?.mutant(&woven)
        };
        assert_eq!([mutant(15, 35), mutant(15, 50), mutant(25, 50), mutant(45, 50)], [Some(2), Some(1), Some(2), None]);
    }
}
