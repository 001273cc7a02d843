//! Descriptions of operations and callbacks for operators.

use alloc::{string::String, vec::Vec};

use proto::{
    meridian::nexus::v1::{Attempts, Cancellation},
    temporal::api::{
        activity::v1 as activity,
        callback::v1::CallbackInfo,
        enums::v1::{
            CallbackState, NexusOperationCancellationState as CancellationState, PendingNexusOperationState as State,
        },
        nexusoperation::v1 as operation,
        workflow::v1::{self as workflow, NexusOperationCancellationInfo, PendingNexusOperationInfo},
    },
};

use super::{Callbacks, Operation, Operations, attempts::due};
use crate::{ids::EventId, time::Timestamp};

impl Operations {
    pub(in crate::workflow) fn describe(&self, now: Timestamp) -> Vec<PendingNexusOperationInfo> {
        self.open().map(|(scheduled, operation)| operation.describe(scheduled, now)).collect()
    }
}

impl Operation {
    #[allow(deprecated, reason = "tools still read `operation_id`")]
    pub(in crate::workflow) fn describe(&self, scheduled: EventId, now: Timestamp) -> PendingNexusOperationInfo {
        let mut attempts = self.attempts.as_ref().clone();
        let state = match self.token() {
            Some(_) => State::Started,
            None => stage(&mut attempts, now, [State::Scheduled, State::BackingOff, State::Blocked]),
        };
        PendingNexusOperationInfo {
            endpoint: self.scheduled.endpoint.clone(),
            service: self.scheduled.service.clone(),
            operation: self.scheduled.operation.clone(),
            operation_id: self.token().unwrap_or_default().into(),
            operation_token: self.token().unwrap_or_default().into(),
            schedule_to_close_timeout: self.scheduled.schedule_to_close_timeout,
            schedule_to_start_timeout: self.scheduled.schedule_to_start_timeout,
            start_to_close_timeout: self.scheduled.start_to_close_timeout,
            scheduled_time: Some(self.scheduled_time.into()),
            scheduled_event_id: scheduled.0,
            state: state.into(),
            cancellation_info: self
                .cancellation
                .as_ref()
                .map(|cancellation| self.describe_cancellation(cancellation, now)),
            attempt: attempts.count,
            last_attempt_complete_time: attempts.last_end,
            last_attempt_failure: attempts.last_failure,
            next_attempt_schedule_time: attempts.next,
            blocked_reason: attempts.blocked,
        }
    }

    fn describe_cancellation(&self, cancellation: &Cancellation, now: Timestamp) -> NexusOperationCancellationInfo {
        use CancellationState::{BackingOff, Blocked, Scheduled, Unspecified};
        let mut attempts = cancellation.attempts.clone().unwrap_or_default();
        let state = match cancellation.state() {
            // The cancellation is sent once the operation has started.
            Scheduled if self.token().is_none() => Unspecified,
            Scheduled => stage(&mut attempts, now, [Scheduled, BackingOff, Blocked]),
            finished => finished,
        };
        NexusOperationCancellationInfo {
            requested_time: cancellation.time,
            state: state.into(),
            attempt: attempts.count,
            last_attempt_complete_time: attempts.last_end,
            last_attempt_failure: attempts.last_failure,
            next_attempt_schedule_time: attempts.next,
            blocked_reason: attempts.blocked,
        }
    }
}

/// Which of three states a request without a response is in. Clears the next attempt time if it has passed.
fn stage<S>(attempts: &mut Attempts, now: Timestamp, [scheduled, backing_off, blocked]: [S; 3]) -> S {
    if due(Some(attempts)) <= now {
        (attempts.next, attempts.blocked) = (None, String::new());
        return scheduled;
    }
    if attempts.blocked.is_empty() { backing_off } else { blocked }
}

impl Callbacks {
    fn describe(&self, now: Timestamp) -> impl Iterator<Item = CallbackInfo> {
        use CallbackState::{BackingOff, Blocked, Scheduled, Standby, Unspecified};
        self.table.iter().map(move |(_, callback)| {
            let mut progress = callback.progress.clone().unwrap_or_default();
            let mut attempts = progress.attempts.take().unwrap_or_default();
            let state = match progress.state() {
                Unspecified => Standby,
                Scheduled => stage(&mut attempts, now, [Scheduled, BackingOff, Blocked]),
                finished => finished,
            };
            CallbackInfo {
                callback: callback.callback.clone(),
                registration_time: callback.registered,
                state: state.into(),
                attempt: attempts.count,
                last_attempt_complete_time: attempts.last_end,
                last_attempt_failure: attempts.last_failure,
                next_attempt_schedule_time: attempts.next,
                blocked_reason: attempts.blocked,
                ..CallbackInfo::default()
            }
        })
    }

    pub(in crate::workflow) fn describe_for_workflow(&self, now: Timestamp) -> Vec<workflow::CallbackInfo> {
        use workflow::callback_info::{Trigger, UpdateWorkflowExecutionCompleted, WorkflowClosed, trigger::Variant};
        let triggers = self.table.iter().map(|(_, callback)| match callback.update.clone() {
            Some(update) => Variant::UpdateWorkflowExecutionCompleted(UpdateWorkflowExecutionCompleted {
                update_id: update.update_id,
            }),
            None => Variant::WorkflowClosed(WorkflowClosed {}),
        });
        let convert = |(info, trigger): (CallbackInfo, Variant)| workflow::CallbackInfo {
            trigger: Some(Trigger { variant: Some(trigger) }),
            callback: info.callback,
            registration_time: info.registration_time,
            state: info.state,
            request_id: info.request_id,
            attempt: info.attempt,
            last_attempt_complete_time: info.last_attempt_complete_time,
            last_attempt_failure: info.last_attempt_failure,
            next_attempt_schedule_time: info.next_attempt_schedule_time,
            blocked_reason: info.blocked_reason,
        };
        self.describe(now).zip(triggers).map(convert).collect()
    }

    pub(in crate::workflow) fn describe_for_activity(&self, now: Timestamp) -> Vec<activity::CallbackInfo> {
        use activity::callback_info::{ActivityClosed, Trigger, trigger::Variant};
        let trigger = Some(Trigger { variant: Some(Variant::ActivityClosed(ActivityClosed {})) });
        self.describe(now).map(|info| activity::CallbackInfo { trigger, info: Some(info) }).collect()
    }

    pub(in crate::workflow) fn describe_for_operation(&self, now: Timestamp) -> Vec<operation::CallbackInfo> {
        use operation::callback_info::{OperationCompleted, Trigger, trigger::Variant};
        let trigger = Some(Trigger { variant: Some(Variant::OperationCompleted(OperationCompleted {})) });
        self.describe(now).map(|info| operation::CallbackInfo { trigger, info: Some(info) }).collect()
    }
}
