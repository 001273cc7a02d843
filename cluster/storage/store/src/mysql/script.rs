//! The statements that write a group, per table. As in every store, an existing row is replaced.

use std::collections::BTreeMap;

use replicator_types::task::Category;

use super::statement::{Batch, Part};
use crate::{
    plan::Plan,
    table::{Key, Record as _, Values, item, name, run, start, task},
};

/// The statements for a plan. Deletions come first.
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
    batch.add(&UPDATE_SHARD_STATE, plan.states, |(shard, state), values| _ = values.add(state).add(i64::from(shard.0)));
    batch.add(&TRIM_REPLICATION_TASKS, plan.replicated, |(shard, ids), values| {
        values.add(i64::from(shard.0)).add(task::number(Category::Replication)).add(*ids.start()).add(*ids.end());
    });
    let (names, unnamed) = split(plan.names);
    batch.add(&DELETE_NAME, unnamed, |key, values| key.bind(values));
    batch.add(&PUT_NAME, names, |(key, row), values| name::Row { key, row }.bind(values));
    let (runs, gone) = split(plan.runs);
    batch.add(&DELETE_RUN, gone, |row, values| run::Key(row).bind(values));
    batch.add(&PUT_RUN, runs, |(_, row), values| row.bind(values));
    batch.add(&UPDATE_RUN_POSITION, plan.moved, |(row, position), values| {
        values.add(position.closed).add(position.started).add(row);
    });
    let (starts, gone) = split(plan.starts);
    batch.add(&DELETE_START, gone, |row, values| start::Key(row).bind(values));
    batch.add(&PUT_START, starts, |(_, row), values| row.bind(values));
    let (items, gone) = split(plan.items);
    batch.add(&DELETE_ITEM, gone, |key, values| key.bind(values));
    batch.add(&PUT_ITEM, items, |(key, value), values| item::Row { key, value }.bind(values));
    let places = plan.nodes.into_iter().map(|(row, at)| ((at.tree, at.branch, at.node, at.transaction), row));
    batch.add(&PUT_NODE, places.collect::<BTreeMap<_, _>>(), |((tree, branch, node, transaction), row), values| {
        values.add(tree).id(branch.as_bytes()).add(node).add(transaction);
        values.add(row.next).add(row.previous).add(row.events);
    });
    let (tasks, done) = split(plan.tasks);
    batch.add(&DELETE_TASK, done, |key, values| key.bind(values));
    batch.add(&PUT_TASK, tasks, |(key, body), values| task::Row { key, body }.bind(values));
    let (shown, hidden) = split(plan.visibility);
    batch.add(&DELETE_VISIBILITY, hidden, |key, values| key.bind(values));
    batch.add(&PUT_VISIBILITY, shown, |(_, row), values| row.bind(values));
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

const UNDROP_BRANCHES: Part = Part::Delete { table: "dropped", condition: "tree = ?", columns: 1 };
const DELETE_RUN_ITEMS: Part = Part::Delete { table: "item", condition: "`row` = ?", columns: 1 };
const DELETE_TREE_NODES: Part = Part::Delete { table: "node", condition: "tree = ?", columns: 1 };
const DELETE_TREE_DROPPED: Part = Part::Delete { table: "dropped", condition: "tree = ?", columns: 1 };
const TRUNCATE_BRANCH: Part =
    Part::Delete { table: "node", condition: "tree = ? AND branch = ? AND node >= ?", columns: 3 };
const PUT_DROPPED: Part = Part::Put { table: "dropped", columns: 2, replace: "branch = VALUES(branch)" };
const UPDATE_SHARD_STATE: Part = Part::Each { text: "UPDATE shard SET state = ? WHERE id = ?", columns: 2 };
const TRIM_REPLICATION_TASKS: Part = Part::Delete {
    table: "task",
    condition: "shard = ? AND category = ? AND fire_time = 0 AND id BETWEEN ? AND ?",
    columns: 4,
};
const PUT_NAME: Part = Part::Put { table: "name", columns: 4, replace: "`row` = VALUES(`row`)" };
const DELETE_NAME: Part =
    Part::Delete { table: "name", condition: "namespace = ? AND workflow = ? AND run = ?", columns: 3 };
const PUT_RUN: Part = Part::Put {
    table: "run",
    columns: 6,
    replace: "id = VALUES(id), record = VALUES(record), closed = VALUES(closed), started = VALUES(started), \
              state = VALUES(state)",
};
const DELETE_RUN: Part = Part::Delete { table: "run", condition: "`row` = ?", columns: 1 };
const UPDATE_RUN_POSITION: Part =
    Part::Each { text: "UPDATE run SET closed = ?, started = ? WHERE `row` = ?", columns: 3 };
const PUT_START: Part =
    Part::Put { table: "start", columns: 3, replace: "`key` = VALUES(`key`), value = VALUES(value)" };
const DELETE_START: Part = Part::Delete { table: "start", condition: "`row` = ?", columns: 1 };
const PUT_ITEM: Part = Part::Put { table: "item", columns: 4, replace: "value = VALUES(value)" };
const DELETE_ITEM: Part = Part::Delete { table: "item", condition: "`row` = ? AND kind = ? AND `key` = ?", columns: 3 };
const PUT_NODE: Part = Part::Put {
    table: "node",
    columns: 7,
    replace: "next = VALUES(next), previous = VALUES(previous), events = VALUES(events)",
};
const PUT_TASK: Part = Part::Put { table: "task", columns: 5, replace: "body = VALUES(body)" };
const DELETE_TASK: Part =
    Part::Delete { table: "task", condition: "shard = ? AND category = ? AND fire_time = ? AND id = ?", columns: 4 };
const PUT_VISIBILITY: Part = Part::Put {
    table: "visibility",
    columns: 18,
    replace: "workflow = VALUES(workflow), type = VALUES(type), queue = VALUES(queue), status = VALUES(status), \
              execution = VALUES(execution), length = VALUES(length), size = VALUES(size), \
              transitions = VALUES(transitions), parent_workflow = VALUES(parent_workflow), \
              parent_run = VALUES(parent_run), root_workflow = VALUES(root_workflow), root_run = VALUES(root_run), \
              memo = VALUES(memo), search = VALUES(search)",
};
const DELETE_VISIBILITY: Part = Part::Delete {
    table: "visibility",
    condition: "namespace = ? AND closed = ? AND started = ? AND run = ?",
    columns: 4,
};
const DELETE_ATTRIBUTES: Part = Part::Delete {
    table: "attribute",
    condition: "namespace = ? AND closed = ? AND started = ? AND run = ?",
    columns: 4,
};
const PUT_ATTRIBUTE: Part = Part::Put { table: "attribute", columns: 6, replace: "name = VALUES(name)" };
