//! Calls from peers about single runs, which are served by the host that owns the shard.

use std::{sync::Arc, time::Duration};

use host_calls::{Host, HostCallError, Hosts, Owner};
use metadata::{MessageStream, Metadata, ReplicationEndpoint};
use proto::{
    grpc::Reply,
    temporal::{
        api::common::v1::WorkflowExecution,
        server::api::adminservice::{v1 as admin, v1::admin_service_client::AdminServiceClient},
    },
};
use replicator::ids::{NamespaceId, WorkflowKey};
use tonic::{Request, Response, Status, transport::Channel};

/// An endpoint that forwards calls to the right host.
pub struct RoutingEndpoint {
    /// Serves the runs of this host.
    pub local: Arc<dyn ReplicationEndpoint>,
    /// The hosts of the cluster.
    pub hosts: Hosts,
    /// Namespaces and clusters.
    pub metadata: Metadata,
}

impl RoutingEndpoint {
    /// The other host that owns a workflow. A request that cannot be routed is rejected locally.
    fn remote_owner(&self, namespace: Option<NamespaceId>, execution: Option<&WorkflowExecution>) -> Option<Host> {
        let workflow = WorkflowKey { namespace: namespace?, workflow: execution?.workflow_id.as_str().into() };
        match self.hosts.workflow_owner(&workflow) {
            Owner::Remote(host) => Some(host),
            Owner::Local | Owner::Unassigned => None,
        }
    }
}

/// Calls another host. The call fails when that host is gone.
async fn call_host<Q, A>(
    host: &Host,
    message: Q,
    call: impl AsyncFnOnce(AdminServiceClient<Channel>, Request<Q>) -> Result<Response<A>, Status>,
) -> Result<Response<A>, Status> {
    let mut request = Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    let client = AdminServiceClient::new(host.channel()).max_decoding_message_size(usize::MAX);
    match host.await_response(call(client, request)).await {
        Ok(response) => Ok(response),
        Err(HostCallError::Refused(status)) => Err(status),
        // The peer retries the call.
        Err(_) => Err(Status::unavailable("the host that owns the workflow is unreachable")),
    }
}

impl ReplicationEndpoint for RoutingEndpoint {
    /// Streams are proxied before they get here.
    fn stream_workflow_replication_messages(
        &self,
        request: Request<MessageStream<admin::StreamWorkflowReplicationMessagesRequest>>,
    ) -> Reply<'_, MessageStream<admin::StreamWorkflowReplicationMessagesResponse>> {
        Box::pin(async move { self.local.stream_workflow_replication_messages(request).await })
    }

    fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<admin::GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Reply<'_, admin::GetWorkflowExecutionRawHistoryV2Response> {
        Box::pin(async move {
            let namespace = NamespaceId::parse(&request.get_ref().namespace_id).ok();
            let Some(host) = self.remote_owner(namespace, request.get_ref().execution.as_ref()) else {
                return self.local.get_workflow_execution_raw_history_v2(request).await;
            };
            let message = request.into_inner();
            call_host(&host, message, async |mut client, request| {
                client.get_workflow_execution_raw_history_v2(request).await
            })
            .await
        })
    }

    fn describe_mutable_state(
        &self,
        request: Request<admin::DescribeMutableStateRequest>,
    ) -> Reply<'_, admin::DescribeMutableStateResponse> {
        Box::pin(async move {
            let namespace = self.metadata.namespaces().get(&request.get_ref().namespace).map(|namespace| namespace.id);
            let Some(host) = self.remote_owner(namespace, request.get_ref().execution.as_ref()) else {
                return self.local.describe_mutable_state(request).await;
            };
            let message = request.into_inner();
            call_host(&host, message, async |mut client, request| client.describe_mutable_state(request).await).await
        })
    }
}

/// As long as a peer waits for a page of events.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
