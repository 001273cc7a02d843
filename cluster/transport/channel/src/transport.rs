//! A channel of any kind, for code that runs both in a command and in a server.

use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tonic::{Status, body::Body, codegen::StdError};
use tower::{Service, ServiceExt, util::BoxCloneSyncService};

/// Any way to call a cluster: an operator's connection, a peer's, or a server's own services.
#[derive(Clone)]
pub struct Transport(BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>);

impl Transport {
    /// Wrap a channel.
    pub fn new<S, B>(channel: S) -> Self
    where
        S: Service<http::Request<Body>, Response = http::Response<B>, Error: Into<StdError>, Future: Send>
            + Clone
            + Send
            + Sync
            + 'static,
        B: tonic::codegen::Body<Data = Bytes, Error: Into<StdError>> + Send + 'static,
    {
        let channel = channel.map_response(|response| response.map(Body::new));
        Self(BoxCloneSyncService::new(channel.map_err(|error: S::Error| Status::from_error(error.into()))))
    }
}

impl Service<http::Request<Body>> for Transport {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        self.0.call(request)
    }
}
