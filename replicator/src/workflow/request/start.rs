//! Start a run.

use alloc::{
    borrow::Cow,
    boxed::Box,
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use proto::{
    meridian::errand::v1::{Sender, StartChild},
    temporal::api::{
        common::v1::{Link, link},
        enums::v1::{
            ContinueAsNewInitiator, EventType, TaskQueueType, WorkflowExecutionStatus, WorkflowIdConflictPolicy,
            WorkflowIdReusePolicy,
        },
        history::v1::WorkflowExecutionStartedEventAttributes,
        workflowservice::v1::{StartWorkflowExecutionRequest, StartWorkflowExecutionResponse},
    },
};

use super::{
    start_workflow_task::{start as start_pending, started as started_task},
    terminate, unsupported,
    update_options::{attach, is_attached},
};
use crate::{
    ids::{EventId, RunId},
    io::{Failure, Response, StartedWorkflowTask},
    namespace::Namespace,
    routing::Version,
    schedule, search,
    search::Names,
    time::{Timestamp, duration, proto_duration},
    workflow::{
        EventMeta, ExecutionKind, MutableState,
        api_values::{json_string, normal_queue},
        chains::cron::Cron,
        identity::SERVER,
        retry,
        transaction::{draft::Draft, limits::RunLimits},
        versions::{overrides, versioning},
    },
};

/// How a start deals with the workflow's current run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::workflow) enum Plan {
    /// The request is a retry of the one that started this run.
    Repeated(RunId),
    /// This run is open and is used instead of a new one.
    Use(RunId),
    /// No run prevents a new one.
    Create,
    /// This run is open, and is terminated in favour of a new one.
    Replace(RunId),
}

/// The run that starts a child.
#[derive(Clone, Copy, Debug)]
pub(in crate::workflow) struct Parent<'a> {
    /// The parent run, and its event that initiated the child.
    pub(super) run: &'a Sender,
    /// The parent's request.
    pub(super) child: &'a StartChild,
}

pub(super) fn handle(draft: &mut Draft<'_>, request: &StartWorkflowExecutionRequest) -> Result<Response, Failure> {
    draft.check_override(request.versioning_override.as_ref(), queue(request))?;
    match start(draft, request, None)? {
        Response::Started(started) if started.started && request.request_eager_execution => {
            let run = draft.resolve(None).expect("it was just started");
            Ok(match eager_task(draft, run, request) {
                Some(task) => Response::StartedEagerly(started, Box::new(task)),
                None => Response::Started(started),
            })
        }
        response => Ok(response),
    }
}

/// The first workflow task for an eager start, whose caller is also a worker. A retry gets the same task.
fn eager_task(
    draft: &mut Draft<'_>,
    run: RunId,
    request: &StartWorkflowExecutionRequest,
) -> Option<StartedWorkflowTask> {
    let mut transition = draft.transition(run).expect("the caller has resolved the run");
    let state = &transition.run.state;
    if !state.execution.start.attributes.eager_execution_accepted || !state.execution.is_running() {
        return None;
    }
    let task = state.workflow_task.pending.as_ref().filter(|task| task.attempt == 1)?;
    match &task.started {
        None if task.scheduled == EventId(2) => start_pending(&mut transition, &request.request_id, &request.identity),
        Some(start) if start.request_id == request.request_id => {}
        _ => return None,
    }
    Some(started_task(transition.run, false))
}

/// Start a run, possibly as a child.
pub(super) fn start(
    draft: &mut Draft<'_>,
    request: &StartWorkflowExecutionRequest,
    parent: Option<Parent<'_>>,
) -> Result<Response, Failure> {
    check(request)?;
    if let Some(run) = draft.resolve(None).filter(|run| is_attached(&draft.runs[run].state, &request.request_id)) {
        return Ok(attached_response(draft, run, &request.request_id));
    }
    let request = &*with_types(draft.namespace, request)?;
    match plan(draft, request, WorkflowIdConflictPolicy::Fail)? {
        Plan::Repeated(run) => Ok(started_response(draft, run, true)),
        Plan::Use(run) => Ok(match attach(draft, run, request)? {
            true => attached_response(draft, run, &request.request_id),
            false => started_response(draft, run, false),
        }),
        Plan::Create => {
            let run = create(draft, request, parent);
            draft.transition(run).expect("it was just created").schedule_workflow_task();
            Ok(started_response(draft, run, true))
        }
        Plan::Replace(old) => {
            let run = replace(draft, old, request, parent);
            draft.transition(run).expect("it was just created").schedule_workflow_task();
            Ok(started_response(draft, run, true))
        }
    }
}

