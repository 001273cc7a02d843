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
    history::event::{self, OperationNews, TieNews},
    time::proto_duration,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::plan::{tenant_name, workflow_name};

pub use extras::Extra;
pub(crate) use extras::{NOTE, json};

/// The queue that every worker polls.
pub const QUEUE: &str = "errands";

/// A workflow's program.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Program(pub Vec<Do>);

/// One step of a program. The next step starts when it is done.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Do {
    /// Run this many activities in parallel.
    Activities(u32),
    /// Wait for a timer.
    Timer(Duration),
    /// Wait until the run has received this many signals.
    Signals(u32),
    /// Record a marker.
    Mark,
    /// Continue as new with the remaining steps.
    Again,
    /// Transfer this amount at the bank: one activity withdraws it, and then another deposits it.
    Pay(u32),
    /// Signal the workflow with this number, from an activity.
    Pass(u32),
    /// Start a child that runs this many activities, and wait for it to close.
    Child(u32),
    /// Signal the workflow with this number, and wait until the signal is delivered or has failed.
    Tell(u32),
    /// Start a child in another namespace, and wait for it to close.
    ChildIn(Abroad),
    /// Signal a workflow in another namespace, and wait until the signal is delivered or has failed.
    TellIn(Abroad),
    /// Call a Nexus handler of a namespace, and wait for the operation to end. The number selects one of [`HANDLERS`].
    Operation(Abroad),
    /// Start this many timers in parallel, at multiples of a tenth of a second, and wait for all of them.
    Lattice(u32),
    /// The workflow has a cron schedule, and ends with the run of this number.
    Repeat(u32),
    /// A less common step, or a start option. The number selects among its variants.
    Extra(Extra, u32),
    /// Fail.
    Fail,
}

/// A target in another namespace, written as one number: `20003` is 3 in namespace 2.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Abroad {
    /// The number of the namespace.
    pub namespace: u32,
    /// The step's argument in that namespace.
    pub number: u32,
}

impl Abroad {
    fn read(number: u32) -> Self {
        Self { namespace: number / APART, number: number % APART }
    }
}

impl fmt::Display for Abroad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.namespace * APART + self.number).fmt(f)
    }
}

const APART: u32 = 10_000;

/// Workers reject an update whose id has this suffix.
pub(crate) const BAD_UPDATE: &str = "-bad";

/// The type of activities without side effects.
pub const ORDINARY: &str = "errand";

/// What an activity does: its type and its input.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Errand {
    /// No side effect.
    Plain,
    /// Withdraw this amount from an account.
    Withdraw(u32),
    /// Deposit this amount into an account.
    Deposit(u32),
    /// Signal the workflow with this number.
    Pass(u32),
}

impl Errand {
    /// The kind of an activity that was scheduled with this type and input.
    #[must_use]
    pub fn of(activity_type: &str, input: Option<&Payloads>) -> Self {
        let number = number(input);
        match activity_type {
            "withdraw" => Self::Withdraw(number),
            "deposit" => Self::Deposit(number),
            "pass" => Self::Pass(number),
            _ => Self::Plain,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Plain => ORDINARY,
            Self::Withdraw(_) => "withdraw",
            Self::Deposit(_) => "deposit",
            Self::Pass(_) => "pass",
        }
    }

    fn input(self) -> Option<Payloads> {
        match self {
            Self::Plain => None,
            Self::Withdraw(number) | Self::Deposit(number) | Self::Pass(number) => {
                Some(payloads(number.to_string().into_bytes()))
            }
        }
    }
}

