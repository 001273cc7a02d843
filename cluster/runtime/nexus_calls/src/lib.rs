//! Nexus traffic to and from this cluster. `dispatcher` sends the requests of runs: to workers and runs through the
//! frontend, and to web servers through `outside`. The `system` endpoint is served by the server itself. `service`
//! handles inbound requests, from other clusters and over HTTP.

mod dispatcher;
mod outside;
mod service;
mod system;

use nexus::failures::handler_error;
use proto::temporal::api::failure::v1::Failure;
use tonic::{Code, Status};

pub use self::{
    dispatcher::{NexusDispatcher, OutboundQueue, OutboundRequest},
    service::NexusService,
};

/// The handler error for a status from the frontend.
pub fn error_of(status: &Status) -> Failure {
    let http = match status.code() {
        Code::InvalidArgument | Code::AlreadyExists | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::ResourceExhausted => 429,
        // A namespace is failing over, a run has not been replicated yet, or a peer has not been upgraded yet.
        Code::Unavailable | Code::Aborted | Code::FailedPrecondition | Code::Unimplemented => 503,
        Code::DeadlineExceeded => 520,
        Code::Ok | Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    handler_error(http, status.message())
}

/// The maximum size of a request or response body, in bytes.
const MAX_BODY_BYTES: usize = 3 << 20;
