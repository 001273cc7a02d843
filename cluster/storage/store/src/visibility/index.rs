//! Encodes search attributes as index keys that databases compare bytewise.
//!
//! A key is a type tag followed by the value: text as is, a number as eight order-preserving bytes. So all types share
//! one index, and values of a name that was previously registered with another type do not match. A `Text` has one key
//! per word, plus a key without a word that shows that the attribute is set.

use std::{collections::BTreeSet, sync::Arc};

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use proto::temporal::api::common::v1::SearchAttributes;
use replicator_types::{
    io::VisibilityRecord,
    search::{Names, Type, check::MAX_VALUE_SIZE, value, value::Value},
};
use unicode_normalization::{UnicodeNormalization as _, char::is_combining_mark};

/// A search attribute that is set on some runs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Field {
    /// Its name.
    pub name: Arc<str>,
    /// Its type.
    pub kind: Type,
}

/// Names and keys of the search attributes of a record.
pub(crate) fn entries(search_attributes: &Bytes) -> Vec<(String, Bytes)> {
    if search_attributes.is_empty() {
        return Vec::new();
    }
    let attributes = decode(search_attributes);
    let known = value::each(&attributes).filter(|(name, ..)| name.len() <= Names::MAX_LENGTH);
    let keys = known.flat_map(|(name, kind, values)| {
        let keys: BTreeSet<_> = indexed_values(kind, values).iter().map(|value| key(kind, value)).collect();
        keys.into_iter().map(|key| (name.to_owned(), key))
    });
    keys.collect()
}

/// The search attributes of a record, each with its indexed values.
#[must_use]
pub fn fields(record: &VisibilityRecord) -> Vec<(Field, Vec<Value>)> {
    let attributes = decode(&record.search_attributes);
    let known = value::each(&attributes).filter(|(name, ..)| name.len() <= Names::MAX_LENGTH);
    known.map(|(name, kind, values)| (Field { name: name.into(), kind }, indexed_values(kind, values))).collect()
}

/// The indexed values of one attribute of a record.
pub(super) fn values(record: &VisibilityRecord, field: &Field) -> Vec<Value> {
    let attributes = decode(&record.search_attributes);
    let same = value::each(&attributes).find(|(name, kind, _)| *name == &*field.name && *kind == field.kind);
    same.map_or_else(Vec::new, |(_, kind, values)| indexed_values(kind, values))
}

/// This cluster encoded the attributes. If they cannot be decoded, the run is treated as having none.
fn decode(search_attributes: &Bytes) -> SearchAttributes {
    SearchAttributes::decode(search_attributes.clone()).unwrap_or_default()
}

fn indexed_values(kind: Type, values: Vec<Value>) -> Vec<Value> {
    match (kind, &values[..]) {
        (Type::Text, [Value::Text(text)]) => words(text).into_iter().chain([String::new()]).map(Value::Text).collect(),
        _ => values,
    }
}

/// The words of a text, lowercased and without accents.
pub(super) fn words(text: &str) -> BTreeSet<String> {
    let plain: String = text.nfd().filter(|c| !is_combining_mark(*c)).flat_map(char::to_lowercase).collect();
    plain.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// The key of a value.
pub(crate) fn key(kind: Type, value: &Value) -> Bytes {
    let mut key = BytesMut::new();
    key.put_u8(type_tag(kind));
    match value {
        // Negative numbers sort first.
        Value::Number(number) => key.put_i64(number ^ i64::MIN),
        // Longer values cannot be set.
        Value::Text(text) => key.put_slice(&text.as_bytes()[..text.len().min(MAX_VALUE_SIZE)]),
    }
    key.freeze()
}

/// The first key after all keys with this prefix.
pub(crate) fn after(key: &[u8]) -> Bytes {
    // Neither UTF-8 nor a type tag contains 0xff.
    let kept = key.iter().rposition(|byte| *byte < u8::MAX).expect("a key begins with a type");
    let mut after = BytesMut::from(&key[..=kept]);
    after[kept] += 1;
    after.freeze()
}

/// The half-open range of the keys of a type.
pub(crate) fn bounds(kind: Type) -> (Bytes, Bytes) {
    let first = Bytes::copy_from_slice(&[type_tag(kind)]);
    let end = after(&first);
    (first, end)
}

/// The tag of a type. The numbers are on-disk format.
fn type_tag(kind: Type) -> u8 {
    match kind {
        Type::Text => 1,
        Type::Keyword => 2,
        Type::Int => 3,
        Type::Double => 4,
        Type::Bool => 5,
        Type::Datetime => 6,
        Type::KeywordList => 7,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_ordered_as_values() {
        let numbers = [i64::MIN, -2, -1, 0, 1, i64::MAX].map(|number| key(Type::Int, &Value::Number(number)));
        assert!(numbers.is_sorted());
        let texts = ["", "B", "a", "aa", "b", "é"].map(|text| key(Type::Keyword, &Value::Text(text.into())));
        assert!(texts.is_sorted());
        let (first, end) = bounds(Type::Int);
        assert!(first <= numbers[0] && numbers[5] < end && texts[5] < first);
    }

    #[test]
    fn what_begins_like_a_key_is_before_its_end() {
        let prefix = key(Type::Keyword, &Value::Text("ab".into()));
        let inside = key(Type::Keyword, &Value::Text("ab\u{10ffff}".into()));
        let outside = key(Type::Keyword, &Value::Text("ac".into()));
        assert!(inside < after(&prefix) && after(&prefix) <= outside);
    }

    #[test]
    fn words_are_plain() {
        let found = |text| words(text).into_iter().collect::<Vec<_>>().join(" ");
        assert_eq!(found("Crème brûlée, 2 PERSONS!"), "2 brulee creme persons");
        assert_eq!(found(" -- "), "");
    }
}
