//! Schedule an activity.

use alloc::{format, string::String};
use core::time::Duration;

use proto::temporal::api::{
    command::v1::ScheduleActivityTaskCommandAttributes, enums::v1::WorkflowTaskFailedCause as Cause,
    history::v1::ActivityTaskScheduledEventAttributes,
};

use super::{Completion, MAX_NAME_LENGTH, Refusal, check_queue, check_size};
use crate::{
    history::event::Attributes,
    routing::check_priority,
    time::{duration, proto_duration},
    workflow::{EventMeta, api_values::normal_queue, retry, transaction::limits::RunLimits},
};

const BAD: Cause = Cause::BadScheduleActivityAttributes;

impl Completion<'_, '_> {
    pub(super) fn schedule_activity(
        &mut self,
        command: &ScheduleActivityTaskCommandAttributes,
        meta: EventMeta,
    ) -> Result<(), Refusal> {
        if command.session_options.is_some() {
            return Err(Refusal::new(BAD, "session_options is not supported"));
        }
        let state = &self.transition.run.state;
        let mut attributes = scheduled(command, state.execution.start.run_timeout(), self.transition.limits)?;
        check_size(
            BAD,
            "ScheduleActivityTaskCommandAttributes.Input",
            command.input.as_ref(),
            self.transition.limits.blob_size,
        )?;
        let existing = state.activities.by_id(&command.activity_id);
        if existing.is_some_and(|activity| !activity.is_closing || !activity.allows_id_reuse()) {
            let detail = format!(
                "invalid history builder state for action: add-activitytask-scheduled-event, ActivityID: {}",
                command.activity_id
            );
            return Err(Refusal::new(Cause::ScheduleActivityDuplicateId, detail));
        }
        let (pending, limit) = (state.activities.table.len(), self.transition.limits.pending_activities);
        if 0 < limit && limit <= pending {
            let detail =
                format!("the number of pending activities, {pending}, has reached the per-workflow limit of {limit}");
            return Err(Refusal::new(Cause::PendingActivitiesLimitExceeded, detail));
        }
        attributes.workflow_task_completed_event_id = self.event.0;
        self.transition.record_with(Attributes::ActivityTaskScheduledEventAttributes(attributes), meta);
        Ok(())
    }
}

/// Validate the command in isolation and return the event's attributes. `run` is the run timeout, zero for none.
fn scheduled(
    command: &ScheduleActivityTaskCommandAttributes,
    run: Duration,
    limits: &RunLimits,
) -> Result<ActivityTaskScheduledEventAttributes, Refusal> {
    let attributes = ActivityTaskScheduledEventAttributes {
        activity_id: command.activity_id.clone(),
        activity_type: command.activity_type.clone(),
        task_queue: command.task_queue.clone(),
        header: command.header.clone(),
        input: command.input.clone(),
        schedule_to_close_timeout: command.schedule_to_close_timeout,
        schedule_to_start_timeout: command.schedule_to_start_timeout,
        start_to_close_timeout: command.start_to_close_timeout,
        heartbeat_timeout: command.heartbeat_timeout,
        retry_policy: command.retry_policy.clone(),
        priority: command.priority.clone(),
        #[allow(deprecated, reason = "build-id rules and sets still use it")]
        use_workflow_build_id: command.use_workflow_build_id,
        ..ActivityTaskScheduledEventAttributes::default()
    };
    check_priority(command.priority.as_ref())
        .map_err(|problem| Refusal::new(BAD, format!("invalid priorities: {problem}")))?;
    normalized(attributes, run, limits).map_err(|detail| Refusal::new(BAD, detail))
}

