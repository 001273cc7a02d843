//! Turns a run of a backup into the request that stores its copy. Nothing in the request leads to the original.

use std::collections::{BTreeMap, BTreeSet};

use procedures::migration::import_backup::Target;
use prost::Message as _;
use proto::{
    meridian::{
        migration::v1::{ImportRunRequest, StoredState, import_run_request::Events},
        replication::v1::ChainRecord,
    },
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::{EventType, ParentClosePolicy, TaskQueueKind, WorkflowTaskFailedCause},
        history::v1::{History, HistoryEvent, WorkflowTaskFailedEventAttributes, WorkflowTaskScheduledEventAttributes},
        taskqueue::v1::TaskQueue,
    },
};
use replicator::{
    history::{
        HistoryBatch,
        event::{Attributes, ExternalEvent, external_event},
    },
    ids::{EventId, WorkflowId},
    stream::import::{completion_callbacks, target_namespace},
    time::proto_duration,
    workflow::{
        MutableState,
        activities::sync_activity,
        conflicts::buffered_events::request_id,
        kinds::{KindState as _, SchedulerState},
    },
};

/// The request for a run, whose current branch has these batches. `reopened` are the events that initiated those of its
/// [`children_without_close`] that a reset has reopened since the run closed.
pub(super) fn request(
    state: &MutableState,
    batches: &[HistoryBatch],
    is_current: bool,
    reopened: &BTreeSet<EventId>,
    copy: &Target,
) -> ImportRunRequest {
    let mut events = Vec::from_iter(batches.iter().flat_map(HistoryBatch::events).cloned());
    let mut batch_starts = Vec::from_iter(batches.iter().map(|batch| batch.first().0));
    let mut buffered_events = buffered_events(state);
    if !buffered_events.is_empty() {
        let ending = end_of_workflow_task(state);
        batch_starts.extend(ending.first().map(|event| event.event_id));
        events.extend(ending);
    }
    for event in events.iter_mut().chain(&mut buffered_events) {
        confine(event, copy);
        if reopened.contains(&EventId(event.event_id)) {
            abandon_child(event);
        }
        if state.is_schedule() {
            forget_versions_of_schedule(event);
        }
    }
    let attempted = state.activities.table.iter().filter(|(_, activity)| activity.changed_at.is_some());
    let attempts = attempted.filter_map(|(scheduled, _)| sync_activity::message(state, *scheduled)).collect();
    let start = &state.execution.start;
    // The request id of a child derives from a failover version. Without one, its parent recognises it by its first event.
    let is_child = start.attributes.parent_workflow_execution.is_some();
    ImportRunRequest {
        namespace: copy.name.clone(),
        execution: Some(WorkflowExecution {
            workflow_id: state.run.workflow.workflow.to_string(),
            run_id: state.run.run.to_string(),
        }),
        events: Some(Events::History(History { events })),
        start_request_id: if is_child { String::new() } else { start.request_id.clone() },
        stored_state: Some(StoredState {
            batch_starts,
            is_current,
            attempts,
            buffered_events,
            chain_record: chain_record(state).encode_to_vec().into(),
            reset_request_id: state.reset_request_id.clone(),
        }),
        ..ImportRunRequest::default()
    }
}

/// The children that a history shows as started and not as closed, by their initiating events.
pub(super) fn children_without_close(batches: &[HistoryBatch]) -> BTreeMap<EventId, WorkflowId> {
    let mut children = BTreeMap::new();
    for attributes in batches.iter().flat_map(HistoryBatch::events).filter_map(|event| event.attributes.as_ref()) {
        if let Attributes::ChildWorkflowExecutionStartedEventAttributes(started) = attributes {
            let child = started.workflow_execution.as_ref().map_or("", |it| &it.workflow_id);
            children.insert(EventId(started.initiated_event_id), child.into());
        } else if let Some((initiated, ExternalEvent::ChildClosed)) = external_event(attributes) {
            children.remove(&initiated);
        }
    }
    children
}

/// No event says that a parent close policy was applied, so the copy of a closed parent would apply it again.
fn abandon_child(initiated: &mut HistoryEvent) {
    if let Some(Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(it)) = &mut initiated.attributes {
        it.set_parent_close_policy(ParentClosePolicy::Abandon);
    }
}

/// The parts of a run's chain record that deduplicate requests and spare a reopened child. The copy of a closed run sends its
/// requests again. The rest orders runs by the versions and task ids of the original.
fn chain_record(state: &MutableState) -> ChainRecord {
    let ChainRecord { mut inputs, resets, reopen_time, .. } =
        ChainRecord::decode(state.chain.encode()).unwrap_or_default();
    inputs.iter_mut().for_each(|group| group.version = 0);
    ChainRecord { inputs, resets, reopen_time, is_from_backup: true, ..ChainRecord::default() }
}

