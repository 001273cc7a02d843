//! The code of a simulated workflow: a short program in the start request's input, replayed from history like any
//! workflow code.
//!
//! Programs have a text form: `act:2 timer:300 signals:1 mark again act end` runs two activities, waits 300 ms, waits
//! for a signal, records a marker, continues as new with the remaining steps, runs an activity and completes.

#![allow(deprecated, reason = "commands still name their namespace so")]

mod extras;
pub(crate) mod mistakes;

use std::{fmt, time::Duration};

use prost::Message;
use proto::temporal::api::{
    command::v1::{
        CancelWorkflowExecutionCommandAttributes, Command, CompleteWorkflowExecutionCommandAttributes,
        ContinueAsNewWorkflowExecutionCommandAttributes, FailWorkflowExecutionCommandAttributes,
        RecordMarkerCommandAttributes, RequestCancelNexusOperationCommandAttributes,
        ScheduleActivityTaskCommandAttributes, ScheduleNexusOperationCommandAttributes,
        SignalExternalWorkflowExecutionCommandAttributes, StartChildWorkflowExecutionCommandAttributes,
        StartTimerCommandAttributes, command::Attributes,
    },
    common::v1::{ActivityType, Payload, Payloads, RetryPolicy, WorkflowExecution, WorkflowType},
    enums::v1::CommandType,
    failure::v1::{ApplicationFailureInfo, Failure, failure::FailureInfo},
    history::v1::{HistoryEvent, history_event::Attributes as Event},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::StartActivityExecutionRequest,
};
use replicator::{
    history::event::{self, ExternalEvent, OperationEvent},
    time::proto_duration,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::plan::{namespace_name, workflow_name};

pub use extras::Extra;
pub(crate) use extras::{SEARCH_ATTRIBUTE, json};

/// The queue that every worker polls.
pub const QUEUE: &str = "errands";

/// A workflow's program.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Program(pub Vec<Instruction>);

/// One step of a program. The next step starts when it is done.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Instruction {
    /// Run this many activities in parallel.
    Activities(u32),
    /// Wait for a timer.
    Timer(Duration),
    /// Wait until the run has received this many signals.
    Signals(u32),
    /// Record a marker.
    Mark,
    /// Continue as new with the remaining steps.
    ContinueAsNew,
    /// Transfer this amount at the bank: one activity withdraws it, and then another deposits it.
    Transfer(u32),
    /// Signal the workflow with this number, from an activity.
    SignalFromActivity(u32),
    /// Start a child that runs this many activities, and wait for it to close.
    Child(u32),
    /// Signal the workflow with this number, and wait until the signal is delivered or has failed.
    SignalExternal(u32),
    /// Start a child in another namespace, and wait for it to close.
    ChildIn(RemoteTarget),
    /// Signal a workflow in another namespace, and wait until the signal is delivered or has failed.
    SignalExternalIn(RemoteTarget),
    /// Call a Nexus handler of a namespace, and wait for the operation to end. The number selects one of [`HANDLERS`].
    Operation(RemoteTarget),
    /// Start this many timers in parallel, at multiples of a tenth of a second, and wait for all of them.
    ParallelTimers(u32),
    /// The workflow has a cron schedule, and ends with the run of this number.
    Cron(u32),
    /// A less common step, or a start option. The number selects among its variants.
    Extra(Extra, u32),
    /// Fail.
    Fail,
}

/// A target in another namespace, written as one number: `20003` is 3 in namespace 2.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RemoteTarget {
    /// The number of the namespace.
    pub namespace: u32,
    /// The step's argument in that namespace.
    pub number: u32,
}

impl RemoteTarget {
    fn read(number: u32) -> Self {
        Self { namespace: number / NAMESPACE_FACTOR, number: number % NAMESPACE_FACTOR }
    }
}

impl fmt::Display for RemoteTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.namespace * NAMESPACE_FACTOR + self.number).fmt(f)
    }
}

