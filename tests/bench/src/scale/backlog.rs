//! Fills a cluster with runs, one write each, and works off those that wait for a worker.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::{Context, ensure};
use proto::temporal::api::{
    command::v1::{Command, CompleteWorkflowExecutionCommandAttributes, command::Attributes},
    common::v1::WorkflowType,
    enums::v1::{CommandType, TaskQueueType, WorkflowIdConflictPolicy},
    workflowservice::v1::{
        DescribeTaskQueueRequest, RespondWorkflowTaskCompletedRequest, StartWorkflowExecutionRequest,
    },
};
use tokio::task::JoinSet;

use crate::{
    load::{connect, input_of},
    replication::NAMESPACE,
    worker::{Client, Target, back_off_if_retryable, queue_named, workflow_poll},
};

/// What a start leaves behind.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// A task that waits for a worker.
    Waiting,
    /// The same, and the timer of a run timeout of thirty days.
    WaitingWithTimer,
    /// A closed run: the start terminates an earlier run of its workflow.
    Closed,
}

/// Adds this many of a kind.
pub(super) async fn fill(address: &str, kind: Kind, count: usize) -> anyhow::Result<()> {
    // The first run of each such workflow closes none.
    let workflows = count.div_ceil(RUNS_PER_WORKFLOW);
    let starts = if kind == Kind::Closed { count + workflows } else { count };
    let (client, mut lanes) = (connect(address).await?, JoinSet::new());
    for lane in 0..LANES {
        let mut client = client.clone();
        lanes.spawn(async move {
            for number in (lane..starts).step_by(LANES) {
                let request = match kind {
                    Kind::Closed => StartWorkflowExecutionRequest {
                        workflow_id_conflict_policy: WorkflowIdConflictPolicy::TerminateExisting.into(),
                        ..request(&format!("closed-{}", number % workflows), number, "closed")
                    },
                    Kind::Waiting | Kind::WaitingWithTimer => StartWorkflowExecutionRequest {
                        workflow_run_timeout: (kind == Kind::WaitingWithTimer).then_some(THIRTY_DAYS),
                        ..request(&format!("waiting-{number}"), number, QUEUE)
                    },
                };
                start(&mut client, request).await?;
            }
            anyhow::Ok(())
        });
    }
    lanes.join_all().await.into_iter().collect()
}

pub(super) fn request(id: &str, number: usize, queue: &str) -> StartWorkflowExecutionRequest {
    StartWorkflowExecutionRequest {
        namespace: NAMESPACE.to_owned(),
        workflow_id: id.to_owned(),
        workflow_type: Some(WorkflowType { name: "bench".to_owned() }),
        task_queue: Some(queue_named(queue)),
        input: Some(input_of(id)),
        identity: "bench".to_owned(),
        request_id: format!("{id} {number}"),
        ..Default::default()
    }
}

pub(super) async fn start(client: &mut Client, request: StartWorkflowExecutionRequest) -> anyhow::Result<()> {
    while let Err(status) = client.start_workflow_execution(request.clone()).await {
        back_off_if_retryable(Err(status)).await.with_context(|| format!("start {}", request.workflow_id))?;
    }
    Ok(())
}

/// The backlog that `DescribeTaskQueue` reports.
pub(super) async fn described(address: &str) -> anyhow::Result<usize> {
    let request = DescribeTaskQueueRequest {
        namespace: NAMESPACE.to_owned(),
        task_queue: Some(queue_named(QUEUE)),
        task_queue_type: TaskQueueType::Workflow.into(),
        report_stats: true,
        ..Default::default()
    };
    let stats = connect(address).await?.describe_task_queue(request).await?.into_inner().stats;
    Ok(stats.map_or(0, |stats| stats.approximate_backlog_count).try_into()?)
}

/// Completes the waiting workflows, and fails if a task arrives twice. Clones share what has arrived.
#[derive(Clone, Default)]
pub(super) struct Workers(Arc<Mutex<BTreeSet<String>>>);

impl Workers {
    pub(super) fn arrived(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Waits for a task, and completes its workflow.
    pub(super) async fn take(&self, client: &mut Client) -> anyhow::Result<()> {
        let place = Target { namespace: NAMESPACE.to_owned(), queue: QUEUE.to_owned() };
        let task = loop {
            match client.poll_workflow_task_queue(workflow_poll(&place)).await.map(tonic::Response::into_inner) {
                Ok(task) if task.task_token.is_empty() => {}
                Ok(task) => break task,
                Err(status) => back_off_if_retryable(Err(status)).await?,
            }
        };
        let id = task.workflow_execution.context("a task has no workflow")?.workflow_id;
        ensure!(self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(id.clone()), "{id} arrived twice");
        let attributes = CompleteWorkflowExecutionCommandAttributes::default();
        let command = Command {
            command_type: CommandType::CompleteWorkflowExecution.into(),
            attributes: Some(Attributes::CompleteWorkflowExecutionCommandAttributes(attributes)),
            ..Default::default()
        };
        let completion = RespondWorkflowTaskCompletedRequest {
            task_token: task.task_token,
            commands: vec![command],
            namespace: place.namespace,
            ..Default::default()
        };
        client.respond_workflow_task_completed(completion).await.with_context(|| format!("complete {id}"))?;
        Ok(())
    }

    /// Takes tasks until this many have arrived.
    pub(super) async fn drain(&self, address: &str, total: usize) -> anyhow::Result<()> {
        let (client, left, mut lanes) = (connect(address).await?, total - self.arrived(), JoinSet::new());
        for lane in 0..LANES {
            let (workers, mut client) = (self.clone(), client.clone());
            lanes.spawn(async move {
                for _ in (lane..left).step_by(LANES) {
                    workers.take(&mut client).await?;
                }
                anyhow::Ok(())
            });
        }
        lanes.join_all().await.into_iter().collect()
    }
}

const QUEUE: &str = "backlog";
const RUNS_PER_WORKFLOW: usize = 1000;
const THIRTY_DAYS: prost_types::Duration = prost_types::Duration { seconds: 30 * 86_400, nanos: 0 };
/// Calls in flight.
const LANES: usize = 200;
