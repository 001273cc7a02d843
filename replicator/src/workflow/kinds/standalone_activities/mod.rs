//! Standalone activities are runs without a workflow. The run starts and closes with its activity. Attempts write no
//! events, and the memo holds what callers can still read after it closes.

pub(crate) mod requests;
pub(super) mod state;

use alloc::string::{String, ToString};

use proto::temporal::api::{
    activity::v1::{ActivityExecutionInfo, ActivityExecutionOutcome, activity_execution_outcome::Value},
    common::v1::{Link, SearchAttributes},
    enums::v1::{ActivityExecutionStatus, PendingActivityState, RetryState, WorkflowExecutionStatus},
    failure::v1::{CanceledFailureInfo, Failure, TerminatedFailureInfo, failure::FailureInfo},
    history::v1::{
        ActivityTaskScheduledEventAttributes, WorkflowExecutionCanceledEventAttributes,
        WorkflowExecutionCompletedEventAttributes, WorkflowExecutionFailedEventAttributes,
        WorkflowExecutionTerminatedEventAttributes, WorkflowExecutionTimedOutEventAttributes,
    },
    workflowservice::v1::DescribeActivityExecutionResponse,
};

use self::state::ActivityState;
use crate::{
    history::event::Attributes,
    ids::EventId,
    time::{Timestamp, proto_duration},
    workflow::{
        ExecutionKind, MutableState,
        activities::activity::Activity,
        api_values::json_string,
        kinds::definition::KindState,
        transaction::{changes::CloseStep, draft::Transition},
        views::describe::pending_activity,
    },
};

impl MutableState {
    /// Whether the run is a standalone activity.
    #[must_use]
    pub fn is_activity(&self) -> bool {
        self.kind() == ExecutionKind::StandaloneActivity
    }

    /// The activity of the run, while it is pending.
    pub(in crate::workflow) fn only_activity(&self) -> Option<&Activity> {
        self.activities.table.iter().next().map(|(_, activity)| activity)
    }

    /// The full description of a standalone activity.
    #[must_use]
    pub fn describe_activity(&self, now: Timestamp) -> DescribeActivityExecutionResponse {
        let start = &self.execution.start;
        let stored = self.activity_state();
        let mut info = match self.only_activity() {
            Some(activity) => info(activity, now),
            None => stored.info.unwrap_or_default(),
        };
        let close = self.execution.close();
        info.run_id = self.run.run.to_string();
        info.status = status(self.execution.status()).into();
        if close.is_none() && info.run_state() == PendingActivityState::Paused {
            info.status = ActivityExecutionStatus::Paused.into();
        }
        info.schedule_time = Some(start.time.into());
        info.close_time = close.map(|close| close.time.into());
        info.execution_duration = close.map(|close| proto_duration(close.time.since(self.execution_time())));
        info.execution_time = Some(self.execution_time().into());
        info.state_transition_count = self.local.state_transitions;
        info.state_size_bytes = self.local.history_size;
        info.search_attributes = Some(SearchAttributes { indexed_fields: self.execution.search_attributes.clone() });
        info.links = stored.links;
        info.eager_execution_accepted = stored.is_eager;
        info.propagated_nexus_serialization_context
            .clone_from(&start.attributes.propagated_nexus_serialization_context);
        info.header.clone_from(&start.attributes.header);
        info.user_metadata.clone_from(&start.user_metadata);
        info.canceled_reason = stored.cancel.map(|cancel| cancel.reason).unwrap_or_default();
        let delay = start.attributes.first_workflow_task_backoff;
        info.start_delay = delay.filter(|delay| *delay != prost_types::Duration::default());
        DescribeActivityExecutionResponse {
            run_id: self.run.run.to_string(),
            info: Some(info),
            input: start.attributes.input.clone(),
            outcome: stored.outcome,
            callbacks: self.callbacks.describe_for_activity(now),
            ..DescribeActivityExecutionResponse::default()
        }
    }
}

