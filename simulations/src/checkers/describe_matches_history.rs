//! The description of a run matches its history.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::{
    common::v1::Callback,
    enums::v1::{EventType, PendingActivityState as State, PendingNexusOperationState},
    history::v1::{HistoryEvent, history_event::Attributes as E},
    workflow::v1::{PendingActivityInfo, pending_activity_info::pause_info::PausedBy},
    workflowservice::v1::DescribeWorkflowExecutionResponse,
};
use replicator::{
    namespace::Namespace,
    time::{Timestamp, proto_duration},
    workflow::{MutableState, activities::activity::Activity, views::describe::describe},
};

use super::{
    Checker, Finding, Observation, Replay,
    replay::time,
    retries_follow_policy::expiration_of,
    verdict::{Verdict, require, same},
};
use crate::{
    exemption::{Exemption, Exemptions},
    program::SEARCH_ATTRIBUTE,
};

/// Describes a run after some of the decisions, to also cover runs that no client describes.
pub(super) struct DescribeMatchesHistory {
    decisions: u32,
    every: u32,
}

impl DescribeMatchesHistory {
    /// Checks one decision in `every`.
    pub(super) fn every(every: u32) -> Self {
        Self { decisions: 0, every }
    }
}

impl Checker for DescribeMatchesHistory {
    fn invariant(&self) -> &'static str {
        "a run's description matches its history"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Decided { after, replay, .. } = seen else { return Ok(()) };
        self.decisions += 1;
        if !self.decisions.is_multiple_of(self.every) {
            exemptions.hit(Exemption::DescriptionNotSampled);
            return Ok(());
        }
        let namespace = Namespace::local(after.run.workflow.namespace, "", "".into(), Default::default());
        let now = replay.events.last().map_or(Timestamp::ZERO, |event| time(event));
        check(&describe(after, &namespace, now), after, replay, Some(now)).map_err(|text| Finding::of(&after.run, text))
    }
}

