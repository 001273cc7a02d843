//! What SDKs rely on when they replay the events of a write: their order, their flags and their times.

use proto::temporal::api::{
    enums::v1::{EventType as Kind, TaskQueueKind},
    failure::v1::failure::FailureInfo,
    history::v1::{HistoryEvent, history_event::Attributes as E},
};
use replicator::{
    divergence::Origin,
    ids::EventId,
    time::Timestamp,
    workflow::{MutableState, workflow_tasks::workflow_task::WorkflowTask},
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct ReplayableEvents;

impl Rule for ReplayableEvents {
    fn invariant(&self) -> &'static str {
        "events are as SDKs expect them"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Committed(transaction, before) = *observed else { return Ok(()) };
        for (old, run) in context.written(transaction, before) {
            let is_on_same_branch =
                old.is_none_or(|old| old.histories.current().branch == run.histories.current().branch);
            if !is_on_same_branch || !context.has_decided(transaction, &run.run) {
                continue;
            }
            let new_events =
                Vec::from_iter(context.events(run, old.map_or(EventId::FIRST, MutableState::next_event_id)));
            new_events.iter().try_for_each(|event| check_event(context, old, event))?;
            let Some(old) = old.filter(|_| is_ordinary(run)) else { continue };
            check_flushed(old, &new_events)?;
            if run.is_open() && !run.is_paused() && !run.execution.backoff_pending {
                let signal = new_events.last().filter(|last| last.event_type() == Kind::WorkflowExecutionSignaled);
                signal.map_or(Ok(()), |signal| check_signal(context, old, signal))?;
                check_task(context, old, run, &new_events)?;
            }
        }
        Ok(())
    }
}

fn check_event(context: Context<'_>, old: Option<&MutableState>, event: &HistoryEvent) -> Verdict {
    same("whether an older SDK may skip it", event.worker_may_ignore, IGNORABLE_EVENTS.contains(&event.event_type()))?;
    let queue = match &event.attributes {
        Some(E::WorkflowExecutionStartedEventAttributes(it)) => &it.task_queue,
        Some(E::ActivityTaskScheduledEventAttributes(it)) => &it.task_queue,
        // No SDK reads the events of a schedule.
        Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(it))
            if it.workflow_task_completed_event_id != 0 =>
        {
            &it.task_queue
        }
        Some(E::WorkflowExecutionContinuedAsNewEventAttributes(it)) => &it.task_queue,
        Some(E::WorkflowExecutionCancelRequestedEventAttributes(it)) => {
            return require(
                it.external_workflow_execution.is_none() || !it.identity.is_empty(),
                "it has the requester's identity",
            );
        }
        Some(E::ActivityTaskTimedOutEventAttributes(it)) if !context.past.had(&[Disturbance::ChannelFault]) => {
            let pending = old.and_then(|old| old.activities.table.get(&EventId(it.scheduled_event_id)));
            let Some(pending) = pending.filter(|it| !it.is_closing && it.control.reset.is_none()) else {
                return Ok(());
            };
            let Some(FailureInfo::TimeoutFailureInfo(info)) =
                it.failure.as_ref().and_then(|it| it.failure_info.as_ref())
            else {
                return Err("a timeout has another failure".into());
            };
            let progress = pending.heartbeat.as_ref().and_then(|beat| beat.details.as_ref());
            return same(
                "the heartbeat details of an activity that timed out",
                info.last_heartbeat_details.as_ref(),
                progress,
            );
        }
        _ => return Ok(()),
    };
    require(queue.as_ref().is_some_and(|it| it.kind() == TaskQueueKind::Normal), "its queue has a kind")
}

/// Among flushed buffered events, completions come last.
fn check_flushed(old: &MutableState, new_events: &[&HistoryEvent]) -> Verdict {
    let is_of_kind =
        |event: &HistoryEvent| event.event_type() == Kind::WorkflowExecutionSignaled || is_completion(event);
    let buffered = Vec::from_iter(old.local.buffered.iter().filter(|event| is_of_kind(event)));
    let was_buffered = |event: &&&HistoryEvent| {
        let is_signal = event.event_type() == Kind::WorkflowExecutionSignaled;
        buffered.iter().any(|it| it.event_type == event.event_type && (!is_signal || it.attributes == event.attributes))
    };
    let order = Vec::from_iter(new_events.iter().filter(was_buffered).map(|event| is_completion(event)));
    require(
        order.len() != buffered.len() || order.is_sorted(),
        "signals precede the completions that were buffered with them",
    )
}

fn is_completion(event: &HistoryEvent) -> bool {
    let name = event.event_type().as_str_name().trim_start_matches("EVENT_TYPE_");
    let subjects = ["ACTIVITY_TASK_", "CHILD_WORKFLOW_EXECUTION_", "NEXUS_OPERATION_"];
    let end = subjects.into_iter().find_map(|subject| name.strip_prefix(subject));
    matches!(end, Some("COMPLETED" | "FAILED" | "TIMED_OUT" | "CANCELED" | "TERMINATED"))
}

/// Checks a write whose last event is a signal.
fn check_signal(context: Context<'_>, old: &MutableState, signal: &HistoryEvent) -> Verdict {
    // One external event may exceed the limit. Reapplied inputs arrive together, and count as one.
    let max_event_id = context.testbed.settings.limits.defaults.history_count.max + 1;
    let is_plain = old.local.buffered.is_empty() && old.next_event_id().0 <= max_event_id;
    require(
        !is_plain || Origin::from_links(signal).is_some() || signal.event_id <= max_event_id,
        "each signal counts against the history limit",
    )
}

/// Workflow task heartbeats are allowed only for a limited time. So a task that immediately follows a completion keeps
/// the completed task's original scheduled time.
fn check_task(context: Context<'_>, old: &MutableState, run: &MutableState, new_events: &[&HistoryEvent]) -> Verdict {
    let is_new = |task: &&WorkflowTask| task.is_recorded && old.next_event_id() <= task.scheduled;
    let Some(task) = run.workflow_task.pending.as_ref().filter(is_new) else { return Ok(()) };
    let (since, completed) = (task.original_scheduled_time, old.workflow_task.last_completed_time);
    let Some(before) = &old.workflow_task.pending else {
        let began = new_events.first().and_then(|event| event.event_time).map(Timestamp::from);
        return require(began <= Some(completed) || completed < since, "its original scheduled time is new");
    };
    let last = new_events.iter().find(|event| event.event_id == task.scheduled.0 - 1);
    let follows = last.is_some_and(|event| event.event_type() == Kind::WorkflowTaskCompleted);
    let continues = follows && before.is_recorded && !context.past.had(&[Disturbance::ChannelFault]);
    require(!continues || since == before.original_scheduled_time, "it keeps the original scheduled time")
}

/// An SDK that does not know these events can replay without them.
const IGNORABLE_EVENTS: [Kind; 5] = [
    Kind::WorkflowExecutionOptionsUpdated,
    Kind::WorkflowExecutionPaused,
    Kind::WorkflowExecutionUnpaused,
    Kind::NexusOperationCancelRequestCompleted,
    Kind::NexusOperationCancelRequestFailed,
];
