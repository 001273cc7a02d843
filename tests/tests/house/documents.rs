//! Checks that the files, pages, headings and commands that documents mention exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
};

use super::{files, none, root, text};

/// The suffixes that mark a quoted name as a file or folder.
const ENDS: &[&str] = &["/", ".rs", ".proto", ".sh", ".toml", ".txt", ".md", ".yaml", ".yml"];

/// The binaries whose commands are checked, and where those commands are declared.
const BINARIES: &[(&str, &[&str])] =
    &[("meridian", &["cluster/src/commands", "cluster/tools/cli/src"]), ("simulate", &["simulations/cli/src/args.rs"])];

#[test]
fn documents_name_files_that_exist() {
    let files = files();
    let mut findings = Vec::new();
    for document in documents() {
        let text = text(&root().join(&document));
        for named in quoted(&text) {
            let is_path = ENDS.iter().any(|end| named.ends_with(end) && named != *end);
            if is_path && !named.contains(char::is_whitespace) && !path_exists(&files, &document, named) {
                findings.push(format!("{} names {named}, which does not exist", document.display()));
            }
        }
    }
    none(&findings);
}

/// A version bump needs release notes.
#[test]
fn the_release_has_notes() {
    let manifest = text(&root().join("Cargo.toml"));
    let version = manifest.lines().find_map(|line| line.strip_prefix("version = \"")?.strip_suffix('"'));
    let release = version.and_then(|version| version.rsplit_once('.')).expect("a number of three parts").0;
    let notes = text(&root().join("CHANGELOG.md"));
    let newest =
        notes.lines().filter_map(|line| line.strip_prefix("## ")).find(|line| line.starts_with(char::is_numeric));
    assert_eq!(newest, Some(release), "CHANGELOG.md begins with the notes of this release");
}

/// The changelog is also read in the book, in a package and on a release's page, where a relative link leads nowhere.
#[test]
fn the_changelog_has_no_relative_links() {
    let found = links(&text(&root().join("CHANGELOG.md")));
    none(&Vec::from_iter(found.iter().map(|link| format!("CHANGELOG.md links to {link}; name the page instead"))));
}

#[test]
fn links_lead_somewhere() {
    let documents = documents();
    let headings: BTreeMap<&PathBuf, BTreeSet<String>> =
        documents.iter().map(|document| (document, headings(&text(&root().join(document))))).collect();
    let mut linked = BTreeSet::from([PathBuf::from("README.md")]);
    let mut findings = Vec::new();
    for document in &documents {
        for link in links(&text(&root().join(document))) {
            let (path, heading) = link.split_once('#').unwrap_or((&link, ""));
            let target = if path.is_empty() { document.clone() } else { beside(document, path) };
            let is_heading = || headings.get(&target).is_some_and(|known| known.contains(heading));
            if !root().join(&target).exists() || !heading.is_empty() && !is_heading() {
                findings.push(format!("{} links to {link}, which does not exist", document.display()));
            }
            if target != *document {
                linked.insert(target);
            }
        }
    }
    let unlinked = documents.iter().filter(|document| !linked.contains(*document));
    findings.extend(unlinked.map(|document| format!("no other document links to {}", document.display())));
    none(&findings);
}

#[test]
fn documents_name_commands_that_exist() {
    let mut findings = Vec::new();
    for (binary, places) in BINARIES {
        let is_source = |file: &PathBuf| {
            places.iter().any(|place| file.starts_with(place)) && file.extension().is_some_and(|end| end == "rs")
        };
        let source: String =
            files().iter().filter(|file| is_source(file)).map(|file| text(&root().join(file))).collect();
        assert!(!commands(&source, "Command").is_empty(), "the commands of {binary} were not found");
        for document in documents() {
            for line in command_lines(&text(&root().join(&document)), binary) {
                let mut group = Some("Command".to_owned());
                for word in line.iter().take_while(|word| word.chars().all(|c| c.is_ascii_lowercase() || c == '-')) {
                    let Some(known) = group.as_ref().map(|group| commands(&source, group)) else { break };
                    if word == "help" {
                        // The parser gives every binary this command. What follows it is a command again.
                        continue;
                    }
                    let Some(below) = known.get(word) else {
                        let line = line.join(" ");
                        findings.push(format!("{}: {binary} {line}: there is no {word}", document.display()));
                        break;
                    };
                    group = below.clone();
                }
            }
        }
    }
    none(&findings);
}