/// `now`: the time of the description, if known.
fn check(
    description: &DescribeWorkflowExecutionResponse,
    state: &MutableState,
    replay: &Replay<'_>,
    now: Option<Timestamp>,
) -> Verdict {
    let (info, more) = description
        .workflow_execution_info
        .as_ref()
        .zip(description.workflow_extended_info.as_ref())
        .ok_or("it has no info")?;
    let (start, time) = (replay.start()?, |time: Option<_>| time.map(Timestamp::from));
    same("its id", info.execution.as_ref().map(|named| &named.workflow_id), Some(&start.workflow_id))?;
    same("its type", &info.r#type, &start.workflow_type)?;
    same("its queue", Some(&info.task_queue), start.task_queue.as_ref().map(|queue| &queue.name))?;
    same("its first run", &info.first_run_id, &start.first_execution_run_id)?;
    same(
        "its parent",
        (&info.parent_namespace_id, &info.parent_execution),
        (&start.parent_workflow_namespace_id, &start.parent_workflow_execution),
    )?;
    same("its root", info.root_execution.as_ref(), start.root_workflow_execution.as_ref().or(info.execution.as_ref()))?;
    same("its length", info.history_length, replay.events.len() as i64)?;
    let config = description.execution_config.clone().unwrap_or_default();
    same(
        "its options",
        (
            &config.task_queue,
            [config.workflow_execution_timeout, config.workflow_run_timeout, config.default_workflow_task_timeout],
        ),
        (
            &start.task_queue,
            [start.workflow_execution_timeout, start.workflow_run_timeout, start.workflow_task_timeout],
        ),
    )?;
    same("its user metadata", &config.user_metadata, &replay.events[0].user_metadata)?;
    same(
        "its last reset",
        time(more.last_reset_time),
        state.lineage.reset_that_created(state.run.run).map(|_| replay.began.0),
    )?;
    require(info.history_length < info.history_size_bytes && 0 < info.state_transition_count, "it has a size")?;
    same("its start", time(info.start_time).zip(time(info.execution_time)), Some(replay.began))?;
    same("its first start", time(more.original_start_time), replay.event(1).map(|(_, time)| time))?;
    same(
        "its close",
        (time(info.close_time), info.execution_duration.is_some()),
        (replay.close.map(|(_, time)| time), replay.close.is_some()),
    )?;
    same(
        "its expiry",
        [time(more.run_expiration_time.filter(|end| 0 < end.seconds)), time(more.execution_expiration_time)],
        replay.expires,
    )?;
    same("its memo", &info.memo.iter().flat_map(|memo| &memo.fields).collect(), &replay.memo)?;
    let note = info.search_attributes.as_ref().and_then(|all| all.indexed_fields.get(SEARCH_ATTRIBUTE));
    same(
        "its search attribute",
        note.map(|note| &note.data),
        replay.attributes.get(&SEARCH_ATTRIBUTE.to_owned()).map(|note| &note.data),
    )?;
    require(
        replay.last_seen_event == 0
            || info.auto_reset_points.as_ref().is_some_and(|all| all.points.len() <= 20 && !all.points.is_empty()),
        "it has an auto-reset point",
    )?;
    // The description reflects buffered events, but the history does not.
    if !state.local.buffered.is_empty() {
        let waits =
            state.local.buffered.iter().any(|event| event.event_type() == EventType::WorkflowExecutionCancelRequested);
        return same("whether its cancellation is requested", more.cancel_requested, replay.is_cancelled || waits);
    }
    same(
        "its status",
        (info.status(), more.cancel_requested, more.pause_info.is_some()),
        (replay.status(), replay.is_cancelled, replay.is_paused),
    )?;
    same("its priority", info.priority.as_ref().map_or(0, |priority| priority.priority_key), replay.priority)?;
    require(
        replay.attached.iter().all(|id| more.request_id_infos.contains_key(*id)),
        "it lists the requests that attached to it",
    )?;
    if replay.close.is_none() {
        return check_pending(description, state, replay, now);
    }
    let shown = description.pending_activities.iter().map(|activity| &activity.activity_id);
    let left = replay.activities.values().map(|activity| &activity.scheduled.activity_id);
    require(state.is_activity() || shown.eq(left), "it shows the activities that were pending")
}

fn check_pending(
    description: &DescribeWorkflowExecutionResponse,
    state: &MutableState,
    replay: &Replay<'_>,
    now: Option<Timestamp>,
) -> Verdict {
    if let Some((_, started)) = replay.task {
        same(
            "whether its task has started",
            description.pending_workflow_task.map(|task| task.started_time.is_some()),
            Some(started != 0),
        )?;
    }
    let children = description.pending_children.iter().map(|child| (child.initiated_id, child.run_id.is_empty()));
    require(children.eq(replay.children.iter().map(|(id, started)| (*id, *started == 0))), "it names its children")?;
    for child in &description.pending_children {
        let Some((E::StartChildWorkflowExecutionInitiatedEventAttributes(requested), _)) =
            replay.event(child.initiated_id)
        else {
            continue;
        };
        same(
            "a child",
            (&child.workflow_id, Some(&child.workflow_type_name), child.parent_close_policy),
            (
                &requested.workflow_id,
                requested.workflow_type.as_ref().map(|kind| &kind.name),
                requested.parent_close_policy,
            ),
        )?;
    }
    same("its operations", description.pending_nexus_operations.len(), replay.operations.len())?;
    for (description, (id, is_started)) in description.pending_nexus_operations.iter().zip(&replay.operations) {
        let Some((E::NexusOperationScheduledEventAttributes(requested), _)) = replay.event(*id) else { continue };
        same(
            "an operation",
            [&description.endpoint, &description.service, &description.operation],
            [&requested.endpoint, &requested.service, &requested.operation],
        )?;
        same(
            "its timeouts",
            [
                description.schedule_to_close_timeout,
                description.schedule_to_start_timeout,
                description.start_to_close_timeout,
            ],
            [
                requested.schedule_to_close_timeout,
                requested.schedule_to_start_timeout,
                requested.start_to_close_timeout,
            ],
        )?;
        same("when it was scheduled", description.scheduled_time, replay.events[*id as usize - 1].event_time)?;
        same(
            "its state",
            (description.scheduled_event_id, description.state() == PendingNexusOperationState::Started),
            (*id, *is_started),
        )?;
    }
    same("its activities", description.pending_activities.len(), replay.activities.len())?;
    for ((description, known), (_, stored)) in
        description.pending_activities.iter().zip(replay.activities.values()).zip(state.activities.table.iter())
    {
        same(
            "an activity",
            (&description.activity_id, &description.activity_type),
            (&known.scheduled.activity_id, &known.scheduled.activity_type),
        )?;
        // No event records that an operator changed an activity's options.
        let options = if stored.control.changes == 0 { known.scheduled } else { &stored.attributes };
        same(
            "its attempts",
            Some(description.maximum_attempts),
            options.retry_policy.as_ref().map(|policy| policy.maximum_attempts),
        )?;
        same(
            "whether its cancellation is requested",
            description.state() == State::CancelRequested,
            known.cancel_requested != 0 && stored.started.is_some(),
        )?;
        check_attempt(description, stored)?;
        check_options(description, stored)?;
        if let Some(now) = now {
            let waits = stored.started.is_none() && stored.control.pause.is_none() && now < stored.scheduled_time;
            let next = waits.then_some(stored.scheduled_time);
            let retry_interval =
                next.zip(stored.last_attempt_complete_time).map(|(next, ended)| proto_duration(next.since(ended)));
            same(
                "its next attempt",
                (description.next_attempt_schedule_time, description.current_retry_interval),
                (next.map(Into::into), retry_interval),
            )?;
        }
    }
    Ok(())
}

fn check_options(description: &PendingActivityInfo, stored: &Activity) -> Verdict {
    let (shown, has) = (description.activity_options.clone().unwrap_or_default(), &stored.attributes);
    same(
        "its timeouts",
        [
            shown.schedule_to_close_timeout,
            shown.schedule_to_start_timeout,
            shown.start_to_close_timeout,
            shown.heartbeat_timeout,
        ],
        [
            has.schedule_to_close_timeout,
            has.schedule_to_start_timeout,
            has.start_to_close_timeout,
            has.heartbeat_timeout,
        ],
    )?;
    same(
        "its options",
        (shown.task_queue.map(|queue| queue.name), &shown.retry_policy, &shown.priority, &description.priority),
        (has.task_queue.clone().map(|queue| queue.name), &has.retry_policy, &has.priority, &has.priority),
    )?;
    same("its expiry", description.expiration_time.map(Timestamp::from), expiration_of(stored))?;
    let by = description.pause_info.clone().and_then(|pause| match pause.paused_by? {
        PausedBy::Manual(by) => Some((pause.pause_time, by.identity, by.reason, String::new())),
        PausedBy::Rule(by) => Some((pause.pause_time, by.identity, by.reason, by.rule_id)),
    });
    let pause = stored.control.pause.clone();
    same("who paused it", by, pause.map(|it| (Some(it.time.into()), it.identity, it.reason, it.rule_id)))
}

/// No event records an attempt. Other checkers compare the stored attempt with what its worker did.
fn check_attempt(description: &PendingActivityInfo, stored: &Activity) -> Verdict {
    let (is_paused, beat) = (stored.control.pause.is_some(), stored.heartbeat.as_ref());
    same(
        "its attempt",
        (description.attempt, &description.last_worker_identity),
        (stored.attempt - stored.control.attempt_offset, &stored.last_worker_identity),
    )?;
    same(
        "whether it waits",
        matches!(description.state(), State::Scheduled | State::Paused),
        stored.started.is_none(),
    )?;
    same("its pause", (description.paused, description.pause_info.is_some()), (is_paused, is_paused))?;
    require(
        description.state() == State::CancelRequested
            || is_paused == matches!(description.state(), State::Paused | State::PauseRequested),
        "its state shows a pause",
    )?;
    same("its heartbeat details", description.heartbeat_details.as_ref(), beat.and_then(|beat| beat.details.as_ref()))?;
    same("its last failure", description.last_failure.as_ref(), stored.last_failure.as_deref())?;
    let times = [
        description.scheduled_time,
        description.last_started_time,
        description.last_heartbeat_time,
        description.last_attempt_complete_time,
    ];
    let started = stored.started.as_ref().map(|start| start.time);
    same(
        "its times",
        times.map(|time| time.map(Timestamp::from)),
        [Some(stored.scheduled_time), started, beat.map(|beat| beat.time), stored.last_attempt_complete_time],
    )
}

/// Checks the reply to a describe call. Beyond [`check`], that covers the run's reset, request ids, pause and workflow
/// task.
pub(super) fn check_reply(
    description: &DescribeWorkflowExecutionResponse,
    run: &MutableState,
    replay: &Replay<'_>,
) -> Verdict {
    check(description, run, replay, None)?;
    let more = description.workflow_extended_info.clone().unwrap_or_default();
    same("its reset", more.reset_run_id, run.local.reset_run.map(|run| run.to_string()).unwrap_or_default())?;
    let (mut requests, mut pause) = (BTreeMap::new(), None);
    for event in replay.events.iter().copied().chain(&run.local.buffered) {
        let is_written = 0 < event.event_id && event.event_id < run.next_event_id().0;
        match &event.attributes {
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) if !it.attached_request_id.is_empty() => {
                requests.insert(&it.attached_request_id, (if is_written { event.event_id } else { 0 }, !is_written));
            }
            Some(E::WorkflowExecutionSignaledEventAttributes(it))
                if !it.request_id.is_empty() && it.request_id != run.execution.start.public_request_id() =>
            {
                let place = (if is_written { event.event_id } else { 0 }, !is_written);
                requests.entry(&it.request_id).or_insert(place);
            }
            Some(E::WorkflowExecutionPausedEventAttributes(it)) => pause = Some((&it.identity, &it.reason)),
            _ => {}
        }
    }
    for (id, event) in update_requests(replay.events.iter().copied()) {
        // An entry describes one request. If callers use an ID twice, a start or a buffered attachment comes first.
        let attaches = |event: &HistoryEvent| {
            matches!(&event.attributes, Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it))
                if it.attached_request_id == *id)
        };
        if *id != run.execution.start.public_request_id() && !run.local.buffered.iter().any(attaches) {
            requests.insert(id, (event, false));
        }
    }
    let joined = more.request_id_infos.iter().filter(|(_, it)| it.event_type() != EventType::WorkflowExecutionStarted);
    same(
        "the requests that attached to it",
        joined.map(|(id, it)| (id, (it.event_id, it.buffered))).collect(),
        requests,
    )?;
    let shown = more.pause_info.as_ref().map(|it| (&it.identity, &it.reason));
    same("who paused it", shown, pause.filter(|_| shown.is_some()))?;
    // A speculative task exists only in memory.
    let Some(task) = run.workflow_task.pending.as_ref().filter(|task| !task.is_speculative()) else { return Ok(()) };
    let times =
        [Some(task.scheduled_time), Some(task.original_scheduled_time), task.started.as_ref().map(|it| it.time)];
    same(
        "its task",
        description
            .pending_workflow_task
            .map(|it| (it.attempt, [it.scheduled_time, it.original_scheduled_time, it.started_time])),
        Some((task.attempt, times.map(|time| time.map(Into::into)))),
    )
}

