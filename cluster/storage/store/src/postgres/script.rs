//! The statement parts that write a group, per table.
//!
//! As in every store, an existing row is replaced. Two parts affect many rows of one key (`deleted_trees`, `cleared_items`). No
//! other part writes these rows, because a workflow with deletions has only one transaction in its group.

use std::collections::BTreeMap;

use replicator_types::task::Category;

use super::{
    statement::{Batch, Part, index_lookup},
    value::Kind::{Bytes, Integer},
};
use crate::{
    plan::Plan,
    table::{Key, Record as _, Values, item, name, run, start, task},
};

/// The parts for a plan.
pub(crate) fn batch(plan: Plan) -> Batch {
    let mut batch = Batch::default();
    let number = |number: i64, values: &mut Values| _ = values.add(number);
    batch.add(&UNDROP_BRANCHES, plan.adopted, number);
    batch.add(&DELETE_RUN_ITEMS, plan.cleared_items, number);
    batch.add(&DELETE_TREE_NODES, plan.deleted_trees.iter().copied(), number);
    batch.add(&DELETE_TREE_DROPPED, plan.deleted_trees, number);
    batch.add(&TRUNCATE_BRANCH, plan.truncated, |((tree, branch), from), values| {
        values.add(tree).id(branch.as_bytes()).add(from);
    });
    batch.add(&PUT_DROPPED, plan.dropped, |row, values| row.bind(values));
    batch.add(&UPDATE_SHARD_STATE, plan.states, |(shard, state), values| _ = values.add(i64::from(shard.0)).add(state));
    batch.add(&TRIM_REPLICATION_TASKS, plan.replicated, |(shard, ids), values| {
        values.add(i64::from(shard.0)).add(task::number(Category::Replication)).add(*ids.start()).add(*ids.end());
    });
    let (names, unnamed) = split(plan.names);
    let (new, names): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|(key, _)| plan.assumed_new.contains(&key.workflow));
    batch.add(&INSERT_NAME, new, |(key, row), values| name::Row { key, row }.bind(values));
    batch.add(&PUT_NAME, names, |(key, row), values| name::Row { key, row }.bind(values));
    batch.add(&DELETE_NAME, unnamed, |key, values| key.bind(values));
    let (runs, gone) = split(plan.runs);
    batch.add(&PUT_RUN, runs, |(_, row), values| row.bind(values));
    batch.add(&DELETE_RUN, gone, |row, values| run::Key(row).bind(values));
    batch.add(&UPDATE_RUN_POSITION, plan.moved, |(row, position), values| {
        values.add(row).add(position.closed).add(position.started);
    });
    let (starts, gone) = split(plan.starts);
    batch.add(&PUT_START, starts, |(_, row), values| row.bind(values));
    batch.add(&DELETE_START, gone, |row, values| start::Key(row).bind(values));
    let (items, gone) = split(plan.items);
    batch.add(&PUT_ITEM, items, |(key, value), values| item::Row { key, value }.bind(values));
    batch.add(&DELETE_ITEM, gone, |key, values| key.bind(values));
    let places = plan.nodes.into_iter().map(|(row, at)| ((at.tree, at.branch, at.node, at.transaction), row));
    batch.add(&PUT_NODE, places.collect::<BTreeMap<_, _>>(), |((tree, branch, node, transaction), row), values| {
        values.add(tree).id(branch.as_bytes()).add(node).add(transaction);
        values.add(row.next).add(row.previous).add(row.events);
    });
    let (tasks, done) = split(plan.tasks);
    batch.add(&PUT_TASK, tasks, |(key, body), values| task::Row { key, body }.bind(values));
    batch.add(&DELETE_TASK, done, |key, values| key.bind(values));
    let (shown, hidden) = split(plan.visibility);
    batch.add(&PUT_VISIBILITY, shown, |(_, row), values| row.bind(values));
    batch.add(&DELETE_VISIBILITY, hidden, |key, values| key.bind(values));
    batch.add(&DELETE_ATTRIBUTES, plan.unindexed, |place, values| place.bind(values));
    batch.add(&PUT_ATTRIBUTE, plan.attributes.into_values().flatten(), |row, values| row.bind(values));
    batch
}

/// Split into the rows to upsert and the keys to delete.
fn split<K, V>(rows: impl IntoIterator<Item = (K, Option<V>)>) -> (Vec<(K, V)>, Vec<K>) {
    let (mut put, mut gone) = (Vec::new(), Vec::new());
    for (key, value) in rows {
        match value {
            Some(value) => put.push((key, value)),
            None => gone.push(key),
        }
    }
    (put, gone)
}

