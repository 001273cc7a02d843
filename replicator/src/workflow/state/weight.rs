//! About how many bytes of memory a loaded run takes.
//!
//! The estimate uses what is known already: the sizes of the stored rows, the sums that the run's tables keep, and the
//! sizes of the structures around them. Nothing is encoded for it, and only what changed is looked at.

use alloc::vec::Vec;

use prost::Message;
use proto::temporal::api::{
    common::v1::{Header, Payloads},
    history::v1::HistoryEvent,
};

use super::{
    execution::{Execution, Start},
    items::AnyKind,
};
use crate::{
    io::{ItemKey, ItemKind, RunChange},
    workflow::transaction::draft::Run,
};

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

impl Run {
    /// About how many bytes of memory it takes.
    #[must_use]
    pub fn weight(&self) -> usize {
        let state = &self.state;
        let items: usize = state.kinds().map(AnyKind::weight).sum();
        let buffered = state.local.buffered.len() * (size_of::<HistoryEvent>() + PAYLOAD);
        let buffered = buffered + size_of_val(state.local.abandoned.as_slice());
        let questions = self.callers().count() * QUESTION;
        let updates = self.updates.admitted.iter().map(|update| 2 * update.encoded_len()).sum::<usize>();
        let fixed = size_of::<Self>() + size_of::<Start>();
        let stored = self.stored.record + self.stored.start;
        fixed + stored + fields_of(&state.execution) * PAYLOAD + items + buffered + questions + updates
    }
}

/// Payloads that a run holds from its start.
fn fields_of(execution: &Execution) -> usize {
    let attributes = &execution.start.attributes;
    let memo = attributes.memo.as_ref().map_or(0, |memo| memo.fields.len());
    let search = attributes.search_attributes.as_ref().map_or(0, |fields| fields.indexed_fields.len());
    let given = count(attributes.input.as_ref()) + count(attributes.last_completion_result.as_ref());
    let headers = count_headers(attributes.header.as_ref());
    let changed = execution.memo.len() + execution.search_attributes.len() + execution.options.attached.len();
    memo + search + given + headers + changed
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

/// What a caller takes that waits for a workflow task.
const QUESTION: usize = 1 << 10;
