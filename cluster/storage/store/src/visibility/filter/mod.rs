//! The query language for lists and counts, the same for every store.
//!
//! A query is the body of a `WHERE` clause, optionally followed by `GROUP BY` or `ORDER BY`:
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
//! The parsed query is typed: each value has the type of its attribute, so translating a query to SQL, or evaluating it
//! against a record ([`Condition::matches`]), cannot fail. Keywords are case-insensitive; names are not. An attribute
//! that a run does not have is null, and a comparison with null is neither true nor false, as in SQL.
//!
//! A `KeywordList` equals each of its elements. A `Text` equals a string if they have a word in common, ignoring case
//! and accents. For a run without such a value, `=` is false and `!=` is true.

pub mod attribute;
mod lexer;
mod literal;
mod parser;
mod schedules;

#[cfg(test)]
mod tests;
pub use replicator_types::search::Value;
use replicator_types::{io::VisibilityRecord, time::Timestamp};

pub use self::{
    attribute::{Attribute, Column},
    parser::{Blank, find_blank, parse},
    schedules::{batches, only_workflows, parse_activities, parse_operations, parse_schedules},
};
pub use crate::visibility::index::Field;

/// A parsed list or count query.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    /// The filter; `None` matches all runs.
    pub condition: Option<Condition>,
    /// The attribute that a count is grouped by.
    pub group_by: Option<Attribute>,
    /// The sort order, which takes precedence over the default list order.
    pub order_by: Vec<Order>,
}

impl Query {
    /// Check that the query is valid for a list: `GROUP BY` is only for counts.
    ///
    /// # Errors
    ///
    /// The error message for the caller.
    pub fn check_for_list(&self) -> Result<(), String> {
        match self.group_by {
            None => Ok(()),
            Some(_) => Err("invalid query: operation is not supported: 'GROUP BY' clause in a list".into()),
        }
    }

    /// Check that the query is valid for a count: `ORDER BY` is only for lists.
    ///
    /// # Errors
    ///
    /// The error message for the caller.
    pub fn check_for_count(&self) -> Result<(), String> {
        match self.order_by[..] {
            [] => Ok(()),
            _ => Err("invalid query: operation is not supported: 'ORDER BY' clause in a count".into()),
        }
    }
}

/// One term of an `ORDER BY`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Order {
    /// The attribute to sort by. Runs without it sort as the lowest value, except that open runs have the maximum close
    /// time.
    pub attribute: Attribute,
    /// Whether the highest is first.
    pub descending: bool,
}

/// A filter on runs.
#[derive(Clone, Debug, PartialEq)]
pub enum Condition {
    /// All of these conditions hold.
    All(Vec<Self>),
    /// At least one of these conditions holds.
    Any(Vec<Self>),
    /// The condition does not hold.
    Not(Box<Self>),
    /// The attribute compares with the value as given.
    Compare(Attribute, Comparison, Value),
    /// The attribute is within the inclusive range.
    Between(Attribute, Value, Value),
    /// The attribute is one of these values.
    In(Attribute, Vec<Value>),
    /// The attribute has this prefix.
    StartsWith(Attribute, String),
    /// The run does not have the attribute.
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

/// Returns the values of an attribute.
pub type Values<'a> = dyn Fn(&Attribute) -> Vec<Value> + 'a;

impl Condition {
    /// Whether a record matches.
    #[must_use]
    pub fn matches(&self, record: &VisibilityRecord) -> bool {
        self.holds_for(&|attribute| attribute.of(record))
    }

    /// Whether the condition holds for the attribute values that `values_of` returns.
    #[must_use]
    pub fn holds_for(&self, values_of: &Values<'_>) -> bool {
        self.evaluate(values_of) == Some(true)
    }

    /// Evaluate in three-valued logic; `None` is null.
    fn evaluate(&self, values_of: &Values<'_>) -> Option<bool> {
        match self {
            Self::All(parts) => all(parts.iter().map(|part| part.evaluate(values_of))),
            Self::Any(parts) => {
                all(parts.iter().map(|part| part.evaluate(values_of).map(|truth| !truth))).map(|truth| !truth)
            }
            Self::Not(part) => part.evaluate(values_of).map(|truth| !truth),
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

    /// The workflow id that every match must have, if the condition evidently implies one. A store can then look that
    /// up first.
    #[must_use]
    pub fn workflow_id(&self) -> Option<&str> {
        match self {
            Self::All(parts) => parts.iter().find_map(Self::workflow_id),
            Self::Compare(Attribute::Column(Column::WorkflowId), Comparison::Equal, Value::Text(id)) => Some(id),
            _ => None,
        }
    }
}

/// Whether any value of the attribute satisfies the predicate; `None` is null.
fn any(attribute: &Attribute, values_of: &Values<'_>, predicate: impl Fn(&Value) -> bool) -> Option<bool> {
    let values = values_of(attribute);
    (attribute.is_multi_valued() || !values.is_empty()).then(|| values.iter().any(predicate))
}

/// Three-valued AND: false takes precedence, then null.
fn all(mut parts: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    parts
        .try_fold(Some(true), |result, part| match part {
            Some(false) => Err(()),
            Some(true) => Ok(result),
            None => Ok(None),
        })
        .unwrap_or(Some(false))
}

impl Order {
    /// The sort key of a run.
    #[must_use]
    pub fn key(&self, record: &VisibilityRecord) -> Value {
        match (self.attribute.of(record).pop(), &self.attribute) {
            (Some(value), _) => value,
            (None, Attribute::Column(Column::CloseTime)) => Value::Number(Timestamp::MAX.0),
            (None, attribute) => attribute.lowest(),
        }
    }
}
