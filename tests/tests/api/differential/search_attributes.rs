//! Search attributes: registering them, setting them, and finding workflows by them.

use serde_json::{Map, Value, json};
use tests::{
    raw::payload,
    request::{self, command, merged},
    wait,
};

use super::{compare::compare, side::Side, visibility::find};

/// One of each type. The real dev server has three fields for most types, so all scripts share these.
const TYPES: [(&str, &str); 7] = [
    ("Colour", "INDEXED_VALUE_TYPE_KEYWORD"),
    ("Size", "INDEXED_VALUE_TYPE_INT"),
    ("Price", "INDEXED_VALUE_TYPE_DOUBLE"),
    ("Paid", "INDEXED_VALUE_TYPE_BOOL"),
    ("Due", "INDEXED_VALUE_TYPE_DATETIME"),
    ("Tags", "INDEXED_VALUE_TYPE_KEYWORD_LIST"),
    ("Note", "INDEXED_VALUE_TYPE_TEXT"),
];

/// `{"Colour": "red"}` as a field of a start or command.
fn given(attributes: &Value) -> Value {
    let fields = attributes.as_object().cloned().unwrap_or_default();
    let fields: Map<_, _> = fields.into_iter().map(|(name, value)| (name, payload(&value))).collect();
    json!({"searchAttributes": {"indexedFields": fields}})
}

/// Registers all types, and waits until a start may use them: the real server takes a moment to learn of them.
pub(super) async fn register(side: &Side) {
    let all: Map<_, _> = TYPES.iter().map(|(name, kind)| ((*name).to_owned(), json!(kind))).collect();
    let add = json!({"namespace": "default", "searchAttributes": all});
    let one = json!({"Colour": "x", "Size": 1, "Price": 1, "Paid": true, "Tags": ["x"], "Note": "x"});
    let probe = merged(request::start(&side.id("probe"), "nobody polls here"), given(&one));
    wait::until_async("the attributes", async || {
        let outcome = side.quietly_or_not("AddSearchAttributes", add.clone()).await;
        outcome.map_err(|refusal| refusal.to_string())?;
        let outcome = side.quietly_or_not("StartWorkflowExecution", probe.clone()).await;
        outcome.map_err(|refusal| refusal.to_string())
    })
    .await;
}

#[test]
fn registered_and_removed() {
    compare("registered search attributes", async |side| {
        let add = |name: &str, kind: &str| {
            let all: Map<_, _> = [(name.to_owned(), json!(kind))].into_iter().collect();
            json!({"namespace": "default", "searchAttributes": all})
        };
        register(side).await;
        for (what, request) in [
            ("again", add("Colour", "INDEXED_VALUE_TYPE_KEYWORD")),
            ("with another type", add("Colour", "INDEXED_VALUE_TYPE_INT")),
            ("system", add("WorkflowId", "INDEXED_VALUE_TYPE_KEYWORD")),
            ("reserved", add("TemporalThing", "INDEXED_VALUE_TYPE_KEYWORD")),
            ("no type", add("Untyped", "INDEXED_VALUE_TYPE_UNSPECIFIED")),
            ("none", json!({"namespace": "default"})),
            ("no namespace", merged(add("Lost", "INDEXED_VALUE_TYPE_KEYWORD"), json!({"namespace": ""}))),
            ("unknown namespace", merged(add("Lost", "INDEXED_VALUE_TYPE_KEYWORD"), json!({"namespace": "nowhere"}))),
            ("new", add("Passing", "INDEXED_VALUE_TYPE_KEYWORD")),
        ] {
            side.step(&format!("add {what}"), "AddSearchAttributes", request).await;
        }
        for (what, names) in [
            ("known", json!(["Passing"])),
            ("unknown", json!(["Passing"])),
            ("system", json!(["RunId"])),
            ("none", json!([])),
        ] {
            let request = json!({"namespace": "default", "searchAttributes": names});
            side.step(&format!("remove {what}"), "RemoveSearchAttributes", request).await;
        }
        side.step("list", "ListSearchAttributes", json!({"namespace": "default"})).await;
    });
}

#[test]
fn set_at_the_start() {
    compare("starts with search attributes", async |side| {
        register(side).await;
        for (name, attributes) in [
            (
                "all",
                json!({"Colour": "red", "Size": -5, "Price": 1.5, "Paid": true, "Tags": ["x", "y"], "Note": "a note"}),
            ),
            ("whole number", json!({"Price": 2})),
            ("list of one", json!({"Colour": ["red"]})),
            ("nothing", json!({"Colour": null, "Tags": [], "Size": 1})),
            ("unknown", json!({"Shape": "round"})),
            ("system", json!({"RunId": "x"})),
            ("of the server", json!({"TemporalWorkerDeployment": "x"})),
            ("number for a keyword", json!({"Colour": 5})),
            ("text for a number", json!({"Size": "5"})),
            ("fraction for an integer", json!({"Size": 5.5})),
            ("list for a keyword", json!({"Colour": ["red", "blue"]})),
            ("keyword for a list", json!({"Tags": "x"})),
            ("no time", json!({"Due": "yesterday"})),
            ("large", json!({"Colour": "x".repeat(2047)})),
        ] {
            side.start_with(name, given(&attributes)).await;
            side.describe(name).await;
            side.history(name).await;
        }
    });
}

