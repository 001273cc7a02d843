//! Parent workflows that start ten children concurrently, and complete when all of them have completed.

use anyhow::{Context, ensure};
use proto::temporal::api::{
    command::v1::{
        Command, CompleteWorkflowExecutionCommandAttributes, StartChildWorkflowExecutionCommandAttributes,
        command::Attributes,
    },
    common::v1::WorkflowType,
    enums::v1::CommandType,
    history::v1::{HistoryEvent, history_event},
    workflowservice::v1::{PollWorkflowTaskQueueResponse, RespondWorkflowTaskCompletedRequest},
};
use tokio::task::JoinSet;

use super::pollers;
use crate::{
    load::{input_of, result, start},
    worker::{Client, Target, queue_named, result_for, workflow_poll},
};

/// Run `parents` parent workflows, ten at a time.
pub(super) async fn run(client: &Client, queue: &str, parents: usize) -> anyhow::Result<()> {
    let place = Target { namespace: "default".to_owned(), queue: queue.to_owned() };
    let mut workers = JoinSet::new();
    pollers(client).for_each(|client| drop(workers.spawn(work(client, place.clone()))));
    let mut drivers = JoinSet::new();
    for (first, client) in pollers(client).enumerate() {
        drivers.spawn(drive(client, place.clone(), (first..parents).step_by(super::POLLERS).collect()));
    }
    while let Some(driven) = drivers.join_next().await {
        driven??;
    }
    ensure!(workers.try_join_next().is_none(), "a worker failed");
    Ok(())
}

async fn drive(mut client: Client, place: Target, numbers: Vec<usize>) -> anyhow::Result<()> {
    for number in numbers {
        let id = format!("{}-parent-{number}", place.queue);
        let run = start(&mut client, &place, &id, input_of(&id)).await?;
        let outcome = result(&mut client, &place, &id, run).await.with_context(|| format!("result of {id}"))?;
        ensure!(outcome == result_for(input_of(&id)), "wrong result of {id}: {outcome:?}");
    }
    Ok(())
}

/// Process the workflow tasks of both parents and children, until the future is dropped.
async fn work(mut client: Client, place: Target) -> anyhow::Result<()> {
    loop {
        let task = client.poll_workflow_task_queue(workflow_poll(&place)).await?.into_inner();
        if !task.task_token.is_empty() {
            client.respond_workflow_task_completed(decide(task, &place)).await?;
        }
    }
}

fn decide(task: PollWorkflowTaskQueueResponse, place: &Target) -> RespondWorkflowTaskCompletedRequest {
    let id = task.workflow_execution.map(|execution| execution.workflow_id).unwrap_or_default();
    let events = task.history.unwrap_or_default().events;
    let has_begun = events.iter().any(begins_child);
    let commands = if id.contains("-child-") {
        vec![complete(&id)]
    } else if !has_begun {
        (0..CHILDREN).map(|number| child(&format!("{id}-child-{number}"), place)).collect()
    } else if events.iter().filter(|event| ends_child(event)).count() == CHILDREN {
        vec![complete(&id)]
    } else {
        Vec::new()
    };
    RespondWorkflowTaskCompletedRequest {
        task_token: task.task_token,
        commands,
        identity: "bench".to_owned(),
        namespace: place.namespace.clone(),
        ..Default::default()
    }
}

fn begins_child(event: &HistoryEvent) -> bool {
    use history_event::Attributes::StartChildWorkflowExecutionInitiatedEventAttributes as Initiated;
    matches!(event.attributes, Some(Initiated(_)))
}

fn ends_child(event: &HistoryEvent) -> bool {
    use history_event::Attributes::ChildWorkflowExecutionCompletedEventAttributes as Completed;
    matches!(event.attributes, Some(Completed(_)))
}

fn complete(id: &str) -> Command {
    let result = Some(result_for(input_of(id)));
    let attributes = CompleteWorkflowExecutionCommandAttributes { result };
    Command {
        command_type: CommandType::CompleteWorkflowExecution.into(),
        attributes: Some(Attributes::CompleteWorkflowExecutionCommandAttributes(attributes)),
        ..Default::default()
    }
}

fn child(id: &str, place: &Target) -> Command {
    let attributes = StartChildWorkflowExecutionCommandAttributes {
        workflow_id: id.to_owned(),
        workflow_type: Some(WorkflowType { name: "bench".to_owned() }),
        task_queue: Some(queue_named(&place.queue)),
        ..Default::default()
    };
    Command {
        command_type: CommandType::StartChildWorkflowExecution.into(),
        attributes: Some(Attributes::StartChildWorkflowExecutionCommandAttributes(attributes)),
        ..Default::default()
    }
}

const CHILDREN: usize = 10;
