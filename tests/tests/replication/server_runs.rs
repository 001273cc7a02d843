//! The server's own long-running work, schedules and batch jobs, continues wherever the namespace is active.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::{
    cli,
    raw::Client,
    request::{self, merged},
    server::Server,
    wait,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_acts_once_at_each_of_its_times_through_failovers() {
    let server = Server::meridian("schedules", 2, &[]);
    let clients = [client(&server, 0).await, client(&server, 1).await];
    let about = json!({"namespace": "default", "scheduleId": "ticks"});
    let workflow = json!({"workflowId": "tick", "workflowType": {"name": "type"}, "taskQueue": {"name": "queue"}});
    let schedule = json!({
        "spec": {"interval": [{"interval": "1s"}]}, "action": {"startWorkflow": workflow},
        "policies": {"overlapPolicy": "SCHEDULE_OVERLAP_POLICY_ALLOW_ALL"},
    });
    let request = merged(about.clone(), json!({"requestId": "ticks", "schedule": schedule}));
    clients[0].call("CreateSchedule", request).await.expect("it is created");
    let acted = async |cluster: usize| -> Result<u64, String> {
        let described = clients[cluster].call("DescribeSchedule", about.clone()).await;
        let described = described.map_err(|refusal| refusal.to_string())?;
        Ok(described["info"]["actionCount"].as_str().map_or(0, |count| count.parse().expect("a number")))
    };
    for (to, force) in [("b", false), ("a", false), ("b", true), ("a", false)] {
        let before = acted(0).await.expect("it is there");
        wait::until_async("two more actions", async || match acted(0).await {
            Ok(count) if count >= before + 2 => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        let address = server.address(usize::from(to == "b")).to_owned();
        let failover = tokio::task::spawn_blocking(move || {
            let words = ["failover", "default", "--to", to, "--address", &address];
            cli::meridian(&[&words[..], if force { &["--force", "--yes"] } else { &[] }].concat()).ok()
        });
        let _ = failover.await.expect("it moves");
    }
    let pause = merged(about.clone(), json!({"requestId": "enough", "patch": {"pause": "enough"}}));
    clients[0].call("PatchSchedule", pause).await.expect("it is paused");
    let count = usize::try_from(acted(0).await.expect("it is there")).expect("few");
    let query = json!({"namespace": "default", "query": "TemporalScheduledById = 'ticks'"});
    for client in &clients {
        wait::until_async("all actions in both clusters", async || {
            let listed = client.call("ListWorkflowExecutions", query.clone()).await.expect("a list");
            let seconds =
                listed["executions"].as_array().map_or_else(Vec::new, |runs| runs.iter().map(second).collect());
            let distinct: BTreeSet<_> = seconds.iter().copied().collect();
            let (Some(first), Some(last)) = (distinct.first(), distinct.last()) else { return Err(json!(seconds)) };
            let is_whole = usize::try_from(last - first + 1) == Ok(count);
            if is_whole && [seconds.len(), distinct.len()] == [count, count] { Ok(()) } else { Err(json!(seconds)) }
        })
        .await;
    }
}

/// The second of the day for which a run was scheduled, from its id: `tick-2026-12-21T16:24:35Z`.
fn second(run: &Value) -> i64 {
    let id = run["execution"]["workflowId"].as_str().expect("an id");
    let time = id.split_once('T').expect("a time").1.trim_end_matches('Z');
    time.split(':').fold(0, |sum, part| 60 * sum + part.parse::<i64>().expect("a number"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_job_continues_in_the_other_cluster() {
    const WORKFLOWS: usize = 60;
    let server = Server::meridian("batches", 2, &[]);
    let client = client(&server, 0).await;
    for number in 0..WORKFLOWS {
        let start = request::start(&format!("one-{number}"), "queue");
        client.call("StartWorkflowExecution", start).await.expect("it starts");
    }
    let job = json!({"namespace": "default", "jobId": "job"});
    let operation = json!({
        "reason": "all of them", "visibilityQuery": "TaskQueue = 'queue'", "signalOperation": {"signal": "go"},
        "maxOperationsPerSecond": 20,
    });
    client.call("StartBatchOperation", merged(job.clone(), operation)).await.expect("it begins");
    let address = server.address(1).to_owned();
    let failover = tokio::task::spawn_blocking(move || {
        cli::meridian(&["failover", "default", "--to", "b", "--address", &address]).ok()
    });
    let _ = failover.await.expect("it moves");
    wait::until_async("the end of the job", async || {
        let described =
            client.call("DescribeBatchOperation", job.clone()).await.map_err(|refusal| refusal.to_string())?;
        let is_over = described["state"] == "BATCH_OPERATION_STATE_COMPLETED";
        if is_over && described["completeOperationCount"] == "60" { Ok(()) } else { Err(described.to_string()) }
    })
    .await;
    for number in 0..WORKFLOWS {
        let execution = json!({"workflowId": format!("one-{number}")});
        let page = client.call("GetWorkflowExecutionHistory", json!({"namespace": "default", "execution": execution}));
        let page = page.await.expect("a history");
        let events = page["history"]["events"].as_array().expect("events");
        let signals = events.iter().filter(|event| event["eventType"] == "EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED");
        assert_eq!(signals.count(), 1, "one-{number}");
    }
}

async fn client(server: &Server, cluster: usize) -> Client {
    Client::connect(server.address(cluster)).await.expect("connect")
}
