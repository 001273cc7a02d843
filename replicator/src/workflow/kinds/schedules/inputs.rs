//! Applies the events of a transaction to a schedule's decision: of a change, the settings that are not overridden; of
//! a reapplied patch, the actions that are left.

use alloc::{collections::BTreeSet, string::String};

use proto::{
    meridian::schedule::v1::{Change, Closed, Progress, Setting, Stamp, State},
    temporal::api::{
        common::v1::{Memo, SearchAttributes, WorkflowExecution},
        enums::v1::StartChildWorkflowExecutionFailedCause as StartFailure,
        schedule::v1::{Schedule, ScheduleActionResult, SchedulePatch},
    },
};

use super::{
    settings,
    signals::{self, Signal},
};
use crate::{
    divergence::Origin,
    history::event::{Attributes, HistoryEvent},
    ids::RunId,
    schedule::decide::{Decision, MAX_RECENT_ACTIONS, ScheduleInput},
    time::Timestamp,
};

/// What the inputs require besides the decision's plan.
#[derive(Default)]
pub(super) struct Effects {
    /// The ids of the workflows that must be asked whether they are still running.
    pub(super) to_recheck: BTreeSet<String>,
    /// Whether Temporal may have started an action that the schedule does not know of.
    pub(super) may_be_started_elsewhere: bool,
    /// The memo that a reapplied update sets.
    pub(super) memo: Option<Memo>,
    /// The search attributes that a reapplied update sets.
    pub(super) search_attributes: Option<SearchAttributes>,
}

/// Apply the input that an event carries, if any.
pub(super) fn apply(decision: &mut Decision<'_>, event: &HistoryEvent, effects: &mut Effects) {
    let mut input = Input { decision, effects, event, is_reapplied: Origin::from_links(event).is_some() };
    match &event.attributes {
        Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => match Signal::of(event) {
            Some(Signal::Updated(schedule, change)) => input.update(*schedule, *change),
            Some(Signal::Patched(patch, change)) => input.patch(patch, *change),
            Some(Signal::Closed(closed)) => input.closed(*closed, &signal.request_id),
            None => {}
        },
        Some(Attributes::ChildWorkflowExecutionStartedEventAttributes(started)) => {
            started.workflow_execution.iter().for_each(|workflow| input.started(workflow));
        }
        Some(Attributes::StartChildWorkflowExecutionFailedEventAttributes(failed)) => {
            let workflow_id = failed.workflow_id.clone();
            if input.effects.may_be_started_elsewhere && failed.cause() == StartFailure::WorkflowAlreadyExists {
                input.effects.to_recheck.insert(workflow_id.clone());
                input.started(&WorkflowExecution { workflow_id, run_id: String::new() });
            } else {
                input.decision.apply(ScheduleInput::Refused(workflow_id));
            }
        }
        Some(Attributes::SignalExternalWorkflowExecutionFailedEventAttributes(failed)) => {
            if let Some(workflow) = failed.workflow_execution.clone() {
                input.decision.apply(ScheduleInput::Gone(workflow));
            }
        }
        _ => {}
    }
}

/// The workflows that the overlap policy waits for.
pub(super) fn running(state: &State) -> &[WorkflowExecution] {
    state.info.as_ref().map_or(&[], |info| &info.running_workflows)
}

/// The most recent actions, oldest first.
pub(super) fn recent(state: &State) -> &[ScheduleActionResult] {
    state.info.as_ref().map_or(&[], |info| &info.recent_actions)
}

/// Whether the overlap policy waits for a workflow with this id.
pub(super) fn is_running(state: &State, workflow_id: &str) -> bool {
    running(state).iter().any(|running| running.workflow_id == workflow_id)
}

/// Whether the schedule lists this very run.
fn knows(state: &State, run: &WorkflowExecution) -> bool {
    running(state).contains(run) || recent(state).iter().any(|it| it.start_workflow_result.as_ref() == Some(run))
}

