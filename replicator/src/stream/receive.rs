//! Applies a peer's replication task to a draft.

use alloc::{format, string::String, vec::Vec};

use proto::temporal::{api::history::v1::HistoryEvent, server::api::replication::v1::SyncActivityTaskAttributes};

use super::{
    incoming::{Incoming, IncomingHistory, IncomingKind, IncomingRun, PeerState},
    survivor,
};
use crate::{
    history::{Branch, EventRange, HistoryBatch},
    ids::{EventId, RunId, RunKey},
    ndc::{RunClock, chains, placement, resolution, resolution::Resolution},
    task::Removal,
    version::{Base, FailoverVersion, VersionHistory, VersionHistoryItem, histories::BranchHistory},
    workflow::{
        activities::sync_activity,
        chains::reset,
        conflicts::failover,
        state::{execution::Phase, mutable_state::Hidden},
        tasks::retention,
        transaction::draft::{Draft, Run},
    },
};

/// The result of applying a replication task.
#[derive(Clone, Debug, PartialEq)]
pub enum ReceiveOutcome {
    /// The task changed the run.
    Applied {
        /// Whether the peer's digest of the run differs from the local one: the same events produced different states.
        /// The mismatch is reported, and the events are kept.
        digest_differs: bool,
        /// Set if another branch of the run became current.
        conflict: Option<BranchSwitch>,
        /// How much history turned out to be on a losing branch.
        lost: LostHistory,
    },
    /// The run already has the change, or has progressed beyond it.
    Duplicate,
    /// The run must be removed. Holds how far it had progressed in the cluster that removed it first.
    Deleted(Removal),
    /// A peer deleted the run after this event. The run has progressed further here, so it is kept and must be sent
    /// back to the peers.
    Survives(VersionHistoryItem),
    /// The events between the two bounds are missing and must be fetched first.
    MissingEvents {
        /// The last event stored here; `None` if the run is unknown.
        after: Option<VersionHistoryItem>,
        /// The first event received; `None` if all later events are missing.
        before: Option<VersionHistoryItem>,
    },
    /// The task would make this cluster terminate an open run, and events that decide that may be in flight. If the task
    /// belongs to a newer run, they are the open run's own close. If it is the removal of the open run, they are the
    /// successor, which may continue its chain.
    FetchBeforeTerminate {
        /// The run to fetch.
        run: RunId,
        /// Its last event stored here, if any.
        after: Option<VersionHistoryItem>,
    },
    /// Locally stored events must be read first. Nothing was changed.
    NeedsEvents(EventRange),
    /// The draft's changes must be written first. The task is then processed again.
    AfterWrite,
    /// The task cannot be applied. The draft may be partially modified and must be dropped.
    Refused(String),
}

/// The amount of history that turned out to be on a non-current branch.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LostHistory {
    /// Number of events.
    pub events: i64,
    /// Their size in bytes.
    pub bytes: i64,
}

/// A change of a run's current branch.
#[derive(Clone, Debug, PartialEq)]
pub struct BranchSwitch {
    /// The new current branch.
    pub winner: VersionHistory,
    /// The previous current branch.
    pub loser: VersionHistory,
}