/// The execution info of a pending activity.
fn info(activity: &Activity, now: Timestamp) -> ActivityExecutionInfo {
    let pending = pending_activity(activity, now);
    let options = pending.activity_options.unwrap_or_default();
    ActivityExecutionInfo {
        activity_id: pending.activity_id,
        activity_type: pending.activity_type,
        run_state: pending.state,
        task_queue: options.task_queue.unwrap_or_default().name,
        schedule_to_close_timeout: options.schedule_to_close_timeout,
        schedule_to_start_timeout: options.schedule_to_start_timeout,
        start_to_close_timeout: options.start_to_close_timeout,
        heartbeat_timeout: options.heartbeat_timeout,
        retry_policy: options.retry_policy,
        heartbeat_details: pending.heartbeat_details,
        last_heartbeat_time: pending.last_heartbeat_time,
        last_started_time: activity.last_started_time.map(Into::into),
        attempt: pending.attempt,
        expiration_time: pending.expiration_time,
        last_failure: pending.last_failure,
        last_worker_identity: pending.last_worker_identity,
        current_retry_interval: pending.current_retry_interval,
        last_attempt_complete_time: pending.last_attempt_complete_time,
        next_attempt_schedule_time: pending.next_attempt_schedule_time,
        priority: pending.priority,
        total_heartbeat_count: activity.heartbeats,
        ..ActivityExecutionInfo::default()
    }
}

fn status(status: WorkflowExecutionStatus) -> ActivityExecutionStatus {
    match status {
        WorkflowExecutionStatus::Completed => ActivityExecutionStatus::Completed,
        WorkflowExecutionStatus::Failed => ActivityExecutionStatus::Failed,
        WorkflowExecutionStatus::Canceled => ActivityExecutionStatus::Canceled,
        WorkflowExecutionStatus::Terminated => ActivityExecutionStatus::Terminated,
        WorkflowExecutionStatus::TimedOut => ActivityExecutionStatus::TimedOut,
        _ => ActivityExecutionStatus::Running,
    }
}