/// The time in a run's id, up to `now`.
fn start_time(run: &WorkflowExecution, now: Timestamp) -> Option<Timestamp> {
    let (seconds, nanos) = RunId::parse(&run.run_id).ok()?.0.get_timestamp()?.to_unix();
    let time = prost_types::Timestamp { seconds: seconds.try_into().ok()?, nanos: nanos.try_into().ok()? };
    Some(Timestamp::from(time).min(now))
}

/// One event that is being applied.
struct Input<'a, 'd> {
    decision: &'a mut Decision<'d>,
    effects: &'a mut Effects,
    event: &'a HistoryEvent,
    is_reapplied: bool,
}

impl Input<'_, '_> {
    /// Stamp a setting, unless the change comes from before a failover and is overridden. Returns whether to set it.
    fn take(&mut self, setting: Setting, stamp: Option<Stamp>) -> bool {
        let stamp = stamp.unwrap_or_else(|| signals::stamp_of(self.event));
        let is_late = self.is_reapplied || stamp.version < self.event.version;
        if is_late && settings::is_overridden(self.decision.state, setting, stamp) {
            return false;
        }
        settings::set_stamp(self.decision.state, setting, stamp);
        true
    }

    fn update(&mut self, mut given: Schedule, change: Change) {
        let taken: BTreeSet<_> = change.settings().filter(|setting| self.take(*setting, change.stamp)).collect();
        if taken.is_empty() {
            return;
        }
        let new = given.state.take().unwrap_or_default();
        let mut state = self.decision.state.state.clone().unwrap_or_default();
        if taken.contains(&Setting::Pause) {
            (state.paused, state.notes) = (new.paused, new.notes);
        }
        if taken.contains(&Setting::RemainingActions) {
            (state.limited_actions, state.remaining_actions) = (new.limited_actions, new.remaining_actions);
        }
        // A request records the upserts itself.
        if taken.contains(&Setting::Memo) {
            self.effects.memo = change.memo.filter(|_| self.is_reapplied);
        }
        if taken.contains(&Setting::SearchAttributes) {
            self.effects.search_attributes = change.search_attributes.filter(|_| self.is_reapplied);
        }
        let definition = if taken.contains(&Setting::Definition) { given } else { self.decision.schedule.clone() };
        self.decision.apply(ScheduleInput::Updated(Schedule { state: Some(state), ..definition }.into()));
    }

    fn patch(&mut self, mut patch: SchedulePatch, change: Change) {
        if signals::sets_pause(&patch) && !self.take(Setting::Pause, change.stamp) {
            (patch.pause, patch.unpause) = Default::default();
        }
        if let Some(progress) = change.progress {
            (patch.trigger_immediately, patch.backfill_request) = Default::default();
            self.resume(progress);
        }
        let (waiting, backfills) = (self.decision.state.waiting.len(), self.decision.state.backfills.len());
        self.decision.apply(ScheduleInput::Patched(patch));
        for trigger in self.decision.state.waiting.iter_mut().skip(waiting) {
            trigger.request = change.request;
        }
        for (backfill, part) in self.decision.state.backfills.iter_mut().skip(backfills).zip(1..) {
            (backfill.request, backfill.part) = (change.request, part);
        }
    }

    /// Take over the actions of a patch from a losing branch.
    fn resume(&mut self, progress: Progress) {
        let state = &mut *self.decision.state;
        let is_new = |run: &WorkflowExecution| !knows(state, run);
        let (mut recent, mut running) = (progress.recent, progress.running);
        recent.retain(|action| action.start_workflow_result.as_ref().is_some_and(is_new));
        running.retain(|run| is_new(run) && !is_running(state, &run.workflow_id));
        self.effects.to_recheck.extend(running.iter().map(|run| run.workflow_id.clone()));
        let mut runs = running.clone();
        runs.extend(recent.iter().filter_map(|action| action.start_workflow_result.clone()));

        let info = state.info.get_or_insert_default();
        info.action_count += i64::from(progress.started);
        info.running_workflows.extend(running);
        info.recent_actions.extend(recent);
        info.recent_actions.sort_by_key(|action| action.actual_time.map(Timestamp::from));
        info.recent_actions.drain(..info.recent_actions.len().saturating_sub(MAX_RECENT_ACTIONS));
        state.backfills.extend(progress.backfills);
        for action in progress.waiting {
            self.decision.buffer_action(action);
        }
        if let Some(failed) = &progress.failed {
            self.stamp_pause(failed.stamp, |decision| decision.pause_on_failure(failed));
        }
        for run in &runs {
            self.claim(run);
        }
    }

