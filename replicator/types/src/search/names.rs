//! Which search attributes a namespace has.

use alloc::{collections::BTreeMap, format, string::String};

use super::{Type, builtin};
use crate::time::Timestamp;

/// The search attributes of a namespace: the registered ones and the built-in ones.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    /// Registered names, by their fields.
    registered: &'a BTreeMap<String, String>,
    /// What `NOW()` stands for in a query; `None` if the query is not evaluated at one time.
    now: Option<Timestamp>,
}

impl<'a> Names<'a> {
    /// The longest name that can be registered, in bytes.
    pub const MAX_LENGTH: usize = 255;

    /// Wraps the aliases of a namespace record.
    #[must_use]
    pub fn new(registered: &'a BTreeMap<String, String>) -> Self {
        Self { registered, now: None }
    }

    /// The names for a query that is evaluated at this time.
    #[must_use]
    pub fn at(self, now: Timestamp) -> Self {
        Self { now: Some(now), ..self }
    }

    /// What `NOW()` stands for.
    #[must_use]
    pub fn now(&self) -> Option<Timestamp> {
        self.now
    }

    /// The type of an attribute, if the namespace has it.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<Type> {
        if let Some((kind, _)) = builtin::find(name) {
            return Some(kind);
        }
        self.registered().find(|(known, _)| *known == name).map(|(_, kind)| kind)
    }

    /// The registered attributes, with their types. A peer's record may have fields that denote no type; their aliases
    /// are ignored.
    pub fn registered(&self) -> impl Iterator<Item = (&'a str, Type)> + use<'a> {
        let names = self.registered.iter().filter(|(_, name)| (1..=Self::MAX_LENGTH).contains(&name.len()));
        names.filter_map(|(field, name)| Some((name.as_str(), type_of(field)?)))
    }

    /// The first field of a type that has no alias, neither here nor in `taken`; `None` if all have one.
    #[must_use]
    pub fn free_field(&self, kind: Type, taken: &BTreeMap<String, String>) -> Option<String> {
        fields(kind).find(|field| !self.registered.contains_key(field) && !taken.contains_key(field))
    }

    /// The name of a field.
    #[must_use]
    pub fn alias(&self, field: &str) -> Option<&'a str> {
        self.registered.get(field).map(String::as_str)
    }

    /// Whether a key has the form of a field, and neither has a name nor is one.
    #[must_use]
    pub fn is_unknown_field(&self, key: &str) -> bool {
        type_of(key).is_some() && self.alias(key).is_none() && self.find(key).is_none()
    }

    /// The field that has this name.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&'a str> {
        self.registered.iter().find(|(_, known)| *known == name).map(|(field, _)| field.as_str())
    }
}

/// The fields of a type, such as `Keyword01`.
pub fn fields(kind: Type) -> impl Iterator<Item = String> {
    (1..=kind.max_count()).map(move |number| format!("{}{number:02}", kind.name()))
}

/// The type that a field denotes.
fn type_of(field: &str) -> Option<Type> {
    let name = field.trim_end_matches(|c: char| c.is_ascii_digit());
    let is_numbered = field.len() > name.len();
    Type::from_name(name).filter(|_| is_numbered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::vec::Vec;

    #[test]
    fn fields_determine_types() {
        let record = record([("Keyword01", "Colour"), ("KeywordList01", "Tags"), ("Keyword02", "Shop")]);
        let names = Names::new(&record);
        assert_eq!(names.find("Tags"), Some(Type::KeywordList));
        assert_eq!(names.find("Keyword01"), None, "callers do not see fields");
        assert_eq!(names.find("StartTime"), Some(Type::Datetime));
        assert_eq!(names.field("Shop"), Some("Keyword02"));
        assert_eq!(names.free_field(Type::Keyword, &BTreeMap::new()).as_deref(), Some("Keyword03"));
    }

    #[test]
    fn fields_without_a_type_are_ignored() {
        let record = record([("Colour", "a"), ("Keyword", "b"), ("01", "c"), ("", "d"), ("Text01", "")]);
        assert_eq!(Names::new(&record).registered().collect::<Vec<_>>(), []);
    }

    fn record<const N: usize>(names: [(&str, &str); N]) -> BTreeMap<String, String> {
        names.map(|(field, name)| (field.into(), name.into())).into()
    }
}
