//! Multi-row statements. Up to [`MAX_ROWS`] rows of one table share a statement, which is prepared once.

use std::collections::BTreeMap;

use crate::table::{Key, Record, Values};

/// Statements to execute in order.
#[derive(Default)]
pub(crate) struct Script {
    /// Statements, each with the number of its values.
    pub(super) steps: Vec<(Text, usize)>,
    pub(super) values: Values,
}

/// The shape of a statement, which determines its SQL.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) enum Text {
    Put { table: &'static str, columns: usize, rows: usize },
    Delete { table: &'static str, key: &'static str, columns: usize, rows: usize },
    Fixed(&'static str),
}

impl Script {
    /// Whether there is nothing to do.
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Add or replace rows.
    pub(crate) fn put<R: Record>(&mut self, rows: impl ExactSizeIterator<Item = R>) {
        self.chunks(rows, |rows| Text::Put { table: R::TABLE, columns: R::COLUMNS, rows }, |row, into| row.bind(into));
    }

    /// Remove the rows with these keys.
    pub(crate) fn delete<K: Key>(&mut self, keys: impl ExactSizeIterator<Item = K>) {
        let text = |rows| Text::Delete { table: K::TABLE, key: K::KEY, columns: K::COLUMNS, rows };
        self.chunks(keys, text, |key, into| key.bind(into));
    }

    /// Write the changes in a map: `Some` is upserted, `None` is deleted.
    pub(crate) fn apply<K: Key + Clone, V, R: Record>(
        &mut self,
        rows: BTreeMap<K, Option<V>>,
        row: impl Fn(K, V) -> R,
    ) {
        let (mut puts, mut deletes) = (Vec::new(), Vec::new());
        for (key, value) in rows {
            match value {
                Some(value) => puts.push(row(key, value)),
                None => deletes.push(key),
            }
        }
        self.delete(deletes.into_iter());
        self.put(puts.into_iter());
    }

    /// Add an arbitrary statement.
    pub(crate) fn add(&mut self, text: &'static str, bind: impl FnOnce(&mut Values)) {
        let before = self.values.len();
        bind(&mut self.values);
        self.steps.push((Text::Fixed(text), self.values.len() - before));
    }

    fn chunks<T>(
        &mut self,
        mut rows: impl ExactSizeIterator<Item = T>,
        text: impl Fn(usize) -> Text,
        bind: impl Fn(T, &mut Values),
    ) {
        while rows.len() > 0 {
            let (size, before) = (rows.len().min(MAX_ROWS), self.values.len());
            rows.by_ref().take(size).for_each(|row| bind(row, &mut self.values));
            self.steps.push((text(size), self.values.len() - before));
        }
    }
}

/// Maximum number of rows in a statement. Each row count has its own SQL text, so there are about this many texts per
/// table.
pub(crate) const MAX_ROWS: usize = 32;

impl Text {
    pub(super) fn sql(self) -> String {
        match self {
            Self::Put { table, columns, rows } => {
                format!("INSERT OR REPLACE INTO {table} VALUES {}", tuples(columns, rows))
            }
            Self::Delete { table, key, columns, rows: 1 } => {
                format!("DELETE FROM {table} WHERE {key} = {}", tuples(columns, 1))
            }
            Self::Delete { table, key, columns, rows } => {
                format!("DELETE FROM {table} WHERE {key} IN (VALUES {})", tuples(columns, rows))
            }
            Self::Fixed(text) => text.to_owned(),
        }
    }
}

/// `(?,?),(?,?)`.
pub(crate) fn tuples(columns: usize, rows: usize) -> String {
    let tuple = format!("({})", vec!["?"; columns].join(","));
    vec![tuple; rows].join(",")
}