/// Apply a replication task to the draft. The runs that it concerns must be loaded if they exist.
pub fn receive(draft: &mut Draft<'_>, incoming: &Incoming) -> ReceiveOutcome {
    let id = incoming.run.run;
    match &incoming.kind {
        IncomingKind::History(history) => match receive_history(draft, id, history) {
            Ok(received) => {
                let is_applied = matches!(received, ReceiveOutcome::Applied { .. });
                if is_applied && history.has_removed_successor {
                    draft.deleted_clock =
                        draft.deleted_clock.max(history.batches.last().map(|end| RunClock::after_batch(end).next()));
                }
                let is_unlinked =
                    |base: &RunId| draft.runs.get(base).is_some_and(|run| run.state.local.reset_run < Some(id));
                if is_applied && let Some(base) = history.reset_base(id).filter(is_unlinked) {
                    reset::record_reset_run(draft, base, id, true);
                }
                let has_lost = matches!(&received, ReceiveOutcome::Applied { lost, .. } if lost.events > 0);
                if has_lost || is_applied && draft.require_active().is_ok() {
                    let next = history.new_run.as_ref().map(|new| new.run);
                    next.into_iter().chain([id]).for_each(|run| recheck_children(draft, run));
                }
                received
            }
            Err(reason) => ReceiveOutcome::Refused(reason),
        },
        IncomingKind::Deletion { events_missing: true, .. } if !draft.runs.contains_key(&id) => {
            ReceiveOutcome::Duplicate
        }
        IncomingKind::Deletion { removal, events_missing } => match removal.as_deref() {
            Some(removal) if removal.is_expired => receive_expired(draft, id, removal),
            Some(removal) if !draft.runs.contains_key(&id) => remove_run(draft, id, removal),
            removal => receive_deletion(draft, id, removal, *events_missing),
        },
        IncomingKind::Reference { versions, last, new_run, state } => {
            match (receive_reference(draft, id, versions, *last, new_run.as_deref()), state) {
                (ReceiveOutcome::Duplicate, Some(state)) => receive_peer_state(draft, id, versions, state),
                (ReceiveOutcome::Duplicate, None) if incoming.hides_run => receive_hiding(draft, id, *last),
                (outcome, _) => outcome,
            }
        }
        IncomingKind::Activity { versions, attributes } if !attributes.meridian_callbacks.is_empty() => {
            // Missing this update only causes a callback to be delivered again, so no events are fetched for it. A fetch
            // may have brought later events; callbacks keep their numbers along a branch.
            let run =
                draft.runs.get_mut(&id).filter(|run| run.state.histories.current().versions.contains(versions.last()));
            let Some(run) = run else { return ReceiveOutcome::Duplicate };
            if run.changes.is_touched() && !run.changes.passive {
                return ReceiveOutcome::AfterWrite;
            }
            if !run.state.callbacks.apply_peer_progress(&attributes.meridian_callbacks) {
                return ReceiveOutcome::Duplicate;
            }
            (run.changes.changed, run.changes.passive) = (true, true);
            ReceiveOutcome::Applied { digest_differs: false, conflict: None, lost: LostHistory::default() }
        }
        IncomingKind::Activity { versions, attributes } if !attributes.meridian_signals.is_empty() => {
            receive_buffered(draft, id, versions, &attributes.meridian_signals)
        }
        IncomingKind::Activity { versions, attributes } => receive_attempt(draft, id, versions, attributes),
    }
}

/// Hide a run that a peer's caller deleted after the event `last`, which is here. The deletion loses to a later version,
/// whose writer did not know of it.
fn receive_hiding(draft: &mut Draft<'_>, id: RunId, last: VersionHistoryItem) -> ReceiveOutcome {
    let run = &draft.runs[&id];
    if last.version < RunClock::from_state(&run.state).version || run.state.local.hidden == Some(Hidden::Deleted) {
        return ReceiveOutcome::Duplicate;
    }
    if run.changes.is_touched() && !run.changes.passive {
        return ReceiveOutcome::AfterWrite;
    }
    retention::hide_deleted(draft, id);
    draft.runs.get_mut(&id).expect("it was just read").changes.passive = true;
    ReceiveOutcome::Applied { digest_differs: false, conflict: None, lost: LostHistory::default() }
}

/// Keep the events that a peer has buffered on the branch `versions`. Signals count even if that branch has lost.
fn receive_buffered(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    events: &[HistoryEvent],
) -> ReceiveOutcome {
    let Some(run) = draft.runs.get(&id) else {
        return ReceiveOutcome::MissingEvents { after: None, before: None };
    };
    if let Some(missing @ ReceiveOutcome::MissingEvents { .. }) = check_activity_branch(run, versions) {
        return missing;
    }
    if run.changes.is_touched() && !run.changes.passive {
        return ReceiveOutcome::AfterWrite;
    }
    if !draft.keep_peer_events(id, versions, events) {
        return ReceiveOutcome::Duplicate;
    }
    let run = draft.runs.get_mut(&id).expect("it was just read");
    (run.changes.changed, run.changes.passive) = (true, true);
    ReceiveOutcome::Applied { digest_differs: false, conflict: None, lost: LostHistory::default() }
}

/// Apply a peer's attempt of an activity, made on the branch `versions`.
fn receive_attempt(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    attributes: &SyncActivityTaskAttributes,
) -> ReceiveOutcome {
    let is_active = draft.require_active_for(id).is_ok();
    let Some(run) = draft.runs.get_mut(&id) else {
        return ReceiveOutcome::MissingEvents { after: None, before: None };
    };
    if let Some(received) = check_activity_branch(run, versions) {
        return received;
    }
    if run.changes.is_touched() && run.changes.passive == is_active {
        return ReceiveOutcome::AfterWrite;
    }
    if !sync_activity::apply(&mut run.state, attributes, versions.last()) {
        return ReceiveOutcome::Duplicate;
    }
    run.changes.changed = true;
    if is_active && run.state.is_open() {
        // Peers may have recorded the attempt on a branch that has since lost, and discarded it. The active
        // cluster therefore replicates it again.
        run.changes.resent_activities.insert(EventId(attributes.scheduled_event_id));
    } else {
        run.changes.passive = true;
    }
    ReceiveOutcome::Applied { digest_differs: false, conflict: None, lost: LostHistory::default() }
}

