//! The calls that a rewind makes, as a client would. They reach a workflow on any host and in any share.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use prost::Message;
use proto::{
    meridian::rewind::v1::Rewind,
    temporal::api::{common::v1::WorkflowExecution, enums::v1::ResetReapplyExcludeType, workflowservice::v1 as api},
};
use replicator::{batch, namespace::Namespace, time::Timestamp};
use tonic::{Code, Status};

use super::history::{History, ResetPoint};
use crate::{batches::setback::Setback, errors::Error, frontend::Frontend};

/// A rewind that is being planned or carried out.
pub(super) struct Rewinder<'a> {
    pub(super) frontend: &'a Frontend,
    pub(super) namespace: &'a Arc<Namespace>,
    pub(super) rewind: &'a Rewind,
    /// When the plan or the job began. What has happened since then selects no workflow.
    pub(super) until: Timestamp,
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

impl Rewinder<'_> {
    pub(super) fn to(&self) -> Timestamp {
        self.rewind.to.map_or(Timestamp::ZERO, Timestamp::from)
    }

    /// How the reasons of its resets begin. A history therefore shows that its workflow was rewound to this time.
    pub(super) fn reason_prefix(&self) -> String {
        format!("rewind to {}: ", self.to().to_rfc3339())
    }

    /// The history of a run or, with an empty `run_id`, of the current run.
    pub(super) async fn history(&self, workflow_id: &str, run_id: &str) -> Result<Option<History>, Problem> {
        let (mut history, mut next_page_token) = (History::default(), Bytes::new());
        loop {
            let request = api::GetWorkflowExecutionHistoryRequest {
                namespace: self.namespace.name.clone(),
                execution: Some(execution(workflow_id, run_id)),
                next_page_token,
                skip_archival: true,
                ..Default::default()
            };
            let page = self.call::<api::GetWorkflowExecutionHistoryResponse>("GetWorkflowExecutionHistory", request);
            let Some(page) = page.await? else { return Ok(None) };
            page.history.unwrap_or_default().events.into_iter().for_each(|event| history.push(event));
            next_page_token = page.next_page_token;
            if next_page_token.is_empty() {
                return Ok(Some(history));
            }
        }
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

    pub(super) async fn reset(&self, workflow_id: &str, point: &ResetPoint, author: Author<'_>) -> Result<(), Problem> {
        let mut outcome = self.reset_at(workflow_id, point, point.finish_event, author).await;
        for event in &point.alternatives {
            if matches!(&outcome, Err(Problem::Refused(status)) if status.code() == Code::InvalidArgument) {
                outcome = self.reset_at(workflow_id, point, *event, author).await;
            }
        }
        outcome
    }

    async fn reset_at(
        &self,
        workflow_id: &str,
        point: &ResetPoint,
        finish_event: i64,
        author: Author<'_>,
    ) -> Result<(), Problem> {
        let excluded = [
            self.rewind.excludes_signals.then_some(ResetReapplyExcludeType::Signal),
            self.rewind.excludes_updates.then_some(ResetReapplyExcludeType::Update),
        ];
        let request = api::ResetWorkflowExecutionRequest {
            namespace: self.namespace.name.clone(),
            workflow_execution: Some(execution(workflow_id, &point.run_id)),
            reason: self.reason_prefix() + author.reason,
            workflow_task_finish_event_id: finish_event,
            request_id: batch::rewind_request_id(point.task_time, self.to()),
            reset_reapply_exclude_types: excluded.into_iter().flatten().map(Into::into).collect(),
            identity: author.identity.into(),
            ..Default::default()
        };
        let response = self.call::<api::ResetWorkflowExecutionResponse>("ResetWorkflowExecution", request).await?;
        response.map(drop).ok_or_else(|| Problem::Refused(Status::not_found("the run was removed meanwhile").into()))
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
            reason: self.reason_prefix() + author.reason,
            identity: author.identity.into(),
            ..Default::default()
        };
        self.call::<api::TerminateWorkflowExecutionResponse>("TerminateWorkflowExecution", request).await.map(drop)
    }

    /// `None`: the run was not found.
    async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<Option<R>, Problem> {
        let response = Box::pin(self.frontend.call_as_client(self.namespace, method, request.encode_to_vec().into()));
        let error = match response.await.map(R::decode) {
            Ok(Ok(response)) => return Ok(Some(response)),
            Ok(Err(cause)) => Error::Internal(format!("cannot decode the response to {method}: {cause}")),
            Err(error) => error,
        };
        let status = Status::from(error);
        match Setback::of(&status) {
            Setback::RunNotFound => Ok(None),
            Setback::Transient => Err(Problem::Transient(status.into())),
            Setback::RunRefused => Err(Problem::Refused(status.into())),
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
