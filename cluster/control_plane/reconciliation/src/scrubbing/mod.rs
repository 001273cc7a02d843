//! Finds damage in what this cluster has stored, and repairs it from a peer.
//!
//! `passes` reads everything at a bounded pace, and follows up on what other readers have found. `repairing` serves the request for
//! one run: `planning` gathers the evidence, `copies` reads the peers' copies for that, and `verdict` decides what may be written.
//! `sacrifices` keeps a cluster that gives up writes out of the in-sync set, and `contradictions` finds events that were written twice.
//! The results are a replicated document.

mod contradictions;
mod copies;
mod passes;
mod planning;
mod repairing;
mod sacrifices;
mod verdict;

use std::sync::{Arc, atomic::AtomicBool};

use documents::document::Document;
use integrity::CheckedStore;
use proto::meridian::verification::v1::Scrubs;
use replicator::ids::WorkflowKey;

pub use self::passes::scrub;
pub(crate) use self::{
    copies::{read_events, read_run},
    passes::check_runs,
    repairing::repair_run,
};

/// What the scrubber needs besides [`crate::Reconciler`]. Clones share all state.
#[derive(Clone)]
pub struct Scrubbing {
    /// The main store, below the layers that count and throttle the requests of callers.
    pub store: Arc<CheckedStore>,
    /// Whether that store is given visibility records.
    pub has_visibility: bool,
    /// What the scrubbers of all clusters have found.
    pub results: Document<Scrubs>,
    /// Set if damage may have kept a write from a peer, or from this cluster. Only a comparison shows that.
    pub needs_comparison: Arc<AtomicBool>,
    /// How the quorum counts on this cluster for the writes of a workflow that is active elsewhere.
    pub reliance: Arc<dyn Fn(&WorkflowKey) -> Reliance + Send + Sync>,
}

/// What a standby's copy means to the quorum.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reliance {
    /// The cluster is not in the in-sync set.
    None,
    /// It is the synchronous replica, and the active cluster can release it.
    Replica,
    /// It is the synchronous replica of a cluster that has been restored. Nobody can release it, and no cluster has a better copy.
    OnlyCopy,
}