/// Apply what Temporal's state has besides its events, which are all here.
fn receive_peer_state(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    state: &PeerState,
) -> ReceiveOutcome {
    let unknown_successor = state.successor.filter(|successor| !draft.runs.contains_key(successor));
    if let Some(fetch) = unknown_successor.and_then(|successor| fetch_once(draft, successor, None)) {
        return fetch;
    }
    // The attempts of a branch that has lost do not count.
    let is_current = draft.runs[&id].state.histories.current().versions.contains(versions.last());
    let mut outcome = ReceiveOutcome::Duplicate;
    for attempt in state.attempts.iter().filter(|_| is_current) {
        match receive_attempt(draft, id, versions, attempt) {
            ReceiveOutcome::Duplicate => {}
            applied @ ReceiveOutcome::Applied { .. } => outcome = applied,
            first => return first,
        }
    }
    outcome
}

/// The removal of a run that was terminated here because it had expired elsewhere, if late events of the other branch have
/// reopened it. Had they arrived first, [`receive_expired`] would have removed it.
#[must_use]
pub fn removal_of_reopened(draft: &Draft<'_>, id: RunId) -> Option<Removal> {
    let state = &draft.runs.get(&id)?.state;
    let remote_close = state.local.suppressed_by.filter(|winner| winner.run == id)?;
    (state.is_open() && state.last_write_version() <= remote_close.version).then(|| Removal {
        is_expired: true,
        successor: draft.current.filter(|current| *current != id),
        ..Removal::from_versions(state.histories.current().versions.clone())
    })
}

/// Recheck the children of a run, because they may have reported their close when it could not receive that:
/// - Its events arrive after the namespace failed over to this cluster. A child may have arrived earlier and closed here.
/// - One of its branches lost. A child may have reported to that branch, or found the run closed on it. A standby
///   rechecks when it is promoted.
fn recheck_children(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id).filter(|run| run.state.is_open()) {
        run.state.pending_externals.recheck_children();
    }
}

/// Handle a deletion that a caller requested at a peer. If the run has progressed further here, it is kept, because the
/// writer of the later events did not know of the deletion.
///
/// A peer may omit how far the run had progressed. The deletion then applies only to a closed run whose namespace is
/// not active here, or to one of Temporal, which deletes a run without replicating its termination.
///
/// `events_missing`: the task only stands in for events that no longer exist. The deletion itself arrives later.
fn receive_deletion(
    draft: &mut Draft<'_>,
    id: RunId,
    removal: Option<&Removal>,
    events_missing: bool,
) -> ReceiveOutcome {
    let run = draft.runs.get(&id);
    let local_last = run.map(|run| run.state.histories.current().versions.last());
    let active = draft.assignment.version;
    let is_of_temporal =
        local_last.is_some_and(|last| draft.topology.follows_removals_of_temporal(active, last.version));
    match (removal, run.zip(local_last)) {
        (Some(removal), Some((_, local_last))) if removal.covers(local_last) => remove_run(draft, id, removal),
        (Some(removal), Some((run, _))) if !events_missing && !survivor::was_removed(&run.state, removal.last()) => {
            ReceiveOutcome::Survives(removal.last())
        }
        (None, Some((run, local_last)))
            if is_of_temporal || !run.state.is_open() && draft.require_active().is_err() =>
        {
            ReceiveOutcome::Deleted(Removal::from_last_event(local_last))
        }
        _ => ReceiveOutcome::Duplicate,
    }
}

