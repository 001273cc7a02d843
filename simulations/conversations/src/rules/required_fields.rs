//! Messages have the fields that SDKs, operators and peers rely on. `complete.txt` lists them.

use std::{collections::BTreeMap, sync::LazyLock};

use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use proto::temporal::api::{
    common::v1::link::workflow_event::EventReference, enums::v1::EventType, history::v1::HistoryEvent,
};
use replicator::io::{Call, Frame, Outbound, Output, Request, Response};
use simulations::checkers::verdict::{Verdict, same};

use super::{ClusterEvent, Context, Rule};
use crate::notation::reflect;

pub(super) struct RequiredFields;

/// The required field names, by message name.
static REQUIRED: LazyLock<BTreeMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let entries = include_str!("complete.txt").split(';').filter_map(|entry| entry.split_once(':'));
    entries.map(|(message, fields)| (message.trim(), fields.split_whitespace().collect())).collect()
});

impl Rule for RequiredFields {
    fn invariant(&self) -> &'static str {
        "a message has the fields that its reader relies on"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let here = context.here();
        match *observed {
            ClusterEvent::Committed(transaction, _) => {
                let Some(own) = transaction.runs.iter().find(|it| context.has_decided(transaction, &it.run)) else {
                    return Ok(());
                };
                let is_system_run = own.run.workflow.workflow.as_str().starts_with("temporal-sys-");
                let except = if is_system_run { &WORKER_ONLY_FIELDS[..] } else { &[] };
                let is_checked =
                    |event: &&HistoryEvent| !is_system_run || CHECKED_SYSTEM_EVENTS.contains(&event.event_type());
                let mut batches = transaction.history.iter().map(|batch| here.store.written(batch));
                batches.try_for_each(|events| {
                    events.iter().filter(is_checked).try_for_each(|event| check_except(&reflect(event), except))
                })
            }
            ClusterEvent::Emitted(Output::Frame(_, frame)) => match &**frame {
                // The announcement of features opens a stream, before the sender knows its watermark. Terms and barriers need none.
                Frame::Tasks(it)
                    if it.meridian.as_ref().is_some_and(|more| {
                        more.terms.is_some() && it.replication_tasks.is_empty()
                            || 0 < more.features.len() + more.barrier_requests.len() + more.barrier_responses.len()
                    }) =>
                {
                    same(
                        "the tasks and watermark of an announcement",
                        (it.replication_tasks.len(), it.exclusive_high_watermark),
                        (0, 0),
                    )
                }
                Frame::Tasks(tasks) => check(&reflect(tasks)),
                Frame::Ack(ack) => check(&reflect(ack)),
            },
            ClusterEvent::Emitted(Output::Call(_, request)) => match &**request {
                Request { call: Call::ExternalRequest(external), .. } => check(&reflect(&**external)),
                _ => Ok(()),
            },
            ClusterEvent::Emitted(Output::Outbound(_, request)) => match &**request {
                Outbound::Start { link, .. } => check(&reflect(&**link)),
                Outbound::Callback { completion, .. } => check(&reflect(&**completion)),
                Outbound::Cancel { .. } => Ok(()),
            },
            ClusterEvent::Replied(exchange) => match exchange.reply {
                Ok(Response::ActivityTask(task)) => check(&reflect(&task.poll)),
                Ok(Response::Described(message)) => check(&reflect(&**message)),
                Ok(Response::SignaledWithStart(message)) => check(&reflect(message)),
                Ok(Response::WorkflowTask(task)) => task.transient.iter().try_for_each(|event| check(&reflect(event))),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Checks a message and all messages nested in it.
pub(super) fn check(message: &DynamicMessage) -> Verdict {
    check_except(message, &[])
}

fn check_except(message: &DynamicMessage, except: &[&str]) -> Verdict {
    let kind = message.descriptor();
    // A request whose destination is blocked may have had no attempt yet.
    if kind.name() == "Attempts" && message.has_field_by_name("blocked") && !message.has_field_by_name("count") {
        return Ok(());
    }
    let mut required = REQUIRED.get(kind.name()).into_iter().flatten().filter(|name| !except.contains(name));
    if let Some(name) = required.find(|name| !message.has_field_by_name(name)) {
        return Err(format!("{} has no {name}", kind.name()));
    }
    if kind.name() == "EventReference" {
        let reference: EventReference = message.transcode_to().map_err(|error| error.to_string())?;
        let is_start = reference.event_type() == EventType::WorkflowExecutionStarted;
        same("whether a link names the first event", reference.event_id == 1, is_start)?;
    }
    message.fields().try_for_each(|(field, value)| {
        // A buffered event has no id yet, so a buffered close cannot name its start.
        let except = if field.name() == "meridian_signals" { &["event_id", "started_event_id"] } else { except };
        let values = value.as_list().unwrap_or(std::slice::from_ref(value));
        values.iter().filter_map(Value::as_message).try_for_each(|inner| check_except(inner, except))
    })
}

/// Fields that the server's own runs lack, because they have no workers and no timeouts.
const WORKER_ONLY_FIELDS: [&str; 3] =
    ["workflow_run_timeout", "workflow_task_timeout", "workflow_task_completed_event_id"];
/// The events of the server's own runs that have the same form as a workflow's.
const CHECKED_SYSTEM_EVENTS: [EventType; 9] = [
    EventType::WorkflowExecutionStarted,
    EventType::WorkflowExecutionContinuedAsNew,
    EventType::WorkflowPropertiesModified,
    EventType::UpsertWorkflowSearchAttributes,
    EventType::TimerStarted,
    EventType::TimerFired,
    EventType::TimerCanceled,
    EventType::ActivityTaskScheduled,
    EventType::NexusOperationScheduled,
];
