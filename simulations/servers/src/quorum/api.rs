//! The calls that an application makes to one cluster. None is retried.

use std::time::Duration;

use proto::temporal::api::{
    command::v1::Command,
    common::v1::{Callback, Payload, Payloads, WorkflowExecution, WorkflowType, callback},
    enums::v1::{HistoryEventFilterType, TaskQueueType},
    history::v1::HistoryEvent,
    taskqueue::v1::{RateLimit, TaskQueue},
    workflowservice::v1::{
        self as api, update_task_queue_config_request::RateLimitUpdate, workflow_service_client::WorkflowServiceClient,
    },
};
use replicator::time::proto_duration;
use tonic::{Request, Status, metadata::MetadataValue, transport::Channel};

use super::{calls::placement, plan::NAMES};
use crate::{callbacks::Callbacks, client::NAMESPACE};

/// A connection to a cluster.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) cluster: usize,
    pub(crate) channel: Channel,
    /// Whether the namespace may be split. The cluster would then forward calls, unless they forbid it.
    pub(crate) is_split: bool,
}

/// Calls a method in the namespace, within a time.
macro_rules! call {
    ($api:expr, $time:expr, $method:ident, $request:ident { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        #[allow(clippy::needless_update, reason = "some requests have no other fields")]
        let message = api::$request { namespace: NAMESPACE.into(), $($field $(: $value)?,)* ..Default::default() };
        let mut request = Request::new(message);
        request.set_timeout($time);
        if $api.is_split {
            request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
        }
        WorkflowServiceClient::new($api.channel.clone()).$method(request).await.map(tonic::Response::into_inner)
    }};
}

impl Api {
    /// The path of the workflow's callback is its id.
    pub(crate) async fn start(&self, id: &str, task_queue: &str) -> Result<(), Status> {
        let to = callback::Nexus { url: format!("{}/{id}", Callbacks::URL), ..Default::default() };
        let callback = Callback { variant: Some(callback::Variant::Nexus(to)), ..Default::default() };
        call!(
            self,
            WRITE_TIMEOUT,
            start_workflow_execution,
            StartWorkflowExecutionRequest {
                workflow_id: id.into(),
                workflow_type: Some(WorkflowType { name: "order".into() }),
                task_queue: queue(task_queue),
                workflow_task_timeout: Some(proto_duration(TASK_TIMEOUT)),
                request_id: id.into(),
                completion_callbacks: vec![callback],
            }
        )
        .map(drop)
    }

    pub(super) async fn signal(&self, id: &str, name: &str) -> Result<(), Status> {
        call!(
            self,
            WRITE_TIMEOUT,
            signal_workflow_execution,
            SignalWorkflowExecutionRequest {
                workflow_execution: execution(id),
                signal_name: name.into(),
                request_id: name.into(),
            }
        )
        .map(drop)
    }

    pub(super) async fn describe(&self, id: &str) -> Result<(), Status> {
        call!(
            self,
            READ_TIMEOUT,
            describe_workflow_execution,
            DescribeWorkflowExecutionRequest { execution: execution(id) }
        )
        .map(drop)
    }

    /// These histories fit on one page.
    pub(super) async fn history(&self, id: &str) -> Result<Vec<HistoryEvent>, Status> {
        let page = call!(
            self,
            READ_TIMEOUT,
            get_workflow_execution_history,
            GetWorkflowExecutionHistoryRequest { execution: execution(id) }
        )?;
        Ok(page.history.unwrap_or_default().events)
    }

    /// Waits for the event that closes a workflow.
    pub(super) async fn result(&self, id: &str) -> Option<HistoryEvent> {
        let page = call!(
            self,
            POLL_TIMEOUT,
            get_workflow_execution_history,
            GetWorkflowExecutionHistoryRequest {
                execution: execution(id),
                wait_new_event: true,
                history_event_filter_type: HistoryEventFilterType::CloseEvent.into(),
            }
        );
        page.ok()?.history?.events.pop()
    }