const NAMESPACE_FACTOR: u32 = 10_000;

/// Workers reject an update whose id has this suffix.
pub(crate) const BAD_UPDATE: &str = "-bad";

/// The type of activities without side effects.
pub const PLAIN_ACTIVITY_TYPE: &str = "errand";

/// What an activity does: its type and its input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ActivityKind {
    /// No side effect.
    Plain,
    /// Withdraw this amount from an account.
    Withdraw(u32),
    /// Deposit this amount into an account.
    Deposit(u32),
    /// Signal the workflow with this number.
    Signal(u32),
}

impl ActivityKind {
    /// The kind of an activity that was scheduled with this type and input.
    #[must_use]
    pub fn of(activity_type: &str, input: Option<&Payloads>) -> Self {
        let number = number(input);
        match activity_type {
            "withdraw" => Self::Withdraw(number),
            "deposit" => Self::Deposit(number),
            "pass" => Self::Signal(number),
            _ => Self::Plain,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Plain => PLAIN_ACTIVITY_TYPE,
            Self::Withdraw(_) => "withdraw",
            Self::Deposit(_) => "deposit",
            Self::Signal(_) => "pass",
        }
    }

    fn input(self) -> Option<Payloads> {
        match self {
            Self::Plain => None,
            Self::Withdraw(number) | Self::Deposit(number) | Self::Signal(number) => {
                Some(payloads(number.to_string().into_bytes()))
            }
        }
    }
}

