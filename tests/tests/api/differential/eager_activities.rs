//! Eager activities, which a worker receives in the response to the completion that schedules them.

use serde_json::{Value, json};
use tests::request::command::{activity, cancel_activity, complete};

use super::{compare::compare, side::Side};

fn eager(side: &Side, id: &str) -> Value {
    activity(id, &side.script, json!({"requestEagerExecution": true}))
}

#[test]
fn a_worker_gets_those_that_it_asks_for_and_the_queue_the_others() {
    compare("eager activities", async |side| {
        let commands = json!([eager(side, "own"), activity("queued", &side.script, json!({}))]);
        let response = side.started_with("run", commands).await;
        assert_eq!(response["activityTasks"][0]["activityId"], "own");
        assert_eq!(side.activity_task().await["activityId"], "queued");
        side.describe("run").await;
        let done = json!({"namespace": "default", "taskToken": response["activityTasks"][0]["taskToken"]});
        side.call("RespondActivityTaskCompleted", done).await;
        side.history("run").await;
    });
}

#[test]
fn it_gets_none_that_is_over_with_the_same_completion() {
    compare("eager activities that are over", async |side| {
        side.started_with("closed", json!([eager(side, "a"), complete()])).await;
        side.started_with("cancelled", json!([eager(side, "a"), cancel_activity(5)])).await;
        side.history("cancelled").await;
    });
}
