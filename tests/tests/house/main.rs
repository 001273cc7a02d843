//! House rules: repository-wide rules that no compiler checks. Each says why, and what to do about a finding.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

mod cycles;
mod documents;
mod errors;
mod labels;
mod order;
mod releases;
mod structure;

/// The workspace packages that each package may depend on, for any purpose. `docs/internals/packages.md` says why.
const MAY_DEPEND_ON: &[(&str, &[&str])] = &[
    ("proto", &[]),
    ("replicator-types", &["proto"]),
    ("replicator", &["proto", "replicator-types"]),
    ("config", &["replicator-types"]),
    ("authorization", &["config"]),
    ("tls", &["config", "environment"]),
    ("environment", &["replicator-types"]),
    ("watch", &[]),
    ("channel", &["environment"]),
    ("sqlite-vfs", &[]),
    ("matching", &["environment", "proto", "replicator-types"]),
    (
        "store",
        &[
            "environment",
            "proto",
            "replicator-types",
            "scratch-mariadb",
            "scratch-ports",
            "scratch-postgres",
            "scratch-servers",
            "sqlite-vfs",
        ],
    ),
    ("web", &["config", "tls"]),
    (
        "visibility",
        &[
            "config",
            "environment",
            "proto",
            "replicator",
            "requirements",
            "scratch-mariadb",
            "scratch-postgres",
            "scratch-servers",
            "store",
            "web",
        ],
    ),
    ("archive", &["config", "proto", "replicator", "store", "web"]),
    ("integrity", &["replicator", "store"]),
    ("quorum", &["proto", "replicator-types"]),
    ("failover-client", &["proto", "replicator-types"]),
    (
        "procedures",
        &["channel", "config", "failover-client", "proto", "replicator-types", "reports", "os", "temporal-client"],
    ),
    ("membership", &["config", "environment", "proto", "replicator-types", "store", "watch"]),
    ("temporal-client", &["channel", "proto", "replicator-types"]),
    ("metadata", &["channel", "environment", "proto", "replicator-types", "store", "temporal-client", "watch"]),
    ("history", &["channel", "environment", "membership", "metadata", "proto", "replicator", "store", "watch"]),
    ("host-calls", &["membership", "proto", "replicator-types", "watch"]),
    (
        "frontend",
        &[
            "archive",
            "authorization",
            "channel",
            "config",
            "environment",
            "history",
            "host-calls",
            "matching",
            "membership",
            "metadata",
            "nexus",
            "proto",
            "replicator",
            "store",
            "watch",
        ],
    ),
    ("http_api", &["proto"]),
    ("nexus", &["proto", "replicator-types"]),
    ("os", &["replicator-types", "tls"]),
    ("reports", &["channel", "proto", "replicator", "replicator-types"]),
    ("health", &["proto", "replicator-types", "reports"]),
    (
        "adapters",
        &[
            "authorization",
            "config",
            "environment",
            "frontend",
            "membership",
            "replicator",
            "store",
            "os",
            "tls",
            "web",
        ],
    ),
    (
        "observability",
        &["config", "environment", "frontend", "history", "host-calls", "metadata", "proto", "replicator", "tls"],
    ),
    (
        "network",
        &[
            "authorization",
            "config",
            "environment",
            "frontend",
            "membership",
            "metadata",
            "observability",
            "adapters",
            "proto",
            "replicator",
            "os",
            "tls",
        ],
    ),
    (
        "store-manager",
        &[
            "config",
            "environment",
            "frontend",
            "history",
            "host-calls",
            "membership",
            "metadata",
            "observability",
            "adapters",
            "proto",
            "replicator",
            "store",
            "tls",
            "visibility",
        ],
    ),
    (
        "multi-host",
        &[
            "config",
            "environment",
            "frontend",
            "history",
            "host-calls",
            "matching",
            "membership",
            "metadata",
            "store-manager",
            "adapters",
            "proto",
            "replicator",
            "store",
        ],
    ),
    (
        "nexus-calls",
        &[
            "config",
            "environment",
            "frontend",
            "history",
            "metadata",
            "nexus",
            "observability",
            "adapters",
            "proto",
            "replicator",
        ],
    ),
    ("documents", &["environment", "health", "host-calls", "metadata", "proto", "replicator", "store"]),
    ("takeover-readiness", &["metadata", "multi-host", "proto", "replicator", "reports", "temporal-client"]),
    (
        "quorum-driver",
        &[
            "channel",
            "documents",
            "environment",
            "frontend",
            "history",
            "host-calls",
            "membership",
            "metadata",
            "multi-host",
            "adapters",
            "proto",
            "quorum",
            "takeover-readiness",
            "replicator",
            "store",
        ],
    ),
    (
        "damaged-rows",
        &["config", "documents", "environment", "metadata", "proto", "quorum", "quorum-driver", "replicator", "store"],
    ),
    (
        "monitoring",
        &[
            "adapters",
            "channel",
            "config",
            "frontend",
            "observability",
            "procedures",
            "quorum",
            "quorum-driver",
            "store",
            "takeover-readiness",
            "documents",
            "environment",
            "health",
            "host-calls",
            "metadata",
            "multi-host",
            "store-manager",
            "proto",
            "replicator",
        ],
    ),
    (
        "conflict-report",
        &["archive", "environment", "history", "host-calls", "metadata", "multi-host", "proto", "replicator", "store"],
    ),
    (
        "reconciliation",
        &[
            "documents",
            "environment",
            "frontend",
            "history",
            "host-calls",
            "http_api",
            "integrity",
            "metadata",
            "multi-host",
            "proto",
            "takeover-readiness",
            "monitoring",
            "replicator",
            "store",
            "temporal-client",
        ],
    ),
    (
        "failover",
        &[
            "channel",
            "config",
            "documents",
            "environment",
            "failover-client",
            "frontend",
            "health",
            "host-calls",
            "matching",
            "metadata",
            "multi-host",
            "network",
            "observability",
            "conflict-report",
            "reconciliation",
            "monitoring",
            "store-manager",
            "adapters",
            "procedures",
            "proto",
            "quorum",
            "quorum-driver",
            "takeover-readiness",
            "replicator",
            "reports",
            "store",
            "temporal-client",
        ],
    ),
    (
        "cli",
        &[
            "channel",
            "config",
            "failover-client",
            "procedures",
            "proto",
            "replicator-types",
            "reports",
            "scenario",
            "os",
            "temporal-client",
            "tls",
            "workflow-picture",
        ],
    ),
    ("backup-reader", &["integrity", "os", "procedures", "proto", "replicator", "reports", "store"]),
    ("workflow-picture", &["reports"]),
    ("scenario", &["config", "replicator-types"]),
    (
        "scenario-runner",
        &["config", "failover-client", "nexus", "proto", "replicator-types", "reports", "scenario", "workflow-picture"],
    ),
    (
        "local-testbed",
        &[
            "environment",
            "integrity",
            "proto",
            "replicator-types",
            "reports",
            "scenario",
            "scenario-runner",
            "store",
            "os",
        ],
    ),
    (
        "console",
        &[
            "channel",
            "environment",
            "failover-client",
            "procedures",
            "proto",
            "replicator-types",
            "reports",
            "workflow-picture",
        ],
    ),
    ("demo", &["channel", "config", "console", "local-testbed", "os", "proto", "scenario", "scenario-runner"]),
    (
        "cluster",
        &[
            "archive",
            "authorization",
            "backup-reader",
            "channel",
            "cli",
            "config",
            "console",
            "demo",
            "documents",
            "environment",
            "failover",
            "frontend",
            "health",
            "history",
            "host-calls",
            "damaged-rows",
            "http_api",
            "integrity",
            "matching",
            "membership",
            "metadata",
            "multi-host",
            "network",
            "nexus",
            "nexus-calls",
            "observability",
            "conflict-report",
            "reconciliation",
            "monitoring",
            "store-manager",
            "adapters",
            "procedures",
            "proto",
            "quorum",
            "quorum-driver",
            "replicator",
            "reports",
            "scenario",
            "scenario-runner",
            "scratch-ports",
            "store",
            "os",
            "local-testbed",
            "tls",
            "visibility",
        ],
    ),
    ("simulations", &["proto", "quorum", "replicator"]),
    // Whole servers in a simulated world.
    (
        "servers",
        &[
            "seeded-random",
            "cli",
            "cluster",
            "config",
            "membership",
            "proto",
            "quorum",
            "replicator",
            "scenario",
            "scenario-runner",
            "simulations",
            "store",
        ],
    ),
    ("seeded-random", &[]),
    ("model", &["replicator"]),
    ("mutants", &[]),
    ("conversations", &["proto", "replicator", "simulations"]),
    ("simulate", &["conversations", "mutants", "reports", "scenario", "scenario-runner", "servers", "simulations"]),
    // Tests drive real processes, so they need only the wire protocol of what they test.
    ("scratch-ports", &[]),
    ("requirements", &[]),
    ("scratch-postgres", &["requirements", "scratch-ports"]),
    ("scratch-mariadb", &["requirements", "scratch-postgres"]),
    ("scratch-servers", &["requirements", "scratch-ports", "scratch-postgres"]),
    ("tests", &["proto", "requirements", "scratch-mariadb", "scratch-ports", "scratch-postgres", "scratch-servers"]),
    ("bench", &["proto", "scratch-mariadb", "scratch-ports", "scratch-postgres", "scratch-servers", "tests"]),
    ("clock", &[]),
    ("powercut", &[]),
    (
        "workspace-hack",
        &["conversations", "fuzz-targets", "model", "mutants", "servers", "simulations", "store", "tests"],
    ),
    // Everything that parses external input.
    (
        "fuzz-targets",
        &["authorization", "config", "frontend", "history", "http_api", "membership", "proto", "replicator", "store"],
    ),
];

