//! The configurations in the documentation are accepted unchanged.

use std::{collections::BTreeMap, fs, path::Path};

use config::{Dynamic, Service, Services, parse};

/// The pages with examples, below `docs/`.
const PAGES: [&str; 8] = [
    "reference/configuration.md",
    "start/production.md",
    "guides/archival.md",
    "guides/cassandra.md",
    "guides/databases.md",
    "guides/visibility.md",
    "start/running.md",
    "guides/tls.md",
];

/// Where a page shows a part of a file, the rest comes from here.
const REST: &str = include_str!("../../../../deploy/cluster-a.yaml");

#[test]
fn examples_are_accepted() {
    let mut whole = 0;
    for example in PAGES.iter().flat_map(|name| examples(&page(name))) {
        let own = sections(&example);
        if own.keys().any(|key| key.contains('.')) {
            let (_, notices) = Dynamic::parse(&example).unwrap_or_else(|problems| panic!("{problems:?} in\n{example}"));
            assert!(notices.is_empty(), "{notices:?} in\n{example}");
            continue;
        }
        // A file for a multi-process cluster must be valid for each process.
        let is_for_several = own.contains_key("services");
        whole += usize::from(is_for_several);
        let processes: Vec<Option<Services>> = match is_for_several {
            true => Service::ALL.iter().map(|service| Some([*service].into_iter().collect())).collect(),
            false => vec![None],
        };
        let mut file = sections(REST);
        file.extend(own);
        let file: String = file.into_values().collect();
        for services in processes {
            parse(&file, services).unwrap_or_else(|problems| panic!("{services:?}: {problems:?} in\n{file}"));
        }
    }
    assert_eq!(whole, 1, "the page about running clusters shows a whole file");
}

#[test]
fn dynamic_keys_are_known() {
    let reference = page("reference/configuration.md");
    let (_, table) = reference.split_once("## Dynamic configuration").expect("the section");
    let keys = table.lines().filter_map(|line| line.strip_prefix("| `")?.split_once('`').map(|(key, _)| key));
    let keys: Vec<&str> = keys.filter(|key| key.contains('.')).collect();
    assert!(keys.len() >= 20, "{keys:?}");
    for key in keys {
        // Most values are numbers; the others are booleans, durations, string lists and retry policies.
        let read = |value: &str| Dynamic::parse(&format!("{key}: [{{value: {value}}}]"));
        let values = ["1", "1000000", "true", "1s", "['a']", "{MaximumAttempts: 1}"];
        let (_, notices) = values.into_iter().find_map(|value| read(value).ok()).expect(key);
        assert!(notices.is_empty(), "{key}: {notices:?}");
    }
}

/// Pages are read at run time, so that an edit of the manual compiles nothing.
fn page(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(name)).expect(name)
}

/// The blocks of YAML in a page.
fn examples(page: &str) -> Vec<String> {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix("yaml\n")).map(str::to_owned).collect()
}

/// The lines of a file, grouped by top-level key.
fn sections(file: &str) -> BTreeMap<String, String> {
    let mut sections = BTreeMap::new();
    let mut key = String::new();
    for line in file.lines().filter(|line| !line.starts_with('#')) {
        if !line.starts_with(char::is_whitespace)
            && let Some((name, _)) = line.split_once(':')
        {
            key = name.to_owned();
        }
        let text: &mut String = sections.entry(key.clone()).or_default();
        text.push_str(line);
        text.push('\n');
    }
    sections
}
