//! Reads archived runs.

use archive::EventSelection;
use proto::temporal::api::{
    enums::v1::HistoryEventFilterType as Filter,
    workflowservice::v1::{
        GetWorkflowExecutionHistoryRequest, ListArchivedWorkflowExecutionsRequest,
        ListArchivedWorkflowExecutionsResponse,
    },
};
use replicator::{history::event::Attributes, ids::RunKey, io::Failure};

use super::{Call, close_event, history, visibility};
use crate::{errors::Error, frontend::Frontend, response::HistoryPage, validation};

/// Prefix of the page tokens of archived histories.
const TOKEN_PREFIX: &str = "archived ";

/// Reads a history from the store, falling back to the archive.
pub(crate) async fn history(
    frontend: &Frontend,
    call: Call<'_>,
    request: GetWorkflowExecutionHistoryRequest,
) -> Result<HistoryPage, Error> {
    let parse_position = |token: &[u8]| {
        let (version, byte) = str::from_utf8(token).ok()?.strip_prefix(TOKEN_PREFIX)?.split_once(' ')?;
        version.parse().ok().zip(byte.parse().ok())
    };
    let from = parse_position(&request.next_page_token);
    let missing = match from {
        Some(_) => Failure::NotFound("the archive has no such history".into()),
        None => match history::forward(frontend, call, &request).await {
            // Only for the first page: a reader that already has pages from the store would get them again.
            Err(Error::Refused(missing @ Failure::NotFound(_))) if request.next_page_token.is_empty() => missing,
            result => return result,
        },
    };
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    let (Some(archives), Some(run), false) = (&frontend.archives, run, request.skip_archival) else {
        return Err(missing.into());
    };
    let selection = match request.history_event_filter_type() {
        Filter::CloseEvent => EventSelection::Last,
        _ => EventSelection::Page(validation::page_size(request.maximum_page_size), from),
    };
    let key = RunKey { workflow, run };
    let found = Box::pin(archives.history(call.namespace, &key, selection)).await;
    let found = found.map_err(|cause| Failure::Unavailable(cause.0))?.ok_or(missing)?;
    let next_page_token =
        found.next.map(|(version, byte)| format!("{TOKEN_PREFIX}{version} {byte}")).unwrap_or_default().into();
    let mut page = HistoryPage { next_page_token, archived: true, ..HistoryPage::default() };
    let is_result = request.history_event_filter_type() == Filter::CloseEvent;
    let first_event = if is_result {
        let start = Box::pin(archives.history(call.namespace, &key, EventSelection::Page(1, None))).await;
        start.map_err(|cause| Failure::Unavailable(cause.0))?.and_then(|start| start.events.into_iter().next())
    } else {
        found.events.first().cloned()
    };
    if let Some(Attributes::WorkflowExecutionStartedEventAttributes(started)) = first_event.and_then(|it| it.attributes)
    {
        page.serialization_context = started.propagated_nexus_serialization_context.map(Box::new);
    }
    let shown = |event| if is_result { close_event::for_caller(call.caller, event) } else { event };
    page.history.extend(&Vec::from_iter(found.events.into_iter().map(shown)));
    Ok(page)
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListArchivedWorkflowExecutionsRequest,
) -> Result<ListArchivedWorkflowExecutionsResponse, Error> {
    let archives = frontend
        .archives
        .as_ref()
        .ok_or_else(|| Error::invalid("Cluster is not configured for visibility archival."))?;
    let (query, size) =
        (visibility::parse(frontend, &request.query, call)?, usize::try_from(request.page_size).unwrap_or(0));
    let page = archives
        .list(call.namespace, &query, size, &request.next_page_token)
        .await
        .map_err(visibility::visibility_error)?;
    let executions = page.records.into_iter().map(|record| visibility::info(record, visibility::names(call))).collect();
    Ok(ListArchivedWorkflowExecutionsResponse { executions, next_page_token: page.next })
}
