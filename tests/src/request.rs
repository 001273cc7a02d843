//! Common public API requests, for [`crate::raw::Client`].

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::raw::payloads;
use serde_json::{Value, json};

/// A plain start.
#[must_use]
pub fn start(id: &str, queue: &str) -> Value {
    json!({
        "namespace": "default",
        "workflowId": id,
        "workflowType": {"name": "type"},
        "taskQueue": {"name": queue},
        "input": payloads(&[json!("input")]),
        "identity": "client",
        "requestId": format!("start {id}"),
    })
}

/// About 20 KB of JSON, as an application might pass it: records with the same keys, and values that differ for each seed.
#[must_use]
pub fn document(seed: u64) -> Value {
    let record = |line: u64| {
        let random = |field: u8| BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, line, field));
        let status = ["reserved", "packed", "shipped", "delivered"][usize::from(random(0).to_le_bytes()[0] % 4)];
        json!({
            "id": format!("{:016x}", random(1)),
            "sku": format!("SKU-{:06}", random(2) % 1_000_000),
            "quantity": random(3) % 20 + 1,
            "price": {"amount": random(4) % 50_000, "currency": "EUR"},
            "status": status,
            "warehouse": format!("warehouse-{}", random(5) % 12),
            "updated_at": format!("2026-03-{:02}T{:02}:{:02}:00Z", random(6) % 28 + 1, random(7) % 24, random(8) % 60),
        })
    };
    json!({"order": seed, "lines": Vec::from_iter((0..112).map(record))})
}

/// A plain signal.
#[must_use]
pub fn signal(id: &str) -> Value {
    json!({
        "namespace": "default",
        "workflowExecution": {"workflowId": id},
        "signalName": "signal",
        "input": payloads(&[json!("signalled")]),
        "identity": "client",
        "requestId": format!("signal {id}"),
    })
}

/// A signal-with-start.
#[must_use]
pub fn signal_with_start(id: &str, queue: &str) -> Value {
    let signal = json!({"signalName": "signal", "signalInput": payloads(&[json!("signalled")])});
    merged(start(id, queue), signal)
}

/// Merges `patch` into `base` recursively. A null removes the field.
#[must_use]
pub fn merged(mut base: Value, patch: Value) -> Value {
    match (&mut base, patch) {
        (Value::Object(fields), Value::Object(patch)) => {
            for (key, value) in patch {
                if value.is_null() {
                    fields.remove(&key);
                } else {
                    let old = fields.remove(&key).unwrap_or(Value::Null);
                    fields.insert(key, merged(old, value));
                }
            }
            base
        }
        (_, patch) => patch,
    }
}

/// Workflow commands, as workers send them.
pub mod command {
    use crate::raw::payloads;
    use serde_json::{Value, json};

    use super::merged;

    /// Schedule an activity on a queue.
    #[must_use]
    pub fn activity(id: &str, queue: &str, fields: Value) -> Value {
        let attributes = json!({
            "activityId": id,
            "activityType": {"name": "activity"},
            "taskQueue": {"name": queue},
            "input": payloads(&[json!(id)]),
            "startToCloseTimeout": "60s",
        });
        json!({
            "commandType": "COMMAND_TYPE_SCHEDULE_ACTIVITY_TASK",
            "scheduleActivityTaskCommandAttributes": merged(attributes, fields),
        })
    }

    /// Start a child on a queue.
    #[must_use]
    pub fn child(id: &str, queue: &str, fields: Value) -> Value {
        let attributes =
            json!({"workflowId": id, "workflowType": {"name": "part"}, "taskQueue": {"name": queue}, "input": {}});
        json!({
            "commandType": "COMMAND_TYPE_START_CHILD_WORKFLOW_EXECUTION",
            "startChildWorkflowExecutionCommandAttributes": merged(attributes, fields),
        })
    }

    /// Signal another workflow.
    #[must_use]
    pub fn signal_external(id: &str, fields: Value) -> Value {
        let attributes = json!({"execution": {"workflowId": id}, "signalName": "go"});
        json!({
            "commandType": "COMMAND_TYPE_SIGNAL_EXTERNAL_WORKFLOW_EXECUTION",
            "signalExternalWorkflowExecutionCommandAttributes": merged(attributes, fields),
        })
    }

