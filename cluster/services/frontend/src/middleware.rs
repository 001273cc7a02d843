//! Middleware for the services that operators and other clusters call. It checks that the method is implemented and
//! that the caller is authorized.

use std::{
    convert::Infallible,
    io::Read as _,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf as _, Bytes};
use flate2::read::GzDecoder;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use replicator::namespace::Restorable;
use tonic::{Status, body::Body, codegen::Service, metadata::MetadataMap, server::NamedService};

use crate::{
    claim::{Claim, undecodable},
    errors::{Error, unimplemented},
    frontend::Frontend,
    permission::{AUTHOR_HEADER, AuthRequest, Rights},
    rpc::{Rpc, Scope},
    rpcs,
    service::{MAX_REQUEST, ResponseFuture, drain, method, refuse},
};

/// Adds the middleware to services on the public port.
#[derive(Clone)]
pub struct AuthLayer {
    frontend: Frontend,
    is_member: IsMember,
}

/// Whether a certificate with these names belongs to a member of the quorum.
pub type IsMember = Arc<dyn Fn(&[String]) -> bool + Send + Sync>;

impl AuthLayer {
    /// A layer that authorizes callers through this frontend.
    #[must_use]
    pub fn new(frontend: Frontend) -> Self {
        Self { frontend, is_member: Arc::new(|_| false) }
    }

    /// Admits the members of the quorum to the methods that are for them, and to no others.
    #[must_use]
    pub fn with_members(self, is_member: IsMember) -> Self {
        Self { is_member, ..self }
    }

    /// Wraps a service in the middleware.
    #[must_use]
    pub fn wrap<S>(&self, service: S) -> AuthMiddleware<S> {
        AuthMiddleware { service, layer: Some(self.clone()) }
    }
}

/// A service wrapped in the middleware.
#[derive(Clone)]
pub struct AuthMiddleware<S> {
    service: S,
    /// `None` on the internal port, where only other hosts of the cluster call, with requests for a shard of this host.
    layer: Option<AuthLayer>,
}

impl<S> AuthMiddleware<S> {
    /// Wraps a service on the internal port, allowing only methods that address a single shard.
    #[must_use]
    pub fn internal(service: S) -> Self {
        Self { service, layer: None }
    }
}

