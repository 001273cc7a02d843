//! The connection to a Temporal cluster.

use std::{fmt, sync::Arc};

use channel::Pool;
use prost::Message as _;
use proto::{
    google::rpc,
    temporal::{
        api::{
            operatorservice::v1::operator_service_client::OperatorServiceClient,
            workflowservice::v1::workflow_service_client::WorkflowServiceClient,
        },
        server::api::adminservice::v1::{DescribeClusterResponse, admin_service_client::AdminServiceClient},
    },
};
use replicator_types::version::TemporalServer;
use tonic::{
    Code, Request, Status,
    metadata::MetadataMap,
    service::{Interceptor, interceptor::InterceptedService},
};

/// A Temporal cluster. Clones share the connection.
#[derive(Clone)]
pub struct Client(Connection);

/// A channel whose calls carry credentials.
pub type Connection = InterceptedService<Pool, Credentials>;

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
    pub fn new(channel: Pool, sign: impl Fn(&mut MetadataMap) + Send + Sync + 'static) -> Self {
        Self(InterceptedService::new(channel, Credentials(Arc::new(sign))))
    }

    /// The channel, for any other service.
    #[must_use]
    pub fn connection(&self) -> Connection {
        self.0.clone()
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

/// Whether an error says that a run does not exist. That of a namespace has the same code.
#[must_use]
pub fn is_missing_run(status: &Status) -> bool {
    let details = rpc::Status::decode(status.details()).unwrap_or_default().details;
    status.code() == Code::NotFound
        && !details.iter().any(|detail| detail.type_url.ends_with("NamespaceNotFoundFailure"))
}

/// The largest response that Temporal sends.
const MAX_RESPONSE_SIZE: usize = 128 << 20;
