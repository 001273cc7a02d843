//! A standby whose database has lost rows reports that, and copies them back, without any command.

use std::process::Command;

use tests::{
    cli::{self, meridian_at},
    quorum::Quorum,
    wait,
};

#[test]
fn runs_that_were_deleted_from_a_stopped_standby_are_reported_and_copied_back() {
    let mut clusters = Quorum::start("anti-entropy");
    let (at_a, at_b) = (clusters.a.address(0).to_owned(), clusters.b.address(0).to_owned());
    let workflow = |words: &[&str]| drop(cli::temporal(&at_a, &[&["workflow"], words, &["-n", "shop"]].concat()).ok());
    for id in ["open", "closed", "intact"] {
        workflow(&["start", "--type=T", "--task-queue=q", "--workflow-id", id]);
    }
    workflow(&["terminate", "-w", "closed"]);
    let _ = meridian_at(&at_a, "replication verify shop").ok();

    let _ = clusters.b.stop();
    let deleted = Command::new("python3").args(["-c", DELETE]).arg(clusters.b.folder().join("cluster-b.db")).status();
    assert!(deleted.expect("run python3").success());
    clusters.b.restart();

    for at in [&at_b, &at_a] {
        let status = wait::until("the repair to be reported", || {
            let status = meridian_at(at, "status -o json").json();
            let findings = status["findings"].to_string();
            findings.contains("Cluster b lacked events of 2 runs in namespace shop").then_some(status).ok_or(findings)
        });
        let shop = status["namespaces"].as_array().expect("namespaces").iter().find(|it| it["name"] == "shop");
        assert!(shop.expect("it is listed")["verified_at"].is_string(), "{status}");
    }
    let _ = meridian_at(&at_a, "replication verify shop").ok();
    workflow(&["signal", "-w", "open", "--name", "go"]);
    let _ = meridian_at(&at_b, "replication verify shop").ok();
}

const DELETE: &str = "
import sqlite3, sys
c = sqlite3.connect(sys.argv[1])
rows = c.execute(\"SELECT DISTINCT row FROM name WHERE workflow IN ('open', 'closed')\").fetchall()
assert len(rows) == 2
c.executemany('DELETE FROM node WHERE seq IN (SELECT seq FROM node_at WHERE tree = ?)', rows)
c.executemany('DELETE FROM node_at WHERE tree = ?', rows)
for table in 'item', 'start', 'run', 'name':
    c.executemany(f'DELETE FROM {table} WHERE row = ?', rows)
# Nothing refers to the runs any more. So the scrubber cannot miss them, and only the comparison can.
for workflow in 'open', 'closed':
    c.execute('DELETE FROM visibility WHERE workflow = ?', [workflow])
    c.execute('DELETE FROM task WHERE instr(body, CAST(? AS BLOB))', [workflow])
c.commit()
";
