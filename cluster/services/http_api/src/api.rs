//! Translates an HTTP request into a call of the gRPC services.

use std::{collections::BTreeMap, convert::Infallible, error::Error, sync::Arc};

use bytes::{BufMut as _, Bytes, BytesMut};
use http::{
    Method, Request, Response, StatusCode, Uri, Version,
    header::{ACCEPT, CONTENT_TYPE, HOST},
    request::Parts,
};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use prost::Message as _;
use prost_reflect::DynamicMessage;
use serde_json::{Map, Value};
use tonic::{Code, Status, body::Body};
use tower::{Service, ServiceExt as _};

use crate::{
    cors::Cors,
    format::Format,
    headers, openapi,
    reading::{FieldError, expected_object, read},
    responses::{json_response, status_response},
    routes::{Route, RouteMatch, find},
    tree,
    writing::write,
};

/// The response to an HTTP request.
pub type HttpResponse = Response<Full<Bytes>>;

/// Serves the methods of the public API over HTTP. Clones share state.
#[derive(Clone)]
pub struct HttpApi<S> {
    services: S,
    policy: Arc<Policy>,
}

/// The operator's settings for the HTTP API.
pub struct Policy {
    /// The client version for callers that send none.
    pub version: &'static str,
    /// Additional headers that are forwarded to the methods. A trailing `*` matches by prefix.
    pub headers: Vec<String>,
    /// Origins whose pages may read responses and make changes, as browsers write them: `https://ui.example`.
    pub origins: Vec<String>,
    /// Whether a request with this `Host` header is accepted.
    pub allows_host: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

impl<S> HttpApi<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone,
{
    /// Creates an HTTP API for these gRPC services.
    pub fn new(services: S, policy: Policy) -> Self {
        Self { services, policy: Arc::new(policy) }
    }

    /// Handles a request.
    pub async fn handle<B>(&self, request: Request<B>) -> HttpResponse
    where
        B: http_body_util::BodyExt<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
    {
        let (head, body) = request.into_parts();
        let origins = Cors::from_request(&head, &self.policy.origins);
        if let Some(response) = origins.preflight_response() {
            return response;
        }
        if head.method == Method::GET
            && let Some(text) = openapi::spec_at(head.uri.path())
        {
            return origins.add_headers(Response::new(Full::new(text.clone())));
        }
        let query: Vec<(String, String)> =
            form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
        let format = Format::from_header(&head.headers, ACCEPT).with_query(&query);
        let is_allowed_origin = origins.is_allowed();
        let response = match self.dispatch(head, query, body, format, is_allowed_origin).await {
            Ok(tree) => json_response(StatusCode::OK, &tree, format),
            Err(status) => status_response(&status, format),
        };
        origins.add_headers(response)
    }

    async fn dispatch<B>(
        &self,
        head: Parts,
        query: Vec<(String, String)>,
        body: B,
        format: Format,
        is_allowed_origin: bool,
    ) -> Result<Value, Status>
    where
        B: http_body_util::BodyExt<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
    {
        self.admit(&head, is_allowed_origin)?;
        let (route, fields) = match find(&head.method, head.uri.path()) {
            RouteMatch::Method(route, fields) => (route, fields),
            RouteMatch::OtherVerb => return Err(Status::unimplemented("Method Not Allowed")),
            RouteMatch::Nothing => return Err(Status::not_found("Not Found")),
        };
        let body = if route.has_body() { read_body(body).await? } else { Bytes::new() };
        let has_shorthand = Format::from_header(&head.headers, CONTENT_TYPE).has_shorthand;
        let request = framed(&message(route, &body, fields, query, has_shorthand)?)?;
        let response = self.call(route, head, request).await?;
        let response = DynamicMessage::decode(route.response.clone(), response).map_err(encoding_error)?;
        write(&response, format.has_shorthand).map_err(encoding_error)
    }

