//! Turns a history from the public API into the replication tasks that store its run.
//!
//! Such a history lacks the bounds of its batches, which are inferred. Its versions name clusters that are unknown here, so
//! all become 0. Its task ids are replaced by negative ones that count from the time at which the run was created: imported
//! runs are then ordered among each other, and before everything that this cluster writes. The times of later events would not
//! do, because a run can be closed after its successor was started, in the same transaction.
//!
//! A run of a backup comes with its [`StoredState`], which leaves less to infer.

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use proto::{
    meridian::{
        migration::v1::StoredState,
        replication::v1::{ActivityControl, ActivityPause, TaskExtension},
    },
    temporal::{
        api::{
            common::v1::{Callback, DataBlob, WorkflowExecution},
            enums::v1::{EncodingType, EventType, PendingActivityState, WorkflowTaskFailedCause},
            history::v1::{HistoryEvent, WorkflowExecutionPausedEventAttributes, WorkflowTaskFailedEventAttributes},
            workflow::v1::{PendingActivityInfo, pending_activity_info::pause_info::PausedBy},
        },
        server::api::{
            history::v1::{VersionHistory, VersionHistoryItem},
            replication::v1::{
                HistoryTaskAttributes, ReplicationTask, SyncActivityTaskAttributes,
                replication_task::Attributes as Task,
            },
        },
    },
};

use super::translation::search_attributes;
use crate::{
    history::{
        HistoryBatch,
        event::{Attributes, closes_run},
    },
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    namespace::Namespace,
    search::{Names, value},
    time::Timestamp,
    workflow::{
        MutableState,
        comparison::digest::{self, Digest},
    },
};

/// A history that is fit to be stored.
#[derive(Debug)]
pub struct ImportedRun {
    /// The run.
    pub run: RunKey,
    /// The first run of its chain.
    pub first_run: Option<RunId>,
    /// The request that started it, if that is known.
    pub start_request_id: String,
    events: Vec<HistoryEvent>,
    stored: Option<StoredState>,
}

impl ImportedRun {
    /// Checks a history, and adapts it to its namespace here. An id that `execution` lacks is taken from the events. `find`
    /// looks up the other namespaces that they name.
    ///
    /// # Errors
    ///
    /// A sentence that names the event or field that is wrong.
    pub fn new(
        namespace: &Namespace,
        execution: &WorkflowExecution,
        mut events: Vec<HistoryEvent>,
        find: &dyn Fn(&str) -> Option<NamespaceId>,
    ) -> Result<Self, String> {
        let gap = events.iter().zip(1..).find(|(event, id)| event.event_id != *id);
        if let Some((event, id)) = gap {
            return Err(format!("event {id} is missing: the history has event {} in its place", event.event_id));
        }
        if let Some(event) = events.iter().find(|event| event.attributes.is_none()) {
            return Err(format!("event {} has no attributes", event.event_id));
        }
        let mut run_id = run_id(execution, &events);
        if execution.run_id.is_empty() {
            run_id = own_run_id(&execution.workflow_id, run_id, &mut events);
        }
        let Some(Attributes::WorkflowExecutionStartedEventAttributes(started)) =
            events.first_mut().and_then(|event| event.attributes.as_mut())
        else {
            return Err("the history does not begin with WorkflowExecutionStarted".into());
        };
        if !execution.workflow_id.is_empty() {
            started.workflow_id.clone_from(&execution.workflow_id);
        } else if started.workflow_id.is_empty() {
            return Err("the history does not name its workflow id: give one".into());
        }
        let workflow = WorkflowKey { namespace: namespace.id, workflow: started.workflow_id.as_str().into() };
        let run = RunId::parse(&run_id).map_err(|_| format!("the run id {run_id:?} is not a UUID"))?;
        let first_run = RunId::parse(&started.first_execution_run_id).ok();
        let base = task_id_base(&events);
        for event in &mut events {
            (event.version, event.task_id) = (0, base + event.event_id);
            adapt(event, namespace, find);
        }
        Ok(Self { run: RunKey { workflow, run }, first_run, start_request_id: String::new(), events, stored: None })
    }

