//! Delete a run. For callers it is gone immediately; a task removes its stored data.
//!
//! When a whole namespace is removed, every cluster deletes the runs that it has, one by one. The active cluster
//! terminates open runs first, so that workflows in other namespaces are notified.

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
        // Terminate first, so that waiting callers and peers learn that the run closed before it is gone.
        let termination = terminate::Termination {
            reason: DELETED.into(),
            details: None,
            identity: SERVER.into(),
            links: Vec::new(),
        };
        terminate::terminate(&mut transition, termination);
    }
    // In a removed namespace the run is deleted by the next request, once others have been notified of its close.
    if !stays {
        transition.run.state.local.is_deleted = true;
        transition.run.changes.note_update();
    }
    Ok(Response::Done)
}

/// The run that this request deletes without notifying anybody, because its namespace was removed in every cluster.
pub(crate) fn quietly_deleted(draft: &Draft<'_>, request: &Request) -> Option<RunId> {
    let is_requested = draft.namespace.is_removed() && request.call == Call::Delete;
    let run = draft.resolve(request.run).filter(|_| is_requested)?;
    let state = &draft.runs[&run].state;
    if draft.require_active_for(run).is_err() {
        return Some(run);
    }
    let is_deletable = match &state.execution.phase {
        Phase::Running => false,
        Phase::Zombie => true,
        Phase::Closed(close) => {
            state.pending_externals.needing_call().next().is_none() && !state.callbacks.blocks_removal()
                || close.time + NOTIFICATION_TIMEOUT <= draft.now
        }
    };
    is_deletable.then_some(run)
}

/// How long a run of a removed namespace is kept for workflows that cannot be notified of its close.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(60);

/// The termination reason of an open run that is deleted.
const DELETED: &str = "Delete workflow execution";