/// Validate the attributes and fill in the server's defaults.
pub(in crate::workflow) fn normalized(
    mut attributes: ActivityTaskScheduledEventAttributes,
    run: Duration,
    limits: &RunLimits,
) -> Result<ActivityTaskScheduledEventAttributes, String> {
    let queue = attributes.task_queue.as_ref().map_or("", |queue| &queue.name);
    let kind = attributes.activity_type.as_ref().map_or("", |kind| &kind.name);
    for (field, name) in [("taskQueue", queue), ("activityId", &attributes.activity_id), ("activityType", kind)] {
        if name.is_empty() {
            return Err(format!("{field} is not set"));
        }
        if field == "taskQueue" {
            check_queue(name)?;
        } else if name.len() > MAX_NAME_LENGTH {
            let length = name.len();
            return Err(format!("{field} exceeds length limit. Length={length} Limit={MAX_NAME_LENGTH}"));
        }
    }
    let mut retry_policy = attributes.retry_policy.take().unwrap_or_default();
    retry::check(&retry_policy)?;
    retry::fill_in(&mut retry_policy, &limits.activity_retries);
    let requested = [
        ("ScheduleToCloseTimeout", &attributes.schedule_to_close_timeout),
        ("ScheduleToStartTimeout", &attributes.schedule_to_start_timeout),
        ("StartToCloseTimeout", &attributes.start_to_close_timeout),
        ("HeartbeatTimeout", &attributes.heartbeat_timeout),
    ];
    for (name, timeout) in requested {
        retry::check_duration(timeout.as_ref()).map_err(|problem| format!("invalid {name}: {problem}"))?;
    }
    let Some(timeouts) = effective(requested.map(|(_, timeout)| duration(timeout.as_ref())), run) else {
        return Err(format!(
            "a valid StartToCloseTimeout or ScheduleToCloseTimeout must be set on the activity. ActivityId={} \
             ActivityType={kind}",
            attributes.activity_id
        ));
    };
    let [schedule_to_close, schedule_to_start, start_to_close, heartbeat] =
        timeouts.map(|timeout| Some(proto_duration(timeout)));
    Ok(ActivityTaskScheduledEventAttributes {
        task_queue: Some(normal_queue(queue)),
        schedule_to_close_timeout: schedule_to_close,
        schedule_to_start_timeout: schedule_to_start,
        start_to_close_timeout: start_to_close,
        heartbeat_timeout: heartbeat,
        retry_policy: Some(retry_policy),
        ..attributes
    })
}

/// The effective schedule-to-close, schedule-to-start, start-to-close and heartbeat timeouts, zero for none. `None` if
/// no timeout would ever end an attempt.
fn effective(requested: [Duration; 4], run: Duration) -> Option<[Duration; 4]> {
    let [schedule_to_close, schedule_to_start, start_to_close, heartbeat] = requested;
    if schedule_to_close.is_zero() && start_to_close.is_zero() {
        return None;
    }
    let schedule_to_close = within(schedule_to_close, run);
    let start_to_close = within(start_to_close, schedule_to_close);
    Some([
        schedule_to_close,
        within(schedule_to_start, schedule_to_close),
        start_to_close,
        if heartbeat.is_zero() { heartbeat } else { within(heartbeat, start_to_close) },
    ])
}

/// `time`, capped at `limit`. Zero means unlimited.
fn within(time: Duration, limit: Duration) -> Duration {
    match (time.is_zero(), limit.is_zero()) {
        (true, _) => limit,
        (false, true) => time,
        (false, false) => time.min(limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_timeouts_are_derived_from_the_others() {
        // Schedule-to-close, schedule-to-start, start-to-close, heartbeat; run timeout.
        check([0, 0, 0, 9], 0, None);
        check([50, 0, 0, 0], 0, Some([50, 50, 50, 0]));
        check([50, 60, 5, 9], 0, Some([50, 50, 5, 5]));
        check([0, 0, 5, 3], 0, Some([0, 0, 5, 3]));
        check([0, 7, 5, 0], 0, Some([0, 7, 5, 0]));
        check([0, 0, 5, 0], 100, Some([100, 100, 5, 0]));
        check([500, 0, 0, 500], 100, Some([100, 100, 100, 100]));
    }

    #[track_caller]
    fn check(requested: [u64; 4], run: u64, expected: Option<[u64; 4]>) {
        let timeouts = effective(requested.map(Duration::from_secs), Duration::from_secs(run));
        assert_eq!(timeouts.map(|timeouts| timeouts.map(|timeout| timeout.as_secs())), expected);
    }
}
