//! The console in a headless browser: an operator fails a namespace over, is refused a failover, and handles a
//! quarantined task.

use std::thread;

use serde_json::json;
use tests::{
    browser::Browser,
    cli,
    pages::{self, http},
    pair::{self, Keep},
    provision,
    raw::Client,
    server::Server,
    wait,
};

#[test]
fn an_operator_fails_namespaces_over_and_handles_quarantine() {
    let binary = Browser::installed();
    let [a, mut b] = pair::start("console", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let start = ["workflow", "start", "-n", "shop", "--type=T", "--task-queue=q", "--workflow-id", "order-1"];
    let _ = cli::temporal(a.address(0), &start).ok();
    let known = ["workflow", "describe", "-n", "shop", "-w", "order-1"];
    wait::until("the workflow on b", || cli::temporal(b.address(0), &known).success.then_some(()).ok_or("not yet"));

    let mut browser = Browser::start(&binary, "console-browser");
    let (at_a, at_b) =
        (format!("http://{}/console", http(a.address(0))), format!("http://{}/console", http(b.address(0))));
    browser.open(&at_a);
    browser.reads(&["Namespaces", "shop", "active", "standby", "up to date"]);
    browser.click_id("shop");
    browser.reads(&["Active in a at failover version 1."]);
    browser.click_id("to-b");
    browser.reads(&["A graceful failover is safe", "b has all data (RPO 0)"]);
    browser.click("Fail over gracefully");
    // The page refreshes by itself.
    browser.reads(&["Failover of shop to b", "The namespace is active in b. Writes paused for"]);
    browser.click_id("back");
    browser.reads(&["Active in b at failover version 2."]);

    browser.click_id("workflows");
    browser.open(&format!("{at_a}/namespaces/shop/workflows?id=order-1"));
    browser.reads(&["T, running", "1@a", "current"]);
    browser.open(&format!("{at_a}/namespaces/shop/diverged"));
    browser.reads(&["No conflicts."]);

    // Corrupt a row, as a bad disk would: replication tasks for that run are then quarantined.
    let _ = cli::meridian(&["failover", "shop", "--to", "a", "--address", a.address(0)]).ok();
    let _ = b.stop();
    b.damage_for_good("order-1", "");
    b.restart();
    let signal = ["workflow", "signal", "-n", "shop", "-w", "order-1", "--name", "s"];
    let _ = cli::temporal(a.address(0), &signal).ok();
    browser.open(&format!("{at_b}/quarantine"));
    browser.reads(&["order-1", "Retry", "Skip"]);

    // A failover that would lose data is refused.
    browser.open(&format!("{at_a}/namespaces/shop/plan?to=b"));
    browser.reads(&["A graceful failover is blocked"]);
    browser.click("Fail over gracefully");
    browser.reads(&["Refused", "quarantine"]);

    browser.open(&format!("{at_b}/quarantine"));
    browser.reads(&["Retry"]);
    browser.click("Retry");
    browser.reads(&["order-1", "Skip"]);
    let listed = cli::meridian(&["replication", "quarantine", "list", "-o", "json", "--address", b.address(0)]).json();
    let task = listed["tasks"][0]["task"].as_str().expect("a task").to_owned();
    browser.click_id(&format!("skip-{task}"));
    browser.reads(&["are lost in this cluster"]);
    browser.click("Skip task");
    browser.reads(&["No tasks are in quarantine."]);
    for (page, name) in [
        ("", "namespaces"),
        ("/namespaces/shop", "namespace"),
        ("/namespaces/shop/workflows?id=order-1", "workflow"),
        ("/journal", "journal"),
        ("/hosts", "hosts"),
        ("/drills", "drills"),
    ] {
        browser.open(&format!("{at_a}{page}"));
        browser.reads(&["Meridian"]);
        for width in [1280, 375] {
            browser.picture(width, &provision::scratch(&format!("console-{name}-{width}")).join("page.png"));
            assert!(!browser.overflows(), "{name} on a screen that is {width} wide");
        }
    }
}

#[test]
fn an_operator_moves_a_prefix_and_brings_it_back() {
    let binary = Browser::installed();
    let [a, b] = pair::start_forwarding_all("console-shares", Keep::OnDisk);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    let mut browser = Browser::start(&binary, "console-shares-browser");
    let shop = format!("http://{}/console/namespaces/shop", http(a.address(0)));
    browser.open(&shop);
    browser.fill("prefix", "eu-");
    browser.click("Plan to move these workflows");
    browser.reads(&["The selection (prefix \"eu-\") is active in a"]);
    browser.click("Fail over gracefully");
    browser.reads(&["The selection (prefix \"eu-\") is active in b. Writes paused for"]);
    browser.click_id("back");
    browser.reads(&["Split", "b has prefix \"eu-\""]);
    browser.open(&format!("{shop}/plan?from=b&to=a"));
    browser.click("Fail over gracefully");
    browser.reads(&["The selection (prefix \"eu-\") is active in a."]);
    browser.open(&format!("{shop}/plan?to=b&percent=0"));
    browser.reads(&["percent: a whole number from 1 to 100 is required"]);
}

#[test]
fn an_operator_moves_a_group() {
    let binary = Browser::installed();
    let [a, b] = pair::start_forwarding_all("console-group", Keep::OnDisk);
    pair::join(&a, &b);
    for name in ["payments", "shop"] {
        pair::register(&a, name);
    }
    let _ = cli::meridian_at(a.address(0), "group set checkout payments shop").ok();
    let mut browser = Browser::start(&binary, "console-group-browser");
    let plan = |to: &str| format!("http://{}/console/namespaces/shop/plan?to={to}", http(a.address(0)));

    browser.open(&plan("b"));
    browser.reads(&["Group checkout moves as one, in this order: payments, shop."]);
    browser.click("Fail over gracefully");
    browser.reads(&[
        "Namespace payments is active in b. Writes paused for",
        "Namespace shop is active in b. Writes paused for",
    ]);

    browser.open(&plan("a"));
    browser.click_id("alone");
    browser.click("Fail over gracefully");
    browser.reads(&["The namespace is active in a. Writes paused for"]);

    // The region of `payments` is lost. The group is forced together again, and `shop` is in its place already.
    drop(b);
    let form = "to=a&how=forced&sure=yes";
    let headers = [("sec-fetch-site", "same-origin")];
    assert_eq!(pages::ask(&http(a.address(0)), "POST", "/console/namespaces/shop/move", &headers, form).0, 303);
    let (_, page) = pages::page(&http(a.address(0)), "/console/namespaces/shop/move");
    assert!(page.contains("Namespace payments is active in a at failover version"), "{page}");
    assert!(!page.contains("Namespace shop"), "{page}");
}

#[test]
fn many_namespaces_and_strange_names_stay_usable() {
    let binary = Browser::installed();
    let server = Server::meridian("console-many", 1, &[]);
    let address = server.address(0).to_owned();
    let registering = thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(async {
            let client = Client::connect(&address).await.expect("a client");
            for number in 0..1_000 {
                let name = match number {
                    0 => "<img src=x onerror=document.title='owned'>".to_owned(),
                    number => format!("tenant-{number:04}"),
                };
                let request = json!({"namespace": name, "workflowExecutionRetentionPeriod": "86400s"});
                client.call("RegisterNamespace", request).await.expect("register");
            }
        });
    });
    registering.join().expect("they are registered");
    let mut browser = Browser::start(&binary, "console-many-browser");
    let console = format!("http://{}/console", http(server.address(0)));
    browser.open(&console);
    browser.reads(&["1001 namespaces.", "<img src=x onerror=document.title='owned'>"]);
    browser.click_id("<img src=x onerror=document.title='owned'>");
    browser.reads(&["<img src=x onerror=document.title='owned'>", "is not replicated to another cluster"]);
    browser.open(&format!("{console}?filter=tenant-07&page=2"));
    browser.reads(&["100 namespaces.", "tenant-0799", "Previous page"]);
}