impl Program {
    /// The program's cron schedule; empty if it has none.
    #[must_use]
    pub fn schedule(&self) -> &'static str {
        if self.0.iter().any(|step| matches!(step, Do::Repeat(_))) { "@every 1s" } else { "" }
    }

    /// The commands with which a worker completes a workflow task with this history.
    #[must_use]
    pub fn decide<'a>(&self, history: impl IntoIterator<Item = &'a HistoryEvent>) -> Vec<Command> {
        let facts = Facts::of(history);
        let is_last = self.0.iter().any(|step| matches!(step, Do::Repeat(runs) if facts.repeated + 1 >= *runs));
        if facts.cancel_requested || is_last {
            let attributes = CancelWorkflowExecutionCommandAttributes::default();
            return vec![command(
                CommandType::CancelWorkflowExecution,
                Attributes::CancelWorkflowExecutionCommandAttributes(attributes),
            )];
        }
        let mut commands = Vec::new();
        for (number, step) in self.0.iter().enumerate() {
            let is_done = match step {
                Do::Activities(count) => {
                    let all = (0..*count).map(|place| errand((number, place), Errand::Plain, &facts, &mut commands));
                    all.fold(true, |all, is_done| all & is_done)
                }
                Do::Pay(amount) => {
                    errand((number, 0), Errand::Withdraw(*amount), &facts, &mut commands)
                        && errand((number, 1), Errand::Deposit(*amount), &facts, &mut commands)
                }
                Do::Pass(to) => errand((number, 0), Errand::Pass(*to), &facts, &mut commands),
                Do::Child(size) => child(number, *size, "", &facts, &mut commands),
                Do::Tell(to) => tell(number, *to, "", &facts, &mut commands),
                Do::ChildIn(there) => child(number, there.number, &tenant_name(there.namespace), &facts, &mut commands),
                Do::TellIn(there) => tell(number, there.number, &tenant_name(there.namespace), &facts, &mut commands),
                Do::Operation(there) => operation(number, *there, &facts, &mut commands),
                Do::Timer(time) => timer(number.to_string(), *time, &facts, &mut commands),
                Do::Lattice(count) => {
                    let all = (1..=*count)
                        .map(|place| timer(format!("{number}.{place}"), GRID * place, &facts, &mut commands));
                    all.fold(true, |all, is_done| all & is_done)
                }
                Do::Signals(count) => facts.signals >= *count,
                Do::Repeat(_) => true,
                Do::Extra(extra, variant) => extra.decide(number, *variant, &facts, &mut commands),
                Do::Mark => {
                    if facts.markers <= self.0[..number].iter().filter(|step| **step == Do::Mark).count() {
                        let attributes =
                            RecordMarkerCommandAttributes { marker_name: "mark".into(), ..Default::default() };
                        commands.push(command(
                            CommandType::RecordMarker,
                            Attributes::RecordMarkerCommandAttributes(attributes),
                        ));
                    }
                    true
                }
                Do::Again => {
                    commands.push(again(&Self(self.0[number + 1..].into())));
                    return commands;
                }
                Do::Fail => {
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
        let told = if self.schedule().is_empty() { facts.signals } else { facts.repeated + 1 };
        let result = Some(payloads(told.to_string().into_bytes()));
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
                    "act" => Do::Activities(number),
                    "timer" => Do::Timer(Duration::from_millis(u64::from(number))),
                    "signals" => Do::Signals(number),
                    "mark" => Do::Mark,
                    "again" => Do::Again,
                    "pay" => Do::Pay(number),
                    "pass" => Do::Pass(number),
                    "lattice" => Do::Lattice(number),
                    "child" => Do::Child(number),
                    "tell" => Do::Tell(number),
                    "child-in" => Do::ChildIn(Abroad::read(number)),
                    "tell-in" => Do::TellIn(Abroad::read(number)),
                    "nexus" => Do::Operation(Abroad::read(number)),
                    "repeat" => Do::Repeat(number),
                    "fail" => Do::Fail,
                    name => Do::Extra(Extra::named(name)?, number),
                })
            })
            .collect::<Option<Vec<Do>>>()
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
                Do::Activities(count) => write!(f, "act:{count} ")?,
                Do::Timer(time) => write!(f, "timer:{} ", time.as_millis())?,
                Do::Signals(count) => write!(f, "signals:{count} ")?,
                Do::Mark => f.write_str("mark ")?,
                Do::Again => f.write_str("again ")?,
                Do::Pay(amount) => write!(f, "pay:{amount} ")?,
                Do::Pass(to) => write!(f, "pass:{to} ")?,
                Do::Lattice(count) => write!(f, "lattice:{count} ")?,
                Do::Child(size) => write!(f, "child:{size} ")?,
                Do::Tell(to) => write!(f, "tell:{to} ")?,
                Do::ChildIn(there) => write!(f, "child-in:{there} ")?,
                Do::TellIn(there) => write!(f, "tell-in:{there} ")?,
                Do::Operation(there) => write!(f, "nexus:{there} ")?,
                Do::Repeat(runs) => write!(f, "repeat:{runs} ")?,
                Do::Extra(extra, variant) => write!(f, "{}:{variant} ", extra.name())?,
                Do::Fail => f.write_str("fail ")?,
            }
        }
        f.write_str("end")
    }
}

