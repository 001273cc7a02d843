//! Applies a peer's events to a run.

use alloc::{string::String, vec::Vec};

use super::{creation, creation::ResetBase};
use crate::{
    ids::{EventId, RunId},
    ndc::{
        RunClock, chains, placement, resolution,
        resolution::{Resolution, TargetBranch},
        suppression,
    },
    stream::{
        incoming::{IncomingHistory, IncomingRun},
        outcome::{Applied, BranchSwitch, LostHistory, Obstacle, Received, require_fetched},
    },
    version::{VersionHistory, VersionHistoryItem},
    workflow::{
        chains::reset,
        conflicts::failover,
        transaction::{
            changes::{CloseStep, TransactionPolicy},
            draft::Draft,
            postponed::Postponed,
        },
    },
};

/// Applies a task that has its events.
pub(super) fn receive_history(
    draft: &mut Draft<'_>,
    id: RunId,
    history: &IncomingHistory,
) -> Result<Received, Obstacle> {
    let Some(last) = history.batches.last() else { return Ok(Received::Duplicate) };
    let new_run = history.new_run.as_ref().filter(|new| !draft.runs.contains_key(&new.run));
    let task = PeerEvents { id, history, clock: RunClock::after_batch(last), new_run };
    let applied = if let Some(run) = draft.runs.get(&id) {
        let resolution = resolution::resolve(run, &history.versions, &history.batches).map_err(Obstacle::Refused)?;
        if resolution::is_written_again(&run.state, &history.versions, &history.batches) {
            return Err(Obstacle::Refused(
                "its sender has lost events of the run, and has written others with their ids".into(),
            ));
        }
        if resolution == Resolution::Duplicate && new_run.is_none() {
            return Ok(Received::Duplicate);
        }
        prepare_known_run(draft, &task, &resolution)?;
        apply_resolution(draft, &task, &resolution).map_err(Obstacle::Refused)?
    } else {
        receive_unknown_run(draft, &task)?
    };
    after_events(draft, &task, &applied);
    Ok(Received::Applied(applied))
}

/// Applies a task that omits its events. They are fetched unless they are stored already.
pub(super) fn receive_reference(
    draft: &mut Draft<'_>,
    id: RunId,
    versions: &VersionHistory,
    last: VersionHistoryItem,
    new_run: Option<&IncomingRun>,
) -> Result<Received, Obstacle> {
    let run = draft.runs.get(&id);
    let Some(run) = run.filter(|run| run.state.histories.containing(last).is_some()) else {
        let shared = run.and_then(|run| run.state.histories.lowest_common_ancestor(versions));
        // The upper bound selects the branch, which may have lost at the peer since.
        let next = last.event_id.next();
        let before = VersionHistoryItem { event_id: next, version: versions.version_of(next).unwrap_or(last.version) };
        return Err(Obstacle::MissingEvents { after: shared.map(|(_, item)| item), before: Some(before) });
    };
    let Some(new) = new_run.filter(|new| !draft.runs.contains_key(&new.run)) else { return Ok(Received::Duplicate) };
    run.changes.require(TransactionPolicy::Passive)?;
    suppression::require_rival_untouched(draft, new.run, RunClock::after_batch(&new.batch))?;
    let digest_differs = creation::create_successor(draft, id, Some(new)).map_err(Obstacle::Refused)?;
    Ok(Received::Applied(Applied { digest_differs, ..Applied::default() }))
}

/// The events of a task, which has at least one batch.
struct PeerEvents<'a> {
    id: RunId,
    history: &'a IncomingHistory,
    /// The run's clock after the last batch.
    clock: RunClock,
    /// The run that the last batch starts, unless that run is here already.
    new_run: Option<&'a IncomingRun>,
}

/// Requires everything that must precede new events of a run that is here.
fn prepare_known_run(draft: &mut Draft<'_>, task: &PeerEvents<'_>, resolution: &Resolution) -> Result<(), Obstacle> {
    let changes = &draft.runs[&task.id].changes;
    match resolution {
        Resolution::Gap { after, before } => {
            return Err(Obstacle::MissingEvents { after: Some(*after), before: Some(*before) });
        }
        // A rebuild and a fork read the run's stored events.
        Resolution::Switch(_) | Resolution::Backfill(TargetBranch { fork: Some(_), .. }) => {
            changes.require_untouched()?
        }
        Resolution::Duplicate | Resolution::Extend { .. } | Resolution::Backfill(_) => {
            changes.require(TransactionPolicy::Passive)?;
        }
    }
    require_rivals_untouched(draft, task)?;
    require_buffer_flushed(draft, task.id)?;
    require_close_of_predecessor(draft, task)?;
    if let Some(range) = resolution.required_range(&draft.runs[&task.id]) {
        draft.events(&range)?;
    }
    Ok(())
}