    /// Rejects requests for a host that is not allowed, and cross-origin changes. `is_allowed_origin` means that the request
    /// comes from a page of an allowed origin.
    ///
    /// # Errors
    ///
    /// `PermissionDenied`, with the reason.
    pub fn admit(&self, head: &Parts, is_allowed_origin: bool) -> Result<(), Status> {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let host = head.uri.authority().map(|authority| authority.as_str()).or(header(HOST.as_str()));
        if !(self.policy.allows_host)(host.unwrap_or_default()) {
            return Err(Status::permission_denied("Host not allowed: add the name to frontend.httpAllowedHosts"));
        }
        // Browsers set these headers themselves, the first only over HTTPS and to localhost. Without this check, any page that a
        // person opens could start workflows here.
        let is_foreign = match (header("sec-fetch-site"), header("origin")) {
            (Some(site), _) => !["none", "same-origin"].contains(&site),
            (None, Some(origin)) => origin.split_once("://").is_none_or(|(_, from)| Some(from) != host),
            (None, None) => false,
        };
        if is_foreign && !is_allowed_origin && head.method != Method::GET {
            return Err(Status::permission_denied("a page of another origin may not change anything"));
        }
        Ok(())
    }

    /// Calls a gRPC method and returns its encoded response.
    async fn call(&self, route: &Route, head: Parts, request: Bytes) -> Result<Bytes, Status> {
        let mut call = Request::new(Body::new(Full::new(request)));
        *call.method_mut() = Method::POST;
        *call.version_mut() = Version::HTTP_2;
        *call.uri_mut() = Uri::from(route.rpc.clone());
        *call.headers_mut() = headers::for_grpc_call(&head.headers, &self.policy.headers, self.policy.version);
        // The extensions identify the caller's connection and certificate.
        *call.extensions_mut() = head.extensions;
        let Ok(response) = self.services.clone().oneshot(call).await;
        let (head, body) = response.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers).filter(|status| status.code() != Code::Ok) {
            return Err(status);
        }
        let body = body.collect().await?;
        match body.trailers().and_then(Status::from_header_map) {
            Some(status) if status.code() != Code::Ok => Err(status),
            _ => {
                let mut message = body.to_bytes();
                if message.len() < FRAME_HEADER_LEN {
                    return Err(Status::internal("the method returned no response"));
                }
                Ok(message.split_off(FRAME_HEADER_LEN))
            }
        }
    }
}

/// Reads the body of a request, unless it is too large.
async fn read_body<B>(body: B) -> Result<Bytes, Status>
where
    B: http_body_util::BodyExt<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>>,
{
    match Limited::new(body, MAX_BODY).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(Status::invalid_argument("http: request body too large")),
        Err(error) => Err(match error.downcast_ref::<Status>() {
            Some(refusal) if refusal.code() == Code::ResourceExhausted => refusal.clone(),
            _ => Status::invalid_argument(format!("the body cannot be read: {error}")),
        }),
    }
}

/// Encodes a message as a gRPC frame.
fn framed(message: &DynamicMessage) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(FRAME_HEADER_LEN + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).map_err(|_| Status::resource_exhausted("the request is too large"))?);
    frame.extend(message.encode_to_vec());
    Ok(frame.freeze())
}

/// Builds the request message from the body, path and query.
fn message(
    route: &Route,
    body: &[u8],
    fields: Vec<(&str, String)>,
    query: Vec<(String, String)>,
    has_shorthand: bool,
) -> Result<DynamicMessage, Status> {
    let wrong = |mistake: FieldError| Status::invalid_argument(mistake.to_string());
    let mut tree = match body.trim_ascii() {
        [] => Value::Object(Map::new()),
        body => {
            let body = tree::parse(body).map_err(|error| Status::invalid_argument(error.to_string()))?;
            route.with_body(body)
        }
    };
    if !tree.is_object() {
        return Err(wrong(expected_object(&tree).within("the request")));
    }
    if !route.body_is_whole_request() {
        let mut texts = BTreeMap::<String, Vec<String>>::new();
        for (name, text) in query {
            texts.entry(name).or_default().push(text);
        }
        for (name, texts) in texts {
            route.add(&mut tree, &name, texts).map_err(wrong)?;
        }
    }
    for (name, text) in fields {
        route.add(&mut tree, name, vec![text]).map_err(wrong)?;
    }
    read(&route.request, tree, has_shorthand).map_err(wrong)
}

fn encoding_error(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("the response cannot be written as JSON: {error}"))
}

/// Bytes before a gRPC message: the compression flag and the length.
const FRAME_HEADER_LEN: usize = 5;

/// Maximum body size, the same as for a gRPC request.
const MAX_BODY: usize = 4 << 20;
