//! Messages have the fields that SDKs, operators and peers rely on. `complete.txt` lists them.

use std::{collections::BTreeMap, sync::LazyLock};

use prost_reflect::{DynamicMessage, ReflectMessage, Value};
use proto::temporal::api::{
    common::v1::link::workflow_event::EventReference, enums::v1::EventType, history::v1::HistoryEvent,
};
use replicator::io::{Call, Frame, Outbound, Output, Request, Response};
use simulations::checkers::verdict::{Verdict, same};

use super::{Moment, Rule, Scene};
use crate::notation::reflect;

pub(super) struct Complete;

/// The required field names, by message name.
static REQUIRED: LazyLock<BTreeMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let entries = include_str!("complete.txt").split(';').filter_map(|entry| entry.split_once(':'));
    entries.map(|(message, fields)| (message.trim(), fields.split_whitespace().collect())).collect()
});

impl Rule for Complete {
    fn promise(&self) -> &'static str {
        "a message has the fields that its reader relies on"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let here = scene.here();
        match *moment {
            Moment::Committed(transaction, _) => {
                let Some(own) = transaction.runs.iter().find(|it| scene.has_decided(transaction, &it.run)) else {
                    return Ok(());
                };
                let is_of_server = own.run.workflow.workflow.as_str().starts_with("temporal-sys-");
                let but = if is_of_server { &OF_WORKERS[..] } else { &[] };
                let is_checked = |event: &&HistoryEvent| !is_of_server || OF_SERVER.contains(&event.event_type());
                let mut batches = transaction.history.iter().map(|batch| here.store.written(batch));
                batches.try_for_each(|events| {
                    events.iter().filter(is_checked).try_for_each(|event| check_but(&reflect(event), but))
                })
            }
            Moment::Said(Output::Frame(_, frame)) => match &**frame {
                Frame::Tasks(tasks) => check(&reflect(tasks)),
                Frame::Ack(ack) => check(&reflect(ack)),
            },
            Moment::Said(Output::Call(_, request)) => match &**request {
                Request { call: Call::Errand(errand), .. } => check(&reflect(&**errand)),
                _ => Ok(()),
            },
            Moment::Said(Output::Outbound(_, request)) => match &**request {
                Outbound::Start { link, .. } => check(&reflect(&**link)),
                Outbound::Callback { completion, .. } => check(&reflect(&**completion)),
                Outbound::Cancel { .. } => Ok(()),
            },
            Moment::Answered(exchange) => match exchange.reply {
                Ok(Response::ActivityTask(task)) => check(&reflect(&task.poll)),
                Ok(Response::Described(told)) => check(&reflect(&**told)),
                Ok(Response::SignaledWithStart(told)) => check(&reflect(told)),
                Ok(Response::WorkflowTask(task)) => task.transient.iter().try_for_each(|event| check(&reflect(event))),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Checks a message and all messages nested in it.
pub(super) fn check(message: &DynamicMessage) -> Verdict {
    check_but(message, &[])
}

fn check_but(message: &DynamicMessage, but: &[&str]) -> Verdict {
    let kind = message.descriptor();
    // A request whose destination is blocked may have had no attempt yet.
    if kind.name() == "Attempts" && message.has_field_by_name("blocked") && !message.has_field_by_name("count") {
        return Ok(());
    }
    let mut required = REQUIRED.get(kind.name()).into_iter().flatten().filter(|name| !but.contains(name));
    if let Some(name) = required.find(|name| !message.has_field_by_name(name)) {
        return Err(format!("{} has no {name}", kind.name()));
    }
    if kind.name() == "EventReference" {
        let told: EventReference = message.transcode_to().map_err(|error| error.to_string())?;
        let is_start = told.event_type() == EventType::WorkflowExecutionStarted;
        same("whether a link names the first event", told.event_id == 1, is_start)?;
    }
    let values = message.fields().flat_map(|(_, value)| value.as_list().unwrap_or(std::slice::from_ref(value)));
    values.filter_map(Value::as_message).try_for_each(|inner| check_but(inner, but))
}

/// Fields that the server's own runs lack, because they have no workers and no timeouts.
const OF_WORKERS: [&str; 3] = ["workflow_run_timeout", "workflow_task_timeout", "workflow_task_completed_event_id"];
/// The events of the server's own runs that have the same form as a workflow's.
const OF_SERVER: [EventType; 9] = [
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
