//! Ends a zombie that its writer will never terminate.
//!
//! A writer terminates its zombie as soon as it has the winner. **So a zombie that is causally stable has no writer any more:**
//! that store was lost, or its cluster has left the namespace. The active cluster then abandons the run.

use core::time::Duration;

use super::{losers, suppression};
use crate::{
    ids::RunId,
    workflow::{
        conflicts::reapplied,
        transaction::{
            changes::{ChangeKind, CloseStep},
            draft::Draft,
        },
    },
};

/// Handles the timer of a zombie in the active cluster.
pub(crate) fn abandon_if_stable(draft: &mut Draft<'_>, id: RunId) {
    let zombie = &draft.runs[&id].state;
    assert!(zombie.execution.is_zombie(), "only a zombie is abandoned");
    let unstable_for = draft.horizon.wait_for(zombie.local.changed_below);
    if let Some(delay) = unstable_for.or_else(|| wait_for_temporal(draft)) {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        run.state.local.zombie_check = Some(draft.now + delay);
        run.changes.set(CloseStep::AwaitStability, unstable_for.is_some());
        run.changes.kind = ChangeKind::Bookkeeping;
        return;
    }
    // If the current run continues the zombie, then the zombie has closed, and only its close was lost.
    let is_continued = draft.current_run().is_some_and(|current| current.state.descends_from(zombie) == Some(true));
    let reason = if is_continued { reapplied::CLOSE_LOST_REASON } else { reapplied::ABANDONED_REASON };
    suppression::terminate(&mut draft.transition(id).expect("it was just read"), reason);
    losers::judge_and_record(draft, id);
}

/// Temporal would take the termination for the workflow's newest event. With such a peer, the zombie
/// stays until the winner has expired.
fn wait_for_temporal(draft: &Draft<'_>) -> Option<Duration> {
    let lacks_barriers = draft.is_shared_with_temporal() || !draft.topology.has_barriers();
    (lacks_barriers && draft.current_run().is_some()).then_some(draft.namespace.retention)
}
