//! Three kinds of workflow, with clients and workers that are spread over the frontends of a cluster.
//!
//! The long workflows use sticky queues, as SDKs do. Otherwise each task would carry the whole history.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use anyhow::{bail, ensure};
use clap::ValueEnum;
use proto::temporal::api::{
    command::v1::Command,
    common::v1::{Payloads, WorkflowExecution},
    enums::v1::TaskQueueKind,
    history::v1::{HistoryEvent, history_event::Attributes},
    taskqueue::v1::{StickyExecutionAttributes, TaskQueue},
    workflowservice::v1::{
        GetWorkflowExecutionHistoryRequest, PollWorkflowTaskQueueResponse, RespondWorkflowTaskCompletedRequest,
        SignalWorkflowExecutionRequest,
    },
};
use serde::Serialize;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::{
    load::{self, connect, input_of},
    worker::{self, Client, Target, back_off_if_retryable, result_for},
};

/// What a workflow does.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Workflow {
    /// One activity, with payloads of a few bytes.
    OneActivity,
    /// Fifty activities in sequence, each with an input and a result of 10 KB.
    FiftyActivities,
    /// Waits for 2,000 signals, which ten clients send.
    Signals,
}

impl Workflow {
    fn activities(self) -> usize {
        match self {
            Self::OneActivity => 1,
            Self::FiftyActivities => 50,
            Self::Signals => 0,
        }
    }

    fn signals(self) -> usize {
        if self == Self::Signals { 2_000 } else { 0 }
    }

    /// The input of an activity: JSON records that differ from those of any other.
    fn input(self, id: &str, activity: usize) -> Payloads {
        let (mut text, mut hasher) = (id.to_owned(), DefaultHasher::new());
        while self == Self::FiftyActivities && text.len() < 10_000 {
            (id, activity).hash(&mut hasher);
            let number = hasher.finish();
            text += &format!(r#"{{"item":"{number:016x}","quantity":{},"status":"reserved"}},"#, number % 100);
        }
        input_of(&text)
    }
}

/// The workers of a task queue. They stop when this is dropped.
pub(super) struct Workers {
    state: Arc<State>,
    tasks: JoinSet<Status>,
}

struct State {
    workflow: Workflow,
    place: Target,
    /// The open runs, by workflow ID.
    cache: Mutex<HashMap<String, Progress>>,
    completed: AtomicUsize,
}

/// What a run's history has had so far.
#[derive(Default)]
struct Progress {
    last_event: i64,
    scheduled: usize,
    completed: usize,
    signals: usize,
    result: Payloads,
}

impl Workers {
    /// Starts a worker at each address. Together they have so many pollers of each kind.
    pub(super) async fn start(
        addresses: &[String],
        place: &Target,
        workflow: Workflow,
        pollers: usize,
    ) -> anyhow::Result<Self> {
        let state = Arc::new(State { workflow, place: place.clone(), cache: Mutex::default(), completed: 0.into() });
        let (clients, mut tasks) = (connect_all(addresses).await?, JoinSet::new());
        for (number, client) in clients.iter().enumerate().cycle().take(pollers.max(clients.len())) {
            let sticky = (workflow != Workflow::OneActivity).then(|| TaskQueue {
                name: format!("{}-worker-{number}", place.queue),
                kind: TaskQueueKind::Sticky.into(),
                normal_name: place.queue.clone(),
            });
            for queue in [worker::queue_named(&place.queue)].into_iter().chain(sticky.clone()) {
                tasks.spawn(state.clone().poll(client.clone(), queue, sticky.clone()));
            }
            tasks.spawn(worker::activity_worker(client.clone(), place.clone()));
        }
        Ok(Self { state, tasks })
    }

    /// The workflows that they have completed.
    pub(super) fn completed(&self) -> usize {
        self.state.completed.load(Relaxed)
    }

    /// Runs workflows, so many at a time, and verifies their results.
    pub(super) async fn run(
        &mut self,
        addresses: &[String],
        workflows: usize,
        concurrency: usize,
    ) -> anyhow::Result<()> {
        let (clients, next, mut callers) =
            (connect_all(addresses).await?, Arc::new(AtomicUsize::new(0)), JoinSet::new());
        for caller in 0..concurrency {
            let (mut clients, state, next) = (clients.clone(), self.state.clone(), next.clone());
            clients.rotate_left(caller % addresses.len());
            callers.spawn(async move {
                while let Some(number) = Some(next.fetch_add(1, Relaxed)).filter(|number| *number < workflows) {
                    state.execute(&mut clients, &format!("{}-{number}", state.place.queue)).await?;
                }
                anyhow::Ok(())
            });
        }
        tokio::select! {
            Some(ended) = self.tasks.join_next() => bail!("a worker failed: {}", ended?),
            results = callers.join_all() => results.into_iter().collect(),
        }
    }
}

impl State {
    async fn execute(&self, clients: &mut [Client], id: &str) -> anyhow::Result<()> {
        let run = load::start(&mut clients[0], &self.place, id, input_of(id)).await?;
        let (signals, mut senders) = (self.workflow.signals(), JoinSet::new());
        for (first, client) in clients.iter().cycle().take(SIGNAL_SENDERS.min(signals)).enumerate() {
            let numbers = (first..signals).step_by(SIGNAL_SENDERS);
            senders.spawn(signal(client.clone(), self.place.namespace.clone(), id.to_owned(), numbers));
        }
        senders.join_all().await.into_iter().collect::<Result<(), _>>()?;
        let expected = match self.workflow.activities() {
            0 => input_of(id),
            last => result_for(self.workflow.input(id, last)),
        };
        ensure!(load::result(&mut clients[0], &self.place, id, run).await? == expected, "wrong result of {id}");
        Ok(())
    }

