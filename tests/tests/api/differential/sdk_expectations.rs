//! What only some SDKs depend on, that for Java in particular.

use serde_json::json;
use tests::{
    raw::Client,
    request::{self, command, merged},
    server::Server,
};

use super::{
    compare::compare,
    nexus::{endpoint, nexus_task},
    updates::{accept, update},
};

#[test]
fn a_close_that_another_run_follows_is_shown_as_continue_as_new() {
    compare("results of chains", async |side| {
        let retried = json!({"retryPolicy": {"initialInterval": "600s", "maximumInterval": "600s"}});
        let timed_out = merged(retried.clone(), json!({"workflowRunTimeout": "1s"}));
        for (name, options) in [("failed", retried), ("timed out", timed_out)] {
            let run = side.start_with(name, options).await["runId"].clone();
            if name == "failed" {
                let task = side.workflow_task().await;
                side.complete(&task, json!([command::fail()])).await;
            }
            let request = json!({
                "namespace": "default",
                "execution": {"workflowId": side.id(name), "runId": run},
                "waitNewEvent": true,
                "historyEventFilterType": "HISTORY_EVENT_FILTER_TYPE_CLOSE_EVENT",
            });
            let result = side.step(name, "GetWorkflowExecutionHistory", request).await;
            assert_eq!(result["history"]["events"][0]["eventType"], "EVENT_TYPE_WORKFLOW_EXECUTION_CONTINUED_AS_NEW");
        }
    });
}

#[test]
fn an_operation_without_input_has_a_null_payload() {
    compare("no-input", async |side| {
        endpoint(side).await;
        let operation = command::operation(&side.script, json!({"input": null}));
        side.started_with("caller", json!([operation])).await;
        nexus_task(side).await;
    });
}

#[test]
fn an_eager_start_takes_the_version_of_its_worker() {
    compare("eager start of a version", async |side| {
        let worker = json!({"deploymentName": "eager", "buildId": "1", "workerVersioningMode": "WORKER_VERSIONING_MODE_VERSIONED"});
        let options = json!({"requestEagerExecution": true, "eagerWorkerDeploymentOptions": worker});
        let started = side
            .quietly("StartWorkflowExecution", merged(request::start(&side.id("run"), &side.script), options))
            .await;
        let completion = json!({"deploymentOptions": worker, "versioningBehavior": "VERSIONING_BEHAVIOR_PINNED"});
        side.complete_with(&started["eagerWorkflowTask"], json!([]), completion).await;
        let run = json!({"namespace": "default", "execution": {"workflowId": side.id("run")}});
        let described = side.quietly("DescribeWorkflowExecution", run).await;
        assert_eq!(described["workflowExecutionInfo"]["versioningInfo"]["deploymentVersion"]["buildId"], "1");
    });
}

#[test]
fn refusals_have_the_same_details() {
    compare("refusals that java reads", async |side| {
        let start = request::start(&side.id("run"), &side.script);
        let admitted = update(side, "run", "u", "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ADMITTED");
        let operations = json!([{"startWorkflow": start}, {"updateWorkflow": admitted}]);
        side.call("ExecuteMultiOperation", json!({"namespace": "default", "operations": operations})).await;
        side.call("DescribeNamespace", json!({})).await;
    });
}

#[tokio::test]
async fn an_update_and_the_operation_that_has_started_it_link_to_each_other() {
    let settings =
        ["enableChasm", "enableCHASMCallbacks", "enableUpdateCallbacks"].map(|name| format!("history.{name}"));
    let real = Server::temporal_with_settings("links-real", &settings.each_ref().map(|name| (name.as_str(), true)));
    for server in [real, Server::under_test("links")] {
        let client = Client::connect(server.address(0)).await.expect("connect");
        let call = async |rpc, fields| {
            client.call_with_retries(rpc, merged(fields, json!({"namespace": "default"}))).await.expect(rpc)
        };
        let link = |id: &str| {
            let event = json!({"eventId": "5", "eventType": "EVENT_TYPE_NEXUS_OPERATION_SCHEDULED"});
            json!([{"workflowEvent": {"namespace": "default", "workflowId": id, "runId": "r", "eventRef": event}}])
        };
        let callback = json!({"nexus": {"url": "temporal://system"}, "links": link("of the callback")});
        let update = json!({
            "workflowExecution": {"workflowId": "w"},
            "waitPolicy": {"lifecycleStage": "UPDATE_WORKFLOW_EXECUTION_LIFECYCLE_STAGE_ACCEPTED"},
            "request": {"meta": {"updateId": "u"}, "input": {"name": "n"}, "requestId": "operation", "links": link("caller"), "completionCallbacks": [callback]},
        });
        let work = async |accepts: bool| {
            let task = call("PollWorkflowTaskQueue", json!({"taskQueue": {"name": "q"}})).await;
            let messages = Vec::from_iter(accepts.then(|| accept(&task, "u")));
            call("RespondWorkflowTaskCompleted", json!({"taskToken": task["taskToken"], "messages": messages})).await
        };
        call("StartWorkflowExecution", request::start("w", "q")).await;
        work(false).await;
        let (response, _) = tokio::join!(call("UpdateWorkflowExecution", update), work(true));
        assert_eq!(response["link"]["workflowEvent"]["requestIdRef"]["requestId"], "operation");
        let run = json!({"execution": {"workflowId": "w"}});
        let request =
            call("DescribeWorkflowExecution", run.clone()).await["workflowExtendedInfo"]["requestIdInfos"]["operation"]
                .take();
        let accepted = call("GetWorkflowExecutionHistory", run).await["history"]["events"][7].take();
        assert_eq!([&request["eventId"], &request["eventType"]], [&accepted["eventId"], &accepted["eventType"]]);
        assert_eq!(accepted["links"], link("of the callback"));
    }
}