/// The events that were acknowledged, but are not in the history yet. A standby has them as its peer's.
fn buffered_events(state: &MutableState) -> Vec<HistoryEvent> {
    if !state.execution.is_running() {
        return Vec::new();
    }
    let is_still_valid =
        |event: &&HistoryEvent| request_id(event).is_some() || event.event_id == state.next_event_id().0;
    state.local.peer_events.iter().filter(is_still_valid).chain(&state.local.buffered).cloned().collect()
}

/// The events that fail the started workflow task as a failover would, so that the copy can take the events behind it. No worker
/// could complete that task, because its token names the original.
fn end_of_workflow_task(state: &MutableState) -> Vec<HistoryEvent> {
    let recorded = state.workflow_task.pending.as_ref().filter(|task| task.is_recorded);
    let Some((task, started)) = recorded.and_then(|task| Some((task, task.started.as_ref()?))) else {
        return Vec::new();
    };
    // Every pass must arrive at the same events, so they do not have the time of the pass.
    let event = |offset, event_type: EventType, attributes| HistoryEvent {
        event_id: state.next_event_id().0 + offset,
        event_time: Some(started.time.into()),
        event_type: event_type.into(),
        attributes: Some(attributes),
        ..HistoryEvent::default()
    };
    let failed = Attributes::WorkflowTaskFailedEventAttributes(WorkflowTaskFailedEventAttributes {
        scheduled_event_id: task.scheduled.0,
        started_event_id: started.event.0,
        cause: WorkflowTaskFailedCause::FailoverCloseCommand.into(),
        identity: "meridian import-backup".into(),
        ..Default::default()
    });
    let start = &state.execution.start;
    let scheduled = Attributes::WorkflowTaskScheduledEventAttributes(WorkflowTaskScheduledEventAttributes {
        task_queue: Some(TaskQueue {
            name: start.task_queue().into(),
            kind: TaskQueueKind::Normal.into(),
            ..Default::default()
        }),
        start_to_close_timeout: Some(proto_duration(start.task_timeout())),
        attempt: 1,
    });
    let scheduled = (!state.is_paused()).then(|| event(1, EventType::WorkflowTaskScheduled, scheduled));
    [event(0, EventType::WorkflowTaskFailed, failed)].into_iter().chain(scheduled).collect()
}

/// Makes an event name the copy, whichever namespace it has named, and drops its callbacks. The original may be alive, and the
/// parents, children and callers that it has elsewhere are its own.
fn confine(event: &mut HistoryEvent, copy: &Target) {
    let rename = |(name, id): (&mut String, &mut String)| (*name, *id) = (copy.name.clone(), copy.id.to_string());
    target_namespace(event).into_iter().for_each(rename);
    responding_namespace(event).into_iter().for_each(rename);
    completion_callbacks(event).into_iter().for_each(Vec::clear);
}

/// The name and the id of the namespace of the workflow whose response an event records.
fn responding_namespace(event: &mut HistoryEvent) -> Option<(&mut String, &mut String)> {
    macro_rules! among {
        ($($variant:ident),*) => {
            match event.attributes.as_mut()? {
                $(Attributes::$variant(it) => Some((&mut it.namespace, &mut it.namespace_id)),)*
                _ => None,
            }
        };
    }
    among!(
        StartChildWorkflowExecutionFailedEventAttributes,
        ChildWorkflowExecutionCompletedEventAttributes,
        ChildWorkflowExecutionFailedEventAttributes,
        ChildWorkflowExecutionCanceledEventAttributes,
        ChildWorkflowExecutionTimedOutEventAttributes,
        ChildWorkflowExecutionTerminatedEventAttributes,
        ExternalWorkflowExecutionSignaledEventAttributes,
        SignalExternalWorkflowExecutionFailedEventAttributes,
        ExternalWorkflowExecutionCancelRequestedEventAttributes,
        RequestCancelExternalWorkflowExecutionFailedEventAttributes
    )
}

/// A schedule's state orders the changes of its settings by failover version. The copy's versions begin anew, so the original's
/// changes would win every conflict.
fn forget_versions_of_schedule(event: &mut HistoryEvent) {
    let memo = match &mut event.attributes {
        Some(Attributes::WorkflowExecutionStartedEventAttributes(it)) => it.memo.as_mut(),
        Some(Attributes::WorkflowPropertiesModifiedEventAttributes(it)) => it.upserted_memo.as_mut(),
        _ => None,
    };
    let Some(memo) = memo else { return };
    // An event has only the entries that it changes.
    let mut whole = SchedulerState::default().encode();
    whole.extend(memo.fields.clone());
    let Some(mut scheduler) = SchedulerState::decode(&whole) else { return };
    scheduler.state.version = 0;
    scheduler.state.stamps.values_mut().for_each(|stamp| stamp.version = 0);
    for (key, entry) in scheduler.encode() {
        memo.fields.entry(key).and_modify(|known| *known = entry);
    }
}
