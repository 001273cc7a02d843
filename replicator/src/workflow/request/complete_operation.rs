//! A handler reports the outcome of a Nexus operation.

use alloc::vec::Vec;
use core::time::Duration;

use proto::meridian::nexus::v1::{Completion, Reference};

use crate::{
    ids::{EventId, RunId},
    io::{Failure, Request, Response},
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{conflicts::failover, nexus::lost_handlers, transaction::draft::Draft},
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    reference: &Reference,
    completion: &Completion,
) -> Result<Response, Failure> {
    let scheduled = EventId(reference.event_id);
    let waits = |run: &RunId| {
        let state = &draft.runs[run].state;
        state.execution.is_running() && state.operations.by_request_id(scheduled, &reference.request_id).is_some()
    };
    // After a reset, the new run continues the operation.
    let Some(run) = draft.resolve(None).filter(waits) else {
        return Err(match may_still_arrive(draft, request, reference, completion) {
            true => Failure::WorkflowNotReady("the operation has not reached this cluster since a failover".into()),
            false => Failure::NotFound("operation not found".into()),
        });
    };
    let mut transition = draft.transition(run).expect("the run is loaded");
    failover::on_version_change(&mut transition);
    // The completion may arrive before the response to the start request.
    let since = completion.start_time.map_or(transition.now, Timestamp::from);
    transition.start_operation(scheduled, completion.operation_token.clone(), completion.links.clone(), since);
    // A rewind must find the workflow whose outcome this is, also if the handler's response did not name it.
    let operation = transition.run.state.operations.get(scheduled);
    let names_handler = operation.is_some_and(|it| it.start.is_none() || lost_handlers::handler_of(it).is_some());
    let is_link_needed = !names_handler && lost_handlers::linked_handler(&completion.links).is_some();
    let links = if is_link_needed { completion.links.clone() } else { Vec::new() };
    transition.end_operation(scheduled, completion.outcome.clone().unwrap_or_default(), links);
    Ok(Response::Done)
}

/// Whether the operation was scheduled in another cluster and may become pending here once that cluster's events
/// arrive.
fn may_still_arrive(draft: &Draft<'_>, request: &Request, reference: &Reference, completion: &Completion) -> bool {
    let scheduled =
        VersionHistoryItem { event_id: EventId(reference.event_id), version: FailoverVersion(reference.version) };
    let state = request.run.and_then(|run| draft.runs.get(&run)).map(|run| &run.state);
    let is_known = state
        .is_some_and(|state| !state.execution.is_zombie() && state.histories.current().versions.contains(scheduled));
    let is_recent =
        completion.close_time.is_none_or(|closed| draft.now < Timestamp::from(closed) + REPLICATION_WAIT_TIMEOUT);
    let has_failed_over = scheduled.version != draft.assignment.version;
    let has_all_writes = scheduled.version < draft.assignment.version
        && draft.namespace.peers(draft.topology).all(|peer| draft.is_quiesced(peer))
        && draft.peers.are_former_members_quiesced(draft.namespace, &draft.key.workflow);
    has_failed_over && !has_all_writes && !is_known && is_recent
}

/// How long after the operation's close the handler is still asked to retry.
const REPLICATION_WAIT_TIMEOUT: Duration = Duration::from_secs(3 * 86_400);