/// What a program reads from its history.
#[derive(Default)]
struct Facts<'a> {
    /// The number of cron runs that completed before this one.
    repeated: u32,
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
    begun: Vec<(i64, &'a str)>,
    /// The initiating events whose outcome is known.
    over: Vec<i64>,
    /// The scheduled events of operations and activities whose cancellation was requested.
    stopped: Vec<i64>,
    /// The initiating events of children that have started.
    children: Vec<i64>,
    /// Keys of the memo that were changed.
    noted: Vec<&'a str>,
}

impl<'a> Facts<'a> {
    fn of(history: impl IntoIterator<Item = &'a HistoryEvent>) -> Self {
        let mut facts = Self::default();
        for event in history {
            match event.attributes.as_ref() {
                Some(Event::WorkflowExecutionStartedEventAttributes(a)) => {
                    facts.repeated = number(a.last_completion_result.as_ref());
                    facts.run = &a.original_execution_run_id;
                }
                Some(Event::WorkflowExecutionSignaledEventAttributes(_)) => facts.signals += 1,
                Some(Event::MarkerRecordedEventAttributes(_)) => facts.markers += 1,
                Some(Event::WorkflowExecutionCancelRequestedEventAttributes(_)) => facts.cancel_requested = true,
                Some(Event::ActivityTaskScheduledEventAttributes(a)) => {
                    facts.scheduled.push((event.event_id, &a.activity_id));
                }
                Some(Event::ActivityTaskCompletedEventAttributes(a)) => {
                    facts.ended.push((a.scheduled_event_id, true));
                }
                Some(Event::ActivityTaskFailedEventAttributes(a)) => facts.ended.push((a.scheduled_event_id, false)),
                Some(Event::ActivityTaskTimedOutEventAttributes(a)) => facts.ended.push((a.scheduled_event_id, false)),
                Some(Event::ActivityTaskCanceledEventAttributes(a)) => facts.ended.push((a.scheduled_event_id, false)),
                Some(Event::StartChildWorkflowExecutionInitiatedEventAttributes(a)) => {
                    facts.begun.push((event.event_id, &a.workflow_id));
                }
                Some(Event::SignalExternalWorkflowExecutionInitiatedEventAttributes(a)) => {
                    facts.begun.push((event.event_id, &a.signal_name));
                }
                Some(attributes)
                    if event::of_tie(attributes).is_some_and(|(_, news)| news != TieNews::ChildStarted) =>
                {
                    facts.over.extend(event::of_tie(attributes).map(|(begun, _)| begun.0));
                }
                Some(Event::RequestCancelExternalWorkflowExecutionInitiatedEventAttributes(a)) => {
                    facts.begun.push((event.event_id, &a.reason))
                }
                Some(Event::ChildWorkflowExecutionStartedEventAttributes(a)) => {
                    facts.children.push(a.initiated_event_id)
                }
                Some(Event::ActivityTaskCancelRequestedEventAttributes(a)) => facts.stopped.push(a.scheduled_event_id),
                Some(Event::WorkflowPropertiesModifiedEventAttributes(a)) => {
                    facts.noted.extend(a.upserted_memo.iter().flat_map(|memo| memo.fields.keys()).map(String::as_str));
                }
                Some(Event::TimerCanceledEventAttributes(a)) => facts.fired.push(&a.timer_id),
                Some(Event::TimerStartedEventAttributes(a)) => facts.timers.push(&a.timer_id),
                Some(Event::TimerFiredEventAttributes(a)) => facts.fired.push(&a.timer_id),
                Some(Event::NexusOperationScheduledEventAttributes(a)) => {
                    facts.begun.push((event.event_id, &a.service))
                }
                Some(Event::NexusOperationCancelRequestedEventAttributes(a)) => {
                    facts.stopped.push(a.scheduled_event_id)
                }
                other => {
                    if let Some((scheduled, OperationNews::Closed(_))) = other.and_then(event::of_operation) {
                        facts.over.push(scheduled.0);
                    }
                }
            }
        }
        facts
    }
}

