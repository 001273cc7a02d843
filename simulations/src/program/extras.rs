//! The less common steps of programs, and their start options.

use std::time::Duration;

use proto::temporal::api::{
    command::v1::{self as api, Command, command::Attributes},
    common::v1::{Memo, Payload, RetryPolicy, SearchAttributes},
    enums::v1::{CommandType, ParentClosePolicy, WorkflowIdConflictPolicy, WorkflowIdReusePolicy},
    workflowservice::v1::StartWorkflowExecutionRequest,
};
use replicator::time::proto_duration;

use super::{
    ActivityKind, HistoryView, Instruction, Program, activity, child, child_name, command, resolution_of, retry_policy,
    timer,
};

/// A less common step, or a start option.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Extra {
    /// A long timer and an activity race a short timer, and are cancelled when it fires.
    Race,
    /// An activity with few attempts or short timeouts. The program continues whatever the outcome.
    FlakyActivity,
    /// Change the memo and a search attribute.
    Upsert,
    /// Start a child, and do not wait for it to close.
    DetachedChild,
    /// Start a child, request its cancellation, and wait for it to close.
    CancelledChild,
    /// Wait for a child that fails, times out or continues as new.
    FailingChild,
    /// Start a child that runs for minutes unless its parent close policy ends it, and do not wait for it to close.
    LastingChild,
    /// The workflow's maximum number of attempts.
    Retry,
    /// The run timeout, in seconds.
    RunTimeout,
    /// The execution timeout, in units of two seconds.
    ExecutionTimeout,
    /// The start delay, in half seconds.
    StartDelay,
    /// The id may be reused: after any close (1), after an unsuccessful close (2), or immediately (3).
    Reuse,
    /// The client requests an eager start.
    Eager,
}

impl Extra {
    /// The steps that any program may have.
    pub const STEPS: [Self; 6] =
        [Self::Race, Self::FlakyActivity, Self::Upsert, Self::DetachedChild, Self::CancelledChild, Self::FailingChild];
    /// The start options.
    pub const OPTIONS: [Self; 6] =
        [Self::Retry, Self::RunTimeout, Self::ExecutionTimeout, Self::StartDelay, Self::Reuse, Self::Eager];

    pub(super) fn name(self) -> &'static str {
        ["race", "try", "note", "leave", "stop", "adopt", "keep", "retry", "limit", "expire", "delay", "reuse", "eager"]
            [self as usize]
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::STEPS.into_iter().chain([Self::LastingChild]).chain(Self::OPTIONS).find(|extra| extra.name() == name)
    }

    /// Appends the step's commands. Returns whether the step is done.
    pub(super) fn decide(
        self,
        step: usize,
        variant: u32,
        facts: &HistoryView<'_>,
        commands: &mut Vec<Command>,
    ) -> bool {
        match self {
            Self::Race => race(step, variant, facts, commands),
            Self::FlakyActivity => flaky_activity(step, variant, facts, commands).is_some_and(|(_, is_over)| is_over),
            Self::Upsert => upsert_attributes(step, variant, facts, commands),
            Self::DetachedChild => start_child(step, "timer:2500", variant, facts, commands),
            // The variants of the two policies that close a child.
            Self::LastingChild => start_child(step, "timer:120000", variant % 2 * 2, facts, commands),
            Self::CancelledChild => {
                start_child(step, "timer:2500", variant, facts, commands) && cancel_child(step, facts, commands)
            }
            Self::FailingChild => {
                let program = ["fail", "retry:2 fail", "limit:1 timer:2000", "again"][variant as usize % 4];
                start_child(step, program, variant, facts, commands) && child(step, 0, "", facts, commands)
            }
            Self::Retry | Self::RunTimeout | Self::ExecutionTimeout | Self::StartDelay | Self::Reuse | Self::Eager => {
                true
            }
        }
    }
}

