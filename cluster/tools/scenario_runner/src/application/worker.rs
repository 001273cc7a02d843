//! The workers of the built-in workflow. They have no cache, and no fault strikes them.

use std::{collections::BTreeMap, time::Duration};

use futures_util::FutureExt;
use prost::Name;
use prost_types::Any;
use proto::temporal::api::{
    command::v1::{ProtocolMessageCommandAttributes, command::Attributes as Of},
    enums::v1::{CommandType, QueryResultType},
    history::v1::{HistoryEvent, history_event::Attributes},
    protocol::v1::{Message, message::SequencingId},
    query::v1::WorkflowQueryResult,
    update::v1 as update,
    workflowservice::v1 as api,
};
use scenario::Instruction;
use tokio::time::sleep;

use super::{
    nexus,
    workflow::{self, NAME, Progress},
};
use crate::{
    client::{Client, is_retryable},
    context::Context,
    shared::RETRY_INTERVAL,
    traffic::WorkflowKey,
};

#[derive(Clone)]
struct Worker {
    context: Context,
    client: Client,
    namespace: String,
}

/// Starts workers in each namespace that has built-in workflows.
pub(crate) fn start(context: &Context) {
    let scenario = &context.scenario;
    let routes = scenario
        .workers
        .iter()
        .map(|cluster| Some(cluster.as_str()))
        .chain(scenario.workers.is_empty().then_some(None));
    for namespace in
        scenario.deployment.namespace_names().filter(|name| scenario.workflows().any(|(it, _)| it == *name))
    {
        let tasks_per_second: f64 = scenario
            .load
            .iter()
            .filter(|it| it.namespace == namespace)
            .map(|it| it.rate * (1 + it.steps.len()) as f64)
            .sum();
        let pollers = ((tasks_per_second / TASKS_PER_POLLER) as usize).clamp(2, MAX_POLLERS);
        for via in routes.clone().flat_map(|via| std::iter::repeat_n(via, pollers)) {
            let worker = Worker {
                context: context.clone(),
                client: Client::application(&context.gateway, via),
                namespace: namespace.into(),
            };
            context.spawn(worker.clone().poll_workflow_tasks().boxed());
            if nexus::is_used(scenario, namespace) {
                context.spawn(worker.clone().poll_nexus_tasks().boxed());
            }
            context.spawn(worker.poll_activities().boxed());
        }
    }
}

