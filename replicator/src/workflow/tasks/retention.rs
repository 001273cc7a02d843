//! The end of a run's life. Retention and deletion hide it from callers on time. It is erased when it is also
//! [causally stable](crate::stability), and no conflict of its workflow needs it.

use core::time::Duration;

use crate::{
    defects::{Defect, planted},
    ids::{RunId, TaskId},
    stability::Horizon,
    time::Timestamp,
    workflow::{
        MutableState,
        state::{execution::Phase, mutable_state::Hidden},
        transaction::{
            changes::CloseStep,
            draft::{Draft, Run},
        },
    },
};

/// Handles a run's retention timer. Returns whether to erase the run; otherwise the timer is set again.
pub(super) fn expire(draft: &mut Draft<'_>, id: RunId) -> bool {
    let (now, state) = (draft.now, &draft.runs[&id].state);
    let Some(close) = state.execution.close().filter(|close| close.delete_after <= now) else { return false };
    // The retention period may have been increased after the run closed.
    let (resolved, retention) = (state.local.conflict_resolved_at, draft.namespace.retention);
    let stamped_end = close.retention_end(resolved, retention);
    // A clock that was behind may have made either stamp.
    let stamps = resolved.into_iter().chain([close.time]);
    let ends = stamps.map(|stamp| stamp + draft.clock_trust.error_of(stamp, now) + retention);
    // A close that is stamped before its run's start shows such a clock, also if no process has lived to record the skew.
    let start = Some(state.execution.start.time).filter(|start| *start <= now);
    let end = ends.chain(start.map(|start| start + retention)).fold(stamped_end, Ord::max);
    let postponed = match state.local.hidden {
        None if now < end => Some(end),
        Some(Hidden::Expired) if now < end && stamped_end < end => Some(end),
        _ => has_pending_work(draft, state).then_some(now + RETRY_INTERVAL),
    };
    let unstable_for = draft.horizon.wait_for(state.local.changed_below);
    // The settling of a loser reads the winner and its predecessors.
    let is_needed = draft.horizon != Horizon::Untracked
        && may_have_to_act(draft, state)
        && !draft.pending.unsettled_runs.is_empty()
        && !draft.pending.unsettled_runs.contains(&id);
    let needed_for = is_needed.then_some(RETRY_INTERVAL).or_else(|| wait_for_temporal(draft, state));
    let run = draft.runs.get_mut(&id).expect("it was just read");
    if let Some(time) = postponed {
        run.set_retention_timer(time);
        return false;
    }
    let Some(delay) = unstable_for.or(needed_for) else { return true };
    run.hide(run.state.local.hidden.unwrap_or(Hidden::Expired));
    run.changes.set(CloseStep::AwaitStability, unstable_for.is_some());
    run.set_retention_timer(now + delay);
    false
}

/// Whether a closed run has yet to notify its parent, close a child, deliver a callback, have its losing inputs
/// reapplied, or be archived. A deletion waits only for other workflows, and until the active cluster has settled the losing branches.
fn has_pending_work(draft: &Draft<'_>, state: &MutableState) -> bool {
    let is_active = draft.require_active_for(state.run.run).is_ok();
    let close = state.execution.close().expect("only a closed run expires");
    let has_pending_calls = state.pending_externals.needing_call().next().is_some() || state.callbacks.blocks_removal();
    // A standby that lacks the winner knows only from the close that the run has lost. If its removal reached the active
    // cluster before the run, the inputs would be dropped there.
    let has_lost_elsewhere =
        draft.horizon == Horizon::Untracked && !is_active && close.lost && state.local.verdict.suppression().is_none();
    let is_unsettled = has_lost_elsewhere || state.has_pending_reapplications();
    if state.is_deleted() {
        return is_active && (is_unsettled || state.pending_externals.has_compensations()) || owes_calls(draft, state);
    }
    may_have_to_act(draft, state) && (has_pending_calls || is_unsettled) || state.local.outstanding.archive.is_some()
}

/// Whether another workflow may still need a call from a deleted run: a parent waits for its close, or a child must be closed with it.
fn owes_calls(draft: &Draft<'_>, state: &MutableState) -> bool {
    let externals = &state.pending_externals;
    let is_recent = state.execution.close().is_some_and(|close| draft.now < close.time + STANDBY_GRACE_PERIOD);
    let has_pending_call = externals.needing_call().next().is_some() && may_have_to_act(draft, state);
    let may_repeat_call = externals.delivered_policies().next().is_some() && is_recent;
    (has_pending_call || may_repeat_call) && !planted(Defect::DeletedRunDropsItsCalls)
}