/// Handle a run that another cluster closed and has since removed; a local open run is a stale copy. If this cluster
/// wrote events to it that no other cluster has, operators must be able to find them, so the run is terminated instead
/// of removed, and kept for its retention period.
fn receive_expired(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> ReceiveOutcome {
    let version = removal.last().version;
    let Some(run) = draft.runs.get(&id) else {
        let first = (!is_current(draft, removal.successor)).then(|| supersede_current(draft, id, version)).flatten();
        let first = first.or_else(|| follow_successor(draft, removal.successor?));
        return first.unwrap_or_else(|| ReceiveOutcome::Deleted(removal.clone()));
    };
    let local_versions = &run.state.histories.current().versions;
    let shared = local_versions.lowest_common_ancestor(&removal.versions);
    let last = local_versions.last();
    if let Phase::Closed(_) = run.state.execution.phase {
        // This cluster removes a closed run on its own retention timer.
        return match removal.successor {
            _ if shared == Some(last) => ReceiveOutcome::Duplicate,
            Some(successor) => receive_successor(draft, id, successor, version, shared),
            None => supersede_current(draft, id, version).unwrap_or(ReceiveOutcome::Duplicate),
        };
    }
    if shared == Some(last) || !draft.may_write_under(last.version) {
        let is_touched = |run: RunId| draft.runs.get(&run).is_some_and(|run| run.changes.is_touched());
        if let Some(successor) = removal.successor.filter(|_| shared != Some(last) && !draft.is_recovering)
            && (is_touched(id) || is_touched(successor) || placement::yield_to_successor(draft, id, successor))
        {
            return ReceiveOutcome::AfterWrite;
        }
        return remove_run(draft, id, removal);
    }
    if run.changes.is_touched() {
        return ReceiveOutcome::AfterWrite;
    }
    let is_awaited = !run.state.callbacks.waiting().is_empty()
        || run.state.execution.start.attributes.parent_workflow_execution.is_some();
    let unknown_successor = removal.successor.filter(|successor| is_awaited && !draft.runs.contains_key(successor));
    if let Some(fetch) = unknown_successor.and_then(|successor| fetch_once(draft, successor, None)) {
        return fetch;
    }
    placement::terminate_closed_remotely(draft, id, removal, shared);
    ReceiveOutcome::AfterWrite
}

/// Remove a run as a peer did. It may have progressed further there than here, and won over the current run.
fn remove_run(draft: &mut Draft<'_>, id: RunId, removal: &Removal) -> ReceiveOutcome {
    let may_have_won = removal.successor.is_none() && *draft.current != Some(id);
    let first = may_have_won.then(|| supersede_current(draft, id, removal.last().version)).flatten();
    first.unwrap_or_else(|| ReceiveOutcome::Deleted(removal.clone()))
}

/// Handle a task for a run that was removed here. If another cluster continued that run under a higher version than the
/// current run's, the current run has lost to it, unless the task names it as the successor: [`follow_successor`] would
/// make it current again. Returns whether the draft must be written first.
pub fn supersede_by_removed_run(draft: &mut Draft<'_>, incoming: &Incoming) -> bool {
    if is_current(draft, incoming.successor()) {
        return false;
    }
    let version = match &incoming.kind {
        IncomingKind::History(_) | IncomingKind::Reference { .. } => incoming.version(),
        IncomingKind::Deletion { removal: Some(removal), .. } => removal.last().version,
        IncomingKind::Deletion { .. } | IncomingKind::Activity { .. } => return false,
    };
    supersede_current(draft, incoming.run.run, version).is_some()
}

/// Whether the successor that a removal names is the current run. It has then not lost to the removed run.
fn is_current(draft: &Draft<'_>, successor: Option<RunId>) -> bool {
    successor.is_some() && successor == *draft.current
}

/// Handle a run that another cluster closed and removed, and that has no successor: an older run that is open here has
/// lost to it. Returns the step required first, if any.
fn supersede_current(draft: &mut Draft<'_>, id: RunId, version: FailoverVersion) -> Option<ReceiveOutcome> {
    let current = draft.current.and_then(|current| draft.runs.get(&current));
    let is_touched = current.is_some_and(|run| run.changes.is_touched());
    (is_touched || placement::terminate_superseded(draft, id, version)).then_some(ReceiveOutcome::AfterWrite)
}

/// Handle the successor of a removed run that does not exist here. The local current run may precede both and have been
/// closed differently elsewhere; if so, the successor replaces it. Returns the step required first, if any.
pub fn follow_successor(draft: &mut Draft<'_>, successor: RunId) -> Option<ReceiveOutcome> {
    let is_touched = |run: &RunId| draft.runs.get(run).is_some_and(|run| run.changes.is_touched());
    let must_write_first = draft.current.iter().chain([&successor]).any(is_touched);
    (must_write_first || placement::promote_successor(draft, successor)).then_some(ReceiveOutcome::AfterWrite)
}

/// Handle a run that is closed here but was closed differently elsewhere, where another run followed it. That successor
/// may have lost here, or may not have arrived yet. It must continue, because no cluster terminates it.
fn receive_successor(
    draft: &mut Draft<'_>,
    id: RunId,
    successor: RunId,
    version: FailoverVersion,
    shared: Option<VersionHistoryItem>,
) -> ReceiveOutcome {
    let is_touched = |run: &RunId| draft.runs.get(run).is_some_and(|run| run.changes.is_touched());
    if [id, successor].iter().any(is_touched) {
        return ReceiveOutcome::AfterWrite;
    }
    match placement::supersede_by_successor(draft, id, successor, version, shared) {
        true => ReceiveOutcome::Applied { digest_differs: false, conflict: None, lost: LostHistory::default() },
        false => ReceiveOutcome::Duplicate,
    }
}

/// Handle a task that omits its events: they are fetched unless they are already stored.
fn receive_reference(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    last: VersionHistoryItem,
    new_run: Option<&IncomingRun>,
) -> ReceiveOutcome {
    let run = draft.runs.get(&id);
    let histories = run.map(|run| &run.state.histories);
    if histories.is_none_or(|histories| histories.containing(last).is_none()) {
        let after = histories.and_then(|histories| histories.lowest_common_ancestor(versions));
        // The bound selects the branch, which may have lost at the peer since.
        let next = last.event_id.next();
        let before =
            Some(VersionHistoryItem { event_id: next, version: versions.version_of(next).unwrap_or(last.version) });
        return ReceiveOutcome::MissingEvents { after: after.map(|(_, item)| item), before };
    }
    let Some(new) = new_run.filter(|new| !draft.runs.contains_key(&new.run)) else { return ReceiveOutcome::Duplicate };
    let has_local_changes = run.is_some_and(|run| run.changes.is_touched() && !run.changes.passive);
    if has_local_changes || placement::must_write_first(draft, new.run, RunClock::after_batch(&new.batch)) {
        return ReceiveOutcome::AfterWrite;
    }
    match create_new_run(draft, id, Some(new)) {
        Ok(digest_differs) => ReceiveOutcome::Applied { digest_differs, conflict: None, lost: LostHistory::default() },
        Err(reason) => ReceiveOutcome::Refused(reason),
    }
}

/// Returns `None` if a peer's activity attempt was made on the local current branch, otherwise the outcome for the
/// task.
fn check_activity_branch(run: &Run, versions: &VersionHistory) -> Option<ReceiveOutcome> {
    let local_versions = &run.state.histories.current().versions;
    let (local_last, remote_last) = (local_versions.last(), versions.last());
    if local_versions.contains(remote_last) {
        return None;
    }
    // The attempt arrived before the events that precede it. If their branch loses, the attempt never counts.
    if versions.contains(local_last) {
        return Some(ReceiveOutcome::MissingEvents { after: Some(local_last), before: None });
    }
    // Either the attempt's branch lost, or its events are still in flight.
    if remote_last.version <= local_last.version {
        return Some(ReceiveOutcome::Duplicate);
    }
    let after = run.state.histories.lowest_common_ancestor(versions).map(|(_, item)| item);
    Some(ReceiveOutcome::MissingEvents { after, before: None })
}

fn receive_history(draft: &mut Draft<'_>, id: RunId, history: &IncomingHistory) -> Result<ReceiveOutcome, String> {
    let batches = &history.batches;
    let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Ok(ReceiveOutcome::Duplicate) };
    let new_run = history.new_run.as_ref().filter(|new| !draft.runs.contains_key(&new.run));
    let Some(run) = draft.runs.get(&id) else { return receive_new_run(draft, id, history, (first, last), new_run) };
    let resolution = resolution::resolve(run, &history.versions, batches)?;
    match &resolution {
        Resolution::Gap { after, before } => {
            return Ok(ReceiveOutcome::MissingEvents { after: Some(*after), before: Some(*before) });
        }

        Resolution::Duplicate if new_run.is_none() => return Ok(ReceiveOutcome::Duplicate),
        _ if run.changes.is_touched() && !run.changes.passive => return Ok(ReceiveOutcome::AfterWrite),
        Resolution::Switch(_) if run.changes.is_touched() => return Ok(ReceiveOutcome::AfterWrite),
        // Only a branch without unwritten changes can be forked.
        Resolution::Backfill(target) if target.fork.is_some() && run.changes.is_touched() => {
            return Ok(ReceiveOutcome::AfterWrite);
        }
        _ => {}
    }
    if must_write_first(draft, id, last, new_run) || flush_buffered_events(draft, id) {
        return Ok(ReceiveOutcome::AfterWrite);
    }
    if let Some(outcome) = check_predecessor_closed(draft, id, RunClock::after_batch(last)) {
        return Ok(outcome);
    }
    if let Some(range) = resolution.required_range(&draft.runs[&id]).filter(|it| !draft.loaded_ranges.contains_key(it))
    {
        return Ok(ReceiveOutcome::NeedsEvents(range));
    }
    apply_resolution(draft, id, history, &resolution, last, new_run)
}