impl<S: NamedService> NamedService for AuthMiddleware<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for AuthMiddleware<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + NamedService + Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> ResponseFuture {
        let name = method(&request);
        let Some(rpc) = rpcs::service(S::NAME).and_then(|service| service.find(name)) else {
            return refuse(unimplemented(name), request);
        };
        let Some(layer) = &self.layer else {
            return match rpc.is_shard_scoped() {
                true => Box::pin(self.service.call(request)),
                false => refuse(unimplemented(name), request),
            };
        };
        name_caller(&layer.frontend, rpc, &mut request);
        // Replication and the quorum must go on, however full the budget is.
        if rpc.is_for_peers && !layer.frontend.access_control.is_enabled() {
            return Box::pin(self.service.call(request));
        }
        let (layer, mut service) = (layer.clone(), self.service.clone());
        Box::pin(async move {
            let mut received = None;
            match admit(&layer, rpc, request, &mut received).await {
                Ok(request) => service.call(request).await,
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

/// Notes who gives a command. Only a peer may name somebody else: the caller whose command it forwards.
fn name_caller(frontend: &Frontend, rpc: &Rpc, request: &mut Request<Body>) {
    if !rpc.is_mutation() && !request.headers().contains_key(AUTHOR_HEADER) {
        return;
    }
    let headers = MetadataMap::from_headers(request.headers().clone());
    let origin = frontend.identify(request.extensions(), &headers, false);
    if !origin.is_peer {
        request.headers_mut().remove(AUTHOR_HEADER);
    }
    if let Some(subject) = frontend.subject(&headers, &origin) {
        request.extensions_mut().insert(subject);
    }
}

/// Admits or rejects a call. Unless the caller is a peer or a member of the quorum, `received` gets the bytes of its body.
async fn admit(
    AuthLayer { frontend, is_member }: &AuthLayer,
    rpc: &'static Rpc,
    mut request: Request<Body>,
    received: &mut Option<Arc<history::Reservation>>,
) -> Result<Request<Body>, Status> {
    let headers = MetadataMap::from_headers(request.headers().clone());
    let origin = frontend.origin(request.extensions(), &headers, false);
    if rpc.is_for_peers && origin.is_peer {
        return Ok(request);
    }
    if rpc.is_for_witnesses && (frontend.has_shared_secret(&headers) || is_member(&origin.certificate)) {
        return Ok(request);
    }
    if rpc.is_for_peers && frontend.check_peer_secret(&headers) == Some(false) {
        return Err(Status::permission_denied(WRONG_SECRET));
    }
    // A stream has no end, and is authorized before it is read.
    if !(rpc.is_for_peers && rpc.scope == Scope::Cluster) {
        request = request.map(|body| {
            let (body, reservation) = frontend.count_body(body);
            *received = Some(reservation);
            body
        });
    }
    // Roles would not keep an application from `DescribeCluster`, or from the methods by which clusters forward Nexus requests.
    let is_between_clusters = rpc.role.is_none() || rpcs::handler_of(rpc).is_some();
    if is_between_clusters && !origin.is_peer && frontend.is_only_application(&headers, &origin) {
        drain(request).await;
        return Err(Error::Denied(format!("{} is not for the role application", rpc.name)).into());
    }
    if rpc.role.is_none() || !frontend.access_control.is_enabled() {
        return Ok(request);
    }
    let to_authorize = |request| AuthRequest { rpc, headers: &headers, origin: &origin, request };
    if rpc.scope == Scope::Cluster {
        if let Err(refusal) = frontend.authorize(&to_authorize(&Bytes::new()), None).await {
            drain(request).await;
            return Err(refusal.into());
        }
        return Ok(request);
    }
    let (mut head, body) = request.into_parts();
    let whole = Limited::new(body, if rpc.name == "ImportRun" { MAX_IMPORT } else { MAX_REQUEST }).collect().await;
    let whole = whole.map_err(|error| Status::resource_exhausted(format!("cannot read the request: {error}")))?;
    let whole = whole.to_bytes();
    let message = message(whole.clone())?;
    let claim = Claim::read(rpc, &message)?;
    frontend.authorize(&to_authorize(&message), Some(&claim.namespace)).await?;
    // A restore under another name takes that name, as a registration would.
    if let Some(name) = headers.get_bin(Restorable::NEW_NAME_HEADER).and_then(|name| name.to_bytes().ok()) {
        frontend.authorize(&to_authorize(&message), Some(&String::from_utf8_lossy(&name))).await?;
    }
    head.extensions.insert(Rights { frontend: frontend.clone(), headers, origin });
    Ok(Request::from_parts(head, Body::new(Full::new(whole))))
}

/// Returns the request's single message, without its frame header and decompressed.
fn message(mut frame: Bytes) -> Result<Bytes, Status> {
    if frame.len() < FRAME_HEADER_LEN {
        return Err(undecodable("the body has no message").into());
    }
    let (is_compressed, length) = (frame.get_u8() != 0, frame.get_u32());
    if usize::try_from(length) != Ok(frame.len()) {
        return Err(undecodable("the body is not exactly one message").into());
    }
    if !is_compressed {
        return Ok(frame);
    }
    let mut decompressed = Vec::new();
    let limit = u64::try_from(MAX_REQUEST).unwrap_or(u64::MAX);
    GzDecoder::new(&*frame).take(limit.saturating_add(1)).read_to_end(&mut decompressed).map_err(undecodable)?;
    // A truncated message could name a different namespace than the one that the service decodes.
    if MAX_REQUEST < decompressed.len() {
        return Err(Status::resource_exhausted(format!("the request is larger than {MAX_REQUEST} bytes")));
    }
    Ok(decompressed.into())
}

/// The error message for a cluster that presents an invalid secret.
const WRONG_SECRET: &str = "the caller presented a secret that this cluster does not share with a connected cluster of that name; compare \
     the files of global.clusterTokens";

/// An imported history is one message.
const MAX_IMPORT: usize = 128 << 20;

/// Size of the frame header: the compression flag and the message length.
const FRAME_HEADER_LEN: usize = 5;

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::{Compression, write::GzEncoder};
    use proto::{
        meridian::status::v1::{
            GetReplicationStatusRequest, GetReplicationStatusResponse,
            status_service_server::{StatusService, StatusServiceServer},
        },
        temporal::api::operatorservice::v1::{
            ListClustersRequest, ListSearchAttributesRequest,
            operator_service_client::OperatorServiceClient,
            operator_service_server::{OperatorService, OperatorServiceServer},
        },
    };
    use tonic::{Code, codec::CompressionEncoding::Gzip};

    use super::*;
    use crate::{
        access_control::Origin,
        fake::{World, guarded, serve},
    };

    struct Open;

    impl StatusService for Open {
        fn get_replication_status(
            &self,
            _: tonic::Request<GetReplicationStatusRequest>,
        ) -> proto::grpc::Reply<'_, GetReplicationStatusResponse> {
            Box::pin(async move { Ok(tonic::Response::new(GetReplicationStatusResponse::default())) })
        }
    }

    impl OperatorService for Open {}

    #[tokio::test]
    async fn an_unimplemented_method_is_rejected_by_name() {
        let frontend = World::standalone(|request, _| panic!("{request:?}")).frontend;
        let mut client =
            tonic::client::Grpc::new(serve(AuthLayer::new(frontend).wrap(OperatorServiceServer::new(Open))));
        client.ready().await.unwrap();
        let path = "/temporal.api.operatorservice.v1.OperatorService/ListDreams".parse().unwrap();
        let refused = client.unary(tonic::Request::new(Bytes::new()), path, proto::grpc::BytesCodec).await.unwrap_err();
        assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, "ListDreams is not implemented"));
    }

