//! The published CLI against one server, covering every everyday command. `TESTS_SERVER=temporal` runs it on the real
//! dev server.

use std::sync::LazyLock;

use serde_json::{Value, json};
use tests::{
    cli::{self, Outcome},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};

static SERVER: LazyLock<Server> = LazyLock::new(|| Server::under_test("server"));

/// A worker for the queue `cli`.
static WORKER: LazyLock<Sdk> = LazyLock::new(|| {
    let sdk = Sdk::start(Language::Python);
    sdk.work("cli", SERVER.address(0), "cli");
    sdk
});

fn temporal(command: &str) -> Outcome {
    cli::temporal(SERVER.address(0), &words(command))
}

/// Splits a command line into words; `'...'` is one word.
fn words(command: &str) -> Vec<&str> {
    let quoted = command.split('\'').enumerate();
    quoted
        .flat_map(|(index, part)| if index % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
        .collect()
}

fn start(id: &str, workflow: &str) {
    LazyLock::force(&WORKER);
    let started =
        temporal(&format!("workflow start --type {workflow} --task-queue cli --workflow-id {id} -o json")).json();
    assert_eq!(started["workflowId"], id);
}

fn status(id: &str) -> Value {
    let description = temporal(&format!("workflow describe --workflow-id {id} -o json")).json();
    description["workflowExecutionInfo"]["status"].clone()
}

#[test]
fn execute_waits_for_the_result() {
    LazyLock::force(&WORKER);
    let executed =
        temporal("workflow execute --type Greeting --task-queue cli --workflow-id execute --input '\"Ada\"' -o json");
    let executed = executed.json();
    assert_eq!(executed["status"], "COMPLETED");
    assert_eq!(executed["result"], "Hello, Ada!");
}

#[test]
fn start_signal_query_show() {
    start("counter", "Counter");
    let _ = temporal("workflow signal --workflow-id counter --name add --input 3").ok();
    wait::until_eq(&json!([3]), || {
        temporal("workflow query --workflow-id counter --type total -o json").json()["queryResult"].clone()
    });
    assert_eq!(status("counter"), "WORKFLOW_EXECUTION_STATUS_RUNNING");
    let _ = temporal("workflow signal --workflow-id counter --name finish").ok();
    let result = temporal("workflow result --workflow-id counter -o json").json();
    assert_eq!(result["result"], 3);
    assert_eq!(status("counter"), "WORKFLOW_EXECUTION_STATUS_COMPLETED");
    let shown = temporal("workflow show --workflow-id counter -o json").json();
    let events = shown["events"].as_array().expect("a history");
    assert_eq!(events[0]["eventType"], "EVENT_TYPE_WORKFLOW_EXECUTION_STARTED");
    assert_eq!(events[events.len() - 1]["eventType"], "EVENT_TYPE_WORKFLOW_EXECUTION_COMPLETED");
}

#[test]
fn cancel_and_terminate() {
    start("cancelled", "Stubborn");
    let _ = temporal("workflow cancel --workflow-id cancelled").ok();
    wait::until_eq(&json!("WORKFLOW_EXECUTION_STATUS_CANCELED"), || status("cancelled"));
    start("terminated", "Counter");
    let _ = temporal("workflow terminate --workflow-id terminated --reason 'no longer needed'").ok();
    assert_eq!(status("terminated"), "WORKFLOW_EXECUTION_STATUS_TERMINATED");
}

#[test]
fn reset_and_delete() {
    start("again", "Counter");
    let _ = temporal("workflow signal --workflow-id again --name add --input 3").ok();
    wait::until_eq(&json!([3]), || {
        temporal("workflow query --workflow-id again --type total -o json").json()["queryResult"].clone()
    });
    let run = |id: &str| {
        let description = temporal(&format!("workflow describe --workflow-id {id} -o json")).json();
        description["workflowExecutionInfo"]["execution"]["runId"].clone()
    };
    let mut before = run("again");
    for target in ["--event-id 4", "--type FirstWorkflowTask", "--type LastWorkflowTask"] {
        let reset = temporal(&format!("workflow reset --workflow-id again {target} --reason 'bad deploy' -o json"));
        let made = reset.json()["runId"].clone();
        assert!(made != before && made == run("again"), "{target}: {made} after {before}");
        // The signal was reapplied, and the workflow continues with it.
        wait::until_eq(&json!([3]), || {
            temporal("workflow query --workflow-id again --type total -o json").json()["queryResult"].clone()
        });
        before = made;
    }
    let error = temporal("workflow reset --workflow-id again --event-id 999 --reason no").refused();
    assert!(error.contains("Workflow task finish ID must be > 1 && <= workflow last event ID"), "{error}");
    let _ = temporal("workflow reset --workflow-id again --event-id 4 --reason no --reapply-exclude Signal").ok();
    wait::until_eq(&json!([0]), || {
        temporal("workflow query --workflow-id again --type total -o json").json()["queryResult"].clone()
    });

    let _ = temporal("workflow delete --yes --workflow-id again").ok();
    wait::until_eq(&json!(true), || {
        let described = temporal("workflow describe --workflow-id again");
        (!described.success && described.err.contains("workflow not found for ID: again")).into()
    });
    let error = temporal("workflow delete --yes --workflow-id again").refused();
    assert!(error.contains("workflow not found for ID: again"), "{error}");
}

#[test]
fn pause_and_unpause() {
    start("resting", "Counter");
    let _ = temporal("workflow pause --workflow-id resting --reason 'a bad deploy'").ok();
    let _ = temporal("workflow signal --workflow-id resting --name finish").ok();
    let query = "--query 'ExecutionStatus = \"Paused\" AND TemporalPauseInfo = \"Reason:a bad deploy\"'";
    wait::until_eq(&json!("1"), || temporal(&format!("workflow count {query} -o json")).json()["count"].clone());
    let error = temporal("workflow pause --workflow-id resting").refused();
    assert!(error.contains("workflow is already paused"), "{error}");
    let _ = temporal("workflow unpause --workflow-id resting").ok();
    wait::until_eq(&json!("WORKFLOW_EXECUTION_STATUS_COMPLETED"), || status("resting"));
}

#[test]
fn update() {
    start("account", "Account");
    let deposit = |amount: i32| {
        temporal(&format!("workflow update execute --workflow-id account --name deposit --input {amount} -o json"))
    };
    assert_eq!(deposit(5).json()["result"], 5);
    let error = deposit(-1).refused();
    assert!(error.contains("nothing to deposit"), "{error}");
    let _ = temporal("workflow update execute --workflow-id account --name close").ok();
    wait::until_eq(&json!("WORKFLOW_EXECUTION_STATUS_COMPLETED"), || status("account"));
}

#[test]
fn activities() {
    start("elsewhere", "Elsewhere");
    let of = "--workflow-id elsewhere --activity-id elsewhere";
    let pending = || {
        let description = temporal("workflow describe --workflow-id elsewhere -o json").json();
        description["pendingActivities"][0].clone()
    };
    wait::until_eq(&json!("PENDING_ACTIVITY_STATE_STARTED"), || pending()["state"].clone());
    let _ = temporal(&format!("activity pause {of} --reason 'a bad deploy'")).ok();
    assert_eq!(pending()["state"], "PENDING_ACTIVITY_STATE_PAUSE_REQUESTED");
    let _ = temporal(&format!("activity unpause {of}")).ok();
    let _ = temporal(&format!("activity update-options {of} --heartbeat-timeout 30s")).ok();
    assert_eq!(pending()["activityOptions"]["heartbeatTimeout"], "30s");
    let _ = temporal(&format!("activity reset {of}")).ok();
    assert_eq!(pending()["attempt"], 1);
    let _ = temporal(&format!("activity complete {of} --result '\"by hand\"'")).ok();
    wait::until_eq(&json!("WORKFLOW_EXECUTION_STATUS_COMPLETED"), || status("elsewhere"));

    start("failing", "Elsewhere");
    let pending = || temporal("workflow describe --workflow-id failing -o json").json()["pendingActivities"][0].clone();
    wait::until_eq(&json!("PENDING_ACTIVITY_STATE_STARTED"), || pending()["state"].clone());
    let _ = temporal("activity fail --workflow-id failing --activity-id elsewhere --reason broken").ok();
    wait::until_eq(&json!("WORKFLOW_EXECUTION_STATUS_FAILED"), || status("failing"));
}

#[test]
fn list_and_count() {
    for id in ["listed-1", "listed-2"] {
        start(id, "Counter");
    }
    let query = "--query 'WorkflowId STARTS_WITH \"listed-\" AND ExecutionStatus = \"Running\"'";
    wait::until_eq(&json!("2"), || temporal(&format!("workflow count {query} -o json")).json()["count"].clone());
    let listed = temporal(&format!("workflow list {query} -o json")).json();
    let ids: Vec<_> =
        listed.as_array().expect("a list").iter().map(|it| it["execution"]["workflowId"].clone()).collect();
    assert_eq!(ids, ["listed-2", "listed-1"]);
}

#[test]
fn search_attributes() {
    let _ = temporal("operator search-attribute create --name Colour --type Keyword --name Price --type Double").ok();
    let _ = temporal("operator search-attribute create --name Colour --type Keyword").ok();
    let listed = || temporal("operator search-attribute list -o json").json()["customAttributes"].clone();
    assert_eq!(listed()["Colour"], "INDEXED_VALUE_TYPE_KEYWORD");
    let start = "workflow start --type Counter --task-queue cli --workflow-id coloured --search-attribute";
    // The real server takes a moment to learn of a new attribute.
    wait::until("the attribute", || {
        let started = temporal(&format!("{start} 'Colour=\"red\"' --search-attribute Price=1.5"));
        if started.success { Ok(()) } else { Err(started.err) }
    });
    let query = "--query 'Colour = \"red\" AND Price < 2'";
    wait::until_eq(&json!("1"), || temporal(&format!("workflow count {query} -o json")).json()["count"].clone());
    let error = temporal(&format!("{start} Colour=5")).refused();
    assert!(error.contains("Colour") && error.contains("Keyword"), "{error}");
    let _ = temporal("operator search-attribute remove --name Price --yes").ok();
    assert_eq!(listed()["Price"], Value::Null);
    let error = temporal("operator search-attribute create --name WorkflowId --type Keyword").refused();
    assert!(error.contains("reserved"), "{error}");
}

#[test]
fn unknown_workflow() {
    for command in [
        "describe",
        "show",
        "cancel",
        "terminate",
        "delete --yes",
        "signal --name add",
        "reset --event-id 4 --reason no",
    ] {
        let error = temporal(&format!("workflow {command} --workflow-id nobody")).refused();
        assert!(error.contains("workflow not found for ID: nobody"), "{command}: {error}");
    }
}

#[test]
fn text_output_works_too() {
    start("text", "Counter");
    for (command, expected) in [
        ("workflow describe --workflow-id text", "RootRunId"),
        ("workflow show --workflow-id text", "WorkflowExecutionStarted"),
        ("operator cluster health", "SERVING"),
        ("operator namespace describe --namespace default", "default"),
        ("task-queue describe --task-queue cli", "workflow"),
    ] {
        let text = temporal(command).ok();
        assert!(text.contains(expected), "{command}: {text}");
    }
}

#[test]
fn namespaces() {
    let _ = temporal("operator namespace create --namespace made --retention 24h --description first").ok();
    let error = temporal("operator namespace create --namespace made").refused();
    assert!(error.contains("already exists"), "{error}");
    let _ = temporal("operator namespace update --namespace made --description second --retention 48h").ok();
    let made = temporal("operator namespace describe --namespace made -o json").json();
    assert_eq!(made["namespaceInfo"]["description"], "second");
    assert_eq!(made["config"]["workflowExecutionRetentionTtl"], "172800s");
    let listed = temporal("operator namespace list -o json").json();
    let names = listed.as_array().expect("a list").iter().map(|it| it["namespaceInfo"]["name"].clone());
    assert!(names.clone().any(|name| name == "made"), "{names:?}");
    let error = temporal("operator namespace describe --namespace nowhere").refused();
    assert!(error.contains("Namespace nowhere is not found"), "{error}");
    let _ = temporal("operator namespace delete --namespace made --yes").ok();
    let error = temporal("operator namespace describe --namespace made").refused();
    assert!(error.contains("Namespace made is not found"), "{error}");
    let _ = temporal("operator namespace create --namespace made").ok();
}

#[test]
fn cluster() {
    assert_eq!(temporal("operator cluster health -o json").json(), json!({"status": "SERVING"}));
    let described = temporal("operator cluster describe --detail -o json").json();
    assert_eq!(described["failoverVersionIncrement"], "10");
    let listed = temporal("operator cluster list -o json").json();
    assert_eq!(listed.as_array().map(Vec::len), Some(1));
    assert_eq!(listed[0]["clusterName"], described["clusterName"]);
    let system = temporal("operator cluster system -o json").json();
    assert_eq!(system["capabilities"]["internalErrorDifferentiation"], true);
}

#[test]
fn activities_without_a_workflow() {
    LazyLock::force(&WORKER);
    let on = |queue: &str| format!("--type greet --task-queue {queue} --start-to-close-timeout 60s --input '\"Ada\"'");
    let executed = temporal(&format!("activity execute --activity-id alone {} -o json", on("cli"))).json();
    assert_eq!(executed["result"], "Hello, Ada!");

    // No worker polls this queue.
    for id in ["done", "wrong", "unwanted", "over", "gone"] {
        let _ = temporal(&format!("activity start --activity-id {id} {}", on("nobody"))).ok();
    }
    let describe = |id: &str| temporal(&format!("activity describe --activity-id {id} -o json")).json();
    let status = |id: &str| describe(id)["info"]["status"].clone();
    assert_eq!(status("done"), "ACTIVITY_EXECUTION_STATUS_RUNNING");
    let _ = temporal("activity complete --activity-id done --result '\"by hand\"'").ok();
    assert_eq!(temporal("activity result --activity-id done -o json").json()["result"], "by hand");
    let _ = temporal("activity cancel --activity-id unwanted --reason why").ok();
    assert_eq!(status("unwanted"), "ACTIVITY_EXECUTION_STATUS_CANCELED");
    let _ = temporal("activity terminate --activity-id over --reason why").ok();
    assert_eq!(status("over"), "ACTIVITY_EXECUTION_STATUS_TERMINATED");
    let _ = temporal("activity delete --activity-id gone --yes").ok();
    wait::until_eq(&json!("1"), || {
        temporal("activity count --query 'TaskQueue = \"nobody\" AND ExecutionStatus = \"Running\"' -o json").json()["count"]
            .clone()
    });
    let listed = temporal("activity list --query 'TaskQueue = \"nobody\"' -o json").json();
    assert_eq!(listed.as_array().map(Vec::len), Some(4), "{listed}");
}

#[test]
fn schedules() {
    LazyLock::force(&WORKER);
    let describe = || temporal("schedule describe --schedule-id daily -o json").json();
    let _ = temporal(
        "schedule create --schedule-id daily --cron '30 9 * * *' --workflow-id report --type Greeting --task-queue cli \
         --input '\"Ada\"' --overlap-policy AllowAll --notes 'the daily report'",
    )
    .ok();
    assert_eq!(describe()["schedule"]["spec"]["structuredCalendar"][0]["hour"][0]["start"], 9);
    let _ = temporal("schedule trigger --schedule-id daily").ok();
    wait::until_eq(&json!("1"), || describe()["info"]["actionCount"].clone());
    let started = describe()["info"]["recentActions"][0]["startWorkflowResult"]["workflowId"].clone();
    let result =
        temporal(&format!("workflow result --workflow-id {} -o json", started.as_str().expect("an id"))).json();
    assert_eq!(result["result"], "Hello, Ada!");
    let _ = temporal(
        "schedule backfill --schedule-id daily --start-time 2026-01-01T00:00:00Z --end-time 2026-01-03T00:00:00Z \
         --overlap-policy AllowAll",
    )
    .ok();
    wait::until_eq(&json!("3"), || describe()["info"]["actionCount"].clone());
    let _ = temporal("schedule toggle --schedule-id daily --pause --reason holiday").ok();
    wait::until_eq(&json!({"notes": "holiday", "paused": true}), || describe()["schedule"]["state"].clone());
    let _ = temporal(
        "schedule update --schedule-id daily --interval 1h --workflow-id report --type Greeting --task-queue cli",
    )
    .ok();
    wait::until_eq(&json!("3600s"), || describe()["schedule"]["spec"]["interval"][0]["interval"].clone());
    wait::until_eq(&json!(1), || {
        let listed = temporal("schedule list -o json").json();
        json!(listed.as_array().map(|all| all.iter().filter(|it| it["scheduleId"] == "daily").count()))
    });
    let _ = temporal("schedule delete --schedule-id daily").ok();
    assert!(temporal("schedule describe --schedule-id daily").refused().contains("not found"));
}

#[test]
fn one_command_for_many_workflows() {
    for id in ["many-1", "many-2", "many-3"] {
        start(id, "Counter");
    }
    let query = "WorkflowId STARTS_WITH 'many-' AND ExecutionStatus = 'Running'";
    let count = || {
        let counted = cli::temporal(SERVER.address(0), &["workflow", "count", "--query", query, "-o", "json"]).json();
        json!(counted["count"].as_str().unwrap_or("0").parse::<u32>().ok())
    };
    wait::until_eq(&json!(3), count);
    let run = |words: &[&str]| {
        cli::temporal(SERVER.address(0), &[words, &["--query", query, "--reason", "many", "--yes"]].concat()).ok()
    };
    let _ = run(&["workflow", "signal", "--name", "add", "--input", "3"]);
    wait::until_eq(&json!([3]), || {
        temporal("workflow query --workflow-id many-2 --type total -o json").json()["queryResult"].clone()
    });
    let is_free = || {
        let jobs = temporal("batch list -o json").json();
        let open =
            |jobs: &Vec<Value>| jobs.iter().filter(|job| job["state"] == "BATCH_OPERATION_STATE_RUNNING").count();
        json!(jobs.as_array().map_or(0, open))
    };
    wait::until_eq(&json!(0), is_free);
    let _ = run(&["workflow", "terminate"]);
    wait::until_eq(&json!(0), count);
    wait::until_eq(&json!(0), is_free);
    let jobs = temporal("batch list -o json").json();
    let id = jobs[0]["jobId"].as_str().expect("a job").to_owned();
    let described = temporal(&format!("batch describe --job-id {id} -o json")).json();
    assert_eq!(described["state"], "BATCH_OPERATION_STATE_COMPLETED", "{described}");
    let error = temporal(&format!("batch terminate --job-id {id} --reason late")).refused();
    assert!(error.contains("could not find Batch Job"), "{error}");
}
