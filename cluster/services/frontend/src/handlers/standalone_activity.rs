//! Standalone activities, which have no workflow. The core stores each as a run of its own.

use prost::Message;
use proto::temporal::api::{
    activity::v1::ActivityExecutionListInfo,
    common::v1::{ActivityType, Link, SearchAttributes, link},
    enums::v1::{ActivityExecutionStatus, WorkflowExecutionStatus},
    workflowservice::v1::{
        CountActivityExecutionsRequest, CountActivityExecutionsResponse, DeleteActivityExecutionRequest,
        DeleteActivityExecutionResponse, DescribeActivityExecutionRequest, DescribeActivityExecutionResponse,
        ListActivityExecutionsRequest, ListActivityExecutionsResponse, PollActivityExecutionRequest,
        PollActivityExecutionResponse, RequestCancelActivityExecutionRequest, RequestCancelActivityExecutionResponse,
        StartActivityExecutionRequest, StartActivityExecutionResponse, TerminateActivityExecutionRequest,
        TerminateActivityExecutionResponse, count_activity_executions_response::AggregationGroup,
    },
};
use replicator::{
    activity,
    ids::{RunId, RunKey, WorkflowKey},
    io::{self, Response, VisibilityRecord},
    search::value::visible_attributes,
    time::proto_duration,
};
use store::visibility::{Page, filter};

use super::{
    Call,
    poll_activity::activity_task,
    public_id,
    standalone::{self, Described, read_changed, read_when, run_id},
    start::may_execute_eagerly,
    visibility::names,
};
use crate::{
    errors::Error,
    frontend::{Frontend, unexpected},
    validation,
};

pub(crate) async fn start(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: StartActivityExecutionRequest,
) -> Result<StartActivityExecutionResponse, Error> {
    validation::standalone_activity(&request, call.sizes)?;
    validation::callbacks(
        &mut request.completion_callbacks,
        &frontend.allowed_destinations,
        &call.namespace.name,
        call.sizes,
    )?;
    if request.request_id.is_empty() {
        request.request_id = frontend.fresh_id();
    }
    let activity_id = request.activity_id.clone();
    let workflow = workflow(call, &activity_id);
    request.request_eager_execution &=
        may_execute_eagerly(frontend, call, &request.identity, request.task_queue.as_ref());
    let request = io::Call::StartActivityExecution(Box::new(request));
    let response = frontend.call_shard(workflow.clone(), None, request).await.map_err(Error::for_activity)?;
    let (run_id, started, eager_activity_task) = match response {
        Response::Started(response) => (response.run_id, response.started, None),
        Response::StartedActivityEagerly(run, task) => {
            (run.to_string(), true, Some(activity_task(frontend, &RunKey { workflow, run }, *task)))
        }
        other => return Err(unexpected(&other)),
    };
    let named = link::Activity { namespace: call.namespace.name.clone(), activity_id, run_id: run_id.clone() };
    let link = Some(Link { variant: Some(link::Variant::Activity(named)) });
    Ok(StartActivityExecutionResponse { run_id, started, link, eager_activity_task })
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeActivityExecutionRequest,
) -> Result<DescribeActivityExecutionResponse, Error> {
    let named = target_run(call, &request.activity_id, &request.run_id)?;
    let changed: Option<DescribeActivityExecutionResponse> =
        read_changed(frontend, call, named, &request.long_poll_token).await?;
    let Some(mut described) = changed else { return Ok(Default::default()) };
    described.long_poll_token = described.token();
    if !request.include_input {
        described.input = None;
    }
    if !request.include_outcome {
        described.outcome = None;
    }
    if let Some(info) = &mut described.info {
        if !request.include_heartbeat_details {
            info.heartbeat_details = None;
        }
        if !request.include_last_failure {
            info.last_failure = None;
        }
        info.search_attributes = info.search_attributes.take().map(|found| visible_attributes(found, names(call)));
    }
    Ok(described)
}

/// Waits until the activity has an outcome.
pub(crate) async fn poll(
    frontend: &Frontend,
    call: Call<'_>,
    request: PollActivityExecutionRequest,
) -> Result<PollActivityExecutionResponse, Error> {
    let named = target_run(call, &request.activity_id, &request.run_id)?;
    let has_outcome = |described: &DescribeActivityExecutionResponse| described.outcome.is_some();
    let ended = read_when(frontend, call, named, has_outcome).await?;
    Ok(ended.map_or_else(Default::default, |ended| PollActivityExecutionResponse {
        run_id: ended.run_id,
        outcome: ended.outcome,
        propagated_nexus_serialization_context: ended.info.and_then(|info| info.propagated_nexus_serialization_context),
    }))
}

