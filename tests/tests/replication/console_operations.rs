//! The console's traffic and operations: canaries, holds, soft deletions, the protection from deletion, and rewinds.

use serde_json::json;
use tests::{
    browser::Browser,
    cli::{self, meridian_at},
    pages::{self, http},
    pair::{self, Keep},
    raw::Client,
    server::Server,
    wait,
};

fn two_clusters(name: &str) -> [Server; 2] {
    let [a, b] = pair::start_forwarding_all(name, Keep::InMemory);
    pair::join(&a, &b);
    pair::register(&a, "shop");
    wait::until_eq(&200, || pages::page(&http(b.address(0)), "/console/namespaces/shop").0);
    [a, b]
}

fn until_status_has(server: &Server, text: &str) {
    wait::until(text, || {
        let status = meridian_at(server.address(0), "status").ok();
        if status.contains(text) { Ok(()) } else { Err(status) }
    });
}

/// Starts a workflow, and takes its first task as a worker does.
async fn start_and_poll(client: &Client, id: &str) {
    let queue = json!({"name": "q"});
    let start = json!({"namespace": "shop", "workflowId": id, "requestId": id, "workflowType": {"name": "T"},
        "taskQueue": queue, "workflowTaskTimeout": "120s"});
    client.call_with_retries("StartWorkflowExecution", start).await.expect("start");
    let poll = json!({"namespace": "shop", "taskQueue": queue, "identity": "worker"});
    client.call_with_retries("PollWorkflowTaskQueue", poll).await.expect("poll");
}