/// Whether the events, or the new run that they start, must wait for the next turn.
fn must_write_first(draft: &Draft<'_>, id: RunId, last: &HistoryBatch, new_run: Option<&IncomingRun>) -> bool {
    let new_run_waits =
        |new: &IncomingRun| placement::must_write_first(draft, new.run, RunClock::after_batch(&new.batch));
    placement::must_write_first(draft, id, RunClock::after_batch(last)) || new_run.is_some_and(new_run_waits)
}

/// Apply the events of a run that does not exist here yet.
fn receive_new_run(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    (first, last): (&HistoryBatch, &HistoryBatch),
    new_run: Option<&IncomingRun>,
) -> Result<ReceiveOutcome, String> {
    let base = history.base.as_ref().and_then(|base| find_reset_base(draft, history, base));
    if first.first() > EventId::FIRST && base.is_none() {
        let before = VersionHistoryItem { event_id: first.first(), version: first.version() };
        return Ok(ReceiveOutcome::MissingEvents { after: None, before: Some(before) });
    }
    if must_write_first(draft, id, last, new_run) {
        return Ok(ReceiveOutcome::AfterWrite);
    }
    if let Some(outcome) = check_predecessor_closed(draft, id, RunClock::after_batch(last)) {
        return Ok(outcome);
    }
    let is_reset = base.is_some();
    match base {
        None => create_run(draft, id, history)?,
        Some((_, range)) if !draft.loaded_ranges.contains_key(&range) => return Ok(ReceiveOutcome::NeedsEvents(range)),
        Some((branch, range)) => create_reset_run(draft, id, history, branch, &range)?,
    }
    // This cluster closed and removed the run, and another continued it. Its own branch is gone, but workers may have it.
    let is_own = |item: &VersionHistoryItem| draft.topology.is_mine(item.version);
    let has_returned = !is_own(&history.versions.last()) && history.versions.items().iter().any(is_own);
    if let Some(run) = draft.runs.get_mut(&id).filter(|_| has_returned && !is_reset && !draft.is_recovering) {
        run.state.local.conflict_resolved_at = Some(draft.now);
    }
    let mut digest_differs = digest_mismatch(draft, id, history.digest);
    digest_differs |= create_new_run(draft, id, new_run)?;

    Ok(ReceiveOutcome::Applied { digest_differs, conflict: None, lost: LostHistory::default() })
}

