//! The request ids of signals to other workflows.
//!
//! After a forced failover, two branches of a run may take the same step, in events with different ids and versions. So a
//! signal is identified by its contents and by its position among the run's signals, and its target takes it once. The
//! initiated event names that id in a link. An event without one, as of Temporal, is identified by its id and version.

use alloc::string::{String, ToString};

use prost::Message;
use proto::temporal::api::{
    common::v1::{
        Link,
        link::{
            Variant, WorkflowEvent,
            workflow_event::{Reference, RequestIdReference},
        },
    },
    enums::v1::EventType,
    history::v1::{HistoryEvent, SignalExternalWorkflowExecutionInitiatedEventAttributes},
};

use crate::{
    ids::RunId,
    workflow::comparison::digest::{self, Digest},
};

/// The link to the event that a signal becomes in its target. `position`: how many such signals the run has sent.
pub(in crate::workflow) fn link(
    sender: RunId,
    position: i64,
    namespace: &str,
    signal: &SignalExternalWorkflowExecutionInitiatedEventAttributes,
) -> Link {
    let target = signal.workflow_execution.clone().unwrap_or_default();
    let input = signal.input.as_ref().map(Message::encode_to_vec).unwrap_or_default();
    let half = |tag| {
        Digest::new(tag).bytes(sender.as_bytes()).number(position).text(&signal.signal_name).bytes(&input).finish()
    };
    let request_id = digest::uuid(half("signal, high"), half("signal, low")).to_string();
    let reference = RequestIdReference { request_id, event_type: EventType::WorkflowExecutionSignaled.into() };
    let event = WorkflowEvent {
        namespace: namespace.into(),
        workflow_id: target.workflow_id,
        run_id: target.run_id,
        reference: Some(Reference::RequestIdRef(reference)),
    };
    Link { variant: Some(Variant::WorkflowEvent(event)) }
}

/// The request id that an initiated event names.
#[must_use]
pub fn request_id(initiated: &HistoryEvent) -> Option<String> {
    initiated.links.iter().find_map(|link| match &link.variant {
        Some(Variant::WorkflowEvent(WorkflowEvent { reference: Some(Reference::RequestIdRef(signal)), .. })) => {
            Some(signal.request_id.clone())
        }
        _ => None,
    })
}
