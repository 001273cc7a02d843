//! The description of a run for operators.

use alloc::{string::ToString, vec::Vec};

use prost::Message;
use proto::temporal::api::{
    activity::v1::ActivityOptions,
    common::v1::{Memo, WorkflowExecution, WorkflowType},
    enums::v1::{EventType, PendingActivityState, PendingWorkflowTaskState, TaskQueueKind},
    taskqueue::v1::TaskQueue,
    workflow::v1::{
        PendingActivityInfo, PendingChildExecutionInfo, PendingWorkflowTaskInfo, RequestIdInfo, ResetPoints,
        WorkflowExecutionConfig, WorkflowExecutionExtendedInfo, WorkflowExecutionInfo, WorkflowExecutionPauseInfo,
        pending_activity_info::{
            PauseInfo,
            pause_info::{Manual, PausedBy, Rule},
        },
    },
    workflowservice::v1::DescribeWorkflowExecutionResponse,
};

use crate::{
    history::event::{Attributes, HistoryEvent},
    ids::EventId,
    namespace::Namespace,
    search::{self, Names},
    time::{Timestamp, proto_duration},
    workflow::{
        MutableState,
        activities::{activity::Activity, activity_control::options_of, control_state::Pause},
        api_values::{normal_queue, type_name},
        external::pending::{ExternalKind, PendingExternal},
        workflow_tasks::workflow_task::WorkflowTask,
    },
};

/// The response to DescribeWorkflowExecution.
#[must_use]
pub fn describe(state: &MutableState, namespace: &Namespace, now: Timestamp) -> DescribeWorkflowExecutionResponse {
    DescribeWorkflowExecutionResponse {
        execution_config: Some(config(state)),
        workflow_execution_info: Some(info(state, namespace)),
        pending_activities: state
            .activities
            .table
            .iter()
            .filter(|(_, activity)| !activity.is_closing)
            .map(|(_, activity)| pending_activity(activity, now))
            .chain(state.local.abandoned_activities.iter().cloned())
            .collect(),
        pending_children: state
            .pending_externals
            .table
            .iter()
            .filter_map(|(event, external)| pending_child(*event, external))
            .collect(),
        pending_workflow_task: state.workflow_task.pending.as_ref().map(pending_workflow_task),
        workflow_extended_info: Some(extended_info(state)),
        pending_nexus_operations: state.operations.describe(now),
        callbacks: state.callbacks.describe_for_workflow(now),
    }
}

/// The pending activities of a run that is closing. Their payloads are kept as long as they fit into [`MAX_ABANDONED_BYTES`].
pub(in crate::workflow) fn abandoned(state: &MutableState, now: Timestamp) -> Vec<PendingActivityInfo> {
    let (mut kept, mut bytes) = (Vec::new(), 0);
    // A standalone activity has a description of its own.
    for (_, activity) in state.activities.table.iter().filter(|_| !state.is_activity()) {
        let mut info = pending_activity(activity, now);
        if bytes + info.encoded_len() > MAX_ABANDONED_BYTES {
            (info.heartbeat_details, info.last_failure) = (None, None);
        }
        bytes += info.encoded_len();
        kept.push(info);
    }
    kept
}

const MAX_ABANDONED_BYTES: usize = 256 << 10;

fn config(state: &MutableState) -> WorkflowExecutionConfig {
    let attributes = &state.execution.start.attributes;
    WorkflowExecutionConfig {
        task_queue: Some(normal_queue(state.execution.start.task_queue())),
        workflow_execution_timeout: attributes.workflow_execution_timeout,
        workflow_run_timeout: attributes.workflow_run_timeout,
        default_workflow_task_timeout: attributes.workflow_task_timeout,
        user_metadata: state.execution.start.user_metadata.clone(),
    }
}

