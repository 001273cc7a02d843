//! Standalone Nexus operations, which have no workflow. The core stores each as a run of its own.

use prost::Message;
use proto::{
    meridian::activity::v1::Order,
    temporal::api::{
        common::v1::SearchAttributes,
        enums::v1::{NexusOperationWaitStage as Stage, WorkflowExecutionStatus},
        nexus::v1::NexusOperationExecutionListInfo,
        nexus::v1::PropagatedSerializationContext,
        workflowservice::v1::{
            self as api, DescribeNexusOperationExecutionResponse as Description,
            count_nexus_operation_executions_response::AggregationGroup,
            describe_nexus_operation_execution_response::Outcome, poll_nexus_operation_execution_response as polled,
        },
    },
};
use replicator::{
    ids::{RunId, WorkflowKey},
    io::{self, Response, VisibilityRecord},
    nexus,
    search::value::visible_attributes,
    time::proto_duration,
};
use store::visibility::filter;

use super::{
    Call,
    standalone::{self, Described, read_changed, read_when, run_id},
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
    mut request: api::StartNexusOperationExecutionRequest,
) -> Result<api::StartNexusOperationExecutionResponse, Error> {
    let (workflow, _) = target_run(call, &request.operation_id, "")?;
    validation::standalone_operation(&request, call.sizes)?;
    validation::callbacks(
        &mut request.completion_callbacks,
        &frontend.allowed_destinations,
        &call.namespace.name,
        call.sizes,
    )?;
    let request = io::Call::StartOperation(Box::new(request));
    let started = standalone::start(frontend, workflow, request, Error::for_operation).await?;
    Ok(api::StartNexusOperationExecutionResponse { run_id: started.run_id, started: started.started })
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DescribeNexusOperationExecutionRequest,
) -> Result<api::DescribeNexusOperationExecutionResponse, Error> {
    let named = target_run(call, &request.operation_id, &request.run_id)?;
    let changed: Option<Description> = read_changed(frontend, call, named, &request.long_poll_token).await?;
    let Some(mut described) = changed else { return Ok(Default::default()) };
    described.long_poll_token = described.token();
    described.input.take_if(|_| !request.include_input);
    described.outcome.take_if(|_| !request.include_outcome);
    if let Some(info) = &mut described.info {
        info.search_attributes = info.search_attributes.take().map(|found| visible_attributes(found, names(call)));
    }
    Ok(described)
}

/// Waits until the operation has started or closed.
pub(crate) async fn poll(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::PollNexusOperationExecutionRequest,
) -> Result<api::PollNexusOperationExecutionResponse, Error> {
    let named = target_run(call, &request.operation_id, &request.run_id)?;
    let stage = Stage::try_from(request.wait_stage).map_err(|_| Error::invalid("unsupported wait_stage"))?;
    let has_started =
        |described: &Description| described.info.as_ref().is_some_and(|info| !info.operation_token.is_empty());
    let has_reached_stage =
        |described: &Description| described.outcome.is_some() || stage == Stage::Started && has_started(described);
    let Some(described) = read_when(frontend, call, named, has_reached_stage).await? else {
        return Ok(Default::default());
    };
    let info = described.info.unwrap_or_default();
    let context =
        PropagatedSerializationContext { endpoint: info.endpoint, service: info.service, operation: info.operation };
    Ok(api::PollNexusOperationExecutionResponse {
        propagated_nexus_serialization_context: Some(context),
        run_id: described.run_id,
        wait_stage: if described.outcome.is_some() { Stage::Closed } else { Stage::Started }.into(),
        operation_token: info.operation_token,
        outcome: described.outcome.map(|outcome| match outcome {
            Outcome::Result(result) => polled::Outcome::Result(result),
            Outcome::Failure(failure) => polled::Outcome::Failure(failure),
        }),
    })
}

pub(crate) async fn request_cancel(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::RequestCancelNexusOperationExecutionRequest,
) -> Result<api::RequestCancelNexusOperationExecutionResponse, Error> {
    let (workflow, run) = target_run(call, &request.operation_id, &request.run_id)?;
    let order = command(frontend, call, request.request_id, request.identity, request.reason)?;
    frontend.execute(workflow, run, io::Call::CancelOperation(order)).await.map(|()| Default::default())
}

