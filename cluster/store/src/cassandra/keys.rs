//! Keys of records. They are bytes that are ordered as the things are. All of this is on disk.

use std::ops::Range;

use replicator_types::{
    ids::{BranchId, NamespaceId, RunId, ShardId, TaskId, WorkflowKey},
    io::ItemKey,
    task::{Category, TaskKey},
    time::Timestamp,
};

use crate::{Unavailable, table};

/// What a record is. Each kind is a stretch of its partition.
pub(super) type Kind = i8;

/// Which record of a kind.
pub(super) type Key = Vec<u8>;

/// The shard's own record, at [`ONLY`].
pub(super) const STATE: Kind = 0;
/// The pointer of a workflow at [`workflow`], followed by its runs at [`run`].
pub(super) const RUN: Kind = 1;
/// Items of runs.
pub(super) const ITEM: Kind = 2;
/// The branches that trees have: where each begins, and whether it belongs to a run.
pub(super) const BRANCH: Kind = 3;

/// Values of items that were too large for the batch of their transaction, at `staging::key`.
pub(super) const STAGED: Kind = 4;

/// The key of a kind that has one record.
pub(super) const ONLY: [u8; 1] = [0];

/// The tasks of a queue.
pub(super) fn queue(category: Category) -> Kind {
    32 + Kind::try_from(table::task::number(category)).expect("there are few")
}

/// The partition of a shard.
pub(super) fn part(shard: ShardId) -> String {
    format!("shard {}", shard.0)
}

/// The shard of a partition, if it is one.
pub(super) fn shard_of(part: &str) -> Option<ShardId> {
    part.strip_prefix("shard ")?.parse().ok().map(ShardId)
}

/// Namespace, id, 0, 1. A 0 in the id is written as 0, 2. So no workflow's key begins with that of another.
pub(super) fn workflow(workflow: &WorkflowKey) -> Key {
    let mut key = workflow.namespace.as_bytes().to_vec();
    key.extend(workflow.workflow.as_str().replace('\0', "\0\x02").bytes());
    key.extend(END);
    key
}

const END: [u8; 2] = [0, 1];

/// A run, or the tree that has its id.
pub(super) fn run(of: &WorkflowKey, run: RunId) -> Key {
    [&workflow(of)[..], run.as_bytes()].concat()
}

/// What a key of [`RUN`] names; the pointer has no run.
pub(super) fn read_run(key: &[u8]) -> Result<(WorkflowKey, Option<RunId>), Unavailable> {
    let (namespace, rest) = key.split_first_chunk().ok_or_else(malformed)?;
    let end = rest.windows(2).position(|pair| pair == END).ok_or_else(malformed)?;
    let id = str::from_utf8(&rest[..end]).map_err(|_| malformed())?.replace("\0\x02", "\0");
    let run = Some(&rest[end + 2..]).filter(|run| !run.is_empty()).map(fixed).transpose()?;
    Ok((
        WorkflowKey { namespace: NamespaceId::from_bytes(*namespace), workflow: id.into() },
        run.map(RunId::from_bytes),
    ))
}

/// An item of the run with this key.
pub(super) fn item(run: &[u8], item: &ItemKey) -> Key {
    [run, &[u8::try_from(table::item::number(item.kind)).expect("there are few")], &item.key].concat()
}

/// How many bytes at the beginning of the key of an item name its run.
pub(super) fn run_length(item: &[u8]) -> usize {
    let namespace = size_of::<NamespaceId>();
    let id = item[namespace..].windows(END.len()).position(|pair| pair == END).expect("it was made by `item`");
    namespace + id + END.len() + size_of::<RunId>()
}

/// What follows the run in the key of an item.
pub(super) fn read_item(rest: &[u8]) -> Result<ItemKey, Unavailable> {
    let (kind, key) = rest.split_first().ok_or_else(malformed)?;
    Ok(ItemKey { kind: table::item::kind((*kind).into()).ok_or_else(malformed)?, key: key.to_vec().into() })
}

/// A branch of the tree with this key.
pub(super) fn branch(tree: &[u8], branch: BranchId) -> Key {
    [tree, branch.as_bytes()].concat()
}

pub(super) fn task(key: TaskKey) -> Key {
    [number(key.fire_time.0), number(key.id.0)].concat()
}

pub(super) fn read_task(key: &[u8]) -> Result<TaskKey, Unavailable> {
    let (time, id) = key.split_at_checked(8).ok_or_else(malformed)?;
    Ok(TaskKey { fire_time: Timestamp(read_number(time)?), id: TaskId(read_number(id)?) })
}

/// Negative numbers come first.
pub(super) fn number(number: i64) -> Key {
    (number ^ i64::MIN).to_be_bytes().into()
}

pub(super) fn read_number(key: &[u8]) -> Result<i64, Unavailable> {
    Ok(i64::from_be_bytes(fixed(key)?) ^ i64::MIN)
}

/// The first key after this one.
pub(super) fn next(key: &[u8]) -> Key {
    [key, &[0]].concat()
}

/// All keys that begin so.
pub(super) fn below(prefix: &[u8]) -> Range<Key> {
    // No id is as long, and no text has such a byte.
    prefix.to_vec()..[prefix, &[u8::MAX; 17]].concat()
}

/// All keys.
pub(super) fn all() -> Range<Key> {
    vec![0]..below(&[]).end
}

/// Bytes of a known length.
pub(super) fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], Unavailable> {
    bytes.try_into().map_err(|_| malformed())
}

pub(super) fn malformed() -> Unavailable {
    Unavailable("the table records has a row that this release cannot read".into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_of_runs_are_read_as_written_and_ordered_as_the_runs(
            ids in ["[\\x00-\\x02aé]{0,4}", "[\\x00-\\x02aé]{0,4}"], runs: [[u8; 16]; 2],
        ) {
            let named = |at: usize| {
                let namespace = NamespaceId::from_bytes([u8::MAX; 16]);
                (WorkflowKey { namespace, workflow: ids[at].as_str().into() }, RunId::from_bytes(runs[at]))
            };
            let (a, b) = (named(0), named(1));
            let key = run(&a.0, a.1);
            prop_assert_eq!(key.cmp(&run(&b.0, b.1)), a.cmp(&b));
            prop_assert_eq!(below(&workflow(&b.0)).contains(&key), a.0 == b.0);
            prop_assert!(all().contains(&key));
            prop_assert_eq!(read_run(&key), Ok((a.0, Some(a.1))));
        }
    }
}
