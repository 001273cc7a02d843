//! Typed entries of a run's memo, and the event that changes them.

use alloc::string::{String, ToString};
use core::marker::PhantomData;

use prost::Message;
use proto::temporal::api::{
    common::v1::{Memo, Payload},
    history::v1::WorkflowPropertiesModifiedEventAttributes,
};

use crate::{
    history::event::Attributes,
    workflow::{state::execution::Payloads, transaction::draft::Transition},
};

/// The memo entry that holds a message of type `M`.
pub(super) struct Entry<M> {
    /// Stored and replicated, so it never changes.
    pub(super) key: &'static str,
    message: PhantomData<M>,
}

impl<M: Message + Default> Entry<M> {
    pub(super) const fn new(key: &'static str) -> Self {
        Self { key, message: PhantomData }
    }

    /// `None`: the entry is missing or malformed.
    pub(super) fn decode(&self, memo: &Payloads) -> Option<M> {
        M::decode(memo.get(self.key)?.data.clone()).ok()
    }

    pub(super) fn encode(&self, message: &M) -> (String, Payload) {
        (self.key.into(), payload(message))
    }
}

/// A message as the payload of a memo or signal.
pub(super) fn payload(message: &impl Message) -> Payload {
    let metadata = [("encoding".to_string(), "binary/protobuf".into())].into();
    Payload { metadata, data: message.encode_to_vec().into(), ..Payload::default() }
}

impl Transition<'_> {
    /// Record the event that sets these memo entries. Other entries are unchanged.
    pub(super) fn upsert_memo(&mut self, fields: Payloads) {
        let upserted_memo = Some(Memo { fields });
        let modified = WorkflowPropertiesModifiedEventAttributes { upserted_memo, ..Default::default() };
        self.record(Attributes::WorkflowPropertiesModifiedEventAttributes(modified));
    }
}
