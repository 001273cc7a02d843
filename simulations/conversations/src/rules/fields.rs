//! Compares messages of different types by the names of their fields.

use std::time::Duration;

use prost::{Message, Name};
use prost_reflect::{DynamicMessage, FieldDescriptor, MapKey, ReflectMessage, Value};
use proto::temporal::api::{command::v1::Command, history::v1::HistoryEvent};
use replicator::time::duration;
use simulations::checkers::verdict::Verdict;

use crate::notation::reflect;

/// A message, and the event or command that contains it, if any.
#[derive(Clone)]
pub(super) struct Fields(DynamicMessage, Option<DynamicMessage>);

impl Fields {
    pub(super) fn of(message: &impl Name) -> Self {
        Self(reflect(message), None)
    }

    pub(super) fn of_event(event: &HistoryEvent) -> Self {
        Self::of_attributes(reflect(event))
    }

    pub(super) fn of_command(command: &Command) -> Self {
        Self::of_attributes(reflect(command))
    }

    /// The attributes of an event or a command.
    fn of_attributes(mut outer: DynamicMessage) -> Self {
        let own = outer.fields().map(|(field, _)| field).find(|field| field.containing_oneof().is_some());
        match own.and_then(|field| outer.take_field(&field)) {
            Some(Value::Message(own)) => Self(own, Some(outer)),
            _ => Self(outer.clone(), Some(outer)),
        }
    }

    /// A field of the message, whether or not it is set.
    pub(super) fn get(&self, name: &str) -> Option<(FieldDescriptor, Value)> {
        let mut both =
            [Some(&self.0), self.1.as_ref().filter(|_| METADATA_FIELDS.contains(&name))].into_iter().flatten();
        both.find_map(|message| {
            let field = message.descriptor().get_field_by_name(name)?;
            Some((field.clone(), message.get_field(&field).into_owned()))
        })
    }

    /// A field that names an event.
    pub(super) fn id(&self, name: &str) -> Option<i64> {
        self.get(name)?.1.as_i64().filter(|id| 0 < *id)
    }

    /// Checks that every field set here has the same value in the other message, if that has a field of the same name.
    ///
    /// `exceptions` lists exceptions: `a` is skipped, and `a>b` is called `b` in the other message. A timeout may be capped to
    /// another timeout of that message, or to `limit`.
    pub(super) fn are_in(&self, other: &Self, exceptions: &str, limit: Duration) -> Verdict {
        let beside =
            self.1.iter().flat_map(DynamicMessage::fields).filter(|(field, _)| METADATA_FIELDS.contains(&field.name()));
        for (field, value) in self.0.fields().chain(beside) {
            let exception = exceptions.split(' ').find(|word| word.split('>').next() == Some(field.name()));
            let name = exception.map_or(Some(field.name()), |word| word.split('>').nth(1));
            let Some((theirs, actual)) = name.and_then(|name| other.get(name)) else { continue };
            let is_capped = || {
                let all = other.0.fields().filter(|(it, _)| *it != theirs).filter_map(|(_, value)| as_duration(value));
                let mut limits = all.chain([limit, MAX_WORKFLOW_TASK_TIMEOUT]);
                let (expected, actual) =
                    (as_duration(value).unwrap_or_default(), as_duration(&actual).unwrap_or_default());
                field.name().ends_with("timeout")
                    && (expected.is_zero() || !actual.is_zero() && actual < expected && limits.any(|it| it == actual))
            };
            if (theirs.kind() == field.kind() || theirs.is_map() && field.is_map())
                && !covers(&actual, value)
                && !is_capped()
            {
                let [from, to] = [self, other].map(|it| it.0.descriptor().name().to_owned());
                return Err(format!("{} of {from} is not in {to}", field.name()));
            }
        }
        Ok(())
    }

    /// Like `are_in`, for the named fields only.
    pub(super) fn some_are_in(&self, other: &Self, names: &str) -> Verdict {
        let others = self.0.fields().map(|(field, _)| field.name().to_owned()).chain(METADATA_FIELDS.map(String::from));
        let exceptions: Vec<_> = others.filter(|name| !names.split(' ').any(|expected| expected == name)).collect();
        self.are_in(other, &exceptions.join(" "), Duration::ZERO)
    }
}

fn as_duration(value: &Value) -> Option<Duration> {
    let message = value.as_message().filter(|message| message.descriptor().name() == "Duration")?;
    Some(duration(message.transcode_to().ok().as_ref()))
}

/// Whether `actual` contains everything in `expected`. A cluster may add to a value.
fn covers(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Message(actual), Value::Message(expected)) => match expected.descriptor().name() {
            "Duration" | "Timestamp" => actual == expected || expected.encoded_len() == 0,
            _ => expected.fields().all(|(field, value)| covers(&actual.get_field(&field), value)),
        },
        (Value::List(actual), Value::List(expected)) => {
            expected.iter().all(|one| actual.iter().any(|other| covers(other, one)))
        }
        (Value::Map(actual), Value::Map(expected)) => expected.iter().all(|(key, value)| {
            // Header names are case-insensitive, and an empty value only removes its key.
            let lowercase = MapKey::String(key.as_str().unwrap_or_default().to_lowercase());
            let is_empty = value
                .as_message()
                .and_then(|it| it.get_field_by_name("data"))
                .is_some_and(|data| data.as_bytes().is_some_and(|data| data.is_empty() || data == "[]"));
            is_empty || actual.get(key).or(actual.get(&lowercase)).is_some_and(|actual| covers(actual, value))
        }),
        _ => actual == expected,
    }
}

/// The fields that events and commands have in addition to their attributes.
const METADATA_FIELDS: [&str; 3] = ["event_group_markers", "links", "user_metadata"];
const MAX_WORKFLOW_TASK_TIMEOUT: Duration = Duration::from_secs(120);
