//! Schedules in a namespace that a Temporal cluster has, too.
//!
//! Temporal runs a schedule as a workflow of its own worker, with the same id and type as here. Its input is the whole
//! state of the schedule. A failover can come at any time, so the schedule must always be in a form that the other side can
//! take over:
//!
//! - Every decision here ends with continue-as-new. The new run has Temporal's input and a scheduled workflow task, and no
//!   other event. It needs no timer, because its task is derived from the state ([`wake_time`]).
//! - A run to which Temporal has written is [adopted](adopt): its state is derived from its events, and it continues as new.
//!
//! Both sides reject a workflow id that was used before, so an action that both start runs once.

use alloc::string::ToString;

use proto::temporal::{
    api::{
        common::v1::Payloads,
        history::v1::{WorkflowExecutionStartedEventAttributes, WorkflowTaskScheduledEventAttributes},
        schedule::v1::{BackfillRequest, Schedule},
    },
    server::api::schedule::v1::{BufferedStart, InternalState, StartScheduleArgs},
};

use super::{continue_as_new, state::SchedulerState, temporal_history, temporal_payload::write};
use crate::{
    history::{EventRange, event::Attributes},
    ids::{EventId, RunId},
    search::value,
    time::Timestamp,
    version::temporal::SYSTEM_TASK_QUEUE,
    workflow::{
        MutableState,
        api_values::normal_queue,
        chains::{succession, succession::Successor},
        request,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Transition},
            postponed::Need,
        },
    },
};

/// When a schedule in Temporal's form needs its next decision: at once if Temporal has written to it.
pub(in crate::workflow) fn wake_time(state: &MutableState) -> Option<Timestamp> {
    if !is_in_temporal_form(state) {
        return None;
    }
    own_state(state).map_or(Some(state.execution.start.time), |own| own.state.wake.map(Timestamp::from))
}

/// Takes over the current run if it is a schedule to which Temporal has written. Returns whether it was one.
pub(crate) fn adopt(draft: &mut Draft<'_>) -> Result<bool, Need> {
    let Some((id, run)) = draft.current.and_then(|id| Some((id, draft.runs.get(&id)?))) else { return Ok(false) };
    let state = &run.state;
    let is_foreign = is_in_temporal_form(state) && !run.changes.is_touched() && own_state(state).is_none();
    let is_paused = draft.namespace.pauses(&draft.key.workflow);
    if !is_foreign || is_paused || draft.require_active_for(id).is_err() {
        return Ok(false);
    }
    let branch = state.histories.current().branch.clone();
    let range = EventRange { branch, first: EventId::FIRST, end: state.next_event_id() };
    let batches = draft.loaded_ranges.get(&range).ok_or_else(|| Need::Events(range.clone()))?;
    let mut scheduler = temporal_history::replay(batches, super::seed(state.execution.start.first_run));
    scheduler.state.wake = Some(draft.now.into());
    continue_with(draft, id, scheduler);
    Ok(true)
}

/// Whether a schedule has events that Temporal's worker could not replay, because it waits for calls.
pub(crate) fn must_be_suspended(state: &MutableState) -> bool {
    is_in_temporal_form(state) && !state.pending_externals.table.is_empty() && own_state(state).is_some()
}

/// Before a handover: abandons such a schedule's calls. Whoever is active next makes them again.
pub(crate) fn suspend(draft: &mut Draft<'_>, id: RunId) {
    let state = draft.runs.get(&id).map(|run| &run.state).filter(|state| must_be_suspended(state));
    let Some(mut scheduler) = state.and_then(own_state).filter(|_| draft.require_active_for(id).is_ok()) else {
        return;
    };
    let state = &mut scheduler.state;
    if let Some(limits) = state.state.as_mut().filter(|limits| limits.limited_actions) {
        limits.remaining_actions += state.starting.iter().filter(|action| !action.is_manual).count() as i64;
    }
    state.waiting.splice(..0, core::mem::take(&mut state.starting));
    (state.stopping, state.terminating, state.wake) = (Default::default(), Default::default(), Some(draft.now.into()));
    continue_with(draft, id, scheduler);
}

