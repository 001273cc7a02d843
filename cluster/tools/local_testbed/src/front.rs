//! The gRPC address of applications, which follows a failover.

use std::{convert::Infallible, net::SocketAddr};

use bytes::Bytes;
use http::uri::PathAndQuery;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use os::dial::MAX_HEADER_BYTES;
use proto::grpc::BytesCodec;
use scenario_runner::{Balancer, Gateway};
use tonic::{Request, Response, Status, body::Body, codec::CompressionEncoding, server::Grpc};
use tower::ServiceExt;

use crate::sockets::listen;

/// Where the calls to an address go.
#[derive(Clone)]
pub enum Front {
    /// To the load balancer.
    Plain(Balancer),
    /// Through a scenario's gateway: to the load balancer, or to the named cluster.
    Recorded(Gateway, Option<String>),
}

impl Front {
    /// Starts serving, and returns the bound address.
    ///
    /// # Errors
    ///
    /// The address cannot be bound.
    pub async fn listen(self, address: SocketAddr) -> Result<SocketAddr, String> {
        let mut server = http2::Builder::new(TokioExecutor::new());
        server.max_concurrent_streams(None).max_header_list_size(MAX_HEADER_BYTES);
        listen(address, move |stream| {
            let front = self.clone();
            server.serve_connection(TokioIo::new(stream), service_fn(move |request| front.clone().serve(request)))
        })
        .await
    }

    async fn serve(self, request: http::Request<Incoming>) -> Result<http::Response<Body>, Infallible> {
        // Temporal's public methods are all unary. Others may stream, and pass as they are.
        let Some(path) = request.uri().path_and_query().filter(|it| it.path().starts_with("/temporal.api.")).cloned()
        else {
            let (balancer, via) = match &self {
                Self::Plain(balancer) => (balancer, None),
                Self::Recorded(gateway, via) => (&gateway.balancer, via.as_deref()),
            };
            let response =
                balancer.channel(via.unwrap_or_else(|| balancer.preferred(None))).oneshot(request.map(Body::new)).await;
            return Ok(response.unwrap_or_else(|_| Status::unavailable("no connection to the cluster").into_http()));
        };
        let mut grpc = Grpc::new(BytesCodec).accept_compressed(CompressionEncoding::Gzip);
        Ok(grpc
            .unary(tower::service_fn(move |request| self.clone().call(path.clone(), request)), request.map(Body::new))
            .await)
    }

    async fn call(self, path: PathAndQuery, mut request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        for of_this_hop in ["grpc-encoding", "grpc-accept-encoding", "content-length"] {
            request.metadata_mut().remove(of_this_hop);
        }
        let response = match self {
            Self::Plain(balancer) => {
                let path = balancer.with_worker_faults(None, path, &mut request);
                balancer.call(None, path, request).await
            }
            Self::Recorded(gateway, via) => gateway.call(via.as_deref(), path, request).await,
        };
        Ok(Response::new(response?.into_inner()))
    }
}