impl Program {
    /// The program's cron schedule; empty if it has none.
    #[must_use]
    pub fn schedule(&self) -> &'static str {
        if self.0.iter().any(|step| matches!(step, Instruction::Cron(_))) { "@every 1s" } else { "" }
    }

    /// The commands with which a worker completes a workflow task with this history.
    #[must_use]
    pub fn decide<'a>(&self, history: impl IntoIterator<Item = &'a HistoryEvent>) -> Vec<Command> {
        let view = HistoryView::of(history);
        let is_last = self.0.iter().any(|step| matches!(step, Instruction::Cron(runs) if view.cron_runs + 1 >= *runs));
        if view.cancel_requested || is_last {
            let attributes = CancelWorkflowExecutionCommandAttributes::default();
            return vec![command(
                CommandType::CancelWorkflowExecution,
                Attributes::CancelWorkflowExecutionCommandAttributes(attributes),
            )];
        }
        let mut commands = Vec::new();
        for (number, step) in self.0.iter().enumerate() {
            let is_done = match step {
                Instruction::Activities(count) => {
                    let all = (0..*count)
                        .map(|place| run_activity((number, place), ActivityKind::Plain, &view, &mut commands));
                    all.fold(true, |all, is_done| all & is_done)
                }
                Instruction::Transfer(amount) => {
                    run_activity((number, 0), ActivityKind::Withdraw(*amount), &view, &mut commands)
                        && run_activity((number, 1), ActivityKind::Deposit(*amount), &view, &mut commands)
                }
                Instruction::SignalFromActivity(to) => {
                    run_activity((number, 0), ActivityKind::Signal(*to), &view, &mut commands)
                }
                Instruction::Child(size) => child(number, *size, "", &view, &mut commands),
                Instruction::SignalExternal(to) => signal_external(number, *to, "", &view, &mut commands),
                Instruction::ChildIn(target) => {
                    child(number, target.number, &namespace_name(target.namespace), &view, &mut commands)
                }
                Instruction::SignalExternalIn(target) => {
                    signal_external(number, target.number, &namespace_name(target.namespace), &view, &mut commands)
                }
                Instruction::Operation(target) => operation(number, *target, &view, &mut commands),
                Instruction::Timer(time) => timer(number.to_string(), *time, &view, &mut commands),
                Instruction::ParallelTimers(count) => {
                    let all = (1..=*count)
                        .map(|place| timer(format!("{number}.{place}"), GRID * place, &view, &mut commands));
                    all.fold(true, |all, is_done| all & is_done)
                }
                Instruction::Signals(count) => view.signals >= *count,
                Instruction::Cron(_) => true,
                Instruction::Extra(extra, variant) => extra.decide(number, *variant, &view, &mut commands),
                Instruction::Mark => {
                    if view.markers <= self.0[..number].iter().filter(|step| **step == Instruction::Mark).count() {
                        let attributes =
                            RecordMarkerCommandAttributes { marker_name: "mark".into(), ..Default::default() };
                        commands.push(command(
                            CommandType::RecordMarker,
                            Attributes::RecordMarkerCommandAttributes(attributes),
                        ));
                    }
                    true
                }
                Instruction::ContinueAsNew => {
                    commands.push(continue_as_new(&Self(self.0[number + 1..].into())));
                    return commands;
                }
                Instruction::Fail => {
                    let attributes = FailWorkflowExecutionCommandAttributes { failure: Some(failure("it had to")) };
                    commands.push(command(
                        CommandType::FailWorkflowExecution,
                        Attributes::FailWorkflowExecutionCommandAttributes(attributes),
                    ));
                    return commands;
                }
            };
            if !is_done {
                return commands;
            }
        }
        let count_to_return = if self.schedule().is_empty() { view.signals } else { view.cron_runs + 1 };
        let result = Some(payloads(count_to_return.to_string().into_bytes()));
        let attributes = CompleteWorkflowExecutionCommandAttributes { result };
        commands.push(command(
            CommandType::CompleteWorkflowExecution,
            Attributes::CompleteWorkflowExecutionCommandAttributes(attributes),
        ));
        commands
    }

    /// The program in the input of a start request.
    #[must_use]
    pub fn of_input(input: Option<&Payloads>) -> Self {
        let data = input.and_then(|input| input.payloads.first()).map(|payload| payload.data.clone());
        let text = data.map(|data| String::from_utf8_lossy(&data).into_owned()).unwrap_or_default();
        Self::parse(&text).unwrap_or_default()
    }

    /// The input that holds this program.
    #[must_use]
    pub fn to_input(&self) -> Payloads {
        payloads(self.to_string().into_bytes())
    }

    /// Parses a program's text form; `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let words = text.split_whitespace().filter(|word| *word != "end");
        words
            .map(|word| {
                let (name, number) = word.split_once(':').unwrap_or((word, "1"));
                let number: u32 = number.parse().ok()?;
                Some(match name {
                    "act" => Instruction::Activities(number),
                    "timer" => Instruction::Timer(Duration::from_millis(u64::from(number))),
                    "signals" => Instruction::Signals(number),
                    "mark" => Instruction::Mark,
                    "again" => Instruction::ContinueAsNew,
                    "pay" => Instruction::Transfer(number),
                    "pass" => Instruction::SignalFromActivity(number),
                    "lattice" => Instruction::ParallelTimers(number),
                    "child" => Instruction::Child(number),
                    "tell" => Instruction::SignalExternal(number),
                    "child-in" => Instruction::ChildIn(RemoteTarget::read(number)),
                    "tell-in" => Instruction::SignalExternalIn(RemoteTarget::read(number)),
                    "nexus" => Instruction::Operation(RemoteTarget::read(number)),
                    "repeat" => Instruction::Cron(number),
                    "fail" => Instruction::Fail,
                    name => Instruction::Extra(Extra::named(name)?, number),
                })
            })
            .collect::<Option<Vec<Instruction>>>()
            .map(Self)
    }
}

