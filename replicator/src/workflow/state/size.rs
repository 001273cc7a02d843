//! The row and payload sizes from which a loaded run's memory use is estimated.

use alloc::vec::Vec;

use proto::temporal::api::common::v1::{Header, Payloads};

use super::checked::ItemChecksums;
use crate::io::{ItemKey, ItemKind, RunChange};

/// What is known of a run's rows since they were last read or written.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct StoredRows {
    /// Size of the record.
    pub record: usize,
    /// Size of the start item.
    pub start: usize,
    /// The checksums of the items.
    pub items: ItemChecksums,
}

impl StoredRows {
    /// Describes the rows of a run that was read.
    #[must_use]
    pub fn from_rows(record: &[u8], items: &[(ItemKey, bytes::Bytes)]) -> Self {
        let start = items.iter().find(|(key, _)| key.kind == ItemKind::Start);
        Self { record: record.len(), start: start.map_or(0, |(_, value)| value.len()), items: ItemChecksums::of(items) }
    }

    /// Update the sizes after the run was written.
    pub(in crate::workflow) fn update(&mut self, change: &RunChange) {
        if let RunChange::Put { state, upserts, .. } = change {
            let start = upserts.iter().find(|(key, _)| key.kind == ItemKind::Start);
            self.record = state.len();
            self.start = start.map_or(self.start, |(_, value)| value.len());
        }
    }
}

/// The number of payloads.
pub(in crate::workflow) fn count_payloads(payloads: Option<&Payloads>) -> usize {
    payloads.map_or(0, |payloads| Vec::len(&payloads.payloads))
}

/// The number of header fields.
pub(in crate::workflow) fn count_headers(header: Option<&Header>) -> usize {
    header.map_or(0, |header| header.fields.len())
}

/// Memory used by a payload in addition to its data. Its metadata is a map, which allocates space for eleven entries
/// even if it holds one.
pub(in crate::workflow) const PAYLOAD_OVERHEAD: usize = 750;
