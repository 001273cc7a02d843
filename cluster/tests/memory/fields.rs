//! Finds the places in a request that take text or bytes, and puts a large value into one.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage as _, Value};

/// The size of a large value. It is far above what a call otherwise leaves behind.
pub(crate) const LARGE: usize = 100_000;

/// A place for text or bytes. In a list, it is in the last element.
#[derive(Clone)]
pub(crate) struct Leaf {
    pub(crate) path: Vec<FieldDescriptor>,
    /// Whether it is a key of the map at the end of the path.
    is_key: bool,
}

impl Leaf {
    /// All places in a request. Of a `oneof` that is set, only that member is entered.
    pub(crate) fn all_of(request: &DynamicMessage) -> Vec<Self> {
        let mut all = Vec::new();
        collect(request, &mut Vec::new(), &mut all);
        all
    }

    /// Puts a large value here. `unique` distinguishes it from earlier ones, so that a set would keep each.
    pub(crate) fn enlarge(&self, request: &mut DynamicMessage, unique: &str) {
        // It is no host name, so nothing is dialled.
        let text = format!("~ {unique} {}", "x".repeat(LARGE));
        set(request, &self.path, self.is_key, text, unique);
    }
}

impl fmt::Display for Leaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.path.iter().map(FieldDescriptor::name));
        write!(f, "{}{}", if self.is_key { "key of " } else { "" }, names.join("."))
    }
}

/// One payload of this size, in the JSON form of protobuf.
pub(crate) fn payloads(size: usize) -> serde_json::Value {
    serde_json::json!({"payloads": [{"data": BASE64_STANDARD.encode(vec![b'x'; size])}]})
}

fn collect(message: &DynamicMessage, path: &mut Vec<FieldDescriptor>, all: &mut Vec<Leaf>) {
    for field in message.descriptor().fields() {
        let is_displacing = |oneof: prost_reflect::OneofDescriptor| {
            !message.has_field(&field) && oneof.fields().any(|member| message.has_field(&member))
        };
        if field.containing_oneof().is_some_and(is_displacing) {
            continue;
        }
        path.push(field.clone());
        if field.is_map() && element_kind(&field, true) == Kind::String {
            all.push(Leaf { path: path.clone(), is_key: true });
        }
        match element_kind(&field, false) {
            Kind::String | Kind::Bytes => all.push(Leaf { path: path.clone(), is_key: false }),
            Kind::Message(inner) if path.len() < MAX_DEPTH && path.iter().all(|it| *it.parent_message() != inner) => {
                let value = message.get_field(&field);
                let present = value.as_list().and_then(<[Value]>::last).unwrap_or(&value).as_message();
                collect(present.unwrap_or(&DynamicMessage::new(inner)), path, all);
            }
            _ => {}
        }
        path.pop();
    }
}

/// The type of a field, of the elements of a list, or of the keys or values of a map.
fn element_kind(field: &FieldDescriptor, of_key: bool) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() && of_key => entry.map_entry_key_field().kind(),
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

fn set(message: &mut DynamicMessage, path: &[FieldDescriptor], is_key: bool, text: String, unique: &str) {
    let (field, rest) = path.split_first().expect("a path is not empty");
    let (kind, key_kind) = (element_kind(field, false), element_kind(field, true));
    let value = match message.get_field_mut(field) {
        Value::Map(map) if rest.is_empty() && is_key => {
            return drop(map.insert(MapKey::String(text), Value::default_value(&kind)));
        }
        Value::Map(map) => {
            let key =
                if key_kind == Kind::String { MapKey::String(unique.into()) } else { MapKey::default_value(&key_kind) };
            map.entry(key).or_insert_with(|| Value::default_value(&kind))
        }
        Value::List(list) => {
            list.extend(list.is_empty().then(|| Value::default_value(&kind)));
            list.last_mut().expect("it is not empty")
        }
        single => single,
    };
    match value {
        Value::Message(inner) => set(inner, rest, is_key, text, unique),
        Value::Bytes(bytes) => *bytes = text.into(),
        other => *other = Value::String(text),
    }
}

/// Deep enough for the metadata of a payload in the memo of a schedule's action.
const MAX_DEPTH: usize = 8;
