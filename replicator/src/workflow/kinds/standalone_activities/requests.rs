//! API requests on standalone activities.

use alloc::{boxed::Box, format};

use proto::{
    meridian::activity::v1::Order,
    temporal::api::{
        common::v1::{Memo, WorkflowType},
        enums::v1::{ActivityIdConflictPolicy, ActivityIdReusePolicy, WorkflowIdConflictPolicy, WorkflowIdReusePolicy},
        history::v1::ActivityTaskScheduledEventAttributes,
        workflow::v1::OnConflictOptions,
        workflowservice::v1::{
            RequestCancelActivityExecutionRequest, StartActivityExecutionRequest, StartWorkflowExecutionRequest,
            TerminateActivityExecutionRequest,
        },
    },
};

use crate::{
    activity,
    ids::RunId,
    io::{Failure, Request, Response},
    version::Feature,
    workflow::{
        command::normalized_activity,
        kinds::{
            definition::KindState,
            standalone::{is_repeated, start_run},
            standalone_activities::state::ActivityState,
        },
        request::{find, start_activity_eagerly},
        transaction::draft::{Draft, Transition},
    },
};

pub(in crate::workflow) fn start(
    draft: &mut Draft<'_>,
    params: &StartActivityExecutionRequest,
) -> Result<Response, Failure> {
    draft.require_feature(Feature::StandaloneActivities)?;
    let attributes = ActivityTaskScheduledEventAttributes {
        activity_id: params.activity_id.clone(),
        activity_type: params.activity_type.clone(),
        task_queue: params.task_queue.clone(),
        schedule_to_close_timeout: params.schedule_to_close_timeout,
        schedule_to_start_timeout: params.schedule_to_start_timeout,
        start_to_close_timeout: params.start_to_close_timeout,
        heartbeat_timeout: params.heartbeat_timeout,
        retry_policy: params.retry_policy.clone(),
        priority: params.priority.clone(),
        ..ActivityTaskScheduledEventAttributes::default()
    };
    let attributes =
        normalized_activity(attributes, core::time::Duration::ZERO, draft.limits).map_err(Failure::InvalidArgument)?;
    let reuse = match params.id_reuse_policy() {
        ActivityIdReusePolicy::AllowDuplicateFailedOnly => WorkflowIdReusePolicy::AllowDuplicateFailedOnly,
        ActivityIdReusePolicy::RejectDuplicate => WorkflowIdReusePolicy::RejectDuplicate,
        ActivityIdReusePolicy::Unspecified | ActivityIdReusePolicy::AllowDuplicate => {
            WorkflowIdReusePolicy::AllowDuplicate
        }
    };
    let conflict = match params.id_conflict_policy() {
        ActivityIdConflictPolicy::UseExisting => WorkflowIdConflictPolicy::UseExisting,
        ActivityIdConflictPolicy::Unspecified | ActivityIdConflictPolicy::Fail => WorkflowIdConflictPolicy::Fail,
    };
    let kind = params.activity_type.as_ref().map(|kind| kind.name.clone()).unwrap_or_default();
    let request = StartWorkflowExecutionRequest {
        workflow_id: activity::workflow_id(&params.activity_id),
        // Visibility finds the activity by this type.
        workflow_type: Some(WorkflowType { name: kind }),
        task_queue: attributes.task_queue.clone(),
        input: params.input.clone(),
        identity: params.identity.clone(),
        request_id: params.request_id.clone(),
        workflow_id_reuse_policy: reuse.into(),
        workflow_id_conflict_policy: conflict.into(),
        memo: Some(Memo { fields: ActivityState { links: params.links.clone(), ..ActivityState::default() }.encode() }),
        propagated_nexus_serialization_context: params.propagated_nexus_serialization_context.clone(),
        search_attributes: params.search_attributes.clone(),
        header: params.header.clone(),
        workflow_start_delay: params.start_delay,
        user_metadata: params.user_metadata.clone(),
        links: params.links.clone(),
        completion_callbacks: params.completion_callbacks.clone(),
        on_conflict_options: params.on_conflict_options.map(|options| OnConflictOptions {
            attach_request_id: options.attach_request_id,
            attach_completion_callbacks: options.attach_completion_callbacks,
            attach_links: options.attach_links,
        }),
        priority: params.priority.clone(),
        ..StartWorkflowExecutionRequest::default()
    };
    let mut eager = None;
    let response = start_run(draft, &request, |transition| {
        transition.begin_standalone(attributes);
        if params.request_eager_execution {
            eager = start_for_caller(transition, &params.identity);
        }
    })?;
    if let Some(started) = eager {
        return Ok(started);
    }
    if params.on_conflict_options.is_some_and(|options| options.attach_links)
        && let Some(mut transition) = draft.resolve(None).and_then(|run| draft.transition(run))
        && transition.run.state.execution.is_running()
    {
        transition.link_standalone(&params.links);
    }
    Ok(response)
}

