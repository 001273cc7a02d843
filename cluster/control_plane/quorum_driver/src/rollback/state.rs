//! What the detector shares with its writer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::AtomicBool},
    time::Duration,
};

use metadata::Sign;
use proto::meridian::{
    quorum::v1::Unadmitted,
    replication::v1::{Checkpoint, CheckpointRecord},
};
use tokio::time::Instant;
use tonic::metadata::{Ascii, MetadataValue};
use uuid::Uuid;

use super::standing;

/// The store of this process, as its calls to other members name it.
pub struct OwnStore(pub(super) Arc<Shared>);

impl OwnStore {
    /// `name`: of the cluster or witness. `admission`: a clause that tells an operator how to admit the store at a new address.
    #[must_use]
    pub fn new(id: Uuid, name: &str, admission: &'static str) -> Self {
        Self(Arc::new(Shared {
            store: id.as_u64_pair().1,
            name: name.to_owned(),
            admission,
            state: Mutex::default(),
            callers: Mutex::default(),
            is_synchronous: false.into(),
            has_other_hosts: false.into(),
        }))
    }

    /// Extends a signature, so that each call names the store.
    #[must_use]
    pub fn named_in(&self, sign: Sign) -> Sign {
        let shared = self.0.clone();
        Arc::new(move |to, headers| {
            sign(to, headers);
            let text = standing::to_header(&shared.name, &shared.covering_log());
            if let Ok(value) = MetadataValue::<Ascii>::try_from(text.as_str()) {
                headers.insert(standing::HEADER, value);
            }
        })
    }
}

pub(super) struct Shared {
    /// Identifies the store in its checkpoints.
    pub(super) store: u64,
    pub(super) name: String,
    pub(super) admission: &'static str,
    pub(super) state: Mutex<State>,
    /// Never locked while `state` is.
    callers: Mutex<Callers>,
    /// Whether any namespace has a synchronous policy. Every frame then carries a checkpoint.
    pub(super) is_synchronous: AtomicBool,
    pub(super) has_other_hosts: AtomicBool,
}

#[derive(Clone, Default)]
pub(super) struct State {
    /// As last read or written.
    pub(super) record: CheckpointRecord,
    /// Checkpoints of peers that the record may lack.
    pub(super) unsaved: Vec<Checkpoint>,
    /// The checkpoint that was taken after the last write of the quorum's log.
    pub(super) after_log: Checkpoint,
    /// Since when messages have waited for a checkpoint in vain.
    pub(super) failing_since: Option<Instant>,
}

/// Which stores are refused, here and by other members.
#[derive(Default)]
pub(super) struct Callers {
    /// The last answer from the address of each member. The lock is held while the address is asked.
    pub(super) answers: BTreeMap<String, Arc<tokio::sync::Mutex<Option<Answer>>>>,
    /// The stores that this process refuses, by name and incarnation.
    pub(super) strangers: BTreeMap<(String, u64), Stranger>,
    /// The members that refuse this store.
    pub(super) refused_by: BTreeMap<String, Unadmitted>,
}

pub(super) struct Answer {
    pub(super) asked: Instant,
    /// `None`: the address was silent.
    pub(super) checkpoint: Option<Checkpoint>,
}

/// A store that calls under a member's name, and does not answer at the member's address.
pub(super) struct Stranger {
    pub(super) checkpoint: Checkpoint,
    pub(super) refusal: Unadmitted,
    /// The first refusal and the latest one.
    pub(super) since: Instant,
    pub(super) last: Instant,
}

impl Stranger {
    /// Whether the refusal is worth a report. Every process calls before it answers, so a short silence is not.
    pub(super) fn is_certain(&self) -> bool {
        self.refusal.is_taken || Duration::from_secs(3) <= self.last - self.since
    }
}

impl Shared {
    pub(super) fn callers(&self) -> MutexGuard<'_, Callers> {
        self.callers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn newest(&self) -> Checkpoint {
        crate::rollback::record::newest(&self.lock().record, self.store)
    }

    fn covering_log(&self) -> Checkpoint {
        let newest = self.newest();
        let after_log = self.lock().after_log;
        if after_log.epoch == newest.epoch { after_log } else { Checkpoint { number: 0, ..newest } }
    }
}

impl State {
    pub(super) fn seen(&self) -> Vec<Checkpoint> {
        let mut seen = self.record.seen.clone();
        self.unsaved.iter().for_each(|checkpoint| crate::rollback::record::remember(&mut seen, *checkpoint));
        seen
    }
}
