//! Runs that each handle a hundred sequential updates.

use anyhow::ensure;
use prost_types::Any;
use proto::temporal::api::{
    command::v1::{Command, ProtocolMessageCommandAttributes, command::Attributes},
    common::v1::WorkflowExecution,
    enums::v1::{CommandType, TaskQueueKind, UpdateWorkflowExecutionLifecycleStage},
    protocol::v1::Message,
    taskqueue::v1::{StickyExecutionAttributes, TaskQueue},
    update::v1::{Acceptance, Input, Meta, Outcome, Request, Response, WaitPolicy, outcome::Value},
    workflowservice::v1::{
        PollWorkflowTaskQueueResponse, RespondWorkflowTaskCompletedRequest, TerminateWorkflowExecutionRequest,
        UpdateWorkflowExecutionRequest,
    },
};
use tokio::task::JoinSet;

use super::pollers;
use crate::{
    load::{input_of, start},
    worker::{Client, Target, queue_named, result_for, with_deadline, workflow_poll},
};

/// Updates per run.
pub(super) const UPDATES_PER_RUN: usize = 100;

/// Update `runs` runs concurrently.
pub(super) async fn run(client: &Client, queue: &str, runs: usize) -> anyhow::Result<()> {
    let place = Target { namespace: "default".to_owned(), queue: queue.to_owned() };
    let mut workers = JoinSet::new();
    for client in pollers(client) {
        workers.spawn(work(client.clone(), queue_named(queue), place.clone()));
        // Like an SDK, the worker caches the run and receives its next tasks on a sticky queue, without the history.
        workers.spawn(work(client, sticky(queue), place.clone()));
    }
    let mut drivers = JoinSet::new();
    for number in 0..runs {
        drivers.spawn(drive(client.clone(), place.clone(), format!("{queue}-{number}")));
    }
    while let Some(driven) = drivers.join_next().await {
        driven??;
    }
    ensure!(workers.try_join_next().is_none(), "a worker failed");
    Ok(())
}

fn sticky(normal: &str) -> TaskQueue {
    TaskQueue { name: format!("{normal}-sticky"), kind: TaskQueueKind::Sticky.into(), normal_name: normal.into() }
}

async fn drive(mut client: Client, place: Target, id: String) -> anyhow::Result<()> {
    start(&mut client, &place, &id, input_of(&id)).await?;
    let execution = Some(WorkflowExecution { workflow_id: id.clone(), run_id: String::new() });
    for number in 0..UPDATES_PER_RUN {
        let meta = Meta { update_id: format!("{id}-{number}"), identity: "bench".to_owned() };
        let input = Input { name: "add".to_owned(), args: Some(input_of(&meta.update_id)), ..Default::default() };
        let stage = UpdateWorkflowExecutionLifecycleStage::Completed.into();
        let expected = Value::Success(result_for(input_of(&meta.update_id)));
        let request = UpdateWorkflowExecutionRequest {
            namespace: place.namespace.clone(),
            workflow_execution: execution.clone(),
            wait_policy: Some(WaitPolicy { lifecycle_stage: stage }),
            request: Some(Request { meta: Some(meta), input: Some(input), ..Default::default() }),
            ..Default::default()
        };
        let response = client.update_workflow_execution(with_deadline(request)).await?.into_inner();
        let value = response.outcome.and_then(|outcome| outcome.value);
        ensure!(value.as_ref() == Some(&expected), "wrong outcome of update {number} of {id}: {value:?}");
    }
    let end = TerminateWorkflowExecutionRequest {
        namespace: place.namespace,
        workflow_execution: execution,
        ..Default::default()
    };
    client.terminate_workflow_execution(end).await?;
    Ok(())
}

/// Accept and complete each update in the task that delivers it, until the future is dropped.
async fn work(mut client: Client, polls: TaskQueue, place: Target) -> anyhow::Result<()> {
    loop {
        let mut poll = workflow_poll(&place);
        poll.get_mut().task_queue = Some(polls.clone());
        let task = client.poll_workflow_task_queue(poll).await?.into_inner();
        if !task.task_token.is_empty() {
            client.respond_workflow_task_completed(answer(task, &place)?).await?;
        }
    }
}

fn answer(task: PollWorkflowTaskQueueResponse, place: &Target) -> anyhow::Result<RespondWorkflowTaskCompletedRequest> {
    let mut messages = Vec::new();
    for message in task.messages {
        let id = message.protocol_instance_id;
        let request = message.body.unwrap_or_default().to_msg::<Request>()?;
        let accepted = Acceptance {
            accepted_request_message_id: message.id,
            accepted_request_sequencing_event_id: task.started_event_id - 1,
            accepted_request: Some(request.clone()),
        };
        let result = result_for(request.input.and_then(|input| input.args).unwrap_or_default());
        let outcome = Some(Outcome { value: Some(Value::Success(result)) });
        let completed = Response { meta: request.meta, outcome };
        for (what, body) in [("accepted", Any::from_msg(&accepted)?), ("completed", Any::from_msg(&completed)?)] {
            messages.push(Message {
                id: format!("{id}/{what}"),
                protocol_instance_id: id.clone(),
                body: Some(body),
                ..Default::default()
            });
        }
    }
    let sticky = StickyExecutionAttributes {
        worker_task_queue: Some(sticky(&place.queue)),
        schedule_to_start_timeout: Some(prost_types::Duration { seconds: 10, nanos: 0 }),
    };
    Ok(RespondWorkflowTaskCompletedRequest {
        task_token: task.task_token,
        commands: messages.iter().map(message_command).collect(),
        messages,
        identity: "bench".to_owned(),
        sticky_attributes: Some(sticky),
        namespace: place.namespace.clone(),
        ..Default::default()
    })
}

/// The command that marks where a protocol message takes effect.
fn message_command(message: &Message) -> Command {
    let attributes = ProtocolMessageCommandAttributes { message_id: message.id.clone() };
    Command {
        command_type: CommandType::ProtocolMessage.into(),
        attributes: Some(Attributes::ProtocolMessageCommandAttributes(attributes)),
        ..Default::default()
    }
}