/// The requests that added a callback to an update, each with the event that accepted the update or attached the callback.
fn update_requests<'a>(events: impl Iterator<Item = &'a HistoryEvent>) -> impl Iterator<Item = (&'a String, i64)> {
    let (mut added, mut open, mut accepted) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    let mut add = |update: &'a String, callbacks: &'a [Callback], request: &'a String, attached_at: Option<i64>| {
        for callback in callbacks {
            if added.iter().all(|(known, _, _)| *known != (update, callback)) {
                added.push(((update, callback), request, attached_at));
            }
        }
    };
    for event in events {
        let request = match &event.attributes {
            Some(E::WorkflowExecutionUpdateAdmittedEventAttributes(it)) => it.request.as_ref(),
            Some(E::WorkflowExecutionUpdateAcceptedEventAttributes(it)) => {
                open.insert(&it.protocol_instance_id);
                accepted.insert(&it.protocol_instance_id, event.event_id);
                it.accepted_request.as_ref()
            }
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => {
                for it in it.workflow_update_options.iter().filter(|it| open.contains(&it.update_id)) {
                    add(
                        &it.update_id,
                        &it.attached_completion_callbacks,
                        &it.attached_request_id,
                        Some(event.event_id),
                    );
                }
                None
            }
            Some(E::WorkflowExecutionUpdateCompletedEventAttributes(it)) => {
                open.retain(|id| it.meta.as_ref().is_none_or(|meta| meta.update_id != **id));
                None
            }
            _ => None,
        };
        if let Some(request) = request
            && let Some(meta) = &request.meta
        {
            open.insert(&meta.update_id);
            add(&meta.update_id, &request.completion_callbacks, &request.request_id, None);
        }
    }
    added.into_iter().filter_map(move |((update, _), request, attached_at)| {
        Some((request, attached_at.or_else(|| accepted.get(update).copied())?))
    })
}
