//! Schedules: [`schedule`] validates one and normalizes it to its stored form.

use proto::temporal::api::{
    enums::v1::{TaskQueueKind, WorkflowIdReusePolicy as Reuse},
    schedule::v1::{Schedule, schedule_action::Action},
    workflowservice::v1::StartWorkflowExecutionRequest,
};
use replicator::{
    schedule::{self, decide, spec},
    time::{duration, proto_duration},
    workflow::request::check_start,
};

use super::{Check, limits::SizeLimits, refuse, start};
use crate::errors::Error;

/// The id of a schedule.
pub(crate) fn schedule_id(id: &str, sizes: SizeLimits) -> Check {
    if id.is_empty() {
        return refuse("Can't load workflow execution.  WorkflowId not set.");
    }
    let (length, max) = (schedule::workflow_id(id).len(), sizes.id);
    if max < length {
        return refuse(format!("WorkflowId exceeds maximum allowed length ({length}/{max})"));
    }
    Ok(())
}

/// A schedule.
pub(crate) fn schedule(schedule: &mut Schedule, sizes: SizeLimits) -> Check {
    if let Some(Action::StartWorkflow(workflow)) = schedule.action.as_mut().and_then(|action| action.action.as_mut()) {
        if !workflow.cron_schedule.is_empty() {
            return refuse("Scheduled workflow must not contain CronSchedule");
        }
        if !matches!(workflow.workflow_id_reuse_policy(), Reuse::Unspecified | Reuse::AllowDuplicate) {
            return refuse("Scheduled workflow must not contain WorkflowIDReusePolicy");
        }
        // The time of the action is appended to the workflow id.
        let mut request = StartWorkflowExecutionRequest {
            workflow_id: format!("{}-{}", workflow.workflow_id, decide::format_time(replicator::time::Timestamp::ZERO)),
            workflow_type: workflow.workflow_type.clone(),
            task_queue: workflow.task_queue.clone(),
            input: workflow.input.clone(),
            workflow_execution_timeout: workflow.workflow_execution_timeout,
            workflow_run_timeout: workflow.workflow_run_timeout,
            workflow_task_timeout: workflow.workflow_task_timeout,
            retry_policy: workflow.retry_policy.clone(),
            memo: workflow.memo.clone(),
            header: workflow.header.clone(),
            versioning_override: workflow.versioning_override.clone(),
            priority: workflow.priority.clone(),
            ..StartWorkflowExecutionRequest::default()
        };
        start(&mut request, sizes)?;
        check_start(&request)?;
        if let Some(queue) = workflow.task_queue.as_mut().filter(|queue| queue.kind() == TaskQueueKind::Unspecified) {
            queue.set_kind(TaskQueueKind::Normal);
        }
    }
    let spec = spec::canonical(&schedule.spec.take().unwrap_or_default());
    schedule.spec = Some(spec.map_err(|problem| Error::invalid(format!("Invalid schedule spec: {problem}")))?);
    let overlap = decide::overlap_policy(schedule);
    let policies = schedule.policies.get_or_insert_default();
    policies.set_overlap_policy(overlap);
    policies.catchup_window = Some(match policies.catchup_window {
        None => proto_duration(decide::DEFAULT_CATCHUP_WINDOW),
        Some(window) => proto_duration(duration(Some(&window)).max(decide::MIN_CATCHUP_WINDOW)),
    });
    schedule.state.get_or_insert_default();
    Ok(())
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::{
        common::v1::WorkflowType,
        schedule::v1::{ScheduleAction, ScheduleSpec},
        taskqueue::v1::TaskQueue,
        workflow::v1::NewWorkflowExecutionInfo,
    };

    use super::{super::text, *};

    #[test]
    fn schedules() {
        check(|_, _| {}, None);
        check(|workflow, _| workflow.workflow_type = None, Some("WorkflowType is not set on request."));
        check(|workflow, _| workflow.task_queue = Some(TaskQueue::default()), Some("missing task queue name"));
        check(
            |workflow, _| workflow.cron_schedule = "* * * * *".into(),
            Some("Scheduled workflow must not contain CronSchedule"),
        );
        check(
            |workflow, _| workflow.set_workflow_id_reuse_policy(Reuse::RejectDuplicate),
            Some("Scheduled workflow must not contain WorkflowIDReusePolicy"),
        );
        check(
            |_, spec| spec.cron_string = ["x".into()].into(),
            Some("Invalid schedule spec: CronString does not have 5-7 fields"),
        );
        assert_eq!(
            text(schedule_id("", SizeLimits::default())).as_deref(),
            Some("Can't load workflow execution.  WorkflowId not set.")
        );
        let long = Some("WorkflowId exceeds maximum allowed length (1001/1000)");
        assert_eq!(text(schedule_id(&"x".repeat(978), SizeLimits::default())).as_deref(), long);
    }

    #[test]
    fn default_policies_are_filled_in() {
        let mut given = Schedule::default();
        schedule(&mut given, SizeLimits::default()).unwrap();
        let policies = given.policies.unwrap();
        assert_eq!(policies.overlap_policy().as_str_name(), "SCHEDULE_OVERLAP_POLICY_SKIP");
        assert_eq!(policies.catchup_window.unwrap().seconds, 365 * 86_400);
    }

    #[track_caller]
    fn check(change: impl Fn(&mut NewWorkflowExecutionInfo, &mut ScheduleSpec), expected: Option<&str>) {
        let mut workflow = NewWorkflowExecutionInfo {
            workflow_id: "w".into(),
            workflow_type: Some(WorkflowType { name: "order".into() }),
            task_queue: Some(TaskQueue { name: "orders".into(), ..TaskQueue::default() }),
            ..NewWorkflowExecutionInfo::default()
        };
        let mut spec = ScheduleSpec::default();
        change(&mut workflow, &mut spec);
        let action = Some(ScheduleAction { action: Some(Action::StartWorkflow(workflow)) });
        let mut given = Schedule { spec: Some(spec), action, ..Schedule::default() };
        assert_eq!(text(schedule(&mut given, SizeLimits::default())).as_deref(), expected);
    }
}
