//! Continue-as-new: the workflow continues in a new run with its own history.
//!
//! The new run starts with the command's attributes. Only what spans a chain of runs is carried over.

use alloc::{format, string::String};

use proto::temporal::api::{
    command::v1::ContinueAsNewWorkflowExecutionCommandAttributes,
    enums::v1::{ContinueAsNewInitiator, WorkflowTaskFailedCause as Cause},
    history::v1::{WorkflowExecutionContinuedAsNewEventAttributes, WorkflowExecutionStartedEventAttributes},
};

use super::{Completion, Refusal, check_length, check_queue, check_search_attributes, check_size};
use crate::{
    history::event::Attributes,
    ids::RunId,
    search::value::with_values,
    time::{duration, proto_duration},
    workflow::{
        EventMeta,
        api_values::normal_queue,
        chains::succession::{self, Successor},
        request::Timeouts,
        retry,
        state::execution::Start,
        transaction::limits::RunLimits,
    },
};

const BAD: Cause = Cause::BadContinueAsNewAttributes;

impl Completion<'_, '_> {
    pub(super) fn continue_as_new(
        &mut self,
        command: &ContinueAsNewWorkflowExecutionCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        self.require_no_unhandled_events()?;
        check(command, &self.transition.run.state.execution.start, self.transition.limits)?;
        let given = command.search_attributes.as_ref();
        let search_attributes =
            check_search_attributes(BAD, self.transition.namespace, given, &self.transition.run.state)?
                .map(with_values);
        let run = self.transition.entropy.run_id_at(self.transition.now);
        let mut started =
            WorkflowExecutionStartedEventAttributes { search_attributes, ..self.next_start(command, run) };
        self.transition.carry_over_versioning(&mut started, command);
        let attributes = WorkflowExecutionContinuedAsNewEventAttributes {
            new_execution_run_id: started.original_execution_run_id.clone(),
            workflow_type: started.workflow_type.clone(),
            task_queue: started.task_queue.clone(),
            input: started.input.clone(),
            workflow_run_timeout: Some(proto_duration(duration(started.workflow_run_timeout.as_ref()))),
            workflow_task_timeout: started.workflow_task_timeout,
            workflow_task_completed_event_id: self.event.0,
            backoff_start_interval: command.backoff_start_interval,
            initiator: command.initiator,
            #[allow(deprecated, reason = "build-id rules and sets still use it")]
            inherit_build_id: command.inherit_build_id,
            initial_versioning_behavior: command.initial_versioning_behavior,
            last_completion_result: command.last_completion_result.clone(),
            header: command.header.clone(),
            memo: command.memo.clone(),
            search_attributes: started.search_attributes.clone(),
            ..WorkflowExecutionContinuedAsNewEventAttributes::default()
        };
        self.transition.record_with(Attributes::WorkflowExecutionContinuedAsNewEventAttributes(attributes), meta);
        self.successor = Some(Successor { run, started });
        Ok(())
    }

    /// The first event of the next run.
    fn next_start(
        &self,
        command: &ContinueAsNewWorkflowExecutionCommandAttributes,
        run: RunId,
    ) -> WorkflowExecutionStartedEventAttributes {
        let state = &self.transition.run.state;
        let previous = &state.execution.start;
        let queue = command.task_queue.as_ref().map_or("", |queue| &queue.name);
        let or_previous = |requested: Option<&prost_types::Duration>, previous| match duration(requested) {
            requested if requested.is_zero() => previous,
            requested => requested,
        };
        let timeouts = Timeouts::effective(
            duration(previous.attributes.workflow_execution_timeout.as_ref()),
            or_previous(command.workflow_run_timeout.as_ref(), previous.run_timeout()),
            or_previous(command.workflow_task_timeout.as_ref(), previous.task_timeout()),
            self.transition.limits,
        );
        let mut retry_policy = command.retry_policy.clone();
        if let Some(policy) = &mut retry_policy {
            retry::fill_in(policy, &self.transition.limits.workflow_retries);
        }
        let initiator = match command.initiator() {
            ContinueAsNewInitiator::Unspecified => ContinueAsNewInitiator::Workflow,
            initiator => initiator,
        };
        // Throttle runs that do nothing but continue as new. This run's own start backoff does not count as run time.
        let min_backoff =
            succession::MIN_CONTINUE_AS_NEW_INTERVAL.saturating_sub(self.transition.now.since(state.execution_time()));
        let backoff = duration(command.backoff_start_interval.as_ref()).max(min_backoff);
        let removed = self.transition.now + self.transition.namespace.retention;
        WorkflowExecutionStartedEventAttributes {
            workflow_type: command
                .workflow_type
                .clone()
                .filter(|kind| !kind.name.is_empty())
                .or_else(|| previous.attributes.workflow_type.clone()),
            task_queue: Some(normal_queue(if queue.is_empty() { previous.task_queue() } else { queue })),
            input: command.input.clone(),
            workflow_run_timeout: Some(proto_duration(timeouts.run)),
            workflow_task_timeout: Some(proto_duration(timeouts.task)),
            initiator: initiator.into(),
            #[allow(deprecated, reason = "workers may still send it")]
            continued_failure: command.failure.clone(),
            last_completion_result: command.last_completion_result.clone(),
            retry_policy,
            attempt: 1,
            first_workflow_task_backoff: (!backoff.is_zero()).then(|| proto_duration(backoff)),
            memo: command.memo.clone(),
            header: command.header.clone(),
            cron_schedule: command.cron_schedule.clone(),
            ..succession::inherited_attributes(state, run, removed)
        }
    }
}

fn check(
    command: &ContinueAsNewWorkflowExecutionCommandAttributes,
    previous: &Start,
    limits: &RunLimits,
) -> Result<(), Refusal> {
    let refuse = |detail: String| Refusal::new(BAD, detail);
    let kind = command.workflow_type.as_ref().map(|kind| kind.name.as_str());
    let kind = kind.filter(|name| !name.is_empty()).unwrap_or(previous.workflow_type());
    let queue = command.task_queue.as_ref().map_or("", |queue| &queue.name);
    check_length(BAD, ("ContinueAsNewWorkflowExecutionCommand", "WorkflowType"), kind)?;
    check_queue(queue).map_err(|problem| {
        refuse(format!(
            "error validating ContinueAsNewWorkflowExecutionCommand TaskQueue: {problem}. WorkflowType={kind} \
             TaskQueue={queue}"
        ))
    })?;
    let times = [
        ("WorkflowRunTimeout", &command.workflow_run_timeout),
        ("WorkflowTaskTimeout", &command.workflow_task_timeout),
        ("BackoffStartInterval", &command.backoff_start_interval),
    ];
    for (name, time) in times {
        retry::check_duration(time.as_ref()).map_err(|problem| {
            refuse(format!(
                "Invalid {name} on ContinueAsNewWorkflowExecutionCommand: {problem}. WorkflowType={kind} \
                 TaskQueue={queue}"
            ))
        })?;
    }
    if let Some(policy) = &command.retry_policy {
        retry::check(policy).map_err(refuse)?;
    }
    check_size(BAD, "ContinueAsNewWorkflowExecutionCommandAttributes.Input", command.input.as_ref(), limits.blob_size)?;
    check_size(BAD, "ContinueAsNewWorkflowExecutionCommandAttributes.Memo", command.memo.as_ref(), limits.memo_size)
}
