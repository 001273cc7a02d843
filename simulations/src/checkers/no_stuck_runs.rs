//! A run never depends on luck to make progress. After every decision, a worker will get the events that it has not
//! seen, and a timer is set for every deadline. Without this check, a later signal would hide a stuck run.

use proto::temporal::api::enums::v1::EventType;
use replicator::{
    task::TaskKey,
    time::{Timestamp, duration},
    workflow::{MutableState, activities::activity::Activity, state::execution::Phase},
};

use super::{
    Checker, Finding, Observation, Replay,
    verdict::{Verdict, require},
};
use crate::exemption::Exemptions;

/// Stateless.
pub(super) struct NoStuckRuns;

impl Checker for NoStuckRuns {
    fn invariant(&self) -> &'static str {
        "a run has a task for everything that it waits for"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Committed { runs, .. } = seen {
            let has_diverged =
                |state: &&MutableState| 1 < state.histories.all().len() || state.local.verdict.suppression().is_some();
            let hidden = runs
                .iter()
                .map(AsRef::as_ref)
                .filter(has_diverged)
                .find(|state| state.local.outstanding.diverged.is_none());
            return hidden
                .map_or(Ok(()), |state| Err(Finding::of(&state.run, "operators cannot find its conflict".into())));
        }
        let Observation::Decided { before, after, replay } = seen else { return Ok(()) };
        let result = check(after, replay).and_then(|()| before.map_or(Ok(()), |it| check_inputs(it, after, replay)));
        result.map_err(|text| Finding::of(&after.run, text))
    }
}

fn check(state: &MutableState, replay: &Replay<'_>) -> Verdict {
    let tasks = &state.local.outstanding;
    if state.execution.phase != Phase::Running {
        return require(state.is_open() || tasks.retention.is_some(), "retention will remove it");
    }
    let fires_by = |task: Option<TaskKey>, time: Timestamp| {
        [task, tasks.run_timeout, tasks.execution_timeout].iter().flatten().any(|task| task.fire_time <= time)
    };
    require(replay.expires.iter().flatten().all(|end| fires_by(None, *end)), "the run will time out")?;
    let start = state.workflow_task.pending.as_ref().map(|task| (task, task.started.as_ref()));
    match start {
        Some((task, Some(start))) => {
            require(
                fires_by(tasks.workflow_task_start_to_close.map(|task| task.key), start.time + task.timeout),
                "its workflow task will time out",
            )?;
        }
        Some((task, None)) => {
            require(tasks.workflow_task.is_some(), "its workflow task is offered")?;
            if let Some(sticky) = state.local.sticky.as_ref().filter(|_| task.sticky) {
                let timer = tasks.workflow_task_schedule_to_start.map(|task| task.key);
                require(
                    fires_by(timer, task.scheduled_time + sticky.schedule_to_start),
                    "other workers will get its task",
                )?;
            }
        }
        None => require(
            replay.last_external_event <= replay.last_seen_event
                || replay.is_paused
                || fires_by(tasks.backoff, replay.began.1),
            "a worker will see its last events",
        )?,
    }
    if !state.local.buffered.is_empty() {
        // The history does not yet show what has ended.
        return require(
            start.is_some_and(|(_, start)| start.is_some()),
            "events are buffered only during a started task",
        );
    }
    let calls = replay.children.values().any(|started| *started == 0) || !replay.calls.is_empty();
    require(!calls || tasks.call.is_some(), "it will call other workflows after a restart, too")?;
    require(!replay.is_paused || tasks.backoff.is_none(), "a paused run has no backoff timer")?;
    require(replay.timers.values().all(|due| fires_by(tasks.user_timer, *due)), "its timers will fire")?;
    for (_, activity) in state.activities.table.iter() {
        require(deadlines(activity).all(|due| fires_by(tasks.activity_timeout, due)), "its activities will time out")?;
        let waits = activity.started.is_none() && activity.control.pause.is_none() && !replay.is_paused;
        require(activity.task.is_some() == waits, "exactly the activities that wait are offered")?;
    }
    Ok(())
}

/// A cancellation request ends the backoff of a run's first workflow task. A signal needs a task that peers know of.
fn check_inputs(before: &MutableState, after: &MutableState, replay: &Replay<'_>) -> Verdict {
    if !after.is_open() || after.is_paused() || before.histories.current().branch != after.histories.current().branch {
        return Ok(());
    }
    let task = after.workflow_task.pending.as_ref();
    let is_cancelled = before.execution.cancel_requested.is_none() && after.execution.cancel_requested.is_some();
    let is_backing_off = task.is_none() && replay.last_seen_event < replay.last_external_event;
    require(!is_cancelled || !is_backing_off, "a cancellation request gets a workflow task")?;
    let last = replay.events.last().filter(|event| before.next_event_id().0 <= event.event_id);
    let is_signaled = last.is_some_and(|event| event.event_type() == EventType::WorkflowExecutionSignaled);
    require(
        !is_signaled || after.execution.backoff_pending || task.is_some_and(|task| !task.is_speculative()),
        "a signal gets a workflow task that is replicated",
    )
}

/// The deadlines at which an attempt times out.
pub(super) fn deadlines(activity: &Activity) -> impl Iterator<Item = Timestamp> {
    let (options, started) = (&activity.attributes, activity.started.as_ref().map(|start| start.time));
    let alive = started.and(started.max(activity.heartbeat.as_ref().map(|beat| beat.time)));
    let waits = (started.is_none() && activity.control.pause.is_none()).then_some(activity.scheduled_time);
    let all = [
        (Some(activity.first_scheduled_time), options.schedule_to_close_timeout),
        (waits, options.schedule_to_start_timeout),
        (started, options.start_to_close_timeout),
        (alive, options.heartbeat_timeout),
    ];
    all.into_iter()
        .filter_map(|(since, timeout)| Some(since? + Some(duration(timeout.as_ref())).filter(|time| !time.is_zero())?))
}
