//! Asks a web server once: for keys, for a decision, to take a message, or what a run wants of it.

#![allow(clippy::disallowed_methods, reason = "whom the operator names is outside of what a simulator plays")]

use std::{fs, net::SocketAddr, sync::OnceLock, time::Duration};

use config::TlsClient;
use http::{Method, Request, Response, Uri, header::HOST};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::{body::Bytes, client::conn::http1, rt};
use hyper_util::rt::TokioIo;
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

/// What a web server is sent: JSON, and headers beside the usual ones.
pub(crate) struct Question {
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Vec<u8>,
}

/// The contents of a file or of a page.
pub(crate) async fn fetch(address: &str, patience: Duration) -> Result<Vec<u8>, String> {
    if ["http://", "https://"].iter().any(|scheme| address.starts_with(scheme)) {
        return ask(address, None, patience).await;
    }
    let path = address.strip_prefix("file://").unwrap_or(address);
    fs::read(path).map_err(|error| error.to_string())
}

/// Send a server something, or nothing, and return the answer.
pub(crate) async fn ask(url: &str, question: Option<Question>, patience: Duration) -> Result<Vec<u8>, String> {
    let answer = timeout(patience, answer(url, question)).await;
    answer.unwrap_or_else(|_| Err(format!("does not answer within {} ms", patience.as_millis())))
}

async fn answer(url: &str, question: Option<Question>) -> Result<Vec<u8>, String> {
    let uri: Uri = url.parse().map_err(|error| format!("is no URL: {error}"))?;
    let request = Request::builder().uri(uri).header("accept", "application/json");
    let request = match question {
        None => request.method(Method::GET).body(Bytes::new()),
        Some(question) => {
            let request = request.method(Method::POST).header("content-type", "application/json");
            let with = |request: http::request::Builder, (name, value): &(&str, String)| request.header(*name, value);
            question.headers.iter().fold(request, with).body(question.body.into())
        }
    };
    let request = request.map_err(|error| error.to_string())?;
    let addresses = resolve(request.uri()).await?;
    let response =
        Client::default().exchange(request, &addresses, LARGEST).await.map_err(|broken| broken.to_string())?;
    if response.status().is_success() {
        Ok(response.into_body().into())
    } else {
        Err(format!("answers {}", response.status()))
    }
}

/// The addresses of the host of a URL.
pub(crate) async fn resolve(uri: &Uri) -> Result<Vec<SocketAddr>, String> {
    let host = uri.host().ok_or("has no host")?.trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    lookup_host((host, port)).await.map(Iterator::collect).map_err(|error| error.to_string())
}

/// Why there is no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("answers with more than {0} bytes")]
    TooLarge(usize),
    #[error("{0}")]
    Other(String),
}

fn broken(why: impl ToString) -> Broken {
    Broken::Other(why.to_string())
}

/// Sends requests, each on a connection of its own. It reads the system's authorities when it first needs them.
#[derive(Default)]
pub(crate) struct Client(OnceLock<tls::Client>);

impl Client {
    /// Send a request to one of these addresses and no other. The body of the response may have `largest` bytes.
    pub(crate) async fn exchange(
        &self,
        request: Request<Bytes>,
        addresses: &[SocketAddr],
        largest: usize,
    ) -> Result<Response<Bytes>, Broken> {
        let stream = TcpStream::connect(addresses).await.map_err(broken)?;
        if request.uri().scheme_str() != Some("https") {
            return converse(request, TokioIo::new(stream), largest).await;
        }
        let stream = self.tls()?.connect(request.uri().host().unwrap_or_default(), stream).await;
        converse(request, TokioIo::new(stream.map_err(|error| broken(tls::reason(&error)))?), largest).await
    }

    fn tls(&self) -> Result<&tls::Client, Broken> {
        if let Some(client) = self.0.get() {
            return Ok(client);
        }
        let config = TlsClient {
            path: "global".to_owned(),
            identity: None,
            authorities: Vec::new(),
            server_name: None,
            verify_host: true,
        };
        let client = tls::Client::for_web(&config).map_err(|problems| broken(&problems[0]))?;
        Ok(self.0.get_or_init(|| client))
    }
}

async fn converse(
    mut request: Request<Bytes>,
    stream: impl rt::Read + rt::Write + Send + Unpin + 'static,
    largest: usize,
) -> Result<Response<Bytes>, Broken> {
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(LARGEST_HEAD).handshake(stream).await.map_err(broken)?;
    let uri = request.uri().clone();
    let host = uri.authority().map_or("", |authority| authority.as_str());
    request.headers_mut().insert(HOST, host.parse().map_err(broken)?);
    *request.uri_mut() = uri.path_and_query().cloned().map_or_else(Uri::default, Uri::from);
    let answer = async {
        let (head, body) = sender.send_request(request.map(Full::new)).await.map_err(broken)?.into_parts();
        match Limited::new(body, largest).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => Err(Broken::TooLarge(largest)),
            Err(error) => Err(broken(error)),
        }
    };
    // The connection lives only for this answer.
    let mut answer = std::pin::pin!(answer);
    tokio::select! {
        answer = &mut answer => answer,
        ended = connection => match ended {
            Err(error) => Err(broken(error)),
            Ok(()) => answer.await,
        },
    }
}

/// Bytes of the headers of a response.
const LARGEST_HEAD: usize = 128 << 10;

/// The most that a server may answer, in bytes.
const LARGEST: usize = 1 << 20;
