//! A raw gRPC worker. Its workflow schedules one activity, then completes with the activity's result.

use std::time::Duration;

use proto::temporal::api::{
    command::v1::{
        Command, CompleteWorkflowExecutionCommandAttributes, ScheduleActivityTaskCommandAttributes, command::Attributes,
    },
    common::v1::{ActivityType, Payload, Payloads},
    enums::v1::CommandType,
    history::v1::{HistoryEvent, history_event},
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        PollActivityTaskQueueRequest, PollActivityTaskQueueResponse, PollWorkflowTaskQueueRequest,
        PollWorkflowTaskQueueResponse, RespondActivityTaskCompletedRequest, RespondWorkflowTaskCompletedRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use tokio::task::JoinSet;
use tonic::{
    Request, Status,
    metadata::{Ascii, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use crate::replication::RETRIED;

/// The long-poll timeout that SDKs use.
const POLL_TIMEOUT: Duration = Duration::from_secs(70);

/// A client with its own connection.
pub(crate) type Client = WorkflowServiceClient<InterceptedService<Channel, Bearer>>;

/// Adds a token to calls, if there is one.
#[derive(Clone, Debug)]
pub(crate) struct Bearer(pub(crate) Option<MetadataValue<Ascii>>);

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = &self.0 {
            request.metadata_mut().insert("authorization", token.clone());
        }
        Ok(request)
    }
}

/// The namespace and task queue that workers poll.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) namespace: String,
    pub(crate) queue: String,
}

/// Start `pollers` pollers each for workflow tasks and activity tasks. They run until the set is dropped.
pub(crate) fn start(workflow: &Client, activity: &Client, place: &Target, pollers: usize) -> JoinSet<Status> {
    let mut workers = JoinSet::new();
    for _ in 0..pollers {
        workers.spawn(workflow_worker(workflow.clone(), place.clone()));
        workers.spawn(activity_worker(activity.clone(), place.clone()));
    }
    workers
}

/// A poll for a workflow task.
pub(crate) fn workflow_poll(place: &Target) -> Request<PollWorkflowTaskQueueRequest> {
    with_deadline(PollWorkflowTaskQueueRequest {
        namespace: place.namespace.clone(),
        task_queue: Some(queue_named(&place.queue)),
        identity: "bench".to_owned(),
        ..Default::default()
    })
}

/// A poll for an activity task.
pub(crate) fn activity_poll(place: &Target) -> Request<PollActivityTaskQueueRequest> {
    with_deadline(PollActivityTaskQueueRequest {
        namespace: place.namespace.clone(),
        task_queue: Some(queue_named(&place.queue)),
        identity: "bench".to_owned(),
        ..Default::default()
    })
}

/// Returns only on a non-retryable error.
async fn workflow_worker(mut client: Client, place: Target) -> Status {
    loop {
        let outcome =
            match client.poll_workflow_task_queue(workflow_poll(&place)).await.map(tonic::Response::into_inner) {
                Ok(task) if task.task_token.is_empty() => continue,
                Ok(task) => client.respond_workflow_task_completed(decide(task, &place)).await.map(drop),
                Err(status) => Err(status),
            };
        if let Err(status) = back_off_if_retryable(outcome).await {
            return status;
        }
    }
}

/// Returns only on a non-retryable error.
pub(crate) async fn activity_worker(mut client: Client, place: Target) -> Status {
    loop {
        let outcome =
            match client.poll_activity_task_queue(activity_poll(&place)).await.map(tonic::Response::into_inner) {
                Ok(task) if task.task_token.is_empty() => continue,
                Ok(task) => client.respond_activity_task_completed(work(task, &place)).await.map(drop),
                Err(status) => Err(status),
            };
        if let Err(status) = back_off_if_retryable(outcome).await {
            return status;
        }
    }
}

/// Schedule one activity with the workflow's input, then complete the workflow with the activity's result.
pub(crate) fn decide(task: PollWorkflowTaskQueueResponse, place: &Target) -> RespondWorkflowTaskCompletedRequest {
    let events = task.history.unwrap_or_default().events;
    let command = match events.iter().rev().find_map(activity_result) {
        Some(result) => complete_workflow(result),
        None => schedule_activity(1, events.iter().find_map(workflow_input), place),
    };
    RespondWorkflowTaskCompletedRequest {
        task_token: task.task_token,
        commands: vec![command],
        identity: "bench".to_owned(),
        namespace: place.namespace.clone(),
        ..Default::default()
    }
}

pub(crate) fn schedule_activity(number: usize, input: Option<Payloads>, place: &Target) -> Command {
    Command {
        command_type: CommandType::ScheduleActivityTask.into(),
        attributes: Some(Attributes::ScheduleActivityTaskCommandAttributes(ScheduleActivityTaskCommandAttributes {
            activity_id: number.to_string(),
            activity_type: Some(ActivityType { name: "work".to_owned() }),
            task_queue: Some(queue_named(&place.queue)),
            input,
            start_to_close_timeout: Some(prost_types::Duration { seconds: 60, nanos: 0 }),
            ..Default::default()
        })),
        ..Default::default()
    }
}

pub(crate) fn complete_workflow(result: Payloads) -> Command {
    Command {
        command_type: CommandType::CompleteWorkflowExecution.into(),
        attributes: Some(Attributes::CompleteWorkflowExecutionCommandAttributes(
            CompleteWorkflowExecutionCommandAttributes { result: Some(result) },
        )),
        ..Default::default()
    }
}

pub(crate) fn work(task: PollActivityTaskQueueResponse, place: &Target) -> RespondActivityTaskCompletedRequest {
    RespondActivityTaskCompletedRequest {
        task_token: task.task_token,
        result: task.input.map(result_for),
        identity: "bench".to_owned(),
        namespace: place.namespace.clone(),
        ..Default::default()
    }
}

/// The activity's result: the input payloads, each with a suffix appended to its data.
pub(crate) fn result_for(input: Payloads) -> Payloads {
    let mark = |payload: Payload| Payload { data: [&payload.data[..], b" done"].concat().into(), ..payload };
    Payloads { payloads: input.payloads.into_iter().map(mark).collect() }
}

fn workflow_input(event: &HistoryEvent) -> Option<Payloads> {
    match event.attributes.as_ref()? {
        history_event::Attributes::WorkflowExecutionStartedEventAttributes(started) => started.input.clone(),
        _ => None,
    }
}

fn activity_result(event: &HistoryEvent) -> Option<Payloads> {
    match event.attributes.as_ref()? {
        history_event::Attributes::ActivityTaskCompletedEventAttributes(completed) => completed.result.clone(),
        _ => None,
    }
}

/// A normal queue.
pub(crate) fn queue_named(name: &str) -> TaskQueue {
    TaskQueue { name: name.to_owned(), ..Default::default() }
}

pub(crate) fn with_deadline<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(POLL_TIMEOUT);
    request
}

/// Back off after an error that SDKs retry; return any other error.
pub(crate) async fn back_off_if_retryable(outcome: Result<(), Status>) -> Result<(), Status> {
    use tonic::Code::{Cancelled, DeadlineExceeded};
    match outcome {
        Err(status) if [Cancelled, DeadlineExceeded].contains(&status.code()) || RETRIED.contains(&status.code()) => {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(())
        }
        otherwise => otherwise,
    }
}