/// When to check again, if this cluster closed a run after a failover and a rival from Temporal may still arrive.
/// Temporal has no barriers, so only its streams tell.
fn wait_for_temporal(draft: &Draft<'_>, state: &MutableState) -> Option<Duration> {
    let (topology, namespace, last) = (draft.topology, draft.namespace, state.last_write_version());
    let age = draft.now.since(state.execution.close()?.time);
    let overdue = if state.is_deleted() { age.min(RETRY_INTERVAL) } else { age.saturating_sub(namespace.retention) };
    let is_taken_over = topology.is_mine(last) && !namespace.failover_history.is_empty();
    let is_behind = |peer| topology.is_temporal(peer) && !draft.peers.has_caught_up_with(peer, state);
    let must_wait = is_taken_over
        && topology.has_barriers()
        && age < namespace.retention + MAX_WAIT_FOR_TEMPORAL
        && namespace.peers(topology).any(is_behind);
    must_wait.then(|| overdue.clamp(MIN_RETRY_DELAY, MAX_WAIT_FOR_TEMPORAL / 24))
}

/// Hides a deleted run without replicating the deletion, if the run still has to call other workflows, or if a conflict with Temporal
/// may need it. Temporal would erase its branch on receipt, and nobody would close the children of that branch. Returns whether the
/// deletion is deferred.
pub(crate) fn defer_deletion(draft: &mut Draft<'_>, id: RunId) -> bool {
    let (state, topology) = (&draft.runs[&id].state, draft.topology);
    let has_temporal =
        topology.has_barriers() && draft.namespace.peers(topology).any(|peer| topology.is_temporal(peer));
    let is_needed_by_conflict = has_temporal
        && !state.is_open()
        && (has_pending_work(draft, state) || wait_for_temporal(draft, state).is_some());
    let is_needed = is_needed_by_conflict || topology.has_barriers() && !state.is_open() && owes_calls(draft, state);
    if is_needed {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        run.hide(Hidden::DeletionDeferred);
        run.state.local.is_deleted = false;
        run.set_retention_timer(draft.now + MIN_RETRY_DELAY);
    }
    is_needed
}

/// Whether what is pending of a closed run may fall to this cluster.
fn may_have_to_act(draft: &Draft<'_>, state: &MutableState) -> bool {
    draft.require_active_for(state.run.run).is_ok()
        || state.execution.close().is_some_and(|close| draft.now < close.time + STANDBY_GRACE_PERIOD)
}

/// Hides a run that a caller of any cluster has deleted.
pub(crate) fn hide_deleted(draft: &mut Draft<'_>, id: RunId) {
    let delay = draft.horizon.wait_for(TaskId(i64::MAX));
    let run = draft.runs.get_mut(&id).expect("the run is loaded");
    run.hide(Hidden::Deleted);
    run.state.local.is_deleted = false;
    run.changes.request(CloseStep::Destabilize);
    run.changes.set(CloseStep::AwaitStability, delay.is_some());
    run.set_retention_timer(draft.now + delay.unwrap_or_default());
}

impl Run {
    fn hide(&mut self, why: Hidden) {
        self.note_bookkeeping();
        if self.state.local.hidden.replace(why).is_none() {
            self.changes.request(CloseStep::Hide);
        }
    }

    /// Shows a deleted run again, because a cluster that did not know of the deletion has continued it.
    pub(crate) fn unhide(&mut self) {
        self.state.local.is_deleted = false;
        if self.state.local.hidden.take().is_some() {
            self.changes.request(CloseStep::WriteVisibility);
        }
    }

    fn set_retention_timer(&mut self, time: Timestamp) {
        if let Phase::Closed(close) = &mut self.state.execution.phase {
            close.delete_after = time;
        }
    }

    /// Sets the timer of a run that has become a zombie, and clears that of any other.
    pub(in crate::workflow) fn schedule_zombie_check(&mut self, now: Timestamp) {
        let check = &mut self.state.local.zombie_check;
        if check.is_some() {
            self.changes.request(CloseStep::RenewReapplicationTask);
        }
        if self.state.execution.is_zombie() != check.is_some() {
            *check = check.is_none().then_some(now + ZOMBIE_CHECK_DELAY);
            self.changes.request(CloseStep::Destabilize);
        }
    }
}

/// How much longer a run is kept each time that it has pending work.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// A standby does not learn whether a parent or child was notified, or that a callback failed. Instead it retains the run for
/// this long after the close.
const STANDBY_GRACE_PERIOD: Duration = Duration::from_secs(120);

/// A connected writer terminates its zombie well within this time.
const ZOMBIE_CHECK_DELAY: Duration = Duration::from_secs(5);

/// How long after its expiry a run is kept for a Temporal cluster that is away.
const MAX_WAIT_FOR_TEMPORAL: Duration = Duration::from_secs(24 * 3600);

/// A connected Temporal cluster usually catches up within this time.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
