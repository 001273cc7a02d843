//! The language of lists and counts, the same for every store.
//!
//! A query is the body of a `WHERE`, then perhaps `GROUP BY` or `ORDER BY`:
//!
//! ```text
//!   query     = [condition] ["GROUP" "BY" name] ["ORDER" "BY" name ["ASC"|"DESC"] {"," ...}]
//!   condition = condition "OR" condition | condition "AND" condition | "NOT" condition | "(" condition ")"
//!             | name ("=" | "!=" | "<" | "<=" | ">" | ">=") value
//!             | name ["NOT"] "BETWEEN" value "AND" value
//!             | name ["NOT"] "IN" "(" value {"," value} ")"
//!             | name ["NOT"] "STARTS_WITH" text
//!             | name "IS" ["NOT"] "NULL"
//! ```
//!
//! What comes out is typed: a value has the type of its attribute, so that translating a query to SQL, or holding it
//! against a record ([`Condition::matches`]), cannot fail. Words of the language are taken in any case, names are not. An
//! attribute that a run does not have is null, and a comparison with null is neither true nor false, as in SQL.
//!
//! A `KeywordList` equals each of its texts. A `Text` equals a text if they have a word in common, whatever its letters' case
//! and accents. A run without any equals none, so `!=` is true.

use replicator_types::{io::VisibilityRecord, time::Timestamp};

pub use replicator_types::search::Value;

pub mod attribute;
mod lexer;
mod literal;
mod parser;
mod schedules;

pub use self::{
    attribute::{Attribute, Column, Field},
    parser::parse,
    schedules::{batches, only_workflows, parse_activities, parse_operations, parse_schedules},
};

/// A parsed list or count query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    /// Which runs; `None` is all.
    pub condition: Option<Condition>,
    /// What a count is divided by.
    pub group_by: Option<Attribute>,
    /// In which order, before the order of lists.
    pub order_by: Vec<Order>,
}

impl Query {
    /// Groups belong to counts.
    ///
    /// # Errors
    ///
    /// The sentence for the caller.
    pub fn check_for_list(&self) -> Result<(), String> {
        match self.group_by {
            None => Ok(()),
            Some(_) => Err("invalid query: operation is not supported: 'GROUP BY' clause in a list".into()),
        }
    }

    /// Orders belong to lists.
    ///
    /// # Errors
    ///
    /// The sentence for the caller.
    pub fn check_for_count(&self) -> Result<(), String> {
        match self.order_by[..] {
            [] => Ok(()),
            _ => Err("invalid query: operation is not supported: 'ORDER BY' clause in a count".into()),
        }
    }
}

/// Part of an order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Order {
    /// By what. Runs without it come as if theirs was the lowest; but open runs, as if they closed at the end of time.
    pub attribute: Attribute,
    /// Whether the highest is first.
    pub descending: bool,
}

/// Which runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// Those that match all of these.
    All(Vec<Self>),
    /// Those that match one of these.
    Any(Vec<Self>),
    /// Those that do not match it.
    Not(Box<Self>),
    /// Those whose attribute compares so.
    Compare(Attribute, Comparison, Value),
    /// Those whose attribute is within, both ends included.
    Between(Attribute, Value, Value),
    /// Those whose attribute is one of these.
    In(Attribute, Vec<Value>),
    /// Those whose attribute begins so.
    StartsWith(Attribute, String),
    /// Those that do not have the attribute.
    IsNull(Attribute),
}

/// How two values compare.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Comparison {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

impl Comparison {
    /// Whether it holds between `left` and `right`.
    #[must_use]
    pub fn holds<T: Ord>(self, left: &T, right: &T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
        }
    }
}

/// Tells the values of an attribute.
pub type Values<'a> = dyn Fn(&Attribute) -> Vec<Value> + 'a;

impl Condition {
    /// Whether a record matches.
    #[must_use]
    pub fn matches(&self, record: &VisibilityRecord) -> bool {
        self.holds_for(&|attribute| attribute.of(record))
    }

    /// Whether something matches whose attributes have these values.
    #[must_use]
    pub fn holds_for(&self, values_of: &Values<'_>) -> bool {
        self.truth(values_of) == Some(true)
    }

    /// True, false, or `None`: null decides.
    fn truth(&self, values_of: &Values<'_>) -> Option<bool> {
        match self {
            Self::All(parts) => all(parts.iter().map(|part| part.truth(values_of))),
            Self::Any(parts) => {
                all(parts.iter().map(|part| part.truth(values_of).map(|truth| !truth))).map(|truth| !truth)
            }
            Self::Not(part) => part.truth(values_of).map(|truth| !truth),
            Self::Compare(attribute, comparison, value) => {
                any(attribute, values_of, |found| comparison.holds(found, value))
            }
            Self::Between(attribute, low, high) => any(attribute, values_of, |found| *low <= *found && *found <= *high),
            Self::In(attribute, values) => any(attribute, values_of, |found| values.contains(found)),
            Self::StartsWith(attribute, prefix) => any(attribute, values_of, |found| match found {
                Value::Text(text) => text.starts_with(prefix),
                Value::Number(_) => false,
            }),
            Self::IsNull(attribute) => Some(values_of(attribute).is_empty()),
        }
    }

    /// The workflow id that every match must have, if the condition makes that plain. Then a store may look there
    /// first.
    #[must_use]
    pub fn workflow_id(&self) -> Option<&str> {
        match self {
            Self::All(parts) => parts.iter().find_map(Self::workflow_id),
            Self::Compare(Attribute::Column(Column::WorkflowId), Comparison::Equal, Value::Text(id)) => Some(id),
            _ => None,
        }
    }
}

/// Whether one of the values is so; `None`: null.
fn any(attribute: &Attribute, values_of: &Values<'_>, is_so: impl Fn(&Value) -> bool) -> Option<bool> {
    let values = values_of(attribute);
    (attribute.is_plural() || !values.is_empty()).then(|| values.iter().any(is_so))
}

/// False wins, then null.
fn all(mut parts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    parts
        .try_fold(Some(true), |truth, part| match part {
            Some(false) => Err(()),
            Some(true) => Ok(truth),
            None => Ok(None),
        })
        .unwrap_or(Some(false))
}

impl Order {
    /// What a run is sorted by.
    #[must_use]
    pub fn key(&self, record: &VisibilityRecord) -> Value {
        match (self.attribute.of(record).pop(), &self.attribute) {
            (Some(value), _) => value,
            (None, Attribute::Column(Column::CloseTime)) => Value::Number(Timestamp::MAX.0),
            (None, attribute) => attribute.lowest(),
        }
    }
}

#[cfg(test)]
mod tests;
