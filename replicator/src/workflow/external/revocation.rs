//! Takes back the last events of a run, when their cause in another workflow has lost a conflict.
//!
//! The run continues on a new branch that forks before them. A version has only one branch, so this is possible only
//! while the run has no event of the present version.

use proto::temporal::api::history::v1::{HistoryEvent, WorkflowExecutionOptionsUpdatedEventAttributes};

use crate::{
    history::{HistoryBatch, event::Attributes},
    ids::{EventId, RunId},
    io::{Failure, Report},
    namespace::Namespace,
    version::VersionHistoryItem,
    workflow::{
        MutableState,
        conflicts::failover,
        identity::SERVER,
        transaction::{draft::Draft, postponed::Postponed},
    },
};

/// Whether a child would continue if its parent turned out to be running.
pub(super) fn is_revocable(
    child: &MutableState,
    current: Option<RunId>,
    namespace: &Namespace,
    close: &HistoryEvent,
) -> bool {
    let is_by_policy = matches!(&close.attributes, Some(Attributes::WorkflowExecutionTerminatedEventAttributes(it))
        if it.identity == SERVER && it.reason == PARENT_CLOSE_REASON);
    is_by_policy
        && current == Some(child.run.run)
        && child.is_visible()
        && child.newest_version() < namespace.assignment(&child.run.workflow.workflow).version
        && child.execution.close().is_some_and(|close| {
            child.lineage.resets().last().map_or(EventId::FIRST, |reset| reset.event) < close.batch
        })
}

/// Continues a child whose parent is running, although a close of that parent has terminated it. If that is no longer
/// possible, the child reports its close again.
pub(super) fn revoke_termination(draft: &mut Draft<'_>, id: RunId, close: &HistoryEvent) -> Result<(), Postponed> {
    let run = &draft.runs[&id];
    if !is_revocable(&run.state, *draft.current, draft.namespace, close) {
        return Ok(());
    }
    run.changes.require_untouched()?;
    let batches = draft.events(&run.stored_events())?;
    let shared = batches.split_last().map(|(_, shared)| shared).unwrap_or_default();
    if fork(draft, id, shared).is_err() {
        // The history cannot be replayed, so the close stays. The parent's next recheck asks again.
        let run = draft.runs.get_mut(&id).expect("it was just read");
        run.state.pending_externals.table.remove(&EventId(close.event_id));
        run.note_bookkeeping();
    }
    Ok(())
}

/// Continue the run on a new branch after `shared`. The old branch loses, and its inputs are reapplied.
pub(in crate::workflow) fn fork(draft: &mut Draft<'_>, id: RunId, shared: &[HistoryBatch]) -> Result<(), Failure> {
    let Some(last) = shared.last() else { return Ok(()) };
    let after = VersionHistoryItem { event_id: last.last(), version: last.version() };
    let mut run = draft.runs[&id].clone();
    let state = &mut run.state;
    let (lost, size) = (state.histories.current().versions.clone(), state.local.history_size);
    let index = state.histories.fork(state.histories.current_index(), after, draft.entropy);
    state.local.pending_reapplications.set_reapplied_through(index, after.event_id);
    state.local.branch_checksums.recompute(index, shared);
    run.rebuild_from_branch(index, shared, false).map_err(Failure::InvalidArgument)?;
    run.state.local.conflict_resolved_at = Some(draft.now);
    run.state.pending_externals.recheck_children();
    draft.runs.insert(id, run);
    let mut transition = draft.transition(id).expect("it was just replaced");
    // A branch wins by its last event. Workers ignore this one, and it changes nothing.
    if !failover::on_version_change(&mut transition) {
        let nothing = WorkflowExecutionOptionsUpdatedEventAttributes { identity: SERVER.into(), ..Default::default() };
        transition.record(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(nothing));
    }
    let state = &draft.runs[&id].state;
    let (events, bytes) = (lost.last().event_id.0 - after.event_id.0, size - state.local.history_size);
    draft.reports.extend([
        Report::Conflict { run: state.run.clone(), won: state.histories.current().versions.clone(), lost },
        Report::EventsLost { run: state.run.clone(), events, bytes, versions: None },
    ]);
    Ok(())
}

/// Termination reason for children that are closed with their parent.
pub(in crate::workflow) const PARENT_CLOSE_REASON: &str = "by parent close policy";
