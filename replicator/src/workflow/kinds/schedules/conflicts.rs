//! What becomes of the signals of a schedule's losing branch.
//!
//! A change that is overridden is not recorded. A patch is recorded with how far the losing branch got with its
//! actions, which that branch's decisions show, so that the winner does only the rest.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use proto::{
    meridian::schedule::v1::{Action, Backfill, Change, Closed, Progress, Stamp, State},
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::{ScheduleOverlapPolicy, WorkflowExecutionStatus as Status},
        failure::v1::Failure,
        history::v1::WorkflowExecutionSignaledEventAttributes,
        schedule::v1::{BackfillRequest, ScheduleActionResult, SchedulePatch},
    },
};

use super::{
    inputs::{is_running, recent, running},
    settings,
    signals::{self, Signal},
    state::SchedulerState,
};
use crate::{
    divergence::{InputOutcome, Origin},
    history::event::{Attributes, HistoryEvent},
    time::Timestamp,
    workflow::MutableState,
};

/// The signal to record in a running schedule for one that it does not have yet. `losing_events` are the losing
/// events of the signal's run, in order.
///
/// The schedule compares the stamps again when it decides, so `state` need not show the signals reapplied before.
///
/// # Errors
///
/// The signal's outcome, if there is nothing to record.
pub fn reconcile(
    state: &MutableState,
    origin: Origin,
    mut signal: WorkflowExecutionSignaledEventAttributes,
    losing_events: &[&HistoryEvent],
) -> Result<WorkflowExecutionSignaledEventAttributes, InputOutcome> {
    let branch = branch_from(origin, losing_events);
    let time = branch.first().map_or(0, |event| signals::stamp_of(event).time);
    let written = Stamp { version: origin.version.0, time };
    let (Some(winner), Some(decoded)) = (state.kind_state::<SchedulerState>(), Signal::decode(&signal, written)) else {
        return Ok(signal);
    };
    let (winner, changed) = (winner.state, decoded.settings());
    let is_overridden = |change: &Change| {
        let stamp = change.stamp.unwrap_or(written);
        !changed.is_empty() && changed.iter().all(|setting| settings::is_overridden(&winner, *setting, stamp))
    };
    match decoded {
        Signal::Updated(_, change) if is_overridden(&change) => return Err(InputOutcome::Overridden),
        Signal::Updated(schedule, change) => signal.input = Some(signals::encode(&*schedule, &change)),
        Signal::Patched(mut patch, mut change) => {
            if patch.trigger_immediately.is_some() || !patch.backfill_request.is_empty() || change.progress.is_some() {
                if change.request == 0 {
                    change.request = signals::request_at(origin);
                }
                if let Some(trigger) = &mut patch.trigger_immediately {
                    trigger.scheduled_time.get_or_insert(Timestamp(time).into());
                }
                add_progress(&mut patch, &mut change, &branch);
                if let Some(progress) = &mut change.progress {
                    let at_fork =
                        losing_events.iter().copied().find_map(SchedulerState::written_by).unwrap_or_default();
                    progress.running.retain(|run| will_report_close(run, &winner, &at_fork, origin));
                }
            } else if is_overridden(&change) {
                return Err(InputOutcome::Overridden);
            }
            signal.input = Some(signals::encode(&patch, &change));
        }
        // The schedule asks the workflow, whose own report has this request id and must not be taken for a duplicate.
        Signal::Closed(closed) => {
            if closed.execution.is_some_and(|run| is_running(&winner, &run.workflow_id)) {
                signal.request_id.clear();
            }
        }
    }
    Ok(signal)
}

/// The event of an input, and those that follow it on its branch. Several branches may have lost.
fn branch_from<'a>(origin: Origin, events: &[&'a HistoryEvent]) -> Vec<&'a HistoryEvent> {
    let mut branch: Vec<&HistoryEvent> = Vec::new();
    for event in events.iter().copied().skip_while(|event| Origin::of(origin.run, event) != origin) {
        match branch.last() {
            Some(last) if (last.event_id, last.version) == (event.event_id, event.version) => {}
            Some(last) if last.event_id.saturating_add(1) != event.event_id => break,
            _ => branch.push(event),
        }
    }
    branch
}

