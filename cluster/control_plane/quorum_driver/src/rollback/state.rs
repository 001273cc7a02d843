//! What the detector shares with its writer.

use std::sync::{Mutex, MutexGuard, PoisonError, atomic::AtomicBool};

use proto::meridian::replication::v1::{Checkpoint, CheckpointRecord};

pub(super) struct Shared {
    /// Identifies the store in its checkpoints.
    pub(super) store: u64,
    pub(super) state: Mutex<State>,
    /// Whether any namespace has a synchronous policy. Every frame then carries a checkpoint.
    pub(super) is_synchronous: AtomicBool,
}

#[derive(Clone, Default)]
pub(super) struct State {
    /// As last read or written.
    pub(super) record: CheckpointRecord,
    /// Checkpoints of peers that the record may lack.
    pub(super) unsaved: Vec<Checkpoint>,
}

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn newest(&self) -> Checkpoint {
        crate::rollback::record::newest(&self.lock().record, self.store)
    }
}

impl State {
    pub(super) fn seen(&self) -> Vec<Checkpoint> {
        let mut seen = self.record.seen.clone();
        self.unsaved.iter().for_each(|checkpoint| crate::rollback::record::remember(&mut seen, *checkpoint));
        seen
    }
}
