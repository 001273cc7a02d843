//! The built-in workflow. Its input is a list of steps, which it takes one after the other.

use std::{mem::discriminant, time::Duration};

use proto::temporal::api::{
    command::v1::{self as command, Command, command::Attributes as Of},
    common::v1::{ActivityType, Payload, Payloads, WorkflowType},
    enums::v1::{CommandType, EventType as E},
    history::v1::{HistoryEvent, history_event::Attributes},
    taskqueue::v1::TaskQueue,
};
use replicator_types::time::proto_duration;
use scenario::Instruction;

use crate::traffic::WorkflowKey;

/// Where a run stands.
#[derive(Debug, PartialEq)]
pub(crate) enum Progress {
    Next(Box<Command>),
    /// It waits for an activity, a timer, a child or a Nexus operation.
    Pending,
    /// It waits for a signal, an update or a cancellation.
    NeedsInput,
}

/// Replays a history. `accepted`: how many updates the current workflow task accepts.
pub(crate) fn replay(
    WorkflowKey { namespace, id }: &WorkflowKey,
    events: &[HistoryEvent],
    accepted: usize,
) -> Progress {
    let count = |kinds: &[E]| events.iter().filter(|event| kinds.contains(&event.event_type())).count();
    let next = |kind, attributes| Progress::Next(Box::new(new_command(kind, attributes)));
    if 0 < count(&[E::WorkflowExecutionCancelRequested]) {
        return next(
            CommandType::CancelWorkflowExecution,
            Of::CancelWorkflowExecutionCommandAttributes(Default::default()),
        );
    }
    let (mut signals, mut updates) =
        (count(&[E::WorkflowExecutionSignaled]), count(&[E::WorkflowExecutionUpdateAccepted]) + accepted);
    let (mut ended, is_pending) = (count(&ENDS), count(&ENDS) < count(&BEGINNINGS));
    let mut is_done = |step: &Instruction| {
        let left = match step {
            Instruction::Signal => &mut signals,
            Instruction::Update => &mut updates,
            Instruction::Cancel => return false,
            Instruction::SlowTasks(_) => return true,
            _ => &mut ended,
        };
        std::mem::replace(left, left.saturating_sub(1)) != 0
    };
    // Inputs that came early count too, so a new run does not wait for them again.
    let left = Vec::from_iter(steps(events).into_iter().filter(|step| !is_done(step)));
    let number = count(&BEGINNINGS).to_string();
    let left_like = |step: &Instruction| left.iter().filter(|it| discriminant(*it) == discriminant(step)).count();
    let work = |takes: &Duration| input(&[Instruction::Activity("work".into(), *takes)]);
    match left.first() {
        _ if is_pending => Progress::Pending,
        Some(Instruction::Signal | Instruction::Update | Instruction::Cancel) => Progress::NeedsInput,
        Some(step @ Instruction::Activity(name, takes)) => next(
            CommandType::ScheduleActivityTask,
            Of::ScheduleActivityTaskCommandAttributes(command::ScheduleActivityTaskCommandAttributes {
                activity_id: number,
                activity_type: Some(ActivityType { name: name.clone() }),
                task_queue: task_queue(),
                input: input(std::slice::from_ref(step)),
                start_to_close_timeout: Some(proto_duration(*takes + TASK_TIMEOUT)),
                ..Default::default()
            }),
        ),
        Some(Instruction::Sleep(time)) => next(
            CommandType::StartTimer,
            Of::StartTimerCommandAttributes(command::StartTimerCommandAttributes {
                timer_id: number,
                start_to_fire_timeout: Some(proto_duration(*time)),
            }),
        ),
        Some(step @ Instruction::Child(takes)) => next(
            CommandType::StartChildWorkflowExecution,
            Of::StartChildWorkflowExecutionCommandAttributes(command::StartChildWorkflowExecutionCommandAttributes {
                workflow_id: format!("{id}-child-{}", left_like(step)),
                workflow_type: workflow_type(),
                task_queue: task_queue(),
                input: work(takes),
                ..Default::default()
            }),
        ),
        Some(step @ Instruction::Nexus(takes)) => next(
            CommandType::ScheduleNexusOperation,
            Of::ScheduleNexusOperationCommandAttributes(command::ScheduleNexusOperationCommandAttributes {
                endpoint: endpoint(namespace),
                service: NAME.into(),
                // The handler starts the workflow with this ID.
                operation: format!("{id}-nexus-{}", left_like(step)),
                input: work(takes).and_then(|it| it.payloads.into_iter().next()),
                ..Default::default()
            }),
        ),
        Some(Instruction::ContinueAsNew) => next(
            CommandType::ContinueAsNewWorkflowExecution,
            Of::ContinueAsNewWorkflowExecutionCommandAttributes(
                command::ContinueAsNewWorkflowExecutionCommandAttributes {
                    input: input(&left[1..]),
                    ..Default::default()
                },
            ),
        ),
        Some(Instruction::SlowTasks(_)) => unreachable!("the step is always done"),
        None => next(
            CommandType::CompleteWorkflowExecution,
            Of::CompleteWorkflowExecutionCommandAttributes(Default::default()),
        ),
    }
}

