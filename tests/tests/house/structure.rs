//! The inside of the core: parts of the shard own their state, files do not import each other, and functions are short.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use super::{none, order::is_test, root, rust, text};

/// Lines of a function of the core.
const LONGEST_FUNCTION: usize = 80;

/// Functions that are one `match` with a short arm for each variant.
const TABLES: &[(&str, &str)] =
    &[("replicator/src/workflow/state/apply.rs", "route"), ("replicator/types/src/task/stored.rs", "encode")];

#[test]
fn fields_of_a_part_of_the_shard_are_private_to_its_folder() {
    let mut findings = Vec::new();
    for (file, code) in core() {
        let Ok(inside) = file.strip_prefix("replicator/src/shard") else { continue };
        if inside.iter().count() < 2 {
            continue;
        }
        // In `mod.rs`, `super` is the whole shard.
        let is_open = |visibility: &str| visibility != "pub(super)" || file.ends_with("mod.rs");
        for field in fields(&code).filter(|field| field.starts_with("pub")) {
            if field.split(' ').next().is_some_and(is_open) {
                findings.push(format!("{}: `{field}` is visible outside its part; add a method", file.display()));
            }
        }
    }
    none(&findings);
}

#[test]
fn the_parts_of_the_shard_do_not_know_it() {
    let is_in_part = |file: &Path| file.strip_prefix("replicator/src/shard").is_ok_and(|it| 1 < it.iter().count());
    let names_shard = |line: &str| {
        !line.trim_start().starts_with("//")
            && line
                .split(|it: char| !it.is_alphanumeric() && it != ':')
                .any(|word| word == "Shard" || word.ends_with("shard::Shard"))
    };
    let files = core().filter(|(file, code)| is_in_part(file) && code.lines().any(names_shard));
    none(&Vec::from_iter(
        files.map(|(file, _)| format!("{}: return a decision, and let `Shard` route it", file.display())),
    ));
}

#[test]
fn no_two_files_import_each_other() {
    let mut findings = Vec::new();
    for package in ["replicator/src", "replicator/types/src"] {
        let files = core().filter_map(|(file, code)| Some((module(file.strip_prefix(package).ok()?), code)));
        let files: BTreeMap<Vec<String>, String> = files.collect();
        let exported: BTreeMap<_, _> = files.iter().flat_map(|(module, code)| reexports(module, code)).collect();
        let file_of = |mut path: Vec<String>| {
            while let Some(origin) = exported.get(&path).filter(|origin| **origin != path && !files.contains_key(&path))
            {
                path.clone_from(origin);
            }
            while !path.is_empty() && !files.contains_key(&path) {
                path.pop();
            }
            path
        };
        let edges = files.iter().flat_map(|(from, code)| imports(from, code).into_iter().map(move |to| (from, to)));
        let edges: BTreeSet<_> = edges.map(|(from, to)| (from.clone(), file_of(to))).collect();
        for (one, other) in edges.iter().filter(|(one, other)| one < other) {
            if edges.contains(&(other.clone(), one.clone())) {
                findings.push(format!("{package}: {} and {} import each other", one.join("::"), other.join("::")));
            }
        }
    }
    none(&findings);
}

#[test]
fn functions_of_the_core_are_short() {
    let mut findings = Vec::new();
    for (file, code) in core() {
        let lines: Vec<&str> = code.lines().collect();
        for (first, line) in lines.iter().enumerate().filter(|(_, line)| !line.ends_with([';', '}'])) {
            let head = line.trim_start();
            let Some((_, rest)) = head.split_once("fn ").filter(|(before, _)| !before.contains(['/', '&', '='])) else {
                continue;
            };
            let name = rest.split(['(', '<']).next().unwrap_or_default();
            let end = format!("{}}}", &line[..line.len() - head.len()]);
            let length = lines[first..].iter().position(|line| *line == end).map_or(0, |last| last + 1);
            if length > LONGEST_FUNCTION && !TABLES.iter().any(|table| file == Path::new(table.0) && name == table.1) {
                findings.push(format!("{}: {name} has {length} lines; split it", file.display()));
            }
        }
    }
    none(&findings);
}

#[test]
fn fields_and_imports_are_found() {
    let code = "use super::{a::{B, self}, C as D};\nuse crate::e::F;\nuse alloc::vec;\n\
                struct G(pub(crate) u8);\nstruct H {\n    /// I.\n    pub i: u8,\n}\n";
    let paths: Vec<_> = imports(&["x".into(), "y".into()], code).iter().map(|path| path.join("::")).collect();
    assert_eq!(paths, ["x::a::B", "x::a", "x::C", "e::F", "x::y::alloc::vec"]);
    let exported = reexports(&["x".into()], "//! X.\nuse a::B;\npub use c::D;\n");
    assert_eq!(exported, [(vec!["x".into(), "D".into()], vec!["x".into(), "c".into(), "D".into()])]);
    assert_eq!(fields(code).collect::<Vec<_>>(), ["pub(crate) u8);", "/// I.", "pub i: u8,"]);
}

/// The files of the core, without their tests.
fn core() -> impl Iterator<Item = (PathBuf, String)> {
    let is_core = |file: &PathBuf| file.starts_with("replicator/src") || file.starts_with("replicator/types/src");
    rust().into_iter().filter(move |file| is_core(file) && !is_test(file)).map(|file| {
        let code = text(&root().join(&file)).split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned();
        (file, code)
    })
}

/// The lines within structs.
fn fields(code: &str) -> impl Iterator<Item = &str> {
    let mut is_within = false;
    code.lines().filter_map(move |line| {
        if line.starts_with(' ') {
            return is_within.then(|| line.trim());
        }
        let (_, rest) = line.split_once("struct ").filter(|_| !line.starts_with("//")).unwrap_or_default();
        is_within = rest.ends_with('{');
        rest.split_once('(').map(|(_, tuple)| tuple)
    })
}

/// The path of the module that a file is.
pub(super) fn module(file: &Path) -> Vec<String> {
    let parts = file.with_extension("").iter().map(|part| part.to_string_lossy().into_owned()).collect::<Vec<_>>();
    parts.into_iter().filter(|part| part != "mod" && part != "lib").collect()
}

/// What the `use` statements of a module name, from the root of its package. Re-exports do not count.
pub(super) fn imports(module: &[String], code: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for statement in format!("\n{code}").split("\nuse ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let mut open = vec![module.to_vec()];
        for piece in statement.split_inclusive(['{', '}', ',']) {
            let mut path = open.last().cloned().unwrap_or_default();
            let named = piece.trim_end_matches(['{', '}', ',']).split_whitespace().next().unwrap_or_default();
            for segment in named.split("::") {
                match segment {
                    "crate" => path.clear(),
                    "super" => drop(path.pop()),
                    "self" | "" => {}
                    name => path.push(name.into()),
                }
            }
            if piece.ends_with('{') {
                open.push(path);
            } else if !named.is_empty() {
                found.push(path);
            }
            if piece.ends_with('}') {
                open.pop();
            }
        }
    }
    found
}

/// What a module re-exports: the path under which others import it, and the path that it has.
pub(super) fn reexports(module: &[String], code: &str) -> Vec<(Vec<String>, Vec<String>)> {
    let code = ["pub use ", "pub(crate) use ", "pub(super) use "]
        .iter()
        .fold(code.replace("\nuse ", "\n"), |code, public| code.replace(&format!("\n{public}"), "\nuse "));
    let exported = |path: Vec<String>| Some(([module, path.last_chunk::<1>()?].concat(), path));
    imports(module, &code).into_iter().filter_map(exported).collect()
}
