//! The events that record the progress of a run's operations. Each is a no-op if the operation is past that stage.

#![allow(deprecated, reason = "SDKs still read `operation_id`")]

use alloc::{string::String, vec::Vec};

use prost::Message;
use proto::{
    meridian::nexus::v1::Outcome,
    temporal::api::{
        common::v1::Link,
        failure::v1::{
            ApplicationFailureInfo, CanceledFailureInfo, Failure, NexusOperationFailureInfo, TimeoutFailureInfo,
            failure::FailureInfo,
        },
        history::v1 as history,
    },
};

use super::Operation;
use crate::{
    history::event::{self, Attributes, HistoryEvent, OperationEvent},
    ids::EventId,
    time::Timestamp,
    workflow::{
        EventMeta,
        conflicts::failover,
        failure::{caused_by, truncated},
        transaction::draft::Transition,
    },
};

impl Transition<'_> {
    /// Record that the handler started an operation, at the time that it reports.
    pub(in crate::workflow) fn start_operation(
        &mut self,
        scheduled: EventId,
        token: String,
        links: Vec<Link>,
        since: Timestamp,
    ) {
        let operation = self.run.state.operations.get(scheduled);
        let Some(operation) = operation.filter(|operation| operation.token().is_none()) else { return };
        let started = history::NexusOperationStartedEventAttributes {
            scheduled_event_id: scheduled.0,
            request_id: operation.scheduled.request_id.clone(),
            operation_id: token.clone(),
            operation_token: token,
        };
        // The handler's clock is not trusted: clamp its time to the possible range.
        let since = since.max(operation.scheduled_time).min(self.now);
        let meta = EventMeta { links, ..EventMeta::default() };
        self.record_or_buffer_at(since, Attributes::NexusOperationStartedEventAttributes(started), meta);
    }

    /// Record the outcome of an operation.
    pub(in crate::workflow) fn end_operation(&mut self, scheduled: EventId, outcome: Outcome, links: Vec<Link>) {
        let Some(operation) = self.run.state.operations.get(scheduled) else { return };
        let (scheduled_event_id, request_id) = (scheduled.0, operation.scheduled.request_id.clone());
        let Outcome { result, failure, is_canceled } = limit_size(outcome, self.limits.blob_size);
        let attributes = match failure {
            None => {
                let completed =
                    history::NexusOperationCompletedEventAttributes { scheduled_event_id, result, request_id };
                Attributes::NexusOperationCompletedEventAttributes(completed)
            }
            Some(mut cause) if is_canceled => {
                // SDKs recognise a cancellation by this failure info.
                if !matches!(cause.failure_info, Some(FailureInfo::CanceledFailureInfo(_))) {
                    cause.failure_info = Some(FailureInfo::CanceledFailureInfo(CanceledFailureInfo::default()));
                }
                let failure = Some(operation_failure(scheduled, operation, cause));
                let canceled =
                    history::NexusOperationCanceledEventAttributes { scheduled_event_id, failure, request_id };
                Attributes::NexusOperationCanceledEventAttributes(canceled)
            }
            Some(cause) => {
                let failure = Some(operation_failure(scheduled, operation, cause));
                let failed = history::NexusOperationFailedEventAttributes { scheduled_event_id, failure, request_id };
                Attributes::NexusOperationFailedEventAttributes(failed)
            }
        };
        self.receive_operation_event(attributes, links);
    }

    /// Record that the handler accepted or rejected the request to cancel an operation.
    pub(super) fn resolve_cancel(&mut self, scheduled: EventId, refusal: Option<Failure>) {
        let Some(cancellation) = self.run.state.operations.get(scheduled).and_then(Operation::cancelling) else {
            return;
        };
        let (scheduled_event_id, requested_event_id) = (scheduled.0, cancellation.event_id);
        let attributes = match refusal.map(|refusal| truncated(&limit_depth(refusal), self.limits.blob_size)) {
            None => Attributes::NexusOperationCancelRequestCompletedEventAttributes(
                history::NexusOperationCancelRequestCompletedEventAttributes {
                    scheduled_event_id,
                    requested_event_id,
                    ..Default::default()
                },
            ),
            failure => Attributes::NexusOperationCancelRequestFailedEventAttributes(
                history::NexusOperationCancelRequestFailedEventAttributes {
                    scheduled_event_id,
                    requested_event_id,
                    failure,
                    ..Default::default()
                },
            ),
        };
        self.receive_operation_event(attributes, Vec::new());
    }

    /// Time out the operations whose deadline has passed. Returns whether there were any.
    pub(in crate::workflow) fn time_out_operations(&mut self) -> bool {
        let due = self.run.state.operations.table.due(self.now);
        for &(_, scheduled) in &due {
            let Some(operation) = self.run.state.operations.get(scheduled) else { continue };
            let Some((_, kind)) = operation.timeout() else { continue };
            let info = TimeoutFailureInfo { timeout_type: kind.into(), last_heartbeat_details: None };
            let cause = failure("operation timed out", FailureInfo::TimeoutFailureInfo(info));
            let timed_out = history::NexusOperationTimedOutEventAttributes {
                scheduled_event_id: scheduled.0,
                failure: Some(operation_failure(scheduled, operation, cause)),
                request_id: operation.scheduled.request_id.clone(),
            };
            self.receive_operation_event(Attributes::NexusOperationTimedOutEventAttributes(timed_out), Vec::new());
        }
        !due.is_empty()
    }

    /// Reapply an event from a losing branch or from the base run of a reset, if it starts or closes an operation that
    /// is waiting for that here. Returns whether it was reapplied.
    pub fn reapply_operation_event(&mut self, event: &HistoryEvent) -> bool {
        let Some(attributes) = event.attributes.as_ref().filter(|_| self.run.state.execution.is_running()) else {
            return false;
        };
        let operations = &self.run.state.operations;
        let is_awaited = match event::operation_event(attributes) {
            Some((scheduled, OperationEvent::Started(request))) => {
                operations.by_request_id(scheduled, request).is_some_and(|operation| operation.token().is_none())
            }
            Some((scheduled, OperationEvent::Closed(request))) => {
                operations.by_request_id(scheduled, request).is_some()
            }
            // Not reapplied: a handler may be asked to cancel twice.
            Some((_, OperationEvent::CancelResolved)) | None => false,
        };
        if is_awaited {
            failover::on_version_change(self);
            self.receive_operation_event(attributes.clone(), event.links.clone());
        }
        is_awaited
    }

    fn receive_operation_event(&mut self, attributes: Attributes, links: Vec<Link>) {
        let meta = EventMeta { links, ..EventMeta::default() };
        let closes = matches!(event::operation_event(&attributes), Some((_, OperationEvent::Closed(_))));
        if closes && self.run.state.is_operation() {
            self.close_with_operation(attributes, meta)
        } else {
            self.record_or_buffer(attributes, meta)
        }
    }
}

