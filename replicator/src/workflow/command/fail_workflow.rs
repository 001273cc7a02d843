//! Fail the workflow. Another run follows if the retry policy allows it or the workflow has a cron schedule.

use proto::temporal::api::{
    command::v1::FailWorkflowExecutionCommandAttributes,
    enums::v1::{RetryState, WorkflowTaskFailedCause as Cause},
    history::v1::WorkflowExecutionFailedEventAttributes,
};

use super::{Completion, Refusal, check_size};
use crate::{
    history::event::Attributes,
    workflow::{EventMeta, chains::succession},
};

const BAD: Cause = Cause::BadFailWorkflowExecutionAttributes;

impl Completion<'_, '_> {
    pub(super) fn fail_workflow(
        &mut self,
        command: &FailWorkflowExecutionCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        self.require_no_unhandled_events()?;
        let Some(failure) = &command.failure else {
            return Err(Refusal::new(BAD, "Failure is not set on FailWorkflowExecutionCommand."));
        };
        check_size(
            BAD,
            "FailWorkflowExecutionCommandAttributes.Failure",
            command.failure.as_ref(),
            self.transition.limits.blob_size,
        )?;
        let retried = succession::retry(self.transition, failure);
        let retry_state = retried.as_ref().map_or_else(|state| *state, |_| RetryState::InProgress);
        self.successor = retried.ok().or_else(|| succession::next_cron_run(self.transition, Err(failure)));
        let attributes = WorkflowExecutionFailedEventAttributes {
            failure: Some(failure.clone()),
            retry_state: retry_state.into(),
            workflow_task_completed_event_id: self.event.0,
            new_execution_run_id: succession::run_id(self.successor.as_ref()),
        };
        self.transition.record_with(Attributes::WorkflowExecutionFailedEventAttributes(attributes), meta);
        Ok(())
    }
}