impl Serialize for Program {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Program {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        Self::parse(&text).ok_or_else(|| de::Error::custom(format!("{text:?} is not a program")))
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.0 {
            match step {
                Instruction::Activities(count) => write!(f, "act:{count} ")?,
                Instruction::Timer(time) => write!(f, "timer:{} ", time.as_millis())?,
                Instruction::Signals(count) => write!(f, "signals:{count} ")?,
                Instruction::Mark => f.write_str("mark ")?,
                Instruction::ContinueAsNew => f.write_str("again ")?,
                Instruction::Transfer(amount) => write!(f, "pay:{amount} ")?,
                Instruction::SignalFromActivity(to) => write!(f, "pass:{to} ")?,
                Instruction::ParallelTimers(count) => write!(f, "lattice:{count} ")?,
                Instruction::Child(size) => write!(f, "child:{size} ")?,
                Instruction::SignalExternal(to) => write!(f, "tell:{to} ")?,
                Instruction::ChildIn(target) => write!(f, "child-in:{target} ")?,
                Instruction::SignalExternalIn(target) => write!(f, "tell-in:{target} ")?,
                Instruction::Operation(target) => write!(f, "nexus:{target} ")?,
                Instruction::Cron(runs) => write!(f, "repeat:{runs} ")?,
                Instruction::Extra(extra, variant) => write!(f, "{}:{variant} ", extra.name())?,
                Instruction::Fail => f.write_str("fail ")?,
            }
        }
        f.write_str("end")
    }
}

