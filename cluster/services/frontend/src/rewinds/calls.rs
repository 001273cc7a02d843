//! The calls that a rewind makes, as a client would. They reach a workflow on any host and in any share.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use prost::Message;
use proto::{
    meridian::rewind::v1::{Rewind, WorkflowPlan, WorkflowRewind},
    temporal::api::{common::v1::WorkflowExecution, enums::v1::WorkflowExecutionStatus, workflowservice::v1 as api},
};
use replicator::{batch, namespace::Namespace, time::Timestamp};
use tokio::{sync::Semaphore, time::sleep};
use tonic::Status;

use crate::{
    batch_request::{rewind_query, selects_status},
    batch_setback::{Setback, TROUBLE_PATIENCE},
    errors::Error,
    frontend::Frontend,
};

/// A rewind that is being planned or carried out.
pub(super) struct Rewinder<'a> {
    pub(super) frontend: &'a Frontend,
    pub(super) namespace: &'a Arc<Namespace>,
    pub(super) rewind: &'a Rewind,
    /// When the plan or the job began. What has happened since then selects no workflow.
    pub(super) until: Timestamp,
    /// The rewind as a shard needs it: without the query, and with the exclusions that the query implies.
    for_shards: Rewind,
    /// The KiB that the shards may use for its calls.
    memory: Semaphore,
}

/// Why a call has failed.
#[derive(Debug)]
pub(super) enum Problem {
    /// A failover, an outage or overload. The page is repeated.
    Transient(Error),
    /// The refusal concerns the workflow.
    Refused(Box<Status>),
}

/// Who changes the workflows, and why.
#[derive(Clone, Copy)]
pub(super) struct Author<'a> {
    pub(super) identity: &'a str,
    pub(super) reason: &'a str,
}

impl<'a> Rewinder<'a> {
    pub(super) fn new(
        frontend: &'a Frontend,
        namespace: &'a Arc<Namespace>,
        rewind: &'a Rewind,
        until: Timestamp,
    ) -> Result<Self, Error> {
        let condition = rewind_query(namespace, rewind, until)?.condition;
        let selects = |status| condition.as_ref().is_some_and(|condition| selects_status(condition, status));
        let for_shards = Rewind {
            query: String::new(),
            excludes_cancellations: rewind.excludes_cancellations || selects(WorkflowExecutionStatus::Canceled),
            excludes_terminations: rewind.excludes_terminations || selects(WorkflowExecutionStatus::Terminated),
            excludes_pauses: rewind.excludes_pauses || selects(WorkflowExecutionStatus::Paused),
            ..rewind.clone()
        };
        Ok(Self { frontend, namespace, rewind, until, for_shards, memory: Semaphore::new(MEMORY_KIB as usize) })
    }

    pub(super) fn to(&self) -> Timestamp {
        self.rewind.to.map_or(Timestamp::ZERO, Timestamp::from)
    }

    /// The request about the chain of a run or, with an empty `run_id`, about the current chain.
    pub(super) fn request(&self, workflow_id: &str, run_id: &str, to: Timestamp) -> WorkflowRewind {
        WorkflowRewind {
            namespace: self.namespace.name.clone(),
            execution: Some(execution(workflow_id, run_id)),
            rewind: Some(Rewind { to: Some(to.into()), ..self.for_shards.clone() }),
            ..WorkflowRewind::default()
        }
    }

    /// `None` if the chain is not stored.
    pub(super) async fn plan(&self, request: WorkflowRewind) -> Result<Option<WorkflowPlan>, Problem> {
        let _memory = self.memory.acquire_many(PLAN_KIB).await;
        self.call("PlanWorkflowRewind", request).await
    }

    /// `memory_bytes` are those of its plan.
    pub(super) async fn reset(&self, request: WorkflowRewind, memory_bytes: i64) -> Result<(), Problem> {
        let kib = u32::try_from(memory_bytes >> 10).unwrap_or(MEMORY_KIB);
        let _memory = self.memory.acquire_many(kib.min(MEMORY_KIB)).await;
        let response = self.call::<WorkflowPlan>("RewindWorkflow", request).await?;
        response.map(drop).ok_or_else(|| Problem::Refused(Status::not_found("the run was removed meanwhile").into()))
    }

    pub(super) async fn describe(
        &self,
        run: WorkflowExecution,
    ) -> Result<Option<api::DescribeWorkflowExecutionResponse>, Problem> {
        let namespace = self.namespace.name.clone();
        self.call(
            "DescribeWorkflowExecution",
            api::DescribeWorkflowExecutionRequest { namespace, execution: Some(run) },
        )
        .await
    }

    /// Terminates a chain, unless it has closed or another one has its workflow ID.
    pub(super) async fn terminate(
        &self,
        workflow_id: &str,
        first_run_id: &str,
        author: Author<'_>,
    ) -> Result<(), Problem> {
        let request = api::TerminateWorkflowExecutionRequest {
            namespace: self.namespace.name.clone(),
            workflow_execution: Some(execution(workflow_id, "")),
            first_execution_run_id: first_run_id.into(),
            reason: batch::rewind_reason_prefix(self.to()) + author.reason,
            identity: author.identity.into(),
            ..Default::default()
        };
        self.call::<api::TerminateWorkflowExecutionResponse>("TerminateWorkflowExecution", request).await.map(drop)
    }

    /// `None`: the run was not found.
    async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<Option<R>, Problem> {
        let mut troubled_for = Duration::ZERO;
        loop {
            let response =
                Box::pin(self.frontend.call_as_client(self.namespace, method, request.encode_to_vec().into()));
            let error = match response.await.map(R::decode) {
                Ok(Ok(response)) => return Ok(Some(response)),
                Ok(Err(cause)) => Error::Internal(format!("cannot decode the response to {method}: {cause}")),
                Err(error) => error,
            };
            let status = Status::from(error);
            match Setback::of(&status) {
                Setback::RunNotFound => return Ok(None),
                Setback::Transient => return Err(Problem::Transient(status.into())),
                Setback::RunTroubled if troubled_for < TROUBLE_PATIENCE => troubled_for += RETRY_INTERVAL,
                Setback::RunTroubled | Setback::RunRefused => return Err(Problem::Refused(status.into())),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Runs at most `limit` futures at a time, until one fails. The results are in the order of the futures.
pub(super) async fn concurrently<T, E>(work: Vec<BoxFuture<'_, Result<T, E>>>, limit: usize) -> Result<Vec<T>, E> {
    stream::iter(work).buffered(limit).try_collect().await
}

pub(super) fn execution(workflow_id: &str, run_id: &str) -> WorkflowExecution {
    WorkflowExecution { workflow_id: workflow_id.into(), run_id: run_id.into() }
}

/// How many trees are read or changed at a time, and how many workflows of each.
pub(super) const CONCURRENT_TREES: usize = 16;
pub(super) const CONCURRENT_WORKFLOWS: usize = 4;

/// An eighth of the smallest memory limit. A reset that needs more runs alone.
const MEMORY_KIB: u32 = 32 << 10;

/// A plan holds one page of a history. Most pages are far smaller than the largest.
const PLAN_KIB: u32 = 2 << 10;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
