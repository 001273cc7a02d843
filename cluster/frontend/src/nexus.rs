//! Entry points for Nexus requests and their callbacks. They are routed like any other call: to the cluster where their
//! namespace is active, and to the host there that owns their task queue or run.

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

/// The source of a request.
#[derive(Debug)]
pub enum Asker {
    /// A run of this cluster, with its timeout.
    Run(Duration),
    /// A caller that the middleware has authorized, with its headers. Usually another cluster.
    Admitted(MetadataMap),
    /// An HTTP caller that is not authorized yet: its headers, its connection's extensions, and its timeout.
    Stranger(MetadataMap, Extensions, Duration),
}

impl Frontend {
    /// Dispatches a request to a worker and waits for the response.
    ///
    /// # Errors
    ///
    /// When the request does not reach the task queue.
    pub async fn dispatch_nexus_task(
        &self,
        asker: Asker,
        request: &DispatchRequest,
    ) -> Result<DispatchResponse, Status> {
        self.carry("DispatchNexusTask", asker, &request.namespace, request).await
    }

    /// Delivers the outcome of an operation to its run.
    ///
    /// # Errors
    ///
    /// `NotFound` when no run is waiting for the outcome, and any error that prevents delivery.
    pub async fn complete_nexus_operation(
        &self,
        asker: Asker,
        request: &CompleteRequest,
    ) -> Result<CompleteResponse, Status> {
        self.carry("CompleteNexusOperation", asker, &request.namespace, request).await
    }

    /// Performs a signal-with-start on behalf of a run, with the given timeout.
    ///
    /// # Errors
    ///
    /// The errors that a client would get.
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
        let (rpc, patience) = (rpcs::handled(method).expect("the method is implemented"), patience.min(LONGEST));
        let (request, deadline) = (request.encode_to_vec().into(), Some(self.now() + patience));
        let caller = Caller { rpc, request, headers, origin, deadline, is_inside: false };
        let answer = if is_stranger {
            Box::pin(self.answer(&caller)).await?
        } else {
            // Retryable for a run, because the namespace may still be replicated to this cluster.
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

/// Maximum timeout of a request.
const LONGEST: Duration = Duration::from_secs(60);
