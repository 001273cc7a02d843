//! The administrator of one namespace cannot act on another.

use std::fs;

use serde_json::{Value, json};
use tests::{
    cli,
    pair::{self, Keep},
    raw::Client,
    request::{self, command, merged},
    server::Server,
    tokens::Issuer,
    wait,
};
use tonic::Code;

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_parent_terminates_only_the_copy_of_its_child() {
    let (server, issuer, operator) = deploy("import-confined").await;
    operator.call("StartWorkflowExecution", in_shop(request::start("order", "orders"))).await.expect("started");
    let task = operator
        .call("PollWorkflowTaskQueue", in_shop(json!({"taskQueue": {"name": "orders"}})))
        .await
        .expect("a task");
    let commands = [command::child("payment", "payments", json!({"namespace": "shop"}))];
    let completion = in_shop(json!({"taskToken": task["taskToken"], "commands": commands}));
    operator.call("RespondWorkflowTaskCompleted", completion).await.expect("completed");
    let history = async |id: &str| {
        let response =
            operator.call("GetWorkflowExecutionHistory", in_shop(json!({"execution": {"workflowId": id}}))).await;
        response.map(|mut it| it["history"].take().to_string()).unwrap_or_default()
    };
    let has_child =
        async || history("order").await.contains("CHILD_WORKFLOW_EXECUTION_STARTED").then_some(()).ok_or("no");
    wait::until_async("the child", has_child).await;

    let token = issuer.token(&["scratch:admin"]);
    // A parent that finds no child starts one.
    for id in ["payment", "order"] {
        let file = server.folder().join(format!("{id}.json"));
        fs::write(&file, history(id).await).expect("written");
        let line = format!("import --file {} --namespace scratch --api-key {token}", file.display());
        assert!(cli::meridian_at(server.address(0), &line).ok().contains("The history names namespace shop."));
    }
    let developer = bearer(&operator, &token);
    let terminate = json!({"namespace": "scratch", "workflowExecution": {"workflowId": "order"}});
    developer.call("TerminateWorkflowExecution", terminate).await.expect("terminated");
    let status = async |client: &Client, namespace: &str| {
        let request = json!({"namespace": namespace, "execution": {"workflowId": "payment"}});
        client.call("DescribeWorkflowExecution", request).await.expect("described")["workflowExecutionInfo"]["status"]
            .take()
    };
    let is_terminated =
        async || Some(status(&developer, "scratch").await).filter(|it| it == TERMINATED).ok_or("it runs");
    wait::until_async("the parent close policy", is_terminated).await;
    assert_eq!(status(&operator, "shop").await, "WORKFLOW_EXECUTION_STATUS_RUNNING");
}

#[tokio::test]
async fn joining_a_group_takes_the_rights_to_its_namespaces() {
    let (_server, issuer, operator) = deploy("group-joined").await;
    let join = async |client: &Client, namespace: &str, group: &str| {
        let request = json!({"namespace": namespace, "updateInfo": {"data": {"meridian.group": group}}});
        client.call("UpdateNamespace", request).await.map(drop).map_err(|refusal| refusal.code)
    };
    let [one, both] = [&["scratch:admin", "new:admin"][..], &["scratch:admin", "shop:admin"]];
    let [one, both] = [one, both].map(|permissions| bearer(&operator, &issuer.token(permissions)));
    assert_eq!(join(&operator, "shop", "payments/1").await, Ok(()));
    assert_eq!(join(&one, "scratch", "payments/0").await, Err(Code::PermissionDenied));
    let register = merged(registration("new"), json!({"data": {"meridian.group": "payments"}}));
    assert_eq!(one.call("RegisterNamespace", register).await.expect_err("denied").code, Code::PermissionDenied);
    assert_eq!(join(&one, "scratch", "own/0").await, Ok(()));
    assert_eq!(join(&both, "scratch", "payments/2").await, Ok(()));
    assert_eq!(join(&one, "scratch", "payments/0").await, Err(Code::PermissionDenied), "the first position leads");
    assert_eq!(join(&one, "scratch", "").await, Ok(()));
}

#[tokio::test]
async fn stored_texts_have_limits() {
    let (_server, _issuer, operator) = deploy("long-texts").await;
    let data = async |key: &str| {
        operator.call("UpdateNamespace", in_shop(json!({"updateInfo": {"data": {key: "x".repeat(200_000)}}}))).await
    };
    data("first").await.expect("it fits");
    assert!(data("second").await.expect_err("too much").message.ends_with("the limit is 262144"));
    let method = tests::raw::every_rpc().find(|method| method.name() == "SetPaused").expect("the method");
    let mut request = prost_reflect::DynamicMessage::new(method.input());
    request.set_field_by_name("reason", prost_reflect::Value::String("x".repeat(5_000)));
    let refusal = operator.call_method_with(&method, prost::Message::encode_to_vec(&request).into()).await;
    assert!(
        refusal.expect_err("too long").message.ends_with("SetPausedRequest.reason exceeds the limit of 4096 bytes")
    );
}

/// A server with the namespaces `shop` and `scratch`, and a client that may do everything.
async fn deploy(name: &str) -> (Server, Issuer, Client) {
    let issuer = Issuer::new(&format!("{name}-keys"));
    let server = pair::alone_with_global(name, Keep::InMemory, &issuer.configuration());
    let client = Client::connect(server.address(0)).await.expect("connect");
    let operator = bearer(&client, &issuer.token(&["temporal-system:admin"]));
    for namespace in ["shop", "scratch"] {
        operator.call("RegisterNamespace", registration(namespace)).await.expect("registered");
    }
    (server, issuer, operator)
}

fn registration(namespace: &str) -> Value {
    json!({"namespace": namespace, "workflowExecutionRetentionPeriod": "86400s"})
}

fn bearer(client: &Client, token: &str) -> Client {
    client.with_metadata("authorization", format!("Bearer {token}").leak())
}

fn in_shop(request: Value) -> Value {
    merged(request, json!({"namespace": "shop"}))
}

const TERMINATED: &str = "WORKFLOW_EXECUTION_STATUS_TERMINATED";