/// Starts the first attempt of a new activity for its caller, unless the attempt has to wait.
fn start_for_caller(transition: &mut Transition<'_>, identity: &str) -> Option<Response> {
    let scheduled = transition.run.state.only_activity()?.scheduled;
    if transition.now < transition.run.state.execution_time() {
        return None;
    }
    let task = start_activity_eagerly(transition, scheduled, identity, None)?;
    let stored = ActivityState { is_eager: true, ..transition.run.state.activity_state() };
    transition.upsert_memo(stored.encode());
    Some(Response::StartedActivityEagerly(transition.run.state.run.run, Box::new(task)))
}

pub(in crate::workflow) fn describe(draft: &Draft<'_>, request: &Request) -> Result<Response, Failure> {
    let run = find_activity(draft, request)?;
    Ok(Response::DescribedActivity(Box::new(draft.runs[&run].state.describe_activity(draft.now))))
}

pub(in crate::workflow) fn cancel(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &RequestCancelActivityExecutionRequest,
) -> Result<Response, Failure> {
    let run = find_activity(draft, request)?;
    let state = &draft.runs[&run].state;
    let earlier = state.activity_state().cancel.filter(|_| state.execution.is_running());
    if is_repeated(earlier, &params.request_id, "cancellation already requested")? {
        return Ok(Response::Done);
    }
    require_open(draft, run)?;
    let order = order(&params.request_id, &params.identity, &params.reason);
    draft.transition(run).expect("the run is loaded").cancel_standalone(order);
    Ok(Response::Done)
}

pub(in crate::workflow) fn terminate(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &TerminateActivityExecutionRequest,
) -> Result<Response, Failure> {
    let run = find_activity(draft, request)?;
    if is_repeated(draft.runs[&run].state.activity_state().terminate, &params.request_id, "already terminated")? {
        return Ok(Response::Done);
    }
    require_open(draft, run)?;
    let order = order(&params.request_id, &params.identity, &params.reason);
    draft.transition(run).expect("the run is loaded").terminate_standalone(order);
    Ok(Response::Done)
}

fn order(request_id: &str, identity: &str, reason: &str) -> Order {
    Order { request_id: request_id.into(), identity: identity.into(), reason: reason.into() }
}

fn find_activity(draft: &Draft<'_>, request: &Request) -> Result<RunId, Failure> {
    let run = find::run(draft, request).ok().filter(|run| draft.runs[run].state.is_activity());
    run.ok_or_else(|| {
        let id = request.workflow.workflow.as_str().trim_start_matches(activity::PREFIX);
        Failure::NotFound(format!("activity not found for ID: {id}"))
    })
}

pub(in crate::workflow) fn require_open(draft: &Draft<'_>, run: RunId) -> Result<(), Failure> {
    let state = &draft.runs[&run].state;
    if state.execution.is_running() {
        return Ok(());
    }
    let status = state.execution.status().as_str_name().trim_start_matches("WORKFLOW_EXECUTION_STATUS_");
    Err(Failure::FailedPrecondition(format!("activity is in terminal state {status}")))
}
