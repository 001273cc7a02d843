//! Typed calls of the public API.

use std::time::Duration;

use bytes::Bytes;
use prost::{Message, Name};
use proto::temporal::api::{
    errordetails::v1::NamespaceNotFoundFailure,
    history::v1::HistoryEvent,
    workflow::v1::WorkflowExecutionInfo,
    workflowservice::v1::{
        DescribeWorkflowExecutionRequest, DescribeWorkflowExecutionResponse, GetWorkflowExecutionHistoryRequest,
        GetWorkflowExecutionHistoryResponse,
    },
};
use tonic::{Code, Request, Status, metadata::MetadataValue};

use crate::{
    gateway::{Gateway, WORKFLOW_SERVICE},
    traffic::WorkflowKey,
};

#[derive(Clone)]
pub(crate) struct Client {
    gateway: Gateway,
    via: Option<String>,
    is_observer: bool,
}

impl Client {
    /// A client of the application, which calls a cluster or the load balancer.
    pub(crate) fn application(gateway: &Gateway, via: Option<&str>) -> Self {
        Self { gateway: gateway.clone(), via: via.map(String::from), is_observer: false }
    }

    /// A client that reads one cluster's own data. Its calls are not forwarded, recorded or paused.
    pub(crate) fn observer(gateway: &Gateway, cluster: &str) -> Self {
        Self { is_observer: true, ..Self::application(gateway, Some(cluster)) }
    }

    /// Calls the method after which the request is named, once.
    pub(crate) async fn call<Q: Name, R: Message + Default>(&self, request: &Q) -> Result<R, Status> {
        let response = self.send(Q::NAME.trim_end_matches("Request"), request.encode_to_vec().into()).await?;
        R::decode(response).map_err(|error| Status::data_loss(error.to_string()))
    }

    /// Like [`Self::call`], if only success matters.
    pub(crate) async fn execute(&self, request: &impl Name) -> Result<(), Status> {
        self.call(request).await
    }

    /// The events of a run from a page on. An empty `run` is the current one.
    pub(crate) async fn history(
        &self,
        workflow: &WorkflowKey,
        run: &str,
        next_page_token: Bytes,
    ) -> Result<Vec<HistoryEvent>, Status> {
        let mut request = GetWorkflowExecutionHistoryRequest {
            namespace: workflow.namespace.clone(),
            execution: workflow.execution(run),
            next_page_token,
            ..Default::default()
        };
        let mut events = Vec::new();
        loop {
            let page: GetWorkflowExecutionHistoryResponse = self.call(&request).await?;
            events.extend(page.history.unwrap_or_default().events);
            if page.next_page_token.is_empty() {
                return Ok(events);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    /// Describes the current run.
    pub(crate) async fn describe(&self, workflow: &WorkflowKey) -> Result<WorkflowExecutionInfo, Status> {
        let request = DescribeWorkflowExecutionRequest {
            namespace: workflow.namespace.clone(),
            execution: workflow.execution(""),
        };
        let described: DescribeWorkflowExecutionResponse = self.call(&request).await?;
        Ok(described.workflow_execution_info.unwrap_or_default())
    }

    async fn send(&self, method: &str, message: Bytes) -> Result<Bytes, Status> {
        let path = format!("{WORKFLOW_SERVICE}{method}").try_into().expect("the name of a method is a valid path");
        let mut request = Request::new(message);
        request.set_timeout(if method.starts_with("Poll") { POLL_TIMEOUT } else { CALL_TIMEOUT });
        let response = if self.is_observer {
            request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
            Box::pin(self.gateway.balancer.call(self.via.as_deref(), path, request)).await
        } else {
            Box::pin(self.gateway.call(self.via.as_deref(), path, request)).await
        };
        Ok(response?.into_inner())
    }
}

/// Whether SDKs retry a call after this error.
pub(crate) fn is_retryable(status: &Status) -> bool {
    use Code::{Aborted, DeadlineExceeded, Internal, ResourceExhausted, Unavailable, Unknown};
    matches!(status.code(), Aborted | DeadlineExceeded | Internal | ResourceExhausted | Unavailable | Unknown)
}

/// Turns NOT_FOUND into `None`. A cluster that lacks the whole namespace, as on an empty database, says nothing about a workflow.
pub(crate) fn if_found<T>(result: Result<T, Status>) -> Result<Option<T>, Status> {
    let lacks_namespace = |status: &Status| proto::grpc::detail::<NamespaceNotFoundFailure>(status).is_some();
    match result {
        Err(status) if status.code() == Code::NotFound && !lacks_namespace(&status) => Ok(None),
        result => result.map(Some),
    }
}

/// The SDKs' defaults.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_TIMEOUT: Duration = Duration::from_secs(70);
