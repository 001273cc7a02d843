//! Converts JSON to a protobuf message.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    fmt,
};

use prost_reflect::{DynamicMessage, EnumDescriptor, FieldDescriptor, Kind, MapKey, MessageDescriptor, Value as Field};
use serde_json::{Map, Value};

use crate::payloads;

/// An error in a request, with the path of its field.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct FieldError {
    /// Innermost field first.
    path: Vec<String>,
    text: String,
}

impl FieldError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self { path: Vec::new(), text: text.into() }
    }

    /// Prepends an enclosing field to the path.
    pub(crate) fn within(mut self, field: impl Into<String>) -> Self {
        self.path.push(field.into());
        self
    }
}

impl fmt::Display for FieldError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            let path: Vec<&str> = self.path.iter().rev().map(String::as_str).collect();
            write!(f, "{}: ", path.join("."))?;
        }
        f.write_str(&self.text)
    }
}

/// Read a message.
pub(crate) fn read(kind: &MessageDescriptor, tree: Value, has_shorthand: bool) -> Result<DynamicMessage, FieldError> {
    Reader { has_shorthand, omitted: None, left: Cell::new(MAX_MESSAGES) }.message(kind, tree)
}

/// Like [`read`], for a message of a history file, which any release of the API may have written. A field that this one
/// lacks is left out, and its name is added to `omitted`.
pub(crate) fn read_from_history_file(
    kind: &MessageDescriptor,
    tree: Value,
    has_shorthand: bool,
    omitted: &Omitted,
) -> Result<DynamicMessage, FieldError> {
    Reader { has_shorthand, omitted: Some(omitted), left: Cell::new(MAX_MESSAGES) }.message(kind, tree)
}

/// The field of a message with this JSON name or protobuf name.
pub(crate) fn field(kind: &MessageDescriptor, name: &str) -> Option<FieldDescriptor> {
    kind.get_field_by_json_name(name).or_else(|| kind.get_field_by_name(name))
}

/// Whether a message is a well-known type with its own JSON form: a timestamp is a string, for example.
pub(crate) fn is_well_known_type(kind: &MessageDescriptor) -> bool {
    kind.package_name() == "google.protobuf"
}

/// The first few fields that were left out, as `Message.field`.
pub(crate) type Omitted = RefCell<BTreeSet<String>>;

struct Reader<'a> {
    has_shorthand: bool,
    /// Set for a history file.
    omitted: Option<&'a Omitted>,
    /// How many more messages are allowed. Each takes a hundred times as much space in memory as in a body.
    left: Cell<usize>,
}

impl Reader<'_> {
    /// Whether a field of a history file is left out, because this release lacks it or the name of its value. Never in a
    /// payload, which may be in shorthand instead.
    fn omits(&self, kind: &MessageDescriptor, name: &str, value: &Value) -> bool {
        let Some(omitted) = self.omitted.filter(|_| ![PAYLOAD, PAYLOADS].contains(&kind.full_name())) else {
            return false;
        };
        let is_unknown = field(kind, name).is_none_or(|field| {
            field.kind().as_enum().is_some() && value.is_string() && single(&field, value.clone()).is_err()
        });
        if is_unknown && omitted.borrow().len() < MAX_OMITTED {
            omitted.borrow_mut().insert(format!("{}.{name:.100}", kind.name()));
        }
        is_unknown
    }

    fn message(&self, kind: &MessageDescriptor, tree: Value) -> Result<DynamicMessage, FieldError> {
        let Some(left) = self.left.get().checked_sub(1) else {
            return Err(FieldError::new(format!("is one object too many: a request may have {MAX_MESSAGES}")));
        };
        self.left.set(left);
        if is_well_known_type(kind) {
            let as_object = self.omitted.and_then(|_| time_from_object(kind, &tree));
            return as_object.map_or_else(|| parsed(kind, tree), Ok);
        }
        if self.omitted.is_some()
            && kind.full_name() == PAYLOAD
            && let Some(payload) = payloads::from_history_file(&tree)
        {
            return parsed(kind, payload);
        }
        let tree = match kind.full_name() {
            PAYLOAD if self.has_shorthand => {
                return parsed(kind, payloads::expand(tree).map_err(FieldError::new)?);
            }
            PAYLOADS if self.has_shorthand && tree.is_array() => {
                let mut message = DynamicMessage::new(kind.clone());
                if let Some(all) = kind.get_field_by_name("payloads")
                    && let Some(payloads) = self.field(&all, tree)?
                {
                    message.set_field(&all, payloads);
                }
                return Ok(message);
            }
            _ => match tree {
                Value::Object(fields) => fields,
                other => return Err(expected_object(&other)),
            },
        };
        let mut message = DynamicMessage::new(kind.clone());
        let mut seen = Vec::new();
        for (name, value) in tree.into_iter().filter(|(name, value)| !self.omits(kind, name, value)) {
            let Some(field) = field(kind, &name) else {
                return Err(FieldError::new(format!("is not a field of {}", kind.name())).within(name));
            };
            if seen.contains(&field.number()) {
                return Err(FieldError::new("is given twice, in two spellings").within(name));
            }
            seen.push(field.number());
            if value.is_null() && !is_any_value(&field) {
                continue;
            }
            let others = field.containing_oneof().map(|oneof| oneof.fields().collect::<Vec<_>>()).unwrap_or_default();
            if let Some(other) = others.iter().find(|other| message.has_field(other)) {
                let text = format!("cannot be set together with {}", other.json_name());
                return Err(FieldError::new(text).within(name));
            }
            if let Some(value) = self.field(&field, value).map_err(|error| error.within(name))? {
                message.set_field(&field, value);
            }
        }
        Ok(message)
    }

    /// Reads the value of a field; `None` leaves its default.
    fn field(&self, field: &FieldDescriptor, value: Value) -> Result<Option<Field>, FieldError> {
        let kind = field.kind();
        let Some(message) = kind.as_message() else { return single(field, value) };
        if field.is_map() {
            return self.map(field, message, value);
        }
        if !field.is_list() {
            return self.message(message, value).map(Field::Message).map(Some);
        }
        let Value::Array(items) = value else {
            return Err(FieldError::new(format!("is {}, and a list is required", value_name(&value))));
        };
        let item = |(index, item): (usize, Value)| {
            let item = self.message(message, item).map_err(|error| error.within(index.to_string()))?;
            Ok(Field::Message(item))
        };
        items.into_iter().enumerate().map(item).collect::<Result<_, FieldError>>().map(Field::List).map(Some)
    }

    fn map(
        &self,
        field: &FieldDescriptor,
        entry: &MessageDescriptor,
        value: Value,
    ) -> Result<Option<Field>, FieldError> {
        let (key, of_value) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
        let (Kind::String, Some(message)) = (key, of_value.as_message()) else { return single(field, value) };
        let Value::Object(entries) = value else {
            return Err(expected_object(&value));
        };
        let entry = |(name, value): (String, Value)| {
            let value = self.message(message, value).map_err(|error| error.within(name.clone()))?;
            Ok((MapKey::String(name), Field::Message(value)))
        };
        entries.into_iter().map(entry).collect::<Result<_, FieldError>>().map(Field::Map).map(Some)
    }
}

