//! The way in for requests to Nexus handlers, and for their callbacks. They take the way of every call: to the cluster
//! where their namespace is active, and to the host there that has their task queue or their run.

use std::time::Duration;

use http::Extensions;
use prost::Message;
use proto::{
    meridian::nexus::v1::{CompleteRequest, CompleteResponse, DispatchRequest, DispatchResponse},
    temporal::api::workflowservice::v1::{
        SignalWithStartWorkflowExecutionRequest, SignalWithStartWorkflowExecutionResponse,
    },
};
use tokio::time::timeout;
use tonic::{Status, metadata::MetadataMap};

use crate::{
    caller::{self, Caller, keep},
    claim::undecodable,
    entrance::Origin,
    errors::Error,
    frontend::Frontend,
    redirection::check_meant,
    rpcs,
};

/// Who asks.
#[derive(Debug)]
pub enum Asker {
    /// A run of this cluster, which waits for so long.
    Run(Duration),
    /// Somebody whom the door has let in, with these headers. Mostly that is another cluster.
    Admitted(MetadataMap),
    /// A caller over HTTP who has yet to show a permission: its headers, its connection, and how long it waits.
    Stranger(MetadataMap, Extensions, Duration),
}

impl Frontend {
    /// Give a request to a worker, and wait for its answer.
    ///
    /// # Errors
    ///
    /// When it does not get to the task queue.
    pub async fn dispatch_nexus_task(
        &self,
        asker: Asker,
        request: &DispatchRequest,
    ) -> Result<DispatchResponse, Status> {
        self.carry("DispatchNexusTask", asker, &request.namespace, request).await
    }

    /// Tell a run how one of its operations ended.
    ///
    /// # Errors
    ///
    /// `NotFound` when no run waits for that, and whatever keeps it from getting there.
    pub async fn complete_nexus_operation(
        &self,
        asker: Asker,
        request: &CompleteRequest,
    ) -> Result<CompleteResponse, Status> {
        self.carry("CompleteNexusOperation", asker, &request.namespace, request).await
    }

    /// Signal a workflow with start, for a run that waits so long.
    ///
    /// # Errors
    ///
    /// What a client would get.
    pub async fn signal_with_start(
        &self,
        patience: Duration,
        request: &SignalWithStartWorkflowExecutionRequest,
    ) -> Result<SignalWithStartWorkflowExecutionResponse, Status> {
        self.carry("SignalWithStartWorkflowExecution", Asker::Run(patience), &request.namespace, request).await
    }

    async fn carry<A: Message + Default>(
        &self,
        method: &str,
        asker: Asker,
        namespace: &str,
        request: &impl Message,
    ) -> Result<A, Status> {
        let is_stranger = matches!(asker, Asker::Stranger(..));
        let (patience, origin, headers) = match asker {
            Asker::Run(patience) => (patience, Origin::default(), MetadataMap::new()),
            Asker::Admitted(headers) => (caller::timeout(&headers).unwrap_or(LONGEST), Origin::default(), headers),
            Asker::Stranger(headers, connection, patience) => {
                let headers = keep(&headers, &["authorization"]);
                (patience, self.origin(&connection, &headers, false), headers)
            }
        };
        let (rpc, patience) = (rpcs::handled(method).expect("it is built"), patience.min(LONGEST));
        let (request, deadline) = (request.encode_to_vec().into(), Some(self.now() + patience));
        let caller = Caller { rpc, request, headers, origin, deadline, is_inside: false };
        let answer = if is_stranger {
            Box::pin(self.answer(&caller)).await?
        } else {
            // A run tries again: this cluster may still hear of the namespace.
            let unknown =
                || Status::unavailable(format!("cluster {} has no namespace {namespace}", self.about.cluster));
            let namespace = self.namespaces.by_name(namespace).ok_or_else(unknown)?;
            check_meant(&caller, &namespace)?;
            timeout(patience, Box::pin(self.place(&caller, &namespace)))
                .await
                .unwrap_or(Err(Error::DeadlineExceeded))?
        };
        Ok(A::decode(answer).map_err(undecodable)?)
    }
}

/// Nobody waits longer.
const LONGEST: Duration = Duration::from_secs(60);
