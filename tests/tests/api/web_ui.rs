//! Temporal's published Web UI in front of Meridian, in a headless browser: it shows namespaces, workflows and their
//! details.

use serde_json::{Value, json};
use tests::{
    browser::Browser,
    pages::{http, page as page_of},
    sdk::{Language, Sdk},
    server::Server,
    ui::Ui,
};

#[test]
fn a_person_sees_workflows_and_asks_them() {
    let browser = Browser::installed();
    let server = Server::meridian("web-ui", 1, &[]);
    let (_pages, pages) = Server::temporal_with_ui("web-ui-pages");
    let ui = Ui::in_front_of(&pages, &http(server.address(0)));
    let (sdk, at) = (Sdk::start(Language::Python), server.address(0));
    sdk.work("main", at, "queue");
    let _ = sdk.run(at, "queue", "greeting", "Greeting", json!(["world"])).result();
    sdk.run(at, "queue", "count/er", "Counter", json!([])).signal("add", json!([4711]));
    let timeouts = json!({"start_to_close_timeout": 600_000});
    sdk.run(at, "queue", "hanging", "Hanging", json!([timeouts, ""])).until_activity_runs();

    let mut browser = Browser::start(&browser, "web-ui-browser");
    let mut open = |path: &str, texts: &[&str]| {
        browser.open(&format!("http://{}{path}", ui.address()));
        browser.reads(texts);
    };
    let workflow = |id: &str, page: &str| {
        let (_, text) = page_of(&http(at), &format!("/api/v1/namespaces/default/workflows/{id}"));
        let described: Value = serde_json::from_str(&text).expect("JSON");
        let run = described["workflowExecutionInfo"]["execution"]["runId"].as_str().expect("a run").to_owned();
        format!("/namespaces/default/workflows/{id}/{run}/{page}")
    };
    open("/namespaces", &["Namespaces", "default"]);
    open("/namespaces/default/workflows", &["3 Workflows", "2 RUNNING", "1 COMPLETED", "greeting", "count/er"]);
    open(
        &workflow("greeting", "history"),
        &["Workflow Execution Completed", "Activity Task Scheduled", "Hello, world!"],
    );
    open(&workflow("greeting", "timeline"), &["greet"]);
    open(&workflow("hanging", "pending-activities"), &["hang", "STARTED"]);
    open(&workflow("hanging", "workers"), &["Pollers 1"]);
    open(&workflow("count%2Fer", "query"), &["Run Query", "total"]);
    browser.click("Run Query");
    browser.reads(&["4711"]);
}
