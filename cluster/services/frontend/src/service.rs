//! The gRPC services.

use std::{
    convert::Infallible,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use authorization::Role;
use bytes::Bytes;
use history::Reservation;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use proto::grpc::BytesCodec;
use tokio::time::timeout;
use tonic::{
    Code, Status,
    body::Body,
    codec::CompressionEncoding,
    codegen::Service,
    server::{Grpc, NamedService, UnaryService},
};

use crate::{
    call_bytes::hold_until_sent,
    caller::{self, Caller},
    errors::{Error, unimplemented},
    frontend::Frontend,
    rpc::Rpc,
    rpcs::{self, REWIND, WORKFLOW, handled},
};

/// `temporal.api.workflowservice.v1.WorkflowService`
#[derive(Clone)]
pub struct WorkflowService {
    frontend: Frontend,
}

impl WorkflowService {
    /// The service of this frontend.
    #[must_use]
    pub fn new(frontend: Frontend) -> Self {
        Self { frontend }
    }
}

impl NamedService for WorkflowService {
    const NAME: &'static str = WORKFLOW.name;
}

/// The future of an HTTP response.
pub(crate) type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl Service<Request<Body>> for WorkflowService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        serve_public(&self.frontend, WORKFLOW.find(method(&request)), request)
    }
}

/// `meridian.rewind.v1.RewindService`. Its calls are authorized and routed like those of the public API.
#[derive(Clone)]
pub struct RewindService {
    frontend: Frontend,
}

impl RewindService {
    /// The service of this frontend.
    #[must_use]
    pub fn new(frontend: Frontend) -> Self {
        Self { frontend }
    }
}

impl NamedService for RewindService {
    const NAME: &'static str = REWIND;
}

impl Service<Request<Body>> for RewindService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        serve_public(&self.frontend, rpcs::service(REWIND).and_then(|it| it.find(method(&request))), request)
    }
}

/// Serves a call on the public port. `rpc` is `None` if the method is not implemented.
fn serve_public(frontend: &Frontend, rpc: Option<&'static Rpc>, request: Request<Body>) -> ResponseFuture {
    let Some(rpc) = rpc else { return refuse(unimplemented(method(&request)), request) };
    let (head, body) = request.into_parts();
    let (body, received) = frontend.count_body(body);
    let request = Request::from_parts(head, body);
    let unary = Unary { frontend: frontend.clone(), rpc, is_internal: false, received: Some(received) };
    Box::pin(async move {
        let mut server = Grpc::new(BytesCodec)
            .accept_compressed(CompressionEncoding::Gzip)
            .send_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(MAX_REQUEST);
        Ok(hold_response(rewrite_size_error(server.unary(unary, request).await)))
    })
}

/// The same methods for the other hosts of the cluster. Forwarded calls are served here or rejected.
#[derive(Clone)]
pub struct InternalWorkflowService {
    frontend: Frontend,
}

impl InternalWorkflowService {
    /// The service of this frontend.
    #[must_use]
    pub fn new(frontend: Frontend) -> Self {
        Self { frontend }
    }
}

impl NamedService for InternalWorkflowService {
    const NAME: &'static str = host_calls::WORKFLOW_SERVICE;
}

impl Service<Request<Body>> for InternalWorkflowService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> ResponseFuture {
        let Some(rpc) = handled(method(&request)) else {
            return refuse(unimplemented(method(&request)), request);
        };
        let unary = Unary { frontend: self.frontend.clone(), rpc, is_internal: true, received: None };
        Box::pin(async move {
            let mut server = Grpc::new(BytesCodec).max_decoding_message_size(MAX_REQUEST);
            Ok(server.unary(unary, request).await)
        })
    }
}

/// One call of one method.
struct Unary {
    frontend: Frontend,
    rpc: &'static Rpc,
    is_internal: bool,
    /// The bytes of the request; `None` if the host that has forwarded the call counts them.
    received: Option<Arc<Reservation>>,
}

impl UnaryService<Bytes> for Unary {
    type Response = Bytes;
    type Future = Pin<Box<dyn Future<Output = Result<tonic::Response<Bytes>, Status>> + Send>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let (frontend, rpc, is_internal, received) =
            (self.frontend.clone(), self.rpc, self.is_internal, self.received.take());
        Box::pin(async move {
            let (headers, extensions, request) = request.into_parts();
            if let Some(received) = &received {
                // Decompression may have added bytes.
                received.grow(request.len().saturating_sub(received.bytes())).map_err(Error::from)?;
            }
            let deadline = caller::timeout(&headers).map(|timeout| frontend.now() + timeout);
            let origin = match rpc.role {
                Some(Role::ADMIN) => frontend.identify(&extensions, &headers, is_internal),
                _ => frontend.origin(&extensions, &headers, is_internal),
            };
            let caller = Caller { rpc, request, headers, origin, deadline, is_internal };
            if is_internal {
                return frontend.serve_internal(&caller).await.map(tonic::Response::new);
            }
            let mut response = tonic::Response::new(frontend.serve(&caller).await?);
            if let Some(held) = frontend.hold_response(&caller, response.get_ref().len())? {
                response.extensions_mut().insert(Arc::new(held));
            }
            Ok(response)
        })
    }
}

