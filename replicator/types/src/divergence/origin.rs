//! The identity of an input of a losing branch.
//!
//! When an input is reapplied, a link in the new event records its origin. The history itself therefore shows which
//! inputs a run has, in every cluster and after every restart, and no input is applied twice.

use alloc::{format, string::ToString};

use proto::temporal::api::{
    common::v1::{Link, link},
    enums::v1::EventType,
};

use crate::{
    history::event::HistoryEvent,
    ids::{EventId, RunId},
    version::{FailoverVersion, VersionHistoryItem},
};

/// Where an input was first written. Identifies the input however often it is reapplied.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Origin {
    /// The run.
    pub run: RunId,
    /// The event in that run.
    pub event: EventId,
    /// The event's version: a run can have several events with the same id.
    pub version: FailoverVersion,
}

impl Origin {
    /// Returns the origin of an event of `run`: the one in its links, or else its own position.
    #[must_use]
    pub fn of(run: RunId, event: &HistoryEvent) -> Self {
        Self::from_links(event).unwrap_or(Self::position(run, event))
    }

    /// Returns the position of an event in `run`, even if it was first written elsewhere.
    #[must_use]
    pub fn position(run: RunId, event: &HistoryEvent) -> Self {
        Self { run, event: EventId(event.event_id), version: FailoverVersion(event.version) }
    }

    /// Returns the origin recorded in the event's links, if any.
    #[must_use]
    pub fn from_links(event: &HistoryEvent) -> Option<Self> {
        event.links.iter().find_map(Self::from_link)
    }

    /// The origin as a version history item.
    #[must_use]
    pub fn item(self) -> VersionHistoryItem {
        VersionHistoryItem { event_id: self.event, version: self.version }
    }

    /// Builds the link that records this origin in a reapplied event.
    #[must_use]
    pub fn link(self, namespace: &str, workflow: &str, event_type: EventType) -> Link {
        use link::workflow_event::{Reference, RequestIdReference};
        let request_id = format!("{REQUEST_ID_PREFIX}{}@{}", self.event, self.version);
        Link {
            variant: Some(link::Variant::WorkflowEvent(link::WorkflowEvent {
                namespace: namespace.into(),
                workflow_id: workflow.into(),
                run_id: self.run.to_string(),
                reference: Some(Reference::RequestIdRef(RequestIdReference {
                    request_id,
                    event_type: event_type.into(),
                })),
            })),
        }
    }

    fn from_link(link: &Link) -> Option<Self> {
        let Some(link::Variant::WorkflowEvent(event)) = &link.variant else { return None };
        let Some(link::workflow_event::Reference::RequestIdRef(reference)) = &event.reference else { return None };
        let (id, version) = reference.request_id.strip_prefix(REQUEST_ID_PREFIX)?.split_once('@')?;
        Some(Self {
            run: RunId::parse(&event.run_id).ok()?,
            event: EventId(id.parse().ok()?),
            version: FailoverVersion(version.parse().ok()?),
        })
    }

    /// Encodes the origin as an item key.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(self.run.as_bytes());
        bytes[16..24].copy_from_slice(&self.event.0.to_be_bytes());
        bytes[24..].copy_from_slice(&self.version.0.to_be_bytes());
        bytes
    }

    /// Decodes an item key.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (run, rest) = bytes.split_first_chunk::<16>()?;
        let (event, rest) = rest.split_first_chunk::<8>()?;
        let version = <[u8; 8]>::try_from(rest).ok()?;
        Some(Self {
            run: RunId::from_bytes(*run),
            event: EventId(i64::from_be_bytes(*event)),
            version: FailoverVersion(i64::from_be_bytes(version)),
        })
    }
}

/// The prefix of the request id in our links. No caller's request id has it by chance.
const REQUEST_ID_PREFIX: &str = "meridian.reapplied:";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::Entropy;
    use std::vec;

    #[test]
    fn an_origin_survives_its_link_and_its_key() {
        let origin = Origin { run: Entropy::new(4).run_id(), event: EventId(7), version: FailoverVersion(12) };
        let link = origin.link("shop", "order-7", EventType::WorkflowExecutionSignaled);
        let mut event = HistoryEvent { event_id: 30, version: 23, links: vec![Link::default()], ..Default::default() };
        let elsewhere = RunId::from_bytes([1; 16]);
        assert_eq!(
            Origin::of(elsewhere, &event),
            Origin { run: elsewhere, event: EventId(30), version: FailoverVersion(23) }
        );
        event.links.push(link);
        assert_eq!(Origin::of(elsewhere, &event), origin);
        assert_eq!(Origin::from_bytes(&origin.to_bytes()), Some(origin));
        assert_eq!(Origin::from_bytes(b"short"), None);
    }
}