pub(crate) async fn request_cancel(
    frontend: &Frontend,
    call: Call<'_>,
    request: RequestCancelActivityExecutionRequest,
) -> Result<RequestCancelActivityExecutionResponse, Error> {
    let (workflow, run) = target_run(call, &request.activity_id, &request.run_id)?;
    validation::command_fields(&request.request_id, &request.identity, &request.reason, call.sizes)?;
    frontend.execute(workflow, run, io::Call::CancelActivityExecution(Box::new(request))).await?;
    Ok(RequestCancelActivityExecutionResponse::default())
}

pub(crate) async fn terminate(
    frontend: &Frontend,
    call: Call<'_>,
    request: TerminateActivityExecutionRequest,
) -> Result<TerminateActivityExecutionResponse, Error> {
    let (workflow, run) = target_run(call, &request.activity_id, &request.run_id)?;
    validation::command_fields(&request.request_id, &request.identity, &request.reason, call.sizes)?;
    frontend.execute(workflow, run, io::Call::TerminateActivityExecution(Box::new(request))).await?;
    Ok(TerminateActivityExecutionResponse::default())
}

pub(crate) async fn delete(
    frontend: &Frontend,
    call: Call<'_>,
    request: DeleteActivityExecutionRequest,
) -> Result<DeleteActivityExecutionResponse, Error> {
    let (workflow, run) = target_run(call, &request.activity_id, &request.run_id)?;
    frontend.execute(workflow, run, io::Call::Delete).await?;
    Ok(DeleteActivityExecutionResponse::default())
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListActivityExecutionsRequest,
) -> Result<ListActivityExecutionsResponse, Error> {
    let query = filter::parse_activities(&request.query, names(call).at(frontend.now())).map_err(Error::invalid)?;
    let page = standalone::list(frontend, call, &query, request.page_size, &request.next_page_token).await?;
    let Page { records, next } = page;
    let executions = records.into_iter().map(|record| entry(record, call)).collect();
    Ok(ListActivityExecutionsResponse { executions, next_page_token: next })
}

pub(crate) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    request: CountActivityExecutionsRequest,
) -> Result<CountActivityExecutionsResponse, Error> {
    let query = filter::parse_activities(&request.query, names(call).at(frontend.now())).map_err(Error::invalid)?;
    let counted = standalone::count(frontend, call, &query).await?;
    let group =
        |group: proto::temporal::api::workflowservice::v1::count_workflow_executions_response::AggregationGroup| {
            AggregationGroup { group_values: group.group_values, count: group.count }
        };
    Ok(CountActivityExecutionsResponse {
        count: counted.count,
        groups: counted.groups.into_iter().map(group).collect(),
    })
}

fn workflow(call: Call<'_>, id: &str) -> WorkflowKey {
    WorkflowKey { namespace: call.id(), workflow: activity::workflow_id(id).as_str().into() }
}

/// The run of an activity that a request names.
fn target_run(call: Call<'_>, id: &str, run: &str) -> Result<(WorkflowKey, Option<RunId>), Error> {
    if id.is_empty() {
        return Err(Error::invalid("activity ID is required"));
    }
    Ok((workflow(call, id), run_id(run)?))
}

impl Described for DescribeActivityExecutionResponse {
    const CALL: io::Call = io::Call::DescribeActivityExecution;

    fn from_response(response: Response) -> Result<Self, Error> {
        if let Response::DescribedActivity(described) = response { Ok(*described) } else { Err(unexpected(&response)) }
    }

    fn run_id(&self) -> &str {
        &self.run_id
    }

    fn transitions(&self) -> i64 {
        self.info.as_ref().map_or(0, |info| info.state_transition_count)
    }
}

/// Converts a visibility record to an activity list entry.
fn entry(record: VisibilityRecord, call: Call<'_>) -> ActivityExecutionListInfo {
    let attributes = SearchAttributes::decode(record.search_attributes).unwrap_or_default();
    let status = match WorkflowExecutionStatus::try_from(record.status).unwrap_or_default() {
        WorkflowExecutionStatus::TimedOut => ActivityExecutionStatus::TimedOut,
        WorkflowExecutionStatus::Paused => ActivityExecutionStatus::Paused,
        // The other statuses have the same numbers in both enums.
        status => ActivityExecutionStatus::try_from(i32::from(status)).unwrap_or_default(),
    };
    ActivityExecutionListInfo {
        activity_id: public_id(record.run.workflow.workflow.as_str(), activity::PREFIX),
        run_id: record.run.run.to_string(),
        activity_type: Some(ActivityType { name: record.workflow_type }),
        schedule_time: Some(record.start_time.into()),
        close_time: record.close_time.map(Into::into),
        status: status.into(),
        search_attributes: Some(visible_attributes(attributes, names(call))),
        task_queue: record.task_queue,
        state_transition_count: record.state_transitions,
        execution_duration: record.close_time.map(|closed| proto_duration(closed.since(record.execution_time))),
        execution_time: Some(record.execution_time.into()),
        ..ActivityExecutionListInfo::default()
    }
}
