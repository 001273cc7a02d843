//! Derives the state of a schedule from a run of Temporal's worker.
//!
//! The run's input has the state at its start. Its signals and the passing of time are decided again here, without
//! starting anything. The memo that Temporal keeps for lists shows which of the resulting actions it has started.

use alloc::{collections::BTreeSet, vec::Vec};

use prost::Message;
use proto::{
    meridian::schedule::v1::{Action, Backfill, State},
    temporal::{
        api::{
            common::v1::{Payload, Payloads, WorkflowExecution},
            enums::v1::{ScheduleOverlapPolicy as Overlap, WorkflowExecutionStatus as Status},
            history::v1::WorkflowExecutionSignaledEventAttributes,
            schedule::v1::{ScheduleActionResult, ScheduleListInfo, SchedulePatch},
        },
        server::api::schedule::v1::{
            FullUpdateRequest, StartScheduleArgs, WatchWorkflowResponse, watch_workflow_response::ResultFailure,
        },
    },
};

use super::{state::SchedulerState, temporal_payload::read};
use crate::{
    history::{HistoryBatch, event::Attributes},
    schedule::{
        self,
        decide::{self, Decision, MAX_RECENT_ACTIONS, ScheduleInput},
    },
    time::{Timestamp, duration},
};

/// The state after all of a run's events.
pub(super) fn replay(batches: &[HistoryBatch], seed: u64) -> SchedulerState {
    let mut replay = Replay { seed, ..Replay::default() };
    let mut task_started = Timestamp::ZERO;
    for batch in batches {
        let (mut has_completed, mut goes_on) = (false, false);
        for event in batch.events() {
            let time = event.event_time.map_or(Timestamp::ZERO, Timestamp::from);
            match &event.attributes {
                Some(Attributes::WorkflowExecutionStartedEventAttributes(started)) => {
                    let input = started.input.iter().flat_map(|input| &input.payloads).find_map(read);
                    replay.start(input.unwrap_or_default(), time);
                }
                Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => replay.receive(signal, time),
                Some(Attributes::WorkflowTaskStartedEventAttributes(_)) => (task_started, goes_on) = (time, true),
                Some(Attributes::WorkflowTaskCompletedEventAttributes(_)) => {
                    replay.decide(task_started);
                    has_completed = true;
                }
                Some(Attributes::MarkerRecordedEventAttributes(marker)) => {
                    replay.note_end(marker.details.get("result"))
                }
                Some(Attributes::ActivityTaskCompletedEventAttributes(it)) => replay.note_end(it.result.as_ref()),
                Some(Attributes::WorkflowPropertiesModifiedEventAttributes(modified)) => {
                    let info = modified.upserted_memo.as_ref().and_then(|memo| list_info(memo.fields.get(LIST_INFO)?));
                    info.into_iter().for_each(|info| replay.observe(info));
                }
                _ => {}
            }
        }
        // A worker that is still starting actions asks for its next task with the completion.
        if has_completed && !goes_on {
            replay.drop_unbuffered();
        }
    }
    replay.finish()
}

/// What Temporal's memo entry for lists says.
#[must_use]
pub fn list_info(entry: &Payload) -> Option<ScheduleListInfo> {
    ScheduleListInfo::decode(entry.data.clone()).ok()
}

#[derive(Default)]
struct Replay {
    scheduler: SchedulerState,
    seed: u64,
    /// Signals that no completed workflow task has seen, with the time of the last.
    inputs: Vec<ScheduleInput>,
    last_input: Timestamp,
    /// The workflows that may be running. They are kept out of the state, so that no action is skipped for them.
    running: Vec<WorkflowExecution>,
    /// The run ids of the actions that are counted.
    started: BTreeSet<alloc::string::String>,
}