/// How long a worker holds each workflow task of a run.
pub(crate) fn task_time(events: &[HistoryEvent]) -> Option<Duration> {
    slow_tasks(&steps(events))
}

fn slow_tasks(steps: &[Instruction]) -> Option<Duration> {
    steps.iter().find_map(|step| if let Instruction::SlowTasks(takes) = step { Some(*takes) } else { None })
}

/// The answer to a query: how many signals and updates the run has received.
pub(crate) fn answer(events: &[HistoryEvent]) -> Option<Payloads> {
    let inputs = events
        .iter()
        .filter(|it| matches!(it.event_type(), E::WorkflowExecutionSignaled | E::WorkflowExecutionUpdateAccepted));
    payloads(inputs.count().to_string())
}

/// About how long the steps take without faults.
pub(crate) fn length(steps: &[Instruction]) -> Duration {
    let length = |step: &Instruction| match step {
        Instruction::Activity(_, time) | Instruction::Sleep(time) => *time + Duration::from_secs(1),
        Instruction::Child(time) | Instruction::Nexus(time) => *time + Duration::from_secs(2),
        _ => Duration::from_secs(2),
    };
    let task_time = slow_tasks(steps).unwrap_or_default();
    steps.iter().map(|step| length(step) + 2 * task_time).sum()
}

fn steps(events: &[HistoryEvent]) -> Vec<Instruction> {
    let Some(Attributes::WorkflowExecutionStartedEventAttributes(start)) =
        events.first().and_then(|it| it.attributes.as_ref())
    else {
        return Vec::new();
    };
    text(start.input.as_ref()).lines().flat_map(str::parse).collect()
}

pub(crate) fn new_command(kind: CommandType, attributes: Of) -> Command {
    Command { command_type: kind.into(), attributes: Some(attributes), ..Default::default() }
}

pub(crate) fn input(steps: &[Instruction]) -> Option<Payloads> {
    payloads(Vec::from_iter(steps.iter().map(ToString::to_string)).join("\n"))
}

fn payloads(text: String) -> Option<Payloads> {
    let metadata = [("encoding".into(), "binary/plain".into())].into();
    Some(Payloads { payloads: vec![Payload { metadata, data: text.into(), ..Default::default() }] })
}

pub(crate) fn text(payloads: Option<&Payloads>) -> String {
    payloads.and_then(|it| it.payloads.first()).map(|it| String::from_utf8_lossy(&it.data).into()).unwrap_or_default()
}

pub(crate) fn workflow_type() -> Option<WorkflowType> {
    Some(WorkflowType { name: NAME.into() })
}

/// The name of the endpoint whose handlers run in a namespace. An endpoint's name has only letters, digits and hyphens.
pub(crate) fn endpoint(namespace: &str) -> String {
    let plain = |it: char| if it.is_ascii_alphanumeric() { it.to_string() } else { format!("-{:x}-", u32::from(it)) };
    format!("meridian-{}-scenario", String::from_iter(namespace.chars().map(plain)))
}

pub(crate) fn task_queue() -> Option<TaskQueue> {
    Some(TaskQueue { name: NAME.into(), ..Default::default() })
}

/// The workflow type, the task queue and the identity of the built-in application.
pub const NAME: &str = "meridian-scenario";

/// What an activity attempt gets beyond the time that it takes. A workflow task has the same by default.
const TASK_TIMEOUT: Duration = Duration::from_secs(10);

const BEGINNINGS: [E; 4] =
    [E::ActivityTaskScheduled, E::TimerStarted, E::StartChildWorkflowExecutionInitiated, E::NexusOperationScheduled];
const ENDS: [E; 9] = [
    E::NexusOperationCompleted,
    E::NexusOperationFailed,
    E::NexusOperationCanceled,
    E::ActivityTaskCompleted,
    E::TimerFired,
    E::StartChildWorkflowExecutionFailed,
    E::ChildWorkflowExecutionCompleted,
    E::ChildWorkflowExecutionCanceled,
    E::ChildWorkflowExecutionTerminated,
];
