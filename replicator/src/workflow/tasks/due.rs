//! Executes timer tasks that are due, while the namespace is active here.
//!
//! A task only says what to check; the mutable state determines what is due. A task that finds nothing due changes
//! nothing, except that it is no longer outstanding. If the state still needs a task, a new one is generated.

use alloc::{string::String, vec::Vec};
use core::time::Duration;

use proto::temporal::api::{
    enums::v1::{RetryState, TimeoutType},
    failure::v1::failure::FailureInfo,
    history::v1::{
        ActivityTaskTimedOutEventAttributes, TimerFiredEventAttributes, WorkflowExecutionTimedOutEventAttributes,
    },
};

use super::retention;
use crate::{
    history::event::Attributes,
    ids::{EventId, RunId},
    task::{HistoryTask, TaskKind, TimerTask},
    workflow::{
        EventMeta,
        activities::activity::Activity,
        chains::succession,
        conflicts::failover,
        failure, request,
        retry::Decision,
        transaction::{
            changes::{ChangeKind, CloseStep, TransactionPolicy},
            draft::{Draft, Transition},
        },
        workflow_tasks::{speculative, task_failure, workflow_task::WorkflowTask},
    },
};

/// The effect of a timer task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimerOutcome {
    /// The run changed.
    Changed,
    /// Nothing was due.
    Stale,
    /// The closed run's retention has expired, and the run must be deleted.
    Delete,
}

/// Execute a timer task that is due. The task leaves its queue regardless of the result.
pub fn fire(draft: &mut Draft<'_>, task: &HistoryTask) -> TimerOutcome {
    let run = task.run.run;
    let TaskKind::Timer(timer) = task.kind else { return TimerOutcome::Stale };

    let Some(entry) = draft.runs.get_mut(&run) else { return TimerOutcome::Stale };
    // The task is no longer in a queue.
    let was_outstanding = entry.state.forget_task(task);
    if timer == TimerTask::Archive && entry.state.is_open() {
        // A standby runs this timer too, and must decide nothing for an open run.
        entry.changes.note_bookkeeping(TransactionPolicy::Passive);
    }
    entry.changes.note_update();
    if let TimerTask::Archive = timer {
        return TimerOutcome::Changed;
    }
    if let TimerTask::Retention = timer {
        return if retention::expire(draft, run) { TimerOutcome::Delete } else { TimerOutcome::Stale };
    }
    if !entry.state.execution.is_running() {
        return TimerOutcome::Stale;
    }
    let mut transition = draft.transition(run).expect("the run is loaded");
    let failed_over = failover::on_version_change(&mut transition);
    let guarded = request::guard(draft, run, 0);
    let mut transition = draft.transition(run).expect("the run is loaded");
    let changed = match timer {
        // The timer belonged to a speculative task that was lost. The next task has the same id and its own timer.
        TimerTask::WorkflowTaskStartToClose { .. } | TimerTask::WorkflowTaskScheduleToStart { .. }
            if !was_outstanding =>
        {
            false
        }
        TimerTask::WorkflowTaskStartToClose { scheduled, attempt } => {
            let is_due = |pending: &WorkflowTask| pending.started.is_some();
            time_out_workflow_task(&mut transition, task, (scheduled, attempt), TimeoutType::StartToClose, is_due)
        }
        TimerTask::WorkflowTaskScheduleToStart { scheduled, attempt } => {
            let is_due = |pending: &WorkflowTask| pending.started.is_none() && pending.sticky;
            time_out_workflow_task(&mut transition, task, (scheduled, attempt), TimeoutType::ScheduleToStart, is_due)
        }
        TimerTask::ActivityTimeout => time_out_activities(&mut transition),
        // The attempt is due. With the retry timer gone, task generation adds a transfer task.
        TimerTask::ActivityRetry { scheduled, attempt } => {
            transition.run.changes.kind =
                if failed_over { ChangeKind::StateTransition } else { ChangeKind::Bookkeeping };
            transition.activity(scheduled).is_some_and(|activity| activity.attempt == attempt)
        }
        TimerTask::UserTimer => fire_timers(&mut transition) | transition.time_out_operations(),
        TimerTask::WorkflowBackoff if transition.run.state.is_schedule() => {
            transition.run.changes.request(CloseStep::ScheduleWorkflowTask);
            true
        }
        TimerTask::WorkflowBackoff => {
            let is_pending = transition.run.state.awaits_first_workflow_task();
            if is_pending {
                // If an update has a speculative task, that becomes the first one.
                speculative::record(&mut transition, "");
                transition.schedule_workflow_task_ignoring_backoff();
            }
            is_pending
        }
        TimerTask::RunTimeout => time_out_run(draft, run),
        TimerTask::ExecutionTimeout => time_out_chain(&mut transition),
        TimerTask::Retention | TimerTask::Archive => unreachable!("handled above"),
    };
    if changed && let Some(guarded) = guarded {
        // There is no caller to reply to. Anything watching the run sees that it closed.
        let _ = request::enforce(draft, guarded);
    }
    request::enforce_limit(draft, run);
    request::release_callers(draft, run);
    if changed || failed_over { TimerOutcome::Changed } else { TimerOutcome::Stale }
}

