//! Search attributes: values on a run by which visibility queries find it.
//!
//! Some belong to the server ([`builtin`]). Others are registered in a namespace, each with a type. The namespace
//! record stores them as Temporal does: each name is the alias of a field such as `Keyword03`, and the field determines
//! the type ([`Names`]). Events and runs store the values under the names that callers use. A value therefore keeps its
//! meaning when two clusters register names concurrently, and when a name is removed and its field is reused.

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
    /// Text that is matched by its words.
    Text,
    /// Text that is matched as a whole.
    Keyword,
    /// An integer.
    Int,
    /// A floating-point number.
    Double,
    /// True or false.
    Bool,
    /// A timestamp.
    Datetime,
    /// A list of strings, each matched as a whole.
    KeywordList,
}

impl Type {
    /// All types.
    pub const ALL: [Self; 7] =
        [Self::Text, Self::Keyword, Self::Int, Self::Double, Self::Bool, Self::Datetime, Self::KeywordList];

    /// The type's name in the API, in field names and in payload metadata.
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
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Converts to the API's enum.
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
    pub fn max_count(self) -> usize {
        match self {
            Self::Keyword => 40,
            Self::Int | Self::Double | Self::Bool | Self::Datetime => 20,
            Self::Text | Self::KeywordList => 5,
        }
    }
}