/// Apply events to the branch that the resolution selected. Its required range must be loaded.
fn apply_resolution(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    resolution: &Resolution,
    last: &HistoryBatch,
    new_run: Option<&IncomingRun>,
) -> Result<ReceiveOutcome, String> {
    let batches = &history.batches;
    let read = draft.loaded_ranges;
    let current = draft.current.filter(|current| *current != id).and_then(|current| draft.runs.get(&current));
    // A current run that is about to be suppressed does not count as a successor.
    let current = current.filter(|run| RunClock::after_batch(last) <= RunClock::from_state(&run.state));
    // Nor does one that descends from another branch, which this cluster has not received yet.
    let current =
        current.filter(|it| draft.runs.get(&id).is_none_or(|run| !it.state.bypasses_successor_of(&run.state)));
    // Nor does one that a lost store has started: it may never have had another cluster's close.
    let is_informed = |start: &RunClock| {
        draft.may_write_under(start.version) || start.version == draft.runs[&id].state.last_write_version()
    };
    let current_start = current.map(|run| RunClock::at_start(&run.state)).filter(is_informed);
    let is_buffer_lost =
        failover::buffered_version(&draft.runs[&id].state).is_some_and(|it| !draft.may_write_under(it));
    let run = draft.runs.get_mut(&id).ok_or("the run is gone")?;
    if is_buffer_lost && matches!(resolution, Resolution::Extend { .. } | Resolution::Switch(_)) {
        // The visibility record reflects a buffered pause.
        run.changes.visibility_changed |= !run.state.local.buffered.is_empty();
        run.state.discard_buffered();
    }
    let mut conflict = None;
    let mut lost = LostHistory::default();
    let mut digest_differs = false;
    match resolution {
        Resolution::Gap { .. } | Resolution::Duplicate => {}
        Resolution::Extend { skip } => {
            resolution::extend(run, batches.get(*skip..).unwrap_or_default())?;
            placement::update(draft, id, false);
            digest_differs = digest_mismatch(draft, id, history.digest);
        }
        Resolution::Backfill(target) => {
            // Create the new run first, while the current run is unchanged.
            create_new_run(draft, id, new_run)?;
            if let Some(new) = new_run {
                retain_as_possible_loser(draft, new.run);
            }
            let run = draft.runs.get_mut(&id).ok_or("the run is gone")?;
            resolution::backfill(run, target, batches, read, draft.entropy);
            let lost = LostHistory::from_batches(batches.get(target.skip..).unwrap_or_default());
            return Ok(ReceiveOutcome::Applied { digest_differs: false, conflict: None, lost });
        }
        Resolution::Switch(target) => {
            let base = resolution::rebuild_range(run, target);

            let old = run.state.histories.current().versions.clone();
            let old_size = run.state.local.history_size;
            let is_followed = placement::is_followed_by_local_run(&run.state, current_start, draft.topology);
            resolution::switch_branch(run, target, batches, read, is_followed, draft.entropy)?;
            let winner = run.state.histories.current().versions.clone();
            let shared = winner.lowest_common_ancestor(&old).map_or(EventId::NONE, |item| item.event_id);
            lost =
                LostHistory::after_lca(shared, &old, old_size, read.get(&base).map(Vec::as_slice).unwrap_or_default());
            run.state.local.conflict_resolved_at = Some(draft.now);
            conflict = Some(BranchSwitch { winner, loser: old });
            placement::update(draft, id, true);
            digest_differs = digest_mismatch(draft, id, history.digest);
        }
    }
    chains::revisit_lost_successor(draft, id);
    digest_differs |= create_new_run(draft, id, new_run)?;
    Ok(ReceiveOutcome::Applied { digest_differs, conflict, lost })
}