/// Retries the tasks that a failover has lost, ahead of their timeouts: a workflow task of an older version and, if the
/// namespace asks for it, the activity attempts that a lost cluster has started.
pub fn retry_lost_tasks(draft: &mut Draft<'_>, run: RunId) {
    let may_decide = draft.require_active_for(run).is_ok() && !draft.namespace.is_removed();
    let Some(entry) = draft.runs.get(&run).filter(|it| may_decide && it.state.execution.is_running()) else { return };
    let (version, activities) = (draft.assignment.version, &entry.state.activities.table);
    let failure = failure::server(LOST_ATTEMPT.into());
    let can_retry = |it: &Activity| matches!(request::decide_activity(it, &failure, draft.now), Decision::Retry(_));
    let is_lost = |key: &EventId| activities.get(key).is_some_and(|it| is_attempt_lost(draft, it) && can_retry(it));
    let lost = Vec::from_iter(activities.keys().copied().filter(is_lost));
    let task = entry.state.workflow_task.pending.as_ref();
    if lost.is_empty() && !task.is_some_and(|task| task.started.is_some() && task.version < version) {
        return;
    }

    let mut transition = draft.transition(run).expect("the run is loaded");
    failover::on_version_change(&mut transition);
    lost.into_iter().for_each(|scheduled| transition.retry_attempt(scheduled, &failure, Duration::ZERO));
    request::enforce_limit(draft, run);
    request::release_callers(draft, run);
}

/// Whether the cluster that last heard from an attempt's worker is lost. A heartbeat after the failover gives the
/// activity this cluster's version, and so keeps the attempt.
fn is_attempt_lost(draft: &Draft<'_>, activity: &Activity) -> bool {
    let cluster = draft.topology.owner(activity.version).filter(|it| *it != draft.topology.current_id());
    draft.namespace.retries_lost_activities()
        && activity.started.is_some()
        && activity.version < draft.assignment.version
        && activity.cancel_requested.is_none()
        && !activity.is_closing
        && cluster.is_some_and(|cluster| !draft.is_quiesced(cluster) && !draft.peers.is_connected(cluster))
}

fn time_out_workflow_task(
    transition: &mut Transition<'_>,
    task: &HistoryTask,
    (scheduled, attempt): (EventId, i32),
    kind: TimeoutType,
    is_due: impl Fn(&WorkflowTask) -> bool,
) -> bool {
    let pending = transition.run.state.workflow_task.pending.as_ref();
    let is_applicable = pending.is_some_and(|pending| {
        let is_same_attempt = pending.scheduled == scheduled && pending.attempt == attempt;
        is_same_attempt && pending.version == task.version && is_due(pending)
    });
    // The clock may have gone back since the timer fired.
    let is_applicable = is_applicable && task.key.fire_time <= transition.now;
    if is_applicable {
        task_failure::time_out(transition, kind);
    }
    is_applicable
}