/// Everything that the core links. None of it has a clock, a thread, a socket or a runtime.
const CORE_LINKS: &[&str] = &["bytes", "jiff", "prost", "prost-types", "proto", "replicator-types", "shlex", "uuid"];

/// Everything that the generated messages link.
const MESSAGES_LINK: &[&str] = &["bytes", "prost", "prost-types"];

/// The maximum number of lines in a Rust file. A longer file does several things and should be split.
const MAX_FILE_LINES: usize = 900;

/// The maximum number of lines in `cluster/src`, without tests.
const MAX_PROGRAM_LINES: usize = 6_000;

#[test]
fn packages_depend_only_on_those_below_them() {
    let packages = packages();
    let ours: BTreeSet<&str> = packages.keys().map(String::as_str).collect();
    let allowed: BTreeMap<&str, &[&str]> = MAY_DEPEND_ON.iter().copied().collect();
    let mut findings = Vec::new();
    for (name, dependencies) in &packages {
        let Some(allowed) = allowed.get(name.as_str()) else {
            findings.push(format!(
                "package {name} is new: say in MAY_DEPEND_ON and in docs/internals/packages.md where it stands"
            ));
            continue;
        };
        // A package depends on itself to enable a feature for its own tests.
        let used = dependencies.iter().map(|dependency| dependency.name.as_str()).filter(|used| used != name);
        for used in used.filter(|used| ours.contains(used) && !allowed.contains(used)) {
            findings.push(format!("{name} depends on {used}, which does not stand below it"));
        }
    }
    for gone in allowed.keys().filter(|name| !ours.contains(*name)) {
        findings.push(format!("package {gone} is in MAY_DEPEND_ON and does not exist"));
    }
    none(&findings);
}

