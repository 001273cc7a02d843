//! Rebuilds a run's mutable state from the events of another branch when that branch becomes current.
//!
//! Each event is applied once. Cluster-local state is kept unless it refers to the old branch.

use alloc::{format, string::String};

use proto::temporal::api::enums::v1::WorkflowExecutionStatus;

use crate::{
    history::{Branch, HistoryBatch},
    ids::{EventId, RunKey},
    version::VersionHistoryItem,
    workflow::{
        MutableState,
        activities::activity::Activity,
        conflicts::verdict::Verdict,
        state::{
            apply::ApplyError,
            execution::{Close, Phase},
            mutable_state::Local,
        },
        transaction::{changes::CloseStep, draft::Run},
    },
};

impl Run {
    /// Make the branch at `index` current and rebuild the mutable state. `events` are all of the branch's events so
    /// far. `is_followed`: the run had closed, and another run followed it.
    ///
    /// # Errors
    ///
    /// The reason why the events do not form that branch. The run is unchanged in that case.
    pub fn rebuild_from_branch(
        &mut self,
        index: usize,
        events: &[HistoryBatch],
        is_followed: bool,
    ) -> Result<(), String> {
        let old = &self.state;
        let branch = old.histories.current().branch.clone();
        let request_id = old.execution.start.request_id.clone();
        let mut state = replay(old.run.clone(), branch, request_id, events).map_err(|error| format!("{error}"))?;
        let expected = &old.histories.all()[index].versions;
        let found = &state.histories.current().versions;
        if found != expected {
            return Err(format!("the events of the branch are {found} and not {expected}"));
        }
        let shared = found.lowest_common_ancestor(&old.histories.current().versions);
        // Only signals are valid on another branch.
        let is_same_branch = *found == old.histories.current().versions;
        let peer_events = old.local.peer_events.iter().filter(|event| {
            is_same_branch
                || event.event_type() == proto::temporal::api::enums::v1::EventType::WorkflowExecutionSignaled
        });

        state.reset_request_id = old.reset_request_id.clone();
        state.chain = old.chain.clone();
        state.histories = old.histories.clone();
        state.histories.switch(index);
        state.local = Local {
            history_size: events.iter().map(HistoryBatch::size).sum(),
            external_payloads: events.iter().sum(),
            peer_events: peer_events.cloned().collect(),
            state_transitions: old.local.state_transitions,
            outstanding: old.local.outstanding.clone(),
            record_version: old.local.record_version,
            pending_reapplications: old.local.pending_reapplications.clone(),
            input_outcomes: old.local.input_outcomes.clone(),
            verdict: old.local.verdict,
            newest_loser: old.local.newest_loser,
            branch_checksums: old.local.branch_checksums.clone(),
            replaced_branches: old.local.replaced_branches.clone(),
            reset_run: old.local.reset_run,
            zombie_check: old.local.zombie_check,
            survived_deletion: old.local.survived_deletion,
            first_write: old.local.first_write,
            abandoned_activities: core::mem::take(&mut state.local.abandoned_activities),
            // The cluster that wrote the winning branch did not know of the deletion.
            is_deleted: false,
            ..Local::default()
        };
        // The old current branch's inputs become pending reapplication, unless they took effect there and another run
        // followed.
        let had_effect = is_followed && old.execution.close().is_some_and(consumed_inputs);
        let (pending, before) = (&mut state.local.pending_reapplications, old.histories.current_index());
        match had_effect {
            true => pending.set_continued(before, old.histories.current().versions.last().event_id),
            false => {
                let fork = shared.map_or(EventId::NONE, |item| item.event_id);
                pending.set_reapplied_through(before, fork.max(pending.continued_prefix(&old.histories)));
            }
        }
        // The new branch of a loser has lost too.
        if let Verdict::Lost(winner) | Verdict::LostWithChain(winner) = state.local.verdict {
            state.lose_to(winner);
        }
        for (origin, provenance) in old.reapplied.table.iter() {
            if !provenance.is_on_branch && state.reapplied.table.get(origin).is_none() {
                state.reapplied.table.insert(*origin, *provenance);
            }
        }
        state.carry_over_compensations(old);
        state.carry_over_attempts(old);
        state.diff_against_stored(old);
        if state.is_open() && old.execution.is_zombie() {
            state.execution.phase = Phase::Zombie;
        }

        self.replace_state(state);
        Ok(())
    }

