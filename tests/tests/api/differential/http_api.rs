//! The same requests over HTTP: both servers respond with the same JSON.

use serde_json::{Value, json};
use tests::{pages::ask, raw::Refusal, request::command};
use tonic::Code;

use super::{compare::compare, side::Side};

impl Side {
    /// Sends an HTTP request, as a step. Returns the JSON body of the response.
    fn http(&mut self, verb: &str, path: &str, body: &str) -> Value {
        self.http_with(&[], verb, path, body)
    }

    fn http_with(&mut self, headers: &[(&str, &str)], verb: &str, path: &str, body: &str) -> Value {
        let (status, text) = ask(&self.http, verb, path, headers, body);
        let response: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{path}: {error}: {text}"));
        let outcome = match status {
            200 => Ok(whole(response.clone())),
            _ => {
                let mut details = response["details"].as_array().cloned().unwrap_or_default();
                details.push(json!({"httpStatus": status}));
                let message = response["message"].as_str().unwrap_or_default().to_owned();
                Err(Refusal {
                    code: Code::from(response["code"].as_i64().map_or(2, |code| code as i32)),
                    message,
                    details,
                })
            }
        };
        let name = format!("{verb} {path}{}{body}", if body.is_empty() { "" } else { " " });
        self.outcome(&name, outcome);
        response
    }
}

/// Normalizes whole numbers: for a floating-point field the real server writes 2, and Meridian 2.0.
fn whole(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields.into_iter().map(|(name, value)| (name, whole(value))).collect(),
        Value::Array(items) => items.into_iter().map(whole).collect(),
        Value::Number(number) => match number.as_f64().filter(|number| number.fract() == 0.0) {
            Some(number) => json!(number),
            None => Value::Number(number),
        },
        other => other,
    }
}

/// A path in the namespace `default`.
fn at(path: &str) -> String {
    format!("/api/v1/namespaces/default/{path}")
}

#[test]
fn workflows_over_http() {
    compare("workflows over http", async |side| {
        let start = r#"{
            "workflowType": {"name": "type"}, "taskQueue": {"name": "workflows over http"}, "requestId": "one",
            "input": ["text", {"a": [1, 2.5, null]}, true], "workflowRunTimeout": "3600s",
            "memo": {"fields": {"note": "n"}}
        }"#;
        side.http("POST", &at("workflows/http-one"), start);
        side.http("POST", &at("workflows/http-one"), &start.replace("\"one\"", "\"two\""));
        side.http("POST", &at("workflows/http-one/signal/first"), r#"{"input": [{"from": "me"}], "requestId": "s"}"#);
        let with_start = r#"{
            "workflowType": {"name": "type"}, "taskQueue": {"name": "http other"}, "signalInput": [1], "requestId": "t"
        }"#;
        side.http("POST", &at("workflows/http-two/signal-with-start/first"), with_start);
        side.http("POST", &at("workflows/http-two/cancel"), r#"{"reason": "over"}"#);
        side.http("POST", &at("workflows/http-two/terminate"), r#"{"reason": "over"}"#);
        side.http("GET", &at("workflows/http-two/history"), "");

        let task = side.workflow_task().await;
        let activity = command::activity("one", &side.script, json!({}));
        side.complete(&task, json!([activity])).await;
        side.activity_task().await;
        let by_id = at("workflows/http-one/activities/one");
        side.http("POST", &format!("{by_id}/heartbeat"), r#"{"details": ["half"]}"#);
        side.http("GET", &at("workflows/http-one"), "");
        side.http("POST", &format!("{by_id}/complete"), r#"{"result": [{"done": true}], "identity": "me"}"#);
        let task = side.workflow_task().await;
        side.complete(&task, json!([command::complete()])).await;
        for query in ["", "?noPayloadShorthand", "?historyEventFilterType=2"] {
            side.http("GET", &at(&format!("workflows/http-one/history{query}")), "");
        }
        side.http("GET", &at("workflows/http-one/history-reverse?maximumPageSize=100"), "");
    });
}

#[test]
fn the_cluster_over_http() {
    compare("cluster over http", async |side| {
        let namespace = r#"{"namespace": "over-http", "workflowExecutionRetentionPeriod": "86400s"}"#;
        side.http("POST", "/cluster/namespaces", namespace);
        side.http("POST", "/api/v1/namespaces", namespace);
        side.http("GET", &at("search-attributes"), "");
        side.http("GET", &at("workflow-count?query=WorkflowId='nobody'"), "");
        side.http("GET", &at("workflows?query=WorkflowId='nobody'&pageSize=5"), "");
        for kind in 1..=3 {
            side.http("GET", &at(&format!("task-queues/http%20nobody?taskQueueType={kind}")), "");
        }
    });
}

#[test]
fn mistakes_over_http() {
    compare("mistakes over http", async |side| {
        for path in ["/", "/nothing", "/api/v1/namespaces/default/nothing", "/api/v1/namespaces/default/workflows/a/"] {
            side.http("GET", path, "");
        }
        side.http("POST", "/system-info", "");
        side.http("DELETE", &at("workflows/nobody"), "");
        side.http("GET", &at("workflows/nobody"), "");
        side.http("GET", &at("workflows/no%2Fbody"), "");
        side.http("GET", "/api/v1/namespaces/nobody/workflows/nobody", "");
        side.http("GET", &at("workflows?pageSize=many"), "");
        side.http("GET", &at("workflows?pageSize=1&pageSize=2"), "");
        side.http("GET", &at("workflows?unknown=1&query=WorkflowId='nobody'"), "");
        side.http("GET", &at("workflows?query=nonsense"), "");
        for body in [
            "",
            "{",
            "[]",
            "null",
            "5",
            "{} {}",
            r#"{"unknown": 1}"#,
            r#"{"workflowType": 1}"#,
            r#"{"workflowType": {"name": 1}}"#,
            r#"{"requestId": "a", "requestId": "b"}"#,
            r#"{"requestId": "a", "request_id": "b"}"#,
            r#"{"workflowRunTimeout": "soon"}"#,
            r#"{"workflowIdReusePolicy": "SOMETIMES"}"#,
            r#"{"input": 1}"#,
            r#"{"workflowType": null}"#,
        ] {
            side.http("POST", &at("workflows/nobody"), body);
        }
    });
}