#[test]
fn an_operator_starts_a_canary_sees_it_everywhere_and_aborts_it() {
    let binary = Browser::installed();
    let [a, b] = two_clusters("console-canary");
    let mut browser = Browser::start(&binary, "console-canary-browser");
    let [at_a, at_b] = [&a, &b].map(|it| format!("http://{}/console", http(it.address(0))));
    browser.open(&at_a);
    browser.reads(&["Cluster a", "standby for 1 namespace", "✓ replicated"]);
    browser.shows("nav [aria-current=page][href='/console']", 1);
    browser.click_id("shop");

    // Without workers, the first step waits for tasks until it is aborted.
    browser.fill("steps", "30,100");
    browser.fill("observe", "10m");
    browser.click("Start canary");
    browser.reads(&["Canary of shop from a to b: running, step 1 of 2 (30 %).", "b has 30 % of all IDs"]);
    until_status_has(&b, "Namespace shop has a canary from a to b: running, step 1 of 2 (30 %).");

    browser.open(&at_b);
    browser.reads(&["Cluster b", "active for a share of 1 namespace; serving this page", "1 split, 1 with a canary"]);
    browser.reads(&["shop (30 % of all IDs)", "a to b, graceful a step of a canary an operator"]);
    browser.click("Abort canary");
    browser.reads(&["handed back, because an operator aborted it.", "Active in a", "b to a, graceful"]);
    wait::until_eq(&false, || meridian_at(a.address(0), "status").ok().contains("has a canary"));

    // The overview follows the loss of a region by itself, and claims nothing about that region.
    browser.open(&at_a);
    browser.reads(&["✓ replicated"]);
    drop(b);
    browser.reads(&["▲ no standby", "▲ lag unknown", "unknown tasks per second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_standby_shows_the_traffic_of_the_active_cluster() {
    let [_a, b] = two_clusters("console-traffic");
    // Cluster b forwards the calls, which must not count as its traffic.
    let (client, mut number) = (Client::connect(b.address(0)).await.expect("a client"), 0);
    wait::until_async("traffic in a", async || {
        number += 1;
        start_and_poll(&client, &format!("order-{number}")).await;
        let (_, page) = pages::page(&http(b.address(0)), "/console");
        if page.contains(">100 % in a<") { Ok(()) } else { Err(page) }
    })
    .await;
}

#[test]
fn an_operator_holds_protects_soft_deletes_and_rewinds_a_namespace() {
    let binary = Browser::installed();
    let [a, b] = two_clusters("console-undo");
    let mut browser = Browser::start(&binary, "console-undo-browser");
    let shop = format!("http://{}/console/namespaces/shop", http(a.address(0)));
    browser.open(&shop);
    browser.fill("task-queue", "mail");
    browser.fill("reason", "<b>bad</b> build");
    browser.click("Hold tasks");
    browser.reads(&["Task queue mail, until released: <b>bad</b> build"]);
    until_status_has(&b, "The tasks of task queue mail in namespace shop are held");
    // A page shows a change before the answer to its form has loaded, and that answer would discard the next input. So each step opens
    // the page anew.
    browser.open(&shop);
    browser.click("Release");
    wait::until_eq(&false, || meridian_at(b.address(0), "status").ok().contains("held"));

    browser.open(&shop);
    browser.click("Protect from deletion");
    browser.reads(&["The namespace is protected from deletion."]);
    let _ = meridian_at(a.address(0), "namespace soft-delete shop").refused();
    browser.open(&shop);
    browser.click("Allow deletion");
    wait::until_eq(&false, || {
        pages::page(&http(a.address(0)), "/console/namespaces/shop").1.contains("Allow deletion")
    });
    browser.open(&shop);
    browser.click_id("sure");
    browser.click("Soft-delete");
    until_status_has(&b, "soft-deleted: shop");
    browser.open(&shop);
    browser.click("Restore");
    browser.reads(&["Stop the namespace in all its clusters"]);

    let start = ["workflow", "start", "-n", "shop", "--type=T", "--task-queue=q", "--workflow-id", "order-1"];
    let _ = cli::temporal(a.address(0), &start).ok();
    let plan = "/console/namespaces/shop/rewind?to=1h&late_starts=terminate";
    wait::until_eq(&true, || pages::page(&http(a.address(0)), plan).1.contains("would affect 1 workflow."));
    browser.open(&format!("{shop}/rewind"));
    browser.fill("to", "1h");
    browser.fill("late-starts", "terminate");
    browser.click("Plan the rewind");
    browser.reads(&["would affect 1 workflow.", "started later: terminated"]);
    let describe =
        || cli::temporal(a.address(0), &["workflow", "describe", "-n", "shop", "-w", "order-1", "-o", "json"]);
    assert_eq!(describe().json()["workflowExecutionInfo"]["status"], "WORKFLOW_EXECUTION_STATUS_RUNNING");
    browser.click_id("sure");
    browser.click("Start the rewind");
    browser.reads(&["has rewound namespace shop", "1 workflow."]);
    assert_eq!(describe().json()["workflowExecutionInfo"]["status"], "WORKFLOW_EXECUTION_STATUS_TERMINATED");
}

#[test]
fn every_operation_refuses_other_sites_and_bad_fields() {
    let server = Server::meridian("console-operations-guard", 2, &[]);
    let post = |site: &str, action: &str, form: &str| {
        let path = format!("/console/namespaces/default/{action}");
        pages::ask(&http(server.address(0)), "POST", &path, &[("sec-fetch-site", site)], form)
    };
    for action in "canary abort-canary hold release protect unprotect soft-delete restore rewind stop-rewind".split(' ')
    {
        assert_eq!(post("cross-site", action, "sure=yes").0, 403, "{action}");
    }
    for (action, form, code, text) in [
        ("canary", "to=b&steps=ten&observe=1m&min_tasks=1", 400, "steps: "),
        ("canary", "to=b&steps=50,10&observe=1m&min_tasks=1", 400, "steps must be rising"),
        ("canary", "to=b&steps=10&observe=1m&min_tasks=0", 400, "min_tasks: "),
        ("abort-canary", "", 409, "has no canary in progress"),
        ("hold", "for=soon", 400, "for: "),
        ("soft-delete", "", 409, "a soft deletion must be confirmed"),
        ("rewind", "to=1h&job=rewind-1", 409, "a rewind must be confirmed"),
        ("rewind", "to=yesterday&job=rewind-1&sure=yes", 400, "to: "),
        ("explode", "", 404, "form not found"),
    ] {
        let (found, page) = post("same-origin", action, form);
        assert_eq!((found, page.contains(text)), (code, true), "{action} {form}: {page}");
    }
}