/// Validate a start request in isolation, regardless of existing runs.
///
/// # Errors
///
/// Describes what is invalid.
pub fn check(request: &StartWorkflowExecutionRequest) -> Result<(), Failure> {
    unsupported::check_start_fields(request)?;
    if let Some(given) = &request.versioning_override {
        overrides::normalize(given, None).map_err(Failure::InvalidArgument)?;
    }
    let kind = ExecutionKind::from_workflow_id(&request.workflow_id);
    if kind != ExecutionKind::Workflow {
        let (prefix, kind_name) = (kind.prefix(), kind.plural());
        return Err(Failure::InvalidArgument(format!(
            "workflow ids that begin with {prefix} are reserved for {kind_name}"
        )));
    }
    let times = [
        ("WorkflowExecutionTimeoutSeconds", &request.workflow_execution_timeout),
        ("WorkflowRunTimeoutSeconds", &request.workflow_run_timeout),
        ("WorkflowTaskTimeoutSeconds", &request.workflow_task_timeout),
        ("WorkflowStartDelaySeconds", &request.workflow_start_delay),
    ];
    for (name, time) in times {
        retry::check_duration(time.as_ref()).map_err(|problem| {
            Failure::InvalidArgument(format!("An invalid {name} is set on request. cause: {problem}"))
        })?;
    }
    if let Some(policy) = &request.retry_policy {
        retry::check(policy).map_err(Failure::InvalidArgument)?;
    }
    if !request.cron_schedule.is_empty() {
        Cron::parse(&request.cron_schedule).map_err(|problem| Failure::InvalidArgument(problem.into()))?;
    }
    policies(request, WorkflowIdConflictPolicy::Fail).map(drop)
}

/// The request with the types of its search attributes filled in. Fails unless the namespace defines all of them.
pub(in crate::workflow) fn with_types<'r>(
    namespace: &Namespace,
    request: &'r StartWorkflowExecutionRequest,
) -> Result<Cow<'r, StartWorkflowExecutionRequest>, Failure> {
    let Some(given) = &request.search_attributes else { return Ok(Cow::Borrowed(request)) };
    let names = Names::new(&namespace.extra_config.search_attribute_aliases);
    let checked = search::check(&namespace.name, names, given);
    let checked = checked.map_err(|problem| Failure::InvalidArgument(problem.text()))?;
    let search_attributes = Some(search::value::with_values(checked));
    Ok(Cow::Owned(StartWorkflowExecutionRequest { search_attributes, ..request.clone() }))
}

/// The plan for a start, given the current run. `default_conflict` is the policy of a request that names none.
pub(in crate::workflow) fn plan(
    draft: &Draft<'_>,
    request: &StartWorkflowExecutionRequest,
    default_conflict: WorkflowIdConflictPolicy,
) -> Result<Plan, Failure> {
    let (reuse, conflict) = policies(request, default_conflict)?;
    draft.check_callback_limit(0, request.completion_callbacks.len())?;
    let Some(current) = draft.resolve(None) else { return Ok(Plan::Create) };
    let state = &draft.runs[&current].state;
    if !request.request_id.is_empty() && state.execution.start.request_id == request.request_id {
        return Ok(Plan::Repeated(current));
    }
    // A schedule derives the workflow id from the scheduled time, so this is a retry even if the run's request id was
    // lost.
    let scheduled_by = schedule::workflow_id_from_request(&request.request_id);
    if scheduled_by.is_some()
        && state.execution.start.request_id.is_empty()
        && state.scheduled_by().as_deref() == scheduled_by
    {
        return Ok(Plan::Repeated(current));
    }
    let refuse = |text: String| already_started(state, current, text);
    let workflow = &state.run.workflow.workflow;
    if state.execution.is_running() {
        return match conflict {
            WorkflowIdConflictPolicy::UseExisting => Ok(Plan::Use(current)),
            WorkflowIdConflictPolicy::TerminateExisting => Ok(Plan::Replace(current)),
            WorkflowIdConflictPolicy::Fail | WorkflowIdConflictPolicy::Unspecified => {
                Err(refuse(format!("Workflow execution is already running. WorkflowId: {workflow}, RunId: {current}.")))
            }
        };
    }
    match reuse {
        WorkflowIdReusePolicy::RejectDuplicate => Err(refuse(format!(
            "Workflow execution already finished. WorkflowId: {workflow}, RunId: {current}. Workflow Id reuse policy: \
             reject duplicate workflow Id."
        ))),
        WorkflowIdReusePolicy::AllowDuplicateFailedOnly if !failed(state.execution.status()) => Err(refuse(format!(
            "Workflow execution already finished successfully. WorkflowId: {workflow}, RunId: {current}. Workflow Id \
             reuse policy: allow duplicate workflow Id if last run failed."
        ))),
        _ => Ok(Plan::Create),
    }
}

