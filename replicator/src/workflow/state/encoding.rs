//! Stored encodings of the ids and keys used by a run's record and its items, and the error for an unreadable row.

use core::fmt;

use bytes::Bytes;
use proto::meridian::persistence::v1 as wire;

use crate::{
    ids::{EventId, RunId, TaskId},
    task::TaskKey,
    time::Timestamp,
};

/// A stored run that cannot be decoded. Names the invalid part.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MalformedRun(pub &'static str);

impl fmt::Display for MalformedRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "stored run is malformed: {}", self.0)
    }
}

pub(in crate::workflow) fn key_to_wire(key: TaskKey) -> wire::TaskKey {
    wire::TaskKey { fire_time: key.fire_time.0, id: key.id.0 }
}

pub(in crate::workflow) fn key_from_wire(key: wire::TaskKey) -> TaskKey {
    TaskKey { fire_time: Timestamp(key.fire_time), id: TaskId(key.id) }
}

pub(in crate::workflow) fn event_key(event: EventId) -> Bytes {
    Bytes::copy_from_slice(&event.0.to_be_bytes())
}

pub(in crate::workflow) fn event_from_key(key: &[u8]) -> Result<EventId, MalformedRun> {
    key.try_into().map(|bytes| EventId(i64::from_be_bytes(bytes))).map_err(|_| MalformedRun("item key"))
}

pub(in crate::workflow) fn optional_event(id: i64) -> Option<EventId> {
    (id > 0).then_some(EventId(id))
}

pub(in crate::workflow) fn run_id(bytes: &[u8]) -> Option<RunId> {
    bytes.try_into().ok().map(RunId::from_bytes)
}
