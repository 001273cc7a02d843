//! Converts a protobuf message to JSON.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _};
use serde_json::{Map, Value};

use crate::{
    payloads,
    reading::{PAYLOAD, PAYLOADS, is_well_known_type},
};

/// Write a message.
pub(crate) fn write(message: &DynamicMessage, has_shorthand: bool) -> Result<Value, serde_json::Error> {
    let mut tree = serde_json::to_value(message)?;
    if has_shorthand {
        shorten(&mut tree, &message.descriptor());
    }
    Ok(tree)
}

/// Replaces the payloads in a message with their shorthand.
fn shorten(tree: &mut Value, kind: &MessageDescriptor) {
    match kind.full_name() {
        PAYLOAD => {
            if let Some(short) = payloads::shorten(tree) {
                *tree = short;
            }
        }
        PAYLOADS => {
            let all = tree.get("payloads").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
            // All or none: a list that mixed both forms would be ambiguous.
            if let Some(short) = all.iter().map(payloads::shorten).collect::<Option<Vec<Value>>>() {
                *tree = short.into();
            }
        }
        "google.protobuf.Any" => {
            let url = tree.get("@type").and_then(Value::as_str).unwrap_or_default();
            let inner = kind.parent_pool().get_message_by_name(url.rsplit('/').next().unwrap_or_default());
            if let (Some(fields), Some(inner)) = (tree.as_object_mut(), inner) {
                shorten_fields(fields, &inner);
            }
        }
        _ if is_well_known_type(kind) => {}
        _ => {
            if let Some(fields) = tree.as_object_mut() {
                shorten_fields(fields, kind);
            }
        }
    }
}

fn shorten_fields(fields: &mut Map<String, Value>, kind: &MessageDescriptor) {
    for (name, value) in fields {
        let Some(field) = kind.get_field_by_json_name(name) else { continue };
        let Kind::Message(inner) = field.kind() else { continue };
        match value {
            Value::Object(entries) if field.is_map() => {
                if let Kind::Message(inner) = inner.map_entry_value_field().kind() {
                    entries.values_mut().for_each(|value| shorten(value, &inner));
                }
            }
            Value::Array(items) if field.is_list() => items.iter_mut().for_each(|item| shorten(item, &inner)),
            value => shorten(value, &inner),
        }
    }
}