    /// Returns only on an error that SDKs do not survive.
    async fn poll(self: Arc<Self>, mut client: Client, queue: TaskQueue, sticky: Option<TaskQueue>) -> Status {
        loop {
            let mut poll = worker::workflow_poll(&self.place);
            poll.get_mut().task_queue = Some(queue.clone());
            let outcome = match client.poll_workflow_task_queue(poll).await.map(tonic::Response::into_inner) {
                Ok(task) if task.task_token.is_empty() => continue,
                Ok(task) => self.handle(&mut client, task, sticky.clone()).await,
                Err(status) => Err(status),
            };
            match back_off_if_retryable(outcome).await {
                Err(status) if status.code() != Code::NotFound => return status,
                _ => {}
            }
        }
    }

    async fn handle(
        &self,
        client: &mut Client,
        task: PollWorkflowTaskQueueResponse,
        sticky: Option<TaskQueue>,
    ) -> Result<(), Status> {
        let (execution, namespace) = (task.workflow_execution.unwrap_or_default(), self.place.namespace.clone());
        let (mut events, mut next_page_token) = (task.history.unwrap_or_default().events, task.next_page_token);
        while !next_page_token.is_empty() {
            let (namespace, execution) = (namespace.clone(), Some(execution.clone()));
            let request =
                GetWorkflowExecutionHistoryRequest { namespace, execution, next_page_token, ..Default::default() };
            let page = client.get_workflow_execution_history(request).await?.into_inner();
            events.extend(page.history.unwrap_or_default().events);
            next_page_token = page.next_page_token;
        }
        let (command, is_last) = self.decide(&execution.workflow_id, events);
        let request = RespondWorkflowTaskCompletedRequest {
            task_token: task.task_token,
            commands: Vec::from_iter(command),
            identity: "bench".into(),
            namespace,
            sticky_attributes: sticky.map(|queue| StickyExecutionAttributes {
                worker_task_queue: Some(queue),
                schedule_to_start_timeout: Some(prost_types::Duration { seconds: 5, nanos: 0 }),
            }),
            ..Default::default()
        };
        while let Err(status) = client.respond_workflow_task_completed(request.clone()).await {
            back_off_if_retryable(Err(status)).await?;
        }
        if is_last {
            self.cache.lock().expect("no panic here").remove(&execution.workflow_id);
            self.completed.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    /// The next command, and whether it completes the workflow.
    fn decide(&self, id: &str, events: Vec<HistoryEvent>) -> (Option<Command>, bool) {
        let mut cache = self.cache.lock().expect("no panic here");
        let run = cache.entry(id.into()).or_default();
        events.into_iter().for_each(|event| run.apply(event));
        if run.completed < run.scheduled || run.signals < self.workflow.signals() {
            (None, false)
        } else if run.completed < self.workflow.activities() {
            let next = run.completed + 1;
            (Some(worker::schedule_activity(next, Some(self.workflow.input(id, next)), &self.place)), false)
        } else {
            (Some(worker::complete_workflow(run.result.clone())), true)
        }
    }
}

impl Progress {
    fn apply(&mut self, event: HistoryEvent) {
        match event.attributes.filter(|_| self.last_event < event.event_id) {
            Some(Attributes::ActivityTaskScheduledEventAttributes(_)) => self.scheduled += 1,
            Some(Attributes::ActivityTaskCompletedEventAttributes(completed)) => {
                self.completed += 1;
                self.result = completed.result.unwrap_or_default();
            }
            Some(Attributes::WorkflowExecutionSignaledEventAttributes(signaled)) => {
                self.signals += 1;
                self.result = signaled.input.unwrap_or_default();
            }
            _ => return,
        }
        self.last_event = event.event_id;
    }
}

async fn signal(
    mut client: Client,
    namespace: String,
    id: String,
    numbers: impl Iterator<Item = usize>,
) -> Result<(), Status> {
    for number in numbers {
        let request = SignalWorkflowExecutionRequest {
            namespace: namespace.clone(),
            workflow_execution: Some(WorkflowExecution { workflow_id: id.clone(), run_id: String::new() }),
            signal_name: "add".into(),
            input: Some(input_of(&id)),
            request_id: format!("{id}-{number}"),
            ..Default::default()
        };
        while let Err(status) = client.signal_workflow_execution(request.clone()).await {
            back_off_if_retryable(Err(status)).await?;
        }
    }
    Ok(())
}

/// A connection to each address.
pub(super) async fn connect_all(addresses: &[String]) -> anyhow::Result<Vec<Client>> {
    let mut clients = Vec::new();
    for address in addresses {
        clients.push(connect(address).await?);
    }
    Ok(clients)
}

const SIGNAL_SENDERS: usize = 10;
