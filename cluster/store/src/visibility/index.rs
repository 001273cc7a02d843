//! Search attributes of runs as keys that databases compare byte by byte.
//!
//! A key is the number of the type, and then the value: text as it is, a number as eight bytes that are ordered as the
//! numbers are. So all types share one index, and a name that was registered with another type before is not mistaken. Of a
//! `Text` there is a key for each word, and one without a word, which shows that there is a text.

use std::collections::BTreeSet;

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use proto::temporal::api::common::v1::SearchAttributes;
use replicator_types::{
    io::VisibilityRecord,
    search::{
        Names, Type,
        check::LARGEST_VALUE,
        value::{self, Value},
    },
};
use unicode_normalization::{UnicodeNormalization as _, char::is_combining_mark};

use super::filter::attribute::Field;

/// Names and keys of the search attributes of a record.
pub(crate) fn entries(search_attributes: &Bytes) -> Vec<(String, Bytes)> {
    if search_attributes.is_empty() {
        return Vec::new();
    }
    let attributes = decode(search_attributes);
    let known = value::each(&attributes).filter(|(name, ..)| name.len() <= Names::LONGEST);
    let keys = known.flat_map(|(name, kind, values)| {
        let keys: BTreeSet<_> = found_by(kind, values).iter().map(|value| key(kind, value)).collect();
        keys.into_iter().map(|key| (name.to_owned(), key))
    });
    keys.collect()
}

/// The search attributes of a record, each with the values by which it is found.
#[must_use]
pub fn fields(record: &VisibilityRecord) -> Vec<(Field, Vec<Value>)> {
    let attributes = decode(&record.search_attributes);
    let known = value::each(&attributes).filter(|(name, ..)| name.len() <= Names::LONGEST);
    known.map(|(name, kind, values)| (Field { name: name.into(), kind }, found_by(kind, values))).collect()
}

/// By which values a record is found that has this attribute.
pub(super) fn values(record: &VisibilityRecord, field: &Field) -> Vec<Value> {
    let attributes = decode(&record.search_attributes);
    let same = value::each(&attributes).find(|(name, kind, _)| *name == &*field.name && *kind == field.kind);
    same.map_or_else(Vec::new, |(_, kind, values)| found_by(kind, values))
}

/// This cluster encoded them. If they cannot be read, the run is found by none.
fn decode(search_attributes: &Bytes) -> SearchAttributes {
    SearchAttributes::decode(search_attributes.clone()).unwrap_or_default()
}

fn found_by(kind: Type, values: Vec<Value>) -> Vec<Value> {
    match (kind, &values[..]) {
        (Type::Text, [Value::Text(text)]) => words(text).into_iter().chain([String::new()]).map(Value::Text).collect(),
        _ => values,
    }
}

/// The words of a text, without accents and in small letters.
pub(super) fn words(text: &str) -> BTreeSet<String> {
    let plain: String = text.nfd().filter(|c| !is_combining_mark(*c)).flat_map(char::to_lowercase).collect();
    plain.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// The key of a value.
pub(crate) fn key(kind: Type, value: &Value) -> Bytes {
    let mut key = BytesMut::new();
    key.put_u8(mark(kind));
    match value {
        // Negative numbers come first.
        Value::Number(number) => key.put_i64(number ^ i64::MIN),
        // Nobody can set a longer one.
        Value::Text(text) => key.put_slice(&text.as_bytes()[..text.len().min(LARGEST_VALUE)]),
    }
    key.freeze()
}

/// The first key after all that begin like this one.
pub(crate) fn after(key: &[u8]) -> Bytes {
    // No text in UTF-8 and no type has this byte.
    let kept = key.iter().rposition(|byte| *byte < u8::MAX).expect("a key begins with a type");
    let mut after = BytesMut::from(&key[..=kept]);
    after[kept] += 1;
    after.freeze()
}

/// The keys of a type: from the first one to before the second one.
pub(crate) fn bounds(kind: Type) -> (Bytes, Bytes) {
    let first = Bytes::copy_from_slice(&[mark(kind)]);
    let end = after(&first);
    (first, end)
}

/// These are on disk.
fn mark(kind: Type) -> u8 {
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
