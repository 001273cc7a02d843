//! Builds the protobuf messages of client requests.

use std::time::Duration;

use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    enums::v1::{QueryRejectCondition, UpdateWorkflowExecutionLifecycleStage as Stage, WorkflowIdConflictPolicy},
    update::{
        self,
        v1::{Input, Meta, WaitPolicy},
    },
    workflow::v1::OnConflictOptions,
    workflowservice::v1::{
        self as api, pause_activity_request, reset_activity_request, unpause_activity_request,
        update_activity_options_request,
    },
};
use replicator::{
    activity,
    ids::{EventId, RunId, WorkflowKey},
    io::Call,
    nexus,
    time::{Timestamp, proto_duration},
};

use super::{batches, schedules};
use crate::{
    plan::ClientCall,
    program::{self, BAD_UPDATE, Program, WORKFLOW_TASK_TIMEOUT},
};

/// The request id of the client with this number.
pub(super) fn request_id(call: &ClientCall, number: usize) -> String {
    match call {
        ClientCall::SignalAs(key) => format!("signal-{key}"),
        _ => format!("request-{number}"),
    }
}

/// Leaves out of a call what is refused while Temporal has the namespace.
pub(super) fn restrict_for_temporal(call: &mut Call) {
    if let Call::UnpauseActivity(unpause) = call {
        unpause.reset_attempts = false;
    }
}

pub(super) fn request(
    planned_call: &ClientCall,
    key: &WorkflowKey,
    number: usize,
    reset_point: Option<(RunId, EventId)>,
) -> Call {
    let workflow_id = key.workflow.to_string();
    let execution = Some(WorkflowExecution { workflow_id: workflow_id.clone(), run_id: String::new() });
    let (identity, request_id) = ("client".to_owned(), request_id(planned_call, number));
    match planned_call {
        ClientCall::Start(program) => Call::Start(start(program, key, &request_id)),
        ClientCall::Join(program) => {
            let mut start = start(program, key, &request_id);
            start.set_workflow_id_conflict_policy(WorkflowIdConflictPolicy::UseExisting);
            start.on_conflict_options = Some(OnConflictOptions { attach_request_id: true, ..Default::default() });
            Call::Start(start)
        }
        ClientCall::SignalWithStart(program) => with_signal(*start(program, key, &request_id)),
        ClientCall::UpdateWithStart(program) => {
            let mut start = start(program, key, &request_id);
            start.set_workflow_id_conflict_policy(WorkflowIdConflictPolicy::UseExisting);
            (start.request_eager_execution, start.workflow_start_delay) = (false, None);
            Call::UpdateWithStart(start, update(execution, request_id, Stage::Accepted))
        }
        ClientCall::Signal | ClientCall::SignalAs(_) => signal(key, &request_id),
        ClientCall::Update => Call::Update(update(execution, request_id, Stage::Accepted)),
        ClientCall::AwaitUpdate => Call::Update(update(execution, request_id, Stage::Completed)),
        ClientCall::BadUpdate => Call::Update(update(execution, request_id + BAD_UPDATE, Stage::Accepted)),
        ClientCall::Describe => Call::Describe,
        ClientCall::ResetStickyQueue => Call::ResetSticky,
        ClientCall::UpdateActivityOptions => update_activity_options(number),
        ClientCall::Prioritize => {
            let mut request = api::UpdateWorkflowExecutionOptionsRequest::default();
            let options = request.workflow_execution_options.get_or_insert_default();
            options.priority.get_or_insert_default().priority_key = 1 + number as i32 % 3;
            request.update_mask.get_or_insert_default().paths = vec!["priority.priority_key".into()];
            Call::UpdateOptions(Box::new(request))
        }
        ClientCall::Query => {
            let conditions =
                [QueryRejectCondition::None, QueryRejectCondition::NotOpen, QueryRejectCondition::NotCompletedCleanly];
            let query_reject_condition = conditions[number % 3].into();
            let query_request = api::QueryWorkflowRequest {
                query: Some(Default::default()),
                query_reject_condition,
                ..Default::default()
            };
            Call::Query {
                query: Box::new(query_request),
                deadline: Timestamp::MAX,
                consistency: replicator::io::Consistency::Local,
            }
        }
        ClientCall::Cancel => Call::RequestCancel(Box::new(api::RequestCancelWorkflowExecutionRequest {
            workflow_execution: execution,
            identity,
            request_id,
            ..Default::default()
        })),
        ClientCall::Reset | ClientCall::ResetFirst => Call::Reset(Box::new(api::ResetWorkflowExecutionRequest {
            workflow_execution: execution,
            reason: "it went wrong".into(),
            workflow_task_finish_event_id: reset_point.map_or(0, |(_, event)| event.0),
            request_id,
            ..Default::default()
        })),
        ClientCall::Delete | ClientCall::DeleteChild => Call::Delete,
        ClientCall::Pause => Call::PauseActivity(Box::new(api::PauseActivityRequest {
            activity: Some(pause_activity_request::Activity::Type(program::PLAIN_ACTIVITY_TYPE.into())),
            identity,
            request_id,
            ..Default::default()
        })),
        ClientCall::Unpause => Call::UnpauseActivity(Box::new(api::UnpauseActivityRequest {
            activity: Some(unpause_activity_request::Activity::UnpauseAll(true)),
            reset_attempts: number.is_multiple_of(2),
            ..Default::default()
        })),
        ClientCall::PauseWorkflow => {
            Call::Pause(Box::new(api::PauseWorkflowExecutionRequest { identity, request_id, ..Default::default() }))
        }
        ClientCall::UnpauseWorkflow => {
            Call::Unpause(Box::new(api::UnpauseWorkflowExecutionRequest { identity, request_id, ..Default::default() }))
        }
        ClientCall::ResetActivities => Call::ResetActivity(Box::new(api::ResetActivityRequest {
            activity: Some(reset_activity_request::Activity::MatchAll(true)),
            keep_paused: true,
            reset_heartbeat: number.is_multiple_of(2),
            jitter: Some(proto_duration(Duration::from_secs(1))),
            ..Default::default()
        })),
        ClientCall::Batch => batches::request(&workflow_id),
        ClientCall::Activity => {
            let id = workflow_id.trim_start_matches(activity::PREFIX);
            Call::StartActivityExecution(Box::new(program::standalone_activity(id, identity, request_id)))
        }
        ClientCall::CancelActivity => Call::CancelActivityExecution(Box::default()),
        ClientCall::Operation(handler) => {
            let handler = program::HANDLERS[*handler as usize % program::HANDLERS.len()];
            Call::StartOperation(Box::new(api::StartNexusOperationExecutionRequest {
                operation_id: workflow_id.trim_start_matches(nexus::PREFIX).into(),
                endpoint: crate::plan::namespace_name(0),
                operation: handler.into(),
                schedule_to_close_timeout: (handler == program::NEVER)
                    .then(|| proto_duration(program::OPERATION_TIMEOUT)),
                request_id,
                ..Default::default()
            }))
        }
        ClientCall::Pin(build) => super::rollouts::pin(*build),
        ClientCall::TerminateOperation => Call::TerminateOperation(Box::default()),
        ClientCall::Schedule => Call::CreateSchedule(Box::new(schedules::request(&workflow_id, identity, request_id))),
        ClientCall::Terminate | ClientCall::Unschedule => {
            Call::Terminate(Box::new(api::TerminateWorkflowExecutionRequest {
                workflow_execution: execution,
                identity,
                ..Default::default()
            }))
        }
    }
}

