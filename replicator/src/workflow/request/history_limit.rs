//! Enforces the limits on a run's history.

use alloc::{boxed::Box, vec::Vec};

use super::terminate;
use crate::{
    history::{event, event::HistoryEvent},
    ids::{EventId, RunId},
    io::{Call, Failure, Measure, Report},
    workflow::{
        identity::SERVER,
        state::items::AnyItemCollection,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Run},
        },
    },
};

/// A snapshot of a run that is close to its limits, taken before a change that may have to be rolled back.
pub(crate) struct Snapshot {
    run: RunId,
    before: Box<Run>,
    /// Number of replies that the draft had.
    replies: usize,
}

/// Before a change: take a snapshot to restore if the change exceeds a limit. `None` when the run is far from its
/// limits.
pub(crate) fn guard(draft: &Draft<'_>, id: RunId, commands: usize) -> Option<Snapshot> {
    // A schedule bounds its own history: it continues as new.
    let run = draft.runs.get(&id).filter(|run| run.state.execution.is_running() && !run.state.is_schedule())?;
    let (state, limits) = (&run.state, draft.limits);
    // The change may write everything that is buffered or pending, and two events for each command.
    let waiting =
        state.local.buffered.len() + state.collections().map(AnyItemCollection::max_future_events).sum::<usize>();
    let max_new_events = i64::try_from(waiting + 2 * commands + EVENT_MARGIN).unwrap_or(i64::MAX);
    let count = state.next_event_id().previous().0;
    let may_exceed =
        limits.history_count.max - count < max_new_events || limits.history_size.max < state.local.history_size;
    may_exceed.then(|| Snapshot { run: id, before: run.clone(), replies: draft.replies.len() })
}

/// After a change: if the history exceeds a limit, roll the change back and terminate the run. A run that the change
/// closed stays closed, because it cannot grow further.
pub(crate) fn enforce(draft: &mut Draft<'_>, snapshot: Snapshot) -> Result<(), Failure> {
    let Snapshot { run: id, before, replies } = snapshot;
    let limits = draft.limits;
    let Some(run) = draft.runs.get(&id).filter(|run| run.state.execution.is_running() && run.changes.is_touched())
    else {
        return Ok(());
    };
    let state = &run.state;
    let count = count(run, before.state.next_event_id());
    let (measure, now) = if limits.history_size.max < state.local.history_size {
        (Measure::Size, state.local.history_size)
    } else if limits.history_count.max < count {
        (Measure::Count, count)
    } else {
        return Ok(());
    };
    draft.runs.insert(id, before);
    draft.replies.truncate(replies);
    let reason = reason(measure);
    let termination =
        terminate::Termination { reason: reason.into(), details: None, identity: SERVER.into(), links: Vec::new() };
    let mut transition = draft.transition(id).expect("it was put back");
    terminate::terminate(&mut transition, termination);
    let run = transition.run.state.run.clone();
    draft.reports.push(Report::HistoryLimitExceeded { run, measure, now });
    Err(Failure::InvalidArgument(reason.into()))
}

/// The run's event count for the limit. `first` is the first event id that the change could have written. If the change
/// ended with events from outside the workflow, these do not count until a workflow task is scheduled for them. The
/// history may therefore exceed the limit by one event, as in Temporal.
fn count(run: &Run, first: EventId) -> i64 {
    let (state, changes) = (&run.state, &run.changes);
    let last = state.next_event_id().previous().0;
    if changes.needs(CloseStep::ScheduleWorkflowTask)
        && state.workflow_task.pending.is_none()
        && !state.execution.backoff_pending
    {
        return last + 1;
    }
    let is_from_outside = |event: &&HistoryEvent| {
        first.0 <= event.event_id && event.attributes.as_ref().is_some_and(event::is_bufferable)
    };
    let uncounted = changes.events.iter().rev().take_while(is_from_outside).count();
    last - i64::try_from(uncounted).unwrap_or(i64::MAX)
}

/// How many commands a request carries.
pub(super) fn commands(call: &Call) -> usize {
    match call {
        Call::CompleteWorkflowTask(_, completion) => completion.commands.len(),
        _ => 0,
    }
}

/// Temporal's texts, because callers and histories show them.
fn reason(measure: Measure) -> &'static str {
    match measure {
        Measure::Size => "Workflow history size exceeds limit.",
        Measure::Count => "Workflow history count exceeds limit.",
    }
}

/// An upper bound on the events that any change writes besides those counted above. If a change does write more, the
/// run is terminated at its next change.
const EVENT_MARGIN: usize = 16;