/// Schedules an activity of a step unless it is in progress, and again if it failed. Returns whether it is done.
fn errand(at: (usize, u32), errand: Errand, facts: &Facts<'_>, commands: &mut Vec<Command>) -> bool {
    let (step, place) = at;
    let prefix = format!("{step}.{place}.");
    let tries = facts.scheduled.iter().filter(|(_, name)| name.starts_with(&prefix));
    let ends: Vec<Option<bool>> = tries
        .map(|(event, _)| facts.ended.iter().find(|(scheduled, _)| scheduled == event).map(|(_, well)| *well))
        .collect();
    match ends.last() {
        Some(Some(true)) => return true,
        Some(None) => {}
        Some(Some(false)) | None => commands.push(activity(format!("{prefix}{}", ends.len()), errand)),
    }
    false
}

/// Whether a child or an external signal has an outcome; `None` if it was not initiated.
fn is_over(name: &str, facts: &Facts<'_>) -> Option<bool> {
    let begun = facts.begun.iter().find(|(_, begun)| *begun == name);
    begun.map(|(event, _)| facts.over.contains(event))
}

/// Starts a child in `namespace`, or in the run's own if that is empty. Returns whether the child is closed.
fn child(step: usize, size: u32, namespace: &str, facts: &Facts<'_>, commands: &mut Vec<Command>) -> bool {
    let workflow_id = child_name(facts.run, step);
    let is_over = is_over(&workflow_id, facts);
    if is_over.is_none() {
        let attributes = StartChildWorkflowExecutionCommandAttributes {
            namespace: namespace.into(),
            workflow_id,
            workflow_type: Some(WorkflowType { name: "errand".into() }),
            task_queue: Some(queue()),
            input: Some(Program(vec![Do::Activities(size)]).to_input()),
            workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIME)),
            ..StartChildWorkflowExecutionCommandAttributes::default()
        };
        let attributes = Attributes::StartChildWorkflowExecutionCommandAttributes(attributes);
        commands.push(command(CommandType::StartChildWorkflowExecution, attributes));
    }
    is_over.unwrap_or_default()
}

/// The workflow id of a child, unique across runs.
pub(crate) fn child_name(run: &str, step: usize) -> String {
    let number = run.bytes().fold(step as u64 + 1, |sum, byte| sum.wrapping_mul(1_000_003) ^ u64::from(byte));
    workflow_name(CHILDREN + (number % u64::from(CHILDREN)) as u32)
}

/// Signals another workflow; `namespace` is as in [`child`]. Returns whether the outcome is known.
fn tell(step: usize, to: u32, namespace: &str, facts: &Facts<'_>, commands: &mut Vec<Command>) -> bool {
    let signal_name = format!("told {step}");
    let is_over = is_over(&signal_name, facts);
    if is_over.is_none() {
        let attributes = SignalExternalWorkflowExecutionCommandAttributes {
            namespace: namespace.into(),
            execution: Some(WorkflowExecution { workflow_id: workflow_name(to), run_id: String::new() }),
            signal_name,
            ..SignalExternalWorkflowExecutionCommandAttributes::default()
        };
        let attributes = Attributes::SignalExternalWorkflowExecutionCommandAttributes(attributes);
        commands.push(command(CommandType::SignalExternalWorkflowExecution, attributes));
    }
    is_over.unwrap_or_default()
}

/// The operations that handlers offer. Most are named after the program of the workflow that they start.
pub const HANDLERS: [&str; 6] = [AT_ONCE, "act:1", "timer:2000 again act:1", "timer:500 fail", STOPPED, NEVER];
/// An operation that completes synchronously, with its request id as the result.
pub const AT_ONCE: &str = "at once";
/// An operation whose caller requests its cancellation.
pub const STOPPED: &str = "timer:8000";
/// An operation that starts and never calls back. Its caller waits for the timeout below.
pub const NEVER: &str = "never";
pub(crate) const OPERATION_TIME: Duration = Duration::from_secs(3);