/// Create the run that a request asks for. The caller schedules its first workflow task.
pub(in crate::workflow) fn create(
    draft: &mut Draft<'_>,
    request: &StartWorkflowExecutionRequest,
    parent: Option<Parent<'_>>,
) -> RunId {
    let run = draft.entropy.run_id_at(draft.now);
    create_as(draft, run, request, parent);
    run
}

/// Close the open run and create the one that a request asks for, in one transaction.
pub(super) fn replace(
    draft: &mut Draft<'_>,
    old: RunId,
    request: &StartWorkflowExecutionRequest,
    parent: Option<Parent<'_>>,
) -> RunId {
    let run = draft.entropy.run_id_at(draft.now);
    let termination = terminate::Termination {
        reason: "TerminateIfRunning WorkflowIdReusePolicy".into(),
        details: Some(json_string(&format!("terminated by new runID: {run}"))),
        identity: SERVER.into(),
        links: Vec::new(),
    };
    terminate::terminate(&mut draft.transition(old).expect("the run is loaded"), termination);
    create_as(draft, run, request, parent);
    run
}

fn create_as(draft: &mut Draft<'_>, run: RunId, request: &StartWorkflowExecutionRequest, parent: Option<Parent<'_>>) {
    let mut attributes = started(draft.now, run, request, draft.limits);
    if let Some(Parent { run: parent, child: requested }) = parent {
        attributes.parent_workflow_namespace = parent.namespace.clone();
        attributes.parent_workflow_namespace_id = parent.namespace_id.clone();
        attributes.parent_workflow_execution = parent.execution.clone();
        attributes.parent_initiated_event_id = parent.event_id;
        attributes.parent_initiated_event_version = parent.version;
        attributes.root_workflow_execution = requested.root.clone();
        attributes.workflow_run_timeout.get_or_insert_default();
        if let Some(from) = &requested.versioning {
            versioning::inherit(&mut attributes, from, &requested.parent_task_queue, draft.routing, Default::default());
        }
    }
    // A run takes the version of the caller's worker, unless an override names one.
    if attributes.eager_execution_accepted && attributes.versioning_override.is_some() {
        let affinity = versioning::affinity(versioning::begin(&attributes).as_deref());
        let requested =
            draft.routing.version_for(TaskQueueType::Workflow, queue(request), &request.workflow_id, &affinity);
        attributes.eager_execution_accepted =
            requested == Version::from_deployment_options(request.eager_worker_deployment_options.as_ref());
    }
    let meta = EventMeta { user_metadata: request.user_metadata.clone(), links: request.links.clone() };
    // A request without an id gets a unique one, so that it never matches another request.
    let request_id =
        if request.request_id.is_empty() { draft.entropy.uuid().to_string() } else { request.request_id.clone() };
    draft.create_run(run, request_id, attributes, meta);
}

/// The task queue that a request names.
pub(super) fn queue(request: &StartWorkflowExecutionRequest) -> &str {
    request.task_queue.as_ref().map_or("", |queue| &queue.name)
}