fn info(state: &MutableState, namespace: &Namespace) -> WorkflowExecutionInfo {
    let execution = &state.execution;
    let start = &execution.start;
    let close = execution.close();
    let this =
        WorkflowExecution { workflow_id: state.run.workflow.workflow.to_string(), run_id: state.run.run.to_string() };
    let parent = start.attributes.parent_workflow_execution.clone();
    let names = Names::new(&namespace.extra_config.search_attribute_aliases);
    WorkflowExecutionInfo {
        r#type: Some(WorkflowType { name: start.workflow_type().into() }),
        start_time: Some(state.start_time().into()),
        close_time: close.map(|close| close.time.into()),
        status: state.status().into(),
        history_length: state.next_event_id().previous().0,
        parent_namespace_id: start.attributes.parent_workflow_namespace_id.clone(),
        parent_execution: parent,
        execution_time: Some(state.execution_time().into()),
        memo: Some(Memo { fields: execution.memo.clone() }),
        search_attributes: Some(search::value::visible_attributes(state.search_attributes(), names)),
        auto_reset_points: Some(ResetPoints { points: state.reset_points() }),
        task_queue: start.task_queue().into(),
        state_transition_count: state.local.state_transitions,
        history_size_bytes: state.local.history_size,
        external_payload_count: state.local.external_payloads.count,
        external_payload_size_bytes: state.local.external_payloads.bytes,
        execution_duration: close.map(|close| proto_duration(close.time.since(state.execution_time()))),
        root_execution: Some(state.root_execution()),
        first_run_id: start.first_run.to_string(),
        priority: state.priority().cloned(),
        versioning_info: state.versioning_info(),
        worker_deployment_name: execution
            .worker_version()
            .map(|version| version.deployment().into())
            .unwrap_or_default(),
        #[allow(deprecated, reason = "build-id rules and sets still use it")]
        assigned_build_id: execution.build_id().into(),
        #[allow(deprecated, reason = "build-id rules and sets still use it")]
        inherited_build_id: start.attributes.inherited_build_id.clone(),
        execution: Some(this),
        ..WorkflowExecutionInfo::default()
    }
}

fn extended_info(state: &MutableState) -> WorkflowExecutionExtendedInfo {
    let execution = &state.execution;
    let start = &execution.start;
    let started = RequestIdInfo {
        event_type: EventType::WorkflowExecutionStarted.into(),
        event_id: EventId::FIRST.0,
        buffered: false,
    };
    let options = &execution.options;
    let attached = |event_id, buffered| RequestIdInfo {
        event_type: EventType::WorkflowExecutionOptionsUpdated.into(),
        event_id,
        buffered,
    };
    let requests = options.attached_requests.iter().map(|(id, event)| (id.clone(), attached(event.0, false)));
    let buffered = state.buffered_request_ids().map(|id| (id.to_string(), attached(0, true)));
    let signal = |event_id, buffered| RequestIdInfo {
        event_type: EventType::WorkflowExecutionSignaled.into(),
        event_id,
        buffered,
    };
    let signals = state.signals.requests.iter().filter(|(_, event)| **event != EventId::NONE);
    let signals = signals.map(|(id, event)| (id.clone(), signal(event.0, false)));
    let signals = signals.chain(state.local.buffered.iter().filter_map(|event| match &event.attributes {
        Some(Attributes::WorkflowExecutionSignaledEventAttributes(a)) if !a.request_id.is_empty() => {
            Some((a.request_id.clone(), signal(0, true)))
        }
        _ => None,
    }));
    let updates = state.callbacks.table.iter().filter_map(|(_, callback)| {
        let update = callback.update.as_ref().filter(|update| update.event_id != 0)?;
        let mut info = attached(update.event_id, false);
        if !update.is_attached {
            info.set_event_type(EventType::WorkflowExecutionUpdateAccepted);
        }
        Some((callback.request_id.clone(), info))
    });
    let is_cancel_request =
        |event: &HistoryEvent| event.event_type == i32::from(EventType::WorkflowExecutionCancelRequested);
    WorkflowExecutionExtendedInfo {
        execution_expiration_time: state.execution_expiration().map(Into::into),
        run_expiration_time: Some(state.run_expiration().map_or(NEVER, Into::into)),
        cancel_requested: execution.cancel_requested.is_some() || state.local.buffered.iter().any(is_cancel_request),
        last_reset_time: state.lineage.reset_that_created(state.run.run).map(|reset| reset.time.into()),
        reset_run_id: state.local.reset_run.map(|run| run.to_string()).unwrap_or_default(),
        original_start_time: Some(start.time.into()),
        propagated_nexus_serialization_context: start.attributes.propagated_nexus_serialization_context.clone(),
        pause_info: state.pause().map(|pause| WorkflowExecutionPauseInfo {
            identity: pause.identity,
            paused_time: Some(pause.time.into()),
            reason: pause.reason,
        }),
        request_id_infos: signals
            .chain(requests)
            .chain(updates)
            .chain(buffered)
            .chain([(start.public_request_id(), started)])
            .collect(),
        ..WorkflowExecutionExtendedInfo::default()
    }
}

