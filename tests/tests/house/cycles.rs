//! No files of the server import each other in a circle, so each can be read after those that it uses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{
    none,
    order::is_test,
    root, rust,
    structure::{imports, module, reexports},
    text,
};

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
        for cycle in graph.keys().filter_map(|start| shortest_cycle(&graph, start)) {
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
