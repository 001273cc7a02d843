//! Runs the commands of the README and of the disaster recovery runbook, as they are written.

use std::{
    fs,
    path::Path,
    process::Command,
    time::{Duration, UNIX_EPOCH},
};

use tests::{
    cli::{self, meridian_at},
    pair, provision,
    proxy::Proxy,
    quorum::Quorum,
    server::Server,
    wait,
};

/// The lines of a document's shell examples, each with the heading above it.
fn commands(document: &str) -> Vec<(String, String)> {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(document)).expect("a document");
    let (mut heading, mut is_shell, mut commands) = ("", false, Vec::new());
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if line.starts_with("```") {
            is_shell = line == "```sh";
        } else if is_shell {
            commands.push((heading.to_owned(), line.to_owned()));
        } else if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        }
    }
    commands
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

#[test]
fn the_commands_of_the_readme_work() {
    let server = Server::meridian("readme", 2, &[]);
    // This server stands for the first; the others are the demo's test, this test run, and the path that `run` sets.
    let elsewhere = ["cargo run --bin meridian -- dev", "cargo run --bin meridian -- demo", "tests/run", "PATH="];
    let lines = Vec::from_iter(
        commands("README.md").into_iter().filter(|(_, line)| !elsewhere.iter().any(|it| line.starts_with(it))),
    );
    assert!(lines.len() >= 5, "{lines:?}");
    lines.iter().for_each(|(_, line)| run(line, server.address(0), server.folder()));
}

#[test]
fn the_runbook_leads_through_each_disaster() {
    let (mut quorum, links) = Quorum::with_links("runbook");
    ["bank", "billing"].iter().for_each(|name| pair::register(&quorum.a, name));
    let (at_a, at_b) = (quorum.a.address(0).to_owned(), quorum.b.address(0).to_owned());
    let until_status = |code| wait::until_eq(&Some(code), || meridian_at(&at_b, "status --exit-code").code);
    let signal = |address: &str| {
        drop(cli::temporal(address, &["workflow", "signal", "-n", "bank", "-w", "one", "--name", "s"]).ok())
    };
    let _ = cli::temporal(&at_a, &["workflow", "start", "-n", "bank", "--type=T", "--task-queue=q", "-w", "one"]).ok();
    // The window of the scheduled drill must not be open during the test.
    let day = (UNIX_EPOCH.elapsed().expect("after 1970") + Duration::from_secs(3 * 86_400)).as_secs() / 86_400 % 7;
    let day = ["Thu/", "Fri/", "Sat/", "Sun/", "Mon/", "Tue/", "Wed/"][usize::try_from(day).expect("a weekday")];
    let (all, mut headings) = (commands("docs/guides/disaster-recovery.md"), Vec::new());
    for section in all.chunk_by(|one, other| one.0 == other.0) {
        let heading = section[0].0.as_str();
        headings.push(heading);
        match heading {
            "Choose RPO and RTO"
            | "Be prepared"
            | "Leave a region that is still up"
            | "A region is up, but its workers fail" => until_status(0),
            "A region is down" => {
                until_status(0);
                quorum.a.kill();
                wait::until("the outage", || {
                    meridian_at(&at_b, "status").ok().contains("Cluster a is down").then_some(()).ok_or("no")
                });
            }
            "A region is back" => {
                quorum.a.restart();
                wait::until("a to be back", || {
                    meridian_at(&at_b, "status").ok().contains("meridian failback a").then_some(()).ok_or("no")
                });
            }
            "Split brain" => {
                links.iter().for_each(Proxy::cut);
                let _ = meridian_at(&at_b, "failover bank --to b --force --yes").ok();
                [&at_a, &at_b].into_iter().for_each(|address| signal(address));
                links.iter().for_each(Proxy::heal);
                until_status(0);
            }
            "A restored database" => quorum.a.kill(),
            "A lost database without a backup" => {
                quorum.lose_disk_of_a();
                let _ = meridian_at(&at_b, "evacuate a --force --yes").ok();
                quorum.a.restart();
            }
            "A majority of the quorum is lost" => {
                until_status(0);
                let _ = meridian_at(&at_b, "evacuate a").ok();
                quorum.lose_disk_of_a();
                quorum.witness.lose_disk();
                quorum.a.restart();
                quorum.witness.restart();
                wait::until("the lost majority", || {
                    meridian_at(&at_b, "status").ok().contains("meridian quorum rebuild\n").then_some(()).ok_or("no")
                });
            }
            other => panic!("no situation is set up for the section {other:?}"),
        }
        for (_, line) in section {
            if line.starts_with("meridian server") {
                quorum.a.restart();
                until_status(0);
                wait::until_eq(&Some(0), || meridian_at(&at_a, "status --exit-code").code);
            } else {
                run(&line.replace("a.example:7233", &at_a).replace("Sun/", day), &at_b, quorum.a.folder());
            }
        }
    }
    assert_eq!(headings.len(), 10, "{headings:?}");
    let history = cli::temporal(&at_a, &["workflow", "show", "-n", "bank", "-w", "one"]).ok();
    assert_eq!(history.matches("WorkflowExecutionSignaled").count(), 2, "{history}");
}