/// The first event of the run that a request asks for.
fn started(
    now: Timestamp,
    run: RunId,
    request: &StartWorkflowExecutionRequest,
    limits: &RunLimits,
) -> WorkflowExecutionStartedEventAttributes {
    let timeouts = Timeouts::effective(
        duration(request.workflow_execution_timeout.as_ref()),
        duration(request.workflow_run_timeout.as_ref()),
        duration(request.workflow_task_timeout.as_ref()),
        limits,
    );
    let mut retry_policy = request.retry_policy.clone();
    if let Some(policy) = &mut retry_policy {
        retry::fill_in(policy, &limits.workflow_retries);
    }
    let cron = Cron::parse(&request.cron_schedule).ok();
    let delay = match &cron {
        Some(cron) => cron.backoff(now, now).unwrap_or_default(),
        None => duration(request.workflow_start_delay.as_ref()),
    };
    let initiator = cron.map_or(ContinueAsNewInitiator::Unspecified, |_| ContinueAsNewInitiator::CronSchedule);
    WorkflowExecutionStartedEventAttributes {
        workflow_type: request.workflow_type.clone(),
        task_queue: Some(normal_queue(queue(request))),
        input: request.input.clone(),
        workflow_execution_timeout: optional(timeouts.execution),
        workflow_run_timeout: optional(timeouts.run),
        workflow_task_timeout: Some(proto_duration(timeouts.task)),
        propagated_nexus_serialization_context: request.propagated_nexus_serialization_context.clone(),
        continued_failure: request.continued_failure.clone(),
        last_completion_result: request.last_completion_result.clone(),
        original_execution_run_id: run.to_string(),
        identity: request.identity.clone(),
        first_execution_run_id: run.to_string(),
        retry_policy,
        attempt: 1,
        workflow_execution_expiration_time: (!timeouts.execution.is_zero()).then(|| (now + timeouts.execution).into()),
        initiator: initiator.into(),
        cron_schedule: request.cron_schedule.clone(),
        first_workflow_task_backoff: Some(proto_duration(delay)),
        memo: request.memo.clone(),
        search_attributes: request.search_attributes.clone(),
        header: request.header.clone(),
        workflow_id: request.workflow_id.clone(),
        priority: request.priority.clone(),
        versioning_override: request
            .versioning_override
            .as_ref()
            .and_then(|given| overrides::normalize(given, None).ok()),
        completion_callbacks: request.completion_callbacks.clone(),
        eager_execution_accepted: request.request_eager_execution && delay.is_zero(),
        ..WorkflowExecutionStartedEventAttributes::default()
    }
}

/// The effective timeouts of a run, zero for none.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::workflow) struct Timeouts {
    /// Timeout of the whole chain of runs.
    pub(in crate::workflow) execution: Duration,
    /// Timeout of the run.
    pub(in crate::workflow) run: Duration,
    /// Timeout of a workflow task; never zero.
    pub(in crate::workflow) task: Duration,
}

impl Timeouts {
    /// The effective timeouts for the requested ones: each is capped by the one that contains it.
    pub(in crate::workflow) fn effective(
        execution: Duration,
        run: Duration,
        task: Duration,
        limits: &RunLimits,
    ) -> Self {
        let run = within(if run.is_zero() { execution } else { run }, execution);
        let task = if task.is_zero() { limits.task_timeout } else { task }.min(MAX_TASK_TIMEOUT);
        Self { execution, run, task: within(task, run) }
    }
}

/// `time`, capped at `limit` unless that is zero.
fn within(time: Duration, limit: Duration) -> Duration {
    if limit.is_zero() { time } else { time.min(limit) }
}

/// A duration that is left unset when it is zero.
fn optional(duration: Duration) -> Option<prost_types::Duration> {
    (!duration.is_zero()).then(|| proto_duration(duration))
}