impl LostHistory {
    fn from_batches(batches: &[HistoryBatch]) -> Self {
        let events = |batch: &HistoryBatch| batch.last().0 - batch.first().0 + 1;
        Self { events: batches.iter().map(events).sum(), bytes: batches.iter().map(HistoryBatch::size).sum() }
    }

    /// The part of `branch`, which has `size` bytes, after the LCA `last_shared`. `shared` holds the leading batches of
    /// the winning branch.
    fn after_lca(last_shared: EventId, branch: &VersionHistory, size: i64, shared: &[HistoryBatch]) -> Self {
        let shared = shared.iter().filter(|batch| batch.last() <= last_shared).map(HistoryBatch::size).sum::<i64>();
        Self { events: branch.last().event_id.0 - last_shared.0, bytes: size - shared }
    }
}

/// Resyncs, quarantine and fetched events reorder tasks, so a run may arrive before the close of its predecessor.
/// Checks whether applying the run would wrongly terminate that predecessor here. If so, the close must be fetched
/// first; or, if the predecessor has quarantined tasks, the new run must be quarantined too.
fn check_predecessor_closed(draft: &Draft<'_>, id: RunId, target: RunClock) -> Option<ReceiveOutcome> {
    let (run, state) = placement::run_to_terminate(draft, id, target)?;
    if draft.quarantined.contains(&run) {
        return Some(ReceiveOutcome::Refused("it would end a run that has tasks in quarantine".into()));
    }
    fetch_once(draft, run, Some(state.histories.current().versions.last()))
}

fn fetch_once(draft: &Draft<'_>, run: RunId, after: Option<VersionHistoryItem>) -> Option<ReceiveOutcome> {
    (draft.fetched_gaps.get(&run) != Some(&(after, None)))
        .then_some(ReceiveOutcome::FetchBeforeTerminate { run, after })
}

/// Flush the events buffered behind a started workflow task, so that the local branch is complete before branches are
/// compared. Returns whether there were any.
fn flush_buffered_events(draft: &mut Draft<'_>, id: RunId) -> bool {
    let state = &draft.runs[&id].state;
    let last = state.last_write_version();
    if !draft.may_write_under(last) || state.execution.is_zombie() {
        return false;
    }
    let mut transition = draft.transition(id).expect("it was just read");
    // For any one run, a transaction either applies replicated changes or makes local ones, never both.
    if transition.run.changes.is_touched() {
        return failover::has_buffered_events(&transition);
    }
    transition.version = last;
    failover::flush_on_demotion(&mut transition)
}

