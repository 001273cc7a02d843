//! The part of AdminService that another crate implements: everything about runs.

use std::pin::Pin;

use proto::{grpc::Reply, temporal::server::api::adminservice::v1 as admin};
use tokio_stream::Stream;
use tonic::{Request, Status};

/// A stream of messages.
pub type MessageStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send + 'static>>;

/// Serves peers' calls about runs. Requests keep their headers, which name the shards at the ends of a stream.
pub trait ReplicationEndpoint: Send + Sync + 'static {
    /// Streams the tasks of one shard to one shard of a peer, for as long as both are available.
    fn stream_workflow_replication_messages(
        &self,
        request: Request<MessageStream<admin::StreamWorkflowReplicationMessagesRequest>>,
    ) -> Reply<'_, MessageStream<admin::StreamWorkflowReplicationMessagesResponse>>;

    /// Events that a peer lacks.
    fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<admin::GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Reply<'_, admin::GetWorkflowExecutionRawHistoryV2Response>;

    /// A run as it is in memory and in the store.
    fn describe_mutable_state(
        &self,
        request: Request<admin::DescribeMutableStateRequest>,
    ) -> Reply<'_, admin::DescribeMutableStateResponse>;
}