/// Calls a handler. Returns whether the operation has ended.
fn operation(step: usize, there: Abroad, facts: &Facts<'_>, commands: &mut Vec<Command>) -> bool {
    let (service, handler) = (format!("service {step}"), HANDLERS[there.number as usize % HANDLERS.len()]);
    let Some(&(scheduled_event_id, _)) = facts.begun.iter().find(|(_, begun)| *begun == service) else {
        let attributes = ScheduleNexusOperationCommandAttributes {
            endpoint: tenant_name(there.namespace),
            service,
            operation: handler.into(),
            schedule_to_close_timeout: (handler == NEVER).then(|| proto_duration(OPERATION_TIME)),
            ..ScheduleNexusOperationCommandAttributes::default()
        };
        commands.push(command(
            CommandType::ScheduleNexusOperation,
            Attributes::ScheduleNexusOperationCommandAttributes(attributes),
        ));
        return false;
    };
    let is_over = facts.over.contains(&scheduled_event_id);
    if handler == STOPPED && !is_over && !facts.stopped.contains(&scheduled_event_id) {
        let attributes = RequestCancelNexusOperationCommandAttributes { scheduled_event_id };
        commands.push(command(
            CommandType::RequestCancelNexusOperation,
            Attributes::RequestCancelNexusOperationCommandAttributes(attributes),
        ));
    }
    is_over
}

/// Starts a timer. Returns whether it has fired.
fn timer(id: String, time: Duration, facts: &Facts<'_>, commands: &mut Vec<Command>) -> bool {
    if !facts.timers.contains(&id.as_str()) {
        let attributes =
            StartTimerCommandAttributes { timer_id: id.clone(), start_to_fire_timeout: Some(proto_duration(time)) };
        commands.push(command(CommandType::StartTimer, Attributes::StartTimerCommandAttributes(attributes)));
    }
    facts.fired.contains(&id.as_str())
}

/// The start request of a standalone activity without side effects.
#[must_use]
pub fn alone(id: &str, identity: String, request_id: String) -> StartActivityExecutionRequest {
    StartActivityExecutionRequest {
        activity_id: id.to_owned(),
        activity_type: Some(ActivityType { name: Errand::Plain.name().into() }),
        task_queue: Some(queue()),
        start_to_close_timeout: Some(proto_duration(ACTIVITY_TIME)),
        heartbeat_timeout: Some(proto_duration(HEARTBEAT_TIME)),
        retry_policy: Some(retry_policy()),
        identity,
        request_id,
        ..StartActivityExecutionRequest::default()
    }
}

fn retry_policy() -> RetryPolicy {
    RetryPolicy {
        initial_interval: Some(proto_duration(FIRST_RETRY)),
        maximum_interval: Some(proto_duration(LAST_RETRY)),
        backoff_coefficient: 2.0,
        ..RetryPolicy::default()
    }
}

fn activity(id: String, errand: Errand) -> Command {
    let attributes = ScheduleActivityTaskCommandAttributes {
        activity_id: id,
        activity_type: Some(ActivityType { name: errand.name().into() }),
        input: errand.input(),
        task_queue: Some(queue()),
        start_to_close_timeout: Some(proto_duration(ACTIVITY_TIME)),
        heartbeat_timeout: Some(proto_duration(HEARTBEAT_TIME)),
        retry_policy: Some(retry_policy()),
        ..ScheduleActivityTaskCommandAttributes::default()
    };
    command(CommandType::ScheduleActivityTask, Attributes::ScheduleActivityTaskCommandAttributes(attributes))
}

fn again(rest: &Program) -> Command {
    let attributes = ContinueAsNewWorkflowExecutionCommandAttributes {
        workflow_type: Some(WorkflowType { name: "errand".into() }),
        task_queue: Some(queue()),
        input: Some(rest.to_input()),
        memo: Some(extras::memo("continued")),
        workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIME)),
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
const CHILDREN: u32 = 1 << 30;
/// The start-to-close timeout of an activity.
const ACTIVITY_TIME: Duration = Duration::from_secs(4);
/// Parallel timers are multiples of this, so that many are due at the same time.
const GRID: Duration = Duration::from_millis(100);
/// The heartbeat timeout of an activity.
const HEARTBEAT_TIME: Duration = Duration::from_secs(2);
/// The initial and the maximum retry interval of an activity.
const FIRST_RETRY: Duration = Duration::from_millis(100);
const LAST_RETRY: Duration = Duration::from_secs(2);
/// The timeout of a workflow task.
pub const WORKFLOW_TASK_TIME: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_read_as_it_is_written() {
        let text = "act:2 timer:300 signals:1 mark again act:1 pay:7 pass:3 lattice:4 child:2 tell:5 child-in:10002 tell-in:3 nexus:10001 race:2 retry:3 fail end";
        assert_eq!(Program::parse(text).unwrap().to_string(), text);
        assert_eq!(Program::parse("dance"), None);
    }
}