impl Transition<'_> {
    /// Schedule the activity of a newly started run. Its input is the run's input.
    pub(in crate::workflow) fn begin_standalone(&mut self, attributes: ActivityTaskScheduledEventAttributes) {
        self.run.changes.cancel(CloseStep::ScheduleWorkflowTask);
        self.record(Attributes::ActivityTaskScheduledEventAttributes(attributes));
    }

    /// Close the activity, and the run with it. `closing` is the event that a workflow would record. If the attempt had
    /// not started, `identity` counts as its worker.
    pub(in crate::workflow) fn end_standalone(
        &mut self,
        scheduled: EventId,
        identity: Option<&str>,
        closing: &Attributes,
    ) {
        let activity = self.activity(scheduled).expect("a pending activity");
        let mut info = info(activity, self.now);
        info.run_state = PendingActivityState::Unspecified.into();
        (info.next_attempt_schedule_time, info.current_retry_interval) = (None, None);
        let mut stored = self.run.state.activity_state();
        let was_started = activity.started.is_some();
        let (outcome, closed) = match closing {
            Attributes::ActivityTaskCompletedEventAttributes(a) => {
                let completed = WorkflowExecutionCompletedEventAttributes::default();
                let result = Value::Result(a.result.clone().unwrap_or_default());
                (result, Attributes::WorkflowExecutionCompletedEventAttributes(completed))
            }
            Attributes::ActivityTaskFailedEventAttributes(a) => {
                let failure = a.failure.clone().unwrap_or_default();
                info.last_failure = Some(failure.clone());
                let retry_state = a.retry_state;
                let failed = WorkflowExecutionFailedEventAttributes { retry_state, ..Default::default() };
                (Value::Failure(failure), Attributes::WorkflowExecutionFailedEventAttributes(failed))
            }
            Attributes::ActivityTaskTimedOutEventAttributes(a) => {
                // Clear the source: there is no workflow that would read it.
                let failure = Failure { source: String::new(), ..a.failure.clone().unwrap_or_default() };
                if was_started {
                    info.last_failure = Some(failure.clone());
                }
                let timed_out =
                    WorkflowExecutionTimedOutEventAttributes { retry_state: a.retry_state, ..Default::default() };
                (Value::Failure(failure), Attributes::WorkflowExecutionTimedOutEventAttributes(timed_out))
            }
            Attributes::ActivityTaskCanceledEventAttributes(a) => {
                let identity = stored.cancel.as_ref().map(|cancel| cancel.identity.clone()).unwrap_or_default();
                let canceled = CanceledFailureInfo { details: a.details.clone(), identity };
                let failure = Failure {
                    message: "Activity canceled".into(),
                    failure_info: Some(FailureInfo::CanceledFailureInfo(canceled)),
                    ..Failure::default()
                };
                let canceled = WorkflowExecutionCanceledEventAttributes::default();
                (Value::Failure(failure), Attributes::WorkflowExecutionCanceledEventAttributes(canceled))
            }
            _ => unreachable!("nothing else ends an activity"),
        };
        if !matches!(closing, Attributes::ActivityTaskCanceledEventAttributes(_)) && (was_started || identity.is_some())
        {
            info.last_attempt_complete_time = Some(self.now.into());
        }
        if let Some(identity) =
            identity.filter(|_| !matches!(closing, Attributes::ActivityTaskCanceledEventAttributes(_)))
        {
            info.last_worker_identity = identity.into();
            info.last_started_time.get_or_insert_with(|| self.now.into());
        }
        stored.outcome = Some(ActivityExecutionOutcome { value: Some(outcome), retry_state: retry_state(closing) });
        stored.info = Some(info);
        self.upsert_memo(stored.encode());
        self.record(closed);
    }

    /// Request cancellation of the activity. If no worker has started it, it closes immediately.
    pub(in crate::workflow) fn cancel_standalone(&mut self, order: proto::meridian::activity::v1::Order) {
        use proto::temporal::api::history::v1::{
            ActivityTaskCancelRequestedEventAttributes, ActivityTaskCanceledEventAttributes,
        };
        let Some((scheduled, is_started)) =
            self.run.state.only_activity().map(|activity| (activity.scheduled, activity.started.is_some()))
        else {
            return;
        };
        let reason = order.reason.clone();
        self.upsert_memo(ActivityState { cancel: Some(order), ..self.run.state.activity_state() }.encode());
        self.adopt_activity(scheduled);
        let requested = ActivityTaskCancelRequestedEventAttributes {
            scheduled_event_id: scheduled.0,
            ..ActivityTaskCancelRequestedEventAttributes::default()
        };
        self.record(Attributes::ActivityTaskCancelRequestedEventAttributes(requested));
        if !is_started {
            let canceled = ActivityTaskCanceledEventAttributes {
                details: Some(json_string(&reason)),
                ..ActivityTaskCanceledEventAttributes::default()
            };
            self.end_standalone(scheduled, None, &Attributes::ActivityTaskCanceledEventAttributes(canceled));
        }
    }

    /// Terminate the activity, whatever its state.
    pub(in crate::workflow) fn terminate_standalone(&mut self, order: proto::meridian::activity::v1::Order) {
        let Some(activity) = self.run.state.only_activity() else { return };
        let mut info = info(activity, self.now);
        info.run_state = PendingActivityState::Unspecified.into();
        (info.next_attempt_schedule_time, info.current_retry_interval) = (None, None);
        let failure = Failure {
            message: order.reason.clone(),
            failure_info: Some(FailureInfo::TerminatedFailureInfo(TerminatedFailureInfo {
                identity: order.identity.clone(),
            })),
            ..Failure::default()
        };
        let terminated = WorkflowExecutionTerminatedEventAttributes {
            reason: order.reason.clone(),
            identity: order.identity.clone(),
            ..WorkflowExecutionTerminatedEventAttributes::default()
        };
        let outcome = ActivityExecutionOutcome { value: Some(Value::Failure(failure)), retry_state: 0 };
        let before = self.run.state.activity_state();
        let (outcome, info) = (Some(outcome), Some(info));
        self.upsert_memo(ActivityState { terminate: Some(order), outcome, info, ..before }.encode());
        self.record(Attributes::WorkflowExecutionTerminatedEventAttributes(terminated));
    }

    /// Add the links that the activity does not have yet, up to the limit.
    pub(in crate::workflow) fn link_standalone(&mut self, links: &[Link]) {
        let mut state = self.run.state.activity_state();
        let known = state.links.len();
        for link in links {
            if state.links.len() < MAX_LINKS && !state.links.contains(link) {
                state.links.push(link.clone());
            }
        }
        if state.links.len() > known {
            self.upsert_memo(state.encode());
        }
    }
}

fn retry_state(closing: &Attributes) -> i32 {
    match closing {
        Attributes::ActivityTaskFailedEventAttributes(a) => a.retry_state,
        Attributes::ActivityTaskTimedOutEventAttributes(a) => a.retry_state,
        _ => RetryState::Unspecified.into(),
    }
}

/// Maximum number of links in the description of a standalone activity.
const MAX_LINKS: usize = 100;