/// What a program reads from its history.
#[derive(Default)]
struct HistoryView<'a> {
    /// The number of cron runs that completed before this one.
    cron_runs: u32,
    signals: u32,
    markers: usize,
    cancel_requested: bool,
    /// The scheduled events and ids of activities.
    scheduled: Vec<(i64, &'a str)>,
    /// The scheduled events of closed activities, and whether each succeeded.
    ended: Vec<(i64, bool)>,
    /// The ids of started timers.
    timers: Vec<&'a str>,
    /// The ids of timers that fired or were cancelled.
    fired: Vec<&'a str>,
    /// The original run id, from the first event.
    run: &'a str,
    /// The initiating events and names of children, operations and external signals.
    initiated: Vec<(i64, &'a str)>,
    /// The initiating events whose outcome is known.
    resolved: Vec<i64>,
    /// The scheduled events of operations and activities whose cancellation was requested.
    cancel_requests: Vec<i64>,
    /// The initiating events of children that have started.
    children: Vec<i64>,
    /// Keys of the memo that were changed.
    memo_keys: Vec<&'a str>,
}

impl<'a> HistoryView<'a> {
    fn of(history: impl IntoIterator<Item = &'a HistoryEvent>) -> Self {
        let mut view = Self::default();
        for event in history {
            match event.attributes.as_ref() {
                Some(Event::WorkflowExecutionStartedEventAttributes(a)) => {
                    view.cron_runs = number(a.last_completion_result.as_ref());
                    view.run = &a.original_execution_run_id;
                }
                Some(Event::WorkflowExecutionSignaledEventAttributes(_)) => view.signals += 1,
                Some(Event::MarkerRecordedEventAttributes(_)) => view.markers += 1,
                Some(Event::WorkflowExecutionCancelRequestedEventAttributes(_)) => view.cancel_requested = true,
                Some(Event::ActivityTaskScheduledEventAttributes(a)) => {
                    view.scheduled.push((event.event_id, &a.activity_id));
                }
                Some(Event::ActivityTaskCompletedEventAttributes(a)) => {
                    view.ended.push((a.scheduled_event_id, true));
                }
                Some(Event::ActivityTaskFailedEventAttributes(a)) => view.ended.push((a.scheduled_event_id, false)),
                Some(Event::ActivityTaskTimedOutEventAttributes(a)) => view.ended.push((a.scheduled_event_id, false)),
                Some(Event::ActivityTaskCanceledEventAttributes(a)) => view.ended.push((a.scheduled_event_id, false)),
                Some(Event::StartChildWorkflowExecutionInitiatedEventAttributes(a)) => {
                    view.initiated.push((event.event_id, &a.workflow_id));
                }
                Some(Event::SignalExternalWorkflowExecutionInitiatedEventAttributes(a)) => {
                    view.initiated.push((event.event_id, &a.signal_name));
                }
                Some(attributes)
                    if event::external_event(attributes)
                        .is_some_and(|(_, update)| update != ExternalEvent::ChildStarted) =>
                {
                    view.resolved.extend(event::external_event(attributes).map(|(begun, _)| begun.0));
                }
                Some(Event::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(a)) => {
                    view.initiated.push((event.event_id, &a.reason))
                }
                Some(Event::ChildWorkflowExecutionStartedEventAttributes(a)) => {
                    view.children.push(a.initiated_event_id)
                }
                Some(Event::ActivityTaskCancelRequestedEventAttributes(a)) => {
                    view.cancel_requests.push(a.scheduled_event_id)
                }
                Some(Event::WorkflowPropertiesModifiedEventAttributes(a)) => {
                    view.memo_keys
                        .extend(a.upserted_memo.iter().flat_map(|memo| memo.fields.keys()).map(String::as_str));
                }
                Some(Event::TimerCanceledEventAttributes(a)) => view.fired.push(&a.timer_id),
                Some(Event::TimerStartedEventAttributes(a)) => view.timers.push(&a.timer_id),
                Some(Event::TimerFiredEventAttributes(a)) => view.fired.push(&a.timer_id),
                Some(Event::NexusOperationScheduledEventAttributes(a)) => {
                    view.initiated.push((event.event_id, &a.service))
                }
                Some(Event::NexusOperationCancelRequestedEventAttributes(a)) => {
                    view.cancel_requests.push(a.scheduled_event_id)
                }
                other => {
                    if let Some((scheduled, OperationEvent::Closed(_))) = other.and_then(event::operation_event) {
                        view.resolved.push(scheduled.0);
                    }
                }
            }
        }
        view
    }
}

/// Schedules an activity of a step unless it is in progress, and again if it failed. Returns whether it is done.
fn run_activity(at: (usize, u32), kind: ActivityKind, view: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let (step, place) = at;
    let prefix = format!("{step}.{place}.");
    let tries = view.scheduled.iter().filter(|(_, name)| name.starts_with(&prefix));
    let ends: Vec<Option<bool>> = tries
        .map(|(event, _)| view.ended.iter().find(|(scheduled, _)| scheduled == event).map(|(_, succeeded)| *succeeded))
        .collect();
    match ends.last() {
        Some(Some(true)) => return true,
        Some(None) => {}
        Some(Some(false)) | None => commands.push(activity(format!("{prefix}{}", ends.len()), kind)),
    }
    false
}

/// Whether a child or an external signal has an outcome; `None` if it was not initiated.
fn resolution_of(name: &str, view: &HistoryView<'_>) -> Option<bool> {
    let begun = view.initiated.iter().find(|(_, begun)| *begun == name);
    begun.map(|(event, _)| view.resolved.contains(event))
}

/// Starts a child in `namespace`, or in the run's own if that is empty. Returns whether the child is closed.
fn child(step: usize, size: u32, namespace: &str, view: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let workflow_id = child_name(view.run, step);
    let is_resolved = resolution_of(&workflow_id, view);
    if is_resolved.is_none() {
        let attributes = StartChildWorkflowExecutionCommandAttributes {
            namespace: namespace.into(),
            workflow_id,
            workflow_type: Some(WorkflowType { name: "errand".into() }),
            task_queue: Some(queue()),
            input: Some(Program(vec![Instruction::Activities(size)]).to_input()),
            workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIMEOUT)),
            ..StartChildWorkflowExecutionCommandAttributes::default()
        };
        let attributes = Attributes::StartChildWorkflowExecutionCommandAttributes(attributes);
        commands.push(command(CommandType::StartChildWorkflowExecution, attributes));
    }
    is_resolved.unwrap_or_default()
}

