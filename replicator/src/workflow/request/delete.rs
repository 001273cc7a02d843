//! Delete a run. For callers it is gone at once; a task removes what is stored of it.
//!
//! When a whole namespace is removed, every cluster deletes what it has, one run after the other. The active one ends open runs first, so that
//! workflows of other namespaces hear of it.

use alloc::vec::Vec;
use core::time::Duration;

use super::{find, terminate};
use crate::{
    ids::RunId,
    io::{Call, Failure, Request, Response},
    workflow::{identity::SERVER, state::execution::Phase, transaction::draft::Draft},
};

pub(super) fn handle(draft: &mut Draft<'_>, request: &Request) -> Result<Response, Failure> {
    let run = find::run(draft, request)?;
    let stays = draft.namespace.is_removed();
    let mut transition = draft.transition(run).expect("the run is loaded");
    if transition.run.state.execution.is_running() {
        // So callers that wait for its end, and peers, learn that it closed before it is gone.
        let order =
            terminate::Order { reason: DELETED.into(), details: None, identity: SERVER.into(), links: Vec::new() };
        terminate::terminate(&mut transition, order);
    }
    // In a removed namespace the run goes with the next request, once others have heard of its end.
    if !stays {
        transition.run.state.local.is_deleted = true;
        transition.run.changes.changed = true;
    }
    Ok(Response::Done)
}

/// The run that this request removes without telling anybody, because its namespace was removed everywhere.
pub(crate) fn quietly_deleted(draft: &Draft<'_>, request: &Request) -> Option<RunId> {
    let is_asked = draft.namespace.is_removed() && request.call == Call::Delete;
    let run = draft.resolve(request.run).filter(|_| is_asked)?;
    let state = &draft.runs[&run].state;
    if draft.require_active_for(run).is_err() {
        return Some(run);
    }
    let is_over = match &state.execution.phase {
        Phase::Running => false,
        Phase::Zombie => true,
        Phase::Closed(close) => {
            state.ties.wanting().next().is_none() && !state.callbacks.are_fresh() || close.time + PATIENCE <= draft.now
        }
    };
    is_over.then_some(run)
}

/// How long a run of a removed namespace stays for workflows that cannot be told of its end.
const PATIENCE: Duration = Duration::from_secs(60);

/// Why an open run was terminated.
const DELETED: &str = "Delete workflow execution";
