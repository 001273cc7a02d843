//! Validates the search attributes that are set on a run.

use alloc::{format, string::String};

use prost::Message;
use proto::temporal::api::common::v1::{Payload, SearchAttributes};

use super::{
    Names, Type,
    builtin::{self, Setter},
    value,
};

/// Why search attributes are invalid. The texts are the API's error messages.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Problem {
    /// The namespace has no such attribute, or the value is invalid for it.
    Invalid(String),
    /// The attributes exceed a size limit.
    TooLarge(String),
}

impl Problem {
    /// The error message.
    #[must_use]
    pub fn text(self) -> String {
        match self {
            Self::Invalid(text) | Self::TooLarge(text) => text,
        }
    }
}

/// Validates the attributes that a start request, a command or any other source sets on a run. Returns them in the form
/// for the event, with each value's type in its metadata. `namespace` is the name of the namespace.
///
/// # Errors
///
/// The first problem.
pub fn check(namespace: &str, names: Names<'_>, given: &SearchAttributes) -> Result<SearchAttributes, Problem> {
    let fields = &given.indexed_fields;
    if fields.len() > MAX_ATTRIBUTES {
        return Err(Problem::Invalid(format!(
            "number of search attributes {} exceeds limit {MAX_ATTRIBUTES}",
            fields.len()
        )));
    }
    let mut checked = SearchAttributes::default();
    for (name, payload) in fields {
        let kind = settable(namespace, names, name)?;
        let Ok(values) = value::read(payload, kind) else {
            let text =
                format!("invalid value for search attribute {name} of type {}: {}", kind.name(), preview(payload));
            return Err(Problem::Invalid(text));
        };
        // JSON `null` would not be treated as a removal when the event is applied.
        let is_null = values.is_empty() && payload.data != "[]";
        let mut payload = if is_null { value::null_payload() } else { payload.clone() };
        value::set_type(&mut payload, kind);
        checked.indexed_fields.insert(name.clone(), payload);
    }
    check_sizes(given)?;
    Ok(checked)
}

/// Returns the type of an attribute, if callers may set it.
fn settable(namespace: &str, names: Names<'_>, name: &str) -> Result<Type, Problem> {
    match builtin::find(name) {
        Some((kind, Setter::Anybody)) => return Ok(kind),
        Some((_, Setter::Unsupported)) => {
            return Err(Problem::Invalid(format!("search attribute {name} is not supported")));
        }
        Some((_, Setter::Server | Setter::Features)) => {
            return Err(Problem::Invalid(format!("{name} attribute can't be set in SearchAttributes")));
        }
        None => {}
    }
    let unknown =
        || Problem::Invalid(format!("Namespace {namespace} has no mapping defined for search attribute {name}"));
    names.find(name).ok_or_else(unknown)
}

/// Checks the size limits of each value and of the total.
fn check_sizes(attributes: &SearchAttributes) -> Result<(), Problem> {
    for (name, payload) in &attributes.indexed_fields {
        let size = payload.data.len();
        if size > MAX_VALUE_SIZE {
            let text = format!("search attribute {name} value size {size} exceeds size limit {MAX_VALUE_SIZE}");
            return Err(Problem::TooLarge(text));
        }
    }
    check_total(attributes.encoded_len())
}

/// Checks the total size of a run's search attributes.
///
/// # Errors
///
/// [`Problem::TooLarge`]
pub fn check_total(bytes: usize) -> Result<(), Problem> {
    if bytes <= MAX_TOTAL_SIZE {
        return Ok(());
    }
    Err(Problem::TooLarge(format!("total size of search attributes {bytes} exceeds size limit {MAX_TOTAL_SIZE}")))
}

/// Formats a payload for an error message.
fn preview(payload: &Payload) -> String {
    let text = core::str::from_utf8(&payload.data).unwrap_or("bytes");
    match text.char_indices().nth(MAX_PREVIEW_LENGTH) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}

/// The maximum number of attributes of a run.
const MAX_ATTRIBUTES: usize = 100;

/// The maximum size of a value, in bytes.
pub const MAX_VALUE_SIZE: usize = 2 << 10;

/// The maximum total size of a run's attributes, in bytes.
const MAX_TOTAL_SIZE: usize = 40 << 10;

/// The maximum number of characters of an invalid value that an error message shows.
const MAX_PREVIEW_LENGTH: usize = 100;

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use alloc::collections::BTreeMap;

    #[test]
    fn only_what_the_namespace_has_may_be_set() {
        check_one("Colour", "\"red\"", Ok("Keyword"));
        check_one("TemporalChangeVersion", "[\"one-1\"]", Ok("KeywordList"));
        check_one("Shape", "1", Err("Namespace shop has no mapping defined for search attribute Shape"));
        check_one("Keyword01", "1", Err("Namespace shop has no mapping defined for search attribute Keyword01"));
        check_one("WorkflowId", "\"w\"", Err("WorkflowId attribute can't be set in SearchAttributes"));
        check_one(
            "TemporalNamespaceDivision",
            "\"d\"",
            Err("search attribute TemporalNamespaceDivision is not supported"),
        );
        check_one("Colour", "5", Err("invalid value for search attribute Colour of type Keyword: 5"));
        check_one("Colour", "null", Ok("Keyword"));
    }

    #[test]
    fn sizes_are_limited() {
        let value = |size: usize| format!("\"{}\"", "x".repeat(size - 2));
        check_one("Colour", &value(2048), Ok("Keyword"));
        check_one("Colour", &value(2049), Err("search attribute Colour value size 2049 exceeds size limit 2048"));
        assert_eq!(check_total(40_960), Ok(()));
        let text = "total size of search attributes 40961 exceeds size limit 40960";
        assert_eq!(check_total(40_961), Err(Problem::TooLarge(text.into())));
        let many = (0..101).map(|number| (format!("{number}"), json("1"))).collect();
        let refused = check("shop", Names::new(&BTreeMap::new()), &SearchAttributes { indexed_fields: many });
        assert_eq!(refused, Err(Problem::Invalid("number of search attributes 101 exceeds limit 100".into())));
    }

    /// Checks the type that is recorded in the value's metadata.
    #[track_caller]
    fn check_one(name: &str, value: &str, expected: Result<&str, &str>) {
        let registered = [("Keyword01".to_string(), "Colour".to_string())].into();
        let given = SearchAttributes { indexed_fields: [(name.to_string(), json(value))].into() };
        let checked = check("shop", Names::new(&registered), &given).map_err(Problem::text);
        let noted = checked.map(|checked| checked.indexed_fields[name].metadata[value::TYPE].to_vec());
        assert_eq!(noted, expected.map(Into::into).map_err(ToString::to_string), "{name}");
    }

    fn json(value: &str) -> Payload {
        let metadata = [("encoding".to_string(), "json/plain".into())].into();
        Payload { metadata, data: value.to_string().into(), ..Payload::default() }
    }
}