#[test]
fn only_pages_of_the_console_change_anything() {
    let server = Server::meridian("console-guard", 2, &[]);
    let address = http(server.address(0));
    let post = |headers: &[(&str, &str)]| {
        pages::ask(&address, "POST", "/console/namespaces/default/move", headers, "to=b&how=forced")
    };
    let (code, text) = post(&[("sec-fetch-site", "cross-site")]);
    assert_eq!((code, text.contains("changes are accepted only from the console")), (403, true), "{text}");
    assert_eq!(post(&[("origin", "http://elsewhere.example")]).0, 403);
    assert_eq!(post(&[]).0, 403);
    let (code, text) = post(&[("sec-fetch-site", "same-origin")]);
    assert_eq!((code, text.contains("a forced failover must be confirmed")), (409, true), "{text}");
    assert_eq!(pages::page(&address, "/console/nothing").0, 404);
}

#[test]
fn the_root_leads_browsers_to_the_console_and_programs_to_an_error_of_the_api() {
    let server = Server::meridian("console-root", 2, &[]);
    let root = |kinds: &str| pages::ask(&http(server.address(0)), "GET", "/", &[("accept", kinds)], "").0;
    assert_eq!(root("text/html,application/xhtml+xml"), 303);
    assert_eq!(root("application/json"), 404);
}

#[test]
fn workflows_link_to_the_configured_web_ui() {
    let mut server = pair::alone("console-web-ui", Keep::InMemory, "");
    let _ = server.stop();
    server.configure(|text| text.replacen("httpPort:", "webUIURL: 'https://ui.example/', httpPort:", 1));
    server.restart();
    let _ = cli::temporal(server.address(0), &["operator", "namespace", "create", "-n", "shop"]).ok();
    let (code, page) =
        pages::page(&http(server.address(0)), "/console/namespaces/shop/workflows?query=WorkflowId%3D%27a%27");
    let link = "https://ui.example/namespaces/shop/workflows?query=WorkflowId%3D%27a%27";
    assert!(code == 200 && page.contains(link), "{page}");
}
