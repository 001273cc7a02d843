//! The search engine document of a run.
//!
//! The mapping is the same whatever search attributes namespaces register: each value is a term prefixed with its type
//! and name. So attributes never conflict, and the limit on the number of fields is never reached.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use proto::meridian::visibility::v1::Record;
use replicator::{
    ids::{NamespaceId, RunId, RunKey, WorkflowKey},
    io::VisibilityRecord,
    search::check::MAX_VALUE_SIZE,
};
use serde_json::{Value as Json, json};
use store::visibility::{
    self,
    filter::{Attribute, Column, Field, Value},
};

use crate::change;

/// The version of the mapping.
pub const VERSION: i64 = 1;

pub(super) const NAMESPACE: &str = "NamespaceId";
/// Terms of all search attributes.
pub(super) const TERMS: &str = "Terms";
/// The fields that [`read`] needs.
pub(super) const SOURCE: [&str; 3] = ["WorkflowId", "RunId", "Record"];

pub(super) fn mapping() -> Json {
    let mut properties = json!({
        NAMESPACE: {"type": "keyword", "doc_values": false},
        TERMS: {"type": "keyword", "doc_values": false},
        // A second copy of single-valued attributes, for sorting.
        "Sorted": {"type": "nested", "properties": {"Name": {"type": "keyword"}, "Term": {"type": "keyword"}}},
        "Record": {"type": "binary"},
    });
    // The server rejects terms of more than 32,766 bytes, and one rejected document would block its queue.
    let [text, number] = [json!({"type": "keyword", "ignore_above": 8191}), json!({"type": "long"})];
    for column in Column::ALL {
        properties[column.name()] = if Attribute::Column(column).is_text() { text.clone() } else { number.clone() };
    }
    json!({"dynamic": "strict", "_meta": {"meridian": VERSION}, "properties": properties})
}

/// Uses the run id, which is unique. A workflow id may be too long for a document id.
pub(super) fn id(run: &RunKey) -> String {
    format!("{}~{}", run.workflow.namespace, run.run)
}

pub(super) fn write(record: &VisibilityRecord) -> Json {
    let (mut terms, mut sorted) = (Vec::new(), Vec::new());
    for (field, values) in visibility::fields(record).into_iter().filter(|(_, values)| !values.is_empty()) {
        terms.push(name(&field));
        terms.extend(values.iter().map(|value| term(&field, value)));
        if !Attribute::Field(field.clone()).is_multi_valued() {
            sorted.push(json!({"Name": name(&field), "Term": terms.last()}));
        }
    }
    let whole = STANDARD.encode(change::to_wire(record.clone()).encode_to_vec());
    let namespace = record.run.workflow.namespace.to_string();
    let mut document = json!({NAMESPACE: namespace, TERMS: terms, "Sorted": sorted, "Record": whole});
    for column in Column::ALL {
        if let Some(found) = column.of(record) {
            document[column.name()] = value(&Attribute::Column(column), &found);
        }
    }
    document
}

pub(super) fn read(namespace: NamespaceId, document: &Json) -> Option<VisibilityRecord> {
    let [workflow, run, record] = SOURCE.map(|field| document[field].as_str());
    let run = RunKey { workflow: WorkflowKey { namespace, workflow: workflow?.into() }, run: RunId::parse(run?).ok()? };
    Some(change::from_wire(run, Record::decode(&STANDARD.decode(record?).ok()?[..]).ok()?))
}

/// The term of all runs that have an attribute. It includes the name's length, so no name is a prefix of another.
pub(super) fn name(field: &Field) -> String {
    format!("{}:{}:{}", field.kind.name(), field.name.len(), field.name)
}

/// Terms sort in the same order as their values.
fn term(field: &Field, value: &Value) -> String {
    match value {
        Value::Number(number) => format!("{}={:016x}", name(field), number ^ i64::MIN),
        Value::Text(text) => format!("{}={}", name(field), &text[..text.floor_char_boundary(MAX_VALUE_SIZE)]),
    }
}

/// A value in its indexed form.
pub(super) fn value(attribute: &Attribute, value: &Value) -> Json {
    match (attribute, value) {
        (Attribute::Field(field), _) => term(field, value).into(),
        (_, Value::Number(number)) => (*number).into(),
        (_, Value::Text(text)) => text.as_str().into(),
    }
}
