//! The result of reading a history.

use bytes::Bytes;
use replicator::ids::EventId;

/// A page of history.
#[derive(Clone, Debug, PartialEq)]
pub struct Events {
    /// Batches as first written: encoded `temporal.api.history.v1.History` messages.
    pub batches: Vec<Bytes>,
    /// Where the next page begins (forward: first event that is not in this page; reverse: the exclusive end of the
    /// next page). `None` when there is no more.
    pub next: Option<EventId>,
}