    fn started(&mut self, run: &WorkflowExecution) {
        let state = &*self.decision.state;
        let is_manual = state.starting.iter().any(|action| action.is_manual && action.workflow_id == run.workflow_id);
        let is_its_close = |closed: &&Closed| closed.execution.iter().any(|it| it.workflow_id == run.workflow_id);
        let stamp = state.ended.iter().find(is_its_close).and_then(|closed| closed.stamp);
        self.stamp_pause(stamp, |decision| decision.apply(ScheduleInput::Started(run.clone())));
        // The start may have been deduplicated against that of a losing branch.
        if is_manual {
            self.claim(run);
        }
    }

    fn closed(&mut self, closed: Closed, request_id: &str) {
        let Some(run) = closed.execution.clone() else { return };
        // The close may have lost too. Without its request id, this report does not hide the workflow's own.
        if self.is_reapplied && request_id.is_empty() && is_running(self.decision.state, &run.workflow_id) {
            self.effects.to_recheck.insert(run.workflow_id);
            return;
        }
        let was_known = knows(self.decision.state, &run);
        let (status, stamp) = (closed.status, closed.stamp);
        self.stamp_pause(stamp, |decision| decision.apply(ScheduleInput::Closed(closed.into())));
        if !was_known && !knows(self.decision.state, &run) {
            self.keep_unclaimed(Closed { execution: Some(run), status, stamp, ..Closed::default() });
        }
    }

    /// Take a step that may pause the schedule because of a failure. Such a pause is a change like any other.
    fn stamp_pause(&mut self, stamp: Option<Stamp>, step: impl FnOnce(&mut Decision<'_>)) {
        let (token, before) = (self.decision.state.conflict_token, self.decision.state.state.clone());
        step(self.decision);
        if self.decision.state.conflict_token != token && !self.take(Setting::Pause, stamp) {
            (self.decision.state.conflict_token, self.decision.state.state) = (token, before);
        }
    }

    /// Keep the close of a run that the schedule may learn of later, from a losing branch.
    fn keep_unclaimed(&mut self, closed: Closed) {
        let unclaimed = self.decision.state.unclaimed.get_or_insert_default();
        unclaimed.closed.retain(|other| other.execution != closed.execution);
        unclaimed.closed.push(closed);
        if unclaimed.closed.len() > MAX_UNCLAIMED {
            let started = unclaimed.closed.remove(0).execution.and_then(|run| start_time(&run, self.decision.now));
            unclaimed.forgotten = unclaimed.forgotten.map(Timestamp::from).max(started).map(Into::into);
        }
    }

    /// Stop waiting for a run that has reported its close, or may have, before the schedule knew it.
    fn claim(&mut self, run: &WorkflowExecution) {
        let State { unclaimed: Some(unclaimed), info: Some(info), .. } = &mut *self.decision.state else { return };
        let index = unclaimed.closed.iter().position(|closed| closed.execution.as_ref() == Some(run));
        let closed = index.map(|index| unclaimed.closed.remove(index));
        let times = start_time(run, self.decision.now).zip(unclaimed.forgotten);
        if closed.is_none() && times.is_none_or(|(started, forgotten)| Timestamp::from(forgotten) < started) {
            return;
        }
        let was_running = info.running_workflows.contains(run);
        info.running_workflows.retain(|running| running != run);
        let Some(closed) = closed else { return };
        for action in info.recent_actions.iter_mut().filter(|it| it.start_workflow_result.as_ref() == Some(run)) {
            action.start_workflow_status = closed.status;
        }
        if was_running {
            self.stamp_pause(closed.stamp, |decision| decision.pause_on_failure(&closed));
        }
    }
}

/// The maximum number of closes of unknown runs that a schedule keeps.
const MAX_UNCLAIMED: usize = 10;
