//! Event batches: events that were written together, and their original encoding.
//!
//! Histories are stored and replicated in that encoding, so a cluster that is one release behind never re-encodes
//! events that it does not understand.

use alloc::vec::Vec;

use bytes::Bytes;
use prost::Message;
use proto::temporal::api::history::v1::{History, HistoryEvent};

use crate::ids::{EventId, FailoverVersion};

/// Events with consecutive ids and one version. Never empty.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryBatch {
    events: Vec<HistoryEvent>,
    bytes: Bytes,
}

impl HistoryBatch {
    /// Encodes a batch of events that this cluster writes. The events must have consecutive ids and one version.
    #[must_use]
    pub fn from_events(events: Vec<HistoryEvent>) -> Self {
        assert!(is_batch(&events), "events of a batch have consecutive ids and one version");
        let history = History { events };
        let bytes = history.encode_to_vec().into();
        Self { events: history.events, bytes }
    }

    /// Decodes a batch that was written by a peer or read from the store.
    ///
    /// # Errors
    ///
    /// [`MalformedBatch`] if the bytes are not a history, or its events are not a valid batch.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, MalformedBatch> {
        let History { events } = History::decode(bytes.clone()).map_err(|_| MalformedBatch)?;
        if is_batch(&events) { Ok(Self { events, bytes }) } else { Err(MalformedBatch) }
    }

    /// The events, oldest first.
    #[must_use]
    pub fn events(&self) -> &[HistoryEvent] {
        &self.events
    }

    /// The original encoding: a `temporal.api.history.v1.History`.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The encoded size in bytes.
    #[must_use]
    pub fn size(&self) -> i64 {
        i64::try_from(self.bytes.len()).expect("a length in memory fits")
    }

    /// Id of the first event; the batch's node in its branch.
    #[must_use]
    pub fn first(&self) -> EventId {
        EventId(self.events[0].event_id)
    }

    /// Id of the last event.
    #[must_use]
    pub fn last(&self) -> EventId {
        EventId(self.events[self.events.len() - 1].event_id)
    }

    /// Version of every event.
    #[must_use]
    pub fn version(&self) -> FailoverVersion {
        FailoverVersion(self.events[0].version)
    }
}

/// The bytes are not a valid batch of events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MalformedBatch;

fn is_batch(events: &[HistoryEvent]) -> bool {
    events.first().is_some_and(|first| first.event_id >= 1 && first.version >= 0)
        // The id after the last event must not overflow.
        && events.last().is_some_and(|last| last.event_id < i64::MAX)
        && events
            .windows(2)
            .all(|pair| pair[0].event_id.checked_add(1) == Some(pair[1].event_id) && pair[0].version == pair[1].version)
}
