//! A valid request for each method.
//!
//! Most methods need nothing but the usual fields, which are filled in by name. The others have cases in `cases.txt`.

use std::{collections::BTreeMap, sync::LazyLock};

use prost_reflect::{DynamicMessage, Kind, MethodDescriptor};
use serde_json::{Value, json};

use crate::{calls::methods, fields::Leaf};

static FIRST_CASES: LazyLock<BTreeMap<String, Case>> =
    LazyLock::new(|| methods().map(|method| (method.name().to_owned(), Case::all_of(&method).remove(0))).collect());

/// One way to call a method.
#[derive(Clone)]
pub(crate) struct Case {
    pub(crate) method: MethodDescriptor,
    pub(crate) outcome: Outcome,
    /// The methods that are called before. Each follows its own predecessors, unless its name ends with `!`.
    pub(crate) after: &'static str,
    /// The fields besides the usual ones.
    pub(crate) fields: Value,
    /// Whether an earlier case of the method covers all fields that this one does not name.
    pub(crate) is_variant: bool,
}

/// What becomes of the request as it is written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Outcome {
    Success,
    /// It waits for a worker, or for a change.
    Wait,
    /// It needs more than one cluster, or what only a peer knows. A refusal must leave nothing behind either.
    Refusal,
}

impl Case {
    pub(crate) fn all_of(method: &MethodDescriptor) -> Vec<Self> {
        let service = method.parent_service().name().to_owned();
        let is_named = |name: &str| name == method.name() || name.split_once('/') == Some((&service, method.name()));
        let lines = include_str!("cases.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rows = lines.map(|line| Vec::from_iter(line.splitn(4, '|').map(str::trim)));
        let rows = rows.filter(|row| row[0].split(' ').any(is_named));
        let mut cases = Vec::from_iter(rows.enumerate().map(|(index, row)| Self::parse(method, &row, 0 < index)));
        cases.extend(cases.is_empty().then(|| Self::parse(method, &["", "", "", ""], false)));
        cases
    }

    fn parse(method: &MethodDescriptor, row: &[&'static str], is_variant: bool) -> Self {
        let outcome = match row[2] {
            "" => Outcome::Success,
            "waits" => Outcome::Wait,
            "refused" => Outcome::Refusal,
            other => panic!("{other} is no outcome"),
        };
        let text = format!(
            "{{{}}}",
            row[3].replace("$activity", ACTIVITY).replace("$payloads", r#"{"payloads": [$payload]}"#)
        );
        let fields = serde_json::from_str(&text.replace("$payload", r#"{"data": "c21hbGw="}"#));
        let fields = fields.unwrap_or_else(|error| panic!("{text}: {error}"));
        Self { method: method.clone(), outcome, after: row[1], fields, is_variant }
    }

    /// The first case of each of these methods, after those that it follows.
    pub(crate) fn leading_to(names: &str) -> Vec<Self> {
        let mut cases = Vec::new();
        for name in names.split_whitespace() {
            let case = FIRST_CASES.get(name.trim_end_matches('!')).unwrap_or_else(|| panic!("there is no {name}"));
            cases.extend(if name.ends_with('!') { Vec::new() } else { Self::leading_to(case.after) });
            cases.push(case.clone());
        }
        cases
    }

    pub(crate) fn covers(&self, leaf: &Leaf) -> bool {
        !self.is_variant || self.fields.get(leaf.path[0].json_name()).is_some()
    }

    /// The request about the workflow, the task queue and so on that `id` names. A field that is null in the case stays unset.
    pub(crate) fn request(&self, namespace: &str, id: &str, [endpoint, run]: &[String; 2]) -> DynamicMessage {
        let mut fields = self.fields.as_object().expect("an object").clone();
        for field in self.method.input().fields() {
            let is_text = field.kind() == Kind::String && !field.is_list();
            let usual = match field.name() {
                "namespace" if is_text => json!(namespace),
                "workflow_execution" | "execution" => json!({"workflowId": id}),
                "deployment_version" => json!({"deploymentName": id, "buildId": "1"}),
                "task_queue" | "workflow_type" | "activity_type" if !is_text => json!({"name": id}),
                "request_id" => json!(format!("{id} {}", self.method.name())),
                "identity" | "reason" | "signal_name" | "task_queue" | "worker_instance_key" if is_text => json!(id),
                "workflow_id" | "activity_id" | "schedule_id" | "operation_id" | "job_id" | "rule_id" => json!(id),
                "deployment_name" => json!(id),
                _ => continue,
            };
            fields.entry(field.json_name()).or_insert(usual);
        }
        fields.retain(|_, value| !value.is_null());
        let text = Value::Object(fields).to_string().replace("$id", id).replace("$namespace", namespace);
        let text = text.replace("$endpoint", endpoint).replace("$run", run);
        DynamicMessage::deserialize(self.method.input(), &mut serde_json::Deserializer::from_str(&text))
            .unwrap_or_else(|error| panic!("{}: {error}: {text}", self.method.name()))
    }
}

/// The command that `$activity` stands for.
const ACTIVITY: &str = r#"{"commandType": "COMMAND_TYPE_SCHEDULE_ACTIVITY_TASK", "scheduleActivityTaskCommandAttributes": {
    "activityId": "$id", "activityType": {"name": "a"}, "taskQueue": {"name": "$id"}, "startToCloseTimeout": "3600s", "input": $payloads}}"#;