pub(crate) async fn terminate(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::TerminateNexusOperationExecutionRequest,
) -> Result<api::TerminateNexusOperationExecutionResponse, Error> {
    let (workflow, run) = target_run(call, &request.operation_id, &request.run_id)?;
    let order = command(frontend, call, request.request_id, request.identity, request.reason)?;
    frontend.execute(workflow, run, io::Call::TerminateOperation(order)).await.map(|()| Default::default())
}

pub(crate) async fn delete(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DeleteNexusOperationExecutionRequest,
) -> Result<api::DeleteNexusOperationExecutionResponse, Error> {
    let (workflow, run) = target_run(call, &request.operation_id, &request.run_id)?;
    frontend.execute(workflow, run, io::Call::Delete).await.map(|()| Default::default())
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::ListNexusOperationExecutionsRequest,
) -> Result<api::ListNexusOperationExecutionsResponse, Error> {
    let query = filter::parse_operations(&request.query, names(call).at(frontend.now())).map_err(Error::invalid)?;
    let page = standalone::list(frontend, call, &query, request.page_size, &request.next_page_token).await?;
    let operations = page.records.into_iter().map(|record| entry(record, call)).collect();
    Ok(api::ListNexusOperationExecutionsResponse { operations, next_page_token: page.next })
}

pub(crate) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::CountNexusOperationExecutionsRequest,
) -> Result<api::CountNexusOperationExecutionsResponse, Error> {
    let query = filter::parse_operations(&request.query, names(call).at(frontend.now())).map_err(Error::invalid)?;
    let counted = standalone::count(frontend, call, &query).await?;
    let groups = counted
        .groups
        .into_iter()
        .map(|group| AggregationGroup { group_values: group.group_values, count: group.count });
    Ok(api::CountNexusOperationExecutionsResponse { count: counted.count, groups: groups.collect() })
}

/// The run of an operation that a request names.
fn target_run(call: Call<'_>, id: &str, run: &str) -> Result<(WorkflowKey, Option<RunId>), Error> {
    validation::operation_id(id, call.sizes)?;
    Ok((WorkflowKey { namespace: call.id(), workflow: nexus::workflow_id(id).as_str().into() }, run_id(run)?))
}

fn command(
    frontend: &Frontend,
    call: Call<'_>,
    request_id: String,
    identity: String,
    reason: String,
) -> Result<Box<Order>, Error> {
    validation::command_fields(&request_id, &identity, &reason, call.sizes)?;
    let request_id = if request_id.is_empty() { frontend.fresh_id() } else { request_id };
    Ok(Box::new(Order { request_id, identity, reason }))
}

impl Described for Description {
    const CALL: io::Call = io::Call::DescribeOperation;

    fn from_response(response: Response) -> Result<Self, Error> {
        if let Response::DescribedOperation(described) = response { Ok(*described) } else { Err(unexpected(&response)) }
    }

    fn run_id(&self) -> &str {
        &self.run_id
    }

    fn transitions(&self) -> i64 {
        self.info.as_ref().map_or(0, |info| info.state_transition_count)
    }
}

/// Converts a visibility record to an operation list entry.
fn entry(record: VisibilityRecord, call: Call<'_>) -> NexusOperationExecutionListInfo {
    let attributes = SearchAttributes::decode(record.search_attributes).unwrap_or_default();
    NexusOperationExecutionListInfo {
        operation_id: record.run.workflow.workflow.as_str().strip_prefix(nexus::PREFIX).unwrap_or_default().into(),
        run_id: record.run.run.to_string(),
        endpoint: record.root.unwrap_or_default().workflow_id,
        service: record.task_queue,
        operation: record.workflow_type,
        schedule_time: Some(record.start_time.into()),
        close_time: record.close_time.map(Into::into),
        status: nexus::status(WorkflowExecutionStatus::try_from(record.status).unwrap_or_default()).into(),
        search_attributes: Some(visible_attributes(attributes, names(call))),
        state_transition_count: record.state_transitions,
        execution_duration: record.close_time.map(|closed| proto_duration(closed.since(record.start_time))),
        ..NexusOperationExecutionListInfo::default()
    }
}