fn receive_unknown_run(draft: &mut Draft<'_>, task: &PeerEvents<'_>) -> Result<Applied, Obstacle> {
    let PeerEvents { id, history, new_run, .. } = *task;
    let first = &history.batches[0];
    let reset_base = ResetBase::find(draft, history);
    if EventId::FIRST < first.first() && reset_base.is_none() {
        let before = VersionHistoryItem { event_id: first.first(), version: first.version() };
        return Err(Obstacle::MissingEvents { after: None, before: Some(before) });
    }
    require_rivals_untouched(draft, task)?;
    require_close_of_predecessor(draft, task)?;
    if let Some(base) = reset_base {
        let shared = draft.scanned(crate::workflow::resets::scan::Scan::of_shared_events(base.shared.clone()))?;
        creation::create_reset_run(draft, id, history, &base, shared.prefix()).map_err(Obstacle::Refused)?;
    } else {
        creation::create_run(draft, id, history).map_err(Obstacle::Refused)?;
        if has_returned_after_erasure(draft, &history.versions) {
            // This cluster's own branch is gone, but workers may have it in their caches.
            draft.runs.get_mut(&id).expect("it was just created").state.local.conflict_resolved_at = Some(draft.now);
        }
    }
    let mut digest_differs = creation::digest_mismatch(draft, id, history.digest);
    digest_differs |= creation::create_successor(draft, id, new_run).map_err(Obstacle::Refused)?;
    Ok(Applied { digest_differs, ..Applied::default() })
}

/// Whether this cluster once wrote to a run that it does not have, and another cluster has continued the run. This cluster has
/// then closed and erased the run, unless it has lost the run with its store.
fn has_returned_after_erasure(draft: &Draft<'_>, versions: &VersionHistory) -> bool {
    let is_own = |item: &VersionHistoryItem| draft.topology.is_mine(item.version);
    versions.items().iter().any(is_own) && !is_own(&versions.last()) && !draft.is_recovering()
}

/// Both the task's run and the run that it starts may suppress the current run.
fn require_rivals_untouched(draft: &Draft<'_>, task: &PeerEvents<'_>) -> Result<(), Postponed> {
    suppression::require_rival_untouched(draft, task.id, task.clock)?;
    match task.new_run {
        Some(new) => suppression::require_rival_untouched(draft, new.run, RunClock::after_batch(&new.batch)),
        None => Ok(()),
    }
}

/// Flushes the events that are buffered behind a started workflow task, so that the local branch is complete before branches
/// are compared. The flush is this cluster's own change, so it is written alone.
fn require_buffer_flushed(draft: &mut Draft<'_>, id: RunId) -> Result<(), Postponed> {
    let state = &draft.runs[&id].state;
    let version = state.last_write_version();
    if !draft.may_write_under(version) || state.execution.is_zombie() {
        return Ok(());
    }
    let mut transition = draft.transition(id).expect("it was just read");
    if !failover::has_buffered_events(&transition) {
        return Ok(());
    }
    transition.run.changes.require_untouched()?;
    transition.version = version;
    failover::flush_on_demotion(&mut transition);
    Err(Postponed::AfterWrite)
}

/// Resyncs, quarantine and fetches reorder tasks, so a run may arrive before the close of its predecessor. Applying the run
/// would then terminate a predecessor that has not lost. So before this cluster terminates a run, it asks for that run's close.
fn require_close_of_predecessor(draft: &Draft<'_>, task: &PeerEvents<'_>) -> Result<(), Obstacle> {
    let Some(open) = suppression::run_to_terminate(draft, task.id, task.clock) else { return Ok(()) };
    if draft.pending.quarantined.contains(&open.run.run) {
        return Err(Obstacle::Refused("it would end a run that has tasks in quarantine".into()));
    }
    require_fetched(draft, open.run.run, Some(open.histories.current().versions.last()))
}

/// Applies the events to the branch that the resolution has selected.
fn apply_resolution(draft: &mut Draft<'_>, task: &PeerEvents<'_>, resolution: &Resolution) -> Result<Applied, String> {
    let mut applied = match resolution {
        Resolution::Gap { .. } | Resolution::Duplicate => Applied::default(),
        Resolution::Extend { skip } => extend(draft, task, *skip)?,
        Resolution::Switch(target) => switch_branch(draft, task, target)?,
        Resolution::Backfill(target) => return backfill(draft, task, target),
    };
    chains::revisit_lost_successor(draft, task.id);
    applied.digest_differs |= creation::create_successor(draft, task.id, task.new_run)?;
    Ok(applied)
}

fn extend(draft: &mut Draft<'_>, task: &PeerEvents<'_>, skip: usize) -> Result<Applied, String> {
    discard_buffer_of_lost_store(draft, task.id);
    let run = draft.runs.get_mut(&task.id).expect("it was just resolved");
    resolution::extend(run, task.history.batches.get(skip..).unwrap_or_default())?;
    placement::on_extended(draft, task.id);
    Ok(Applied { digest_differs: creation::digest_mismatch(draft, task.id, task.history.digest), ..Applied::default() })
}

