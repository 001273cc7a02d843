//! Visibility: lists and counts runs.

use bytes::Bytes;
use proto::temporal::api::{
    common::v1::Payload,
    enums::v1::WorkflowExecutionStatus as Status,
    filter::v1::{StartTimeFilter, StatusFilter, WorkflowExecutionFilter, WorkflowTypeFilter},
    workflow::v1::WorkflowExecutionInfo,
    workflowservice::v1::{
        CountWorkflowExecutionsRequest, CountWorkflowExecutionsResponse, ListClosedWorkflowExecutionsRequest,
        ListClosedWorkflowExecutionsResponse, ListOpenWorkflowExecutionsRequest, ListOpenWorkflowExecutionsResponse,
        ListWorkflowExecutionsRequest, ListWorkflowExecutionsResponse, ScanWorkflowExecutionsRequest,
        ScanWorkflowExecutionsResponse, count_workflow_executions_response::AggregationGroup,
        list_closed_workflow_executions_request::Filters as ClosedFilters,
        list_open_workflow_executions_request::Filters as OpenFilters,
    },
};
use replicator::{
    io::{Failure, VisibilityRecord},
    search::{Names, value::visible_attributes},
    time::Timestamp,
};
use store::visibility::{
    Count, Page, VisibilityError,
    filter::{self, Query},
};

use super::Call;
use crate::{
    errors::{Error, camel_case},
    frontend::Frontend,
};

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListWorkflowExecutionsRequest,
) -> Result<ListWorkflowExecutionsResponse, Error> {
    let (executions, next_page_token) =
        page(frontend, call, &request.query, request.page_size, &request.next_page_token).await?;
    Ok(ListWorkflowExecutionsResponse { executions, next_page_token })
}

pub(crate) async fn scan(
    frontend: &Frontend,
    call: Call<'_>,
    request: ScanWorkflowExecutionsRequest,
) -> Result<ScanWorkflowExecutionsResponse, Error> {
    let (executions, next_page_token) =
        page(frontend, call, &request.query, request.page_size, &request.next_page_token).await?;
    Ok(ScanWorkflowExecutionsResponse { executions, next_page_token })
}

pub(crate) async fn list_open(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListOpenWorkflowExecutionsRequest,
) -> Result<ListOpenWorkflowExecutionsResponse, Error> {
    let query = open_query(&request)?;
    let (executions, next_page_token) =
        page(frontend, call, &query, request.maximum_page_size, &request.next_page_token).await?;
    Ok(ListOpenWorkflowExecutionsResponse { executions, next_page_token })
}

pub(crate) async fn list_closed(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListClosedWorkflowExecutionsRequest,
) -> Result<ListClosedWorkflowExecutionsResponse, Error> {
    let query = closed_query(&request)?;
    let (executions, next_page_token) =
        page(frontend, call, &query, request.maximum_page_size, &request.next_page_token).await?;
    Ok(ListClosedWorkflowExecutionsResponse { executions, next_page_token })
}

pub(crate) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    request: CountWorkflowExecutionsRequest,
) -> Result<CountWorkflowExecutionsResponse, Error> {
    let query = parse(frontend, &request.query, call)?;
    let counted = frontend.visibility.count(call.id(), &query).await.map_err(visibility_error)?;
    Ok(counts(counted))
}

async fn page(
    frontend: &Frontend,
    call: Call<'_>,
    query: &str,
    size: i32,
    token: &[u8],
) -> Result<(Vec<WorkflowExecutionInfo>, Bytes), Error> {
    // For the store, zero means "as many as fit".
    let size = usize::try_from(size).unwrap_or(0);
    let query = parse(frontend, query, call)?;
    let Page { records, next } =
        frontend.visibility.list(call.id(), &query, size, token).await.map_err(visibility_error)?;
    let names = names(call);
    Ok((records.into_iter().map(|record| info(record, names)).collect(), next))
}

