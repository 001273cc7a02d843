//! Transactions whose items are too large for one batch.
//!
//! The large values are written first, in batches of their own, as records of the kind [`STAGED`]. In the transaction's batch
//! each of these items has no value, and as its version the stamp under which that was staged. So the transaction still counts
//! as a whole or not at all. A staged value goes when its item is staged again, or with its run.

use super::{
    keys::{self, ITEM, Key, STAGED},
    records::{Changes, Record},
};

/// The key of the value that was staged for an item of a run. The length keeps each item's keys together.
pub(super) fn key(run: &[u8], item: &[u8], stamp: i64) -> Key {
    let length = u32::try_from(item.len()).expect("keys are short").to_be_bytes();
    [run, &length, item, &keys::number(stamp)].concat()
}

/// Take the large items out of `changes` if they do not fit into one batch. Answers the batches to be written before it.
pub(super) fn stage(changes: &mut Changes, stamp: i64) -> Vec<Changes> {
    let bytes: usize = changes.records.values().flatten().map(|record| record.value.len()).sum();
    let (mut batches, mut room) = (Vec::<Changes>::new(), 0);
    if bytes <= LARGEST_BATCH {
        return batches;
    }
    for ((kind, item), record) in &mut changes.records {
        let Some(record) = record.as_mut().filter(|record| *kind == ITEM && SMALL < record.value.len()) else {
            continue;
        };
        let Record { value, .. } = std::mem::replace(record, Record { version: stamp, ..Record::default() });
        if room < value.len() {
            batches.push(Changes::default());
            room = LARGEST_BATCH;
        }
        room = room.saturating_sub(value.len());
        let (run, item) = item.split_at(keys::run_length(item));
        batches.last_mut().expect("one was begun").put(STAGED, key(run, item, stamp), 0, value);
        changes.cleared.push((STAGED, key(run, item, 0)..key(run, item, stamp)));
    }
    batches
}

/// Half of what Cassandra takes by default.
const LARGEST_BATCH: usize = 8 << 20;

/// An item of this size stays in its batch.
const SMALL: usize = 256;