fn documents() -> Vec<PathBuf> {
    files().into_iter().filter(|file| file.extension().is_some_and(|end| end == "md")).collect()
}

/// Whether a file or folder that a document mentions exists: relative to the repository root or the document's folder,
/// or as a path suffix.
fn path_exists(files: &[PathBuf], document: &Path, named: &str) -> bool {
    // `/a/b.rs` and `/a/`, so that a suffix matches only whole path components.
    let end = format!("/{}", named.trim_start_matches('/'));
    let is_end = |file: &PathBuf| {
        let file = format!("/{}", file.display());
        if end.ends_with('/') { file.contains(&end) } else { file.ends_with(&end) }
    };
    root().join(beside(document, named)).exists() || files.iter().any(is_end)
}

/// Resolves a path that is relative to a document into one relative to the repository root.
fn beside(document: &Path, path: &str) -> PathBuf {
    let mut from_root = document.parent().expect("a document lies in a folder").to_owned();
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir => _ = from_root.pop(),
            Component::Normal(name) => from_root.push(name),
            _ => {}
        }
    }
    from_root
}

/// The lines of a document, each with whether it is in a code block.
fn lines(text: &str) -> impl Iterator<Item = (bool, &str)> {
    let mut is_code = false;
    text.lines().filter_map(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        (!is_fence).then_some((is_code, line))
    })
}

/// The inline code spans of a document.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    let prose = lines(text).filter(|(is_code, _)| !is_code);
    prose.flat_map(|(_, line)| line.split('`').skip(1).step_by(2))
}

/// The link targets of a document, except those on other sites.
fn links(text: &str) -> Vec<String> {
    let prose: Vec<&str> = lines(text).filter(|(is_code, _)| !is_code).map(|(_, line)| line).collect();
    let prose = prose.join("\n");
    let links = prose.split("](").skip(1).filter_map(|rest| rest.split_once(')').map(|(link, _)| link.to_owned()));
    links.filter(|link| !link.contains("://")).collect()
}

/// The anchors of a document's headings.
fn headings(text: &str) -> BTreeSet<String> {
    let headings = lines(text).filter(|(is_code, line)| !is_code && line.starts_with('#'));
    let name = |heading: &str| {
        let kept = heading.trim_start_matches('#').trim().chars();
        let kept = kept.filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    headings.map(|(_, heading)| name(heading)).collect()
}

/// The arguments that a document passes to a binary: the words after its name, or after `--` where cargo runs it.
fn command_lines(text: &str, binary: &str) -> Vec<Vec<String>> {
    let examples = lines(text).filter(|(is_code, _)| *is_code).map(|(_, line)| line);
    let lines = examples.chain(quoted(text)).map(|line| line.split('#').next().unwrap_or_default());
    let after = lines.filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let at = words.iter().position(|word| word.rsplit('/').next() == Some(binary))?;
        let by_cargo = words[..at].contains(&"cargo").then(|| words.iter().position(|word| *word == "--")).flatten();
        let is_built = words[..at].contains(&"cargo") && by_cargo.is_none();
        (!is_built).then(|| words[by_cargo.unwrap_or(at) + 1..].iter().map(ToString::to_string).collect())
    });
    after.collect()
}

/// The commands of a clap-derived enum, each with the enum of its subcommands.
fn commands(source: &str, group: &str) -> BTreeMap<String, Option<String>> {
    let Some((_, rest)) = source.split_once(&format!("enum {group} {{\n")) else { return BTreeMap::new() };
    let body = rest.split("\n}").next().unwrap_or_default();
    let mut commands = BTreeMap::new();
    let mut marks = String::new();
    for line in body.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        if line.starts_with('#') {
            marks.push_str(line);
            continue;
        }
        let (name, held) =
            line.trim_end_matches(',').split_once('(').unwrap_or((line.trim_end_matches([',', ' ', '{']), ""));
        let held = held.trim_end_matches([')', '>']).rsplit("::").next().unwrap_or_default().to_owned();
        if marks.contains("command(flatten)") {
            commands.extend(self::commands(source, &held));
        } else {
            commands.insert(kebab(name), marks.contains("command(subcommand)").then_some(held));
        }
        marks.clear();
    }
    commands
}

/// `ValidateConfig` as it is typed: `validate-config`.
fn kebab(name: &str) -> String {
    let mut typed = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !typed.is_empty() {
            typed.push('-');
        }
        typed.push(c.to_ascii_lowercase());
    }
    typed
}
