//! The name of an input of a losing branch.
//!
//! When an input is applied again, a link of its event names where it came from. So the history itself shows which inputs
//! a run has, in every cluster and after every restart, and none is applied twice.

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

/// Where an input was first written. This is its name, however often it is applied again.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Origin {
    /// The run.
    pub run: RunId,
    /// The event there.
    pub event: EventId,
    /// Its version: a run can have several events of one id.
    pub version: FailoverVersion,
}

impl Origin {
    /// Where the event was first written, if it was written in `run`.
    #[must_use]
    pub fn of(run: RunId, event: &HistoryEvent) -> Self {
        Self::named_by(event).unwrap_or(Self::place(run, event))
    }

    /// Where an event is that was written in `run`, even if it was first written elsewhere.
    #[must_use]
    pub fn place(run: RunId, event: &HistoryEvent) -> Self {
        Self { run, event: EventId(event.event_id), version: FailoverVersion(event.version) }
    }

    /// Where an event says that it came from, if it does.
    #[must_use]
    pub fn named_by(event: &HistoryEvent) -> Option<Self> {
        event.links.iter().find_map(Self::from_link)
    }

    /// Its place on a branch.
    #[must_use]
    pub fn item(self) -> VersionHistoryItem {
        VersionHistoryItem { event_id: self.event, version: self.version }
    }

    /// The link by which an event says that it came from here.
    #[must_use]
    pub fn link(self, namespace: &str, workflow: &str, event_type: EventType) -> Link {
        use link::workflow_event::{Reference, RequestIdReference};
        let request_id = format!("{MARK}{}@{}", self.event, self.version);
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
        let (id, version) = reference.request_id.strip_prefix(MARK)?.split_once('@')?;
        Some(Self {
            run: RunId::parse(&event.run_id).ok()?,
            event: EventId(id.parse().ok()?),
            version: FailoverVersion(version.parse().ok()?),
        })
    }

    /// The key of its item.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(self.run.as_bytes());
        bytes[16..24].copy_from_slice(&self.event.0.to_be_bytes());
        bytes[24..].copy_from_slice(&self.version.0.to_be_bytes());
        bytes
    }

    /// Read the key of an item.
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

/// Begins the reference of our links. No caller's request id begins so by chance.
const MARK: &str = "meridian.reapplied:";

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
