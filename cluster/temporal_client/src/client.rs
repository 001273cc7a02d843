//! The connection to a Temporal cluster.

use std::{fmt, sync::Arc, time::Duration};

use proto::temporal::{
    api::{
        operatorservice::v1::operator_service_client::OperatorServiceClient,
        workflowservice::v1::workflow_service_client::WorkflowServiceClient,
    },
    server::api::adminservice::v1::{DescribeClusterResponse, admin_service_client::AdminServiceClient},
};
use replicator_types::version::TemporalServer;
use tokio::time::{sleep, timeout};
use tonic::{
    Code, Request, Response, Status,
    metadata::MetadataMap,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

/// A Temporal cluster. Clones share the connection.
#[derive(Clone)]
pub struct Client(Connection);

/// A channel whose calls carry credentials.
pub type Connection = InterceptedService<Channel, Credentials>;

/// Adds credentials to the headers of a call.
#[derive(Clone)]
pub struct Credentials(Arc<dyn Fn(&mut MetadataMap) + Send + Sync>);

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        (self.0)(request.metadata_mut());
        // A standby must answer for itself.
        request.metadata_mut().insert("xdc-redirection", tonic::metadata::MetadataValue::from_static("false"));
        Ok(request)
    }
}

impl Client {
    /// `sign` adds the caller's credentials to each call.
    pub fn new(channel: Channel, sign: impl Fn(&mut MetadataMap) + Send + Sync + 'static) -> Self {
        Self(InterceptedService::new(channel, Credentials(Arc::new(sign))))
    }

    /// Its workflow service.
    #[must_use]
    pub fn workflows(&self) -> WorkflowServiceClient<Connection> {
        WorkflowServiceClient::new(self.0.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }

    /// Its operator service.
    #[must_use]
    pub fn operator(&self) -> OperatorServiceClient<Connection> {
        OperatorServiceClient::new(self.0.clone())
    }

    /// Its admin service, which Temporal Cloud does not offer.
    #[must_use]
    pub fn admin(&self) -> AdminServiceClient<Connection> {
        AdminServiceClient::new(self.0.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}

/// What a cluster's description says of it, if it is a Temporal cluster. Only those list the SDKs that they support.
#[must_use]
pub fn server_of(cluster: &DescribeClusterResponse) -> Option<TemporalServer> {
    (!cluster.supported_clients.is_empty()).then(|| TemporalServer {
        version: cluster.server_version.clone(),
        visibility_store: cluster.visibility_store.clone(),
        http_address: cluster.http_address.clone(),
    })
}

/// Makes an idempotent call. It is retried with backoff for some seconds while the server is rate limiting or unavailable.
///
/// # Errors
///
/// The error of the last attempt.
pub async fn with_retries<T, F>(mut call: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut backoff = INITIAL_BACKOFF;
    loop {
        match timeout(CALL_TIMEOUT, call()).await.map_err(|_| Status::deadline_exceeded("no response"))? {
            Err(status)
                if matches!(status.code(), Code::ResourceExhausted | Code::Unavailable) && backoff < MAX_BACKOFF =>
            {
                sleep(backoff).await;
                backoff *= 2;
            }
            response => return response.map(Response::into_inner),
        }
    }
}

const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(3);
/// The largest response that Temporal sends.
const MAX_RESPONSE_SIZE: usize = 128 << 20;
