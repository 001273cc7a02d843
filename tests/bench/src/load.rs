//! The load generator: runs a number of workflows at a fixed concurrency, and verifies each result.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use proto::temporal::api::{
    common::v1::{Payload, Payloads, WorkflowExecution, WorkflowType},
    enums::v1::HistoryEventFilterType,
    history::v1::history_event::Attributes,
    workflowservice::v1::{GetWorkflowExecutionHistoryRequest, StartWorkflowExecutionRequest},
};
use tokio::task::JoinSet;
use tonic::{Request, service::interceptor::InterceptedService, transport::Channel};

use crate::worker::{self, Bearer, Client, Target, queue_named, result_for};

/// The parameters of a load.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    /// The namespace and task queue. The queue name is also the prefix of the workflow IDs.
    pub(crate) place: Target,
    /// Total number of workflows.
    pub(crate) workflows: usize,
    /// Number of concurrent workflows.
    pub(crate) concurrency: usize,
}

/// The timings of a completed load.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// Time from the first start to the last result.
    pub(crate) elapsed: Duration,
    /// Time from each start request to its result, sorted.
    pub(crate) latencies: Vec<Duration>,
}

/// The given percentile of sorted durations.
pub(crate) fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let index = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(index).copied().unwrap_or_default()
}

impl Load {
    /// Run the load against the server at `address`.
    pub(crate) async fn run(&self, address: &str) -> anyhow::Result<Outcome> {
        self.run_as(address, None).await
    }

    /// Run the load with an optional token.
    pub(crate) async fn run_as(&self, address: &str, token: Option<&str>) -> anyhow::Result<Outcome> {
        // As in production, the application and the two workers each have their own connection.
        let client = connect_as(address, token).await?;
        let [workflow, activity] = [connect_as(address, token).await?, connect_as(address, token).await?];
        let mut workers = worker::start(&workflow, &activity, &self.place, self.concurrency);
        let next = Arc::new(AtomicUsize::new(0));
        let started = Instant::now();
        let mut drivers = JoinSet::new();
        for _ in 0..self.concurrency {
            drivers.spawn(drive(client.clone(), self.clone(), Arc::clone(&next)));
        }
        let mut latencies = Vec::with_capacity(self.workflows);
        loop {
            tokio::select! {
                Some(ended) = workers.join_next() => bail!("a worker failed: {}", ended?),
                driven = drivers.join_next() => match driven {
                    Some(driven) => latencies.extend(driven??),
                    None => break,
                },
            }
        }
        let elapsed = started.elapsed();
        latencies.sort_unstable();
        ensure!(latencies.len() == self.workflows, "{} of {} workflows", latencies.len(), self.workflows);
        Ok(Outcome { elapsed, latencies })
    }
}

/// Run workflows sequentially until none are left.
async fn drive(mut client: Client, load: Load, next: Arc<AtomicUsize>) -> anyhow::Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if load.workflows <= number {
            return Ok(latencies);
        }
        let started = Instant::now();
        let id = format!("{}-{number}", load.place.queue);
        let input = input_of(&id);
        let run_id =
            start(&mut client, &load.place, &id, input.clone()).await.with_context(|| format!("start {id}"))?;
        let result = result(&mut client, &load.place, &id, run_id).await.with_context(|| format!("result of {id}"))?;
        ensure!(result == result_for(input), "wrong result of {id}: {result:?}");
        latencies.push(started.elapsed());
    }
}

pub(crate) fn start_request(place: &Target, id: &str, input: Payloads) -> StartWorkflowExecutionRequest {
    StartWorkflowExecutionRequest {
        namespace: place.namespace.clone(),
        workflow_id: id.to_owned(),
        workflow_type: Some(WorkflowType { name: "bench".to_owned() }),
        task_queue: Some(queue_named(&place.queue)),
        input: Some(input),
        identity: "bench".to_owned(),
        request_id: id.to_owned(),
        ..Default::default()
    }
}

pub(crate) async fn start(client: &mut Client, place: &Target, id: &str, input: Payloads) -> anyhow::Result<String> {
    let request = start_request(place, id, input);
    loop {
        match client.start_workflow_execution(request.clone()).await {
            Ok(response) => return Ok(response.into_inner().run_id),
            Err(status) => worker::back_off_if_retryable(Err(status)).await?,
        }
    }
}

/// Wait for the result as the SDKs do, by polling for the close event.
pub(crate) async fn result(client: &mut Client, place: &Target, id: &str, run_id: String) -> anyhow::Result<Payloads> {
    let mut request = GetWorkflowExecutionHistoryRequest {
        namespace: place.namespace.clone(),
        execution: Some(WorkflowExecution { workflow_id: id.to_owned(), run_id }),
        wait_new_event: true,
        history_event_filter_type: HistoryEventFilterType::CloseEvent.into(),
        ..Default::default()
    };
    loop {
        let mut call = Request::new(request.clone());
        call.set_timeout(Duration::from_secs(30));
        let response = match client.get_workflow_execution_history(call).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                worker::back_off_if_retryable(Err(status)).await?;
                continue;
            }
        };
        match response.history.unwrap_or_default().events.pop().and_then(|event| event.attributes) {
            Some(Attributes::WorkflowExecutionCompletedEventAttributes(completed)) => {
                return Ok(completed.result.unwrap_or_default());
            }
            Some(other) => bail!("the workflow ended with {other:?}"),
            None => request.next_page_token = response.next_page_token,
        }
    }
}

pub(crate) fn input_of(id: &str) -> Payloads {
    let metadata = [("encoding".to_owned(), "binary/plain".into())].into();
    Payloads { payloads: vec![Payload { metadata, data: id.to_owned().into(), ..Default::default() }] }
}

pub(crate) async fn connect(address: &str) -> anyhow::Result<Client> {
    connect_as(address, None).await
}

/// Connect, and send the token with every call.
pub(crate) async fn connect_as(address: &str, token: Option<&str>) -> anyhow::Result<Client> {
    let channel = Channel::from_shared(format!("http://{address}"))?.connect().await.context("connect")?;
    let header = token.map(|token| format!("Bearer {token}").parse()).transpose().context("a token")?;
    Ok(Client::new(InterceptedService::new(channel, Bearer(header))))
}