/// Deletes the rows `t` of a table that satisfy the condition for some row `w`.
macro_rules! delete {
    ($table:literal, $condition:literal) => {
        concat!(
            "DELETE FROM ",
            $table,
            " WHERE {owned} AND ctid = ANY (ARRAY (SELECT t.ctid FROM {rows}, ",
            index_lookup!("ctid", $table, $condition),
            " AS t))"
        )
    };
}

const UNDROP_BRANCHES: Part =
    Part { text: delete!("dropped", "t.tree = w.tree"), replace: "", columns: &[("tree", Integer)] };
const DELETE_RUN_ITEMS: Part =
    Part { text: delete!("item", "t.row = w.row"), replace: "", columns: &[("row", Integer)] };
const DELETE_TREE_NODES: Part =
    Part { text: delete!("node", "t.tree = w.tree"), replace: "", columns: &[("tree", Integer)] };
const DELETE_TREE_DROPPED: Part =
    Part { text: delete!("dropped", "t.tree = w.tree"), replace: "", columns: &[("tree", Integer)] };
const TRUNCATE_BRANCH: Part = Part {
    text: delete!("node", "t.tree = w.tree AND t.branch = w.branch AND t.node >= w.node"),
    replace: "",
    columns: &[("tree", Integer), ("branch", Bytes), ("node", Integer)],
};
// Updates an existing row, because an update wins over a deletion in the same statement.
const PUT_DROPPED: Part = Part {
    text: "INSERT INTO dropped SELECT * FROM {rows} WHERE {owned} \
           ON CONFLICT (tree, branch) DO UPDATE SET branch = excluded.branch",
    replace: "",
    columns: &[("tree", Integer), ("branch", Bytes)],
};
const UPDATE_SHARD_STATE: Part = Part {
    text: "UPDATE shard AS t SET state = w.state FROM {rows} WHERE t.id = w.id AND {owned}",
    replace: "",
    columns: &[("id", Integer), ("state", Bytes)],
};
const TRIM_REPLICATION_TASKS: Part = Part {
    text: delete!(
        "task",
        "t.shard = w.shard AND t.category = w.category AND t.fire_time = 0 AND t.id BETWEEN w.first AND w.last"
    ),
    replace: "",
    columns: &[("shard", Integer), ("category", Integer), ("first", Integer), ("last", Integer)],
};

