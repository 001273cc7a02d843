//! Finds the signals, updates, children and timers in the application's calls, and lists the first event of each kind.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proto::temporal::api::{
    command::v1::command::Attributes as Command,
    enums::v1::UpdateWorkflowExecutionLifecycleStage as Stage,
    history::v1::history_event::Attributes,
    workflowservice::v1::{
        self as api, execute_multi_operation_request::operation::Operation,
        execute_multi_operation_response::response::Response,
    },
};
use scenario::Event;
use serde::{Deserialize, Serialize};

use crate::traffic::{WorkflowKey, decode};

#[derive(Default)]
pub(crate) struct Events {
    /// The events whose triggers the gateway has not fired yet.
    pub(crate) pending: Vec<(Event, WorkflowKey)>,
    /// In the order in which they happened.
    pub(crate) first: Vec<FirstEvent>,
    /// The conditions of `first`.
    known: BTreeSet<(&'static str, String)>,
    /// For the token of each workflow task that a worker has: the workflow and its type.
    tasks: BTreeMap<Bytes, (WorkflowKey, String)>,
}

/// The first time that a step with the condition `{condition: name}` could have fired.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct FirstEvent {
    pub(crate) condition: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
    /// Empty if no call has named the type yet.
    pub(crate) workflow_type: String,
}

impl Events {
    /// Like the other handlers, returns `None` for a message that it cannot use.
    pub(crate) fn on_request(&mut self, method: &str, request: Bytes) -> Option<()> {
        if let Some((name, workflow)) = signal(method, &request) {
            self.pending.push((Event::SignalArrives(name), workflow));
        } else if let Some((name, workflow)) = update(method, &request) {
            self.pending.push((Event::UpdateArrives(name), workflow));
        } else if method == "RespondWorkflowTaskCompleted" {
            let completed: api::RespondWorkflowTaskCompletedRequest = decode(request)?;
            let (workflow, workflow_type) = self.tasks.remove(&completed.task_token)?;
            let events = completed.commands.into_iter().filter_map(|command| match command.attributes? {
                Command::StartTimerCommandAttributes(_) => Some(Event::TimerStarts(workflow_type.clone())),
                Command::StartChildWorkflowExecutionCommandAttributes(it) => {
                    Some(Event::ChildStarts(it.workflow_type?.name))
                }
                _ => None,
            });
            self.pending.extend(events.map(|event| (event, workflow.clone())));
        } else if method == "RespondWorkflowTaskFailed" {
            self.tasks.remove(&decode::<api::RespondWorkflowTaskFailedRequest>(request)?.task_token);
        }
        Some(())
    }

    pub(crate) fn on_response(&mut self, method: &str, request: Bytes, response: Bytes) -> Option<()> {
        if let Some((name, workflow)) = signal(method, &request) {
            self.pending.push((Event::SignalAccepted(name), workflow));
        } else if let Some((name, workflow)) = update(method, &request) {
            let is_accepted = matches!(update_stage(method, response)?, Stage::Accepted | Stage::Completed);
            self.pending.extend(is_accepted.then_some((Event::UpdateAccepted(name), workflow)));
        } else if method == "PollWorkflowTaskQueue" {
            self.on_task(decode::<api::PollWorkflowTaskQueueRequest>(request)?.namespace, decode(response)?)?;
        } else if method == "RespondWorkflowTaskCompleted" {
            let next = decode::<api::RespondWorkflowTaskCompletedResponse>(response)?.workflow_task?;
            self.on_task(decode::<api::RespondWorkflowTaskCompletedRequest>(request)?.namespace, next)?;
        }
        Some(())
    }

    /// Adds an event to [`Self::first`], unless one with the same condition has happened before.
    pub(crate) fn note(&mut self, event: &Event, workflow: &WorkflowKey, workflow_type: &str) {
        if self.first.len() < MAX_FIRST_EVENTS && self.known.insert((event.key(), event.name().into())) {
            self.first.push(FirstEvent {
                condition: event.key().into(),
                name: event.name().into(),
                namespace: workflow.namespace.clone(),
                workflow_type: workflow_type.into(),
            });
        }
    }

    fn on_task(&mut self, namespace: String, task: api::PollWorkflowTaskQueueResponse) -> Option<()> {
        // A query's task is not answered with commands, and has no news.
        let execution = task.workflow_execution.filter(|_| task.query.is_none())?;
        let (workflow, workflow_type) =
            (WorkflowKey { namespace, id: execution.workflow_id }, task.workflow_type?.name);
        let news = task.history?.events.into_iter().filter(|it| task.previous_started_event_id < it.event_id);
        let events = news.filter_map(|event| match event.attributes? {
            Attributes::TimerFiredEventAttributes(_) => Some(Event::TimerFires(workflow_type.clone())),
            Attributes::ChildWorkflowExecutionCompletedEventAttributes(it) => {
                Some(Event::ChildCompletes(it.workflow_type?.name))
            }
            Attributes::ChildWorkflowExecutionFailedEventAttributes(it) => {
                Some(Event::ChildCompletes(it.workflow_type?.name))
            }
            _ => None,
        });
        self.pending.extend(events.map(|event| (event, workflow.clone())));
        // A copy, because the token is a slice of the whole response.
        self.tasks.insert(Bytes::copy_from_slice(&task.task_token), (workflow, workflow_type));
        Some(())
    }
}

/// The name and the workflow, if the request is a signal.
fn signal(method: &str, request: &Bytes) -> Option<(String, WorkflowKey)> {
    match method {
        "SignalWorkflowExecution" => {
            let it: api::SignalWorkflowExecutionRequest = decode(request.clone())?;
            Some((it.signal_name, WorkflowKey { namespace: it.namespace, id: it.workflow_execution?.workflow_id }))
        }
        "SignalWithStartWorkflowExecution" => {
            let it: api::SignalWithStartWorkflowExecutionRequest = decode(request.clone())?;
            Some((it.signal_name, WorkflowKey { namespace: it.namespace, id: it.workflow_id }))
        }
        _ => None,
    }
}

/// The name and the workflow, if the request is an update.
fn update(method: &str, request: &Bytes) -> Option<(String, WorkflowKey)> {
    let (namespace, update) = match method {
        "UpdateWorkflowExecution" => {
            let it: api::UpdateWorkflowExecutionRequest = decode(request.clone())?;
            (it.namespace.clone(), it)
        }
        "ExecuteMultiOperation" => {
            let mut it: api::ExecuteMultiOperationRequest = decode(request.clone())?;
            let Operation::UpdateWorkflow(update) = it.operations.pop()?.operation? else { return None };
            (it.namespace, update)
        }
        _ => return None,
    };
    Some((update.request?.input?.name, WorkflowKey { namespace, id: update.workflow_execution?.workflow_id }))
}

fn update_stage(method: &str, response: Bytes) -> Option<Stage> {
    if method == "UpdateWorkflowExecution" {
        return Some(decode::<api::UpdateWorkflowExecutionResponse>(response)?.stage());
    }
    match decode::<api::ExecuteMultiOperationResponse>(response)?.responses.pop()?.response? {
        Response::UpdateWorkflow(it) => Some(it.stage()),
        Response::StartWorkflow(_) => None,
    }
}

/// An application may put an ID into each name.
pub(crate) const MAX_FIRST_EVENTS: usize = 1_000;