impl Replay {
    fn start(&mut self, input: StartScheduleArgs, time: Timestamp) {
        let (mut schedule, internal) = (input.schedule.unwrap_or_default(), input.state.unwrap_or_default());
        let mut state = decide::initial_state(&schedule, time);
        schedule.state = None;
        if internal.last_processed_time.is_some() {
            let waiting = internal.buffered_starts.iter().map(|start| Action {
                nominal: start.nominal_time,
                overlap_policy: match start.overlap_policy() {
                    Overlap::Unspecified => decide::overlap_policy(&schedule).into(),
                    policy => policy.into(),
                },
                is_manual: start.manual,
                ..Action::default()
            });
            let backfills = internal.ongoing_backfills.iter().map(|backfill| Backfill {
                looked: backfill.start_time,
                end: backfill.end_time,
                overlap_policy: backfill.overlap_policy,
                ..Backfill::default()
            });
            state = State {
                info: input.info,
                conflict_token: internal.conflict_token,
                looked: internal.last_processed_time,
                waiting: waiting.collect(),
                backfills: backfills.collect(),
                last_result: internal.last_completion_result,
                last_failure: internal.continued_failure,
                ..state
            };
        }
        let info = state.info.get_or_insert_default();
        self.running = core::mem::take(&mut info.running_workflows);
        let recent = info.recent_actions.iter().filter_map(|action| action.start_workflow_result.as_ref());
        self.started = recent.map(|workflow| workflow.run_id.clone()).collect();
        self.inputs.extend(input.initial_patch.map(ScheduleInput::Patched));
        (self.scheduler, self.last_input) = (SchedulerState { schedule, state }, time);
    }

    fn receive(&mut self, signal: &WorkflowExecutionSignaledEventAttributes, time: Timestamp) {
        let Some(payload) = signal.input.as_ref().and_then(|input| input.payloads.first()) else { return };
        let token = self.scheduler.state.conflict_token;
        let input = match signal.signal_name.as_str() {
            schedule::UPDATED => read::<FullUpdateRequest>(payload)
                .filter(|update| [0, token].contains(&update.conflict_token))
                .and_then(|update| Some(ScheduleInput::Updated(update.schedule?.into()))),
            schedule::PATCHED => SchedulePatch::decode(payload.data.clone()).ok().map(ScheduleInput::Patched),
            _ => None,
        };
        self.inputs.extend(input);
        self.last_input = time;
    }

    /// Buffers what was due when a workflow task started. Temporal draws another jitter, so a time counts as seen only
    /// when its whole jitter has passed.
    fn decide(&mut self, time: Timestamp) {
        let SchedulerState { schedule, state } = &mut self.scheduler;
        let jitter = schedule.spec.as_mut().and_then(|spec| spec.jitter.take());
        let now = time - duration(jitter.as_ref());
        let is_updated = self.inputs.iter().any(|input| matches!(input, ScheduleInput::Updated(_)));
        Decision { schedule, state, now, seed: self.seed, max_starting: 0 }.decide(core::mem::take(&mut self.inputs));
        if let Some(spec) = schedule.spec.as_mut().filter(|_| !is_updated) {
            spec.jitter = jitter;
        }
    }

    /// Keeps the result or failure of a workflow, if this is the result of the activity that has watched it.
    fn note_end(&mut self, result: Option<&Payloads>) {
        let watched = result.and_then(|result| read::<WatchWorkflowResponse>(result.payloads.first()?));
        let state = &mut self.scheduler.state;
        match watched.and_then(|watched| watched.result_failure) {
            Some(ResultFailure::Result(result)) => (state.last_result, state.last_failure) = (Some(result), None),
            Some(ResultFailure::Failure(failure)) => state.last_failure = Some(failure),
            None => {}
        }
    }