const PUT_NAME: Part = Part {
    text: "INSERT INTO name SELECT * FROM {rows} WHERE {owned} \
           ON CONFLICT (namespace, workflow, run) DO UPDATE SET row = excluded.row",
    replace: "",
    columns: &[("namespace", Bytes), ("workflow", Bytes), ("run", Bytes), ("row", Integer)],
};
const INSERT_NAME: Part = Part { text: "INSERT INTO name SELECT * FROM {rows} WHERE {owned}", ..PUT_NAME };
const DELETE_NAME: Part = Part {
    text: delete!("name", "t.namespace = w.namespace AND t.workflow = w.workflow AND t.run = w.run"),
    replace: "",
    columns: &[("namespace", Bytes), ("workflow", Bytes), ("run", Bytes)],
};
const PUT_RUN: Part = Part {
    text: "INSERT INTO run SELECT * FROM {rows} WHERE {owned} ON CONFLICT (row) DO UPDATE SET id = excluded.id, \
           record = excluded.record, closed = excluded.closed, started = excluded.started, state = excluded.state",
    replace: "",
    columns: &[
        ("row", Integer),
        ("id", Bytes),
        ("record", Integer),
        ("closed", Integer),
        ("started", Integer),
        ("state", Bytes),
    ],
};
const DELETE_RUN: Part = Part { text: delete!("run", "t.row = w.row"), replace: "", columns: &[("row", Integer)] };
const UPDATE_RUN_POSITION: Part = Part {
    text: concat!(
        "UPDATE run SET closed = w.closed, started = w.started FROM {rows}, ",
        index_lookup!("ctid", "run", "t.row = w.row"),
        " AS t WHERE run.ctid = t.ctid AND {owned}"
    ),
    replace: "",
    columns: &[("row", Integer), ("closed", Integer), ("started", Integer)],
};
const PUT_START: Part = Part {
    text: "INSERT INTO start SELECT * FROM {rows} WHERE {owned} \
           ON CONFLICT (row) DO UPDATE SET key = excluded.key, value = excluded.value",
    replace: "",
    columns: &[("row", Integer), ("key", Bytes), ("value", Bytes)],
};
const DELETE_START: Part = Part { text: delete!("start", "t.row = w.row"), replace: "", columns: &[("row", Integer)] };
const PUT_ITEM: Part = Part {
    text: "INSERT INTO item SELECT * FROM {rows} WHERE {owned} \
           ON CONFLICT (row, kind, key) DO UPDATE SET value = excluded.value",
    replace: "",
    columns: &[("row", Integer), ("kind", Integer), ("key", Bytes), ("value", Bytes)],
};
const DELETE_ITEM: Part = Part {
    text: delete!("item", "t.row = w.row AND t.kind = w.kind AND t.key = w.key"),
    replace: "",
    columns: &[("row", Integer), ("kind", Integer), ("key", Bytes)],
};
const PUT_NODE: Part = Part {
    text: "INSERT INTO node SELECT * FROM {rows} WHERE {owned}",
    replace: " ON CONFLICT (tree, branch, node, txn) \
              DO UPDATE SET next = excluded.next, previous = excluded.previous, events = excluded.events",
    columns: &[
        ("tree", Integer),
        ("branch", Bytes),
        ("node", Integer),
        ("txn", Integer),
        ("next", Integer),
        ("previous", Integer),
        ("events", Bytes),
    ],
};
const PUT_TASK: Part = Part {
    text: "INSERT INTO task SELECT * FROM {rows} WHERE {owned}",
    replace: " ON CONFLICT (shard, category, fire_time, id) DO UPDATE SET body = excluded.body",
    columns: &[("shard", Integer), ("category", Integer), ("fire_time", Integer), ("id", Integer), ("body", Bytes)],
};
const DELETE_TASK: Part = Part {
    text: delete!(
        "task",
        "t.shard = w.shard AND t.category = w.category AND t.fire_time = w.fire_time AND t.id = w.id"
    ),
    replace: "",
    columns: &[("shard", Integer), ("category", Integer), ("fire_time", Integer), ("id", Integer)],
};
const PUT_VISIBILITY: Part = Part {
    text: "INSERT INTO visibility SELECT * FROM {rows} WHERE {owned} ON CONFLICT (namespace, closed, started, run) \
           DO UPDATE SET workflow = excluded.workflow, type = excluded.type, queue = excluded.queue, \
           status = excluded.status, execution = excluded.execution, length = excluded.length, size = excluded.size, \
           transitions = excluded.transitions, parent_workflow = excluded.parent_workflow, \
           parent_run = excluded.parent_run, root_workflow = excluded.root_workflow, root_run = excluded.root_run, \
           memo = excluded.memo, search = excluded.search",
    replace: "",
    columns: &[
        ("namespace", Bytes),
        ("closed", Integer),
        ("started", Integer),
        ("run", Bytes),
        ("workflow", Bytes),
        ("type", Bytes),
        ("queue", Bytes),
        ("status", Integer),
        ("execution", Integer),
        ("length", Integer),
        ("size", Integer),
        ("transitions", Integer),
        ("parent_workflow", Bytes),
        ("parent_run", Bytes),
        ("root_workflow", Bytes),
        ("root_run", Bytes),
        ("memo", Bytes),
        ("search", Bytes),
    ],
};
const DELETE_VISIBILITY: Part = Part {
    text: delete!(
        "visibility",
        "t.namespace = w.namespace AND t.closed = w.closed AND t.started = w.started AND t.run = w.run"
    ),
    replace: "",
    columns: &[("namespace", Bytes), ("closed", Integer), ("started", Integer), ("run", Bytes)],
};
const DELETE_ATTRIBUTES: Part = Part {
    text: delete!(
        "attribute",
        "t.namespace = w.namespace AND t.closed = w.closed AND t.started = w.started AND t.run = w.run"
    ),
    replace: "",
    columns: &[("namespace", Bytes), ("closed", Integer), ("started", Integer), ("run", Bytes)],
};
// Updates an existing row, because an update wins over a deletion in the same statement.
const PUT_ATTRIBUTE: Part = Part {
    text: "INSERT INTO attribute SELECT * FROM {rows} WHERE {owned} \
           ON CONFLICT (namespace, closed, started, run, name, value) DO UPDATE SET name = excluded.name",
    replace: "",
    columns: &[
        ("namespace", Bytes),
        ("closed", Integer),
        ("started", Integer),
        ("run", Bytes),
        ("name", Bytes),
        ("value", Bytes),
    ],
};