/// The search attribute names of the call's namespace.
pub(super) fn names(call: Call<'_>) -> Names<'_> {
    Names::new(&call.namespace.extra_config.search_attribute_aliases)
}

pub(super) fn parse(frontend: &Frontend, query: &str, call: Call<'_>) -> Result<Query, Error> {
    filter::parse(query, names(call).at(frontend.now())).map(filter::only_workflows).map_err(Error::invalid)
}

pub(super) fn visibility_error(error: VisibilityError) -> Error {
    match error {
        VisibilityError::InvalidArgument(message) => Error::invalid(message),
        VisibilityError::Unavailable(cause) => Failure::Unavailable(cause.to_string()).into(),
    }
}

/// Converts a visibility record to an execution info.
pub(super) fn info(record: VisibilityRecord, names: Names<'_>) -> WorkflowExecutionInfo {
    let info = store::visibility::info(record);
    WorkflowExecutionInfo {
        search_attributes: info.search_attributes.map(|all| visible_attributes(all, names)),
        ..info
    }
}

/// Converts a count to a response, with each group's status name encoded as a search attribute.
pub(super) fn counts(count: Count) -> CountWorkflowExecutionsResponse {
    let groups = count.groups.unwrap_or_default().into_iter().map(|(status, count)| {
        let name = Status::try_from(status).unwrap_or_default();
        let name = camel_case(name.as_str_name(), "WORKFLOW_EXECUTION_STATUS_");
        let metadata = [("encoding", "json/plain"), ("type", "Keyword")];
        let value = Payload {
            metadata: metadata.map(|(key, value)| (key.to_owned(), Bytes::from_static(value.as_bytes()))).into(),
            data: format!("\"{name}\"").into(),
            ..Default::default()
        };
        AggregationGroup { group_values: vec![value], count }
    });
    CountWorkflowExecutionsResponse { count: count.total, groups: groups.collect() }
}

/// Translates a request for open runs to a visibility query.
fn open_query(request: &ListOpenWorkflowExecutionsRequest) -> Result<String, Error> {
    let mut terms = vec!["ExecutionStatus = 'Running'".to_owned()];
    terms.extend(range("StartTime", request.start_time_filter.as_ref())?);
    match &request.filters {
        Some(OpenFilters::ExecutionFilter(filter)) => terms.extend(execution_terms(filter)?),
        Some(OpenFilters::TypeFilter(filter)) => terms.extend(type_term(filter)?),
        None => {}
    }
    Ok(terms.join(" AND "))
}

/// Translates a request for closed runs to a visibility query. The API's start time filter applies to the close time.
fn closed_query(request: &ListClosedWorkflowExecutionsRequest) -> Result<String, Error> {
    let mut terms = vec!["ExecutionStatus != 'Running'".to_owned()];
    terms.extend(range("CloseTime", request.start_time_filter.as_ref())?);
    match &request.filters {
        Some(ClosedFilters::ExecutionFilter(filter)) => terms.extend(execution_terms(filter)?),
        Some(ClosedFilters::TypeFilter(filter)) => terms.extend(type_term(filter)?),
        Some(ClosedFilters::StatusFilter(filter)) => terms.push(status_term(filter)?),
        None => {}
    }
    Ok(terms.join(" AND "))
}

fn range(attribute: &str, filter: Option<&StartTimeFilter>) -> Result<Option<String>, Error> {
    let Some(filter) = filter else { return Ok(None) };
    let earliest = filter.earliest_time.as_ref().map_or(Timestamp::ZERO, Timestamp::from);
    let latest = filter.latest_time.as_ref().map_or(Timestamp::MAX, Timestamp::from);
    if latest < earliest {
        return Err(Error::invalid("EarliestTime in StartTimeFilter should not be larger than LatestTime."));
    }
    Ok(Some(format!("{attribute} BETWEEN {} AND {}", earliest.0.max(0), latest.0.max(0))))
}

fn execution_terms(filter: &WorkflowExecutionFilter) -> Result<Vec<String>, Error> {
    let mut terms = Vec::new();
    for (attribute, value) in [("WorkflowId", &filter.workflow_id), ("RunId", &filter.run_id)] {
        if !value.is_empty() {
            terms.push(format!("{attribute} = {}", literal(value)?));
        }
    }
    Ok(terms)
}

fn type_term(filter: &WorkflowTypeFilter) -> Result<Option<String>, Error> {
    if filter.name.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!("WorkflowType = {}", literal(&filter.name)?)))
}

fn status_term(filter: &StatusFilter) -> Result<String, Error> {
    match filter.status() {
        Status::Unspecified | Status::Running => {
            Err(Error::invalid("StatusFilter must be specified and must be not Running."))
        }
        status => {
            let name = camel_case(status.as_str_name(), "WORKFLOW_EXECUTION_STATUS_");
            Ok(format!("ExecutionStatus = '{name}'"))
        }
    }
}

