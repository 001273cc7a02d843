//! Nexus with whole servers: real SDKs during failovers, the published CLI, and web servers that misbehave.

mod outside;

use prost::Message as _;
use proto::temporal::api::{
    common::v1::WorkflowType, enums::v1::WorkflowIdReusePolicy, taskqueue::v1::TaskQueue,
    workflowservice::v1::SignalWithStartWorkflowExecutionRequest,
};
use serde_json::{Value, json};
use tests::{
    apart::Apart,
    cli::{self, Outcome},
    pair::{self, Keep},
    raw::{Client, base64},
    request::{self, command, merged},
    sdk::{Language, Run, Sdk},
    server::Server,
    wait,
};

fn temporal(address: &str, command: &str) -> Outcome {
    cli::temporal(address, &command.split(' ').collect::<Vec<_>>())
}

const ENDPOINT: &str = "operator nexus endpoint create --name bank --target-namespace bank --target-task-queue bank";

fn serve(sdk: &Sdk, address: &str) {
    sdk.ask("serve", json!({"name": "bank", "address": address, "queue": "bank"})).expect("start a worker");
}

/// How many workflows the handlers have started.
fn transfers(address: &str) -> usize {
    let counted = temporal(address, "workflow count -n bank -o json").json();
    counted["count"].as_str().map_or(0, |count| count.parse().expect("a number"))
}

fn more_transfers(address: &str) {
    let before = transfers(address);
    wait::until_eq(&true, || before + 2 <= transfers(address));
}

/// Ends the customer workflow, and checks that each of its operations ended correctly and started at most one workflow.
fn leave(customer: &Run<'_>, address: &str) {
    customer.signal("leave", json!([]));
    let outcome = customer.result();
    let rounds = outcome[0].as_array().unwrap_or_else(|| panic!("{outcome}")).len();
    let doubled: Vec<_> = (1..=rounds).map(|round| 2 * round).collect();
    assert_eq!(outcome, json!([doubled, true, true]));
    wait::until_eq(&(rounds + 1), || transfers(address));
}

