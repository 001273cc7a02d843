//! Transactions whose items are too large for one batch.
//!
//! The large values are written first, in separate batches, as records of kind [`STAGED`]. In the transaction's own
//! batch, each such item has no value, and its version is the stamp under which the value was staged. So the
//! transaction remains atomic. A staged value is deleted when its item is staged again, or with its run.

use super::{
    keys::{self, ITEM, Key, STAGED},
    records::{Changes, Record},
};

/// The key of a staged value of a run's item. The length prefix keeps each item's keys contiguous.
pub(super) fn key(run: &[u8], item: &[u8], stamp: i64) -> Key {
    let length = u32::try_from(item.len()).expect("keys are short").to_be_bytes();
    [run, &length, item, &keys::number(stamp)].concat()
}

/// Move the large items out of `changes` if they do not fit into one batch. Returns the batches to write first.
pub(super) fn stage(changes: &mut Changes, stamp: i64) -> Vec<Changes> {
    let bytes: usize = changes.records.values().flatten().map(|record| record.value.len()).sum();
    let (mut batches, mut remaining) = (Vec::<Changes>::new(), 0);
    if bytes <= MAX_BATCH_BYTES {
        return batches;
    }
    for ((kind, item), record) in &mut changes.records {
        let Some(record) = record.as_mut().filter(|record| *kind == ITEM && MAX_INLINE_BYTES < record.value.len())
        else {
            continue;
        };
        let Record { value, .. } = std::mem::replace(record, Record { version: stamp, ..Record::default() });
        if remaining < value.len() {
            batches.push(Changes::default());
            remaining = MAX_BATCH_BYTES;
        }
        remaining = remaining.saturating_sub(value.len());
        let (run, item) = item.split_at(keys::run_length(item));
        batches.last_mut().expect("a batch was started").put(STAGED, key(run, item, stamp), 0, value);
        changes.cleared.push((STAGED, key(run, item, 0)..key(run, item, stamp)));
    }
    batches
}

/// Half of Cassandra's default limit.
const MAX_BATCH_BYTES: usize = 8 << 20;

/// Items up to this size are never staged.
const MAX_INLINE_BYTES: usize = 256;
