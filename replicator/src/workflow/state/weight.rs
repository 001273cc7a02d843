//! The sizes from which the memory of a loaded run is estimated: those of its rows and of its payloads.

use alloc::vec::Vec;

use proto::temporal::api::common::v1::{Header, Payloads};

use crate::io::{ItemKey, ItemKind, RunChange};

/// Lengths of a run's rows, as they were last read or written.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Stored {
    /// Of its record.
    pub record: usize,
    /// Of the item with its start.
    pub start: usize,
}

impl Stored {
    /// The rows of a run that was read.
    #[must_use]
    pub fn of(record: &[u8], items: &[(ItemKey, bytes::Bytes)]) -> Self {
        let start = items.iter().find(|(key, _)| key.kind == ItemKind::Start);
        Self { record: record.len(), start: start.map_or(0, |(_, value)| value.len()) }
    }

    /// The run was written.
    pub(in crate::workflow) fn note(&mut self, change: &RunChange) {
        if let RunChange::Put { state, upserts, .. } = change {
            let start = upserts.iter().find(|(key, _)| key.kind == ItemKind::Start);
            self.record = state.len();
            self.start = start.map_or(self.start, |(_, value)| value.len());
        }
    }
}

/// How many payloads these are.
pub(in crate::workflow) fn count(payloads: Option<&Payloads>) -> usize {
    payloads.map_or(0, |payloads| Vec::len(&payloads.payloads))
}

/// The same of headers.
pub(in crate::workflow) fn count_headers(header: Option<&Header>) -> usize {
    header.map_or(0, |header| header.fields.len())
}

/// What a payload takes beside its bytes. Its metadata is a map, which has room for eleven entries even if there is
/// one.
pub(in crate::workflow) const PAYLOAD: usize = 750;
