//! What must be settled, besides inputs, when an event loses: its effects on other runs and workflows.

use alloc::vec::Vec;

use proto::temporal::api::{
    common::v1::Callback, history::v1::StartChildWorkflowExecutionInitiatedEventAttributes,
    update::v1::Request as UpdateRequest,
};

use crate::{
    history::{
        EventRange, event,
        event::{Attributes, HistoryEvent},
    },
    ids::{EventId, RunId},
    workflow::{
        MutableState,
        conflicts::reapplied::is_input,
        transaction::{draft::Draft, postponed::Need},
    },
};

/// The effect of an event that must be settled if it loses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect<'a> {
    /// The event closed its run and started this one, which loses too.
    StartedRun(RunId),
    /// It closed the chain, and a parent may have recorded that.
    ClosedChain,
    /// It initiated a child.
    InitiatedChild(&'a StartChildWorkflowExecutionInitiatedEventAttributes),
    /// It recorded the close of the child that this event initiated. A child reports its close only once.
    ChildClosed(EventId),
    /// It recorded the response of a Nexus handler, which calls back only once.
    OperationProgressed,
}

/// The effect of an event, if it has one that can be settled.
#[expect(clippy::match_same_arms, reason = "the arms have different reasons")]
pub(super) fn effect(event: &HistoryEvent) -> Option<Effect<'_>> {
    use Attributes as A;
    let attributes = event.attributes.as_ref()?;
    match attributes {
        A::WorkflowExecutionCompletedEventAttributes(_)
        | A::WorkflowExecutionFailedEventAttributes(_)
        | A::WorkflowExecutionTimedOutEventAttributes(_)
        | A::WorkflowExecutionTerminatedEventAttributes(_)
        | A::WorkflowExecutionCanceledEventAttributes(_)
        | A::WorkflowExecutionContinuedAsNewEventAttributes(_) => {
            let next = event::next_run(attributes).and_then(|run| RunId::parse(run).ok());
            Some(next.map_or(Effect::ClosedChain, Effect::StartedRun))
        }
        A::StartChildWorkflowExecutionInitiatedEventAttributes(child) => Some(Effect::InitiatedChild(child)),
        A::ChildWorkflowExecutionCompletedEventAttributes(_)
        | A::ChildWorkflowExecutionFailedEventAttributes(_)
        | A::ChildWorkflowExecutionCanceledEventAttributes(_)
        | A::ChildWorkflowExecutionTimedOutEventAttributes(_)
        | A::ChildWorkflowExecutionTerminatedEventAttributes(_) => {
            event::external_event(attributes).map(|(initiated, _)| Effect::ChildClosed(initiated))
        }
        A::NexusOperationStartedEventAttributes(_)
        | A::NexusOperationCompletedEventAttributes(_)
        | A::NexusOperationFailedEventAttributes(_)
        | A::NexusOperationCanceledEventAttributes(_)
        | A::NexusOperationTimedOutEventAttributes(_) => Some(Effect::OperationProgressed),
        // Inputs are reapplied.
        A::WorkflowExecutionSignaledEventAttributes(_)
        | A::WorkflowExecutionCancelRequestedEventAttributes(_)
        | A::WorkflowExecutionUpdateAcceptedEventAttributes(_)
        | A::WorkflowExecutionUpdateAdmittedEventAttributes(_)
        | A::WorkflowExecutionOptionsUpdatedEventAttributes(_)
        | A::WorkflowExecutionPausedEventAttributes(_)
        | A::WorkflowExecutionUnpausedEventAttributes(_) => None,
        // A worker, a caller or another workflow may have seen these. They cannot be undone, and the report lists them.
        A::ActivityTaskScheduledEventAttributes(_)
        | A::ActivityTaskStartedEventAttributes(_)
        | A::ActivityTaskCompletedEventAttributes(_)
        | A::ActivityTaskFailedEventAttributes(_)
        | A::ActivityTaskTimedOutEventAttributes(_)
        | A::ActivityTaskCancelRequestedEventAttributes(_)
        | A::ActivityTaskCanceledEventAttributes(_)
        | A::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(_)
        | A::RequestCancelExternalWorkflowExecutionFailedEventAttributes(_)
        | A::ExternalWorkflowExecutionCancelRequestedEventAttributes(_)
        | A::SignalExternalWorkflowExecutionInitiatedEventAttributes(_)
        | A::SignalExternalWorkflowExecutionFailedEventAttributes(_)
        | A::ExternalWorkflowExecutionSignaledEventAttributes(_)
        | A::WorkflowExecutionUpdateCompletedEventAttributes(_)
        | A::NexusOperationScheduledEventAttributes(_)
        | A::NexusOperationCancelRequestedEventAttributes(_)
        | A::NexusOperationCancelRequestCompletedEventAttributes(_)
        | A::NexusOperationCancelRequestFailedEventAttributes(_) => None,
        // These concern only their own branch.
        A::WorkflowExecutionStartedEventAttributes(_)
        | A::WorkflowTaskScheduledEventAttributes(_)
        | A::WorkflowTaskStartedEventAttributes(_)
        | A::WorkflowTaskCompletedEventAttributes(_)
        | A::WorkflowTaskTimedOutEventAttributes(_)
        | A::WorkflowTaskFailedEventAttributes(_)
        | A::TimerStartedEventAttributes(_)
        | A::TimerFiredEventAttributes(_)
        | A::TimerCanceledEventAttributes(_)
        | A::MarkerRecordedEventAttributes(_)
        | A::StartChildWorkflowExecutionFailedEventAttributes(_)
        | A::ChildWorkflowExecutionStartedEventAttributes(_)
        | A::UpsertWorkflowSearchAttributesEventAttributes(_)
        | A::WorkflowExecutionUpdateRejectedEventAttributes(_)
        | A::WorkflowPropertiesModifiedExternallyEventAttributes(_)
        | A::ActivityPropertiesModifiedExternallyEventAttributes(_)
        | A::WorkflowPropertiesModifiedEventAttributes(_)
        | A::WorkflowExecutionTimeSkippingTransitionedEventAttributes(_) => None,
    }
}

