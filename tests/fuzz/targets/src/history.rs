//! Histories written by another cluster: event batches, and the run state that results from them.

use std::collections::BTreeMap;

use bytes::Bytes;
use replicator::{
    entropy::Entropy,
    history::{Branch, HistoryBatch},
    ids::RecordVersion,
    io::{ItemKey, StoredRun},
    workflow::{MutableState, transaction::draft::Run, views::describe::describe},
};

use crate::{chunks::Chunks, world};

/// The batches of a run, oldest first. Every resulting state must round-trip through its stored form.
pub fn history(data: &[u8]) {
    let mut batches = Chunks(data).map_while(|(_, bytes)| HistoryBatch::from_bytes(bytes).ok());
    let Some(first) = batches.next() else { return };
    let branch = Branch::root(world::run().run, &mut Entropy::new(1));
    let Ok(mut run) = Run::from_replicated(world::run(), branch, "request".into(), first) else { return };
    let mut items = BTreeMap::from([run.state.start_item()]);
    check(&mut run.state, &mut items);
    for batch in batches {
        if run.apply_replicated(batch).is_err() {
            return;
        }
        check(&mut run.state, &mut items);
    }
}

fn check(state: &mut MutableState, items: &mut BTreeMap<ItemKey, Bytes>) {
    let _ = describe(state, &world::namespace(), world::NOW);
    let (upserts, deletes) = state.take_changed_items();
    items.extend(upserts);
    items.retain(|key, _| !deletes.contains(key));
    let stored = StoredRun {
        run: state.run.clone(),
        record: RecordVersion(1),
        state: state.encode_record(),
        items: items.clone().into_iter().collect(),
    };
    let read = MutableState::decode(stored).map(|read| read.digest());
    assert_eq!(read, Ok(state.digest()), "what events made is read as it is stored");
}
