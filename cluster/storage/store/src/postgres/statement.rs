//! A single statement for all writes of a group.
//!
//! A single statement is its own transaction, so a group needs one round trip. Each table's changes are one part of a
//! `WITH`, for any number of rows, which are sent as arrays. The first part locks the group's shards and counts those
//! that still have the range id under which the group was checked. The other parts have no effect unless all of them
//! do. So a host that has lost a shard can write nothing, whenever its write was sent, and a host that acquires a shard
//! waits for a write in flight to finish.
//!
//! All parts see the database as it was before the statement, so no two of them may affect the same row. The plan of a
//! group has one change per row.

use std::collections::BTreeMap;

use replicator_types::ids::{RangeId, ShardId};
use sqlx::postgres::PgArguments;

use super::{
    pooler::IN_OWN_SESSION,
    value::{Kind, bind_column},
};
use crate::table::{Value, Values};

/// A subquery for the rows `t` of a table that satisfy a condition on earlier items of the `FROM` list.
///
/// A plain join would leave the order to the planner, which scans the whole table if its statistics show few distinct
/// keys: when it was nearly empty, or when one run had all its rows. `OFFSET 0` keeps the subquery from becoming a join.
macro_rules! index_lookup {
    ($columns:literal, $table:literal, $condition:literal) => {
        concat!("LATERAL (SELECT ", $columns, " FROM ", $table, " AS t WHERE ", $condition, " OFFSET 0)")
    };
}
pub(super) use index_lookup;

/// A group's changes to one table, for any number of rows.
#[derive(Debug)]
pub(crate) struct Part {
    /// The SQL. `{rows}` is replaced by the rows, aliased as `w`; `{owned}` by the condition that the shards are still
    /// owned.
    pub(crate) text: &'static str,
    /// For a part whose rows rarely exist already, the `ON CONFLICT` clause to append when they may; otherwise empty.
    pub(crate) replace: &'static str,
    /// Columns of the rows.
    pub(crate) columns: &'static [(&'static str, Kind)],
}

/// Whether to handle conflicts for rows that rarely exist already. An insert that handles conflicts costs two WAL
/// records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Rows {
    /// The rows are new; the statement fails if one exists.
    New,
    /// Existing rows are replaced.
    Any,
}

/// Parts with their rows.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    parts: Vec<(&'static Part, Vec<Value>)>,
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
            assert_eq!(values.len() % part.columns.len(), 0, "whole rows");
            self.parts.push((part, values.into_iter().collect()));
        }
    }

    /// Build the statement. It returns the number of shards still owned, and writes nothing unless that is all of them.
    pub(crate) fn statement(&self, owned: &BTreeMap<ShardId, RangeId>, rows: Rows) -> (String, PgArguments) {
        let may_replace = rows == Rows::Any;
        let mut arguments = PgArguments::default();
        let shards: Vec<_> = owned.keys().map(|shard| Value::Integer(shard.0.into())).collect();
        let ranges: Vec<_> = owned.values().map(|range| Value::Integer(range.0)).collect();
        let count = i64::try_from(owned.len()).expect("shards are few");
        bind_column(&mut arguments, Kind::Integer, shards.iter());
        bind_column(&mut arguments, Kind::Integer, ranges.iter());
        sqlx::Arguments::add(&mut arguments, count).expect("a number encodes");
        let mut text = String::from(OWNED);
        let mut bound = 3;
        for (number, (part, values)) in self.parts.iter().enumerate() {
            let width = part.columns.len();
            let (mut arrays, mut names) = (Vec::new(), Vec::new());
            for (at, (name, kind)) in part.columns.iter().enumerate() {
                bind_column(&mut arguments, *kind, values.iter().skip(at).step_by(width));
                bound += 1;
                arrays.push(format!("${bound}"));
                names.push(*name);
            }
            let rows = format!("unnest({}) AS w ({})", arrays.join(", "), names.join(", "));
            let replace = if may_replace { part.replace } else { "" };
            let part = part.text.replace("{rows}", &rows).replace("{owned}", "(SELECT count FROM owned) = $3");
            text.push_str(&format!(", p{number} AS ({part}{replace})"));
        }
        text.push_str(&format!(" SELECT count, {IN_OWN_SESSION} FROM owned"));
        (text, arguments)
    }
}

/// A row is locked before it is counted, and is re-evaluated if it changed in the meantime.
const OWNED: &str = "WITH owned AS MATERIALIZED (SELECT count(*) AS count FROM (SELECT 1 FROM shard AS s \
    JOIN unnest($1, $2) AS w (id, range) ON s.id = w.id AND s.range = w.range ORDER BY s.id FOR UPDATE OF s) AS locked)";