    /// The failover version under which the cluster takes itself for the active one of a workflow, if it does.
    pub(super) async fn active_version(&self, id: &str) -> Option<i64> {
        if self.is_split {
            let active = placement(self.channel.clone()).await.ok()?.get(&id.into()).clone();
            return (active.cluster.as_str() == NAMES[self.cluster]).then_some(active.version.0);
        }
        let known = call!(self, READ_TIMEOUT, describe_namespace, DescribeNamespaceRequest {}).ok()?;
        (known.replication_config?.active_cluster_name == NAMES[self.cluster]).then_some(known.failover_version)
    }

    pub(super) async fn set_rate_limit(&self, task_queue: &str) -> Result<(), Status> {
        let limit = RateLimitUpdate { rate_limit: Some(RateLimit { requests_per_second: 5.0 }), ..Default::default() };
        call!(
            self,
            WRITE_TIMEOUT,
            update_task_queue_config,
            UpdateTaskQueueConfigRequest {
                task_queue: task_queue.into(),
                task_queue_type: TaskQueueType::Activity.into(),
                update_queue_rate_limit: Some(limit),
            }
        )
        .map(drop)
    }

    pub(super) async fn has_rate_limit(&self, task_queue: &str) -> Result<bool, Status> {
        let described = call!(
            self,
            READ_TIMEOUT,
            describe_task_queue,
            DescribeTaskQueueRequest {
                task_queue: queue(task_queue),
                task_queue_type: TaskQueueType::Activity.into(),
                report_config: true,
            }
        )?;
        Ok(described.config.is_some_and(|config| config.queue_rate_limit.is_some()))
    }

    pub(crate) async fn poll_workflow_task(&self) -> Option<api::PollWorkflowTaskQueueResponse> {
        let task = call!(
            self,
            POLL_TIMEOUT,
            poll_workflow_task_queue,
            PollWorkflowTaskQueueRequest { task_queue: queue(POLLED_QUEUE) }
        );
        task.ok().filter(|task| !task.task_token.is_empty())
    }

    pub(crate) async fn complete_workflow_task(
        &self,
        task_token: bytes::Bytes,
        identity: &str,
        commands: Vec<Command>,
    ) -> Result<(), Status> {
        call!(
            self,
            WRITE_TIMEOUT,
            respond_workflow_task_completed,
            RespondWorkflowTaskCompletedRequest { task_token, identity: identity.into(), commands }
        )
        .map(drop)
    }

    pub(super) async fn poll_activity(&self) -> Option<api::PollActivityTaskQueueResponse> {
        let task = call!(
            self,
            POLL_TIMEOUT,
            poll_activity_task_queue,
            PollActivityTaskQueueRequest { task_queue: queue(POLLED_QUEUE) }
        );
        task.ok().filter(|task| !task.task_token.is_empty())
    }

    pub(super) async fn complete_activity(&self, task_token: bytes::Bytes, result: &str) -> Result<(), Status> {
        call!(
            self,
            WRITE_TIMEOUT,
            respond_activity_task_completed,
            RespondActivityTaskCompletedRequest { task_token, result: payloads(result) }
        )
        .map(drop)
    }
}

pub(super) fn execution(id: &str) -> Option<WorkflowExecution> {
    Some(WorkflowExecution { workflow_id: id.into(), ..Default::default() })
}

pub(super) fn queue(name: &str) -> Option<TaskQueue> {
    Some(TaskQueue { name: name.into(), ..Default::default() })
}

/// A callback has such a result as its body.
pub(super) fn payloads(text: &str) -> Option<Payloads> {
    let metadata = [("encoding".into(), "binary/plain".into())].into();
    Some(Payloads { payloads: vec![Payload { metadata, data: text.to_owned().into(), ..Default::default() }] })
}

/// The only task queue that has workers.
pub(crate) const POLLED_QUEUE: &str = "orders";

/// Of a workflow task, and of an activity.
pub(super) const TASK_TIMEOUT: Duration = Duration::from_secs(4);

const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