/// Whether the winner is sure to learn of the close of a run that a losing branch started. It is not if it may have
/// started that workflow id too: then this run loses without a report, and the winner's own may have closed already.
fn will_report_close(run: &WorkflowExecution, winner: &State, at_fork: &State, origin: Origin) -> bool {
    let is_shared = |action: &&ScheduleActionResult| {
        recent(at_fork).iter().any(|shared| shared.start_workflow_result == action.start_workflow_result)
    };
    let (shared, own): (Vec<_>, Vec<_>) = recent(winner).iter().partition(is_shared);
    let count = winner.info.as_ref().map_or(0, |info| info.action_count);
    let is_complete = !shared.is_empty() || usize::try_from(count) == Ok(own.len());
    let mut own_runs = own.iter().filter_map(|action| action.start_workflow_result.as_ref());
    let kept_closes = winner.unclaimed.is_some() || winner.version <= origin.version.0;
    kept_closes && is_complete && own_runs.all(|own| own.workflow_id != run.workflow_id)
}

/// Add to a patch's progress what the events from its signal on show. Without a decision they show nothing.
fn add_progress(patch: &mut SchedulePatch, change: &mut Change, events: &[&HistoryEvent]) {
    let Some(last) = events.iter().rev().copied().find_map(SchedulerState::written_by) else { return };
    let earlier = change.progress.take().unwrap_or_default();
    let actions = Request { patch, id: change.request }.follow(events);

    let ids = |runs: &mut dyn Iterator<Item = &WorkflowExecution>| -> BTreeSet<String> {
        runs.map(|run| run.workflow_id.clone()).collect()
    };
    let mut started = ids(&mut earlier.recent.iter().filter_map(|action| action.start_workflow_result.as_ref()));
    let mut watched = ids(&mut earlier.running.iter());
    for action in actions.answered.values() {
        started.insert(action.workflow_id.clone());
        if action.overlap_policy() != ScheduleOverlapPolicy::AllowAll {
            watched.insert(action.workflow_id.clone());
        }
    }
    let is_started =
        |it: &&ScheduleActionResult| it.start_workflow_result.iter().any(|run| started.contains(&run.workflow_id));
    let count = u32::try_from(actions.answered.len().saturating_sub(actions.refused)).unwrap_or(u32::MAX);
    let starting = actions.starting.into_values().map(|action| with_start_request_id(action, events));
    let waiting = starting.chain(actions.waiting.into_values());
    let progress = Progress {
        started: earlier.started.saturating_add(count),
        recent: recent(&last).iter().filter(is_started).cloned().collect(),
        running: running(&last).iter().filter(|run| watched.contains(&run.workflow_id)).cloned().collect(),
        failed: last_failure(events, &watched).or(earlier.failed),
        waiting: waiting.map(|action| Action { request: change.request, ..action }).collect(),
        backfills: actions.backfills.into_values().map(|it| Backfill { request: change.request, ..it }).collect(),
    };
    // A peer that does not read the progress may have to reapply the signal again.
    if progress.waiting.is_empty() && progress.backfills.is_empty() {
        (patch.trigger_immediately, patch.backfill_request) = Default::default();
    }
    change.progress = Some(progress);
}

/// An action that was being started keeps the id of that request, which may have succeeded.
fn with_start_request_id(mut action: Action, events: &[&HistoryEvent]) -> Action {
    #[allow(deprecated, reason = "it carries the request id")]
    let sent = |event: &&HistoryEvent| match &event.attributes {
        Some(Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(it)) => {
            (it.workflow_id == action.workflow_id).then(|| it.control.clone())
        }
        _ => None,
    };
    if action.request == 0 {
        action.start_request_id = events.iter().rev().find_map(sent).unwrap_or_default();
    }
    action
}

