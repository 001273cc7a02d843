//! Completion callbacks as part of a run: how many it may have, which it adopts, the outcome that they report, and
//! replicating their delivery.

use alloc::{format, string::ToString, vec::Vec};

use prost::Message;
use proto::{
    meridian::nexus::v1::{CallbackProgress, Outcome},
    temporal::{
        api::{
            activity::v1::activity_execution_outcome::Value,
            common::v1::{self as common, Payloads},
            enums::v1::CallbackState,
            failure::v1::{
                CanceledFailureInfo, Failure, TerminatedFailureInfo, TimeoutFailureInfo, failure::FailureInfo,
            },
            history::v1::WorkflowExecutionOptionsUpdatedEventAttributes,
            update::v1::Request as UpdateRequest,
        },
        server::api::replication::v1::SyncActivityTaskAttributes,
    },
};

use super::{
    callbacks::{is_finished, state},
    events::failure,
};
use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::{ClusterId, EventId},
    io,
    task::ReplicationTask,
    time::Timestamp,
    workflow::{
        EventMeta, ExecutionKind, MutableState,
        conflicts::failover,
        state::event_context::EventContext,
        transaction::draft::{Draft, Run, Transition},
    },
};

impl MutableState {
    /// [`Callbacks::waiting`], plus the callbacks in buffered events.
    pub(in crate::workflow) fn waiting_callbacks(&self) -> Vec<common::Callback> {
        let mut all = self.callbacks.waiting();
        for event in &self.local.buffered {
            if let Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options)) = &event.attributes {
                all.extend(options.attached_completion_callbacks.iter().cloned());
            }
        }
        all
    }

    /// The replication task that tells one peer, or all, which callbacks have finished; `None` if none has.
    #[must_use]
    pub fn callback_sync_task(&self, now: Timestamp, to: Option<ClusterId>) -> Option<ReplicationTask> {
        let all = || self.callbacks.table.iter().map(|(_, callback)| callback);
        all().find(|callback| is_finished(state(callback)))?;
        let standby = || CallbackProgress { state: CallbackState::Standby.into(), attempts: None };
        let sync = SyncActivityTaskAttributes {
            namespace_id: self.run.workflow.namespace.to_string(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            version: self.last_write_version().0,
            version_history: Some(self.histories.current().to_wire()),
            meridian_callbacks: all().map(|callback| callback.progress.clone().unwrap_or_else(standby)).collect(),
            ..SyncActivityTaskAttributes::default()
        };
        let attributes = sync.encode_to_vec().into();
        Some(ReplicationTask::SyncActivity { written: now, scheduled: EventId::FIRST, attributes, to })
    }

    /// The outcome that callbacks report for a run closed by this event.
    pub(in crate::workflow) fn outcome(&self, closed: &Attributes) -> Outcome {
        let is_canceled = matches!(closed, Attributes::WorkflowExecutionCanceledEventAttributes(_));
        let failed = |failure: Failure| Outcome { result: None, failure: Some(failure), is_canceled };
        let completed = |all: Option<&Payloads>| Outcome {
            result: all.and_then(|all| all.payloads.first().cloned()),
            ..Outcome::default()
        };
        let activity_outcome = match self.kind() {
            ExecutionKind::StandaloneOperation => return self.operation_state().outcome.unwrap_or_default(),
            ExecutionKind::StandaloneActivity => self.activity_state().outcome.and_then(|outcome| outcome.value),
            ExecutionKind::Workflow | ExecutionKind::Schedule | ExecutionKind::BatchJob => None,
        };
        match (activity_outcome, closed) {
            (Some(Value::Result(result)), _) => completed(Some(&result)),
            (Some(Value::Failure(failure)), _) => failed(failure),
            (None, Attributes::WorkflowExecutionCompletedEventAttributes(a)) => completed(a.result.as_ref()),
            (None, Attributes::WorkflowExecutionFailedEventAttributes(a)) => {
                failed(a.failure.clone().unwrap_or_default())
            }
            (None, Attributes::WorkflowExecutionCanceledEventAttributes(a)) => {
                let info = CanceledFailureInfo { details: a.details.clone(), ..CanceledFailureInfo::default() };
                failed(failure("operation canceled", FailureInfo::CanceledFailureInfo(info)))
            }
            (None, Attributes::WorkflowExecutionTimedOutEventAttributes(_)) => {
                let info = FailureInfo::TimeoutFailureInfo(TimeoutFailureInfo::default());
                failed(failure("operation exceeded internal timeout", info))
            }
            (None, _) => failed(failure(
                "operation terminated",
                FailureInfo::TerminatedFailureInfo(TerminatedFailureInfo::default()),
            )),
        }
    }
}

impl Draft<'_> {
    /// Reject `more` callbacks for a run that already `has` some, if they exceed the limit or a cluster does not
    /// support callbacks.
    pub(in crate::workflow) fn check_callback_limit(&self, has: usize, more: usize) -> Result<(), io::Failure> {
        let limit = self.limits.callbacks;
        let text = || format!("cannot attach more than {limit} callbacks to an execution ({has} are attached already)");
        match more {
            0 => Ok(()),
            _ if limit < more => Err(io::Failure::InvalidArgument(text())),
            _ if limit < has + more => Err(io::Failure::FailedPrecondition(text())),
            _ => Ok(()),
        }
    }
}

impl Transition<'_> {
    /// Adopt the callbacks of a run that this run has superseded. Returns whether any were added.
    pub fn take_over_callbacks(&mut self, mut callbacks: Vec<common::Callback>) -> bool {
        let own = self.run.state.waiting_callbacks();
        callbacks.retain(|callback| !own.contains(callback));
        if callbacks.is_empty() || !self.run.state.execution.is_running() {
            return false;
        }
        failover::on_version_change(self);
        let attached = WorkflowExecutionOptionsUpdatedEventAttributes {
            attached_completion_callbacks: callbacks,
            ..Default::default()
        };
        self.record_or_buffer(
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attached),
            EventMeta::default(),
        );
        true
    }
}

impl Run {
    /// The number of callbacks that count towards the run's limit: those of events, buffered or not, and of admitted
    /// updates.
    pub(in crate::workflow) fn callback_count(&self) -> usize {
        let buffered = self.state.local.buffered.iter().map(|event| match &event.attributes {
            Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(a)) => {
                a.attached_completion_callbacks.len()
            }
            _ => 0,
        });
        let admitted = self.updates.admitted.iter().map(|update| update.completion_callbacks.len());
        self.state.callbacks.table.len() + buffered.chain(admitted).sum::<usize>()
    }

    /// Complete the callbacks that only a losing branch or run had accepted: those of the workflow get this run's outcome,
    /// and those of `updates` fail. `close` is the event that closed this run. It can have no further event, so only this
    /// cluster knows of them.
    pub fn add_late_callbacks(
        &mut self,
        callbacks: &[common::Callback],
        updates: &[&UpdateRequest],
        close: &HistoryEvent,
    ) {
        let at = EventContext::from_event(close, EventId(close.event_id));
        let (Ok(at), Some(attributes)) = (at, &close.attributes) else { return };
        let (before, outcome) = (self.state.callbacks.table.len(), self.state.outcome(attributes));
        self.state.callbacks.register(at, "", callbacks, None);
        self.state.callbacks.schedule(None, at.time, outcome);
        updates.iter().for_each(|update| self.state.fail_lost_update(at, update));
        if before < self.state.callbacks.table.len() {
            self.note_bookkeeping();
        }
    }
}