/// Quotes a value, doubling quotes and backslashes.
fn literal(value: &str) -> Result<String, Error> {
    Ok(format!("'{}'", value.replace('\\', "\\\\").replace('\'', "''")))
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::common::v1::SearchAttributes;
    use replicator::ids::{NamespaceId, RunId, RunKey, WorkflowKey};

    use super::*;

    #[test]
    fn filters_become_queries() {
        let time = |seconds| Some(prost_types::Timestamp { seconds, nanos: 0 });
        let filter = |from, to| Some(StartTimeFilter { earliest_time: time(from), latest_time: time(to) });
        let open = |start_time_filter, filters| {
            open_query(&ListOpenWorkflowExecutionsRequest { start_time_filter, filters, ..Default::default() })
        };
        let closed = |start_time_filter, filters| {
            closed_query(&ListClosedWorkflowExecutionsRequest { start_time_filter, filters, ..Default::default() })
        };
        let check = |query: Result<String, Error>, expected: Result<&str, &str>| {
            let query = query.map_err(|error| tonic::Status::from(error).message().to_owned());
            assert_eq!(query.as_deref().map_err(String::as_str), expected);
        };
        check(open(None, None), Ok("ExecutionStatus = 'Running'"));
        check(
            open(filter(1, 2), None),
            Ok("ExecutionStatus = 'Running' AND StartTime BETWEEN 1000000000 AND 2000000000"),
        );
        let reversed = Err("EarliestTime in StartTimeFilter should not be larger than LatestTime.");
        check(open(filter(5, 1), None), reversed);
        check(closed(filter(5, 1), None), reversed);
        let execution = WorkflowExecutionFilter { workflow_id: "it's".into(), run_id: String::new() };
        check(
            open(None, Some(OpenFilters::ExecutionFilter(execution))),
            Ok("ExecutionStatus = 'Running' AND WorkflowId = 'it''s'"),
        );
        let kind = WorkflowTypeFilter { name: "order".into() };
        check(
            closed(None, Some(ClosedFilters::TypeFilter(kind))),
            Ok("ExecutionStatus != 'Running' AND WorkflowType = 'order'"),
        );
        let status = |status: Status| Some(ClosedFilters::StatusFilter(StatusFilter { status: status.into() }));
        check(
            closed(None, status(Status::ContinuedAsNew)),
            Ok("ExecutionStatus != 'Running' AND ExecutionStatus = 'ContinuedAsNew'"),
        );
        let refused = Err("StatusFilter must be specified and must be not Running.");
        check(closed(None, status(Status::Running)), refused);
        check(closed(None, status(Status::Unspecified)), refused);
    }

    #[test]
    fn groups_are_named_as_search_attributes() {
        let counted = counts(Count { total: 3, groups: Some(vec![(1, 2), (6, 1)]) });
        let names: Vec<_> = counted.groups.iter().map(|group| group.group_values[0].data.clone()).collect();
        assert_eq!(names, [&b"\"Running\""[..], b"\"ContinuedAsNew\""]);
        assert_eq!(counted.groups[0].group_values[0].metadata["type"], "Keyword");
        assert_eq!((counted.count, counted.groups[1].count), (3, 1));
        assert!(counts(Count { total: 3, groups: None }).groups.is_empty());
    }

    #[test]
    fn a_visibility_record_becomes_an_execution_info() {
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: "w".into() };
        let record = VisibilityRecord {
            run: RunKey { workflow, run: RunId::from_bytes([2; 16]) },
            workflow_type: "order".into(),
            task_queue: "orders".into(),
            status: Status::Completed.into(),
            start_time: Timestamp::from_millis(1000),
            execution_time: Timestamp::from_millis(2000),
            close_time: Some(Timestamp::from_millis(5000)),
            history_length: 11,
            history_size: 700,
            state_transitions: 6,
            memo: Bytes::new(),
            search_attributes: Bytes::from_static(b"\xff"),
            parent: None,
            root: None,
        };
        let converted = info(record, Names::new(&std::collections::BTreeMap::new()));
        assert_eq!(converted.execution.unwrap().workflow_id, "w");
        assert_eq!(converted.execution_duration.unwrap().seconds, 3);
        assert_eq!(converted.search_attributes, Some(SearchAttributes::default()));
        assert_eq!((converted.history_length, converted.task_queue.as_str()), (11, "orders"));
    }
}
