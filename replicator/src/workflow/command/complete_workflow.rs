//! Complete the workflow. If it has a cron schedule, another run follows.

use proto::temporal::api::{
    command::v1::CompleteWorkflowExecutionCommandAttributes, enums::v1::WorkflowTaskFailedCause as Cause,
    history::v1::WorkflowExecutionCompletedEventAttributes,
};

use super::{Completion, Refusal, check_size};
use crate::{
    history::event::Attributes,
    workflow::{EventMeta, chains::succession},
};

const BAD: Cause = Cause::BadCompleteWorkflowExecutionAttributes;

impl Completion<'_, '_> {
    pub(super) fn complete_workflow(
        &mut self,
        command: &CompleteWorkflowExecutionCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        self.require_no_unhandled_events()?;
        check_size(
            BAD,
            "CompleteWorkflowExecutionCommandAttributes.Result",
            command.result.as_ref(),
            self.transition.limits.blob_size,
        )?;
        self.successor = succession::next_cron_run(self.transition, Ok(command.result.as_ref()));
        let attributes = WorkflowExecutionCompletedEventAttributes {
            result: command.result.clone(),
            workflow_task_completed_event_id: self.event.0,
            new_execution_run_id: succession::run_id(self.successor.as_ref()),
        };
        self.transition.record_with(Attributes::WorkflowExecutionCompletedEventAttributes(attributes), meta);
        Ok(())
    }
}