    #[tokio::test]
    async fn a_caller_without_a_token_is_refused_before_the_service_sees_it() {
        let service = OperatorServiceServer::new(Open).accept_compressed(Gzip);
        let channel = serve(AuthLayer::new(guarded()).wrap(service));
        for client in
            [OperatorServiceClient::new(channel.clone()), OperatorServiceClient::new(channel).send_compressed(Gzip)]
        {
            let mut client = client;
            let refused = client.list_clusters(ListClustersRequest::default()).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied);
            let request = ListSearchAttributesRequest { namespace: "orders".into() };
            let refused = client.list_search_attributes(request).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied, "{refused:?}");
        }
    }

    #[tokio::test]
    async fn another_cluster_is_known_by_its_certificate() {
        let mut middleware = AuthLayer::new(guarded()).wrap(StatusServiceServer::new(Open));
        for is_peer in [true, false] {
            let origin = Origin { is_peer, ..Origin::default() };
            let request = Request::post("/meridian.status.v1.StatusService/GetReplicationStatus").extension(origin);
            let response =
                middleware.call(request.body(Body::new(Full::from(vec![0; FRAME_HEADER_LEN]))).unwrap()).await.unwrap();
            let refusal = Status::from_header_map(response.headers()).map(|status| status.code());
            assert_eq!(refusal, (!is_peer).then_some(Code::PermissionDenied));
        }
    }

    #[test]
    fn a_compressed_message_is_decompressed() {
        let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
        compressed.write_all(b"text").unwrap();
        let compressed = compressed.finish().unwrap();
        let mut frame = vec![1];
        frame.extend(u32::try_from(compressed.len()).unwrap().to_be_bytes());
        frame.extend(compressed);
        assert_eq!(message(frame.clone().into()).unwrap(), "text");
        let mut large = GzEncoder::new(Vec::new(), Compression::fast());
        large.write_all(&vec![0; MAX_REQUEST + 1]).unwrap();
        let large = large.finish().unwrap();
        let length = u32::try_from(large.len()).unwrap().to_be_bytes();
        let refused = message([&[1], &length[..], &large].concat().into()).unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
        frame.truncate(9);
        assert_eq!(message(frame.into()).unwrap_err().code(), Code::Internal);
        assert_eq!(message(Bytes::from_static(b"abc")).unwrap_err().code(), Code::Internal);
    }
}
