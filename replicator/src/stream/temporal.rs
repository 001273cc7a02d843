//! Reads the tasks in which Temporal sends the state of a run instead of its events.
//!
//! No state is adopted: every run is built by `apply`. A state names the run's version history, so it is a
//! [reference](IncomingKind::Reference) to events. Those that come with it are applied first, and the others are fetched.
//! Only what no event records is taken from the state.

use alloc::{
    boxed::Box,
    string::{String, ToString},
};

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::replication::v1::{ActivityControl, ActivityPause, ActivityReset},
    temporal::{
        api::{
            activity::v1::ActivityOptions,
            common::v1::{DataBlob, RetryPolicy},
            taskqueue::v1::TaskQueue,
        },
        server::api::{
            enums::v1::ReplicationTaskType,
            history::v1 as history,
            persistence::v1::{
                ActivityInfo, ReplicationTaskInfo, WorkflowExecutionInfo, WorkflowExecutionState, WorkflowMutableState,
                activity_info::{PauseInfo, pause_info::PausedBy},
            },
            replication::v1::{
                self as wire, replication_task::Attributes, versioned_transition_artifact::StateAttributes,
            },
        },
    },
};

use super::incoming::{
    Incoming, IncomingHistory, IncomingKind, IncomingRun, Malformed, PeerState, copy_out, parse_batches,
    parse_versions, run_key_of,
};
use crate::{
    history::HistoryBatch,
    ids::{EventId, RunId, RunKey, TaskId},
    time::Timestamp,
    version::VersionHistory,
    workflow::{MutableState, kinds::schedules::SCHEDULED_BY},
};

/// Whether a task concerns an execution without events, such as a standalone activity. Those are not carried.
#[must_use]
pub fn is_without_events(task: &wire::ReplicationTask) -> bool {
    let archetype = match &task.attributes {
        Some(Attributes::SyncVersionedTransitionTaskAttributes(attributes)) => attributes.archetype_id,
        Some(Attributes::VerifyVersionedTransitionTaskAttributes(attributes)) => attributes.archetype_id,
        None => task.raw_task_info.as_ref().map_or(0, |row| row.archetype_id),
        Some(_) => 0,
    };
    ![0, WORKFLOW_ARCHETYPE_ID].contains(&archetype)
}

/// The task that carries a whole state.
#[must_use]
pub fn task_for(state: WorkflowMutableState) -> wire::ReplicationTask {
    let attributes = wire::SyncWorkflowStateTaskAttributes { workflow_state: Some(state.into()), ..Default::default() };
    wire::ReplicationTask {
        attributes: Some(Attributes::SyncWorkflowStateTaskAttributes(attributes)),
        ..Default::default()
    }
}

/// The task that removes a run, unless it has gone on beyond this state.
#[must_use]
pub fn removal_task(state: &MutableState) -> wire::ReplicationTask {
    let (RunKey { workflow, run }, last) = (&state.run, state.histories.current().versions.last());
    let row = ReplicationTaskInfo {
        namespace_id: workflow.namespace.to_string(),
        workflow_id: workflow.workflow.to_string(),
        run_id: run.to_string(),
        last_version_history_item: Some(history::VersionHistoryItem {
            event_id: last.event_id.0,
            version: last.version.0,
        }),
        ..Default::default()
    };
    wire::ReplicationTask {
        task_type: ReplicationTaskType::DeleteExecutionTask.into(),
        raw_task_info: Some(row.into()),
        ..Default::default()
    }
}

/// Replaces a task that only names a state by one that carries the run's later state, unless the task is about a branch that
/// has lost since. Returns whether it did.
pub fn replace_verification(task: &mut wire::ReplicationTask, state: WorkflowMutableState) -> bool {
    let Some(Attributes::VerifyVersionedTransitionTaskAttributes(verify)) = &task.attributes else { return false };
    let current = state.execution_info.as_ref().and_then(|info| current_versions(info).ok());
    let named = parse_versions(&verify.event_version_history).ok();
    let is_covered = current.zip(named).is_some_and(|(current, named)| current.contains(named.last()));
    if is_covered {
        task.attributes = task_for(state).attributes;
    }
    is_covered
}

/// The version history of a state's current branch.
///
/// # Errors
///
/// [`Malformed`] if it has none.
pub fn current_versions(info: &WorkflowExecutionInfo) -> Result<VersionHistory, Malformed> {
    let all = info.version_histories.as_ref().ok_or(Malformed("version_histories are missing"))?;
    let current = usize::try_from(all.current_version_history_index).ok().and_then(|index| all.histories.get(index));
    parse_versions(&current.ok_or(Malformed("current_version_history_index"))?.items)
}

