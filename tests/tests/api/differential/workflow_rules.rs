//! Workflow rules. A namespace can have only a few, so there is a single script.

use std::time::Duration;

use serde_json::{Value, json};
use tests::request::{command::activity, merged};

use super::{deployments::script, side::Side};

impl Side {
    async fn on_rules(&mut self, step: &str, rpc: &str, fields: Value) -> Value {
        self.step(step, rpc, merged(json!({"namespace": "default"}), fields)).await
    }

    async fn create_rule(&mut self, step: &str, id: &str, predicate: &str) {
        let spec = json!({
            "id": id, "visibilityQuery": "WorkflowId = 'rules run'", "activityStart": {"predicate": predicate},
            "actions": [{"activityPause": {}}],
        });
        self.on_rules(step, "CreateWorkflowRule", json!({"spec": spec, "identity": "operator", "description": "why"}))
            .await;
    }
}

#[test]
fn rules_are_kept_and_pause_retries() {
    script("rules", async |side| {
        side.on_rules("without a spec", "CreateWorkflowRule", json!({})).await;
        side.create_rule("without an id", "", "Attempts > 1").await;
        for step in ["create", "create again"] {
            side.create_rule(step, "hold", "ActivityId = 'a' AND Attempts > 1").await;
        }
        // The real server reads namespaces from a cache.
        side.until("ListWorkflowRules", json!({"namespace": "default"}), |response| response["rules"].is_array()).await;
        for id in ["hold", "unknown", ""] {
            side.on_rules(&format!("describe {id}"), "DescribeWorkflowRule", json!({"ruleId": id})).await;
        }
        side.started_with("run", json!([activity("a", "rules", json!({"retryPolicy": {"backoffCoefficient": 1}}))]))
            .await;
        let run = json!({"namespace": "default", "execution": {"workflowId": "rules run"}});
        let fails = async {
            loop {
                let poll = json!({"namespace": "default", "taskQueue": {"name": "rules"}});
                let token = side.quietly("PollActivityTaskQueue", poll).await["taskToken"].take();
                let failed = json!({"taskToken": token, "failure": {"applicationFailureInfo": {}}});
                let _ = side.quietly_or_not("RespondActivityTaskFailed", failed).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        let described = tokio::select! {
            never = fails => never,
            described = side.until_response_contains("DescribeWorkflowExecution", run, "STATE_PAUSED") => described,
        };
        side.note("paused", described["pendingActivities"][0]["pauseInfo"].clone());
        for step in ["delete", "delete again"] {
            side.on_rules(step, "DeleteWorkflowRule", json!({"ruleId": "hold"})).await;
        }
        side.create_rule("misspelt", "wrong", "Atempts > 1").await;
    });
}
