//! Reads the rows that the conditions of a group need into the writer's view.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use replicator_types::ids::{BranchId, RangeId, RecordVersion, RunId, ShardId, WorkflowKey};
use sqlx::{PgConnection, postgres::PgArguments};

use super::{
    statement::index_lookup,
    value::{Kind, bind_column},
};
use crate::{
    plan::{BranchNodes, Entry, StoredRun, Tree, View},
    table::{Key as _, Value, Values, bytes, column, id_bytes, name, run::position},
};

/// Read the shards' range ids. The view's cached workflows are valid only while these are unchanged.
pub(crate) async fn shards(
    connection: &mut PgConnection,
    view: &mut View,
    requested: BTreeMap<ShardId, Option<RangeId>>,
) -> Result<(), sqlx::Error> {
    if requested.is_empty() {
        return Ok(());
    }
    let ids: Vec<_> = requested.keys().map(|shard| Value::Integer(shard.0.into())).collect();
    let mut arguments = PgArguments::default();
    bind_column(&mut arguments, Kind::Integer, ids.iter());
    let found = sqlx::query_with(SHARDS, arguments).fetch_all(connection).await?;
    let mut owners = HashMap::new();
    for row in &found {
        owners.insert(ShardId(column(row, 0)?), (RangeId(column(row, 1)?), bytes(row, 2)?));
    }
    for (shard, known) in requested {
        let owner = owners.remove(&shard);
        if known.is_some() && known != owner.as_ref().map(|(range, _)| *range) {
            view.workflows.clear();
        }
        view.shards.insert(shard, owner);
    }
    Ok(())
}

const SHARDS: &str = "SELECT s.id, s.range, s.state FROM unnest($1) AS w (id) JOIN shard AS s ON s.id = w.id";

/// Read entries of workflows; `None` is the current-run pointer.
pub(crate) async fn entries(
    connection: &mut PgConnection,
    view: &mut View,
    requested: &[(WorkflowKey, Option<RunId>)],
) -> Result<(), sqlx::Error> {
    if requested.is_empty() {
        return Ok(());
    }
    let mut values = Values::default();
    for (at, (workflow, run)) in requested.iter().enumerate() {
        name::Key { workflow: workflow.clone(), run: *run }.bind(values.add(at as i64));
        let known = view.workflows.entry(workflow.clone()).or_default();
        match run {
            None => known.pointer = Some(None),
            Some(run) => {
                known.entries.insert(*run, None);
            }
        }
    }
    let values: Vec<_> = values.into_iter().collect();
    let mut arguments = PgArguments::default();
    for (at, kind) in [Kind::Integer, Kind::Bytes, Kind::Bytes, Kind::Bytes].into_iter().enumerate() {
        bind_column(&mut arguments, kind, values.iter().skip(at).step_by(4));
    }
    for row in &sqlx::query_with(ENTRIES, arguments).fetch_all(connection).await? {
        let at = column::<i64>(row, 0)?;
        let (workflow, run) =
            usize::try_from(at).ok().and_then(|at| requested.get(at)).expect("an index that was bound");
        let known = view.workflows.get_mut(workflow).expect("inserted above");
        let stored = match column::<Option<i64>>(row, 3)? {
            Some(record) => Some(StoredRun {
                record: RecordVersion(record),
                position: position(row, 4)?,
                is_indexed: column(row, 6)?,
            }),
            None => None,
        };
        match run {
            // A pointer to a record that is lost counts as none, as it does for readers.
            None => known.pointer = Some(stored.map(|_| id_bytes(row, 2)).transpose()?.map(RunId::from_bytes)),
            Some(run) => {
                known.entries.insert(*run, Some(Entry { row: column(row, 1)?, run: stored }));
            }
        }
    }
    Ok(())
}

const ENTRIES: &str = concat!(
    "SELECT w.at, n.row, r.id, r.record, r.closed, r.started, \
     CASE WHEN EXISTS (SELECT 1 FROM attribute AS a WHERE a.namespace = w.namespace AND a.closed = r.closed \
     AND a.started = r.started AND a.run = r.id OFFSET 0) THEN 1::BIGINT ELSE 0::BIGINT END \
     FROM unnest($1, $2, $3, $4) AS w (at, namespace, workflow, run) CROSS JOIN ",
    index_lookup!("t.row", "name", "t.namespace = w.namespace AND t.workflow = w.workflow AND t.run = w.run"),
    " AS n LEFT JOIN ",
    index_lookup!("id, record, closed, started", "run", "t.row = n.row"),
    " AS r ON true"
);

/// Read the branches of trees that a group deletes from.
pub(crate) async fn trees(
    connection: &mut PgConnection,
    rows: BTreeSet<i64>,
) -> Result<HashMap<i64, Tree>, sqlx::Error> {
    let mut trees: HashMap<i64, Tree> = rows.iter().map(|row| (*row, Tree::default())).collect();
    if rows.is_empty() {
        return Ok(trees);
    }
    for row in &fetch_for_trees(connection, BRANCH_STARTS, &rows).await? {
        let line = BranchNodes { first: column(row, 2)?, ends: BTreeSet::new() };
        let tree = trees.entry(column(row, 0)?).or_default();
        tree.branches.insert(BranchId::from_bytes(id_bytes(row, 1)?), line);
    }
    let forked: BTreeSet<_> = trees.iter().filter(|(_, tree)| tree.branches.len() > 1).map(|(row, _)| *row).collect();
    if forked.is_empty() {
        return Ok(trees);
    }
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

async fn fetch_for_trees(
    connection: &mut PgConnection,
    text: &'static str,
    trees: &BTreeSet<i64>,
) -> Result<Vec<sqlx::postgres::PgRow>, sqlx::Error> {
    let trees: Vec<_> = trees.iter().copied().map(Value::Integer).collect();
    let mut arguments = PgArguments::default();
    bind_column(&mut arguments, Kind::Integer, trees.iter());
    sqlx::query_with(text, arguments).fetch_all(connection).await
}

const BRANCH_STARTS: &str = concat!(
    "SELECT w.tree, n.branch, min(n.node) FROM unnest($1) AS w (tree), ",
    index_lookup!("branch, node", "node", "t.tree = w.tree"),
    " AS n GROUP BY w.tree, n.branch"
);
const BATCH_ENDS: &str = concat!(
    "SELECT w.tree, n.branch, n.next FROM unnest($1) AS w (tree), ",
    index_lookup!("branch, next", "node", "t.tree = w.tree"),
    " AS n"
);
const DROPPED: &str = concat!(
    "SELECT w.tree, d.branch FROM unnest($1) AS w (tree), ",
    index_lookup!("branch", "dropped", "t.tree = w.tree"),
    " AS d"
);
