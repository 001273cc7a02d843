//! Answers the caller of a Nexus operation that asks for its handler after a failover (`nexus/lost_handlers.rs`).

use proto::meridian::errand::v1::AskHandler;

use super::{Handled, find, update_options::is_attached};
use crate::{
    history::EventRange,
    ids::RunId,
    io::{Failure, Request, Response},
    workflow::transaction::{
        draft::Draft,
        postponed::{Need, Postponed},
    },
};

/// An open handler will call back. A closed one calls back again, because the caller may have lost the completion.
pub(super) fn handle(draft: &mut Draft<'_>, request: &Request, body: &AskHandler) -> Result<Handled, Failure> {
    let done = Ok(Handled::Replied(Response::Done));
    let Some(id) = find_handler(draft, request, body) else {
        // A handler that an operator has deleted is not started again.
        let is_deleted = draft.erased.deleted_clock.is_some() || draft.runs.values().any(|run| run.state.is_deleted());
        return if is_deleted { done } else { Err(find::missing(request)) };
    };
    let run = draft.runs.get_mut(&id).expect("the run was just found");
    let Some(close) = run.state.execution.close().filter(|_| run.state.callbacks.has_finished_internal()) else {
        return done;
    };
    if run.changes.is_touched() {
        return Ok(Handled::Postponed(Postponed::AfterWrite));
    }
    let branch = run.state.histories.current().branch.clone();
    let end = EventRange { branch, first: close.batch, end: close.event.next() };
    let Some(batches) = draft.loaded_ranges.get(&end) else { return Ok(Need::Events(end).into()) };
    if let Some(closed) = batches.last().and_then(|batch| batch.events().last()?.attributes.as_ref()) {
        let outcome = run.state.outcome(closed);
        run.state.callbacks.schedule_internal_again(outcome);
        run.note_bookkeeping();
    }
    done
}

/// The last run of the chain that handles the operation. The run that the caller knows may have lost to another that
/// has taken over its callbacks, and a handler that was started again has another run id.
fn find_handler(draft: &Draft<'_>, request: &Request, body: &AskHandler) -> Option<RunId> {
    // A run that has expired still has its result.
    let exists = |run: &RunId| draft.runs.get(run).is_some_and(|run| !run.state.is_deleted());
    let named = request.run.filter(exists).map(|run| &draft.runs[&run].state);
    let attached = &body.attached_request_id;
    let is_attachment_lost = named.is_some_and(|state| {
        !attached.is_empty() && state.execution.start.request_id != *attached && !is_attached(state, attached)
    });
    let named = named.filter(|_| !is_attachment_lost);
    let is_handler = |run: &RunId| {
        let state = &draft.runs[run].state;
        let continues_named = named.is_some_and(|named| {
            named.is_same_chain(state) || named.local.verdict.suppression().is_some() || named.execution.is_zombie()
        });
        continues_named
            || !is_attachment_lost && Some(state.execution.start.first_run) == request.run
            || state.execution.start.request_id == body.request_id
            || is_attached(state, &body.request_id)
    };
    draft.current.filter(exists).filter(is_handler).or(named.map(|state| state.run.run))
}
