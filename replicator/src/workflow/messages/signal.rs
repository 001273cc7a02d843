//! The signal state that is needed for deduplication.

use alloc::string::String;

use bytes::Bytes;
use proto::temporal::api::history::v1::WorkflowExecutionSignaledEventAttributes;

use crate::{
    ids::EventId,
    io::ItemKind,
    time::Timestamp,
    workflow::{
        comparison::digest::Digest,
        state::{
            encoding::MalformedRun,
            items::{DigestPolicy, ItemCollection},
            table::{Item, Table},
        },
    },
};

/// The run's signals.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Signals {
    /// Number of signals that the run has received.
    pub count: i64,
    /// Number of signals to other workflows whose initiated event names their request id.
    pub sent: i64,
    /// Request ids of the signals that had one; the same id means the same signal. The event carries the id, so peers
    /// know it too. Maps to the signal's event, which is [`EventId::NONE`] in rows of earlier releases.
    pub requests: Table<String, EventId>,
}

impl Signals {
    pub(in crate::workflow) fn apply_signaled(
        &mut self,
        event: EventId,
        attributes: &WorkflowExecutionSignaledEventAttributes,
    ) {
        self.count += 1;
        if !attributes.request_id.is_empty() {
            self.requests.insert(attributes.request_id.clone(), event);
        }
    }
}

impl ItemCollection for Signals {
    type Key = String;
    type Item = EventId;

    const ITEM_KIND: ItemKind = ItemKind::SignalRequest;
    const DIGEST_POLICY: DigestPolicy = DigestPolicy::Always;

    fn table(&self) -> &Table<String, EventId> {
        &self.requests
    }

    fn table_mut(&mut self) -> &mut Table<String, EventId> {
        &mut self.requests
    }

    fn encode_key(request: &String) -> Bytes {
        request.clone().into_bytes().into()
    }

    fn encode(event: &EventId) -> Bytes {
        Bytes::copy_from_slice(&event.0.to_be_bytes())
    }

    fn decode(key: &[u8], value: Bytes) -> Result<(String, EventId), MalformedRun> {
        let request = String::from_utf8(key.to_vec()).map_err(|_| MalformedRun("signal request"))?;
        let event = match value[..] {
            [] => 0,
            _ => i64::from_be_bytes(value[..].try_into().map_err(|_| MalformedRun("event of a signal request"))?),
        };
        Ok((request, EventId(event)))
    }
}

impl Item<String> for EventId {
    fn digest(&self, key: &String) -> u64 {
        Digest::new("signal request").text(key).finish()
    }

    fn deadline(&self) -> Option<Timestamp> {
        None
    }

    fn estimated_size(&self, key: &String) -> usize {
        key.len()
    }
}
