//! Values of search attributes: JSON in payloads, as SDKs write it.

use alloc::{
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use proto::temporal::api::common::v1::{Payload, SearchAttributes};

use super::{
    Names, Type, builtin, datetime,
    json::{self, Json},
};

/// A value that can be compared with others of its type.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Value {
    /// An integer, a timestamp in nanoseconds since the epoch, or true (1) or false (0). A floating-point number is
    /// encoded with [`sortable_double`].
    Number(i64),
    /// Text.
    Text(String),
}

/// Parses the values of a payload. Only a list has several; an empty result means that the payload is null or an empty
/// list.
///
/// # Errors
///
/// If the payload is not a valid value of this type.
pub fn read(payload: &Payload, kind: Type) -> Result<Vec<Value>, InvalidValue> {
    match encoding(payload) {
        b"binary/null" => return Ok(Vec::new()),
        b"json/plain" => {}
        _ => return Err(InvalidValue),
    }
    let items = match json::parse(&payload.data).ok_or(InvalidValue)? {
        Json::Null => return Ok(Vec::new()),
        Json::List(items) if kind == Type::KeywordList || items.len() <= 1 => items,
        Json::List(_) => return Err(InvalidValue),
        _ if kind == Type::KeywordList => return Err(InvalidValue),
        value => vec![value],
    };
    items.into_iter().map(|item| value(item, kind).ok_or(InvalidValue)).collect()
}

/// A payload is not a valid value of the expected type.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InvalidValue;

fn value(json: Json<'_>, kind: Type) -> Option<Value> {
    match (kind, json) {
        (Type::Text | Type::Keyword | Type::KeywordList, Json::Text(text)) => Some(Value::Text(text)),
        (Type::Int, Json::Number(number)) => number.parse().ok().map(Value::Number),
        (Type::Double, Json::Number(number)) => {
            number.parse().ok().map(|number| Value::Number(sortable_double(number)))
        }
        (Type::Bool, Json::Bool(is_true)) => Some(Value::Number(is_true.into())),
        (Type::Datetime, Json::Text(text)) => datetime::parse(&text).map(Value::Number),
        _ => None,
    }
}

/// Maps a floating-point number to an integer with the same sort order.
#[must_use]
pub fn sortable_double(number: f64) -> i64 {
    // Without this, zero and minus zero would differ.
    let bits = (number + 0.0).to_bits().cast_signed();
    // The bits of negative numbers sort in reverse.
    bits ^ (((bits >> 63).cast_unsigned()) >> 1).cast_signed()
}

/// The type by which an attribute of a run is indexed.
#[must_use]
pub fn type_of(name: &str, payload: &Payload) -> Option<Type> {
    builtin::find(name)
        .map(|(kind, _)| kind)
        .or_else(|| noted(payload, REGISTERED_TYPE))
        .or_else(|| noted(payload, TYPE))
}

/// Notes the registered type of a value in its payload. Another type that the sender gave it stays, because workflow code
/// looks an attribute up by its name and type.
pub fn set_type(payload: &mut Payload, kind: Type) {
    let keeps_own = noted(payload, TYPE).is_some_and(|own| own != kind && read(payload, own).is_ok());
    payload.metadata.remove(REGISTERED_TYPE);
    payload.metadata.insert(if keeps_own { REGISTERED_TYPE } else { TYPE }.to_string(), kind.name().into());
}

fn noted(payload: &Payload, key: &str) -> Option<Type> {
    Type::from_name(core::str::from_utf8(payload.metadata.get(key)?).ok()?)
}

/// Gives each value its registered type, as lists show it.
#[must_use]
pub fn with_registered_types(mut attributes: SearchAttributes) -> SearchAttributes {
    for payload in attributes.indexed_fields.values_mut() {
        if let Some(kind) = payload.metadata.remove(REGISTERED_TYPE) {
            payload.metadata.insert(TYPE.to_string(), kind);
        }
    }
    attributes
}

/// Every attribute that a run has, with its type and values.
pub fn each(attributes: &SearchAttributes) -> impl Iterator<Item = (&str, Type, Vec<Value>)> {
    attributes.indexed_fields.iter().filter_map(|(name, payload)| {
        let kind = type_of(name, payload)?;
        let values = read(payload, kind).ok().filter(|values| !values.is_empty())?;
        Some((name.as_str(), kind, values))
    })
}

/// The null payload, which removes an attribute.
#[must_use]
pub fn null_payload() -> Payload {
    Payload { metadata: [(ENCODING.to_string(), "binary/null".into())].into(), ..Payload::default() }
}

/// The payload of a keyword list that the server sets on a run.
#[must_use]
pub fn keywords<'a>(words: impl Iterator<Item = &'a str>) -> Payload {
    let words: Vec<String> = words.map(json::quoted).collect();
    typed_payload(Type::KeywordList, format!("[{}]", words.join(",")))
}

