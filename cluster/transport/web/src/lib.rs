//! HTTP clients. They follow no redirect, and never retry a request that a server may have received.

use std::{
    error::Error,
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use config::TlsClient;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{
        self,
        connect::{Connect, HttpConnector},
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::TcpStream;

/// A client for the servers that hold a cluster's data: search engines and buckets. Clones share a pool of connections.
#[derive(Clone, Debug)]
pub struct Client(legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

impl Client {
    /// A client that uses `tls` for `https`.
    ///
    /// # Errors
    ///
    /// What is wrong with the certificates.
    pub fn new(tls: &TlsClient) -> Result<Self, String> {
        let mut plain = HttpConnector::new();
        plain.enforce_http(false);
        plain.set_nodelay(true);
        plain.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let mut connector = HttpsConnectorBuilder::new().with_tls_config(tls::Client::settings(tls)?).https_or_http();
        if let Some(name) = &tls.server_name {
            let name = ServerName::try_from(name.clone()).map_err(|error| error.to_string())?;
            connector = connector.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT);
        Ok(Self(builder.build(connector.enable_http1().wrap_connector(plain))))
    }

    /// Send a request, and read the whole response.
    ///
    /// # Errors
    ///
    /// Why there is no response. The server may have acted on the request.
    pub async fn send(&self, request: Request<Bytes>, timeout: Duration) -> Result<Response<Bytes>, HttpError> {
        let response = tokio::time::timeout(timeout, exchange(&self.0, request, MAX_RESPONSE_BYTES)).await;
        response.unwrap_or_else(|_| Err(HttpError::Other(format!("no response within {} s", timeout.as_secs()))))
    }
}

/// A client for destinations that its caller has checked. It resolves no name, and reuses no connection. The system's root
/// certificates are loaded for the first `https` request.
#[derive(Default)]
pub struct PinnedClient(OnceLock<Arc<ClientConfig>>);

impl PinnedClient {
    /// Sends a request to one of these addresses and no other, and reads a body of at most `max_bytes` bytes.
    ///
    /// # Errors
    ///
    /// Why there is no response. The server may have acted on the request.
    #[allow(clippy::disallowed_methods, reason = "a simulator has its own client")]
    pub async fn send(
        &self,
        request: Request<Bytes>,
        addresses: &[SocketAddr],
        max_bytes: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let addresses = Arc::<[SocketAddr]>::from(addresses);
        let plain = tower::service_fn(move |_: Uri| {
            let addresses = Arc::clone(&addresses);
            Box::pin(async move { TcpStream::connect(&*addresses).await.map(TokioIo::new) })
        });
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.pool_max_idle_per_host(0).http1_max_buf_size(MAX_HEADER_BYTES);
        if request.uri().scheme_str() == Some("https") {
            exchange(&builder.build(HttpsConnector::from((plain, self.tls()?))), request, max_bytes).await
        } else {
            exchange(&builder.build(plain), request, max_bytes).await
        }
    }

    fn tls(&self) -> Result<Arc<ClientConfig>, HttpError> {
        if let Some(settings) = self.0.get() {
            return Ok(Arc::clone(settings));
        }
        let settings = tls::Client::settings(&TlsClient::with_system_roots("global")).map_err(HttpError::Other)?;
        Ok(Arc::clone(self.0.get_or_init(|| settings.into())))
    }
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The body exceeds this limit.
    #[error("answers with more than {0} bytes")]
    TooLarge(usize),
    /// Any other cause.
    #[error("{0}")]
    Other(String),
}

/// Sends a request, and reads a body of at most `max_bytes` bytes.
async fn exchange<C: Connect + Clone + Send + Sync + 'static>(
    client: &legacy::Client<C, Full<Bytes>>,
    request: Request<Bytes>,
    max_bytes: usize,
) -> Result<Response<Bytes>, HttpError> {
    let has_body = request.method() != http::Method::HEAD;
    let response = client.request(request.map(Full::new)).await;
    let (head, body) = response.map_err(|error| HttpError::Other(cause(&error)))?.into_parts();
    let announced = head.headers.get(http::header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    // The response to HEAD has the length of an object, but no body.
    if announced.is_some_and(|announced: usize| max_bytes < announced) && has_body {
        return Err(HttpError::TooLarge(max_bytes));
    }
    match Limited::new(body, max_bytes).collect().await {
        Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge(max_bytes)),
        Err(error) => Err(HttpError::Other(cause(&*error))),
    }
}

/// The message of the innermost error, which says what happened.
fn cause(error: &(dyn Error + 'static)) -> String {
    // The TLS connector wraps the error of a handshake in another I/O error.
    let handshake = error.downcast_ref::<io::Error>().and_then(|outer| outer.get_ref()?.downcast_ref::<io::Error>());
    match (handshake, error.source()) {
        (Some(handshake), _) => tls::reason(handshake).to_string(),
        (None, Some(source)) => cause(source),
        (None, None) => error.to_string(),
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// S3 closes idle connections after 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 128 << 20;

/// Maximum size of the headers of a response to a [`PinnedClient`], in bytes.
const MAX_HEADER_BYTES: usize = 128 << 10;
