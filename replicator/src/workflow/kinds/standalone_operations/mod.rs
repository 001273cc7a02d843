//! A standalone Nexus operation is a run that starts and closes with its operation. The memo holds what callers can
//! still read after it closes.

pub(crate) mod requests;
pub(super) mod state;

use alloc::string::{String, ToString};

use proto::{
    meridian::{activity::v1::Order, nexus::v1::Outcome},
    temporal::api::{
        common::v1::{Payload, SearchAttributes, WorkflowExecution},
        enums::v1::PendingNexusOperationState as State,
        failure::v1::{Failure, TerminatedFailureInfo, failure::FailureInfo},
        history::v1 as history,
        nexus::v1::{NexusOperationExecutionCancellationInfo, NexusOperationExecutionInfo},
        workflowservice::v1::{
            DescribeNexusOperationExecutionResponse, describe_nexus_operation_execution_response::Outcome as Shown,
        },
    },
};

use self::state::OperationState;
use crate::{
    history::event::Attributes,
    nexus,
    time::{Timestamp, proto_duration},
    workflow::{
        EventMeta, ExecutionKind, MutableState, kinds::definition::KindState, nexus::events::failure,
        transaction::draft::Transition,
    },
};

impl MutableState {
    /// Whether the run is a standalone Nexus operation.
    #[must_use]
    pub fn is_operation(&self) -> bool {
        self.kind() == ExecutionKind::StandaloneOperation
    }

    pub(in crate::workflow) fn only_input(&self) -> Option<Payload> {
        self.execution.start.attributes.input.as_ref()?.payloads.first().cloned()
    }

    /// Visibility indexes such a run by its endpoint, in the column that holds a workflow's root execution.
    pub(in crate::workflow) fn endpoint_as_root(&self) -> WorkflowExecution {
        WorkflowExecution {
            workflow_id: self.operation_info(Timestamp::ZERO).endpoint,
            run_id: self.run.run.to_string(),
        }
    }

    /// The full description of a standalone operation.
    #[must_use]
    pub fn describe_operation(&self, now: Timestamp) -> DescribeNexusOperationExecutionResponse {
        let (start, stored) = (&self.execution.start, self.operation_state());
        let closed = self.execution.close().map(|close| close.time);
        let mut info = NexusOperationExecutionInfo {
            operation_id: self.run.workflow.workflow.as_str().strip_prefix(nexus::PREFIX).unwrap_or_default().into(),
            run_id: self.run.run.to_string(),
            status: nexus::status(self.execution.status()).into(),
            schedule_time: Some(start.time.into()),
            close_time: closed.map(Into::into),
            execution_duration: Some(proto_duration(closed.unwrap_or(now).since(start.time))),
            state_transition_count: self.local.state_transitions,
            state_size_bytes: self.local.history_size,
            search_attributes: Some(SearchAttributes { indexed_fields: self.execution.search_attributes.clone() }),
            user_metadata: start.user_metadata.clone(),
            identity: start.attributes.identity.clone(),
            ..self.operation_info(now)
        };
        if let Some((cancellation, order)) = info.cancellation_info.as_mut().zip(stored.cancel) {
            cancellation.reason = order.reason;
        }
        let shown = |outcome: Outcome| {
            outcome.failure.map_or_else(|| Shown::Result(outcome.result.unwrap_or_default()), Shown::Failure)
        };
        DescribeNexusOperationExecutionResponse {
            run_id: self.run.run.to_string(),
            info: Some(info),
            input: self.only_input(),
            outcome: stored.outcome.map(shown),
            completion_callbacks: self.callbacks.describe_for_operation(now),
            ..DescribeNexusOperationExecutionResponse::default()
        }
    }

    /// The operation's execution info: current, or as of its close.
    fn operation_info(&self, now: Timestamp) -> NexusOperationExecutionInfo {
        let Some((scheduled, operation)) = self.operations.open().next() else {
            return self.operation_state().info.unwrap_or_default();
        };
        let pending = operation.describe(scheduled, now);
        // For standalone operations, an attempt is counted when it starts.
        let is_repeated = pending.state() == State::Scheduled && operation.attempts.next.is_some();
        NexusOperationExecutionInfo {
            attempt: pending.attempt.saturating_add(is_repeated.into()).max(1),
            endpoint: pending.endpoint,
            service: pending.service,
            operation: pending.operation,
            operation_token: pending.operation_token,
            state: pending.state,
            schedule_to_close_timeout: pending.schedule_to_close_timeout,
            schedule_to_start_timeout: pending.schedule_to_start_timeout,
            start_to_close_timeout: pending.start_to_close_timeout,
            last_attempt_complete_time: pending.last_attempt_complete_time,
            last_attempt_failure: pending.last_attempt_failure,
            next_attempt_schedule_time: pending.next_attempt_schedule_time,
            blocked_reason: pending.blocked_reason,
            expiration_time: operation.expiration().map(Into::into),
            request_id: operation.scheduled.request_id.clone(),
            nexus_header: operation.scheduled.nexus_header.clone(),
            links: operation.start.as_ref().map(|start| start.links.clone()).unwrap_or_default(),
            cancellation_info: pending.cancellation_info.map(|cancellation| NexusOperationExecutionCancellationInfo {
                requested_time: cancellation.requested_time,
                state: cancellation.state,
                attempt: cancellation.attempt,
                last_attempt_complete_time: cancellation.last_attempt_complete_time,
                last_attempt_failure: cancellation.last_attempt_failure,
                next_attempt_schedule_time: cancellation.next_attempt_schedule_time,
                blocked_reason: cancellation.blocked_reason,
                reason: String::new(),
            }),
            ..NexusOperationExecutionInfo::default()
        }
    }
}