/// The payload of a keyword that the server sets on a run.
#[must_use]
pub fn keyword(word: &str) -> Payload {
    typed_payload(Type::Keyword, json::quoted(word))
}

/// The payload of a JSON value that the server sets on a run.
#[must_use]
pub fn typed_payload(kind: Type, json: String) -> Payload {
    let metadata = [(ENCODING.to_string(), "json/plain".into()), (TYPE.to_string(), kind.name().into())].into();
    Payload { metadata, data: json.into(), ..Payload::default() }
}

/// Keeps only the attributes that have a value: the initial attributes of a run.
#[must_use]
pub fn with_values(attributes: SearchAttributes) -> SearchAttributes {
    let has_value = |(name, payload): &(String, Payload)| {
        type_of(name, payload).is_none_or(|kind| read(payload, kind).is_ok_and(|values| !values.is_empty()))
    };
    SearchAttributes { indexed_fields: attributes.indexed_fields.into_iter().filter(has_value).collect() }
}

/// The attributes of a run that callers see: those that its namespace has, each with its type.
#[must_use]
pub fn visible_attributes(attributes: SearchAttributes, names: Names<'_>) -> SearchAttributes {
    let typed = |(name, mut payload): (String, Payload)| {
        let kind = names.find(&name)?;
        payload.metadata.remove(REGISTERED_TYPE);
        payload.metadata.entry(TYPE.to_string()).or_insert_with(|| kind.name().into());
        Some((name, payload))
    };
    SearchAttributes { indexed_fields: attributes.indexed_fields.into_iter().filter_map(typed).collect() }
}

fn encoding(payload: &Payload) -> &[u8] {
    payload.metadata.get(ENCODING).map_or(b"", |encoding| &encoding[..])
}

const ENCODING: &str = "encoding";

/// The payload metadata key of the value's type.
pub const TYPE: &str = "type";

/// The key of the registered type, if that is another one.
const REGISTERED_TYPE: &str = "registeredType";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_type_of_their_attribute() {
        let text = |text: &str| Value::Text(text.to_string());
        for (json, kind, expected) in [
            ("\"red\"", Type::Keyword, Ok(vec![text("red")])),
            ("[\"red\"]", Type::Keyword, Ok(vec![text("red")])),
            ("[\"red\",\"blue\"]", Type::Keyword, Err(InvalidValue)),
            ("[\"red\",\"blue\"]", Type::KeywordList, Ok(vec![text("red"), text("blue")])),
            ("\"red\"", Type::KeywordList, Err(InvalidValue)),
            ("[]", Type::KeywordList, Ok(vec![])),
            ("[]", Type::Int, Ok(vec![])),
            ("null", Type::Bool, Ok(vec![])),
            ("5", Type::Keyword, Err(InvalidValue)),
            ("5", Type::Int, Ok(vec![Value::Number(5)])),
            ("5.5", Type::Int, Err(InvalidValue)),
            ("5", Type::Double, Ok(vec![Value::Number(sortable_double(5.0))])),
            ("true", Type::Bool, Ok(vec![Value::Number(1)])),
            ("1", Type::Bool, Err(InvalidValue)),
            ("\"1970-01-01T00:00:01Z\"", Type::Datetime, Ok(vec![Value::Number(1_000_000_000)])),
            ("\"yesterday\"", Type::Datetime, Err(InvalidValue)),
            ("\"a\" \"b\"", Type::Text, Err(InvalidValue)),
        ] {
            assert_eq!(read(&payload("json/plain", json), kind), expected, "{json} as {kind:?}");
        }
        assert_eq!(read(&payload("binary/null", ""), Type::Int), Ok(vec![]));
        assert_eq!(read(&payload("binary/plain", "5"), Type::Int), Err(InvalidValue));
        assert_eq!(read(&Payload::default(), Type::Text), Err(InvalidValue));
    }

    #[test]
    fn keywords_of_the_server_are_read_as_they_were_written() {
        let words = ["plain", "with \"quotes\" and \\", "line\nbreak", "\u{1}"];
        let expected = words.map(|word| Value::Text(word.to_string())).to_vec();
        assert_eq!(read(&keywords(words.into_iter()), Type::KeywordList), Ok(expected));
    }

    #[test]
    fn doubles_keep_their_order() {
        let numbers = [f64::NEG_INFINITY, -1e300, -2.5, -1.0, -1e-300, 0.0, 1e-300, 1.0, 2.5, 1e300];
        assert!(numbers.is_sorted_by(|a, b| sortable_double(*a) < sortable_double(*b)));
        assert_eq!(sortable_double(-0.0), sortable_double(0.0));
    }

    fn payload(encoding: &'static str, data: &str) -> Payload {
        let metadata = [("encoding".to_string(), encoding.into())].into();
        Payload { metadata, data: data.to_string().into(), ..Payload::default() }
    }
}