    /// Adds what a backup has of the run besides its events.
    ///
    /// # Errors
    ///
    /// A sentence that names the field that is wrong.
    pub fn set_stored_state(&mut self, mut stored: StoredState) -> Result<(), String> {
        let starts = &stored.batch_starts;
        let is_within_history = starts.last().is_some_and(|last| *last < self.next_event_id().0);
        if starts.first() != Some(&EventId::FIRST.0) || !starts.is_sorted_by(|a, b| a < b) || !is_within_history {
            return Err("stored_state.batch_starts must be ascending ids of the history's events, from 1 on".into());
        }
        if stored.buffered_events.iter().any(|event| event.attributes.is_none()) {
            return Err("stored_state.buffered_events has an event without attributes".into());
        }
        if stored.is_current {
            // Times do not tell: the clocks of clusters differ, and a run that was started earlier can win a conflict.
            self.events.iter_mut().for_each(|event| event.task_id = CURRENT_RUN_BASE + event.event_id);
        }
        stored.buffered_events.iter_mut().for_each(|event| (event.version, event.task_id) = (0, 0));
        self.stored = Some(stored);
        Ok(())
    }

    /// The id after its last event.
    #[must_use]
    pub fn next_event_id(&self) -> EventId {
        EventId(self.events.last().map_or(0, |last| last.event_id) + 1)
    }

    /// Whether this history lacks an event that was imported earlier. The source has then resolved a conflict since.
    #[must_use]
    pub fn diverges_from(&self, stored: &HistoryEvent) -> bool {
        let is_imported = stored.task_id < 0;
        let is_same = |event: &HistoryEvent| event.event_id == stored.event_id && event.event_time == stored.event_time;
        is_imported && !self.events.iter().any(is_same)
    }