/// Reads the value of a field that contains none of our messages.
fn single(field: &FieldDescriptor, mut value: Value) -> Result<Option<Field>, FieldError> {
    if let Kind::Enum(names) = field.kind() {
        match &mut value {
            Value::Array(all) => all.iter_mut().for_each(|value| expand_enum_name(&names, value)),
            value => expand_enum_name(&names, value),
        }
    }
    let alone = Map::from_iter([(field.json_name().to_owned(), value)]);
    parsed(field.parent_message(), alone.into()).map(|mut message| message.take_field(field))
}

/// A timestamp or a duration as the first Web UI wrote it: `{"seconds": "10", "nanos": 0}`.
fn time_from_object(kind: &MessageDescriptor, tree: &Value) -> Option<DynamicMessage> {
    let mut message = DynamicMessage::new(kind.clone());
    for (name, value) in tree.as_object().filter(|_| matches!(kind.name(), "Timestamp" | "Duration"))? {
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok())?;
        let number = if name == "nanos" { Field::I32(number.try_into().ok()?) } else { Field::I64(number) };
        message.try_set_field_by_name(name, number).ok()?;
    }
    Some(message)
}

/// Parses a value by the canonical protobuf JSON mapping.
fn parsed(kind: &MessageDescriptor, tree: Value) -> Result<DynamicMessage, FieldError> {
    DynamicMessage::deserialize(kind.clone(), tree).map_err(|error| FieldError::new(error.to_string()))
}

/// Expands short enum names: `Completed` is short for `WORKFLOW_EXECUTION_STATUS_COMPLETED`.
fn expand_enum_name(names: &EnumDescriptor, value: &mut Value) {
    let Some(value_name) = value.as_str().filter(|value_name| names.get_value_by_name(value_name).is_none()) else {
        return;
    };
    let value_name = normalize(value_name);
    // The value names of an enum begin with the enum's name.
    let own = normalize(names.name());
    let meant = names.values().find(|known| normalize(known.name()).strip_prefix(&own) == Some(&value_name));
    if let Some(meant) = meant {
        *value = meant.name().into();
    }
}

/// Normalizes a name: lowercase, without separators.
fn normalize(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_lowercase()).collect()
}

/// Whether the field is a `google.protobuf.Value`, for which null is an ordinary value.
fn is_any_value(field: &FieldDescriptor) -> bool {
    field.kind().as_message().is_some_and(|message| message.full_name() == "google.protobuf.Value")
}

/// The error for a value that should be an object.
pub(crate) fn expected_object(value: &Value) -> FieldError {
    FieldError::new(format!("is {}, and an object is required", value_name(value)))
}

fn value_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// Maximum number of messages in a request, nested or not. The contents of payloads do not count.
const MAX_MESSAGES: usize = 10_000;

const MAX_OMITTED: usize = 50;

/// The messages that have a shorthand.
pub(crate) const PAYLOAD: &str = "temporal.api.common.v1.Payload";
pub(crate) const PAYLOADS: &str = "temporal.api.common.v1.Payloads";
