//! Finds damage in what this cluster has stored, and repairs it from a peer.
//!
//! `passes` reads everything at a bounded pace, and follows up on what other readers have found. `repairing` decides what may be
//! written for one run, and `copies` reads the peers' copies for that. The results are a replicated document.

mod copies;
mod passes;
mod repairing;

use std::sync::{Arc, atomic::AtomicBool};

use documents::document::Document;
use integrity::CheckedStore;
use proto::meridian::verification::v1::Scrubs;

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
}