impl Worker {
    async fn poll_workflow_tasks(self) {
        let request = api::PollWorkflowTaskQueueRequest {
            namespace: self.namespace.clone(),
            task_queue: workflow::task_queue(),
            identity: NAME.into(),
            ..Default::default()
        };
        loop {
            match self.client.call::<_, api::PollWorkflowTaskQueueResponse>(&request).await {
                Ok(task) if !task.task_token.is_empty() => self.context.spawn(self.clone().decide(task).boxed()),
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn poll_activities(self) {
        let request = api::PollActivityTaskQueueRequest {
            namespace: self.namespace.clone(),
            task_queue: workflow::task_queue(),
            identity: NAME.into(),
            ..Default::default()
        };
        loop {
            match self.client.call::<_, api::PollActivityTaskQueueResponse>(&request).await {
                Ok(task) if !task.task_token.is_empty() => self.context.spawn(self.clone().execute(task).boxed()),
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn poll_nexus_tasks(self) {
        let request = api::PollNexusTaskQueueRequest {
            namespace: self.namespace.clone(),
            task_queue: workflow::task_queue(),
            identity: NAME.into(),
            ..Default::default()
        };
        loop {
            match self.client.call::<_, api::PollNexusTaskQueueResponse>(&request).await {
                Ok(task) if !task.task_token.is_empty() => self.context.spawn(self.clone().handle(task).boxed()),
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn handle(self, task: api::PollNexusTaskQueueResponse) {
        let Some(response) = nexus::handle(&self.client, &self.namespace, task.request.unwrap_or_default()).await
        else {
            return;
        };
        self.respond(&api::RespondNexusTaskCompletedRequest {
            namespace: self.namespace.clone(),
            task_token: task.task_token,
            response: Some(response),
            identity: NAME.into(),
            ..Default::default()
        })
        .await;
    }

    async fn decide(self, task: api::PollWorkflowTaskQueueResponse) {
        let (execution, mut events) =
            (task.workflow_execution.unwrap_or_default(), task.history.unwrap_or_default().events);
        let (namespace, task_token) = (self.namespace.clone(), task.task_token);
        let key = WorkflowKey { namespace: namespace.clone(), id: execution.workflow_id };
        if !task.next_page_token.is_empty() {
            // Otherwise the task times out.
            let Ok(more) = self.client.history(&key, &execution.run_id, task.next_page_token).await else { return };
            events.extend(more);
        }
        let (answered, answer) = (QueryResultType::Answered.into(), workflow::answer(&events));
        if task.query.is_some() {
            return self
                .respond(&api::RespondQueryTaskCompletedRequest {
                    namespace,
                    task_token,
                    completed_type: answered,
                    query_result: answer,
                    ..Default::default()
                })
                .await;
        }
        if let Some(takes) = workflow::task_time(&events) {
            sleep(takes).await;
        }
        let updates = new_updates(&events, task.messages);
        let progress = workflow::replay(&key, &events, updates.len());
        let messages =
            Vec::from_iter(updates.into_iter().flat_map(|(id, acceptance)| accept_and_complete(&id, &acceptance)));
        let refer = |it: &Message| {
            Of::ProtocolMessageCommandAttributes(ProtocolMessageCommandAttributes { message_id: it.id.clone() })
        };
        let mut commands =
            Vec::from_iter(messages.iter().map(|it| workflow::new_command(CommandType::ProtocolMessage, refer(it))));
        if let Progress::Next(command) = progress {
            commands.push(*command);
        }
        let result = WorkflowQueryResult { result_type: answered, answer, ..Default::default() };
        let query_results = task.queries.into_keys().map(|id| (id, result.clone())).collect();
        self.respond(&api::RespondWorkflowTaskCompletedRequest {
            namespace,
            task_token,
            commands,
            messages,
            query_results,
            identity: NAME.into(),
            ..Default::default()
        })
        .await;
    }

    async fn execute(self, task: api::PollActivityTaskQueueResponse) {
        if let Ok(Instruction::Activity(_, takes)) = workflow::text(task.input.as_ref()).parse() {
            sleep(takes).await;
        }
        self.respond(&api::RespondActivityTaskCompletedRequest {
            namespace: self.namespace.clone(),
            task_token: task.task_token,
            identity: NAME.into(),
            ..Default::default()
        })
        .await;
    }

    async fn respond(&self, request: &impl Name) {
        for attempt in 1..=MAX_ATTEMPTS {
            if !self.client.execute(request).await.is_err_and(|status| is_retryable(&status)) {
                return;
            }
            sleep(BACKOFF * attempt).await;
        }
    }
}

/// The updates that wait for their acceptance, by ID. A reapplied one is in the history, and any other in a message.
fn new_updates(events: &[HistoryEvent], messages: Vec<Message>) -> BTreeMap<String, update::Acceptance> {
    let mut updates = BTreeMap::new();
    for event in events {
        match &event.attributes {
            Some(Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it)) => {
                let id = it.request.clone().and_then(|it| it.meta).unwrap_or_default().update_id;
                let acceptance = update::Acceptance {
                    accepted_request_message_id: format!("{id}/request"),
                    accepted_request_sequencing_event_id: event.event_id,
                    accepted_request: None,
                };
                updates.insert(id, acceptance);
            }
            Some(Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it)) => {
                drop(updates.remove(&it.protocol_instance_id))
            }
            _ => {}
        }
    }
    for message in messages {
        let Some(SequencingId::EventId(event)) = message.sequencing_id else { continue };
        let acceptance = update::Acceptance {
            accepted_request_message_id: message.id,
            accepted_request_sequencing_event_id: event,
            accepted_request: message.body.and_then(|it| prost::Message::decode(&*it.value).ok()),
        };
        updates.insert(message.protocol_instance_id, acceptance);
    }
    updates
}

fn accept_and_complete(id: &str, acceptance: &update::Acceptance) -> [Message; 2] {
    let response = update::Response {
        meta: Some(update::Meta { update_id: id.into(), identity: NAME.into() }),
        outcome: Some(update::Outcome { value: Some(update::outcome::Value::Success(Default::default())) }),
    };
    [("accept", Any::from_msg(acceptance)), ("complete", Any::from_msg(&response))].map(|(kind, body)| Message {
        id: format!("{id}/{kind}"),
        protocol_instance_id: id.into(),
        body: body.ok(),
        sequencing_id: None,
    })
}

/// Per second. A poll that is forwarded, or waits for a synchronous replica, takes a round trip between regions.
const TASKS_PER_POLLER: f64 = 3.0;
const MAX_POLLERS: usize = 200;
const MAX_ATTEMPTS: u32 = 15;
const BACKOFF: Duration = Duration::from_millis(100);