fn continue_with(draft: &mut Draft<'_>, id: RunId, mut scheduler: SchedulerState) {
    let mut transition = draft.transition(id).expect("the run is loaded");
    scheduler.state.version = transition.version.0;
    request::prepare_to_close(&mut transition);
    let successor = continue_as_new(&mut transition, &scheduler);
    start_successor(draft, id, successor);
}

/// Starts the next run of a schedule. One in Temporal's form makes no decision yet.
pub(super) fn start_successor(draft: &mut Draft<'_>, old: RunId, successor: Successor) {
    let run = successor.run;
    succession::start_successor(draft, old, successor);
    let mut transition = draft.transition(run).expect("it was just created");
    if transition.run.state.is_on_system_queue() {
        transition.run.changes.cancel(CloseStep::ScheduleWorkflowTask);
        transition.record(Attributes::WorkflowTaskScheduledEventAttributes(WorkflowTaskScheduledEventAttributes {
            task_queue: Some(normal_queue(SYSTEM_TASK_QUEUE)),
            start_to_close_timeout: Some(TASK_TIMEOUT),
            attempt: 1,
        }));
    }
}

/// Gives the next run Temporal's form while Temporal has the namespace, and for as long as it may have started an action
/// that is still to come here.
pub(super) fn set_form(
    started: &mut WorkflowExecutionStartedEventAttributes,
    transition: &Transition<'_>,
    scheduler: &SchedulerState,
) {
    let attributes = &mut started.search_attributes.get_or_insert_default().indexed_fields;
    if !transition.is_shared_with_temporal() && own_state(&transition.run.state).is_some() {
        attributes.remove(DIVISION);
        started.memo.iter_mut().for_each(|memo| drop(memo.fields.remove(temporal_history::LIST_INFO)));
        started.task_queue.take_if(|queue| queue.name == SYSTEM_TASK_QUEUE);
    } else if transition.is_shared_with_temporal() || transition.run.state.is_on_system_queue() {
        attributes.insert(DIVISION.into(), value::keyword("TemporalScheduler"));
        started.task_queue = Some(normal_queue(SYSTEM_TASK_QUEUE));
        started.workflow_task_timeout = Some(TASK_TIMEOUT);
        started.input = Some(Payloads { payloads: [write(&input(transition, scheduler))].into() });
    }
}

/// The state of a schedule as the input of Temporal's workflow.
fn input(transition: &Transition<'_>, SchedulerState { schedule, state }: &SchedulerState) -> StartScheduleArgs {
    let buffered_starts = state.waiting.iter().map(|action| BufferedStart {
        nominal_time: action.nominal,
        actual_time: action.nominal,
        overlap_policy: action.overlap_policy,
        manual: action.is_manual,
    });
    let backfills = state.backfills.iter().map(|backfill| BackfillRequest {
        start_time: backfill.looked,
        end_time: backfill.end,
        overlap_policy: backfill.overlap_policy,
    });
    let internal = InternalState {
        namespace: transition.namespace.name.clone(),
        namespace_id: transition.namespace.id.to_string(),
        schedule_id: transition.run.state.public_id().into(),
        last_processed_time: state.looked,
        buffered_starts: buffered_starts.collect(),
        ongoing_backfills: backfills.collect(),
        last_completion_result: state.last_result.clone(),
        continued_failure: state.last_failure.clone(),
        conflict_token: state.conflict_token,
        need_refresh: true,
    };
    StartScheduleArgs {
        schedule: Some(Schedule { state: state.state.clone(), ..schedule.clone() }),
        info: state.info.clone(),
        initial_patch: None,
        state: Some(internal),
    }
}

fn is_in_temporal_form(state: &MutableState) -> bool {
    state.is_on_system_queue() && state.execution.is_running() && state.is_schedule()
}

/// The state in the memo, unless the run has been written to since the decision that stored it.
fn own_state(state: &MutableState) -> Option<SchedulerState> {
    let is_current =
        |own: &SchedulerState| !state.is_on_system_queue() || own.state.version == state.last_write_version().0;
    state.kind_state().filter(is_current)
}

/// The search attribute that keeps Temporal's own workflows out of lists.
const DIVISION: &str = "TemporalNamespaceDivision";
const TASK_TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 10, nanos: 0 };