/// Create the new run that was started in the same transaction. Returns whether its digest differs from the peer's.
fn create_new_run(draft: &mut Draft<'_>, before: RunId, new: Option<&IncomingRun>) -> Result<bool, String> {
    let Some(new) = new else { return Ok(false) };
    let current = *draft.current;
    create_run(draft, new.run, &new.clone().into())?;
    if current.is_none() {
        draft.carry_over_reapplied(Some(before), new.run, false);
    }
    if let Some(run) = draft.runs.get_mut(&before) {
        run.changes.new_run = Some(new.run);
        if run.state.local.conflict_resolved_at.is_some() {
            retain_as_possible_loser(draft, new.run);
        }
    }
    Ok(digest_mismatch(draft, new.run, new.digest))
}

/// Start the retention of a run that follows a conflict and is not current. It may have closed long ago, and must not
/// expire before a reapplication has found that it lost.
fn retain_as_possible_loser(draft: &mut Draft<'_>, id: RunId) {
    if let Some(run) = draft.runs.get_mut(&id).filter(|_| *draft.current != Some(id)) {
        run.state.local.conflict_resolved_at = Some(draft.now);
    }
}

/// For a run created by a reset: the branch of the base run that it forks, and the range of shared events. `None` if
/// those events are not stored here.
fn find_reset_base(draft: &Draft<'_>, history: &IncomingHistory, base: &Base) -> Option<(usize, EventRange)> {
    let histories = &draft.runs.get(&base.run)?.state.histories;
    let shares_prefix = |branch: &BranchHistory| {
        branch.versions.contains(base.last)
            && history.versions.contains(base.last)
            && branch.versions.truncated(base.last) == history.versions.truncated(base.last)
    };
    let index = histories.all().iter().position(shares_prefix)?;
    let branch = histories.all()[index].branch.clone();
    Some((index, EventRange { branch, first: EventId::FIRST, end: base.last.event_id.next() }))
}

/// Create a reset run from the events that it shares with its base run and its own first events.
fn create_reset_run(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
    branch: usize,
    range: &EventRange,
) -> Result<(), String> {
    let base = history.base.as_ref().ok_or("no base was told")?;
    let from = draft.runs.get(&base.run).ok_or("the base run is gone")?;
    let events = draft.loaded_ranges.get(range).map(Vec::as_slice).unwrap_or_default();
    let mut run = reset::fork(&from.state, branch, base.last, id, events, draft.entropy)?;
    run.state.reset_request_id = base.request_id.clone();
    run.state.chain.apply_reset(&history.chain);
    resolution::extend(&mut run, &history.batches)?;
    placement::create(draft, id, run);
    reset::record_reset_run(draft, base.run, id, true);
    Ok(())
}

/// Create a run from its first batches and what is replicated with them.
fn create_run(draft: &mut Draft<'_>, id: RunId, history: &IncomingHistory) -> Result<(), String> {
    let key = RunKey { workflow: draft.key.clone(), run: id };
    let branch = Branch::root(id, draft.entropy);
    let (first, rest) = history.batches.split_first().ok_or("no events were told")?;
    let run = Run::from_replicated(key, branch, history.start_request_id.clone(), first.clone());
    let mut run = run.map_err(|error| format!("{error}"))?;
    run.state.reset_request_id.clone_from(&history.reset_request_id);
    run.state.chain = history.chain.clone();
    resolution::extend(&mut run, rest)?;
    placement::create(draft, id, run);
    Ok(())
}

/// Whether the peer's digest differs after the same events. Activity attempts have no events, so one side may not know
/// of them. While activities are pending, states are therefore not compared if an activity's version differs from that
/// of the last event, if the run was written on both sides of a failover, or if it was sent back after a local deletion
/// or a restore of the store.
fn digest_mismatch(draft: &Draft<'_>, run: RunId, peer_digest: Option<u64>) -> bool {
    let Some((state, peer_digest)) = draft.runs.get(&run).map(|run| &run.state).zip(peer_digest) else { return false };
    let last = state.last_write_version();
    let pending = &state.activities.table;
    let is_comparable = pending.is_empty()
        || state.is_comparable()
            && draft.tombstoned_version.is_none()
            && !draft.is_recovering
            && pending.versions() == Some((last, last));
    is_comparable && state.digest() != peer_digest
}