impl Program {
    /// The value of an option, if the program sets it.
    #[must_use]
    pub fn option(&self, option: Extra) -> Option<u32> {
        self.0.iter().find_map(|step| match step {
            Instruction::Extra(extra, number) if *extra == option => Some(*number),
            _ => None,
        })
    }

    /// The fields of a start request that the program determines.
    #[must_use]
    pub fn start(&self) -> StartWorkflowExecutionRequest {
        let time =
            |option, unit| self.option(option).map(|number| proto_duration(Duration::from_millis(unit) * number));
        let (reuse, conflict) = match self.option(Extra::Reuse) {
            None => (WorkflowIdReusePolicy::RejectDuplicate, WorkflowIdConflictPolicy::Unspecified),
            Some(1) => (WorkflowIdReusePolicy::AllowDuplicate, WorkflowIdConflictPolicy::Unspecified),
            Some(2) => (WorkflowIdReusePolicy::AllowDuplicateFailedOnly, WorkflowIdConflictPolicy::Unspecified),
            Some(_) => (WorkflowIdReusePolicy::AllowDuplicate, WorkflowIdConflictPolicy::TerminateExisting),
        };
        let attempts = |number: u32| RetryPolicy { maximum_attempts: number.cast_signed(), ..retry_policy() };
        StartWorkflowExecutionRequest {
            input: Some(self.to_input()),
            cron_schedule: self.schedule().into(),
            retry_policy: self.option(Extra::Retry).map(attempts),
            workflow_run_timeout: time(Extra::RunTimeout, 1_000),
            workflow_execution_timeout: time(Extra::ExecutionTimeout, 2_000),
            workflow_start_delay: time(Extra::StartDelay, 500),
            request_eager_execution: self.option(Extra::Eager).is_some(),
            memo: self.option(Extra::Upsert).map(|_| memo("started")),
            search_attributes: self.option(Extra::Upsert).map(|_| search_attributes_with("[\"started\"]")),
            workflow_id_reuse_policy: reuse.into(),
            workflow_id_conflict_policy: conflict.into(),
            ..Default::default()
        }
    }
}

fn race(step: usize, variant: u32, facts: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let (timer_id, long) = (format!("{step}.long"), [50, 3_600_000][variant as usize % 2]);
    let short = Duration::from_millis(100) * (1 + variant);
    let is_long_over = timer(timer_id.clone(), short + Duration::from_millis(long), facts, commands);
    let activity = flaky_activity(step, 0, facts, commands);
    if !timer(format!("{step}.short"), short, facts, commands) {
        return false;
    }
    if !is_long_over {
        let cancel = Attributes::CancelTimerCommandAttributes(api::CancelTimerCommandAttributes { timer_id });
        commands.push(command(CommandType::CancelTimer, cancel));
    }
    let Some((scheduled_event_id, false)) = activity else { return true };
    if !facts.cancel_requests.contains(&scheduled_event_id) {
        let cancel = api::RequestCancelActivityTaskCommandAttributes { scheduled_event_id };
        commands.push(command(
            CommandType::RequestCancelActivityTask,
            Attributes::RequestCancelActivityTaskCommandAttributes(cancel),
        ));
    }
    variant.is_multiple_of(3)
}

/// Schedules an activity once. Returns its scheduled event and whether it is closed.
fn flaky_activity(
    step: usize,
    variant: u32,
    facts: &HistoryView<'_>,
    commands: &mut Vec<Command>,
) -> Option<(i64, bool)> {
    let id = format!("{step}.try");
    if let Some((event, _)) = facts.scheduled.iter().find(|(_, name)| *name == id) {
        return Some((*event, facts.ended.iter().any(|(ended, _)| ended == event)));
    }
    let mut schedule = activity(id, ActivityKind::Plain);
    if let Some(Attributes::ScheduleActivityTaskCommandAttributes(activity)) = &mut schedule.attributes {
        let time = |millis| Some(proto_duration(Duration::from_millis(millis)));
        let retry = activity.retry_policy.get_or_insert_default();
        match variant {
            0 => {}
            1..4 => retry.maximum_attempts = variant.cast_signed(),
            4 => retry.non_retryable_error_types = vec!["simulated".into()],
            5 => retry.non_retryable_error_types = vec!["TemporalTimeout:Heartbeat".into()],
            6 => retry.maximum_interval = time(150),
            7 => activity.retry_policy = Some(RetryPolicy { maximum_attempts: 3, ..Default::default() }),
            8 => activity.schedule_to_start_timeout = time(30),
            9 => (activity.start_to_close_timeout, retry.maximum_attempts) = (time(200), 2),
            _ => activity.schedule_to_close_timeout = time(500),
        }
    }
    commands.push(schedule);
    None
}

