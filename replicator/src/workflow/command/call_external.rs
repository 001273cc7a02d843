//! Signal another workflow, or request its cancellation.

#![allow(deprecated, reason = "workers may still send `namespace` and `control`")]

use alloc::{format, string::ToString};

use proto::temporal::api::{
    command::v1::{
        RequestCancelExternalWorkflowExecutionCommandAttributes, SignalExternalWorkflowExecutionCommandAttributes,
    },
    common::v1::WorkflowExecution,
    enums::v1::WorkflowTaskFailedCause as Cause,
    history::v1::{
        RequestCancelExternalWorkflowExecutionInitiatedEventAttributes,
        SignalExternalWorkflowExecutionInitiatedEventAttributes,
    },
};

use super::{Completion, Refusal, check_length, check_size};
use crate::{
    history::event::Attributes,
    ids::RunId,
    workflow::{
        EventMeta,
        api_values::execution,
        external::{pending::ExternalKind, signal_ids},
    },
};

impl Completion<'_, '_> {
    pub(super) fn signal_external(
        &mut self,
        command: &SignalExternalWorkflowExecutionCommandAttributes,
        mut meta: EventMeta,
    ) -> Result<(), Refusal> {
        const BAD: Cause = Cause::BadSignalWorkflowExecutionAttributes;
        const NAME: &str = "SignalExternalWorkflowExecutionCommand";
        let target = self.target(BAD, &command.namespace)?;
        let Some(to) = &command.execution else {
            return Err(Refusal::new(BAD, format!("Execution is not set on {NAME}.")));
        };
        let context = format!("Namespace={} RunId={} SignalName={}", command.namespace, to.run_id, command.signal_name);
        check_target(BAD, NAME, to, &context)?;
        if command.signal_name.is_empty() {
            let detail = format!(
                "SignalName is not set on {NAME}. WorkflowId={} Namespace={} RunId={}",
                to.workflow_id, command.namespace, to.run_id
            );
            return Err(Refusal::new(BAD, detail));
        }
        let limits = self.transition.limits;
        let kind = "SignalExternalWorkflowExecutionCommandAttributes.Input";
        check_size(BAD, kind, command.input.as_ref(), limits.blob_size)?;
        self.check_pending(
            |kind| matches!(kind, ExternalKind::Signal(..)),
            limits.pending_signals,
            ("signals to external workflows", Cause::PendingSignalsLimitExceeded),
        )?;
        let attributes = SignalExternalWorkflowExecutionInitiatedEventAttributes {
            workflow_task_completed_event_id: self.event.0,
            namespace: command.namespace.clone(),
            namespace_id: target.id.to_string(),
            workflow_execution: Some(to.clone()),
            signal_name: command.signal_name.clone(),
            input: command.input.clone(),
            control: command.control.clone(),
            child_workflow_only: command.child_workflow_only,
            header: command.header.clone(),
        };
        // Temporal would retry the signal under another id.
        if self.transition.namespace.is_replicated() && !self.transition.is_shared_with_temporal() {
            let state = &self.transition.run.state;
            meta.links.push(signal_ids::link(state.run.run, state.signals.sent, &target.name, &attributes));
        }
        let attributes = Attributes::SignalExternalWorkflowExecutionInitiatedEventAttributes(attributes);
        self.transition.record_with(attributes, meta);
        Ok(())
    }

    pub(super) fn cancel_external(
        &mut self,
        command: &RequestCancelExternalWorkflowExecutionCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        const BAD: Cause = Cause::BadRequestCancelExternalWorkflowExecutionAttributes;
        let target = self.target(BAD, &command.namespace)?;
        let to = execution(&command.workflow_id, &command.run_id);
        let context = match to.workflow_id.as_str() {
            "" => format!("Namespace={} RunId={}", command.namespace, to.run_id),
            _ => format!("RunId={} Namespace={}", to.run_id, command.namespace),
        };
        check_target(BAD, "RequestCancelExternalWorkflowExecutionCommand", &to, &context)?;
        if self.started_in_this_task(&command.workflow_id) {
            let detail = format!(
                "Start and RequestCancel for child workflow is not allowed in same workflow task. WorkflowId={} RunId={} \
                 Namespace={}",
                command.workflow_id, command.run_id, command.namespace
            );
            return Err(Refusal::new(BAD, detail));
        }
        self.check_pending(
            |kind| matches!(kind, ExternalKind::Cancel(_)),
            self.transition.limits.pending_cancels,
            ("requests to cancel external workflows", Cause::PendingRequestCancelLimitExceeded),
        )?;
        let attributes = RequestCancelExternalWorkflowExecutionInitiatedEventAttributes {
            workflow_task_completed_event_id: self.event.0,
            namespace: command.namespace.clone(),
            namespace_id: target.id.to_string(),
            workflow_execution: Some(to),
            control: command.control.clone(),
            child_workflow_only: command.child_workflow_only,
            reason: command.reason.clone(),
        };
        let attributes = Attributes::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(attributes);
        self.transition.record_with(attributes, meta);
        Ok(())
    }

    /// Whether an earlier command of this completion starts a child with this workflow id.
    fn started_in_this_task(&self, workflow: &str) -> bool {
        self.transition.run.state.pending_externals.table.iter().any(|(_, external)| match &external.kind {
            ExternalKind::Child(child) => {
                let attributes = &child.attributes;
                attributes.workflow_task_completed_event_id == self.event.0 && attributes.workflow_id == workflow
            }
            _ => false,
        })
    }
}

/// Validate the target's ids. `context` lists the other fields for the error message.
fn check_target(cause: Cause, command: &str, to: &WorkflowExecution, context: &str) -> Result<(), Refusal> {
    if to.workflow_id.is_empty() {
        return Err(Refusal::new(cause, format!("WorkflowId is not set on {command}. {context}")));
    }
    check_length(cause, (command, "WorkflowId"), &to.workflow_id)?;
    if !to.run_id.is_empty() && RunId::parse(&to.run_id).is_err() {
        let detail = format!("Invalid RunId set on {command}. WorkflowId={} {context}", to.workflow_id);
        return Err(Refusal::new(cause, detail));
    }
    Ok(())
}
