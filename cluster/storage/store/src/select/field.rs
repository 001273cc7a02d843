//! Conditions on search attributes that only some runs have, as SQL over the table `attribute`.

use bytes::{Bytes, BytesMut};

use super::Select;
use crate::{
    table::attribute::DEFAULT_ATTRIBUTES,
    visibility::{
        filter::{Attribute, Comparison, Condition, Field, Value},
        index::{after, bounds, entries, key},
    },
};

/// Index keys of an attribute. A run matches if it has any of them.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Keys {
    /// An explicit list of keys.
    Each(Vec<Bytes>),
    /// A half-open range of keys.
    Range(Bytes, Bytes),
}

impl Keys {
    /// Whether runs with the attributes [`DEFAULT_ATTRIBUTES`] have one of these keys. Such runs are not in the index.
    fn match_default_attributes(&self, field: &Field) -> bool {
        let has = |key: &Bytes| match self {
            Self::Each(keys) => keys.contains(key),
            Self::Range(first, end) => first <= key && key < end,
        };
        entries(&Bytes::from_static(DEFAULT_ATTRIBUTES)).iter().any(|(name, key)| **name == *field.name && has(key))
    }
}

/// The keys that a condition matches. `None`: it is not on such an attribute, or is true for runs without the keys.
pub(super) fn keys(condition: &Condition) -> Option<(&Field, Keys)> {
    let field = |attribute| match attribute {
        &Attribute::Column(_) => None,
        Attribute::Field(field) => Some(field),
    };
    match condition {
        Condition::Compare(attribute, comparison, value) => {
            let field = field(attribute)?;
            let (first, end) = bounds(field.kind);
            let key = key(field.kind, value);
            let keys = match comparison {
                Comparison::Equal => Keys::Each(vec![key]),
                Comparison::NotEqual => return None,
                Comparison::Less => Keys::Range(first, key),
                Comparison::LessOrEqual => Keys::Range(first, next(&key)),
                Comparison::Greater => Keys::Range(next(&key), end),
                Comparison::GreaterOrEqual => Keys::Range(key, end),
            };
            Some((field, keys))
        }
        Condition::Between(attribute, low, high) => {
            let field = field(attribute)?;
            Some((field, Keys::Range(key(field.kind, low), next(&key(field.kind, high)))))
        }
        Condition::In(attribute, values) => {
            let field = field(attribute)?;
            Some((field, Keys::Each(values.iter().map(|value| key(field.kind, value)).collect())))
        }
        Condition::StartsWith(attribute, prefix) => {
            let field = field(attribute)?;
            let prefix = key(field.kind, &Value::Text(prefix.clone()));
            let end = after(&prefix);
            Some((field, Keys::Range(prefix, end)))
        }
        Condition::All(_) | Condition::Any(_) | Condition::Not(_) | Condition::IsNull(_) => None,
    }
}

/// The key right after this one.
fn next(key: &[u8]) -> Bytes {
    let mut next = BytesMut::from(key);
    next.extend_from_slice(&[0]);
    next.freeze()
}

/// The indexes of the conjuncts that can use the attribute index, those with the fewest keys first.
pub(super) fn candidates(conditions: &[&Condition]) -> Vec<usize> {
    let width = |at: usize| match keys(conditions[at]) {
        Some((field, keys)) if keys.match_default_attributes(field) => None,
        Some((_, Keys::Each(keys))) => Some((0, keys.len())),
        Some((_, Keys::Range(..))) => Some((1, 0)),
        None => None,
    };
    let mut found: Vec<_> = (0..conditions.len()).filter_map(|at| Some((width(at)?, at))).collect();
    found.sort_unstable();
    found.into_iter().map(|(_, at)| at).collect()
}

impl Select {
    /// Select the visibility keys of the runs with these keys, as `i`. Uses the index, so other runs are not read.
    pub(super) fn indexed(&mut self, namespace: &[u8; 16], field: &Field, keys: &Keys) {
        match keys {
            // A run has each key at most once, so the index range is the result.
            Keys::Each(one) if one.len() == 1 => {
                self.text.push_str("FROM attribute AS i ");
                self.join_visibility();
                self.text.push_str(" WHERE i.namespace = ");
                self.bind_id(namespace);
                self.match_attribute(field, keys, "i");
            }
            _ => {
                self.text.push_str("FROM (SELECT DISTINCT a.namespace, a.closed, a.started, a.run ");
                self.attribute_matches(namespace, field, keys);
                self.text.push_str(") AS i ");
                self.join_visibility();
                self.text.push_str(" WHERE i.namespace = ");
                self.bind_id(namespace);
            }
        }
    }