fn operations_end_once_while_both_namespaces_fail_over(language: Language) {
    let (server, sdk) = (Server::meridian(&format!("moving-{language:?}"), 2, &[]), Sdk::start(language));
    let (a, b) = (server.address(0), server.address(1));
    pair::register(&server, "bank");
    let _ = temporal(a, ENDPOINT).ok();
    wait::until_eq(&true, || temporal(b, "operator namespace describe -n bank").success);
    serve(&sdk, b);
    sdk.work("customers", a, "customers");
    let customer = sdk.run(a, "customers", "customer", "Customer", json!([]));
    for (namespace, to) in [("bank", "b"), ("default", "b"), ("bank", "a"), ("default", "a")] {
        more_transfers(a);
        let _ = cli::meridian(&["failover", namespace, "--to", to, "--address", a]).ok();
    }
    leave(&customer, a);

    let history = temporal(a, "workflow show -w customer -o json").json();
    let of_type = |kind: &str| {
        let events = history["events"].as_array().expect("events").iter();
        events.filter(|event| event["eventType"] == format!("EVENT_TYPE_NEXUS_OPERATION_{kind}")).collect::<Vec<_>>()
    };
    assert_eq!(
        ["COMPLETED", "CANCELED", "FAILED"].map(|end| of_type(end).len()),
        [of_type("SCHEDULED").len() - 2, 1, 1]
    );
    // The links point in both directions.
    let handler = of_type("STARTED")[0]["links"][0]["workflowEvent"]["workflowId"].as_str().expect("a link");
    let first = temporal(a, &format!("workflow show -n bank -w {handler} -o json")).json()["events"][0].to_string();
    assert!(first.contains(r#""workflowId":"customer""#), "{first}");
    for namespace in ["default", "bank"] {
        wait::until("both clusters to have the same", || {
            let verified = cli::meridian(&["replication", "verify", namespace, "--address", a]);
            if verified.success { Ok(()) } else { Err(verified) }
        });
    }
}

#[test]
fn operations_of_python_end_once() {
    operations_end_once_while_both_namespaces_fail_over(Language::Python);
}

#[test]
fn operations_of_typescript_end_once() {
    operations_end_once_while_both_namespaces_fail_over(Language::TypeScript);
}

#[test]
fn operations_of_go_end_once() {
    operations_end_once_while_both_namespaces_fail_over(Language::Go);
}

#[test]
fn operations_find_their_way_between_the_processes_of_a_cluster() {
    let cluster = Apart::start(
        "nexus-hosts",
        scratch_postgres::shared(),
        &["frontend", "history", "history", "matching", "matching", "worker"],
    );
    let (address, sdk) = (&cluster.addresses()[0], Sdk::start(Language::Go));
    for command in ["operator namespace create -n default", "operator namespace create -n bank", ENDPOINT] {
        let _ = temporal(address, command).ok();
    }
    serve(&sdk, address);
    sdk.work("customers", address, "customers");
    let customer = sdk.run(address, "customers", "customer", "Customer", json!([]));
    more_transfers(address);
    leave(&customer, address);
}

#[test]
fn a_cluster_that_was_away_learns_what_became_of_endpoints() {
    let [a, mut b] = pair::start("endpoints", Keep::OnDisk);
    let endpoint =
        |server: &Server, command: &str| temporal(server.address(0), &format!("operator nexus endpoint {command}"));
    let urls = |server: &Server| {
        let all = endpoint(server, "list -o json").json();
        let url = |one: &Value| one["spec"]["target"]["external"]["url"].as_str().expect("a URL").to_owned();
        let mut urls: Vec<_> = all.as_array().into_iter().flatten().map(url).collect();
        urls.sort();
        urls.join(" ")
    };
    let _ = endpoint(&a, "create --name one --target-url https://one.test").ok();
    let _ = endpoint(&b, "create --name two --target-url https://two.test").ok();
    pair::join(&a, &b);
    wait::until_eq(&["https://one.test https://two.test"; 2].map(str::to_owned), || [urls(&a), urls(&b)]);
    b.kill();
    let _ = endpoint(&a, "update --name one --target-url https://new.test").ok();
    let _ = endpoint(&a, "delete --name two").ok();
    b.restart();
    wait::until_eq(&["https://new.test"; 2].map(str::to_owned), || [urls(&a), urls(&b)]);
    assert!(endpoint(&b, "get --name one").ok().contains("https://new.test"));
}

#[test]
fn the_published_cli_runs_operations() {
    let (server, sdk) = (Server::meridian("cli", 1, &[]), Sdk::start(Language::Go));
    let address = server.address(0);
    for command in ["operator namespace create -n bank", ENDPOINT] {
        let _ = temporal(address, command).ok();
    }
    serve(&sdk, address);
    let operation = |command: &str| temporal(address, &format!("nexus operation {command}"));
    let transfer = "--endpoint bank --service bank --operation transfer";
    assert_eq!(operation(&format!("execute {transfer} --operation-id paid --input 5 -o json")).json()["result"], 5);
    assert_eq!(operation("result --operation-id paid -o json").json()["result"], 5);
    for (verb, status) in [("cancel", "Canceled"), ("terminate", "Terminated")] {
        let _ = operation(&format!("start {transfer} --operation-id {verb} --input 0")).ok();
        let _ = operation(&format!("{verb} --operation-id {verb}")).ok();
        assert!(!operation(&format!("result --operation-id {verb}")).success);
        let described = operation(&format!("describe --operation-id {verb}")).ok();
        assert!(described.contains(status), "{described}");
    }
    assert_eq!(operation("count -o json").json()["count"], "3");
    assert_eq!(operation("list --query ExecutionStatus='Completed' -o json").json()[0]["operationId"], "paid");
    assert_eq!(temporal(address, "workflow list").ok().trim(), "", "they are no workflows");
    let refused = temporal(address, "operator namespace delete -n bank --yes").refused();
    assert!(refused.contains("target of a Nexus endpoint bank"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_signals_another_one_with_start() {
    let server = Server::meridian("system-endpoint", 1, &[]);
    let client = Client::connect(server.address(0)).await.expect("connect");
    let call =
        async |rpc: &str, request: Value| client.call(rpc, merged(json!({"namespace": "default"}), request)).await;
    // Returns the event that ends the operation.
    let through = async |caller: &str, signal_request: SignalWithStartWorkflowExecutionRequest| {
        let signal_request = SignalWithStartWorkflowExecutionRequest {
            workflow_id: "target".into(),
            workflow_type: Some(WorkflowType { name: "order".into() }),
            task_queue: Some(TaskQueue { name: "nobody".into(), ..TaskQueue::default() }),
            signal_name: caller.into(),
            ..signal_request
        };
        let input = json!({"metadata": {"encoding": base64(b"binary/protobuf")}, "data": base64(&signal_request.encode_to_vec())});
        let operation = json!({
            "service": "temporal.api.workflowservice.v1.WorkflowService",
            "operation": "SignalWithStartWorkflowExecution", "input": input,
        });
        let poll = async || call("PollWorkflowTaskQueue", json!({"taskQueue": {"name": caller}})).await;
        call("StartWorkflowExecution", request::start(caller, caller)).await?;
        let commands = [command::operation("__temporal_system", operation)];
        call("RespondWorkflowTaskCompleted", json!({"taskToken": poll().await?["taskToken"], "commands": commands}))
            .await?;
        poll().await.map(|task| task["history"]["events"][5].clone())
    };
    for caller in ["first", "second"] {
        let end = through(caller, Default::default()).await.expect("it is carried out");
        assert_eq!(end["eventType"], "EVENT_TYPE_NEXUS_OPERATION_COMPLETED", "{end}");
        assert_eq!(end["links"][0]["workflowEvent"]["workflowId"], "target");
    }
    let target = json!({"execution": {"workflowId": "target"}});
    let history = call("GetWorkflowExecutionHistory", target).await.expect("it was started");
    let events = history["history"]["events"].as_array().expect("events").iter();
    let signals = events.filter(|event| event["eventType"] == "EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED");
    let senders: Vec<_> = signals.map(|signal| &signal["links"][0]["workflowEvent"]["workflowId"]).collect();
    assert_eq!(senders, ["first", "second"]);

    call("TerminateWorkflowExecution", json!({"workflowExecution": {"workflowId": "target"}})).await.expect("it runs");
    let mut once = SignalWithStartWorkflowExecutionRequest::default();
    once.set_workflow_id_reuse_policy(WorkflowIdReusePolicy::RejectDuplicate);
    let end = through("late", once).await.expect("it is carried out");
    assert!(end["nexusOperationFailedEventAttributes"].to_string().contains("already finished"), "{end}");
    let elsewhere = SignalWithStartWorkflowExecutionRequest { namespace: "other".into(), ..Default::default() };
    let refusal = through("foreign", elsewhere).await.expect_err("only its own namespace");
    assert!(refusal.message.contains("input.namespace"), "{refusal}");
}
