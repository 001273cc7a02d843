//! Multi-row statements with few distinct SQL texts.
//!
//! A group's changes to one table are one statement for any number of rows. A prepared statement has a fixed number of
//! rows, so the row count is rounded up to one of a few sizes and padded with a repeated row. Upserting or deleting a
//! row twice is harmless.

use sqlx::{AssertSqlSafe, MySqlConnection};

use super::value::{arguments, size};
use crate::table::{Value, Values};

/// A group's changes to one table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    /// Upserts rows.
    Put {
        /// The table with its columns.
        table: &'static str,
        /// The number of columns.
        columns: usize,
        /// The assignments of `ON DUPLICATE KEY UPDATE`.
        replace: &'static str,
    },
    /// Deletes rows.
    Delete {
        /// The table.
        table: &'static str,
        /// The condition that selects rows; repeated per key and joined with `OR`.
        condition: &'static str,
        /// The number of values in the condition.
        columns: usize,
    },
    /// Runs once per row; for rare changes.
    Each {
        /// The statement.
        text: &'static str,
        /// The number of values in the statement.
        columns: usize,
    },
}

impl Part {
    fn columns(self) -> usize {
        match self {
            Self::Put { columns, .. } | Self::Delete { columns, .. } | Self::Each { columns, .. } => columns,
        }
    }

    /// The SQL for this number of rows.
    fn text(self, rows: usize) -> String {
        match self {
            Self::Put { table, columns, replace } => {
                let row = format!("({})", placeholders(columns));
                format!("INSERT INTO {table} VALUES {} ON DUPLICATE KEY UPDATE {replace}", vec![row; rows].join(", "))
            }
            Self::Delete { table, condition, .. } => format!("DELETE FROM {table} WHERE {}", any(condition, rows)),
            Self::Each { text, .. } => text.to_owned(),
        }
    }
}

/// The condition repeated `rows` times, joined with `OR`.
pub(crate) fn any(condition: &str, rows: usize) -> String {
    vec![format!("({condition})"); rows].join(" OR ")
}

/// `?, ?, ?`.
pub(crate) fn placeholders(count: usize) -> String {
    vec!["?"; count].join(", ")
}

/// Parts with their rows, in execution order.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    steps: Vec<(&'static Part, Vec<Value>)>,
}

impl Batch {
    /// Add a part with these rows.
    pub(crate) fn add<R>(
        &mut self,
        part: &'static Part,
        rows: impl IntoIterator<Item = R>,
        bind: impl Fn(R, &mut Values),
    ) {
        let mut values = Values::default();
        for row in rows {
            bind(row, &mut values);
        }
        if values.len() > 0 {
            assert_eq!(values.len() % part.columns(), 0, "whole rows");
            self.steps.push((part, values.into_iter().collect()));
        }
    }

    /// Whether there is nothing to do.
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Execute the statements.
    pub(crate) async fn execute(&self, connection: &mut MySqlConnection) -> Result<(), sqlx::Error> {
        for (part, values) in &self.steps {
            for chunk in chunks(**part, values) {
                let rows = chunk.len() / part.columns();
                let filled = if is_small(&chunk) { padded_rows(rows) } else { rows };
                let last = &chunk[chunk.len() - part.columns()..];
                let fill = (rows..filled).flat_map(|_| last);
                let arguments = arguments(chunk.iter().chain(fill).copied());
                // A large statement is not worth caching.
                let query = sqlx::query_with(AssertSqlSafe(part.text(filled)), arguments).persistent(is_small(&chunk));
                query.execute(&mut *connection).await?;
            }
        }
        Ok(())
    }
}

/// Split the values into one flat list per statement.
fn chunks(part: Part, values: &[Value]) -> Vec<Vec<&Value>> {
    let max_rows = if matches!(part, Part::Each { .. }) { 1 } else { MAX_ROWS };
    let mut chunks: Vec<Vec<&Value>> = Vec::new();
    let (mut rows, mut bytes) = (max_rows, 0);
    for row in values.chunks(part.columns()) {
        let length: usize = row.iter().map(size).sum();
        if rows == max_rows || bytes + length > MAX_BYTES {
            chunks.push(Vec::new());
            (rows, bytes) = (0, 0);
        }
        (rows, bytes) = (rows + 1, bytes + length);
        chunks.last_mut().expect("a chunk was started").extend(row);
    }
    chunks
}

fn is_small(chunk: &[&Value]) -> bool {
    chunk.iter().map(|value| size(value)).sum::<usize>() <= MAX_PADDED_BYTES
}

/// Round a row count up to the next size that has a statement.
pub(crate) fn padded_rows(rows: usize) -> usize {
    let power = rows.next_power_of_two();
    let between = power / 4 * 3;
    if rows <= between { between } else { power }
}

/// Maximum number of rows in a statement.
const MAX_ROWS: usize = 128;

/// Maximum size of a statement, unless a single row is larger. By default a server accepts 16 MiB.
const MAX_BYTES: usize = 4 << 20;

/// Size up to which padding is cheaper than preparing a separate statement.
const MAX_PADDED_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_rows_are_few() {
        let numbers: std::collections::BTreeSet<usize> = (1..=MAX_ROWS).map(padded_rows).collect();
        assert_eq!(numbers.into_iter().collect::<Vec<_>>(), [1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96, 128]);
        assert!((1..=MAX_ROWS).all(|rows| rows <= padded_rows(rows)));
    }

    #[test]
    fn texts() {
        let put = Part::Put { table: "t (a, b)", columns: 2, replace: "b = VALUES(b)" };
        let expected = "INSERT INTO t (a, b) VALUES (?, ?), (?, ?) ON DUPLICATE KEY UPDATE b = VALUES(b)";
        assert_eq!(put.text(2), expected);
        let delete = Part::Delete { table: "t", condition: "a = ? AND b >= ?", columns: 2 };
        assert_eq!(delete.text(2), "DELETE FROM t WHERE (a = ? AND b >= ?) OR (a = ? AND b >= ?)");
    }

    #[test]
    fn rows_go_together_up_to_a_size() {
        let part = Part::Put { table: "t", columns: 1, replace: "" };
        let blob = |bytes: usize| Value::Blob(vec![0; bytes].into());
        let check = |values: &[Value], expected: &[usize]| {
            let chunks = chunks(part, values);
            assert_eq!(chunks.iter().map(Vec::len).collect::<Vec<_>>(), expected);
        };
        check(&vec![blob(1); 300], &[128, 128, 44]);
        check(&[blob(3 << 20), blob(3 << 20), blob(9 << 20), blob(1)], &[1, 1, 1, 1]);
        check(&[], &[]);
    }
}