/// Moves the reservation of a response, if it has one, to its body.
fn hold_response(mut response: Response<Body>) -> Response<Body> {
    match response.extensions_mut().remove::<Arc<Reservation>>() {
        Some(held) => response.map(|body| hold_until_sent(body, held)),
        None => response,
    }
}

/// The method that a request names.
pub(crate) fn method(request: &Request<Body>) -> &str {
    request.uri().path().rsplit('/').next().unwrap_or_default()
}

/// Rejects a request.
pub(crate) fn refuse(status: Status, request: Request<Body>) -> ResponseFuture {
    Box::pin(async move {
        drain(request).await;
        Ok(status.into_http())
    })
}

/// Drains the body of a request that is about to be rejected. HTTP/2 counts data that arrives after the response as an
/// error, and closes connections with many such errors.
pub(crate) async fn drain(request: Request<Body>) {
    // A streaming client may wait for the response before it continues.
    let mut body = Limited::new(request.into_body(), MAX_REQUEST);
    let _received = timeout(DRAIN_TIMEOUT, async { while let Some(Ok(_)) = body.frame().await {} }).await;
}

/// Rewrites the error for an oversized request, which is rejected before any handler runs. Client libraries recognise
/// gRPC's own message for this, and stop retrying.
fn rewrite_size_error(response: Response<Body>) -> Response<Body> {
    let Some(size) = response.extensions().get::<Status>().and_then(refused_size) else { return response };
    let message = format!("grpc: received message larger than max ({size} vs. {MAX_REQUEST})");
    Status::resource_exhausted(message).into_http()
}

/// The size of the message, if it was rejected for its size. The size of a compressed message is unknown, because
/// decompression was aborted.
fn refused_size(status: &Status) -> Option<String> {
    match status.code() {
        Code::OutOfRange => {
            let (_, rest) = status.message().split_once("message length too large: found ")?;
            rest.split(' ').next().map(str::to_owned)
        }
        Code::ResourceExhausted if status.message().starts_with("Error decompressing: size limit") => {
            Some(format!("{MAX_REQUEST}+"))
        }
        _ => None,
    }
}

/// How long a rejection waits for the end of its request.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Maximum size of a request.
pub(crate) const MAX_REQUEST: usize = 4 * 1024 * 1024;

#[cfg(test)]
mod tests {
    use http::uri::PathAndQuery;
    use prost::Message;
    use proto::temporal::api::workflowservice::v1::{
        GetSystemInfoRequest, GetSystemInfoResponse, ListNamespacesRequest,
    };
    use tonic::transport::Channel;

    use super::*;
    use crate::fake::{World, serve};

    #[tokio::test]
    async fn a_method_is_served_or_rejected_by_name() {
        let channel = serve(World::standalone(|request, _| panic!("{request:?}")).service());
        let result = call(&channel, "GetSystemInfo", GetSystemInfoRequest {}.encode_to_vec()).await.unwrap();
        assert_eq!(GetSystemInfoResponse::decode(result).unwrap().server_version, "1.32.0");
        for method in ["TriggerWorkflowRule", "FetchWorkerConfig", "Nope"] {
            let refused = call(&channel, method, Vec::new()).await.unwrap_err();
            let expected = format!("{method} is not implemented");
            assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, expected.as_str()));
        }
    }

    #[tokio::test]
    async fn an_oversized_request_is_rejected_with_the_standard_grpc_message() {
        let channel = serve(World::standalone(|request, _| panic!("{request:?}")).service());
        let large = ListNamespacesRequest { next_page_token: vec![0; MAX_REQUEST].into(), ..Default::default() };
        let check = async |compress: Option<CompressionEncoding>, size: &str| {
            let mut client = tonic::client::Grpc::new(channel.clone());
            if let Some(encoding) = compress {
                client = client.send_compressed(encoding);
            }
            let refused = send(client, "ListNamespaces", large.encode_to_vec()).await.unwrap_err();
            let expected = format!("grpc: received message larger than max ({size} vs. 4194304)");
            assert_eq!((refused.code(), refused.message()), (Code::ResourceExhausted, expected.as_str()));
        };
        check(None, "4194309").await;
        check(Some(CompressionEncoding::Gzip), "4194304+").await;
    }

    async fn call(channel: &Channel, method: &str, request: Vec<u8>) -> Result<Bytes, Status> {
        let client = tonic::client::Grpc::new(channel.clone())
            .send_compressed(CompressionEncoding::Gzip)
            .accept_compressed(CompressionEncoding::Gzip);
        send(client, method, request).await
    }

    async fn send(mut client: tonic::client::Grpc<Channel>, method: &str, request: Vec<u8>) -> Result<Bytes, Status> {
        client.ready().await.unwrap();
        let path = PathAndQuery::try_from(format!("/{}/{method}", WORKFLOW.name)).unwrap();
        client.unary(tonic::Request::new(Bytes::from(request)), path, BytesCodec).await.map(tonic::Response::into_inner)
    }
}
