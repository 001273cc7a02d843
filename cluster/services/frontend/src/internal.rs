//! Internal calls from other hosts of the cluster: starting a task here for a worker that polls there, and sending a
//! query to the workers of a queue on this host.

use host_calls::wire::{self, Malformed};
use matching::{QueryError, QueueKey, QueueKind, WorkerQuery};
use prost::Message;
use proto::meridian::internal::v1::{
    Kind, QueryRequest, QueryResponse, StartTaskRequest, StartTaskResponse, query_response, start_task_response,
};
use replicator::{
    ids::{NamespaceId, RunKey},
    io::Failure,
    routing::Version,
    time::duration,
};
use tonic::Status;

use crate::{
    errors::Error,
    frontend::Frontend,
    handlers::{poll_activity, poll_workflow_task},
};

impl Frontend {
    /// Starts a task for a worker that polls on another host.
    ///
    /// # Errors
    ///
    /// When the request is malformed, the shard is not on this host, or a step after starting the task failed.
    pub async fn start_task(&self, request: StartTaskRequest) -> Result<StartTaskResponse, Status> {
        use start_task_response::Outcome;
        let run = wire::read_run(request.run.clone()).map_err(malformed)?;
        let outcome = match self.start_by_kind(&run, &request).await? {
            Ok(response) => Outcome::Response(response),
            Err(Failure::ShardMoved) => return Err(Error::Refused(Failure::ShardMoved).into()),
            Err(Failure::Unavailable(_) | Failure::Damaged(_) | Failure::ResourceExhausted { .. }) => {
                Outcome::IsBusy(true)
            }
            Err(Failure::NotFound(_) | Failure::NotActive { .. }) => Outcome::IsStale(true),
            Err(failure) => {
                crate::handlers::poll::log_start_failure(&run, failure);
                Outcome::IsStale(true)
            }
        };
        Ok(StartTaskResponse { outcome: Some(outcome) })
    }

    async fn start_by_kind(
        &self,
        run: &RunKey,
        request: &StartTaskRequest,
    ) -> Result<Result<bytes::Bytes, Failure>, Error> {
        match request.kind() {
            Kind::Workflow | Kind::Sticky => poll_workflow_task::start_for_host(self, run, request).await,
            Kind::Activity => poll_activity::start_for_host(self, run, request).await,
            Kind::Nexus | Kind::Unspecified => Err(Error::invalid("kind is not a task kind that a shard starts")),
        }
    }

    /// Sends another host's query to the workers of a queue on this host.
    ///
    /// # Errors
    ///
    /// When the request is malformed, or the queue moves to another host.
    pub async fn dispatch_query(&self, request: QueryRequest) -> Result<QueryResponse, Status> {
        use query_response::Outcome;
        let namespace = NamespaceId::parse(&request.namespace_id).map_err(|_| malformed(Malformed("namespace_id")))?;
        let kind = match request.kind() {
            Kind::Workflow => QueueKind::Workflow,
            Kind::Sticky => QueueKind::Sticky,
            Kind::Activity | Kind::Nexus | Kind::Unspecified => return Err(malformed(Malformed("kind"))),
        };
        let until = self.now() + duration(request.patience.as_ref());
        let query = WorkerQuery::Encoded { response: request.response, normal: request.normal_queue };
        let key = QueueKey::new(namespace, kind, request.queue).for_version(Version::parse(&request.version));
        let outcome = match self.matching.query(key, query, until).await {
            Ok(answer) => Outcome::Answer(answer.encode_to_vec().into()),
            Err(QueryError::NoPoller) => Outcome::HasNoPoller(true),
            Err(QueryError::Timeout) => Outcome::HasTimedOut(true),
            Err(QueryError::Moved) => return Err(Error::Refused(Failure::ShardMoved).into()),
        };
        Ok(QueryResponse { outcome: Some(outcome) })
    }
}

fn malformed(Malformed(field): Malformed) -> Status {
    Status::invalid_argument(format!("{field} is missing or malformed"))
}
