//! The public API without an SDK: requests and responses as JSON, checked against the descriptors.
//!
//! Scripts stay readable, a mistyped field is rejected here, and a response is also available as its raw bytes.

use std::{
    collections::BTreeMap,
    error::Error as _,
    fmt,
    iter::successors,
    sync::LazyLock,
    time::{Duration, Instant},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};
use serde_json::{Value, json};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    metadata::{MetadataKey, MetadataValue},
    transport::{Channel, Endpoint, Error},
};

use crate::wait::{DEADLINE, PAUSE};

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("our own descriptors"));

/// Services whose RPCs can be called by their bare name.
const SERVICES: [&str; 2] =
    ["temporal.api.workflowservice.v1.WorkflowService", "temporal.api.operatorservice.v1.OperatorService"];

/// The service name under which hosts forward public API calls to each other.
const INTERNAL_SERVICE: &str = "meridian.internal.v1.WorkflowService";

/// A connection to one cluster.
#[derive(Clone, Debug)]
pub struct Client {
    channel: Channel,
    metadata: BTreeMap<&'static str, &'static str>,
    deadline: Duration,
    /// Whether to call as another host of the cluster that forwards calls.
    is_internal: bool,
}

/// An error as a client sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    /// gRPC code.
    pub code: Code,
    /// The human-readable message.
    pub message: String,
    /// Detail messages, each with its type under `@type`.
    pub details: Vec<Value>,
}

