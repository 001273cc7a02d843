//! Nexus between this cluster and everybody else. The `courier` carries what runs want: to workers and runs through the
//! frontend, and to web servers `outside`. The `system` endpoint is the server's own.
//! The `service` takes what comes in, from other clusters and over HTTP.

mod courier;
mod outside;
mod service;
mod system;

use nexus::failures::handler_error;
use proto::temporal::api::failure::v1::Failure;
use tonic::{Code, Status};

pub(crate) use self::{courier::Courier, service::NexusService};

/// The handler error for a refusal of the frontend.
pub(crate) fn error_of(status: &Status) -> Failure {
    let http = match status.code() {
        Code::InvalidArgument | Code::AlreadyExists | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::ResourceExhausted => 429,
        // A namespace that moves, a run that is still to come, a peer that is still to be upgraded.
        Code::Unavailable | Code::Aborted | Code::FailedPrecondition | Code::Unimplemented => 503,
        Code::DeadlineExceeded => 520,
        Code::Ok | Code::Cancelled | Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    handler_error(http, status.message())
}

/// Bytes of the body of a request or a response.
const LARGEST_BODY: usize = 3 << 20;
