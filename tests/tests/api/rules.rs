//! Workflow rules, and build id rules and sets: with the published CLI, a real SDK, and a failover halfway.

use std::fs;

use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    provision,
    raw::Client,
    request::{self, command::activity},
    sdk::{Language, Sdk},
    server::Server,
    wait,
};
use tonic::Code;

fn clusters(name: &str) -> [Server; 2] {
    let file = provision::scratch(&format!("{name}-settings")).join("settings.yaml");
    let keys = ["workerVersioningDataAPIs", "workerVersioningRuleAPIs", "workflowRulesAPIsEnabled"];
    fs::write(&file, keys.map(|key| format!("frontend.{key}: [{{value: true}}]\n")).concat()).expect("write settings");
    let servers =
        pair::start_with(name, Keep::InMemory, &format!("dynamicConfigClient: {{filepath: {}}}", file.display()));
    pair::join(&servers[0], &servers[1]);
    pair::register(&servers[0], "default");
    wait::until_eq(&true, || cli::temporal(servers[1].address(0), &["workflow", "count"]).success);
    servers
}

fn temporal(server: &Server, command: &str) -> String {
    cli::temporal(server.address(0), &command.split(' ').collect::<Vec<_>>()).ok()
}

fn on_queue(server: &Server, command: &str) -> String {
    temporal(server, &format!("task-queue {command} --task-queue shop"))
}

fn fail_over(a: &Server) {
    let _ = cli::meridian(&["failover", "default", "--to", "b", "--address", a.address(0)]).ok();
}

#[test]
fn runs_keep_their_builds_in_the_other_cluster_and_follow_redirects() {
    let ([a, b], sdk) = (clusters("build-rules"), Sdk::start(Language::Python));
    let deploy = |server: &Server, build: &str| {
        let worker = json!({"name": build, "address": server.address(0), "queue": "shop", "by_rules": true});
        sdk.ask("deploy", worker).expect("start a worker");
    };
    let runs = ["1.0", "2.0"].map(|build| {
        deploy(&a, build);
        on_queue(&a, &format!("versioning insert-assignment-rule --yes --build-id {build}"));
        let run = sdk.run(a.address(0), "shop", build, "Stays", json!([]));
        wait::until_eq(&2, || {
            temporal(&a, &format!("workflow show -w {build}")).matches("WorkflowTaskCompleted").count()
        });
        sdk.ask("stop", json!({"name": build})).expect("stop the worker");
        run
    });
    on_queue(&a, "versioning add-redirect-rule --yes --source-build-id 2.0 --target-build-id wrong");
    on_queue(&a, "versioning replace-redirect-rule --yes --source-build-id 2.0 --target-build-id 2.1");
    wait::until_eq(&true, || on_queue(&b, "versioning get-rules -o json").contains("\"2.1\""));
    fail_over(&a);
    for (run, build) in runs.iter().zip(["1.0", "2.1"]) {
        deploy(&b, build);
        run.at(b.address(0)).signal("go", json!([]));
        assert_eq!(run.at(b.address(0)).result(), json!([run.id, build]));
    }
    assert!(on_queue(&b, "describe --select-build-id 2.0 --report-reachability").contains("unreachable"));
    on_queue(&b, "versioning replace-assignment-rule --yes --rule-index 0 --build-id 3 --percentage 5");
    on_queue(&b, "versioning delete-assignment-rule --yes --rule-index 0");
    on_queue(&b, "versioning delete-redirect-rule --yes --source-build-id 2.0");
    on_queue(&b, "versioning commit-build-id --yes --build-id 2.1");
    let rules: Value = serde_json::from_str(&on_queue(&b, "versioning get-rules -o json")).expect("JSON");
    assert_eq!(rules["assignmentRules"].as_array().map(Vec::len), Some(1), "{rules}");
}

#[tokio::test]
async fn polls_of_a_build_that_its_set_has_replaced_are_rejected() {
    let [a, _b] = clusters("build-sets");
    for change in [
        "add-new-default --build-id one",
        "add-new-compatible --build-id mended --existing-compatible-build-id one",
        "add-new-default --build-id two",
        "promote-set --build-id one",
        "promote-id-in-set --build-id one",
    ] {
        on_queue(&a, &format!("update-build-ids {change}"));
    }
    assert!(on_queue(&a, "get-build-ids --max-sets 1").contains("mended"));
    assert!(on_queue(&a, "get-build-id-reachability --build-id one").contains("NewWorkflows"));
    let build = json!({"buildId": "mended", "useVersioning": true});
    let poll = json!({"namespace": "default", "taskQueue": {"name": "shop"}, "workerVersionCapabilities": build});
    let client = Client::connect(a.address(0)).await.expect("connect");
    let refusal = client.call("PollWorkflowTaskQueue", poll).await.expect_err("no more tasks");
    assert_eq!((refusal.code, &refusal.details[0]["defaultBuildId"]), (Code::OutOfRange, &json!("one")));
}

