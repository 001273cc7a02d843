//! Finds the runs that Temporal's list may not show yet.
//!
//! A run is written together with a visibility task, which stays in its shard's queue until the list has the run. So whoever
//! reads the queues first and the list afterwards misses no run, however far the list lags.

use bytes::Bytes;
use channel::with_retries;
use proto::temporal::api::common::v1::WorkflowExecution;
use tonic::{Request, Status, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use crate::client::Client;

impl Client {
    /// The runs of a namespace in a page of a shard's visibility queue, and the token of the next page.
    ///
    /// # Errors
    ///
    /// Those of the call.
    pub async fn runs_awaiting_visibility(
        &self,
        namespace_id: &str,
        shard_id: u32,
        next_page_token: Bytes,
    ) -> Result<(Vec<WorkflowExecution>, Bytes), Status> {
        let key = |task_id| Some(TaskKey { task_id, fire_time: Some(Default::default()) });
        let task_range = Some(TaskRange { from: key(0), before: key(i64::MAX) });
        let request = ListHistoryTasksRequest {
            shard_id,
            category: VISIBILITY_CATEGORY,
            task_range,
            batch_size: PAGE_SIZE,
            next_page_token,
        };
        let list = || async {
            let mut client = Grpc::new(self.connection());
            client.ready().await?;
            client.unary(Request::new(request.clone()), PathAndQuery::from_static(METHOD), ProstCodec::default()).await
        };
        let ListHistoryTasksResponse { mut tasks, next_page_token } = with_retries(list).await?;
        tasks.retain(|task| task.namespace_id == namespace_id);
        tasks.sort_unstable();
        tasks.dedup();
        let runs = tasks.into_iter().map(|Task { workflow_id, run_id, .. }| WorkflowExecution { workflow_id, run_id });
        Ok((runs.collect(), next_page_token))
    }
}

// Meridian does not serve this method, so its admin service does not declare it. These are the fields that are used.

#[derive(Clone, prost::Message)]
struct ListHistoryTasksRequest {
    #[prost(uint32, tag = "1")]
    shard_id: u32,
    #[prost(int32, tag = "2")]
    category: i32,
    #[prost(message, optional, tag = "3")]
    task_range: Option<TaskRange>,
    #[prost(int32, tag = "4")]
    batch_size: i32,
    #[prost(bytes = "bytes", tag = "5")]
    next_page_token: Bytes,
}

#[derive(Clone, prost::Message)]
struct TaskRange {
    #[prost(message, optional, tag = "1")]
    from: Option<TaskKey>,
    #[prost(message, optional, tag = "2")]
    before: Option<TaskKey>,
}

#[derive(Clone, prost::Message)]
struct TaskKey {
    #[prost(int64, tag = "1")]
    task_id: i64,
    /// The epoch, in a queue without times.
    #[prost(message, optional, tag = "2")]
    fire_time: Option<prost_types::Timestamp>,
}

#[derive(prost::Message)]
struct ListHistoryTasksResponse {
    #[prost(message, repeated, tag = "1")]
    tasks: Vec<Task>,
    #[prost(bytes = "bytes", tag = "2")]
    next_page_token: Bytes,
}

#[derive(Eq, Ord, PartialEq, PartialOrd, prost::Message)]
struct Task {
    #[prost(string, tag = "1")]
    namespace_id: String,
    #[prost(string, tag = "2")]
    workflow_id: String,
    #[prost(string, tag = "3")]
    run_id: String,
}

const METHOD: &str = "/temporal.server.api.adminservice.v1.AdminService/ListHistoryTasks";
const VISIBILITY_CATEGORY: i32 = 4;
const PAGE_SIZE: i32 = 200;
