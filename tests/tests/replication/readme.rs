//! Runs the commands of the README, as they are written.

use std::{path::Path, process::Command};

use tests::{provision, server::Server};

#[test]
fn the_commands_of_the_readme_work() {
    let server = Server::meridian("readme", 2, &[]);
    // This server stands for the first; the others are the demo's test, this test run, and the path that `run` sets.
    let elsewhere = ["cargo run --bin meridian -- dev", "cargo run --bin meridian -- demo", "tests/run", "PATH="];
    let readme = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md")).expect("README");
    let lines = Vec::from_iter(commands(&readme).filter(|line| !elsewhere.iter().any(|it| line.starts_with(it))));
    assert!(lines.len() >= 5, "{lines:?}");
    lines.iter().for_each(|line| run(line, server.address(0), server.folder()));
}

/// The lines of a document's shell examples.
fn commands(document: &str) -> impl Iterator<Item = &str> {
    let examples = document.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    examples.flat_map(str::lines).map(str::trim).filter(|line| !line.is_empty())
}

/// Runs a line in a shell. It must succeed, or end with the exit code that its comment names.
fn run(line: &str, address: &str, folder: &Path) {
    let [ours, theirs] =
        [provision::meridian(), provision::temporal()].map(|it| it.parent().expect("a folder").display().to_string());
    let mut shell = Command::new("sh");
    shell
        .args(["-c", line])
        .env("PATH", format!("{ours}:{theirs}:/usr/bin:/bin"))
        .env("TEMPORAL_ADDRESS", address)
        .current_dir(folder);
    let output = shell.output().expect("run sh");
    let is_expected = output.status.code().is_some_and(|code| code == 0 || line.contains(&format!("exit code {code}")));
    assert!(
        is_expected,
        "{line}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