/// The workflow id of a child, unique across runs.
pub(crate) fn child_name(run: &str, step: usize) -> String {
    let number = run.bytes().fold(step as u64 + 1, |sum, byte| sum.wrapping_mul(1_000_003) ^ u64::from(byte));
    workflow_name(FIRST_CHILD + (number % u64::from(FIRST_CHILD)) as u32)
}

/// Signals another workflow; `namespace` is as in [`child`]. Returns whether the outcome is known.
fn signal_external(step: usize, to: u32, namespace: &str, view: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let signal_name = format!("told {step}");
    let is_resolved = resolution_of(&signal_name, view);
    if is_resolved.is_none() {
        let attributes = SignalExternalWorkflowExecutionCommandAttributes {
            namespace: namespace.into(),
            execution: Some(WorkflowExecution { workflow_id: workflow_name(to), run_id: String::new() }),
            signal_name,
            ..SignalExternalWorkflowExecutionCommandAttributes::default()
        };
        let attributes = Attributes::SignalExternalWorkflowExecutionCommandAttributes(attributes);
        commands.push(command(CommandType::SignalExternalWorkflowExecution, attributes));
    }
    is_resolved.unwrap_or_default()
}

/// The operations that handlers offer. Most are named after the program of the workflow that they start.
pub const HANDLERS: [&str; 6] = [SYNCHRONOUS, "act:1", "timer:2000 again act:1", "timer:500 fail", CANCELLED, NEVER];
/// An operation that completes synchronously, with its request id as the result.
pub const SYNCHRONOUS: &str = "at once";
/// An operation whose caller requests its cancellation.
pub const CANCELLED: &str = "timer:8000";
/// An operation that starts and never calls back. Its caller waits for the timeout below.
pub const NEVER: &str = "never";
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Calls a handler. Returns whether the operation has ended.
fn operation(step: usize, target: RemoteTarget, view: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    let (service, handler) = (format!("service {step}"), HANDLERS[target.number as usize % HANDLERS.len()]);
    let Some(&(scheduled_event_id, _)) = view.initiated.iter().find(|(_, begun)| *begun == service) else {
        let attributes = ScheduleNexusOperationCommandAttributes {
            endpoint: namespace_name(target.namespace),
            service,
            operation: handler.into(),
            schedule_to_close_timeout: (handler == NEVER).then(|| proto_duration(OPERATION_TIMEOUT)),
            ..ScheduleNexusOperationCommandAttributes::default()
        };
        commands.push(command(
            CommandType::ScheduleNexusOperation,
            Attributes::ScheduleNexusOperationCommandAttributes(attributes),
        ));
        return false;
    };
    let is_resolved = view.resolved.contains(&scheduled_event_id);
    if handler == CANCELLED && !is_resolved && !view.cancel_requests.contains(&scheduled_event_id) {
        let attributes = RequestCancelNexusOperationCommandAttributes { scheduled_event_id };
        commands.push(command(
            CommandType::RequestCancelNexusOperation,
            Attributes::RequestCancelNexusOperationCommandAttributes(attributes),
        ));
    }
    is_resolved
}

/// Starts a timer. Returns whether it has fired.
fn timer(id: String, time: Duration, view: &HistoryView<'_>, commands: &mut Vec<Command>) -> bool {
    if !view.timers.contains(&id.as_str()) {
        let attributes =
            StartTimerCommandAttributes { timer_id: id.clone(), start_to_fire_timeout: Some(proto_duration(time)) };
        commands.push(command(CommandType::StartTimer, Attributes::StartTimerCommandAttributes(attributes)));
    }
    view.fired.contains(&id.as_str())
}