/// Represents "never" in responses: the first instant of the calendar.
const NEVER: prost_types::Timestamp = prost_types::Timestamp { seconds: -62_135_596_800, nanos: 0 };

fn pending_workflow_task(task: &WorkflowTask) -> PendingWorkflowTaskInfo {
    let state = match task.started {
        Some(_) => PendingWorkflowTaskState::Started,
        None => PendingWorkflowTaskState::Scheduled,
    };
    PendingWorkflowTaskInfo {
        state: state.into(),
        scheduled_time: Some(task.scheduled_time.into()),
        original_scheduled_time: Some(task.original_scheduled_time.into()),
        started_time: task.started.as_ref().map(|start| start.time.into()),
        attempt: task.attempt,
    }
}

fn pending_child(initiated: EventId, external: &PendingExternal) -> Option<PendingChildExecutionInfo> {
    let ExternalKind::Child(child) = &external.kind else { return None };
    if external.is_after_close {
        return None;
    }
    Some(PendingChildExecutionInfo {
        workflow_id: child.attributes.workflow_id.clone(),
        run_id: child.started.map(|(_, run)| run.to_string()).unwrap_or_default(),
        workflow_type_name: type_name(child.attributes.workflow_type.as_ref()).to_string(),
        initiated_id: initiated.0,
        parent_close_policy: child.attributes.parent_close_policy,
    })
}

pub(in crate::workflow) fn pending_activity(activity: &Activity, now: Timestamp) -> PendingActivityInfo {
    let attributes = &activity.attributes;
    let pause = activity.control.pause.as_deref();
    let state = match (&activity.started, activity.cancel_requested) {
        (Some(_), Some(_)) => PendingActivityState::CancelRequested,
        (Some(_), None) if pause.is_some() => PendingActivityState::PauseRequested,
        (Some(_), None) => PendingActivityState::Started,
        (None, _) if pause.is_some() => PendingActivityState::Paused,
        (None, _) => PendingActivityState::Scheduled,
    };
    let waits = activity.waits_for_worker() && activity.scheduled_time > now;
    let ended = activity.last_attempt_complete_time.filter(|_| waits);
    let queue = activity.task_queue();
    PendingActivityInfo {
        activity_id: attributes.activity_id.clone(),
        activity_type: attributes.activity_type.clone(),
        state: state.into(),
        heartbeat_details: activity.heartbeat_details().cloned(),
        last_heartbeat_time: activity.heartbeat.as_ref().map(|heartbeat| heartbeat.time.into()),
        last_started_time: activity.started.as_ref().map(|start| start.time.into()),
        attempt: activity.attempt_number(),
        maximum_attempts: attributes.retry_policy.as_ref().map_or(0, |policy| policy.maximum_attempts),
        scheduled_time: Some(activity.scheduled_time.into()),
        expiration_time: activity.expiration().map(Into::into),
        last_failure: activity.last_failure.as_deref().cloned(),
        last_worker_identity: activity.last_worker_identity.clone(),
        current_retry_interval: ended.map(|ended| proto_duration(activity.scheduled_time.since(ended))),
        last_attempt_complete_time: activity.last_attempt_complete_time.map(Into::into),
        next_attempt_schedule_time: waits.then(|| activity.scheduled_time.into()),
        priority: attributes.priority.clone(),
        activity_options: Some(ActivityOptions {
            // Options are what can be changed; a queue's kind cannot, so it is left unspecified.
            task_queue: Some(TaskQueue {
                name: queue.into(),
                normal_name: queue.into(),
                kind: TaskQueueKind::Unspecified.into(),
            }),
            ..options_of(attributes)
        }),
        paused: pause.is_some(),
        pause_info: pause.map(|pause| PauseInfo {
            pause_time: Some(pause.time.into()),
            paused_by: Some(match pause.clone() {
                Pause { identity, reason, rule_id, .. } if rule_id.is_empty() => {
                    PausedBy::Manual(Manual { identity, reason })
                }
                Pause { identity, reason, rule_id, .. } => PausedBy::Rule(Rule { rule_id, identity, reason }),
            }),
        }),
        ..PendingActivityInfo::default()
    }
}