    /// Request cancellation of another workflow.
    #[must_use]
    pub fn cancel_external(id: &str, fields: Value) -> Value {
        json!({
            "commandType": "COMMAND_TYPE_REQUEST_CANCEL_EXTERNAL_WORKFLOW_EXECUTION",
            "requestCancelExternalWorkflowExecutionCommandAttributes": merged(json!({"workflowId": id}), fields),
        })
    }

    /// Request cancellation of an activity.
    #[must_use]
    pub fn cancel_activity(scheduled: i64) -> Value {
        json!({
            "commandType": "COMMAND_TYPE_REQUEST_CANCEL_ACTIVITY_TASK",
            "requestCancelActivityTaskCommandAttributes": {"scheduledEventId": scheduled.to_string()},
        })
    }

    /// Start a timer.
    #[must_use]
    pub fn timer(id: &str, fires: &str) -> Value {
        json!({
            "commandType": "COMMAND_TYPE_START_TIMER",
            "startTimerCommandAttributes": {"timerId": id, "startToFireTimeout": fires},
        })
    }

    /// Cancel a timer.
    #[must_use]
    pub fn cancel_timer(id: &str) -> Value {
        json!({"commandType": "COMMAND_TYPE_CANCEL_TIMER", "cancelTimerCommandAttributes": {"timerId": id}})
    }

    /// Record a marker.
    #[must_use]
    pub fn marker(name: &str) -> Value {
        json!({
            "commandType": "COMMAND_TYPE_RECORD_MARKER",
            "recordMarkerCommandAttributes": {"markerName": name, "details": {"side": payloads(&[json!("effect")])}},
        })
    }

    /// Complete the workflow.
    #[must_use]
    pub fn complete() -> Value {
        json!({
            "commandType": "COMMAND_TYPE_COMPLETE_WORKFLOW_EXECUTION",
            "completeWorkflowExecutionCommandAttributes": {"result": payloads(&[json!("result")])},
        })
    }

    /// Call the operation `charge` of the service `bank` at a Nexus endpoint.
    #[must_use]
    pub fn operation(endpoint: &str, fields: Value) -> Value {
        let input = crate::raw::payload(&json!(7));
        let attributes = json!({"endpoint": endpoint, "service": "bank", "operation": "charge", "input": input});
        json!({
            "commandType": "COMMAND_TYPE_SCHEDULE_NEXUS_OPERATION",
            "scheduleNexusOperationCommandAttributes": merged(attributes, fields),
        })
    }

    /// Request cancellation of a Nexus operation.
    #[must_use]
    pub fn cancel_operation(scheduled: i64) -> Value {
        json!({
            "commandType": "COMMAND_TYPE_REQUEST_CANCEL_NEXUS_OPERATION",
            "requestCancelNexusOperationCommandAttributes": {"scheduledEventId": scheduled},
        })
    }

    /// Fail the workflow.
    #[must_use]
    pub fn fail() -> Value {
        let failure = json!({"message": "failed", "source": "test", "applicationFailureInfo": {"type": "Type"}});
        json!({
            "commandType": "COMMAND_TYPE_FAIL_WORKFLOW_EXECUTION",
            "failWorkflowExecutionCommandAttributes": {"failure": failure},
        })
    }

    /// Close the workflow as canceled.
    #[must_use]
    pub fn cancel() -> Value {
        json!({
            "commandType": "COMMAND_TYPE_CANCEL_WORKFLOW_EXECUTION",
            "cancelWorkflowExecutionCommandAttributes": {"details": payloads(&[json!("details")])},
        })
    }

    /// Continue as new.
    #[must_use]
    pub fn continue_as_new(fields: Value) -> Value {
        let attributes = json!({"input": payloads(&[json!("next")])});
        json!({
            "commandType": "COMMAND_TYPE_CONTINUE_AS_NEW_WORKFLOW_EXECUTION",
            "continueAsNewWorkflowExecutionCommandAttributes": merged(attributes, fields),
        })
    }

    /// Continue as a new run that gets no workflow task during the test.
    ///
    /// Without an explicit delay the run waits for the remainder of a second, so its state would depend on the test's
    /// speed.
    #[must_use]
    pub fn continue_later(fields: Value) -> Value {
        continue_as_new(merged(json!({"backoffStartInterval": "3600s"}), fields))
    }
}
