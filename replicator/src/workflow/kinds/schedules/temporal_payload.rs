//! The payloads in which Temporal's worker gets the input and the signals of a schedule.

use prost::{Message, Name};
use proto::temporal::api::common::v1::Payload;

use crate::workflow::kinds::memo::payload;

/// A message as the payload that Temporal's worker reads.
pub(super) fn write<M: Message + Name>(message: &M) -> Payload {
    let mut payload = payload(message);
    payload.metadata.insert(MESSAGE_TYPE.into(), M::full_name().into());
    payload
}

/// The message in such a payload, if it has this type.
pub(super) fn read<M: Message + Name + Default>(payload: &Payload) -> Option<M> {
    payload.metadata.get(MESSAGE_TYPE).filter(|name| **name == M::full_name())?;
    M::decode(payload.data.clone()).ok()
}

const MESSAGE_TYPE: &str = "messageType";
