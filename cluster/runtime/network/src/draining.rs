//! Ends the streams to peers when a cluster stops. Otherwise they last as long as both ends do.

use std::sync::Arc;

use futures_util::StreamExt;
use metadata::{MessageStream, ReplicationEndpoint};
use proto::{grpc::Reply, temporal::server::api::adminservice::v1 as admin};
use tokio_util::sync::CancellationToken;
use tonic::Request;

/// Wraps an endpoint and ends its streams when `stop` is cancelled.
pub struct Draining {
    /// Serves the streams.
    pub endpoint: Arc<dyn ReplicationEndpoint>,
    /// Ends them.
    pub stop: CancellationToken,
}

impl ReplicationEndpoint for Draining {
    fn stream_workflow_replication_messages(
        &self,
        request: Request<MessageStream<admin::StreamWorkflowReplicationMessagesRequest>>,
    ) -> Reply<'_, MessageStream<admin::StreamWorkflowReplicationMessagesResponse>> {
        Box::pin(async move {
            let response = self.endpoint.stream_workflow_replication_messages(request).await?;
            let stop = self.stop.clone().cancelled_owned();
            Ok(response.map(|stream| Box::pin(stream.take_until(Box::pin(stop))) as _))
        })
    }

    fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<admin::GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Reply<'_, admin::GetWorkflowExecutionRawHistoryV2Response> {
        Box::pin(async move { self.endpoint.get_workflow_execution_raw_history_v2(request).await })
    }

    fn describe_mutable_state(
        &self,
        request: Request<admin::DescribeMutableStateRequest>,
    ) -> Reply<'_, admin::DescribeMutableStateResponse> {
        Box::pin(async move { self.endpoint.describe_mutable_state(request).await })
    }
}