impl Incoming {
    /// Parses a task that carries neither a batch of events nor an activity.
    pub(super) fn parse_state(task: &wire::ReplicationTask, attributes: &Attributes) -> Result<Incoming, Malformed> {
        let run = run_key_of(task).ok_or(Malformed("the task names no run"));
        let news = match attributes {
            Attributes::SyncVersionedTransitionTaskAttributes(sync) => {
                let artifact =
                    sync.versioned_transition_artifact.as_ref().ok_or(Malformed("the artifact is missing"))?;
                let news = match artifact.state_attributes.as_ref() {
                    Some(StateAttributes::SyncWorkflowStateSnapshotAttributes(it)) => {
                        News::of_snapshot(it.state.as_ref())?
                    }
                    Some(StateAttributes::SyncWorkflowStateMutationAttributes(it)) => {
                        let it = it.state_mutation.as_ref().ok_or(Malformed("state_mutation is missing"))?;
                        let activities = it.updated_activity_infos.values();
                        News::of_state(it.execution_info.as_ref(), it.execution_state.as_ref(), activities)?
                    }
                    None => return Err(Malformed("the artifact has no state")),
                };
                News { events: &artifact.event_batches, new_run: artifact.new_run_info.as_ref(), ..news }
            }
            Attributes::SyncWorkflowStateTaskAttributes(sync) => News::of_snapshot(sync.workflow_state.as_deref())?,
            Attributes::VerifyVersionedTransitionTaskAttributes(verify) => {
                let state = PeerState { successor: RunId::parse(&verify.new_run_id).ok(), ..PeerState::default() };
                News { state, ..News::of_branch(&verify.event_version_history)? }
            }
            Attributes::BackfillHistoryTaskAttributes(backfill) => News {
                events: &backfill.event_batches,
                new_run: backfill.new_run_info.as_ref(),
                ..News::of_branch(&backfill.event_version_history)?
            },
            // Nexus operations and callbacks follow from events. Only their attempts are lost.
            Attributes::SyncHsmAttributes(sync) => {
                News::of_branch(&sync.version_history.as_ref().ok_or(Malformed("version_history is missing"))?.items)?
            }
            _ => return Err(Malformed("this kind of task is not applied here")),
        };
        news.into_incoming(task, run?)
    }
}

/// What a task tells of a run.
struct News<'a> {
    versions: VersionHistory,
    /// The last events of that branch, if they are included.
    events: &'a [DataBlob],
    new_run: Option<&'a wire::NewRunInfo>,
    state: PeerState,
}

impl News<'_> {
    fn of_branch(items: &[history::VersionHistoryItem]) -> Result<Self, Malformed> {
        Ok(Self { versions: parse_versions(items)?, events: &[], new_run: None, state: PeerState::default() })
    }

    fn of_snapshot(state: Option<&WorkflowMutableState>) -> Result<Self, Malformed> {
        let state = state.ok_or(Malformed("the state is missing"))?;
        Self::of_state(state.execution_info.as_ref(), state.execution_state.as_ref(), state.activity_infos.values())
    }

    fn of_state<'s>(
        info: Option<&WorkflowExecutionInfo>,
        execution: Option<&WorkflowExecutionState>,
        activities: impl Iterator<Item = &'s ActivityInfo>,
    ) -> Result<Self, Malformed> {
        let info = info.ok_or(Malformed("execution_info is missing"))?;
        // A parent or a schedule recognises its run by the first event if the run has no request id.
        let has_caller = info.parent_workflow_id.is_empty() && !info.search_attributes.contains_key(SCHEDULED_BY);
        let execution = execution.filter(|it| has_caller && it.run_id == info.first_execution_run_id);
        let state = PeerState {
            attempts: activities.filter_map(attempt).collect(),
            start_request_id: execution.map(|it| it.create_request_id.clone()).unwrap_or_default(),
            successor: RunId::parse(&info.new_execution_run_id).ok(),
        };
        Ok(Self { versions: current_versions(info)?, events: &[], new_run: None, state })
    }

    fn into_incoming(self, task: &wire::ReplicationTask, run: RunKey) -> Result<Incoming, Malformed> {
        let Self { versions, events, new_run, state } = self;
        let new_run = new_run.filter(|info| !info.run_id.is_empty()).map(parse_new_run).transpose()?;
        let written_at = task.visibility_time.map_or(Timestamp::ZERO, Timestamp::from);
        let incoming = |kind, preceding| Incoming {
            hides_run: false,
            is_orphaned: false,
            is_inferred: false,
            is_from_recovery: false,
            task: TaskId(task.source_task_id),
            written_at,
            run: run.clone(),
            kind,
            preceding,
        };
        // Events that cannot be read here are fetched, and the task is quarantined if those cannot be read either.
        let included = parse_batches(events.iter(), &versions).ok().map(|batches| {
            let is_complete = batches.last().is_some_and(|batch| batch.last() == versions.last().event_id);
            let history = IncomingHistory {
                new_run: new_run.clone().filter(|_| is_complete),
                start_request_id: state.start_request_id.clone(),
                ..IncomingHistory::new(versions.clone(), batches)
            };
            Box::new(incoming(IncomingKind::History(Box::new(history)), None))
        });
        let (last, new_run, state) = (versions.last(), new_run.map(Box::new), Some(Box::new(state)));
        Ok(incoming(IncomingKind::Reference { versions, last, new_run, state }, included))
    }
}