/// Whether anything must be done if the event loses.
pub(super) fn must_settle(event: &HistoryEvent) -> bool {
    event.attributes.as_ref().is_some_and(is_input) || effect(event).is_some()
}

/// Undo the effects that the losing events of `source` had on other workflows, and ask again for what they received.
pub(super) fn compensate(draft: &mut Draft<'_>, source: RunId, events: &[&HistoryEvent]) {
    let current = *draft.current;
    for event in events {
        match effect(event) {
            Some(Effect::InitiatedChild(child)) => draft.close_orphan(source, event, child),
            Some(Effect::ClosedChain) if is_close_replaced(draft, source) => draft.retract_close(source, event),
            Some(Effect::ChildClosed(initiated)) => {
                if let Some(run) = current.and_then(|current| draft.runs.get_mut(&current)) {
                    run.recheck_child(initiated);
                }
            }
            Some(Effect::ClosedChain | Effect::StartedRun(_) | Effect::OperationProgressed) | None => {}
        }
    }
}

/// Whether the chain of `source` has survived its losing close. A run that was terminated as a loser reported no close.
fn is_close_replaced(draft: &Draft<'_>, source: RunId) -> bool {
    let state = &draft.runs[&source].state;
    let current = draft.current_run();
    current.is_some_and(|run| run.state.is_same_chain(state)) && state.execution.close().is_none_or(|close| !close.lost)
}

/// Give a running winner the responses of Nexus handlers and the callbacks that only the losing side received. Returns
/// whether it changed.
pub(super) fn reapply_nexus(draft: &mut Draft<'_>, source: RunId, events: &[&HistoryEvent], current: RunId) -> bool {
    let callbacks = callbacks_of_lost_run(&draft.runs[&source].state);
    let Some(mut transition) = draft.transition(current) else { return false };
    let mut is_changed = transition.take_over_callbacks(callbacks);
    for event in events {
        is_changed |= transition.reapply_operation_event(event);
    }
    is_changed
}

/// The callbacks that the losing side accepted, and that the winner must call.
pub(super) fn accepted_callbacks(state: &MutableState, events: &[&HistoryEvent]) -> Vec<Callback> {
    let attached = events.iter().filter_map(|event| match &event.attributes {
        Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => Some(&it.attached_completion_callbacks),
        _ => None,
    });
    callbacks_of_lost_run(state).into_iter().chain(attached.flatten().cloned()).collect()
}

/// The request of an update that has callbacks, if the event delivers one.
pub(super) fn update_with_callbacks(event: &HistoryEvent) -> Option<&UpdateRequest> {
    let request = match event.attributes.as_ref()? {
        Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it) => &it.request,
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it) => &it.accepted_request,
        _ => return None,
    };
    request.as_ref().filter(|request| !request.completion_callbacks.is_empty())
}

fn callbacks_of_lost_run(state: &MutableState) -> Vec<Callback> {
    if state.has_lost() { state.callbacks.waiting() } else { Vec::new() }
}

/// The run whose close ended the workflow for the callers of `source`, with that event; `None` while it has not ended.
pub(super) fn final_close(draft: &Draft<'_>, source: RunId) -> Result<Option<(RunId, HistoryEvent)>, Need> {
    let own = &draft.runs[&source].state;
    let current = draft.current.filter(|current| draft.runs.contains_key(current));
    let is_continued = own.has_lost()
        || current.is_some_and(|current| draft.runs[&current].state.is_same_chain(own))
        || own.execution.close().is_some_and(|close| close.next_run.is_some());
    let Some(id) = (if is_continued { current } else { Some(source) }) else { return Ok(None) };
    let run = &draft.runs[&id];
    let Some(close) = run.state.execution.close().filter(|close| close.next_run.is_none() && !close.lost) else {
        return Ok(None);
    };
    let is_close = |event: &&HistoryEvent| event.event_id == close.event.0;
    let mut unwritten = run.changes.batches.iter().flat_map(|batch| batch.events()).chain(&run.changes.events);
    if let Some(event) = unwritten.find(is_close) {
        return Ok(Some((id, event.clone())));
    }
    let range = EventRange {
        branch: run.state.histories.current().branch.clone(),
        first: close.batch,
        end: close.event.next(),
    };
    let Some(batches) = draft.loaded_ranges.get(&range) else { return Err(Need::Events(range)) };
    Ok(batches.iter().flat_map(|batch| batch.events()).find(is_close).map(|event| (id, event.clone())))
}
