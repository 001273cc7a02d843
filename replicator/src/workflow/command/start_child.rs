//! Start a child workflow.

#![allow(deprecated, reason = "workers may still send `namespace` and `control`")]

use alloc::{
    format,
    string::{String, ToString},
};

use proto::temporal::api::{
    command::v1::StartChildWorkflowExecutionCommandAttributes,
    enums::v1::{ParentClosePolicy, WorkflowIdReusePolicy, WorkflowTaskFailedCause as Cause},
    history::v1::StartChildWorkflowExecutionInitiatedEventAttributes,
};

use super::{Completion, MAX_NAME_LENGTH, Refusal, check_queue, check_search_attributes, check_size};
use crate::{
    history::event::Attributes,
    namespace::Namespace,
    routing::check_priority,
    search::value::with_values,
    time::{duration, proto_duration},
    workflow::{
        EventMeta,
        api_values::{normal_queue, type_name},
        chains::cron::Cron,
        external::pending::ExternalKind,
        request::Timeouts,
        retry,
        versions::overrides,
    },
};

const BAD: Cause = Cause::BadStartChildExecutionAttributes;

impl Completion<'_, '_> {
    pub(super) fn start_child(
        &mut self,
        command: &StartChildWorkflowExecutionCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        let target = self.target(BAD, &command.namespace)?;
        self.check_child(command, target)?;
        let given = command.search_attributes.as_ref();
        let search_attributes =
            check_search_attributes(BAD, target, given, &self.transition.run.state)?.map(with_values);
        let limits = self.transition.limits;
        check_size(
            BAD,
            "StartChildWorkflowExecutionCommandAttributes.Input",
            command.input.as_ref(),
            limits.blob_size,
        )?;
        check_size(BAD, "StartChildWorkflowExecutionCommandAttributes.Memo", command.memo.as_ref(), limits.memo_size)?;
        self.check_pending(
            |kind| matches!(kind, ExternalKind::Child(_)),
            limits.pending_children,
            ("child workflow executions", Cause::PendingChildWorkflowsLimitExceeded),
        )?;
        let attributes = StartChildWorkflowExecutionInitiatedEventAttributes {
            search_attributes,
            ..self.initiated(command, target)
        };
        let attributes = Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(attributes);
        self.transition.record_with(attributes, meta);
        Ok(())
    }

    fn initiated(
        &self,
        command: &StartChildWorkflowExecutionCommandAttributes,
        target: &Namespace,
    ) -> StartChildWorkflowExecutionInitiatedEventAttributes {
        let start = &self.transition.run.state.execution.start;
        let timeouts = Timeouts::effective(
            duration(command.workflow_execution_timeout.as_ref()),
            duration(command.workflow_run_timeout.as_ref()),
            duration(command.workflow_task_timeout.as_ref()),
            self.transition.limits,
        );
        let queue = command.task_queue.as_ref().map_or("", |queue| &queue.name);
        let mut retry_policy = command.retry_policy.clone();
        if let Some(policy) = &mut retry_policy {
            retry::fill_in(policy, &self.transition.limits.workflow_retries);
        }
        let or = |requested: i32, default: i32| if requested == 0 { default } else { requested };
        StartChildWorkflowExecutionInitiatedEventAttributes {
            namespace: target.name.clone(),
            namespace_id: target.id.to_string(),
            workflow_id: command.workflow_id.clone(),
            workflow_type: command.workflow_type.clone(),
            task_queue: Some(normal_queue(if queue.is_empty() { start.task_queue() } else { queue })),
            input: command.input.clone(),
            workflow_execution_timeout: (!timeouts.execution.is_zero()).then(|| proto_duration(timeouts.execution)),
            workflow_run_timeout: Some(proto_duration(timeouts.run)),
            workflow_task_timeout: Some(proto_duration(timeouts.task)),
            parent_close_policy: or(command.parent_close_policy, ParentClosePolicy::Terminate.into()),
            control: command.control.clone(),
            workflow_task_completed_event_id: self.event.0,
            workflow_id_reuse_policy: or(
                command.workflow_id_reuse_policy,
                WorkflowIdReusePolicy::AllowDuplicate.into(),
            ),
            retry_policy,
            cron_schedule: command.cron_schedule.clone(),
            header: command.header.clone(),
            memo: command.memo.clone().filter(|memo| !memo.fields.is_empty()),
            #[allow(deprecated, reason = "workers still send it")]
            inherit_build_id: command.inherit_build_id,
            priority: command.priority.clone(),
            versioning_override: command.versioning_override.clone(),
            ..StartChildWorkflowExecutionInitiatedEventAttributes::default()
        }
    }
}

