//! What the application was told: acknowledged inputs, and the tasks that its workers got. It is read from the calls
//! themselves, so it needs nothing from an SDK.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use prost::Message;
use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    enums::v1::{CommandType, EventType, UpdateWorkflowExecutionLifecycleStage as Stage},
    update::v1::outcome::Value,
    workflowservice::v1::{
        self as api, execute_multi_operation_request::operation::Operation,
        execute_multi_operation_response::response::Response,
    },
};
use scenario::Event;

use crate::testbed::Write;

#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) workflows: BTreeMap<WorkflowKey, Seen>,
    pub(crate) attempts: crate::attempts::Attempts,
    /// For the token of each activity task that has not ended: its index in [`Seen::executions`].
    running: BTreeMap<Bytes, (WorkflowKey, usize)>,
    /// For the token of each workflow task that has not been completed: its run and its started event.
    deciding: BTreeMap<Bytes, (WorkflowKey, String, i64)>,
    /// The events that the gateway has not taken yet.
    pub(crate) events: Vec<(Event, WorkflowKey)>,
    /// Likewise the acknowledged writes.
    pub(crate) writes: Vec<(WorkflowKey, Write)>,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct WorkflowKey {
    pub(crate) namespace: String,
    pub(crate) id: String,
}

/// What the application has seen of one workflow ID.
#[derive(Clone, Default)]
pub(crate) struct Seen {
    pub(crate) workflow_type: String,
    /// In the order of their first appearance.
    pub(crate) runs: Vec<String>,
    pub(crate) inputs: BTreeMap<Input, Timing>,
    pub(crate) executions: Vec<Execution>,
    /// The acknowledged results of activities.
    pub(crate) results: Vec<(Input, Timing)>,
    /// When a request to cancel it was first acknowledged.
    pub(crate) cancelled_at: Option<Duration>,
    /// Whether a caller has asked for its reset, whatever the answer was.
    pub(crate) may_be_reset: bool,
    /// Likewise for its deletion.
    pub(crate) may_be_deleted: bool,
    /// The longest that a start, a signal or an activity's completion has taken, with its retries.
    pub(crate) longest_call: Duration,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Input {
    /// With the run ID.
    Start(String),
    /// With the request ID.
    Signal(String),
    /// With the update ID.
    Update(String),
    /// With the run ID and the activity ID. It counts only for the RPO: if it is lost, the activity is repeated.
    ActivityResult(String, String),
}

/// The times of a successful call.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timing {
    pub(crate) first_sent: Duration,
    pub(crate) last_sent: Duration,
    pub(crate) acknowledged: Duration,
}

/// An activity task that was passed to a worker.
#[derive(Clone)]
pub(crate) struct Execution {
    pub(crate) run: String,
    pub(crate) activity_id: String,
    pub(crate) activity_type: String,
    /// Whether the worker has reported a failure. Then a retry repeats nothing.
    pub(crate) has_failed: bool,
}

impl From<Input> for Write {
    fn from(input: Input) -> Self {
        match input {
            Input::Start(run) => Self::Start { run },
            Input::Signal(request_id) => Self::Signal { request_id },
            Input::Update(update_id) => Self::Update { update_id },
            Input::ActivityResult(run, activity_id) => Self::ActivityResult { run, activity_id },
        }
    }
}

impl WorkflowKey {
    pub(crate) fn execution(&self, run: &str) -> Option<WorkflowExecution> {
        Some(WorkflowExecution { workflow_id: self.id.clone(), run_id: run.into() })
    }
}

impl Traffic {
    /// Like the other handlers, returns `None` for a message that it cannot use. The cluster refuses those.
    pub(crate) fn on_request(&mut self, method: &str, request: Bytes) -> Option<()> {
        let token = match method {
            "RespondActivityTaskFailed" => decode::<api::RespondActivityTaskFailedRequest>(request)?.task_token,
            "RespondActivityTaskCanceled" => decode::<api::RespondActivityTaskCanceledRequest>(request)?.task_token,
            "RespondActivityTaskFailedById" => {
                let it: api::RespondActivityTaskFailedByIdRequest = decode(request)?;
                let seen = self.workflows.get_mut(&WorkflowKey { namespace: it.namespace, id: it.workflow_id })?;
                seen.executions.iter_mut().rfind(|known| known.activity_id == it.activity_id)?.has_failed = true;
                return Some(());
            }
            // The deletion may take effect although its answer is lost.
            "DeleteWorkflowExecution" => {
                let it: api::DeleteWorkflowExecutionRequest = decode(request)?;
                let key = WorkflowKey { namespace: it.namespace, id: it.workflow_execution?.workflow_id };
                self.workflows.get_mut(&key)?.may_be_deleted = true;
                return Some(());
            }
            "ResetWorkflowExecution" => {
                let it: api::ResetWorkflowExecutionRequest = decode(request)?;
                let key = WorkflowKey { namespace: it.namespace, id: it.workflow_execution?.workflow_id };
                self.workflows.get_mut(&key)?.may_be_reset = true;
                return Some(());
            }
            _ => return None,
        };
        let (key, index) = self.running.remove(&token)?;
        self.workflows.get_mut(&key)?.executions.get_mut(index)?.has_failed = true;
        Some(())
    }