/// The package `cluster` only wires a process together, and only its entry point and its commands use the command line.
#[test]
fn the_program_only_wires_packages_together() {
    let (mut lines, mut findings) = (0, Vec::new());
    for file in rust().into_iter().filter(|file| file.starts_with("cluster/src") && !order::is_test(file)) {
        let text = text(&root().join(&file));
        lines += text.split("#[cfg(test)]\nmod ").next().unwrap_or_default().lines().count();
        if text.contains("cli::") && !file.starts_with("cluster/src/commands") && !file.ends_with("entry_point.rs") {
            findings.push(format!("{} uses `cli`: move what it needs to a package below both", file.display()));
        }
    }
    none(&findings);
    assert!(lines <= MAX_PROGRAM_LINES, "cluster/src has {lines} lines: move what is not wiring to a package");
}

#[test]
fn core_and_messages_link_nothing_that_waits() {
    let packages = packages();
    let linked = |package: &str| {
        let always = packages[package].iter().filter(|dependency| !dependency.is_optional && dependency.is_linked);
        always.cloned().collect::<Vec<Dependency>>()
    };
    let mut findings = Vec::new();
    for (package, allowed) in [("replicator", CORE_LINKS), ("replicator-types", CORE_LINKS), ("proto", MESSAGES_LINK)] {
        for Dependency { name, default_features, .. } in linked(package) {
            if !allowed.contains(&name.as_str()) {
                findings.push(format!(
                    "{package} links {name}: what can wait, or can look at the world, cannot be stepped"
                ));
            }
            if default_features {
                findings.push(format!("{package} takes {name} with its default features, which bring std"));
            }
        }
    }
    none(&findings);
}

