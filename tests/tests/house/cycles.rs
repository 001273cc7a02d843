//! No files or folders of the server import each other in a circle, so each can be read after those that it uses.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::Path,
};

use serde_json::Value;

use super::{
    metadata, none,
    order::is_test,
    root, rust,
    structure::{imports, module, reexports},
    text,
};

/// The folders of `cluster/`, from the lowest layer to the highest.
const LAYERS: [&str; 7] = ["base", "transport", "storage", "services", "runtime", "control_plane", "tools"];

/// For each module, the others that it imports.
type Graph = BTreeMap<String, BTreeSet<String>>;

#[test]
fn the_server_has_no_import_cycles() {
    let mut findings = Vec::new();
    let (all, mut edges) = (rust(), 0);
    let libraries = all.iter().filter(|file| file.starts_with("cluster") && file.ends_with("src/lib.rs"));
    for package in libraries.filter_map(|lib| lib.parent()?.to_str()) {
        let files = all.iter().filter(|file| !is_test(file));
        let files = files.filter_map(|file| Some((module(file.strip_prefix(package).ok()?), text(&root().join(file)))));
        let graph = graph(&files.collect());
        edges += graph.values().map(BTreeSet::len).sum::<usize>();
        for cycle in cycles(&graph).chain(cycles(&between_siblings(&graph))) {
            findings.push(format!("{package}: {cycle}; move what they share into a module of its own"));
        }
    }
    assert!(0 < edges, "no imports were found");
    none(&findings);
}

#[test]
fn a_cycle_of_three_files_is_found() {
    let files =
        [("a", "use crate::b::B;"), ("b", "use crate::{c::C, d};"), ("c", "use super::a::A;"), ("d", "use std::fs;")];
    let graph = graph(&files.into_iter().map(|(name, code)| (vec![name.to_owned()], code.to_owned())).collect());
    assert_eq!(shortest_cycle(&graph, "a").as_deref(), Some("a -> b -> c -> a"));
    assert_eq!(shortest_cycle(&graph, "d"), None);
}

#[test]
fn a_cycle_of_two_folders_is_found() {
    let files = [("a::x", "b::x"), ("b::y", "a::y"), ("a", "a::x")];
    let graph = Graph::from(files.map(|(from, to)| (from.into(), [to.into()].into())));
    assert_eq!(cycles(&graph).next(), None);
    assert_eq!(cycles(&between_siblings(&graph)).next().as_deref(), Some("a -> b -> a"));
}

#[test]
fn the_folders_of_the_server_are_layers() {
    let layer = |path: &Value| {
        let folder = Path::new(path.as_str()?).strip_prefix(root().join("cluster")).ok()?.parent()?.iter().next()?;
        Some(LAYERS.iter().position(|layer| *layer == folder).unwrap_or_else(|| panic!("{path} is in no layer")))
    };
    let (metadata, mut findings, mut seen) = (metadata(), Vec::new(), BTreeSet::new());
    for package in metadata["packages"].as_array().expect("packages") {
        let Some(own) = layer(&package["manifest_path"]) else { continue };
        seen.insert(own);
        for used in package["dependencies"].as_array().expect("dependencies") {
            if Some(own) < layer(&used["path"]) {
                findings.push(format!("{} depends on {}, which is in a higher layer", package["name"], used["name"]));
            }
        }
    }
    assert_eq!(seen.len(), LAYERS.len(), "a layer has no package");
    none(&findings);
}

/// Lifts each import to the two entries of one folder that it connects: from `a::x -> b::y` to `a -> b`.
fn between_siblings(graph: &Graph) -> Graph {
    let mut lifted = Graph::new();
    for (from, to) in graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to))) {
        let [from, to] = [from, to].map(|path| Vec::from_iter(path.split_terminator("::")));
        if let Some(depth) = from.iter().zip(&to).position(|(one, other)| one != other) {
            lifted.entry(from[..=depth].join("::")).or_default().insert(to[..=depth].join("::"));
        }
    }
    lifted
}

fn cycles(graph: &Graph) -> impl Iterator<Item = String> {
    graph.keys().filter_map(|start| shortest_cycle(graph, start))
}

/// The imports between these files. Only those at the top level of a file count, so those of its tests do not.
fn graph(files: &BTreeMap<Vec<String>, String>) -> Graph {
    let exported: BTreeMap<_, _> = files.iter().flat_map(|(module, code)| reexports(module, code)).collect();
    let file_of = |mut path: Vec<String>| {
        while let Some(origin) = exported.get(&path).filter(|origin| **origin != path && !files.contains_key(&path)) {
            path.clone_from(origin);
        }
        while !path.is_empty() && !files.contains_key(&path) {
            path.pop();
        }
        path
    };
    let mut graph = Graph::new();
    for (from, code) in files {
        let imported = imports(from, code).into_iter().map(file_of).filter(|to| to != from);
        graph.insert(from.join("::"), imported.map(|to| to.join("::")).collect());
    }
    graph
}

/// The shortest chain of imports that leads from a module back to it.
fn shortest_cycle(graph: &Graph, start: &str) -> Option<String> {
    let (mut queue, mut visited) = (VecDeque::from([(start, start.to_owned())]), BTreeSet::new());
    while let Some((last, chain)) = queue.pop_front() {
        for next in graph.get(last).into_iter().flatten() {
            let chain = format!("{chain} -> {next}");
            if next == start {
                return Some(chain);
            }
            if visited.insert(next) {
                queue.push_back((next.as_str(), chain));
            }
        }
    }
    None
}