    pub(crate) fn on_response(&mut self, method: &str, request: Bytes, response: Bytes, timing: Timing) -> Option<()> {
        self.attempts.on_response(method, &response, timing.acknowledged);
        match method {
            "StartWorkflowExecution" => {
                let it: api::StartWorkflowExecutionRequest = decode(request)?;
                let run = decode::<api::StartWorkflowExecutionResponse>(response)?.run_id;
                self.on_start(
                    WorkflowKey { namespace: it.namespace, id: it.workflow_id },
                    it.workflow_type?,
                    run,
                    timing,
                );
            }
            "SignalWithStartWorkflowExecution" => {
                let it: api::SignalWithStartWorkflowExecutionRequest = decode(request)?;
                let (key, run) = (
                    WorkflowKey { namespace: it.namespace, id: it.workflow_id },
                    decode::<api::SignalWithStartWorkflowExecutionResponse>(response)?.run_id,
                );
                self.on_start(key.clone(), it.workflow_type?, run, timing);
                self.on_input(key, Input::Signal(it.request_id), timing);
            }
            "SignalWorkflowExecution" => {
                let it: api::SignalWorkflowExecutionRequest = decode(request)?;
                let key = WorkflowKey { namespace: it.namespace, id: it.workflow_execution?.workflow_id };
                self.on_input(key, Input::Signal(it.request_id), timing);
            }
            "UpdateWorkflowExecution" => self.on_update(
                decode::<api::UpdateWorkflowExecutionRequest>(request)?.namespace,
                decode(response)?,
                timing,
            )?,
            "ExecuteMultiOperation" => self.on_update_with_start(decode(request)?, decode(response)?, timing)?,
            "DeleteWorkflowExecution" => {
                let it: api::DeleteWorkflowExecutionRequest = decode(request)?;
                self.workflows.remove(&WorkflowKey { namespace: it.namespace, id: it.workflow_execution?.workflow_id });
            }
            "RequestCancelWorkflowExecution" => {
                let it: api::RequestCancelWorkflowExecutionRequest = decode(request)?;
                let key = WorkflowKey { namespace: it.namespace, id: it.workflow_execution?.workflow_id };
                self.workflows.get_mut(&key)?.cancelled_at.get_or_insert(timing.acknowledged);
            }
            "PollWorkflowTaskQueue" => self
                .on_workflow_task(decode::<api::PollWorkflowTaskQueueRequest>(request)?.namespace, decode(response)?)?,
            "PollActivityTaskQueue" => self.on_activity(decode(response)?)?,
            "RespondWorkflowTaskCompleted" => {
                for eager in decode::<api::RespondWorkflowTaskCompletedResponse>(response)?.activity_tasks {
                    self.on_activity(eager);
                }
                self.on_completion(&decode(request)?)?;
            }
            "RespondActivityTaskCompleted" => {
                let (key, index) =
                    self.running.remove(&decode::<api::RespondActivityTaskCompletedRequest>(request)?.task_token)?;
                let seen = self.workflows.get_mut(&key)?;
                seen.longest_call = seen.longest_call.max(timing.acknowledged - timing.first_sent);
                let Execution { run, activity_id, activity_type, .. } = seen.executions.get(index)?.clone();
                seen.results.push((Input::ActivityResult(run.clone(), activity_id.clone()), timing));
                self.writes.push((key.clone(), Write::ActivityResult { run, activity_id }));
                self.events.push((Event::ActivityCompletes(activity_type), key));
            }
            _ => return None,
        }
        Some(())
    }

    fn on_workflow_task(&mut self, namespace: String, task: api::PollWorkflowTaskQueueResponse) -> Option<()> {
        let WorkflowExecution { workflow_id: id, run_id: run } = task.workflow_execution?;
        let key = WorkflowKey { namespace, id };
        self.on_run(key.clone(), task.workflow_type?, run.clone());
        if task.query.is_some() {
            return Some(());
        }
        self.deciding
            .insert(Bytes::copy_from_slice(&task.task_token), (key.clone(), run.clone(), task.started_event_id));
        // The events of the task itself need not be written yet.
        let is_of_task = |kind| matches!(kind, EventType::WorkflowTaskScheduled | EventType::WorkflowTaskStarted);
        let last = task.history?.events.into_iter().rfind(|event| !is_of_task(event.event_type()))?;
        self.writes.push((key, Write::Event { run, event_id: last.event_id, version: last.version }));
        Some(())
    }

