//! The console during a real outage: the first page says what is down, and an operator evacuates it and fails back.

use tests::{
    browser::Browser,
    cli::{self, meridian_at},
    pages::http,
    pair, provision,
    quorum::Quorum,
};

/// Saves the open page as it looks on a desktop and on a phone, and checks that it fits both.
fn look(browser: &mut Browser, name: &str) {
    for width in [375, 1280] {
        browser.picture(width, &provision::scratch(&format!("console-{name}-{width}")).join("page.png"));
        assert!(!browser.overflows(), "{name} on a screen that is {width} wide");
    }
}

fn look_at_all(browser: &mut Browser, console: &str, state: &str) {
    for (path, name, title) in [
        ("", "overview", "Clusters"),
        ("/charts", "charts", "Replication lag"),
        ("/doctor", "doctor", "Would a failover work?"),
        ("/clusters/a/evacuate", "evacuate", "Evacuate a"),
        ("/namespaces/mail", "namespace", "Edit the policy"),
        ("/namespaces/mail/plan?to=b", "plan", "Fail over mail to b"),
        ("/namespaces/mail/policy?mode=automatic&order=a,b&durability=remote&stay=5m", "policy", "After the change"),
        ("/namespaces/mail/workflows", "workflows", "letter-1"),
        ("/namespaces/mail/diverged", "conflicts", "Conflicts in mail"),
        ("/drills", "drills", "Schedules"),
        ("/drill-plan?cluster=a", "drill-plan", "A drill evacuates"),
        ("/migrations", "migrations", "No Temporal cluster"),
        ("/quarantine", "quarantine", "No tasks"),
        ("/journal", "journal", "Subject"),
        ("/usage", "usage", "letter-1"),
        ("/hosts", "hosts", "Services"),
    ] {
        browser.open(&format!("{console}{path}"));
        browser.reads(&[title]);
        browser.shows("canvas", if name == "charts" { 3 } else { 0 });
        look(browser, &format!("{state}-{name}"));
    }
}

#[test]
fn an_operator_sees_an_outage_evacuates_the_cluster_and_fails_back() {
    let binary = Browser::installed();
    let (mut quorum, links) = Quorum::with_links("console-outage");
    ["mail", "billing"].iter().for_each(|name| pair::register(&quorum.a, name));
    let (at_a, at_b) = (quorum.a.address(0).to_owned(), quorum.b.address(0).to_owned());
    let signal = |address: &str| {
        cli::temporal(address, &["workflow", "signal", "-n", "mail", "-w", "letter-1", "--name", "s"]).ok()
    };
    let _ = cli::temporal(
        &at_a,
        &["workflow", "start", "-n", "mail", "--type=Send", "--task-queue=q", "--workflow-id", "letter-1"],
    )
    .ok();
    let (mut browser, console) =
        (Browser::start(&binary, "console-outage-browser"), format!("http://{}/console", http(&at_b)));

    browser.open(&format!("{console}/namespaces/shop/policy"));
    browser.fill("mode", "recommend");
    browser.click("Review");
    browser.reads(&["After the change", "I accept: A forced or automatic failover loses"]);
    browser.click_id("sure");
    browser.click("Set the policy");
    browser.reads(&["Active in a", "the quorum recommends it, in the order a, b"]);

    browser.open(&format!("{console}/drill-plan?cluster=a&patterns=mail"));
    browser.reads(&["the writes of 1 namespace pause twice"]);
    browser.fill("stay", "1s");
    browser.click_id("sure");
    browser.click("Start the drill");
    browser.reads(&["✓ passed", "0 signals lost"]);
    browser.open(&console);
    browser.reads(&["Nothing is down: 3 namespaces served."]);
    look_at_all(&mut browser, &console, "healthy");

    // The last write of a does not get out.
    browser.open(&console);
    links[0].cut();
    let _ = signal(&at_a);
    quorum.a.kill();
    browser.reads(&[
        "a is down; unknown: 3 namespaces.",
        "▲ unknown cluster a does not respond",
        "meridian evacuate a --force",
    ]);
    look_at_all(&mut browser, &console, "outage");
    browser.open(&console);
    browser.set_dark(true);
    browser.reads(&["a is down;"]);
    look(&mut browser, "outage-dark");
    browser.click_id("remedy-peers-a");
    browser
        .reads(&["3 namespaces would move", "I accept the loss. Cluster a does not respond, so the loss is unknown"]);
    browser.shows("#graceful", 0);
    browser.click_id("sure");
    browser.click_id("forced");
    browser.reads(&["The forced evacuation of cluster a has ended", "3 of 3 namespaces moved"]);
    look(&mut browser, "evacuation");
    let _ = signal(&at_b);
    browser.open(&format!("{console}/charts"));
    browser.reads(&["a to b, forced", "unknown until a is back"]);

    links[0].heal();
    quorum.a.restart();
    browser.reads(&["1 task arrived late"]);
    look(&mut browser, "charts-dark");
    browser.set_dark(false);
    browser.open(&console);
    browser.click_id("remedy-evacuation-a");
    browser.reads(&["Fail back to a", "Nothing is lost."]);
    look(&mut browser, "failback");
    browser.click("Move 3 namespaces gracefully");
    browser.reads(&["The failback to cluster a has ended", "3 of 3 namespaces moved"]);
    let _ = meridian_at(&at_b, "replication verify mail").ok();

    browser.open(&format!("{console}/namespaces/mail/workflows?query=Nonsense"));
    browser.reads(&["✕"]);
    browser.fill("query", "WorkflowType = 'Send'");
    browser.click("Search");
    browser.click_id("workflow-letter-1");
    browser.reads(&["Branches", "Events that lost to version"]);
    browser.shows(".workflow-picture .wp-branch", 1);
    look(&mut browser, "branches");

    browser.open(&console);
    browser.reads(&["Nothing is down"]);
    quorum.b.kill();
    browser.reads(&["this page is out of date"]);
}