    fn replace_state(&mut self, state: MutableState) {
        if !self.state.is_open() {
            self.changes.request(CloseStep::Rearchive);
        }
        self.state = state;
        self.changes.note_update();
        self.changes.request(CloseStep::RegenerateTasks);
        self.changes.request(CloseStep::WriteVisibility);
        // The workflow task that carried the queries and updates no longer exists. They are sent with the next one.
        for query in self.queries.values_mut() {
            query.sent_with = None;
        }
        self.updates.sent.clear();
    }
}

/// Whether a run's inputs took effect before this close. If the run was terminated or timed out, no worker may have
/// seen them.
fn consumed_inputs(close: &Close) -> bool {
    let is_stopped = matches!(close.status, WorkflowExecutionStatus::Terminated | WorkflowExecutionStatus::TimedOut);
    !is_stopped || close.next_run.is_some()
}

/// Build a run's mutable state by applying its events from the start.
pub(in crate::workflow) fn replay(
    run: RunKey,
    branch: Branch,
    request_id: String,
    events: &[HistoryBatch],
) -> Result<MutableState, ApplyError> {
    let missing = ApplyError::Inconsistent { event: EventId::FIRST, reason: "no events were read" };
    let begin = events.first().and_then(|batch| batch.events().first()).ok_or(missing)?;
    let mut state = MutableState::from_start_event(run, branch, request_id, begin)?;
    let all = events.iter().flat_map(|batch| batch.events().iter().map(|event| (batch.first(), event)));
    for (first, event) in all.skip(1) {
        state.apply(event, first)?;
    }
    Ok(state)
}

impl MutableState {
    /// Whether the run has another branch, or may have had one that a cluster has removed.
    #[must_use]
    pub fn has_had_conflict(&self) -> bool {
        self.histories.all().len() > 1
            || self.local.conflict_resolved_at.is_some()
            || self.local.survived_deletion.is_some()
    }

    /// Carry over activity attempts, which have no events. An attempt is kept if the new branch contains the events
    /// that precede it.
    fn carry_over_attempts(&mut self, old: &Self) {
        let versions = self.histories.current().versions.clone();
        for (scheduled, before) in old.activities.table.iter() {
            let is_shared = old
                .histories
                .current()
                .versions
                .version_of(*scheduled)
                .is_some_and(|version| versions.contains(VersionHistoryItem { event_id: *scheduled, version }));
            let changed_at = before.changed_at.filter(|item| is_shared && versions.contains(*item));
            if let (Some(changed_at), Some(activity)) = (changed_at, self.activities.table.get_mut(scheduled)) {
                activity.copy_attempt(before, changed_at);
            }
        }
    }

    /// The store holds the items and tasks of `old`. Mark those that the new state lacks for deletion.
    fn diff_against_stored(&mut self, old: &Self) {
        self.activities.release(old.activities.table.iter().filter_map(|(id, activity)| Some((*id, activity.task?))));
        self.collections_mut().zip(old.collections()).for_each(|(kind, stored)| kind.diff_against_stored(stored));
    }
}

impl Activity {
    /// Copy the attempt state, which has no events, from the same activity on the old branch. A cancel request does
    /// have an event, so it comes from the new branch.
    fn copy_attempt(&mut self, before: &Self, changed_at: VersionHistoryItem) {
        let version = self.version.max(before.version.min(changed_at.version));
        let cancel_requested = self.cancel_requested;
        *self = Self { version, cancel_requested, task: None, is_closing: false, ..before.clone() };
    }
}
