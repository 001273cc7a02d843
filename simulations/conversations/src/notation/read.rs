//! Parses the notation into messages.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use prost::Name;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage, Value};
use proto::temporal::api::common::v1::Payload;
use replicator::{durations, durations::Units, time::proto_duration};
use simulations::plan::BEGIN;

use super::{reflect, short_name};

/// A message with these fields.
pub fn message<M: Name + Default>(text: &str) -> Result<M> {
    change(&M::default(), text)
}

/// A copy of the message with these fields changed. `field=-` clears one.
pub(crate) fn change<M: Name + Default>(message: &M, text: &str) -> Result<M> {
    let mut message = reflect(message);
    fill(&mut message, &Node::parse(&mut format!("{{{text}}}").as_str())?)?;
    Ok(message.transcode_to()?)
}

pub(crate) fn duration(text: &str) -> Result<Duration> {
    durations::parse_or_zero(text, Units::WithDays).with_context(|| format!("{text} is not a duration"))
}

enum Node {
    Word(String),
    List(Vec<Node>),
    Fields(Vec<(String, Node)>),
}

impl Node {
    fn parse(rest: &mut &str) -> Result<Self> {
        if skip(rest, '[') {
            items(rest, ']', Self::parse).map(Self::List)
        } else if skip(rest, '{') {
            items(rest, '}', Self::field).map(Self::Fields)
        } else {
            word(rest, b" ]}").map(Self::Word)
        }
    }

    fn field(rest: &mut &str) -> Result<(String, Self)> {
        let name = word(rest, b" .=]}")?;
        let value = if skip(rest, '.') {
            Self::Fields(vec![Self::field(rest)?])
        } else if skip(rest, '=') {
            Self::parse(rest)?
        } else {
            Self::Word("true".into())
        };
        Ok((name, value))
    }
}

fn skip(rest: &mut &str, symbol: char) -> bool {
    rest.strip_prefix(symbol).map(|after| *rest = after).is_some()
}

fn items<T>(rest: &mut &str, end: char, item: fn(&mut &str) -> Result<T>) -> Result<Vec<T>> {
    let mut items = Vec::new();
    loop {
        *rest = rest.trim_start();
        if skip(rest, end) {
            return Ok(items);
        }
        items.push(item(rest)?);
    }
}

fn word<const N: usize>(rest: &mut &str, ends: &[u8; N]) -> Result<String> {
    let parts = match skip(rest, '\'') {
        true => rest.split_once('\''),
        false => {
            rest.bytes().position(|symbol| ends.contains(&symbol)).filter(|end| 0 < *end).map(|end| rest.split_at(end))
        }
    };
    let (word, after) = parts.with_context(|| format!("a word or a bracket is missing before {rest:?}"))?;
    *rest = after;
    Ok(word.into())
}

fn fill(message: &mut DynamicMessage, node: &Node) -> Result<()> {
    let descriptor = message.descriptor();
    let is_map = descriptor.fields().len() == 1 && descriptor.fields().all(|field| field.is_map());
    match (descriptor.name(), node) {
        ("Duration", Node::Word(word)) => message.transcode_from(&signed(word)?)?,
        ("Timestamp", Node::Word(word)) => {
            *message = reflect(&prost_types::Timestamp::from(BEGIN + duration(word.trim_start_matches('@'))?));
        }
        ("Payload", Node::Word(word)) => {
            let (encoding, data) = if word == "null" { ("binary/null", "") } else { ("json/plain", word.as_str()) };
            let metadata = [("encoding".into(), encoding.into())].into();
            *message = reflect(&Payload { metadata, data: data.to_owned().into(), ..Payload::default() });
        }
        (kind, Node::Fields(fields)) if !is_map => {
            for (name, value) in fields {
                let field =
                    descriptor.get_field_by_name(name).with_context(|| format!("{kind} has no field {name}"))?;
                set(message, &field, value).with_context(|| name.clone())?;
            }
        }
        _ => set(message, &descriptor.fields().next().context("it has no fields")?, node)?,
    }
    Ok(())
}

fn signed(word: &str) -> Result<prost_types::Duration> {
    let (sign, word) = word.strip_prefix('-').map_or((1, word), |word| (-1, word));
    let length = proto_duration(duration(word)?);
    Ok(prost_types::Duration { seconds: i64::from(sign) * length.seconds, nanos: sign * length.nanos })
}

fn set(message: &mut DynamicMessage, field: &FieldDescriptor, node: &Node) -> Result<()> {
    let kind = field.kind();
    match (message.get_field_mut(field), node, &kind) {
        (_, Node::Word(word), _) if word == "-" => message.clear_field(field),
        (Value::Map(map), Node::Fields(entries), Kind::Message(entry)) => {
            for (key, node) in entries {
                let key = value(&entry.map_entry_key_field().kind(), &Node::Word(key.clone()))?;
                map.insert(key.into_map_key().context("no key")?, value(&entry.map_entry_value_field().kind(), node)?);
            }
        }
        (Value::List(list), Node::List(items), _) => {
            *list = items.iter().map(|item| value(&kind, item)).collect::<Result<_>>()?;
        }
        (Value::List(list), ..) => *list = vec![value(&kind, node)?],
        (Value::Message(inner), Node::Fields(_), _) => fill(inner, node)?,
        (old, ..) => *old = value(&kind, node)?,
    }
    Ok(())
}

fn value(kind: &Kind, node: &Node) -> Result<Value> {
    Ok(match (kind, node) {
        (Kind::Message(descriptor), _) => {
            let mut message = DynamicMessage::new(descriptor.clone());
            fill(&mut message, node)?;
            Value::Message(message)
        }
        (Kind::Enum(all), Node::Word(word)) => {
            let named = all.values().find(|value| short_name(all, value) == *word).map(|value| value.number());
            Value::EnumNumber(
                named.or(word.parse().ok()).with_context(|| format!("{word} is not a value of {}", all.name()))?,
            )
        }
        (Kind::String, Node::Word(word)) => Value::String(word.clone()),
        (Kind::Bytes, Node::Word(word)) => {
            Value::Bytes(word.parse::<i64>().map_or(word.clone().into(), |number| number.to_be_bytes().to_vec().into()))
        }
        (Kind::Bool, Node::Word(word)) => Value::Bool(word.parse()?),
        (Kind::Int32, Node::Word(word)) => Value::I32(word.parse()?),
        (Kind::Int64, Node::Word(word)) => Value::I64(word.parse()?),
        (Kind::Uint32, Node::Word(word)) => Value::U32(word.parse()?),
        (Kind::Uint64, Node::Word(word)) => Value::U64(word.parse()?),
        (Kind::Float, Node::Word(word)) => Value::F32(word.parse()?),
        (Kind::Double, Node::Word(word)) => Value::F64(word.parse()?),
        _ => bail!("this is not a {kind:?}"),
    })
}