    /// Takes note of the actions that Temporal has started, and of a pause after a failure.
    fn observe(&mut self, list: ScheduleListInfo) {
        let limits = self.scheduler.state.state.get_or_insert_default();
        (limits.paused, limits.notes) = (list.paused, list.notes);
        for action in list.recent_actions {
            let Some(workflow) = action.start_workflow_result.clone() else { continue };
            if self.started.insert(workflow.run_id.clone()) {
                self.count(&action, &workflow);
            }
            if !matches!(action.start_workflow_status(), Status::Running | Status::Unspecified) {
                self.running.retain(|running| *running != workflow);
            }
            let recent = &mut self.scheduler.state.info.get_or_insert_default().recent_actions;
            let known = recent.iter_mut().find(|known| known.start_workflow_result == action.start_workflow_result);
            known.into_iter().for_each(|known| known.start_workflow_status = action.start_workflow_status);
        }
    }

    fn count(&mut self, result: &ScheduleActionResult, workflow: &WorkflowExecution) {
        let SchedulerState { schedule, state } = &mut self.scheduler;
        let is_this = |action: &Action| {
            action.nominal.is_some_and(|time| workflow.workflow_id.ends_with(&decide::format_time(time.into())))
        };
        let action = state.waiting.iter().position(is_this).map(|index| state.waiting.remove(index));
        let policy = action.as_ref().map_or_else(|| decide::overlap_policy(schedule), Action::overlap_policy);
        if action.is_none() {
            // Its jitter was shorter than the whole. The times up to its own have been seen.
            let seen = nominal_time(workflow).into_iter().chain(state.looked.map(Timestamp::from)).max();
            state.looked = seen.map(Into::into);
        }
        if let Some(limits) = state.state.as_mut().filter(|limits| limits.limited_actions) {
            limits.remaining_actions -=
                i64::from(0 < limits.remaining_actions && action.is_none_or(|it| !it.is_manual));
        }
        if policy != Overlap::AllowAll {
            // It could start only because the others had closed.
            self.running = [workflow.clone()].into();
        }
        let info = state.info.get_or_insert_default();
        info.action_count += 1;
        info.recent_actions.push(result.clone());
        info.recent_actions.drain(..info.recent_actions.len().saturating_sub(MAX_RECENT_ACTIONS));
    }

    /// Temporal has finished a decision: what it has not started is skipped, unless its policy buffers it.
    fn drop_unbuffered(&mut self) {
        let SchedulerState { schedule, state } = &mut self.scheduler;
        let is_buffered = |policy| match policy {
            Overlap::Unspecified => !matches!(decide::overlap_policy(schedule), Overlap::Skip | Overlap::AllowAll),
            policy => !matches!(policy, Overlap::Skip | Overlap::AllowAll),
        };
        state.backfills.retain(|backfill| is_buffered(backfill.overlap_policy()));
        let (mut kept, info) = (Vec::<Action>::new(), state.info.get_or_insert_default());
        for action in core::mem::take(&mut state.waiting) {
            let policy = action.overlap_policy();
            match policy {
                Overlap::Skip | Overlap::Unspecified => info.overlap_skipped += 1,
                Overlap::BufferOne if kept.iter().any(|kept| kept.overlap_policy() == policy) => {
                    info.overlap_skipped += 1
                }
                // The memo shows only the last few actions of a decision.
                Overlap::AllowAll => info.action_count += 1,
                Overlap::BufferOne | Overlap::BufferAll | Overlap::CancelOther | Overlap::TerminateOther => {
                    kept.push(action)
                }
            }
        }
        state.waiting = kept;
    }

    fn finish(mut self) -> SchedulerState {
        if !self.inputs.is_empty() {
            self.decide(self.last_input);
        }
        self.scheduler.state.info.get_or_insert_default().running_workflows = self.running;
        self.scheduler
    }
}

/// The time with which the workflow id of an action ends.
fn nominal_time(workflow: &WorkflowExecution) -> Option<Timestamp> {
    let id = &workflow.workflow_id;
    decide::parse_time(id.get(id.len().checked_sub("2000-01-01T00:00:00Z".len())?..)?)
}

/// The key of Temporal's memo entry for lists.
pub const LIST_INFO: &str = "ScheduleInfo";
