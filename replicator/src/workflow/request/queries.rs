//! Buffered queries: queries that wait for a workflow task.
//!
//! They wait in memory, even for a delayed first task. The next task that starts carries them, and its completion
//! returns the results. When no task follows a completion, the remaining callers are told to query a worker directly.

use alloc::{
    boxed::Box,
    collections::BTreeMap,
    string::{String, ToString},
};

use proto::temporal::api::{
    enums::v1::QueryResultType,
    query::v1::{WorkflowQuery, WorkflowQueryResult},
    workflowservice::v1::QueryWorkflowResponse,
};

use super::view;
use crate::{
    ids::{EventId, RunId},
    io::{DirectQuery, Failure, QueryResults, Reply, RequestId, Response},
    workflow::{
        MutableState,
        transaction::draft::{BufferedQuery, Draft, Run, Transition},
    },
};

/// Buffer a query for the next workflow task.
pub(super) fn buffer(transition: &mut Transition<'_>, request: RequestId, query: WorkflowQuery) {
    let id = transition.entropy.uuid().to_string();
    transition.run.queries.insert(id, BufferedQuery { request, query, sent_with: None });
}

/// Attach all buffered queries to the task that has just started.
pub(super) fn send(run: &mut Run) {
    let started = started_event(run);
    for query in run.queries.values_mut() {
        query.sent_with = started;
    }
}

/// The queries that the started task carries.
pub(super) fn sent(run: &Run) -> BTreeMap<String, WorkflowQuery> {
    let started = started_event(run);
    let carried = run.queries.iter().filter(|(_, query)| query.sent_with.is_some() && query.sent_with == started);
    carried.map(|(id, query)| (id.clone(), query.query.clone())).collect()
}

/// Reply with the results that came with a completion. Queries without a result keep waiting.
pub(super) fn deliver_results(
    run: &mut Run,
    results: &QueryResults,
    size_limit: usize,
    replies: &mut alloc::vec::Vec<(RequestId, Reply)>,
) {
    for (id, result) in results {
        // A result may arrive after its caller has gone.
        if let Some(query) = run.queries.remove(id) {
            replies.push((query.request, reply(result, size_limit)));
        }
    }
    for query in run.queries.values_mut() {
        query.sent_with = None;
    }
}

/// Release the queries that no workflow task will answer.
pub(super) fn release_queries(draft: &mut Draft<'_>, run: RunId) {
    let Some(entry) = draft.runs.get_mut(&run) else { return };
    let is_awaited = entry.state.workflow_task.pending.is_some() || entry.state.execution.backoff_pending;
    if entry.queries.is_empty() || (entry.state.is_open() && is_awaited) {
        return;
    }
    let released = core::mem::take(&mut entry.queries);
    let state = &entry.state;
    draft.replies.extend(released.into_values().map(|waiting| {
        let reply = check_ready(state).map(|()| Response::QueryDirectly(Box::new(direct(state))));
        (waiting.request, reply)
    }));
}

/// Reject the query when no worker can answer it for this run, now or soon.
pub(super) fn check_ready(state: &MutableState) -> Result<(), Failure> {
    let not_ready = |text: &str| Err(Failure::WorkflowNotReady(text.into()));
    let has_completed = state.workflow_task.last_completed_started > EventId::NONE;
    if has_completed && !state.execution.is_running() {
        return Ok(());
    }
    match &state.workflow_task.pending {
        _ if !state.is_open() => not_ready("Workflow execution closed before WorkflowTaskStarted event"),
        Some(task) if task.attempt >= FAILING_ATTEMPT => {
            not_ready("Unable to query workflow due to Workflow Task in failed state.")
        }
        None if !has_completed => not_ready("Workflow task is not scheduled yet."),
        _ => Ok(()),
    }
}

/// A query to send directly to a worker, without a workflow task.
pub(super) fn direct(state: &MutableState) -> DirectQuery {
    DirectQuery {
        view: view::view(state),
        workflow_type: state.execution.start.workflow_type().into(),
        task_queue: state.execution.start.task_queue().into(),
        previous_started: state.workflow_task.last_completed_started,
        sticky: state.local.sticky.as_ref().map(|sticky| (sticky.task_queue.clone(), sticky.schedule_to_start)),
        affinity: state.affinity_of_task(),
    }
}

fn started_event(run: &Run) -> Option<EventId> {
    let task = run.state.workflow_task.pending.as_ref()?;
    task.started.as_ref().map(|start| start.event)
}

fn reply(result: &WorkflowQueryResult, size_limit: usize) -> Reply {
    let size = result.answer.as_ref().map_or(0, prost::Message::encoded_len);
    if size_limit < size {
        let message = alloc::format!(
            "Blob data size exceeds limit. The query result has {size} bytes, and {size_limit} are allowed."
        );
        return Err(Failure::QueryFailed { message, failure: None });
    }
    if result.result_type() == QueryResultType::Answered {
        let response =
            QueryWorkflowResponse { query_result: result.answer.clone(), ..QueryWorkflowResponse::default() };
        return Ok(Response::Queried(Box::new(response)));
    }
    Err(Failure::QueryFailed { message: result.error_message.clone(), failure: result.failure.clone().map(Box::new) })
}

/// From this attempt on, a workflow task is expected to keep failing.
pub(super) const FAILING_ATTEMPT: i32 = 3;