/// Process all expired activity timeouts, in order.
fn time_out_activities(transition: &mut Transition<'_>) -> bool {
    let due = transition.run.state.activities.due(transition.now);
    for &(time, scheduled, kind) in &due {
        // An earlier timeout may have ended the attempt.
        let is_due = |activity: &Activity| activity.timeouts().any(|timeout| timeout == (time, kind));
        if transition.activity(scheduled).is_some_and(is_due) {
            time_out_activity(transition, scheduled, kind);
        }
    }
    !due.is_empty()
}

fn time_out_activity(transition: &mut Transition<'_>, scheduled: EventId, kind: TimeoutType) {
    transition.note_activity_timeout(scheduled, kind);
    let activity = transition.activity(scheduled).expect("a pending activity");
    let failure = failure::timeout(kind);
    match request::decide_activity(activity, &failure, transition.now) {
        Decision::Retry(delay) => transition.retry_attempt(scheduled, &failure, delay),
        Decision::GiveUp(retry_state) => {
            let is_out_of_time = retry_state == RetryState::Timeout && kind != TimeoutType::ScheduleToStart;
            let mut failure = if is_out_of_time { failure::out_of_time() } else { failure };
            if let Some(FailureInfo::TimeoutFailureInfo(info)) = &mut failure.failure_info {
                info.last_heartbeat_details = activity.heartbeat_details().cloned();
            }
            let attributes = ActivityTaskTimedOutEventAttributes {
                failure: Some(failure::caused_by(failure, activity.last_failure.as_deref().cloned())),
                scheduled_event_id: scheduled.0,
                retry_state: retry_state.into(),
                ..ActivityTaskTimedOutEventAttributes::default()
            };
            transition.end_activity(scheduled, None, Attributes::ActivityTaskTimedOutEventAttributes(attributes));
        }
    }
}

/// Fire all timers that have expired, in order.
fn fire_timers(transition: &mut Transition<'_>) -> bool {
    let due = transition.run.state.timers.due(transition.now);
    for &started in &due {
        let Some(timer) = transition.timer(started) else { continue };
        let attributes = TimerFiredEventAttributes { timer_id: timer.id.clone(), started_event_id: started.0 };
        transition.record_or_buffer(Attributes::TimerFiredEventAttributes(attributes), EventMeta::default());
    }
    !due.is_empty()
}

/// Close the run if its run timeout has expired, and start a successor if its retry policy or cron schedule requires
/// one.
fn time_out_run(draft: &mut Draft<'_>, run: RunId) -> bool {
    let mut transition = draft.transition(run).expect("the run is loaded");
    let expiration = transition.run.state.run_expiration();
    if expiration.is_none_or(|expiration| transition.now < expiration) {
        return false;
    }
    let failure = failure::workflow_timeout();
    let retried = succession::retry(&mut transition, &failure);
    let retry_state = retried.as_ref().map_or_else(|state| *state, |_| RetryState::InProgress);
    let has_time = transition.run.state.execution_expiration().is_none_or(|end| transition.now < end);
    let successor =
        retried.ok().or_else(|| has_time.then(|| succession::next_cron_run(&mut transition, Err(&failure)))?);
    close_timed_out(&mut transition, retry_state, succession::run_id(successor.as_ref()));
    if let Some(successor) = successor {
        succession::start_successor(draft, run, successor);
    }
    true
}

/// Close the run if the execution timeout of its chain has expired.
fn time_out_chain(transition: &mut Transition<'_>) -> bool {
    let expiration = transition.run.state.execution_expiration();
    if expiration.is_none_or(|expiration| transition.now < expiration) {
        return false;
    }
    close_timed_out(transition, RetryState::Timeout, String::new());
    true
}

fn close_timed_out(transition: &mut Transition<'_>, retry_state: RetryState, new_execution_run_id: String) {
    request::prepare_to_close(transition);
    let attributes = WorkflowExecutionTimedOutEventAttributes { retry_state: retry_state.into(), new_execution_run_id };
    transition.record(Attributes::WorkflowExecutionTimedOutEventAttributes(attributes));
}

/// The failure of an attempt that is retried after a failover.
const LOST_ATTEMPT: &str = "the cluster that started this attempt was lost";
