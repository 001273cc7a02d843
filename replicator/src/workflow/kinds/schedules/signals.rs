//! The signals of a schedule, and their encoding.
//!
//! An update or a patch has two payloads: what the caller asked for, and a [`Change`]. Release 0.2 writes and reads
//! only the first, and so does Temporal.

use alloc::{boxed::Box, vec::Vec};

use prost::Message;
use proto::{
    meridian::schedule::v1::{Change, Closed, Setting, Stamp},
    temporal::api::{
        common::v1::Payloads,
        history::v1::WorkflowExecutionSignaledEventAttributes,
        schedule::v1::{Schedule, SchedulePatch},
    },
    temporal::server::api::schedule::v1::FullUpdateRequest,
};

use super::temporal_payload;
use crate::{
    divergence::Origin,
    history::event::{Attributes, HistoryEvent},
    schedule,
    time::Timestamp,
    workflow::{comparison::digest::Digest, kinds::memo::payload},
};

/// A decoded signal. Its stamp is always set.
pub(super) enum Signal {
    Updated(Box<Schedule>, Box<Change>),
    Patched(SchedulePatch, Box<Change>),
    Closed(Box<Closed>),
}

impl Signal {
    /// The signal that an event records, if any.
    pub(super) fn of(event: &HistoryEvent) -> Option<Self> {
        let Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) = &event.attributes else { return None };
        Self::decode(signal, stamp_of(event))
    }

    /// `written`: the stamp of the signal's event, for a signal that has none or claims a later version.
    pub(super) fn decode(signal: &WorkflowExecutionSignaledEventAttributes, written: Stamp) -> Option<Self> {
        let given = &signal.input.as_ref()?.payloads;
        let mut payloads = given.iter().map(|payload| payload.data.clone());
        let (input, change) = (payloads.next()?, payloads.next().and_then(|data| Change::decode(data).ok()));
        let checked = |stamp: Option<Stamp>| stamp.filter(|stamp| stamp.version <= written.version).or(Some(written));
        let change = |settings: &[Setting]| {
            let settings = settings.iter().copied().map(Into::into).collect();
            let change = change.unwrap_or_else(|| Change { settings, ..Change::default() });
            Box::new(Change { stamp: checked(change.stamp), ..change })
        };
        match signal.signal_name.as_str() {
            schedule::UPDATED => {
                let whole = [Setting::Definition, Setting::Pause, Setting::RemainingActions];
                let schedule = match temporal_payload::read::<FullUpdateRequest>(&given[0]) {
                    Some(request) => request.schedule?,
                    None => Schedule::decode(input).ok()?,
                };
                Some(Self::Updated(schedule.into(), change(&whole)))
            }
            schedule::PATCHED => Some(Self::Patched(SchedulePatch::decode(input).ok()?, change(&[]))),
            schedule::CLOSED => {
                let closed = Closed::decode(input).ok()?;
                Some(Self::Closed(Closed { stamp: checked(closed.stamp), ..closed }.into()))
            }
            _ => None,
        }
    }

    /// The settings that a caller changes with this signal.
    pub(super) fn settings(&self) -> Vec<Setting> {
        match self {
            Self::Updated(_, change) => change.settings().collect(),
            Self::Patched(patch, _) if sets_pause(patch) => [Setting::Pause].into(),
            Self::Patched(..) | Self::Closed(_) => Vec::new(),
        }
    }
}

/// The input of the signal of an update or a patch.
pub(super) fn encode(asked: &impl Message, change: &Change) -> Payloads {
    Payloads { payloads: [payload(asked), payload(change)].into() }
}

/// The input of the signal of an update, in the form that Temporal reads, too.
pub(super) fn encode_for_temporal(schedule: Schedule, change: &Change) -> Payloads {
    let request = FullUpdateRequest { schedule: Some(schedule), conflict_token: 0 };
    Payloads { payloads: [temporal_payload::write(&request), payload(change)].into() }
}

/// Whether a patch pauses or unpauses the schedule.
pub(super) fn sets_pause(patch: &SchedulePatch) -> bool {
    !patch.pause.is_empty() || !patch.unpause.is_empty()
}

/// The version under which an event was first written, and its time.
pub(super) fn stamp_of(event: &HistoryEvent) -> Stamp {
    Stamp {
        version: Origin::from_links(event).map_or(event.version, |origin| origin.version.0.min(event.version)),
        time: event.event_time.map_or(0, |time| Timestamp::from(time).0),
    }
}

/// The identity of a patch that has no other than the position of its event.
pub(super) fn request_at(origin: Origin) -> u64 {
    Digest::new("patch at").bytes(&origin.to_bytes()).finish()
}
