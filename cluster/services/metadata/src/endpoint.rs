//! The part of AdminService that another crate implements: everything about runs.

use std::pin::Pin;

use proto::temporal::server::api::adminservice::v1 as admin;
use tokio_stream::Stream;
use tonic::{Request, Response, Status, async_trait};

/// A stream of messages.
pub type MessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send + 'static>>;

/// Serves peers' calls about runs. Requests keep their headers, which name the shards at the ends of a stream.
#[async_trait]
pub trait ReplicationEndpoint: Send + Sync + 'static {
    /// Streams the tasks of one shard to one shard of a peer, for as long as both are available.
    async fn stream_workflow_replication_messages(
        &self,
        request: Request<MessageStream<admin::StreamWorkflowReplicationMessagesRequest>>,
    ) -> Result<Response<MessageStream<admin::StreamWorkflowReplicationMessagesResponse>>, Status>;

    /// Events that a peer lacks.
    async fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<admin::GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Result<Response<admin::GetWorkflowExecutionRawHistoryV2Response>, Status>;

    /// A run as it is in memory and in the store.
    async fn describe_mutable_state(
        &self,
        request: Request<admin::DescribeMutableStateRequest>,
    ) -> Result<Response<admin::DescribeMutableStateResponse>, Status>;
}