impl Completion<'_, '_> {
    /// Validate the command in isolation.
    fn check_child(
        &self,
        command: &StartChildWorkflowExecutionCommandAttributes,
        target: &Namespace,
    ) -> Result<(), Refusal> {
        const NAME: &str = "StartChildWorkflowExecutionCommand";
        let (id, kind) = (&command.workflow_id, type_name(command.workflow_type.as_ref()));
        let namespace = &target.name;
        let refuse = |detail: String| Refusal::new(BAD, detail);
        if id.is_empty() {
            let detail = format!("Required field WorkflowId is not set on {NAME}. WorkflowType={kind}");
            return Err(refuse(format!("{detail} Namespace={namespace}")));
        }
        if kind.is_empty() {
            let detail = format!("Required field WorkflowType is not set on {NAME}. WorkflowId={id}");
            return Err(refuse(format!("{detail} Namespace={namespace}")));
        }
        let context = format!("WorkflowId={id} WorkflowType={kind} Namespace={namespace}");
        let excess = |name: &str| match name.len() {
            length if MAX_NAME_LENGTH < length => Some(format!(" Length={length} Limit={MAX_NAME_LENGTH}")),
            _ => None,
        };
        for (field, [id_excess, type_excess]) in
            [("WorkflowId", [excess(id), None]), ("WorkflowType", [None, excess(kind)])]
        {
            if id_excess.is_some() || type_excess.is_some() {
                let [id_excess, type_excess] = [id_excess, type_excess].map(Option::unwrap_or_default);
                return Err(refuse(format!(
                    "{field} on {NAME} exceeds length limit. WorkflowId={id}{id_excess} WorkflowType={kind}{type_excess} \
                     Namespace={namespace}"
                )));
            }
        }
        let queue = command.task_queue.as_ref().map_or("", |queue| &queue.name);
        check_queue(queue).map_err(|problem| {
            refuse(format!("invalid TaskQueue on {NAME}: {problem}. {context} TaskQueue={queue}"))
        })?;
        let times = [
            ("WorkflowExecutionTimeout", &command.workflow_execution_timeout),
            ("WorkflowRunTimeout", &command.workflow_run_timeout),
            ("WorkflowTaskTimeout", &command.workflow_task_timeout),
        ];
        for (name, time) in times {
            retry::check_duration(time.as_ref())
                .map_err(|problem| refuse(format!("Invalid {name} on {NAME}: {problem}. {context}")))?;
        }
        if let Some(policy) = &command.retry_policy {
            retry::check(policy)
                .map_err(|problem| refuse(format!("invalid WorkflowRetryPolicy on {NAME}: {problem}. {context}")))?;
        }
        if !command.cron_schedule.is_empty() {
            Cron::parse(&command.cron_schedule)
                .map_err(|problem| refuse(format!("invalid CronSchedule on {NAME}: {problem}. {context}")))?;
        }
        check_priority(command.priority.as_ref()).map_err(|problem| refuse(problem.into()))?;
        if let Some(given) = &command.versioning_override {
            let given = overrides::normalize(given, None).map_err(refuse)?;
            if target.id == self.transition.namespace.id {
                let named =
                    command.task_queue.as_ref().map(|queue| queue.name.as_str()).filter(|name| !name.is_empty());
                let queue = named.unwrap_or(self.transition.run.state.execution.start.task_queue());
                overrides::check_polled(&given, self.transition.routing, queue).map_err(refuse)?;
            }
        }
        Ok(())
    }
}
