//! Worker heartbeats, task queue settings, and priorities.

use serde_json::json;
use tests::request::{command::activity, merged};

use super::compare::compare;

#[test]
fn workers_report_and_are_found() {
    compare("workers", async |side| {
        let worker = |key: &str, status: &str, year: u32| {
            json!({
                "workerInstanceKey": key, "taskQueue": "reports", "status": format!("WORKER_STATUS_{status}"),
                "hostInfo": {"hostName": format!("host-{key}")}, "heartbeatTime": format!("{year}-01-01T00:00:00Z"),
            })
        };
        let reports = [worker("a", "RUNNING", 2020), worker("b", "SHUTTING_DOWN", 2022), worker("c", "SHUTDOWN", 2022)];
        side.call("RecordWorkerHeartbeat", json!({"namespace": "default", "workerHeartbeat": reports})).await;
        for query in [
            "Status = 'Running'",
            "HostName starts_with 'host-b'",
            "HeartbeatTime > '2021-01-01T00:00:00Z'",
            "BuildId is not null",
            "= =",
        ] {
            let request = json!({"namespace": "default", "query": format!("TaskQueue = 'reports' and {query}")});
            side.step(query, "ListWorkers", request.clone()).await;
            side.step(query, "CountWorkers", request).await;
        }
        side.step("unknown name", "CountWorkers", json!({"namespace": "default", "query": "Colour = 'red'"})).await;
        let mut page = json!({"namespace": "default", "query": "TaskQueue = 'reports'", "pageSize": 1});
        page["nextPageToken"] = side.call("ListWorkers", page.clone()).await["nextPageToken"].take();
        side.call("ListWorkers", page).await;
        for key in ["a", "c"] {
            side.call("DescribeWorker", json!({"namespace": "default", "workerInstanceKey": key})).await;
        }
    });
}

#[test]
fn operators_configure_task_queues() {
    compare("queue settings", async |side| {
        let rate = |rate: i32| json!({"rateLimit": {"requestsPerSecond": rate}, "reason": "why"});
        let queue = json!({"namespace": "default", "taskQueueType": "TASK_QUEUE_TYPE_ACTIVITY"});
        for change in [
            json!({"updateQueueRateLimit": rate(-1)}),
            json!({"updateQueueRateLimit": rate(1), "taskQueueType": "TASK_QUEUE_TYPE_WORKFLOW"}),
            json!({"setFairnessWeightOverrides": {"a": 0}}),
            json!({"setFairnessWeightOverrides": {"a": 1}, "unsetFairnessWeightOverrides": ["a"]}),
            json!({"updateFairnessKeyRateLimitDefault": rate(2), "setFairnessWeightOverrides": {"a": 1, "b": 2}}),
            json!({"updateFairnessKeyRateLimitDefault": {}, "unsetFairnessWeightOverrides": ["a"]}),
            json!({"updateQueueRateLimit": rate(8)}),
        ] {
            let request = merged(queue.clone(), json!({"taskQueue": side.script, "identity": "operator"}));
            side.step(&change.to_string(), "UpdateTaskQueueConfig", merged(request, change)).await;
        }
        let describe = merged(queue, json!({"taskQueue": {"name": side.script}, "reportConfig": true}));
        side.until("DescribeTaskQueue", describe, |queue| {
            queue["effectiveRateLimit"] == json!({"requestsPerSecond": 8.0, "rateLimitSource": "RATE_LIMIT_SOURCE_API"})
        })
        .await;
    });
}

#[test]
fn a_command_with_a_long_fairness_key_fails_its_task() {
    compare("long fairness key", async |side| {
        side.start("one").await;
        let (task, priority) = (side.workflow_task().await, json!({"priority": {"fairnessKey": "x".repeat(65)}}));
        side.complete(&task, json!([activity("a", &side.script, priority)])).await;
        side.history("one").await;
    });
}

#[test]
fn an_activity_inherits_what_its_priority_leaves_open() {
    compare("inherited priority", async |side| {
        side.start_with("one", json!({"priority": {"priorityKey": 2, "fairnessKey": "customer"}})).await;
        let task = side.workflow_task().await;
        side.complete(&task, json!([activity("a", &side.script, json!({"priority": {"priorityKey": 1}}))])).await;
        side.activity_task().await;
    });
}
