//! Checks the crates whose modules are in reading order: no module depends on a later one.

use std::{collections::BTreeSet, path::Path};

use super::{none, root, rust, text};

/// The sentence by which such a crate declares itself.
const MARKER: &str = "The modules are in reading order: each depends on those above it.";

#[test]
fn modules_depend_only_on_those_above_them() {
    let mut findings = Vec::new();
    let files = rust();
    let marked = files.iter().filter(|file| file.ends_with("src/lib.rs") && one_line(file).contains(MARKER));
    for lib in marked {
        let source = text(&root().join(lib));
        let modules: Vec<&str> = source.lines().filter_map(module).collect();
        let folder = lib.parent().expect("the folder of lib.rs");
        for file in files.iter().filter(|file| file.starts_with(folder) && !is_test(file)) {
            let inside = file.strip_prefix(folder).expect("it lies there");
            let name = inside.iter().next().and_then(|first| Path::new(first).file_stem()).unwrap_or_default();
            let Some(place) = modules.iter().position(|module| **module == *name) else { continue };
            let used = used(&text(&root().join(file)));
            for later in modules[place + 1..].iter().filter(|later| used.contains(**later)) {
                findings.push(format!("{} uses {later}, which comes later in {}", file.display(), lib.display()));
            }
        }
    }
    none(&findings);
}

/// The module comment of a file, without its line breaks.
fn one_line(file: &Path) -> String {
    let text = text(&root().join(file));
    text.lines().map_while(|line| line.strip_prefix("//!")).map(str::trim).collect::<Vec<_>>().join(" ")
}

pub(super) fn is_test(file: &Path) -> bool {
    let is_tests = |part: &std::ffi::OsStr| part == "tests" || part == "fake.rs";
    file.iter().any(is_tests) || file.to_string_lossy().ends_with("tests.rs")
}

/// The module that a line declares.
fn module(line: &str) -> Option<&str> {
    let line = line.strip_prefix("pub ").unwrap_or(line);
    line.strip_prefix("mod ")?.strip_suffix(';')
}

/// The modules of its own crate that a file uses, outside its tests and comments.
fn used(text: &str) -> BTreeSet<String> {
    let code = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n");
    let mut used = BTreeSet::new();
    for after in code.split("crate::").skip(1) {
        match after.strip_prefix('{') {
            None => _ = used.insert(word(after)),
            Some(list) => used.extend(first_words(list)),
        }
    }
    used
}

/// The first word of each entry of a braced list.
fn first_words(list: &str) -> Vec<String> {
    let (mut depth, mut begins, mut words) = (0, true, Vec::new());
    for (index, character) in list.char_indices() {
        match character {
            '{' => depth += 1,
            '}' if depth == 0 => break,
            '}' => depth -= 1,
            ',' if depth == 0 => begins = true,
            character if begins && !character.is_whitespace() => {
                words.push(word(&list[index..]));
                begins = false;
            }
            _ => {}
        }
    }
    words
}

fn word(text: &str) -> String {
    text.chars().take_while(|character| character.is_alphanumeric() || *character == '_').collect()
}
