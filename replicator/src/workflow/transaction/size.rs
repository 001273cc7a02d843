//! Estimates the memory that a loaded run uses.
//!
//! The estimate uses values that are already known: the sizes of the stored rows, the sums that the run's tables
//! maintain, and the sizes of the enclosing structures. Nothing is encoded for it, and only what changed is inspected.

use alloc::string::String;

use prost::Message;
use proto::temporal::api::{common::v1::Payload, history::v1::HistoryEvent};

use super::draft::Run;
use crate::workflow::state::{
    execution::{Execution, Start},
    items::AnyItemCollection,
    size::{PAYLOAD_OVERHEAD, count_headers, count_payloads},
};

impl Run {
    /// The run's estimated size in memory, in bytes.
    #[must_use]
    pub fn estimated_size(&self) -> usize {
        let state = &self.state;
        let items: usize = state.collections().map(AnyItemCollection::estimated_size).sum();
        let buffered = (state.local.buffered.len() + state.local.peer_events.len())
            * (size_of::<HistoryEvent>() + PAYLOAD_OVERHEAD);
        let buffered = buffered + size_of_val(state.local.abandoned_activities.as_slice());
        let callers = self.callers().count() * WAITING_CALLER_SIZE;
        let updates = self.updates.admitted.iter().map(|update| 2 * update.encoded_len()).sum::<usize>();
        let fixed = size_of::<Self>() + size_of::<Start>();
        let stored = self.stored_rows.record + self.stored_rows.start + self.stored_rows.items.estimated_size();
        // The record stores the memo only once it has changed, but the state always has a copy of its keys.
        let stored = stored + state.execution.memo.iter().map(key_bytes).sum::<usize>();
        fixed + stored + payload_count(&state.execution) * PAYLOAD_OVERHEAD + items + buffered + callers + updates
    }
}

/// The bytes that a clone of a memo's field does not share.
fn key_bytes((key, payload): (&String, &Payload)) -> usize {
    key.len() + payload.metadata.keys().map(String::len).sum::<usize>()
}

/// The number of payloads that a run holds from its start.
fn payload_count(execution: &Execution) -> usize {
    let attributes = &execution.start.attributes;
    let memo = attributes.memo.as_ref().map_or(0, |memo| memo.fields.len());
    let search = attributes.search_attributes.as_ref().map_or(0, |fields| fields.indexed_fields.len());
    let inputs = count_payloads(attributes.input.as_ref()) + count_payloads(attributes.last_completion_result.as_ref());
    let headers = count_headers(attributes.header.as_ref());
    let changed = execution.memo.len() + execution.search_attributes.len() + execution.options.attached_requests.len();
    memo + search + inputs + headers + changed
}

/// Estimated size of a request that waits for a workflow task.
const WAITING_CALLER_SIZE: usize = 1 << 10;