#[test]
fn core_and_messages_do_without_std() {
    let mut findings = Vec::new();
    for (file, attribute) in [
        ("replicator/src/lib.rs", "#![no_std]"),
        ("replicator/types/src/lib.rs", "#![no_std]"),
        ("proto/src/lib.rs", r#"#![cfg_attr(not(feature = "grpc"), no_std)]"#),
    ] {
        if !text(&root().join(file)).lines().any(|line| line == attribute) {
            findings
                .push(format!("{file} must say {attribute}: with std a clock, a thread or a seeded hasher compiles"));
        }
    }
    for file in rust().into_iter().filter(|file| file.starts_with("replicator")) {
        let text = text(&root().join(&file));
        let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        for (index, _) in lines.iter().enumerate().filter(|(_, line)| line.starts_with("extern crate std")) {
            if index == 0 || lines[index - 1] != "#[cfg(test)]" {
                findings.push(format!("{}: `extern crate std` is for tests, behind #[cfg(test)]", file.display()));
            }
        }
    }
    none(&findings);
}

#[test]
fn files_are_short_enough_to_read() {
    let lines = |file: &PathBuf| text(&root().join(file)).lines().count();
    let long = rust().into_iter().map(|file| (lines(&file), file)).filter(|(lines, _)| *lines > MAX_FILE_LINES);
    let findings = long.map(|(lines, file)| {
        format!(
            "{} has {lines} lines, more than {MAX_FILE_LINES}: let a part that owns its state escape",
            file.display()
        )
    });
    none(&findings.collect::<Vec<String>>());
}

/// Test files next to the code they test are exempt: their names say what they are.
#[test]
fn files_begin_with_what_they_are() {
    let of_tests = |file: &PathBuf| file.to_string_lossy().ends_with("tests.rs");
    let silent = rust().into_iter().filter(|file| !of_tests(file) && !text(&root().join(file)).starts_with("//! "));
    let findings = silent.map(|file| format!("{} begins with no `//! ` line: say what it is", file.display()));
    none(&findings.collect::<Vec<String>>());
}

#[test]
fn nothing_points_outside_the_repository() {
    let foreign = [concat!("/wo", "rk/"), concat!("/ro", "ot/"), concat!("/ho", "me/"), concat!("../sha", "red")];
    let mut findings = Vec::new();
    for file in files().into_iter().filter(|file| file.extension().is_none_or(|extension| extension != "bin")) {
        for (number, line) in text(&root().join(&file)).lines().enumerate() {
            for path in foreign.iter().filter(|path| line.contains(*path)) {
                findings.push(format!("{}:{}: {path} is on nobody else's machine", file.display(), number + 1));
            }
        }
    }
    none(&findings);
}

#[test]
fn no_file_has_the_markers_of_a_merge_conflict() {
    let is_marker = |line: &str| ["<<<<<<<", "|||||||", ">>>>>>>"].contains(&line.split(' ').next().unwrap_or(line));
    let mut findings = Vec::new();
    for file in files() {
        for (number, _) in text(&root().join(&file)).lines().enumerate().filter(|(_, line)| is_marker(line)) {
            findings.push(format!("{}:{}: resolve this merge conflict", file.display(), number + 1));
        }
    }
    none(&findings);
}

/// Known defects are planted only by `simulate power`. Only the build of `tests/run`, which names `workspace-hack`, has them.
#[test]
fn no_ordinary_build_has_planted_defects() {
    const FEATURE: &str = "defects";
    const FORWARD: &[(&str, &[&str])] = &[
        ("replicator-types", &[]),
        ("replicator", &["replicator-types/defects"]),
        ("simulations", &["replicator/defects"]),
        ("simulate", &["simulations/defects"]),
    ];
    let (metadata, mut findings) = (metadata(), Vec::new());
    let default_members = metadata["workspace_default_members"].as_array().expect("default members");
    for package in metadata["packages"].as_array().expect("packages") {
        let name = package["name"].as_str().expect("a name");
        let is_only_for_test_build = name == "workspace-hack" && !default_members.contains(&package["id"]);
        let expected = FORWARD.iter().find(|(forwards, _)| *forwards == name).map(|(_, turns_on)| *turns_on);
        for (feature, turns_on) in package["features"].as_object().expect("features") {
            let turns_on: Vec<&str> = turns_on.as_array().expect("a list").iter().filter_map(Value::as_str).collect();
            let is_known = feature == FEATURE && Some(turns_on.as_slice()) == expected;
            if !is_known && turns_on.iter().any(|on| on.split('/').next_back() == Some(FEATURE)) {
                findings.push(format!("feature {feature} of {name} plants defects"));
            }
        }
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let features = dependency["features"].as_array().expect("features");
            if features.iter().any(|feature| feature == FEATURE) && !is_only_for_test_build {
                findings.push(format!("{name} takes {} with planted defects", dependency["name"]));
            }
        }
    }
    none(&findings);
}

