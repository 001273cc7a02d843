//! Search attributes: values that a run has, so that lists can find it.
//!
//! Some belong to the server ([`builtin`]). Others are registered in a namespace, which gives each a type. The namespace's
//! record says so in Temporal's way: it names a field for each, as `Keyword03`, and the field tells the type ([`Names`]).
//! Events and runs have the values under the names that callers use. So a value keeps its meaning when two clusters
//! register names at the same time, and when a name is removed and another one gets its field.

pub mod builtin;
pub mod datetime;
mod json;
pub mod names;
pub mod value;

pub mod check;

pub use self::{
    check::{Problem, check},
    names::Names,
    value::Value,
};
pub use json::quoted;

use proto::temporal::api::enums::v1::IndexedValueType;

/// The type of a search attribute.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Type {
    /// Text that is found by its words.
    Text,
    /// Text that is found as a whole.
    Keyword,
    /// A whole number.
    Int,
    /// Any number.
    Double,
    /// True or false.
    Bool,
    /// A moment.
    Datetime,
    /// Texts, each of which is found as a whole.
    KeywordList,
}

impl Type {
    /// All of them.
    pub const ALL: [Self; 7] =
        [Self::Text, Self::Keyword, Self::Int, Self::Double, Self::Bool, Self::Datetime, Self::KeywordList];

    /// Its name in the API, in fields and beside values.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "Text",
            Self::Keyword => "Keyword",
            Self::Int => "Int",
            Self::Double => "Double",
            Self::Bool => "Bool",
            Self::Datetime => "Datetime",
            Self::KeywordList => "KeywordList",
        }
    }

    /// The type of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Its number in the API.
    #[must_use]
    pub fn to_wire(self) -> IndexedValueType {
        match self {
            Self::Text => IndexedValueType::Text,
            Self::Keyword => IndexedValueType::Keyword,
            Self::Int => IndexedValueType::Int,
            Self::Double => IndexedValueType::Double,
            Self::Bool => IndexedValueType::Bool,
            Self::Datetime => IndexedValueType::Datetime,
            Self::KeywordList => IndexedValueType::KeywordList,
        }
    }

    /// How many attributes of this type a namespace may have: as many as in Temporal Cloud.
    #[must_use]
    pub fn most(self) -> usize {
        match self {
            Self::Keyword => 40,
            Self::Int | Self::Double | Self::Bool | Self::Datetime => 20,
            Self::Text | Self::KeywordList => 5,
        }
    }
}