fn parse_new_run(info: &wire::NewRunInfo) -> Result<IncomingRun, Malformed> {
    let batch = info.event_batch.as_ref().and_then(|blob| HistoryBatch::from_bytes(copy_out(&blob.data)).ok());
    Ok(IncomingRun {
        run: RunId::parse(&info.run_id).map_err(|_| Malformed("new_run_info.run_id"))?,
        batch: batch.filter(|batch| batch.first() == EventId::FIRST).ok_or(Malformed("new_run_info.event_batch"))?,
        start_request_id: String::new(),
        chain: Default::default(),
        digest: None,
    })
}

/// The attempt of an activity, unless it is as its scheduled event left it.
fn attempt(info: &ActivityInfo) -> Option<wire::SyncActivityTaskAttributes> {
    let is_started = info.started_event_id != 0;
    if !is_started && info.attempt <= 1 && info.stamp == 0 && !info.paused {
        return None;
    }
    let has_heartbeat = |time: &prost_types::Timestamp| 0 < time.seconds;
    let attempt = wire::SyncActivityTaskAttributes {
        version: info.version,
        scheduled_event_id: info.scheduled_event_id,
        scheduled_time: info.scheduled_time,
        started_event_id: info.started_event_id,
        started_time: info.started_time,
        last_heartbeat_time: info.last_heartbeat_update_time.filter(has_heartbeat),
        details: info.last_heartbeat_details.clone(),
        attempt: info.attempt,
        last_failure: info.retry_last_failure.clone(),
        last_worker_identity: if is_started { &info.started_identity } else { &info.retry_last_worker_identity }
            .clone(),
        first_scheduled_time: info.first_scheduled_time,
        last_attempt_complete_time: info.last_attempt_complete_time,
        meridian: Some(control(info)),
        start_version: info.start_version,
        ..Default::default()
    };
    // Its payloads would keep the whole frame in memory.
    wire::SyncActivityTaskAttributes::decode(Bytes::from(attempt.encode_to_vec())).ok()
}

/// What operators have done to an activity.
fn control(info: &ActivityInfo) -> ActivityControl {
    let PauseInfo { pause_time, request_id, paused_by } = info.pause_info.clone().unwrap_or_default();
    let pause = ActivityPause { time: pause_time, request_id, ..ActivityPause::default() };
    let pause = match paused_by {
        Some(PausedBy::Manual(by)) => ActivityPause { identity: by.identity, reason: by.reason, ..pause },
        Some(PausedBy::RuleId(rule_id)) => ActivityPause { rule_id, ..pause },
        None => pause,
    };
    let options = ActivityOptions {
        task_queue: Some(TaskQueue { name: info.task_queue.clone(), ..TaskQueue::default() })
            .filter(|it| !it.name.is_empty()),
        schedule_to_close_timeout: info.schedule_to_close_timeout,
        schedule_to_start_timeout: info.schedule_to_start_timeout,
        start_to_close_timeout: info.start_to_close_timeout,
        heartbeat_timeout: info.heartbeat_timeout,
        retry_policy: Some(RetryPolicy {
            initial_interval: info.retry_initial_interval,
            maximum_interval: info.retry_maximum_interval,
            maximum_attempts: info.retry_maximum_attempts,
            backoff_coefficient: info.retry_backoff_coefficient,
            ..RetryPolicy::default()
        }),
        ..ActivityOptions::default()
    };
    let reset = ActivityReset { is_told: true, forgets_progress: info.reset_heartbeats, ..ActivityReset::default() };
    ActivityControl {
        changes: info.stamp,
        pause: info.paused.then_some(pause),
        reset: (info.activity_reset && info.started_event_id != 0).then_some(reset),
        reported_options: Some(options),
        ..ActivityControl::default()
    }
}

/// Temporal's archetype id for workflows.
pub(super) const WORKFLOW_ARCHETYPE_ID: u32 = 2_918_170_192;