/// The start request of a standalone activity without side effects.
#[must_use]
pub fn standalone_activity(id: &str, identity: String, request_id: String) -> StartActivityExecutionRequest {
    StartActivityExecutionRequest {
        activity_id: id.to_owned(),
        activity_type: Some(ActivityType { name: ActivityKind::Plain.name().into() }),
        task_queue: Some(queue()),
        start_to_close_timeout: Some(proto_duration(ACTIVITY_TIMEOUT)),
        heartbeat_timeout: Some(proto_duration(HEARTBEAT_TIMEOUT)),
        retry_policy: Some(retry_policy()),
        identity,
        request_id,
        ..StartActivityExecutionRequest::default()
    }
}

fn retry_policy() -> RetryPolicy {
    RetryPolicy {
        initial_interval: Some(proto_duration(INITIAL_BACKOFF)),
        maximum_interval: Some(proto_duration(MAX_BACKOFF)),
        backoff_coefficient: 2.0,
        ..RetryPolicy::default()
    }
}

fn activity(id: String, kind: ActivityKind) -> Command {
    let attributes = ScheduleActivityTaskCommandAttributes {
        activity_id: id,
        activity_type: Some(ActivityType { name: kind.name().into() }),
        input: kind.input(),
        task_queue: Some(queue()),
        start_to_close_timeout: Some(proto_duration(ACTIVITY_TIMEOUT)),
        heartbeat_timeout: Some(proto_duration(HEARTBEAT_TIMEOUT)),
        retry_policy: Some(retry_policy()),
        ..ScheduleActivityTaskCommandAttributes::default()
    };
    command(CommandType::ScheduleActivityTask, Attributes::ScheduleActivityTaskCommandAttributes(attributes))
}

fn continue_as_new(remaining: &Program) -> Command {
    let attributes = ContinueAsNewWorkflowExecutionCommandAttributes {
        workflow_type: Some(WorkflowType { name: "errand".into() }),
        task_queue: Some(queue()),
        input: Some(remaining.to_input()),
        memo: Some(extras::memo("continued")),
        workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIMEOUT)),
        ..ContinueAsNewWorkflowExecutionCommandAttributes::default()
    };
    command(
        CommandType::ContinueAsNewWorkflowExecution,
        Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(attributes),
    )
}

fn command(kind: CommandType, attributes: Attributes) -> Command {
    Command { command_type: kind.into(), attributes: Some(attributes), ..Command::default() }
}

/// The task queue, as a protobuf message.
#[must_use]
pub fn queue() -> TaskQueue {
    TaskQueue { name: QUEUE.into(), ..TaskQueue::default() }
}

/// An application failure.
#[must_use]
pub fn failure(message: &str) -> Failure {
    let info = ApplicationFailureInfo { r#type: "simulated".into(), ..ApplicationFailureInfo::default() };
    Failure {
        message: message.into(),
        failure_info: Some(FailureInfo::ApplicationFailureInfo(info)),
        ..Failure::default()
    }
}

/// The number in a payload; zero if there is none.
fn number(payloads: Option<&Payloads>) -> u32 {
    let data = payloads.and_then(|payloads| payloads.payloads.first()).map(|payload| payload.data.clone());
    data.and_then(|data| std::str::from_utf8(&data).ok()?.parse().ok()).unwrap_or_default()
}

/// One payload.
#[must_use]
pub fn payloads(data: Vec<u8>) -> Payloads {
    Payloads { payloads: vec![Payload { data: data.into(), ..Payload::default() }] }
}

/// The events of a batch.
#[must_use]
pub fn events(batch: &[u8]) -> Vec<HistoryEvent> {
    proto::temporal::api::history::v1::History::decode(batch).map(|history| history.events).unwrap_or_default()
}

/// Children are numbered from here, and other workflows below.
const FIRST_CHILD: u32 = 1 << 30;
/// The start-to-close timeout of an activity.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(4);
/// Parallel timers are multiples of this, so that many are due at the same time.
const GRID: Duration = Duration::from_millis(100);
/// The heartbeat timeout of an activity.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// The initial and the maximum retry interval of an activity.
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// The timeout of a workflow task.
pub const WORKFLOW_TASK_TIMEOUT: Duration = Duration::from_secs(2);