/// Limit an outcome to about `limit` bytes. A larger result becomes a failure.
fn limit_size(outcome: Outcome, limit: usize) -> Outcome {
    match &outcome.failure {
        Some(failure) => Outcome { failure: Some(truncated(failure, limit)), ..outcome },
        None if outcome.result.as_ref().map_or(0, Message::encoded_len) <= limit => outcome,
        None => {
            let info = ApplicationFailureInfo { non_retryable: true, ..ApplicationFailureInfo::default() };
            let failure = Some(failure("result exceeds size limit", FailureInfo::ApplicationFailureInfo(info)));
            Outcome { failure, ..Outcome::default() }
        }
    }
}

/// The failure that a workflow gets when an operation fails with this cause.
fn operation_failure(scheduled: EventId, operation: &Operation, cause: Failure) -> Failure {
    let token = operation.token().unwrap_or_default();
    let info = NexusOperationFailureInfo {
        scheduled_event_id: scheduled.0,
        endpoint: operation.scheduled.endpoint.clone(),
        service: operation.scheduled.service.clone(),
        operation: operation.scheduled.operation.clone(),
        operation_id: token.into(),
        operation_token: token.into(),
    };
    let info = FailureInfo::NexusOperationExecutionFailureInfo(info);
    caused_by(failure("nexus operation completed unsuccessfully", info), Some(limit_depth(cause)))
}

/// Drop the deepest causes of a failure. Workflows can pass a failure on to each other, each wrapping it, but history
/// readers reject messages that are nested too deeply.
pub(super) fn limit_depth(mut failure: Failure) -> Failure {
    if let Some(last) = (0..MAX_CAUSES).try_fold(&mut failure, |failure, _| failure.cause.as_deref_mut()) {
        last.cause = None;
    }
    failure
}

pub(in crate::workflow) fn failure(message: &str, info: FailureInfo) -> Failure {
    Failure { message: message.into(), failure_info: Some(info), ..Failure::default() }
}

const MAX_CAUSES: usize = 50;