    /// The task that stores the events from `first` on; `None` if there are none.
    #[must_use]
    pub fn events_task(&self, first: EventId) -> Option<ReplicationTask> {
        let new = &self.events[self.events.iter().position(|event| first.0 <= event.event_id)?..];
        let blob = |events: &[HistoryEvent]| DataBlob {
            encoding_type: EncodingType::Proto3.into(),
            data: HistoryBatch::from_events(events.to_vec()).bytes().clone(),
        };
        let continues_batch = |before: &HistoryEvent, event: &HistoryEvent| match &self.stored {
            Some(stored) => stored.batch_starts.binary_search(&event.event_id).is_err(),
            None => is_same_batch(before, event),
        };
        let start_request_id = self.start_request_id.clone();
        let chain_record = self.stored.as_ref().map(|stored| stored.chain_record.clone()).unwrap_or_default();
        let reset_request_id = self.stored.as_ref().map(|stored| stored.reset_request_id.clone()).unwrap_or_default();
        let meridian =
            Some(TaskExtension { start_request_id, reset_request_id, chain_record, ..TaskExtension::default() });
        let task = task(Task::HistoryTaskAttributes(HistoryTaskAttributes {
            namespace_id: self.run.workflow.namespace.to_string(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            version_history_items: self.versions(),
            events_batches: new.chunk_by(continues_batch).map(blob).collect(),
            ..Default::default()
        }));
        Some(ReplicationTask { meridian, ..task })
    }

    /// The task that stores the attempt of a pending activity; `None` if no event has scheduled it. It supersedes what
    /// an earlier pass has `stored`, because an operator may have reset the activity since.
    #[must_use]
    pub fn activity_task(
        &self,
        activity: &PendingActivityInfo,
        stored: Option<&MutableState>,
    ) -> Option<ReplicationTask> {
        let scheduled = self.events.iter().rfind(|event| {
            matches!(&event.attributes, Some(Attributes::ActivityTaskScheduledEventAttributes(it)) if it.activity_id == activity.activity_id)
        })?;
        let is_started = match activity.state() {
            PendingActivityState::Started | PendingActivityState::PauseRequested => true,
            PendingActivityState::CancelRequested => activity.last_started_time.is_some(),
            _ => false,
        };
        let known = stored.and_then(|state| state.activities.table.get(&EventId(scheduled.event_id)));
        let control = ActivityControl {
            changes: known.map_or(0, |known| known.control.changes).saturating_add(1),
            pause: activity.paused.then(|| pause(activity)),
            reported_options: activity.activity_options.clone(),
            ..ActivityControl::default()
        };
        Some(task(Task::SyncActivityTaskAttributes(Box::new(SyncActivityTaskAttributes {
            namespace_id: self.run.workflow.namespace.to_string(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            scheduled_event_id: scheduled.event_id,
            scheduled_time: activity.next_attempt_schedule_time.or(activity.scheduled_time).or(scheduled.event_time),
            first_scheduled_time: scheduled.event_time,
            started_event_id: if is_started { TRANSIENT_EVENT_ID } else { 0 },
            started_time: activity.last_started_time.filter(|_| is_started),
            last_heartbeat_time: activity.last_heartbeat_time,
            details: activity.heartbeat_details.clone(),
            attempt: activity.attempt.max(1),
            last_failure: activity.last_failure.clone(),
            last_worker_identity: activity.last_worker_identity.clone(),
            last_attempt_complete_time: activity.last_attempt_complete_time,
            meridian: Some(control),
            version_history: Some(VersionHistory { items: self.versions(), ..Default::default() }),
            ..Default::default()
        }))))
    }

    /// The tasks that store the attempts and the buffered events of its [`StoredState`]. The events are kept like those that
    /// a peer has buffered, so the cluster delivers them when it becomes active.
    pub fn stored_state_tasks(&self) -> impl Iterator<Item = ReplicationTask> {
        let attempts =
            self.stored.iter().flat_map(|stored| &stored.attempts).map(|attempt| SyncActivityTaskAttributes {
                meridian_callbacks: Vec::new(),
                meridian_signals: Vec::new(),
                ..attempt.clone()
            });
        let buffered = self.stored.iter().map(|stored| &stored.buffered_events).filter(|events| !events.is_empty());
        let buffered = buffered
            .map(|events| SyncActivityTaskAttributes { meridian_signals: events.clone(), ..Default::default() });
        attempts.chain(buffered).map(|sync| {
            task(Task::SyncActivityTaskAttributes(Box::new(SyncActivityTaskAttributes {
                namespace_id: self.run.workflow.namespace.to_string(),
                workflow_id: self.run.workflow.workflow.to_string(),
                run_id: self.run.run.to_string(),
                version: 0,
                start_version: 0,
                version_history: Some(VersionHistory { items: self.versions(), ..Default::default() }),
                ..sync
            })))
        })
    }

    fn versions(&self) -> Vec<VersionHistoryItem> {
        [VersionHistoryItem { event_id: self.next_event_id().0 - 1, version: 0 }].into()
    }
}

fn task(attributes: Task) -> ReplicationTask {
    ReplicationTask { attributes: Some(attributes), ..Default::default() }
}

fn pause(activity: &PendingActivityInfo) -> ActivityPause {
    let info = activity.pause_info.clone().unwrap_or_default();
    let (identity, reason, rule_id) = match info.paused_by {
        Some(PausedBy::Manual(by)) => (by.identity, by.reason, String::new()),
        Some(PausedBy::Rule(by)) => (by.identity, by.reason, by.rule_id),
        None => Default::default(),
    };
    ActivityPause { time: info.pause_time, identity, reason, rule_id, request_id: String::new() }
}

/// The task id before that of a run's first event.
///
/// Runs that one transaction creates have the same time, and it closes all of them but the last. So the ids of a run that
/// closed when it was created end where those of the others begin.
fn task_id_base(events: &[HistoryEvent]) -> i64 {
    let created = creation_time(events);
    let is_replaced = |last: &&HistoryEvent| {
        last.event_type() == EventType::WorkflowExecutionTerminated && last.event_time == Some(created.into())
    };
    let offset = events.last().filter(is_replaced).map_or(0, |last| last.event_id);
    created.0.clamp(0, MAX_TIME) - MAX_TIME + i64::from(i32::MIN) - offset
}

/// The time of a run's last reset, or else of its start.
fn creation_time(events: &[HistoryEvent]) -> Timestamp {
    let is_reset = |event: &&HistoryEvent| matches!(&event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(it)) if !it.new_run_id.is_empty());
    events
        .iter()
        .rfind(is_reset)
        .or(events.first())
        .and_then(|event| event.event_time)
        .map_or(Timestamp::ZERO, Timestamp::from)
}

/// The given run id, or else that of the last reset, or else the one that the first event names.
fn run_id(execution: &WorkflowExecution, events: &[HistoryEvent]) -> String {
    let named = events.iter().rev().filter_map(|event| match event.attributes.as_ref()? {
        Attributes::WorkflowTaskFailedEventAttributes(failed) => Some(&failed.new_run_id),
        Attributes::WorkflowExecutionStartedEventAttributes(started) => Some(&started.original_execution_run_id),
        _ => None,
    });
    [&execution.run_id].into_iter().chain(named).find(|id| !id.is_empty()).cloned().unwrap_or_default()
}

/// The run id for a history that comes without one. `named`, that of its events, stays unless it is no UUID, or the run is a
/// copy under another `workflow` id: visibility knows a run by its id alone. The other runs of a copy's chain are renamed
/// alike. The original run id is not, because SDKs seed random numbers with it.
fn own_run_id(workflow: &str, named: String, events: &mut [HistoryEvent]) -> String {
    let created = creation_time(events);
    let Some(Attributes::WorkflowExecutionStartedEventAttributes(started)) =
        events.first().and_then(|it| it.attributes.as_ref())
    else {
        return named;
    };
    let is_copy = !workflow.is_empty() && !started.workflow_id.is_empty() && started.workflow_id != workflow;
    if !is_copy && RunId::parse(&named).is_ok() {
        return named;
    }
    let scope = format!("{}/{workflow}", started.workflow_id);
    let rename = |id: &str| {
        let half = |name| Digest::new(name).text(&scope).text(id).finish();
        digest::uuid(half("imported run"), half("imported run again")).to_string()
    };
    for event in events {
        let ids = match &mut event.attributes {
            Some(Attributes::WorkflowExecutionStartedEventAttributes(it)) => {
                [Some(&mut it.first_execution_run_id), Some(&mut it.continued_execution_run_id)]
            }
            Some(Attributes::WorkflowExecutionContinuedAsNewEventAttributes(it)) => {
                [Some(&mut it.new_execution_run_id), None]
            }
            Some(Attributes::WorkflowExecutionCompletedEventAttributes(it)) => {
                [Some(&mut it.new_execution_run_id), None]
            }
            Some(Attributes::WorkflowExecutionFailedEventAttributes(it)) => [Some(&mut it.new_execution_run_id), None],
            Some(Attributes::WorkflowExecutionTimedOutEventAttributes(it)) => {
                [Some(&mut it.new_execution_run_id), None]
            }
            _ => continue,
        };
        ids.into_iter().flatten().filter(|id| !id.is_empty()).for_each(|id| *id = rename(id));
    }
    rename(&if named.is_empty() { created.0.to_string() } else { named })
}

/// Ends the history of a run that would go on with a pause, so that the run is stored paused in one transaction. See
/// [`MutableState::awaits_activation`].
pub fn pause_until_activation(events: &mut Vec<HistoryEvent>) {
    let (mut pending_task, mut is_paused) = (None, false);
    for event in events.iter() {
        match &event.attributes {
            Some(Attributes::WorkflowTaskScheduledEventAttributes(_)) => pending_task = Some((event.event_id, 0)),
            Some(Attributes::WorkflowTaskStartedEventAttributes(it)) => {
                pending_task = Some((it.scheduled_event_id, event.event_id));
            }
            Some(
                Attributes::WorkflowTaskCompletedEventAttributes(_)
                | Attributes::WorkflowTaskFailedEventAttributes(_)
                | Attributes::WorkflowTaskTimedOutEventAttributes(_),
            ) => pending_task = None,
            Some(Attributes::WorkflowExecutionPausedEventAttributes(_)) => is_paused = true,
            Some(Attributes::WorkflowExecutionUnpausedEventAttributes(_)) => is_paused = false,
            _ => {}
        }
    }
    let Some(last) = events.last().filter(|last| !is_paused && !last.attributes.as_ref().is_some_and(closes_run))
    else {
        return;
    };
    let (event_time, next_id) = (last.event_time, last.event_id.saturating_add(1));
    let failure = pending_task.map(|(scheduled_event_id, started_event_id)| {
        let cause = match started_event_id {
            0 => WorkflowTaskFailedCause::WorkflowPauseRequestedBeforeTaskStarted,
            _ => WorkflowTaskFailedCause::ForceCloseCommand,
        };
        let failed = WorkflowTaskFailedEventAttributes {
            scheduled_event_id,
            started_event_id,
            cause: cause.into(),
            identity: IMPORTER.into(),
            ..Default::default()
        };
        (EventType::WorkflowTaskFailed, Attributes::WorkflowTaskFailedEventAttributes(failed))
    });
    let pause = Attributes::WorkflowExecutionPausedEventAttributes(WorkflowExecutionPausedEventAttributes {
        identity: IMPORTER.into(),
        reason: "the run waits for `meridian import --activate`".into(),
        request_id: MutableState::IMPORT_PAUSE.into(),
    });
    let added = failure.into_iter().chain([(EventType::WorkflowExecutionPaused, pause)]);
    events.extend(added.zip(0..).map(|((event_type, attributes), offset)| HistoryEvent {
        event_id: next_id.saturating_add(offset),
        event_time,
        event_type: event_type.into(),
        // SDKs that do not know the pause must replay the history all the same.
        worker_may_ignore: event_type == EventType::WorkflowExecutionPaused,
        attributes: Some(attributes),
        ..Default::default()
    }));
}

/// The identity in the events that an import adds.
pub const IMPORTER: &str = "meridian import";

/// Replaces what an event says of versions and namespace ids, and notes the types of search attributes.
fn adapt(event: &mut HistoryEvent, namespace: &Namespace, find: &dyn Fn(&str) -> Option<NamespaceId>) {
    let names = Names::new(&namespace.extra_config.search_attribute_aliases);
    for (name, payload) in search_attributes(event).into_iter().flat_map(|all| &mut all.indexed_fields) {
        names.find(name).into_iter().for_each(|kind| value::set_type(payload, kind));
    }
    match &mut event.attributes {
        Some(Attributes::WorkflowExecutionStartedEventAttributes(it)) => it.parent_initiated_event_version = 0,
        Some(Attributes::WorkflowTaskFailedEventAttributes(it)) => it.fork_event_version = 0,
        _ => {}
    }
    let Some((name, id)) = target_namespace(event) else { return };
    // A namespace that is imported keeps its id, and so do the others that are yet to come.
    if !namespace.is_importing() {
        let found = find(name).filter(|_| *name != namespace.name);
        if found.is_none() {
            name.clone_from(&namespace.name);
        }
        *id = found.unwrap_or(namespace.id).to_string();
    }
}

/// The name and the id of the namespace that a run acts on because of an event: that of a parent, a child, or the target of a request.
pub fn target_namespace(event: &mut HistoryEvent) -> Option<(&mut String, &mut String)> {
    match event.attributes.as_mut()? {
        Attributes::WorkflowExecutionStartedEventAttributes(it) if it.parent_workflow_execution.is_some() => {
            Some((&mut it.parent_workflow_namespace, &mut it.parent_workflow_namespace_id))
        }
        Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(it) => {
            Some((&mut it.namespace, &mut it.namespace_id))
        }
        Attributes::ChildWorkflowExecutionStartedEventAttributes(it) => Some((&mut it.namespace, &mut it.namespace_id)),
        Attributes::SignalExternalWorkflowExecutionInitiatedEventAttributes(it) => {
            Some((&mut it.namespace, &mut it.namespace_id))
        }
        Attributes::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(it) => {
            Some((&mut it.namespace, &mut it.namespace_id))
        }
        _ => None,
    }
}

/// The lists of completion callbacks in an event.
pub fn completion_callbacks(event: &mut HistoryEvent) -> Vec<&mut Vec<Callback>> {
    match &mut event.attributes {
        Some(Attributes::WorkflowExecutionStartedEventAttributes(it)) => vec![&mut it.completion_callbacks],
        Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => {
            let of_updates = it.workflow_update_options.iter_mut().map(|it| &mut it.attached_completion_callbacks);
            of_updates.chain([&mut it.attached_completion_callbacks]).collect()
        }
        Some(Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it)) => {
            it.accepted_request.iter_mut().map(|it| &mut it.completion_callbacks).collect()
        }
        Some(Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it)) => {
            it.request.iter_mut().map(|it| &mut it.completion_callbacks).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether a server writes an event in the same transaction as the one before it.
fn is_same_batch(before: &HistoryEvent, event: &HistoryEvent) -> bool {
    use EventType as E;
    let follows_commands = || before.event_type() == E::WorkflowTaskCompleted || is_command(before);
    match event.event_type() {
        E::WorkflowTaskScheduled => true,
        E::ActivityTaskCompleted | E::ActivityTaskFailed | E::ActivityTaskTimedOut | E::ActivityTaskCanceled => {
            before.event_type() == E::ActivityTaskStarted
        }
        _ => is_command(event) && follows_commands(),
    }
}

/// Whether the completion of a workflow task can write an event.
fn is_command(event: &HistoryEvent) -> bool {
    use EventType as E;
    matches!(
        event.event_type(),
        E::ActivityTaskScheduled
            | E::ActivityTaskCancelRequested
            | E::TimerStarted
            | E::TimerCanceled
            | E::MarkerRecorded
            | E::StartChildWorkflowExecutionInitiated
            | E::SignalExternalWorkflowExecutionInitiated
            | E::RequestCancelExternalWorkflowExecutionInitiated
            | E::UpsertWorkflowSearchAttributes
            | E::WorkflowPropertiesModified
            | E::WorkflowExecutionUpdateAccepted
            | E::WorkflowExecutionUpdateCompleted
            | E::NexusOperationScheduled
            | E::NexusOperationCancelRequested
            | E::WorkflowExecutionCompleted
            | E::WorkflowExecutionFailed
            | E::WorkflowExecutionCanceled
            | E::WorkflowExecutionContinuedAsNew
    )
}

/// A time in the 22nd century, in nanoseconds.
const MAX_TIME: i64 = 1 << 62;
/// The task id before the first event of a run that is known to be current. It is above that of any [`task_id_base`].
const CURRENT_RUN_BASE: i64 = i32::MIN as i64;
/// The started event id of an attempt whose start has no event yet.
const TRANSIENT_EVENT_ID: i64 = -124;

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;

    #[test]
    fn a_run_is_ordered_before_a_shorter_one_that_replaced_it_in_the_same_transaction() {
        let last_task_id = |run: ImportedRun| run.events.last().unwrap().task_id;
        let replaced = last_task_id(run(&[2, 2, 2], true));
        assert!(replaced < last_task_id(run(&[2, 2], false)));
        assert!(replaced < last_task_id(run(&[2, 3], true)));
        assert!(last_task_id(run(&[1, 1, 1, 2], true)) < replaced);
    }

    #[test]
    fn a_history_diverges_if_it_lacks_the_last_imported_event() {
        let stored = run(&[1, 2, 3], false).events.pop().unwrap();
        assert!(!run(&[1, 2, 3], false).diverges_from(&stored));
        assert!(!run(&[1, 2, 3, 4], false).diverges_from(&stored));
        assert!(run(&[1, 2, 4], false).diverges_from(&stored));
        assert!(run(&[1, 4], false).diverges_from(&stored));
    }

    #[test]
    fn the_current_run_of_a_backup_is_ordered_after_one_that_was_started_later() {
        let mut current = run(&[1, 1], false);
        current.set_stored_state(StoredState { is_current: true, ..with_batches(&[1]) }).unwrap();
        let [current, later] = [current, run(&[5, 6, 7], true)].map(|run| run.events.last().unwrap().task_id);
        assert!(later < current && current < 0);
    }

    #[test]
    fn a_run_of_a_backup_keeps_its_batches() {
        let mut stored = run(&[1, 1, 1, 1], false);
        for wrong in [&[][..], &[2], &[1, 3, 2], &[1, 1], &[1, 5]] {
            assert!(stored.set_stored_state(with_batches(wrong)).unwrap_err().starts_with("stored_state.batch_starts"));
        }
        stored.set_stored_state(with_batches(&[1, 4])).unwrap();
        let task = stored.events_task(EventId::FIRST).and_then(|task| task.attributes);
        let Some(Task::HistoryTaskAttributes(task)) = task else { panic!("no task with events") };
        let last = |blob: &DataBlob| HistoryBatch::from_bytes(blob.data.clone()).unwrap().last().0;
        assert_eq!(Vec::from_iter(task.events_batches.iter().map(last)), [3, 4]);
    }

    fn with_batches(starts: &[i64]) -> StoredState {
        StoredState { batch_starts: starts.to_vec(), ..StoredState::default() }
    }

    /// A run with an event at each of these seconds.
    fn run(seconds: &[u64], is_terminated: bool) -> ImportedRun {
        use {Attributes as A, EventType as E};
        let events = seconds.iter().zip(1..).map(|(second, event_id)| {
            let (event_type, attributes) = if event_id == 1 {
                (E::WorkflowExecutionStarted, A::WorkflowExecutionStartedEventAttributes(Default::default()))
            } else if is_terminated && event_id == seconds.len() as i64 {
                (E::WorkflowExecutionTerminated, A::WorkflowExecutionTerminatedEventAttributes(Default::default()))
            } else {
                (E::WorkflowExecutionSignaled, A::WorkflowExecutionSignaledEventAttributes(Default::default()))
            };
            let event_time = Some((Timestamp::ZERO + Duration::from_secs(*second)).into());
            let (event_type, attributes) = (event_type.into(), Some(attributes));
            HistoryEvent { event_id, event_time, event_type, attributes, ..Default::default() }
        });
        let namespace = Namespace::local(NamespaceId::from_bytes([1; 16]), "shop", "a".into(), Duration::from_secs(1));
        let execution = WorkflowExecution { workflow_id: "w".into(), run_id: RunId::from_bytes([2; 16]).to_string() };
        ImportedRun::new(&namespace, &execution, events.collect(), &|_| None).unwrap()
    }
}
