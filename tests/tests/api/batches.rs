//! Batch jobs whose runs change while the job is in progress.

use serde_json::{Value, json};
use tests::{
    raw::Client,
    request::{self, merged},
    server::Server,
    wait,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_job_treats_each_run_once_although_some_close_meanwhile() {
    let server = Server::meridian("closing-runs", 1, &[]);
    let client = Client::connect(server.address(0)).await.expect("connect");
    let call =
        async |rpc: &str, request: Value| client.call(rpc, merged(json!({"namespace": "default"}), request)).await;
    for number in 0..260 {
        call("StartWorkflowExecution", request::start(&number.to_string(), "nobody")).await.expect("started");
    }
    let query = "TaskQueue = 'nobody'";
    let job = json!({
        "jobId": "job", "reason": "why", "visibilityQuery": query, "deletionOperation": {}, "maxOperationsPerSecond": 50,
    });
    call("StartBatchOperation", job).await.expect("begun");
    // The oldest runs are on the job's second page.
    for number in 0..30 {
        let _ =
            call("TerminateWorkflowExecution", json!({"workflowExecution": {"workflowId": number.to_string()}})).await;
    }
    let ended = wait::until_async("the end of the job", async || {
        let job = call("DescribeBatchOperation", json!({"jobId": "job"})).await.expect("described");
        if job["state"] == "BATCH_OPERATION_STATE_COMPLETED" { Ok(job) } else { Err(job) }
    });
    assert_eq!(ended.await["completeOperationCount"], "260");
    wait::until_async("no runs", async || {
        let left = call("CountWorkflowExecutions", json!({"query": query})).await.expect("counted");
        if left["count"].is_null() { Ok(()) } else { Err(left) }
    })
    .await;
}
