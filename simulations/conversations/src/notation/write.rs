//! Formats messages in the notation.

use prost::Name;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage, Value};
use proto::temporal::api::common::v1::Payload;
use replicator::time::{Timestamp, duration};
use simulations::plan::BEGIN;

use super::{reflect, short_name};

/// All fields that are set.
pub fn show(message: &impl Name) -> String {
    fields(&reflect(message), &|_| true)
}

/// The fields whose names `is_selected` accepts.
pub(crate) fn fields(message: &DynamicMessage, is_selected: &dyn Fn(&str) -> bool) -> String {
    let selected = message.fields().filter(|(field, _)| is_selected(field.name()));
    joined(selected.map(|(field, value)| format!("{}={}", field.name(), of_field(&field, value))))
}

/// The fields in which a message differs from an earlier one, except those in `VARYING`.
pub(crate) fn changes(old: &DynamicMessage, new: &DynamicMessage) -> String {
    let change = |field: FieldDescriptor| {
        let [was, is] = [old, new].map(|message| message.has_field(&field).then(|| message.get_field(&field)));
        let [before, after] =
            [&was, &is].map(|value| value.as_ref().map_or("-".into(), |value| of_field(&field, value)));
        let text = match was.as_deref().and_then(single_message).zip(is.as_deref().and_then(single_message)) {
            _ if before == after || VARYING.contains(&field.name()) => return None,
            Some((was, is)) if after.starts_with('{') && 1 < is.descriptor().fields().len() => {
                format!("{{{}}}", Some(changes(was, is)).filter(|text| !text.is_empty())?)
            }
            _ => after,
        };
        Some(format!("{}={text}", field.name()))
    };
    joined(new.descriptor().fields().filter_map(change))
}

fn single_message(value: &Value) -> Option<&DynamicMessage> {
    match value.as_list() {
        Some([one]) => one.as_message(),
        _ => value.as_message(),
    }
}

pub(crate) fn time(time: Timestamp) -> String {
    if time < BEGIN { "never".into() } else { format!("@{}s", time.since(BEGIN).as_secs_f64()) }
}

fn of_field(field: &FieldDescriptor, value: &Value) -> String {
    let name = field.name();
    let has_jitter = name == "next_attempt_schedule_time" && !field.parent_message().name().contains("Activity");
    if has_jitter || name.ends_with("task_id") {
        return "<some>".into();
    }
    format!("{}{}", if VARYING.contains(&name) { "~" } else { "" }, of_value(&field.kind(), value))
}

fn of_value(kind: &Kind, value: &Value) -> String {
    match (value, kind) {
        (Value::Message(message), _) => of_message(message),
        (Value::List(items), _) if items.len() == 1 => of_value(kind, &items[0]),
        (Value::List(items), _) => format!("[{}]", joined(items.iter().map(|item| of_value(kind, item)))),
        (Value::Map(map), _) => {
            let entry = |(key, value): (&_, _)| {
                format!("{}={}", of_value(kind, &prost_reflect::MapKey::clone(key).into()), of_value(kind, value))
            };
            let mut entries: Vec<_> = map.iter().map(entry).collect();
            entries.sort();
            format!("{{{}}}", entries.join(" "))
        }
        (Value::EnumNumber(number), Kind::Enum(all)) => {
            all.get_value(*number).map_or_else(|| number.to_string(), |value| short_name(all, &value))
        }
        (Value::String(text), _) => quoted(text),
        (Value::Bytes(bytes), _) => {
            bytes[..].try_into().map_or("<bytes>".into(), |eight| format!("{:x}", u64::from_be_bytes(eight)))
        }
        (Value::Bool(flag), _) => flag.to_string(),
        (Value::I32(number) | Value::EnumNumber(number), _) => number.to_string(),
        (Value::I64(number), _) => number.to_string(),
        (Value::U32(number), _) => number.to_string(),
        (Value::U64(number), _) => number.to_string(),
        (Value::F32(number), _) => number.to_string(),
        (Value::F64(number), _) => number.to_string(),
    }
}

fn of_message(message: &DynamicMessage) -> String {
    let descriptor = message.descriptor();
    match (descriptor.name(), &message.fields().collect::<Vec<_>>()[..]) {
        ("Duration", _) => format!("{}s", duration(message.transcode_to().ok().as_ref()).as_secs_f64()),
        ("Timestamp", _) => time(message.transcode_to::<prost_types::Timestamp>().unwrap_or_default().into()),
        ("Payload", _) => of_payload(&message.transcode_to().unwrap_or_default()),
        (_, [(first, value)]) if first.number() == 1 && first.containing_oneof().is_none() => of_field(first, value),
        _ => format!("{{{}}}", fields(message, &|_| true)),
    }
}

fn of_payload(payload: &Payload) -> String {
    let about = |name| payload.metadata.get(name).map(|value| String::from_utf8_lossy(value));
    let data = match about("encoding").as_deref() {
        Some("binary/null") => "null".into(),
        Some("binary/protobuf") => "<bytes>".into(),
        _ => quoted(&String::from_utf8_lossy(&payload.data)),
    };
    data + &about("type").map(|kind| format!(":{kind}")).unwrap_or_default()
}

fn quoted(text: &str) -> String {
    if text.is_empty() || text.contains(' ') { format!("'{text}'") } else { text.into() }
}

fn joined(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(" ")
}

/// Numbers that a restart or a failover may change. They are marked with `~`.
const VARYING: [&str; 5] = [
    "fork_event_version",
    "history_size_bytes",
    "parent_initiated_event_version",
    "state_size_bytes",
    "state_transition_count",
];
