//! Queries that wait for a workflow task.
//!
//! They wait in memory, also for a first task that is delayed. The next task that starts takes them along, and its
//! completion brings the answers. When no task follows a completion, the remaining callers are told to ask a worker
//! directly.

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

use super::query;
use crate::{
    ids::{EventId, RunId},
    io::{Failure, QueryResults, Reply, RequestId, Response},
    workflow::transaction::draft::{BufferedQuery, Draft, Run, Transition},
};

/// Let a query wait for the next workflow task.
pub(super) fn buffer(transition: &mut Transition<'_>, request: RequestId, query: WorkflowQuery) {
    let id = transition.entropy.uuid().to_string();
    transition.run.queries.insert(id, BufferedQuery { request, query, sent_with: None });
}

/// The task that was just started takes all queries along.
pub(super) fn send(run: &mut Run) {
    let started = started_event(run);
    for query in run.queries.values_mut() {
        query.sent_with = started;
    }
}

/// The queries that the started task took along.
pub(super) fn sent(run: &Run) -> BTreeMap<String, WorkflowQuery> {
    let started = started_event(run);
    let carried = run.queries.iter().filter(|(_, query)| query.sent_with.is_some() && query.sent_with == started);
    carried.map(|(id, query)| (id.clone(), query.query.clone())).collect()
}

/// Take the answers that came with a completion. Queries without an answer wait on.
pub(super) fn answer(run: &mut Run, results: &QueryResults, replies: &mut alloc::vec::Vec<(RequestId, Reply)>) {
    for (id, result) in results {
        // A query may be answered after its caller has gone.
        if let Some(query) = run.queries.remove(id) {
            replies.push((query.request, reply(result)));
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
        let reply = query::check_ready(state).map(|()| Response::QueryDirectly(Box::new(query::direct(state))));
        (waiting.request, reply)
    }));
}

fn started_event(run: &Run) -> Option<EventId> {
    let task = run.state.workflow_task.pending.as_ref()?;
    task.started.as_ref().map(|start| start.event)
}

fn reply(result: &WorkflowQueryResult) -> Reply {
    if result.result_type() == QueryResultType::Answered {
        let response =
            QueryWorkflowResponse { query_result: result.answer.clone(), ..QueryWorkflowResponse::default() };
        return Ok(Response::Queried(Box::new(response)));
    }
    Err(Failure::QueryFailed { message: result.error_message.clone(), failure: result.failure.clone().map(Box::new) })
}
