//! An HTTP client for the servers that hold a cluster's data: search engines and buckets. It pools its connections. It
//! follows no redirect and never retries a request that a server may have received.

use std::{error::Error, time::Duration};

use bytes::Bytes;
use config::TlsClient;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::{TokioExecutor, TokioTimer},
};
use rustls::pki_types::ServerName;

/// An HTTP client. Clones share their connections.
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
    pub async fn send(&self, request: Request<Bytes>, timeout: Duration) -> Result<Response<Bytes>, String> {
        let has_body = request.method() != http::Method::HEAD;
        let response = async {
            let (head, body) =
                self.0.request(request.map(Full::new)).await.map_err(|error| cause(&error))?.into_parts();
            let announced =
                head.headers.get(http::header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
            // The response to HEAD has the length of an object, but no body.
            if announced.is_some_and(|announced: usize| MAX_RESPONSE_BYTES < announced) && has_body {
                return Err(TOO_LARGE.to_owned());
            }
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
            let body =
                body.map_err(|error| if error.is::<LengthLimitError>() { TOO_LARGE.into() } else { cause(&*error) })?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        let late = |_| Err(format!("no response within {} s", timeout.as_secs()));
        tokio::time::timeout(timeout, response).await.unwrap_or_else(late)
    }
}

/// The message of the innermost error, which says what happened.
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// The error text for a response that is too large to read.
pub const TOO_LARGE: &str = "the answer has more than 128 MiB";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// S3 closes idle connections after 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: usize = 128 << 20;