#[test]
fn set_by_commands() {
    compare("commands with search attributes", async |side| {
        register(side).await;
        let upsert = |attributes: Value| {
            json!([{
                "commandType": "COMMAND_TYPE_UPSERT_WORKFLOW_SEARCH_ATTRIBUTES",
                "upsertWorkflowSearchAttributesCommandAttributes": given(&attributes),
            }])
        };
        let next = |attributes: Value| json!([command::continue_later(given(&attributes))]);
        for (name, commands) in [
            ("changed", upsert(json!({"Colour": "blue", "Paid": true}))),
            ("removed", upsert(json!({"Colour": [], "Size": []}))),
            ("unknown", upsert(json!({"Shape": "round"}))),
            ("system", upsert(json!({"RunId": "x"}))),
            ("wrong", upsert(json!({"Colour": 5}))),
            ("none", upsert(json!({}))),
            ("large", upsert(json!({"Colour": "x".repeat(2047)}))),
            ("next", next(json!({"Colour": "green"}))),
            ("next unknown", next(json!({"Shape": "round"}))),
            ("next large", next(json!({"Colour": "x".repeat(2047)}))),
        ] {
            side.start_with(name, given(&json!({"Colour": "red", "Size": 1}))).await;
            let task = side.workflow_task().await;
            let run = task["workflowExecution"].clone();
            side.complete(&task, commands).await;
            side.describe(name).await;
            let request = json!({"namespace": "default", "execution": run});
            side.step(&format!("history of {name}"), "GetWorkflowExecutionHistory", request).await;
            // Terminate the workflow if it is still open, to clear the queue for the next case.
            let execution = json!({"workflowId": side.id(name)});
            let end = json!({"namespace": "default", "workflowExecution": execution, "identity": "client"});
            side.call("TerminateWorkflowExecution", end).await;
        }
    });
}

#[test]
fn found() {
    compare("search attributes in filters", async |side| {
        register(side).await;
        for (name, attributes) in [
            (
                "a",
                json!({
                    "Colour": "red", "Size": 5, "Price": 1.5, "Paid": true, "Due": "2026-01-01T00:00:00Z",
                    "Tags": ["x", "y"], "Note": "Crème brûlée, today",
                }),
            ),
            ("b", json!({"Colour": "Red", "Size": -3, "Price": -2, "Tags": ["y"], "Note": "cream"})),
            ("c", json!({"Colour": "blue", "Size": 10, "Paid": false, "Due": "2027-01-01T00:00:00Z", "Note": "--"})),
            ("d", json!({})),
        ] {
            side.start_with(name, given(&attributes)).await;
        }
        let all = json!({"namespace": "default", "query": format!("TaskQueue = '{}'", side.script)});
        wait::until_async("visibility", async || {
            let count = side.quietly("CountWorkflowExecutions", all.clone()).await["count"].clone();
            if count == "4" { Ok(()) } else { Err(count) }
        })
        .await;
        for filter in FILTERS {
            find(side, filter).await;
        }
        side.step("entries", "ListWorkflowExecutions", all).await;
    });
}

const FILTERS: &[&str] = &[
    "Colour = 'red'",
    "Colour != 'red'",
    "NOT Colour = 'red'",
    "Colour IS NULL",
    "Colour IS NOT NULL",
    "Colour > 'c'",
    "Colour STARTS_WITH 'bl'",
    "Colour IN ('red', 'blue')",
    "Colour NOT IN ('red', 'blue')",
    "Colour BETWEEN 'a' AND 'd'",
    "Colour = 5",
    "Size = 10",
    "Size != 5",
    "Size = '5'",
    "Size STARTS_WITH '1'",
    "Size NOT BETWEEN -3 AND 5",
    "Price = 1.5",
    "Price < 0",
    "Price = 'x'",
    "Paid = true",
    "Paid != true",
    "Paid > false",
    "Paid = 'true'",
    "Paid BETWEEN false AND true",
    "Due > '2026-06-01T00:00:00Z'",
    "Due = '2026-01-01T00:00:00Z'",
    "Due = 'yesterday'",
    "Tags = 'x'",
    "Tags = 'X'",
    "Tags != 'x'",
    "Tags IN ('x', 'z')",
    "Tags NOT IN ('x')",
    "Tags IS NULL",
    "Tags > 'a'",
    "Tags STARTS_WITH 'x'",
    "Tags BETWEEN 'a' AND 'b'",
    "Note = 'creme'",
    "Note = 'TODAY'",
    "Note = 'brulee cream'",
    "Note = 'cre'",
    "Note = '--'",
    "Note != 'cream'",
    "Note IN ('cream')",
    "Note > 'a'",
    "Note IS NULL",
    "Colour = 'red' AND Size = 5 AND Tags = 'y'",
    "Colour = 'blue' OR Size < 0",
    "Shape = 'round'",
];
