//! Workers are offered only tasks that are currently pending. A zombie offers none.

use replicator::{
    io::{Dispatch, DispatchQueue},
    workflow::{MutableState, state::execution::Phase},
};

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// Needs no model: the store shows which tasks are pending.
pub(super) struct OnlyPendingDispatched;

impl Checker for OnlyPendingDispatched {
    fn invariant(&self) -> &'static str {
        "only pending tasks are dispatched, and none of a zombie"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Dispatched { cluster, dispatch, state } = seen else { return Ok(()) };
        let found = |text: String| Finding::of(&dispatch.run, format!("cluster {cluster} offers {text}"));
        let state = state.ok_or_else(|| found("a task of a run that it does not have".into()))?;
        if state.execution.phase != Phase::Running {
            return Err(found(format!("a task of a run that is {:?}", state.execution.phase)));
        }
        if !is_pending(state, dispatch) {
            return Err(found(format!("{:?} {}, which is not pending", dispatch.queue, dispatch.scheduled)));
        }
        Ok(())
    }
}

fn is_pending(state: &MutableState, dispatch: &Dispatch) -> bool {
    if state.execution.options.pause.is_some() {
        return false;
    }
    match dispatch.queue {
        DispatchQueue::Activity(_) => {
            let activity = state.activities.table.get(&dispatch.scheduled);
            activity.is_some_and(|activity| activity.attempt == dispatch.attempt && activity.control.pause.is_none())
        }
        DispatchQueue::Workflow(_) | DispatchQueue::Sticky(..) => {
            // A speculative task is not stored. It has the id of the next event.
            state.workflow_task.pending.as_ref().map_or(state.next_event_id(), |task| task.scheduled)
                == dispatch.scheduled
        }
    }
}