/// The last report that one of these workflows failed or timed out, with just what the note of a pause needs.
fn last_failure(events: &[&HistoryEvent], workflows: &BTreeSet<String>) -> Option<Closed> {
    events.iter().rev().find_map(|event| {
        let Signal::Closed(closed) = Signal::of(event)? else { return None };
        let is_match = matches!(closed.status(), Status::Failed | Status::TimedOut)
            && workflows.contains(&closed.execution.as_ref()?.workflow_id);
        let failure = closed.failure.as_ref().map(|it| Failure { message: it.message.clone(), ..Failure::default() });
        is_match.then_some(Closed { failure, ..*closed })
    })
}

/// A patch, for recognising its actions and backfills in a state.
struct Request<'a> {
    patch: &'a SchedulePatch,
    id: u64,
}

/// Actions by the part of their patch and their nominal time.
type ByTime = BTreeMap<(u32, Timestamp), Action>;

/// The actions of one patch on one branch. Those that the overlap policy skipped are in none of the lists.
#[derive(Default)]
struct Actions {
    /// Those whose workflow was started or refused.
    answered: ByTime,
    /// How many of those were refused.
    refused: usize,
    starting: ByTime,
    waiting: ByTime,
    /// By part.
    backfills: BTreeMap<u32, Backfill>,
}

impl Request<'_> {
    /// Follow the patch's actions through the decisions that these events record.
    fn follow(&self, events: &[&HistoryEvent]) -> Actions {
        let mut actions = Actions::default();
        for event in events {
            if let Some(Attributes::StartChildWorkflowExecutionFailedEventAttributes(failed)) = &event.attributes {
                actions.refused +=
                    usize::from(actions.starting.values().any(|it| it.workflow_id == failed.workflow_id));
            }
            let Some(state) = SchedulerState::written_by(event) else { continue };
            let before = core::mem::replace(&mut actions.starting, self.actions(state.starting));
            actions.answered.extend(before.into_iter().filter(|(key, _)| !actions.starting.contains_key(key)));
            actions.waiting = self.actions(state.waiting);
            actions.backfills = state.backfills.into_iter().filter_map(|backfill| self.backfill(backfill)).collect();
            if actions.starting.is_empty() && actions.waiting.is_empty() && actions.backfills.is_empty() {
                break;
            }
        }
        actions
    }

    /// The patch's actions among these. Release 0.2 does not write whose they are, so there the time has to tell.
    fn actions(&self, all: Vec<Action>) -> ByTime {
        let own = all.into_iter().filter(|action| action.is_manual).filter_map(|action| {
            let nominal = Timestamp::from(action.nominal?);
            let part = match action.request {
                0 if self.patch.trigger_immediately.is_some_and(|it| it.scheduled_time == action.nominal) => 0,
                0 => self.find_backfill(|it| (time(it.start_time)..=time(it.end_time)).contains(&nominal))?,
                id => (id == self.id).then_some(action.part)?,
            };
            Some(((part, nominal), Action { part, ..action }))
        });
        own.collect()
    }

    /// The backfill with its part, if it is one of the patch's.
    fn backfill(&self, backfill: Backfill) -> Option<(u32, Backfill)> {
        let part = match backfill.request {
            0 => self.find_backfill(|it| it.end_time == backfill.end)?,
            id => (id == self.id).then_some(backfill.part)?,
        };
        Some((part, Backfill { part, ..backfill }))
    }

    fn find_backfill(&self, is_match: impl Fn(&BackfillRequest) -> bool) -> Option<u32> {
        self.patch.backfill_request.iter().zip(1..).find(|(request, _)| is_match(request)).map(|(_, part)| part)
    }
}

fn time(field: Option<prost_types::Timestamp>) -> Timestamp {
    field.map_or(Timestamp::ZERO, Timestamp::from)
}
