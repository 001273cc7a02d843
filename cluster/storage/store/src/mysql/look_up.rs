//! Reads the rows that the conditions of a group need into the writer's view.

use std::collections::{BTreeSet, HashMap};

use replicator_types::ids::{BranchId, RangeId, RecordVersion, RunId, ShardId, WorkflowKey};
use sqlx::{AssertSqlSafe, MySqlConnection, mysql::MySqlRow};

use super::{
    statement::{any, padded_rows, placeholders},
    value::arguments,
};
use crate::{
    plan::{BranchNodes, Entry, StoredRun, Tree, View},
    table::{Key as _, Value, Values, bytes, column, id_bytes, name, run::position},
};

/// Lock the shards' rows and read their range ids. The view's cached workflows are valid only while these are
/// unchanged.
pub(crate) async fn shards(
    connection: &mut MySqlConnection,
    view: &mut View,
    requested: &BTreeSet<ShardId>,
) -> Result<(), sqlx::Error> {
    let ids: Vec<_> = requested.iter().map(|shard| Value::Integer(shard.0.into())).collect();
    // Lock in shard order, so that two hosts cannot deadlock.
    let text = |rows| {
        format!(
            "SELECT s.id, s.`range`, s.state FROM shard AS s WHERE s.id IN ({}) ORDER BY s.id FOR UPDATE",
            placeholders(rows)
        )
    };
    let mut owners = HashMap::new();
    for row in &fetch(connection, text, &ids, 1).await? {
        owners.insert(ShardId(column(row, 0)?), (RangeId(column(row, 1)?), bytes(row, 2)?));
    }
    for shard in requested {
        let owner = owners.remove(shard);
        let range = |owner: &Option<(RangeId, _)>| owner.as_ref().map(|(range, _)| *range);
        let known = view.shards.get(shard).map(range);
        if known.is_some_and(|known| known != range(&owner)) {
            view.workflows.clear();
        }
        view.shards.insert(*shard, owner);
    }
    Ok(())
}

/// Read entries of workflows; `None` is the current-run pointer.
pub(crate) async fn entries(
    connection: &mut MySqlConnection,
    view: &mut View,
    requested: &[(WorkflowKey, Option<RunId>)],
) -> Result<(), sqlx::Error> {
    let mut places = HashMap::new();
    let mut values = Values::default();
    for (workflow, run) in requested {
        let key = name::Key { workflow: workflow.clone(), run: *run };
        key.bind(&mut values);
        places.insert(
            (
                *workflow.namespace.as_bytes(),
                workflow.workflow.as_str().as_bytes().to_vec(),
                run.map(|run| *run.as_bytes()),
            ),
            (workflow, run),
        );
        let known = view.workflows.entry(workflow.clone()).or_default();
        match run {
            None => known.pointer = Some(None),
            Some(run) => {
                known.entries.insert(*run, None);
            }
        }
    }
    let values: Vec<_> = values.into_iter().collect();
    let text = |rows| format!("{ENTRIES} {}", any("n.namespace = ? AND n.workflow = ? AND n.run = ?", rows));
    for row in &fetch(connection, text, &values, 3).await? {
        let run = match bytes(row, 2)?.is_empty() {
            true => None,
            false => Some(id_bytes(row, 2)?),
        };
        let place = (id_bytes(row, 0)?, bytes(row, 1)?.to_vec(), run);
        let (workflow, run) = places.get(&place).expect("a requested key");
        let known = view.workflows.get_mut(workflow).expect("inserted above");
        let stored = match column::<Option<i64>>(row, 5)? {
            Some(record) => Some(StoredRun {
                record: RecordVersion(record),
                position: position(row, 6)?,
                is_indexed: column(row, 8)?,
            }),
            None => None,
        };
        match run {
            // A pointer to a record that is lost counts as none, as it does for readers.
            None => known.pointer = Some(stored.map(|_| id_bytes(row, 4)).transpose()?.map(RunId::from_bytes)),
            Some(run) => {
                known.entries.insert(*run, Some(Entry { row: column(row, 3)?, run: stored }));
            }
        }
    }
    Ok(())
}

const ENTRIES: &str = "SELECT n.namespace, n.workflow, n.run, n.`row`, r.id, r.record, r.closed, r.started, \
    CAST(EXISTS (SELECT 1 FROM attribute AS a WHERE a.namespace = n.namespace AND a.closed = r.closed \
    AND a.started = r.started AND a.run = r.id) AS SIGNED) \
    FROM name AS n LEFT JOIN run AS r ON r.`row` = n.`row` WHERE";

/// Read the branches of trees that a group deletes from.
pub(crate) async fn trees(
    connection: &mut MySqlConnection,
    rows: &BTreeSet<i64>,
) -> Result<HashMap<i64, Tree>, sqlx::Error> {
    let mut trees: HashMap<i64, Tree> = rows.iter().map(|row| (*row, Tree::default())).collect();
    for row in &fetch_for_trees(connection, BRANCH_STARTS, rows).await? {
        let line = BranchNodes { first: column(row, 2)?, ends: BTreeSet::new() };
        let tree = trees.entry(column(row, 0)?).or_default();
        tree.branches.insert(BranchId::from_bytes(id_bytes(row, 1)?), line);
    }
    let forked: BTreeSet<_> = trees.iter().filter(|(_, tree)| tree.branches.len() > 1).map(|(row, _)| *row).collect();
    for row in &fetch_for_trees(connection, BATCH_ENDS, &forked).await? {
        let tree = trees.entry(column(row, 0)?).or_default();
        let line = tree.branches.entry(BranchId::from_bytes(id_bytes(row, 1)?)).or_default();
        line.ends.insert(column(row, 2)?);
    }
    for row in &fetch_for_trees(connection, DROPPED, &forked).await? {
        let tree = trees.entry(column(row, 0)?).or_default();
        tree.dropped.insert(BranchId::from_bytes(id_bytes(row, 1)?));
    }
    Ok(trees)
}

/// `{trees}` is replaced by one placeholder per tree.
const BRANCH_STARTS: &str = "SELECT tree, branch, min(node) FROM node WHERE tree IN ({trees}) GROUP BY tree, branch";
const BATCH_ENDS: &str = "SELECT tree, branch, next FROM node WHERE tree IN ({trees})";
const DROPPED: &str = "SELECT tree, branch FROM dropped WHERE tree IN ({trees})";

async fn fetch_for_trees(
    connection: &mut MySqlConnection,
    text: &'static str,
    trees: &BTreeSet<i64>,
) -> Result<Vec<MySqlRow>, sqlx::Error> {
    let trees: Vec<_> = trees.iter().copied().map(Value::Integer).collect();
    fetch(connection, |rows| text.replace("{trees}", &placeholders(rows)), &trees, 1).await
}

/// Read the rows that match any of several conditions, each with `columns` values. Duplicate conditions are harmless.
async fn fetch(
    connection: &mut MySqlConnection,
    text: impl Fn(usize) -> String,
    values: &[Value],
    columns: usize,
) -> Result<Vec<MySqlRow>, sqlx::Error> {
    let mut found = Vec::new();
    for chunk in values.chunks(columns * MAX_CONDITIONS) {
        let rows = chunk.len() / columns;
        let fill = (rows..padded_rows(rows)).flat_map(|_| &chunk[chunk.len() - columns..]);
        let query = sqlx::query_with(AssertSqlSafe(text(padded_rows(rows))), arguments(chunk.iter().chain(fill)));
        found.extend(query.fetch_all(&mut *connection).await?);
    }
    Ok(found)
}

/// Maximum number of conditions in a statement.
const MAX_CONDITIONS: usize = 128;
