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
        Self::inside(reflect(event))
    }

    pub(super) fn of_command(command: &Command) -> Self {
        Self::inside(reflect(command))
    }

    /// The attributes of an event or a command.
    fn inside(mut outer: DynamicMessage) -> Self {
        let own = outer.fields().map(|(field, _)| field).find(|field| field.containing_oneof().is_some());
        match own.and_then(|field| outer.take_field(&field)) {
            Some(Value::Message(own)) => Self(own, Some(outer)),
            _ => Self(outer.clone(), Some(outer)),
        }
    }

    /// A field of the message, whether or not it is set.
    pub(super) fn get(&self, name: &str) -> Option<(FieldDescriptor, Value)> {
        let mut both = [Some(&self.0), self.1.as_ref().filter(|_| BESIDE.contains(&name))].into_iter().flatten();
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
    /// `but` lists exceptions: `a` is skipped, and `a>b` is called `b` in the other message. A timeout may be capped to
    /// another timeout of that message, or to `limit`.
    pub(super) fn are_in(&self, other: &Self, but: &str, limit: Duration) -> Verdict {
        let beside = self.1.iter().flat_map(DynamicMessage::fields).filter(|(field, _)| BESIDE.contains(&field.name()));
        for (field, value) in self.0.fields().chain(beside) {
            let exception = but.split(' ').find(|word| word.split('>').next() == Some(field.name()));
            let name = exception.map_or(Some(field.name()), |word| word.split('>').nth(1));
            let Some((theirs, has)) = name.and_then(|name| other.get(name)) else { continue };
            let is_cut = || {
                let all = other.0.fields().filter(|(it, _)| *it != theirs).filter_map(|(_, value)| span(value));
                let mut limits = all.chain([limit, LONGEST_TASK]);
                let (wanted, has) = (span(value).unwrap_or_default(), span(&has).unwrap_or_default());
                field.name().ends_with("timeout")
                    && (wanted.is_zero() || !has.is_zero() && has < wanted && limits.any(|it| it == has))
            };
            if (theirs.kind() == field.kind() || theirs.is_map() && field.is_map()) && !covers(&has, value) && !is_cut()
            {
                let [from, to] = [self, other].map(|it| it.0.descriptor().name().to_owned());
                return Err(format!("{} of {from} is not in {to}", field.name()));
            }
        }
        Ok(())
    }

    /// Like `are_in`, for the named fields only.
    pub(super) fn some_are_in(&self, other: &Self, names: &str) -> Verdict {
        let others = self.0.fields().map(|(field, _)| field.name().to_owned()).chain(BESIDE.map(String::from));
        let but: Vec<_> = others.filter(|name| !names.split(' ').any(|wanted| wanted == name)).collect();
        self.are_in(other, &but.join(" "), Duration::ZERO)
    }
}

fn span(value: &Value) -> Option<Duration> {
    let message = value.as_message().filter(|message| message.descriptor().name() == "Duration")?;
    Some(duration(message.transcode_to().ok().as_ref()))
}

/// Whether `has` contains everything in `wanted`. A cluster may add to a value.
fn covers(has: &Value, wanted: &Value) -> bool {
    match (has, wanted) {
        (Value::Message(has), Value::Message(wanted)) => match wanted.descriptor().name() {
            "Duration" | "Timestamp" => has == wanted || wanted.encoded_len() == 0,
            _ => wanted.fields().all(|(field, value)| covers(&has.get_field(&field), value)),
        },
        (Value::List(has), Value::List(wanted)) => wanted.iter().all(|one| has.iter().any(|other| covers(other, one))),
        (Value::Map(has), Value::Map(wanted)) => wanted.iter().all(|(key, value)| {
            // Header names are case-insensitive, and an empty value only removes its key.
            let small = MapKey::String(key.as_str().unwrap_or_default().to_lowercase());
            let is_empty = value
                .as_message()
                .and_then(|it| it.get_field_by_name("data"))
                .is_some_and(|data| data.as_bytes().is_some_and(|data| data.is_empty() || data == "[]"));
            is_empty || has.get(key).or(has.get(&small)).is_some_and(|has| covers(has, value))
        }),
        _ => has == wanted,
    }
}

/// The fields that events and commands have in addition to their attributes.
const BESIDE: [&str; 3] = ["event_group_markers", "links", "user_metadata"];
const LONGEST_TASK: Duration = Duration::from_secs(120);