impl Client {
    /// Connects to `host:port`.
    ///
    /// # Errors
    ///
    /// When nothing listens there.
    pub async fn connect(address: &str) -> Result<Self, Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(Duration::from_secs(5));
        Ok(Self {
            channel: endpoint.connect().await?,
            metadata: BTreeMap::new(),
            deadline: DEADLINE,
            is_internal: false,
        })
    }

    /// A client on the same connection whose calls the cluster must serve from its own store, without forwarding to the
    /// active cluster.
    #[must_use]
    pub fn without_redirection(&self) -> Self {
        self.with_metadata("xdc-redirection", "false")
    }

    /// A client on the same connection whose changes of the active cluster are forced, as all are in Temporal.
    #[must_use]
    pub fn forcing(&self) -> Self {
        self.with_metadata("meridian-force", "always")
    }

    /// A client on the same connection that adds a header to its calls.
    #[must_use]
    pub fn with_metadata(&self, key: &'static str, value: &'static str) -> Self {
        let mut client = self.clone();
        client.metadata.insert(key, value);
        client
    }

    /// A client on the same connection with a different call deadline. A worker's poll returns before the deadline.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline, ..self.clone() }
    }

    /// A client on the same connection, which must be to a host's internal port, for calls that this host must serve
    /// itself.
    #[must_use]
    pub fn internal(&self) -> Self {
        Self { is_internal: true, ..self.clone() }
    }

    /// Calls an RPC by its bare name.
    ///
    /// # Errors
    ///
    /// The error that the server returned.
    ///
    /// # Panics
    ///
    /// When there is no such RPC or the request does not match its type.
    pub async fn call(&self, rpc: &str, request: Value) -> Result<Value, Refusal> {
        let bytes = self.call_for_bytes(rpc, request).await?;
        Ok(to_json(method(rpc).output(), bytes))
    }

    /// [`Client::call`], retried while the server is unavailable, as every SDK does.
    ///
    /// # Errors
    ///
    /// The last error that the server returned.
    ///
    /// # Panics
    ///
    /// As [`Client::call`].
    pub async fn call_with_retries(&self, rpc: &str, request: Value) -> Result<Value, Refusal> {
        let started = Instant::now();
        loop {
            match self.call(rpc, request.clone()).await {
                Err(refusal) if refusal.code == Code::Unavailable && started.elapsed() < DEADLINE => {
                    tokio::time::sleep(PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// [`Client::call`], returning the raw bytes of the response.
    ///
    /// # Errors
    ///
    /// The error that the server returned.
    ///
    /// # Panics
    ///
    /// As [`Client::call`].
    pub async fn call_for_bytes(&self, rpc: &str, request: Value) -> Result<Bytes, Refusal> {
        let method = method(rpc);
        let message = DynamicMessage::deserialize(method.input(), &request)
            .unwrap_or_else(|error| panic!("{rpc}: {error} in {request}"));
        self.send(&method, message.encode_to_vec().into()).await.map_err(|status| Refusal::of(&status))
    }

    /// Calls an RPC with arbitrary bytes, which need not be a valid request.
    ///
    /// # Errors
    ///
    /// The error that the server returned.
    pub async fn call_with_bytes(&self, rpc: &str, request: Bytes) -> Result<Value, Refusal> {
        let method = method(rpc);
        let bytes = self.send(&method, request).await.map_err(|status| Refusal::of(&status))?;
        Ok(to_json(method.output(), bytes))
    }

    /// Calls any RPC with a request that is empty except for the namespace, if one is given.
    ///
    /// # Errors
    ///
    /// The error that the server returned.
    ///
    /// # Panics
    ///
    /// When the request has no namespace field.
    pub async fn call_method(&self, method: &MethodDescriptor, namespace: &str) -> Result<(), Refusal> {
        let mut request = DynamicMessage::new(method.input());
        if !namespace.is_empty() {
            let field = method.input().get_field_by_name("namespace").expect("a method on a namespace names it");
            request.set_field(&field, prost_reflect::Value::String(namespace.to_owned()));
        }
        self.call_method_with(method, request.encode_to_vec().into()).await
    }

    /// Calls a method of any service with an encoded request, and ignores the response.
    ///
    /// # Errors
    ///
    /// The server's refusal.
    pub async fn call_method_with(&self, method: &MethodDescriptor, request: Bytes) -> Result<(), Refusal> {
        self.send(method, request).await.map(drop).map_err(|status| Refusal::of(&status))
    }

    /// Like every gRPC client, it sends a call again that a closing connection has kept from the server.
    async fn send(&self, method: &MethodDescriptor, message: Bytes) -> Result<Bytes, Status> {
        let started = Instant::now();
        loop {
            match self.send_once(method, message.clone()).await {
                Err(status) if was_never_begun(&status) && started.elapsed() < self.deadline => {}
                outcome => return outcome,
            }
        }
    }

    async fn send_once(&self, method: &MethodDescriptor, message: Bytes) -> Result<Bytes, Status> {
        let mut request = Request::new(message);
        request.set_timeout(self.deadline);
        for (&key, &value) in &self.metadata {
            request.metadata_mut().insert(MetadataKey::from_static(key), MetadataValue::from_static(value));
        }
        let public = method.parent_service().full_name().to_owned();
        let service = if self.is_internal { INTERNAL_SERVICE.to_owned() } else { public };
        let path = format!("/{service}/{}", method.name());
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let response = grpc.unary(request, path.parse().expect("a path"), Verbatim).await?;
        Ok(response.into_inner())
    }
}

/// Whether a call was still queued when its connection closed, or lay beyond the last stream of a graceful GOAWAY.
fn was_never_begun(status: &Status) -> bool {
    successors(status.source(), |&cause| cause.source()).any(|cause| {
        let is_turned_away = |it: &h2::Error| it.is_go_away() && it.reason() == Some(h2::Reason::NO_ERROR);
        cause.downcast_ref().is_some_and(hyper::Error::is_canceled) || cause.downcast_ref().is_some_and(is_turned_away)
    })
}

/// Encodes a JSON value as a payload, as the SDKs do.
#[must_use]
pub fn payload(value: &Value) -> Value {
    json!({"metadata": {"encoding": base64(b"json/plain")}, "data": base64(value.to_string().as_bytes())})
}

/// Payloads of JSON values.
#[must_use]
pub fn payloads(values: &[Value]) -> Value {
    json!({"payloads": values.iter().map(payload).collect::<Vec<_>>()})
}

/// Encodes bytes for JSON.
#[must_use]
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes base64 from JSON, if it holds UTF-8 text.
#[must_use]
pub fn text(base64: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(base64).ok()?).ok()
}

/// The RPCs of the public API that can be called by their bare name.
pub fn rpcs() -> impl Iterator<Item = MethodDescriptor> {
    SERVICES.iter().flat_map(|&name| {
        let service = POOL.get_service_by_name(name).expect("in the descriptors");
        service.methods().collect::<Vec<_>>()
    })
}

/// Every RPC that external callers can reach: the public API, Meridian's own services and the inter-cluster services.
pub fn every_rpc() -> impl Iterator<Item = MethodDescriptor> {
    let services = POOL.services().filter(|service| !service.full_name().starts_with("meridian.internal."));
    services.flat_map(|service| service.methods().collect::<Vec<_>>())
}

/// The verb and path of an RPC in the HTTP API, if it has them.
#[must_use]
pub fn http_path(method: &MethodDescriptor) -> Option<(&'static str, String)> {
    let (rule, options) = (POOL.get_extension_by_name("google.api.http")?, method.options());
    let rule = options.get_extension(&rule);
    ["get", "post", "put", "delete"].into_iter().zip(["GET", "POST", "PUT", "DELETE"]).find_map(|(field, verb)| {
        let path = rule.as_message()?.get_field_by_name(field)?;
        path.as_str().filter(|path| !path.is_empty()).map(|path| (verb, path.to_owned()))
    })
}

/// The namespace that an encoded request of the public API names.
pub(crate) fn namespace_of(rpc: &str, request: &Bytes) -> Option<String> {
    let request = DynamicMessage::decode(rpcs().find(|method| method.name() == rpc)?.input(), request.clone()).ok()?;
    Some(request.get_field_by_name("namespace")?.as_str()?.to_owned())
}

/// The RPC with this name, preferring the public API.
fn method(rpc: &str) -> MethodDescriptor {
    rpcs().chain(every_rpc()).find(|method| method.name() == rpc).unwrap_or_else(|| panic!("no RPC {rpc}"))
}

fn to_json(kind: MessageDescriptor, bytes: Bytes) -> Value {
    let name = kind.full_name().to_owned();
    let message = DynamicMessage::decode(kind, bytes).unwrap_or_else(|error| panic!("not a {name}: {error}"));
    // Values that have no JSON form (an out-of-range duration) are shown as text: no server response may abort the
    // test.
    let options = SerializeOptions::new();
    message
        .serialize_with_options(serde_json::value::Serializer, &options)
        .unwrap_or_else(|error| json!({"unprintable": error.to_string()}))
}

impl Refusal {
    fn of(status: &Status) -> Self {
        let details = proto::google::rpc::Status::decode(status.details()).unwrap_or_default().details;
        let details = details.into_iter().map(|any| {
            let kind = any.type_url.rsplit('/').next().unwrap_or_default().to_owned();
            let mut detail =
                POOL.get_message_by_name(&kind).map_or(json!({}), |it| to_json(it, any.value.to_vec().into()));
            detail["@type"] = kind.into();
            detail
        });
        Self { code: status.code(), message: status.message().to_owned(), details: details.collect() }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {} {:?}", self.code, self.message, self.details)
    }
}

/// A codec that passes messages through as bytes.
struct Verbatim;

impl Codec for Verbatim {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let length = buffer.remaining();
        Ok(Some(buffer.copy_to_bytes(length)))
    }
}
