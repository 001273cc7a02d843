//! The context that each sub-state receives with an event to apply, and the error with which it rejects one.

use crate::{history::event::HistoryEvent, ids::EventId, time::Timestamp, version::FailoverVersion};

/// Why an event is invalid. The sub-state that detects this does not know the event's id.
pub(in crate::workflow) type Reason = &'static str;

/// An event's position, time and version.
#[derive(Clone, Copy, Debug)]
pub(in crate::workflow) struct EventContext {
    /// The event.
    pub(in crate::workflow) event: EventId,
    /// First event of its batch.
    pub(in crate::workflow) batch: EventId,
    /// Time of the event.
    pub(in crate::workflow) time: Timestamp,
    /// Version of the event.
    pub(in crate::workflow) version: FailoverVersion,
}

impl EventContext {
    pub(in crate::workflow) fn from_event(event: &HistoryEvent, batch: EventId) -> Result<Self, Reason> {
        let time = event.event_time.as_ref().ok_or("it has no time")?;
        let version = FailoverVersion(event.version);
        if event.event_id < 1 || version < FailoverVersion::EMPTY {
            return Err("its id or version is negative");
        }
        Ok(Self { event: EventId(event.event_id), batch, time: time.into(), version })
    }
}