    /// Select the index entries with these keys.
    pub(super) fn attribute_matches(&mut self, namespace: &[u8; 16], field: &Field, keys: &Keys) {
        self.text.push_str("FROM attribute AS a WHERE a.namespace = ");
        self.bind_id(namespace);
        self.match_attribute(field, keys, "a");
    }

    fn join_visibility(&mut self) {
        if !self.reads_records {
            return;
        }
        let join = self.dialect.join;
        self.text.push_str(&format!(
            "{join} visibility AS v \
             ON v.namespace = i.namespace AND v.closed = i.closed AND v.started = i.started AND v.run = i.run"
        ));
    }

    fn match_attribute(&mut self, field: &Field, keys: &Keys, table: &str) {
        self.text.push_str(&format!(" AND {table}.name = "));
        self.bind(&*field.name);
        self.text.push_str(" AND ");
        self.match_keys(keys, table);
    }

    /// Whether a run has one of these keys. If it lacks the attribute, the result is null, or false for a multi-valued
    /// attribute.
    pub(super) fn has(&mut self, field: &Field, keys: &Keys) {
        self.text.push('(');
        self.or_default_attributes(field, keys);
        self.text.push_str("coalesce((SELECT max(CASE WHEN ");
        self.match_keys(keys, "a");
        self.text.push_str(" THEN 1 ELSE 0 END) ");
        self.of_run(field);
        let is_plural = Attribute::Field(field.clone()).is_multi_valued();
        self.text.push_str(if is_plural { "), 0) = 1)" } else { "), NULL) = 1)" });
    }

    fn or_default_attributes(&mut self, field: &Field, keys: &Keys) {
        if keys.match_default_attributes(field) {
            self.text.push_str("v.search = ");
            self.bind(Bytes::from_static(DEFAULT_ATTRIBUTES));
            self.text.push_str(" OR ");
        }
    }

    /// Whether a run does not have the attribute.
    pub(super) fn lacks(&mut self, field: &Field) {
        let (first, end) = bounds(field.kind);
        self.text.push_str("NOT (");
        self.or_default_attributes(field, &Keys::Range(first, end));
        self.text.push_str("EXISTS (SELECT 1 ");
        self.of_run(field);
        self.text.push_str("))");
    }

    /// The single key of an attribute, or the lowest key if the run lacks the attribute.
    pub(super) fn sorted_by(&mut self, field: &Field, lowest: &Value) {
        self.text.push_str("coalesce((SELECT a.value ");
        self.of_run(field);
        self.text.push_str(" LIMIT 1), ");
        self.bind(key(field.kind, lowest));
        self.text.push(')');
    }

    /// Select the keys of one attribute of the current row's run. The name is inside a `CASE` so that the database
    /// looks up the run first: without statistics, it would start with the name.
    fn of_run(&mut self, field: &Field) {
        let run = self.key_table;
        self.text.push_str(&format!(
            "FROM attribute AS a WHERE a.namespace = {run}.namespace AND a.closed = {run}.closed \
             AND a.started = {run}.started AND a.run = {run}.run AND CASE WHEN a.name = "
        ));
        self.bind(&*field.name);
        self.text.push_str(" THEN ");
        let (first, end) = bounds(field.kind);
        self.match_keys(&Keys::Range(first, end), "a");
        self.text.push_str(" ELSE FALSE END");
    }

    fn match_keys(&mut self, keys: &Keys, table: &str) {
        match keys {
            Keys::Each(keys) => {
                self.text.push_str(&format!("{table}.value IN ("));
                for (at, key) in keys.iter().enumerate() {
                    self.text.push_str(if at > 0 { "," } else { "" });
                    self.bind(key.clone());
                }
                self.text.push(')');
            }
            Keys::Range(first, end) => {
                self.text.push_str(&format!("{table}.value >= "));
                self.bind(first.clone());
                self.text.push_str(&format!(" AND {table}.value < "));
                self.bind(end.clone());
            }
        }
    }
}