async fn call(client: &Client, rpc: &str, fields: Value) -> Value {
    let request = request::merged(json!({"namespace": "default"}), fields);
    client.call(rpc, request).await.unwrap_or_else(|refusal| panic!("{rpc}: {refusal}"))
}

fn rule(predicate: &str) -> Value {
    let spec = json!({"id": "hold", "activityStart": {"predicate": predicate}, "actions": [{"activityPause": {}}]});
    json!({"namespace": "default", "spec": spec, "requestId": predicate})
}

/// Starts a workflow whose worker requests eager execution of the activities `a`, `b` and `c`. Returns those that it
/// gets.
async fn started(client: &Client, id: &str) -> String {
    call(client, "StartWorkflowExecution", request::start(id, "shop")).await;
    let task = call(client, "PollWorkflowTaskQueue", json!({"taskQueue": {"name": "shop"}})).await;
    let commands = ["a", "b", "c"].map(|name| activity(name, id, json!({"requestEagerExecution": true})));
    let response =
        call(client, "RespondWorkflowTaskCompleted", json!({"taskToken": task["taskToken"], "commands": commands}))
            .await;
    response["activityTasks"].as_array().into_iter().flatten().filter_map(|task| task["activityId"].as_str()).collect()
}

#[tokio::test]
async fn a_rule_holds_back_the_activities_that_its_predicate_names() {
    let [a, _b] = clusters("predicates");
    let client = Client::connect(a.address(0)).await.expect("connect");
    for (predicate, free) in [
        ("ActivityId = 'a' OR ActivityId > 'b'", "b"),
        ("ActivityId != 'a' AND ActivityId <= 'b'", "ac"),
        ("ActivityId BETWEEN 'b' AND 'c' AND ActivityStatus = 'Scheduled'", "a"),
        ("ActivityId NOT IN ('a', 'c') AND ActivityType STARTS_WITH 'act'", "ac"),
        ("Attempts >= 1 AND BackoffInterval < 1 AND LastFailure = ''", ""),
        ("ActivityAttempt > 1 OR TaskQueue = 'other'", "abc"),
    ] {
        let created = call(&client, "CreateWorkflowRule", rule(predicate)).await;
        assert_eq!(call(&client, "CreateWorkflowRule", rule(predicate)).await, created, "a request counts once");
        assert_eq!(started(&client, predicate).await, free, "{predicate}");
        call(&client, "DeleteWorkflowRule", json!({"ruleId": "hold"})).await;
    }
    let deep = "Attempts = 1 OR Attempts = 2 AND (".repeat(15) + "Attempts = 3" + &")".repeat(15);
    for wrong in ["", "RunId = 'x'", "Attempts = 'x'", "Attempts IS NULL", "ORDER BY Attempts", &deep] {
        let refusal = client.call("CreateWorkflowRule", rule(wrong)).await.expect_err(wrong);
        assert!(refusal.code == Code::InvalidArgument && refusal.message.contains("predicate"), "{refusal}");
    }
}

#[tokio::test]
async fn a_rule_and_its_pauses_hold_in_the_other_cluster() {
    let [a, b] = clusters("workflow-rules");
    let here = Client::connect(a.address(0)).await.expect("connect");
    let there = Client::connect(b.address(0)).await.expect("connect");
    call(&here, "CreateWorkflowRule", rule("ActivityId = 'b'")).await;
    assert_eq!(started(&here, "before").await, "ac");
    let find = json!({"namespace": "default", "ruleId": "hold"});
    wait::until_async("the rule", async || there.call("DescribeWorkflowRule", find.clone()).await).await;
    fail_over(&a);
    assert_eq!(started(&there, "after").await, "ac");
    call(&there, "DeleteWorkflowRule", find).await;
    temporal(&b, "activity unpause -w before --activity-id b");
    assert_eq!(
        call(&there, "PollActivityTaskQueue", json!({"taskQueue": {"name": "before"}})).await["activityId"],
        "b"
    );
}

#[tokio::test]
async fn no_worker_takes_activities_past_the_rate_of_their_queue() {
    let [a, _b] = clusters("eager-rates");
    temporal(&a, "task-queue config set --task-queue limited --task-queue-type activity --queue-rps-limit 1");
    let client = Client::connect(a.address(0)).await.expect("connect");
    assert_eq!([started(&client, "free").await, started(&client, "limited").await], ["abc", ""]);
}