fn policies(
    request: &StartWorkflowExecutionRequest,
    default_conflict: WorkflowIdConflictPolicy,
) -> Result<(WorkflowIdReusePolicy, WorkflowIdConflictPolicy), Failure> {
    let (reuse, conflict) = (request.workflow_id_reuse_policy(), request.workflow_id_conflict_policy());
    let refuse = |text: &str| Err(Failure::InvalidArgument(format!("Invalid WorkflowIDReusePolicy: {text}")));
    #[allow(deprecated, reason = "callers still use it")]
    let terminates = reuse == WorkflowIdReusePolicy::TerminateIfRunning;
    match (reuse, conflict) {
        (_, WorkflowIdConflictPolicy::Unspecified) if terminates => {
            Ok((WorkflowIdReusePolicy::AllowDuplicate, WorkflowIdConflictPolicy::TerminateExisting))
        }
        _ if terminates => refuse(
            "WORKFLOW_ID_REUSE_POLICY_TERMINATE_IF_RUNNING cannot be used together with a WorkflowIDConflictPolicy",
        ),
        (WorkflowIdReusePolicy::RejectDuplicate, WorkflowIdConflictPolicy::TerminateExisting) => refuse(
            "WORKFLOW_ID_REUSE_POLICY_REJECT_DUPLICATE cannot be used together with WorkflowIdConflictPolicy \
             WORKFLOW_ID_CONFLICT_POLICY_TERMINATE_EXISTING",
        ),
        (reuse, WorkflowIdConflictPolicy::Unspecified) => Ok((reuse, default_conflict)),
        (reuse, conflict) => Ok((reuse, conflict)),
    }
}

fn failed(status: WorkflowExecutionStatus) -> bool {
    matches!(
        status,
        WorkflowExecutionStatus::Failed
            | WorkflowExecutionStatus::Canceled
            | WorkflowExecutionStatus::Terminated
            | WorkflowExecutionStatus::TimedOut
    )
}

fn already_started(state: &MutableState, run: RunId, message: String) -> Failure {
    let start = &state.execution.start;
    Failure::AlreadyStarted { message, start_request_id: start.public_request_id(), run, first_run: start.first_run }
}

pub(super) fn started_response(draft: &Draft<'_>, run: RunId, started: bool) -> Response {
    Response::Started(Box::new(start_response(draft, run, started)))
}

/// The response to a request that was attached to an existing run.
fn attached_response(draft: &Draft<'_>, run: RunId, request_id: &str) -> Response {
    let event_type = EventType::WorkflowExecutionOptionsUpdated.into();
    let reference = link::workflow_event::RequestIdReference { request_id: request_id.into(), event_type };
    let reference = link::workflow_event::Reference::RequestIdRef(reference);
    let link = Some(link_to(draft, run, reference));
    Response::Started(Box::new(StartWorkflowExecutionResponse { link, ..start_response(draft, run, false) }))
}

/// The response to a start request.
pub(super) fn start_response(draft: &Draft<'_>, run: RunId, started: bool) -> StartWorkflowExecutionResponse {
    let state = &draft.runs[&run].state;
    StartWorkflowExecutionResponse {
        run_id: run.to_string(),
        first_execution_run_id: state.execution.start.first_run.to_string(),
        started,
        status: state.execution.status().into(),
        eager_workflow_task: None,
        link: Some(link_to(draft, run, reference_to_start())),
    }
}

/// A link to an event of a run.
pub(super) fn link_to(draft: &Draft<'_>, run: RunId, reference: link::workflow_event::Reference) -> Link {
    Link {
        variant: Some(link::Variant::WorkflowEvent(link::WorkflowEvent {
            namespace: draft.namespace.name.clone(),
            workflow_id: draft.key.workflow.to_string(),
            run_id: run.to_string(),
            reference: Some(reference),
        })),
    }
}

fn reference_to_start() -> link::workflow_event::Reference {
    link::workflow_event::Reference::EventRef(link::workflow_event::EventReference {
        event_id: 1,
        event_type: EventType::WorkflowExecutionStarted.into(),
    })
}

/// Maximum workflow task timeout.
const MAX_TASK_TIMEOUT: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_timeout_outlasts_what_contains_it() {
        check([0, 0, 0], [0, 0, 10]);
        check([100, 0, 0], [100, 100, 10]);
        check([100, 200, 0], [100, 100, 10]);
        check([100, 50, 60], [100, 50, 50]);
        check([0, 2, 0], [0, 2, 2]);
        check([0, 0, 500], [0, 0, 120]);
    }

    /// Execution, run and task timeouts in seconds: requested and effective.
    #[track_caller]
    fn check(requested: [u64; 3], expected: [u64; 3]) {
        let [execution, run, task] = requested.map(Duration::from_secs);
        let timeouts = Timeouts::effective(execution, run, task, &RunLimits::default());
        assert_eq!([timeouts.execution, timeouts.run, timeouts.task].map(|time| time.as_secs()), expected);
    }
}