    fn on_completion(&mut self, request: &api::RespondWorkflowTaskCompletedRequest) -> Option<()> {
        let (key, run, started_event_id) = self.deciding.remove(&request.task_token)?;
        if request.commands.iter().any(|it| it.command_type() == CommandType::CompleteWorkflowExecution) {
            self.writes.push((key.clone(), Write::WorkflowCompletion { run: run.clone() }));
        }
        // A task that has only rejected updates leaves no event.
        if !request.commands.is_empty() {
            self.writes.push((key, Write::TaskCompletion { run, started_event_id }));
        }
        Some(())
    }

    fn on_run(&mut self, key: WorkflowKey, workflow_type: WorkflowType, run: String) -> &mut Seen {
        let seen = self.workflows.entry(key.clone()).or_default();
        if !seen.runs.contains(&run) {
            seen.runs.push(run);
            seen.workflow_type.clone_from(&workflow_type.name);
            self.events.push((Event::WorkflowStarts(workflow_type.name), key));
        }
        seen
    }

    fn on_start(&mut self, key: WorkflowKey, workflow_type: WorkflowType, run: String, timing: Timing) {
        self.on_run(key.clone(), workflow_type, run.clone());
        self.on_input(key, Input::Start(run), timing);
    }

    fn on_input(&mut self, key: WorkflowKey, input: Input, timing: Timing) {
        let seen = self.workflows.entry(key.clone()).or_default();
        // An update also waits for its handler.
        if !matches!(input, Input::Update(_)) {
            seen.longest_call = seen.longest_call.max(timing.acknowledged - timing.first_sent);
        }
        // Without a request ID, a signal cannot be told from others.
        if input != Input::Signal(String::new()) {
            seen.inputs.entry(input.clone()).or_insert(timing);
            self.writes.push((key, input.into()));
        }
    }

    /// A rejected update leaves no event, and its response looks like that of one that has failed.
    fn on_update(
        &mut self,
        namespace: String,
        response: api::UpdateWorkflowExecutionResponse,
        timing: Timing,
    ) -> Option<()> {
        let is_accepted = response.stage() == Stage::Accepted || matches!(response.outcome?.value?, Value::Success(_));
        let update = response.update_ref.filter(|_| is_accepted)?;
        self.on_input(
            WorkflowKey { namespace, id: update.workflow_execution?.workflow_id },
            Input::Update(update.update_id),
            timing,
        );
        Some(())
    }

    fn on_update_with_start(
        &mut self,
        request: api::ExecuteMultiOperationRequest,
        response: api::ExecuteMultiOperationResponse,
        timing: Timing,
    ) -> Option<()> {
        let timing = Timing { first_sent: timing.acknowledged, ..timing };
        for (operation, response) in request.operations.into_iter().zip(response.responses) {
            let namespace = request.namespace.clone();
            match (operation.operation?, response.response?) {
                (Operation::StartWorkflow(it), Response::StartWorkflow(started)) => self.on_start(
                    WorkflowKey { namespace, id: it.workflow_id },
                    it.workflow_type?,
                    started.run_id,
                    timing,
                ),
                (_, Response::UpdateWorkflow(updated)) => self.on_update(namespace, updated, timing)?,
                _ => return None,
            }
        }
        Some(())
    }

    fn on_activity(&mut self, task: api::PollActivityTaskQueueResponse) -> Option<()> {
        let WorkflowExecution { workflow_id: id, run_id: run } =
            task.workflow_execution.filter(|it| !it.workflow_id.is_empty())?;
        let (key, activity_type) = (WorkflowKey { namespace: task.workflow_namespace, id }, task.activity_type?.name);
        let executions = &mut self.on_run(key.clone(), task.workflow_type?, run.clone()).executions;
        let index = executions.len();
        executions.push(Execution {
            run: run.clone(),
            activity_id: task.activity_id.clone(),
            activity_type: activity_type.clone(),
            has_failed: false,
        });
        self.running.insert(Bytes::copy_from_slice(&task.task_token), (key.clone(), index));
        self.writes.push((key.clone(), Write::Activity { run, activity_id: task.activity_id }));
        self.events.push((Event::ActivityStarts(activity_type), key));
        Some(())
    }
}

pub(crate) fn decode<T: Message + Default>(bytes: Bytes) -> Option<T> {
    T::decode(bytes).ok()
}
