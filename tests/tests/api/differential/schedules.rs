//! Workflows with a cron schedule.

use serde_json::json;

use tests::request::command;

use super::compare::compare;

#[test]
fn runs_of_a_schedule() {
    compare("runs of a schedule", async |side| {
        side.start_with("repeated", json!({"cronSchedule": "@every 1s"})).await;
        side.history("repeated").await;
        side.describe("repeated").await;
        for end in [command::complete(), command::fail(), command::complete()] {
            let task = side.workflow_task().await;
            side.complete(&task, json!([end])).await;
            side.history("repeated").await;
        }
    });
}

#[test]
fn a_schedule_that_continues_as_new() {
    compare("continued schedule", async |side| {
        side.start_with("continued", json!({"cronSchedule": "@every 1s"})).await;
        let mut task = side.workflow_task().await;
        for schedule in ["@every 1s", "", "unreadable"] {
            side.complete(&task, json!([command::continue_as_new(json!({"cronSchedule": schedule}))])).await;
            // Once a worker has the next task, the history stops changing.
            task = side.workflow_task().await;
            side.history("continued").await;
        }
        // Each run waits for the remainder of a second, so its backoff depends on how fast the previous run was.
        for response in side.seen.iter_mut().flat_map(|step| &mut step.outcome) {
            if let Some(start) = response.pointer_mut("/history/events/0/workflowExecutionStartedEventAttributes") {
                start["firstWorkflowTaskBackoff"].take();
            }
        }
    });
}

#[test]
fn what_begins_a_delayed_run() {
    compare("delayed runs of a schedule", async |side| {
        for name in ["signaled", "canceled"] {
            side.start_with(name, json!({"cronSchedule": "@every 1000s"})).await;
        }
        let execution = |name| json!({"workflowId": name});
        let (signaled, canceled) = (side.id("signaled"), side.id("canceled"));
        let signal = json!({"namespace": "default", "workflowExecution": execution(&signaled), "signalName": "one"});
        side.call("SignalWorkflowExecution", signal).await;
        side.history("signaled").await;
        let cancel = json!({"namespace": "default", "workflowExecution": execution(&canceled)});
        side.call("RequestCancelWorkflowExecution", cancel).await;
        side.history("canceled").await;
    });
}

#[test]
fn schedules_that_make_no_sense() {
    compare("bad schedules", async |side| {
        for schedule in [
            " ",
            "* * * *",
            "* * * * * *",
            "60 * * * *",
            "0 24 * * *",
            "0 0 1 13 *",
            "0 0 1 1 7",
            "5-1 * * * *",
            "*/0 * * * *",
            "*/5/2 * * * *",
            "1-5-7 * * * *",
            "-1 * * * *",
            "* * * JANUARY *",
            "* * 31 2 *",
            "@nonsense",
            "@every x",
            "CRON_TZ=No/Where 0 9 * * *",
        ] {
            side.start_with(schedule, json!({"cronSchedule": schedule})).await;
        }
    });
}