/// An entry of `[dependencies]` or a related table.
#[derive(Clone)]
struct Dependency {
    name: String,
    /// Linked into the binary, and not only into its tests or build script.
    is_linked: bool,
    is_optional: bool,
    default_features: bool,
}

/// Our packages, by name.
fn packages() -> BTreeMap<String, Vec<Dependency>> {
    let metadata = metadata();
    let name = |value: &Value| value["name"].as_str().expect("a name").to_owned();
    let dependency = |value: &Value| Dependency {
        name: name(value),
        is_linked: value["kind"].is_null(),
        is_optional: value["optional"] == true,
        default_features: value["uses_default_features"] == true,
    };
    let dependencies = |package: &Value| {
        package["dependencies"].as_array().expect("dependencies").iter().map(dependency).collect::<Vec<Dependency>>()
    };
    let packages = metadata["packages"].as_array().expect("packages");
    packages.iter().map(|package| (name(package), dependencies(package))).collect()
}

/// The output of `cargo metadata` for the workspace.
fn metadata() -> Value {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version", "1"]).current_dir(root());
    let output = cargo.output().expect("run cargo metadata");
    assert!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON from cargo metadata")
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package lies in the repository")
}

/// The repository's Rust files, relative to its root.
fn rust() -> Vec<PathBuf> {
    files().into_iter().filter(|file| file.extension().is_some_and(|extension| extension == "rs")).collect()
}

/// The repository's files, relative to its root, without built, provisioned or hidden ones.
fn files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![root().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap_or_else(|error| panic!("read {}: {error}", folder.display())) {
            let entry = entry.expect("an entry of a folder");
            let name = entry.file_name().into_string().expect("a name in UTF-8");
            let is_made = ["target", "node_modules", "__pycache__"].contains(&name.as_str())
                || name.starts_with('.') && ![".cargo", ".ci", ".github"].contains(&name.as_str())
                || [".db", ".db-wal", ".db-shm", ".db.lock"].iter().any(|end| name.ends_with(end));
            if is_made {
                continue;
            }
            if entry.file_type().expect("a type of a file").is_dir() {
                folders.push(entry.path());
            } else {
                files.push(entry.path().strip_prefix(root()).expect("below the root").to_owned());
            }
        }
    }
    files.sort();
    assert!(files.len() > 100, "the repository was not found at {}", root().display());
    files
}

fn text(file: &Path) -> String {
    let bytes = fs::read(file).unwrap_or_else(|error| panic!("read {}: {error}", file.display()));
    String::from_utf8_lossy(&bytes).into_owned()
}

#[track_caller]
fn none(findings: &[String]) {
    assert!(findings.is_empty(), "\n{}\n", findings.join("\n"));
}

/// Cargo only warns when it skips a patch. sqlx would then trust every public CA in addition to a `caFile`.
#[test]
fn the_list_of_authorities_that_sqlx_bundles_is_the_empty_one() {
    let lock = include_str!("../../../Cargo.lock");
    let entries: Vec<_> = lock.split("[[").filter(|entry| entry.contains("name = \"webpki-roots\"")).collect();
    assert!(matches!(entries[..], [only] if !only.contains("source = ")), "{entries:?}");
}
