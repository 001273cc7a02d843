//! Parses JSON text into a tree. A duplicate key in an object is an error: one of the two values would be lost.

use std::{cell::Cell, fmt};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Parses a complete JSON text. Nesting deeper than 128 levels is refused.
pub(crate) fn parse(text: &[u8]) -> Result<Value, serde_json::Error> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let tree = Tree(&Size::default()).deserialize(&mut parser)?;
    parser.end()?;
    Ok(tree)
}

/// Deserializes any JSON value, and counts its parts.
#[derive(Clone, Copy)]
pub(crate) struct Tree<'a>(pub(crate) &'a Size);

/// The size of a tree so far. An object takes a hundred times as much memory as its shortest text.
#[derive(Default)]
pub(crate) struct Size {
    values: Cell<usize>,
    containers: Cell<usize>,
}

fn count<E: Error>(counter: &Cell<usize>, limit: usize, what: &str) -> Result<(), E> {
    if limit <= counter.replace(counter.get() + 1) {
        return Err(E::custom(format!("the JSON exceeds the limit of {limit} {what}")));
    }
    Ok(())
}

impl<'de> DeserializeSeed<'de> for Tree<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        count(&self.0.values, MAX_VALUES, "values")?;
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Tree<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        count(&self.0.containers, MAX_CONTAINERS, "objects and lists")?;
        let mut all = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            all.push(item);
        }
        Ok(Value::Array(all))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        count(&self.0.containers, MAX_CONTAINERS, "objects and lists")?;
        let mut all = Map::new();
        while let Some(name) = entries.next_key::<String>()? {
            if all.contains_key(&name) {
                return Err(A::Error::custom(format!("field {name:?} is given twice")));
            }
            let value = entries.next_value_seed(self)?;
            all.insert(name, value);
        }
        Ok(Value::Object(all))
    }
}

/// What a payload of 2 MiB can have, as a list of digits.
const MAX_VALUES: usize = 1_100_000;
const MAX_CONTAINERS: usize = 150_000;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_kind_of_value() {
        let text = br#" {"a": [null, true, -1, 18446744073709551615, 0.1, "x\n"], "b": {}} "#;
        assert_eq!(parse(text).unwrap(), json!({"a": [null, true, -1, u64::MAX, 0.1, "x\n"], "b": {}}));
    }

    #[test]
    fn numbers_stay_what_they_are() {
        for number in ["0.30000000000000004", "1.7976931348623157e308", "5e-324", "2.2250738585072014e-308"] {
            assert_eq!(parse(number.as_bytes()).unwrap().as_f64(), Some(number.parse().unwrap()), "{number}");
        }
    }

    #[test]
    fn mistakes_are_named_with_their_place() {
        let check = |text: &str, expected: &str| assert_eq!(parse(text.as_bytes()).unwrap_err().to_string(), expected);
        check("", "EOF while parsing a value at line 1 column 0");
        check("{} {}", "trailing characters at line 1 column 4");
        check("{\"a\": 1,\n \"a\": 2}", "field \"a\" is given twice at line 2 column 4");
        let list = |item: &str, count| format!("[{}0]", item.repeat(count));
        check(
            &list("{},", MAX_CONTAINERS),
            "the JSON exceeds the limit of 150000 objects and lists at line 1 column 450000",
        );
        assert!(parse(list("0,", MAX_VALUES).as_bytes()).unwrap_err().to_string().contains("limit of 1100000 values"));
        check(&"[".repeat(1_000_000), "recursion limit exceeded at line 1 column 128");
    }
}
