//! What each part of a run's state is given with an event to apply, and what it answers if it rejects the event.

use crate::{history::event::HistoryEvent, ids::EventId, time::Timestamp, version::FailoverVersion};

/// What is wrong with an event; the sub-state that notices does not know its id.
pub(in crate::workflow) type Reason = &'static str;

/// Where and when an event happened.
#[derive(Clone, Copy, Debug)]
pub(in crate::workflow) struct At {
    /// The event.
    pub(in crate::workflow) event: EventId,
    /// First event of its batch.
    pub(in crate::workflow) batch: EventId,
    /// When.
    pub(in crate::workflow) time: Timestamp,
    /// Under which version.
    pub(in crate::workflow) version: FailoverVersion,
}

impl At {
    pub(in crate::workflow) fn of(event: &HistoryEvent, batch: EventId) -> Result<Self, Reason> {
        let time = event.event_time.as_ref().ok_or("it has no time")?;
        let version = FailoverVersion(event.version);
        if event.event_id < 1 || version < FailoverVersion::EMPTY {
            return Err("its id or version is negative");
        }
        Ok(Self { event: EventId(event.event_id), batch, time: time.into(), version })
    }
}