/// An update whose caller waits until it has reached a stage.
fn update(
    execution: Option<WorkflowExecution>,
    update_id: String,
    stage: Stage,
) -> Box<api::UpdateWorkflowExecutionRequest> {
    let meta = Meta { update_id, identity: "client".to_owned() };
    let input = Input { name: "go".into(), ..Default::default() };
    Box::new(api::UpdateWorkflowExecutionRequest {
        workflow_execution: execution,
        wait_policy: Some(WaitPolicy { lifecycle_stage: stage.into() }),
        request: Some(update::v1::Request { meta: Some(meta), input: Some(input), ..Default::default() }),
        ..Default::default()
    })
}

/// The call that signals a workflow.
pub(super) fn signal(key: &WorkflowKey, request_id: &str) -> Call {
    Call::Signal(Box::new(api::SignalWorkflowExecutionRequest {
        workflow_execution: Some(WorkflowExecution { workflow_id: key.workflow.to_string(), run_id: String::new() }),
        signal_name: "go".into(),
        identity: "client".to_owned(),
        request_id: request_id.to_owned(),
        ..Default::default()
    }))
}

fn start(program: &Program, key: &WorkflowKey, request_id: &str) -> Box<api::StartWorkflowExecutionRequest> {
    Box::new(api::StartWorkflowExecutionRequest {
        workflow_id: key.workflow.to_string(),
        workflow_type: Some(WorkflowType { name: "errand".into() }),
        task_queue: Some(program::queue()),
        workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIMEOUT)),
        identity: "client".into(),
        request_id: request_id.into(),
        ..program.start()
    })
}

fn with_signal(start: api::StartWorkflowExecutionRequest) -> Call {
    Call::SignalWithStart(Box::new(api::SignalWithStartWorkflowExecutionRequest {
        workflow_id: start.workflow_id,
        workflow_type: start.workflow_type,
        task_queue: start.task_queue,
        input: start.input,
        workflow_task_timeout: start.workflow_task_timeout,
        workflow_run_timeout: start.workflow_run_timeout,
        workflow_execution_timeout: start.workflow_execution_timeout,
        workflow_start_delay: start.workflow_start_delay,
        retry_policy: start.retry_policy,
        memo: start.memo,
        search_attributes: start.search_attributes,
        identity: start.identity,
        request_id: start.request_id,
        workflow_id_reuse_policy: start.workflow_id_reuse_policy,
        workflow_id_conflict_policy: start.workflow_id_conflict_policy,
        signal_name: "go".into(),
        ..Default::default()
    }))
}

/// Updates the options of all activities, or restores those with which they were scheduled.
fn update_activity_options(number: usize) -> Call {
    let mut request = api::UpdateActivityOptionsRequest {
        activity: Some(update_activity_options_request::Activity::MatchAll(true)),
        restore_original: number.is_multiple_of(3),
        ..Default::default()
    };
    if !request.restore_original {
        let options = request.activity_options.get_or_insert_default();
        options.heartbeat_timeout = Some(proto_duration(Duration::from_millis(1_500)));
        options.retry_policy.get_or_insert_default().backoff_coefficient = 3.0;
        options.priority.get_or_insert_default().priority_key = 2;
        let paths = ["heartbeat_timeout", "retry_policy.backoff_coefficient", "priority"];
        request.update_mask.get_or_insert_default().paths = paths.map(Into::into).into();
    }
    Call::UpdateActivityOptions(Box::new(request))
}