impl Transition<'_> {
    /// Record the operation's closing event, and close the run with it.
    pub(in crate::workflow) fn close_with_operation(&mut self, ended: Attributes, meta: EventMeta) {
        use Attributes as A;
        let failed = |failure: &Option<Failure>, is_canceled| {
            let cause = failure.as_ref().and_then(|failure| failure.cause.as_deref().cloned());
            Outcome { result: None, failure: Some(cause.unwrap_or_default()), is_canceled }
        };
        let (outcome, closed) = match &ended {
            A::NexusOperationCompletedEventAttributes(a) => (
                Outcome { result: a.result.clone(), ..Outcome::default() },
                A::WorkflowExecutionCompletedEventAttributes(Default::default()),
            ),
            A::NexusOperationFailedEventAttributes(a) => {
                (failed(&a.failure, false), A::WorkflowExecutionFailedEventAttributes(Default::default()))
            }
            A::NexusOperationCanceledEventAttributes(a) => {
                (failed(&a.failure, true), A::WorkflowExecutionCanceledEventAttributes(Default::default()))
            }
            A::NexusOperationTimedOutEventAttributes(a) => {
                (failed(&a.failure, false), A::WorkflowExecutionTimedOutEventAttributes(Default::default()))
            }
            _ => unreachable!("nothing else ends an operation"),
        };
        let mut info = self.last_info();
        info.links.extend(meta.links.iter().cloned());
        // Show the final attempt as Temporal does.
        if info.operation_token.is_empty() && !matches!(ended, A::NexusOperationTimedOutEventAttributes(_)) {
            info.last_attempt_failure.clone_from(&outcome.failure);
            info.last_attempt_complete_time.take_if(|_| outcome.failure.is_none());
        }
        self.record_with(ended, meta);
        self.update_operation_state(|state| (state.outcome, state.info) = (Some(outcome), Some(info)));
        self.record(closed);
    }

    /// Request cancellation of the operation.
    pub(in crate::workflow) fn cancel_operation(&mut self, order: Order) {
        let Some((scheduled, _)) = self.run.state.operations.open().next() else { return };
        self.update_operation_state(|state| state.cancel = Some(order));
        let requested = history::NexusOperationCancelRequestedEventAttributes {
            scheduled_event_id: scheduled.0,
            ..Default::default()
        };
        self.record(Attributes::NexusOperationCancelRequestedEventAttributes(requested));
    }

    /// Terminate the operation. Its handler is not notified.
    pub(in crate::workflow) fn terminate_operation(&mut self, order: Order) {
        let Order { identity, reason, .. } = order.clone();
        let failure_info = FailureInfo::TerminatedFailureInfo(TerminatedFailureInfo { identity: identity.clone() });
        let (outcome, info) =
            (Outcome { failure: Some(failure(&reason, failure_info)), ..Outcome::default() }, self.last_info());
        self.update_operation_state(|state| {
            (state.terminate, state.outcome, state.info) = (Some(order), Some(outcome), Some(info))
        });
        let terminated = history::WorkflowExecutionTerminatedEventAttributes { reason, identity, details: None };
        self.record(Attributes::WorkflowExecutionTerminatedEventAttributes(terminated));
    }

    fn last_info(&self) -> NexusOperationExecutionInfo {
        NexusOperationExecutionInfo {
            state: State::Unspecified.into(),
            next_attempt_schedule_time: None,
            blocked_reason: String::new(),
            ..self.run.state.operation_info(self.now)
        }
    }

    fn update_operation_state(&mut self, change: impl FnOnce(&mut OperationState)) {
        let mut state = self.run.state.operation_state();
        change(&mut state);
        self.upsert_memo(state.encode());
    }
}