fn upsert_attributes(step: usize, variant: u32, facts: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let key = format!("step {step}");
    if !facts.memo_keys.contains(&key.as_str()) {
        let memo = api::ModifyWorkflowPropertiesCommandAttributes { upserted_memo: Some(memo(&key)) };
        commands.push(command(
            CommandType::ModifyWorkflowProperties,
            Attributes::ModifyWorkflowPropertiesCommandAttributes(memo),
        ));
        if let Some(value) = ["[]", "[\"noted\"]"].get(variant as usize % 3) {
            let upsert = api::UpsertWorkflowSearchAttributesCommandAttributes {
                search_attributes: Some(search_attributes_with(value)),
            };
            commands.push(command(
                CommandType::UpsertWorkflowSearchAttributes,
                Attributes::UpsertWorkflowSearchAttributesCommandAttributes(upsert),
            ));
        }
    }
    true
}

/// Returns whether the child has started, or never will.
fn start_child(step: usize, program: &str, variant: u32, facts: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let name = child_name(facts.run, step);
    if let Some((event, _)) = facts.initiated.iter().find(|(_, begun)| *begun == name) {
        return facts.children.contains(event) || facts.resolved.contains(event);
    }
    child(step, 0, "", facts, commands);
    let last = commands.last_mut().and_then(|last| last.attributes.as_mut());
    if let Some(Attributes::StartChildWorkflowExecutionCommandAttributes(child)) = last {
        let start = Program::parse(program).unwrap_or_default().start();
        let policies = [ParentClosePolicy::Terminate, ParentClosePolicy::Abandon, ParentClosePolicy::RequestCancel];
        child.parent_close_policy = policies[variant as usize % 3].into();
        (child.input, child.retry_policy, child.workflow_run_timeout) =
            (start.input, start.retry_policy, start.workflow_run_timeout);
        (child.memo, child.search_attributes) = (Some(memo("child")), Some(search_attributes_with("[\"child\"]")));
    }
    false
}

fn cancel_child(step: usize, facts: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let reason = format!("stop {step}");
    let is_delivered = resolution_of(&reason, facts);
    if is_delivered.is_none() {
        let workflow_id = child_name(facts.run, step);
        let cancel = api::RequestCancelExternalWorkflowExecutionCommandAttributes {
            workflow_id,
            reason,
            child_workflow_only: true,
            ..Default::default()
        };
        commands.push(command(
            CommandType::RequestCancelExternalWorkflowExecution,
            Attributes::RequestCancelExternalWorkflowExecutionCommandAttributes(cancel),
        ));
    }
    is_delivered == Some(true) && child(step, 0, "", facts, commands)
}

pub(super) fn memo(key: &str) -> Memo {
    Memo { fields: [(key.into(), json("true"))].into() }
}

fn search_attributes_with(value: &'static str) -> SearchAttributes {
    SearchAttributes { indexed_fields: [(SEARCH_ATTRIBUTE.into(), json(value))].into() }
}

/// JSON as a payload.
pub(crate) fn json(text: &'static str) -> Payload {
    Payload { metadata: [("encoding".into(), "json/plain".into())].into(), data: text.into(), ..Payload::default() }
}

/// The search attribute that programs set. Every namespace has it.
pub(crate) const SEARCH_ATTRIBUTE: &str = "TemporalChangeVersion";
