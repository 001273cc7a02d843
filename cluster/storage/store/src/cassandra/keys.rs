//! Order-preserving byte encodings of record keys. All of this is on-disk format.

use std::ops::Range;

use replicator_types::{
    ids::{BranchId, NamespaceId, RunId, ShardId, TaskId, WorkflowKey},
    io::ItemKey,
    task::{Category, TaskKey},
    time::Timestamp,
};

use crate::{Unavailable, table};

/// The type of a record. Each kind is a contiguous range of its partition.
pub(super) type Kind = i8;

/// Identifies a record within its kind.
pub(super) type Key = Vec<u8>;

/// The shard's own record, at [`SINGLETON`].
pub(super) const STATE: Kind = 0;
/// A workflow's current-run pointer at [`workflow`], followed by its runs at [`run`].
pub(super) const RUN: Kind = 1;
/// Items of runs.
pub(super) const ITEM: Kind = 2;
/// The branches of history trees: where each begins, and whether it belongs to a run.
pub(super) const BRANCH: Kind = 3;

/// Item values that were too large for their transaction's batch, at `staging::key`.
pub(super) const STAGED: Kind = 4;

/// The key of a kind that has one record.
pub(super) const SINGLETON: [u8; 1] = [0];

/// The kind that holds the tasks of a queue.
pub(super) fn queue(category: Category) -> Kind {
    32 + Kind::try_from(table::task::number(category)).expect("there are few item kinds")
}

/// The partition key of a shard.
pub(super) fn partition(shard: ShardId) -> String {
    format!("shard {}", shard.0)
}

/// The shard of a partition; `None` if it is not a shard partition.
pub(super) fn shard_of(partition: &str) -> Option<ShardId> {
    partition.strip_prefix("shard ")?.parse().ok().map(ShardId)
}

/// Namespace, workflow id, then the bytes 0, 1. A 0 in the id is escaped as 0, 2, so no workflow's key is a prefix of
/// another's.
pub(super) fn workflow(workflow: &WorkflowKey) -> Key {
    let mut key = workflow.namespace.as_bytes().to_vec();
    key.extend(workflow.workflow.as_str().replace('\0', "\0\x02").bytes());
    key.extend(END);
    key
}

const END: [u8; 2] = [0, 1];

/// The key of a run, or of the tree with the same id.
pub(super) fn run(of: &WorkflowKey, run: RunId) -> Key {
    [&workflow(of)[..], run.as_bytes()].concat()
}

/// Decode a key of kind [`RUN`]. The current-run pointer has no run id.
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

/// The key of an item of the run with key `run`.
pub(super) fn item(run: &[u8], item: &ItemKey) -> Key {
    [run, &[u8::try_from(table::item::number(item.kind)).expect("there are few item kinds")], &item.key].concat()
}

/// The length of the run key that prefixes an item key.
pub(super) fn run_length(item: &[u8]) -> usize {
    let namespace = size_of::<NamespaceId>();
    let id = item[namespace..].windows(END.len()).position(|pair| pair == END).expect("it was made by `item`");
    namespace + id + END.len() + size_of::<RunId>()
}

/// Decode the part of an item key that follows the run key.
pub(super) fn read_item(rest: &[u8]) -> Result<ItemKey, Unavailable> {
    let (kind, key) = rest.split_first().ok_or_else(malformed)?;
    Ok(ItemKey { kind: table::item::kind((*kind).into()).ok_or_else(malformed)?, key: key.to_vec().into() })
}

/// The key of a branch of the tree with key `tree`.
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

/// Encode a number so that negative numbers sort first.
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

/// The range of all keys with this prefix.
pub(super) fn prefix_range(prefix: &[u8]) -> Range<Key> {
    // Ids are shorter than 17 bytes, and UTF-8 never contains 0xff.
    prefix.to_vec()..[prefix, &[u8::MAX; 17]].concat()
}

/// All keys.
pub(super) fn all() -> Range<Key> {
    vec![0]..prefix_range(&[]).end
}

/// Convert to a fixed-length array.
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
            prop_assert_eq!(prefix_range(&workflow(&b.0)).contains(&key), a.0 == b.0);
            prop_assert!(all().contains(&key));
            prop_assert_eq!(read_run(&key), Ok((a.0, Some(a.1))));
        }
    }
}