fn backfill(draft: &mut Draft<'_>, task: &PeerEvents<'_>, target: &TargetBranch) -> Result<Applied, String> {
    // The new run is created first, while the current run is unchanged.
    creation::create_successor(draft, task.id, task.new_run)?;
    if let Some(new) = task.new_run {
        creation::retain_as_possible_loser(draft, new.run);
    }
    let batches = &task.history.batches;
    let run = draft.runs.get_mut(&task.id).expect("it was just resolved");
    resolution::backfill(run, target, batches, draft.loaded_ranges, draft.entropy);
    let winner = &run.state.histories.current().versions;
    let lost = LostHistory::from_batches(batches.get(target.skip..).unwrap_or_default(), winner);
    Ok(Applied { lost, ..Applied::default() })
}

fn switch_branch(draft: &mut Draft<'_>, task: &PeerEvents<'_>, target: &TargetBranch) -> Result<Applied, String> {
    let successor_start = start_of_possible_successor(draft, task);
    discard_buffer_of_lost_store(draft, task.id);
    let run = draft.runs.get_mut(&task.id).expect("it was just resolved");
    let stored_part_of_winner = draft.loaded_ranges.get(&resolution::rebuild_range(run, target));
    let loser = run.state.histories.current().versions.clone();
    let loser_size = run.state.local.history_size;
    let is_followed = placement::is_followed_by_local_run(&run.state, successor_start, draft.topology);

    resolution::switch_branch(run, target, &task.history.batches, draft.loaded_ranges, is_followed, draft.entropy)?;
    run.state.local.conflict_resolved_at = Some(draft.now);

    let winner = run.state.histories.current().versions.clone();
    debug_assert!(
        loser.last().version < winner.last().version,
        "invariant 17: the branch with the highest version is current"
    );
    let lost = LostHistory::after_lca(&winner, &loser, loser_size, stored_part_of_winner.map_or(&[], Vec::as_slice));
    placement::on_branch_switched(draft, task.id);
    let digest_differs = creation::digest_mismatch(draft, task.id, task.history.digest);
    Ok(Applied { digest_differs, conflict: Some(BranchSwitch { winner, loser }), lost })
}

/// The start clock of the current run, if that run may have followed the close of the branch that is about to lose.
fn start_of_possible_successor(draft: &Draft<'_>, task: &PeerEvents<'_>) -> Option<RunClock> {
    let current = &draft.current_run()?.state;
    let state = &draft.runs[&task.id].state;
    let start = RunClock::at_start(current);
    let stays_current = *draft.current != Some(task.id) && task.clock <= RunClock::from_state(current);
    let descends_from_unknown_branch = current.bypasses_successor_of(state);
    // A lost store may never have had another cluster's close.
    let has_starter_seen_close = draft.may_write_under(start.version) || start.version == state.last_write_version();
    (stays_current && !descends_from_unknown_branch && has_starter_seen_close).then_some(start)
}

/// This store may not flush the events that a lost store had buffered, so replicated events displace them.
/// `whole_run::rescue_signals` keeps the signals among them.
fn discard_buffer_of_lost_store(draft: &mut Draft<'_>, id: RunId) {
    let version = failover::buffered_version(&draft.runs[&id].state);
    if version.is_some_and(|version| !draft.may_write_under(version)) {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        // The visibility record reflects a buffered pause.
        run.changes.request(CloseStep::WriteVisibility);
        run.state.discard_buffered();
    }
}

/// Records what applied events mean for the workflow's other runs, and for the run's children.
fn after_events(draft: &mut Draft<'_>, task: &PeerEvents<'_>, applied: &Applied) {
    if task.history.has_removed_successor {
        draft.erased.deleted_clock = draft.erased.deleted_clock.max(Some(task.clock.next()));
    }
    if let Some(base) = task.history.reset_base(task.id)
        && draft.runs.get(&base).is_some_and(|base| base.state.local.reset_run < Some(task.id))
    {
        reset::record_reset_run(draft, base, task.id, TransactionPolicy::Passive);
    }
    // A child may have reported its close while this run could not receive the report: to a branch that has lost, or to
    // this cluster before the run's events were here. A standby also rechecks when it is promoted.
    let has_branch_lost = 0 < applied.lost.events;
    let has_arrived_after_failover = draft.require_active().is_ok();
    if has_branch_lost || has_arrived_after_failover {
        let successor = task.history.new_run.as_ref().map(|new| new.run);
        for id in successor.into_iter().chain([task.id]) {
            if let Some(run) = draft.runs.get_mut(&id).filter(|run| run.state.is_open()) {
                run.state.pending_externals.recheck_children();
            }
        }
    }
}
