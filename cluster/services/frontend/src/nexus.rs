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
    access_control::Origin,
    caller::{self, Caller, select_headers},
    claim::undecodable,
    errors::Error,
    frontend::Frontend,
    redirection::check_namespace_id,
    rpcs,
};

/// The source of a request.
#[derive(Debug)]
pub enum NexusCaller {
    /// A run of this cluster, with its timeout.
    Run(Duration),
    /// A caller that the middleware has authorized, with its headers. Usually another cluster.
    Authorized(MetadataMap),
    /// An HTTP caller that is not authorized yet: its headers, its connection's extensions, and its timeout.
    Http(MetadataMap, Extensions, Duration),
}

impl Frontend {
    /// Dispatches a request to a worker and waits for the response.
    ///
    /// # Errors
    ///
    /// When the request does not reach the task queue.
    pub async fn dispatch_nexus_task(
        &self,
        source: NexusCaller,
        request: &DispatchRequest,
    ) -> Result<DispatchResponse, Status> {
        self.route_nexus_call("DispatchNexusTask", source, &request.namespace, request).await
    }

    /// Delivers the outcome of an operation to its run.
    ///
    /// # Errors
    ///
    /// `NotFound` when no run is waiting for the outcome, and any error that prevents delivery.
    pub async fn complete_nexus_operation(
        &self,
        source: NexusCaller,
        request: &CompleteRequest,
    ) -> Result<CompleteResponse, Status> {
        self.route_nexus_call("CompleteNexusOperation", source, &request.namespace, request).await
    }

    /// Performs a signal-with-start on behalf of a run, with the given timeout.
    ///
    /// # Errors
    ///
    /// The errors that a client would get.
    pub async fn signal_with_start(
        &self,
        time_limit: Duration,
        request: &SignalWithStartWorkflowExecutionRequest,
    ) -> Result<SignalWithStartWorkflowExecutionResponse, Status> {
        self.route_nexus_call(
            "SignalWithStartWorkflowExecution",
            NexusCaller::Run(time_limit),
            &request.namespace,
            request,
        )
        .await
    }

    async fn route_nexus_call<A: Message + Default>(
        &self,
        method: &str,
        source: NexusCaller,
        namespace: &str,
        request: &impl Message,
    ) -> Result<A, Status> {
        let needs_authorization = matches!(source, NexusCaller::Http(..));
        let (time_limit, origin, headers) = match source {
            NexusCaller::Run(time_limit) => (time_limit, Origin::default(), MetadataMap::new()),
            NexusCaller::Authorized(headers) => {
                (caller::timeout(&headers).unwrap_or(MAX_TIMEOUT), Origin::default(), headers)
            }
            NexusCaller::Http(headers, connection, time_limit) => {
                let headers = select_headers(&headers, &["authorization"]);
                (time_limit, self.origin(&connection, &headers, false), headers)
            }
        };
        let (rpc, time_limit) =
            (rpcs::handled(method).expect("the method is implemented"), time_limit.min(MAX_TIMEOUT));
        let (request, deadline) = (request.encode_to_vec().into(), Some(self.now() + time_limit));
        let caller = Caller { rpc, request, headers, origin, deadline, is_internal: false };
        let response = if needs_authorization {
            Box::pin(self.serve(&caller)).await?
        } else {
            // Retryable for a run, because the namespace may still be replicated to this cluster.
            let unknown =
                || Status::unavailable(format!("cluster {} has no namespace {namespace}", self.cluster_info.cluster));
            let namespace = self.namespaces.by_name(namespace).ok_or_else(unknown)?;
            check_namespace_id(&caller, &namespace)?;
            // The Nexus service holds the request, encoded and decoded, and so does the handler.
            let _held = self.hold_request(&caller, Some(&namespace), 4 * caller.request.len())?;
            timeout(time_limit, Box::pin(self.route_to_cluster(&caller, &namespace)))
                .await
                .unwrap_or(Err(Error::DeadlineExceeded))?
        };
        Ok(A::decode(response).map_err(undecodable)?)
    }
}

/// Maximum timeout of a request.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
