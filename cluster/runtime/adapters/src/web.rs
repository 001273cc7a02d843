//! One-off HTTP requests: for token keys, authorization decisions, webhooks, and the outbound requests of runs.

#![allow(clippy::disallowed_methods, reason = "whom the operator names is outside of what a simulator plays")]

use std::{fs, net::SocketAddr, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Response, Uri,
    header::{AUTHORIZATION, HOST, LOCATION, USER_AGENT},
};
use percent_encoding::percent_decode_str;
use tokio::{net::lookup_host, time::timeout};
use url::Url;
pub use web::HttpError;
use web::PinnedClient;

/// A POST request: a JSON body, and additional headers.
pub struct Post {
    /// The names and values of its headers.
    pub headers: Vec<(&'static str, String)>,
    /// Its body.
    pub body: Vec<u8>,
}

/// An address in a form that is safe to log. A URL is reduced to its origin: its user, path and query may be secrets.
pub fn redacted(address: &str) -> String {
    if !is_url(address) {
        return address.to_owned();
    }
    let uri: Option<Uri> = address.parse().ok();
    uri.and_then(|uri| Some(format!("{}://{}", uri.scheme_str()?, host(&uri).1))).unwrap_or_else(|| "a bad URL".into())
}

fn is_url(address: &str) -> bool {
    ["http://", "https://"].iter().any(|scheme| address.starts_with(scheme))
}

/// The user and password of a URL, and its host and port.
fn host(uri: &Uri) -> (Option<&str>, &str) {
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    authority.rsplit_once('@').map_or((None, authority), |(login, host)| (Some(login), host))
}

/// The contents of a file or of a URL.
pub async fn fetch(address: &str, time_limit: Duration) -> Result<Vec<u8>, String> {
    if is_url(address) {
        return call(address, None, time_limit).await;
    }
    let path = address.strip_prefix("file://").unwrap_or(address);
    fs::read(path).map_err(|error| error.to_string())
}

/// Sends a POST, or a GET if there is nothing to post, and returns the response body.
pub async fn call(url: &str, post: Option<Post>, time_limit: Duration) -> Result<Vec<u8>, String> {
    let response = timeout(time_limit, call_with_redirects(url, post)).await;
    response.unwrap_or_else(|_| Err(format!("did not respond within {} ms", time_limit.as_millis())))
}

async fn call_with_redirects(url: &str, post: Option<Post>) -> Result<Vec<u8>, String> {
    let mut uri: Uri = url.parse().map_err(|error| format!("is not a URL: {error}"))?;
    for _ in 0..=MAX_REDIRECTS {
        let response = send(uri.clone(), post.as_ref()).await?;
        if response.status().is_success() {
            return Ok(response.into_body().into());
        }
        // A POST goes only to the URL that the operator configured.
        let location =
            response.headers().get(LOCATION).filter(|_| post.is_none() && response.status().is_redirection());
        let next = location.and_then(|location| redirected(&uri, location.to_str().ok()?));
        uri = next.ok_or_else(|| format!("responded with {}", response.status()))?;
    }
    Err(format!("redirects more than {MAX_REDIRECTS} times"))
}

/// The target of a redirect, unless it downgrades from TLS.
fn redirected(from: &Uri, location: &str) -> Option<Uri> {
    let to = Url::parse(&from.to_string()).ok()?.join(location).ok()?;
    let is_allowed = to.scheme() == "https" || Some(to.scheme()) == from.scheme_str();
    if is_allowed { to.as_str().parse().ok() } else { None }
}

async fn send(uri: Uri, post: Option<&Post>) -> Result<Response<Bytes>, String> {
    let request = Request::builder().uri(uri).header("accept", "application/json").header(USER_AGENT, AGENT);
    let request = match post {
        None => request.method(Method::GET).body(Bytes::new()),
        Some(post) => {
            let request = request.method(Method::POST).header("content-type", "application/json");
            let with = |request: http::request::Builder, (name, value): &(&str, String)| request.header(*name, value);
            post.headers.iter().fold(request, with).body(post.body.clone().into())
        }
    };
    let request = request.map_err(|error| error.to_string())?;
    let addresses = resolve(request.uri()).await?;
    Client::default().send(request, &addresses, MAX_BODY_BYTES).await.map_err(|broken| broken.to_string())
}

/// The addresses of the host of a URL.
pub async fn resolve(uri: &Uri) -> Result<Vec<SocketAddr>, String> {
    let host = uri.host().ok_or("has no host")?.trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    lookup_host((host, port)).await.map(Iterator::collect).map_err(|error| error.to_string())
}

/// Makes HTTP requests. A simulator has its own.
#[tonic::async_trait]
pub trait HttpClient: Send + Sync {
    /// Sends a request to one of the addresses, and reads a body of at most `limit` bytes.
    async fn send(
        &self,
        request: Request<Bytes>,
        to: &[SocketAddr],
        limit: usize,
    ) -> Result<Response<Bytes>, HttpError>;
}

/// Sends requests, each on its own connection.
#[derive(Default)]
pub(crate) struct Client(PinnedClient);

#[tonic::async_trait]
impl HttpClient for Client {
    async fn send(
        &self,
        mut request: Request<Bytes>,
        to: &[SocketAddr],
        limit: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let uri = request.uri().clone();
        let (login, host) = host(&uri);
        let value = |text: &str| HeaderValue::from_str(text).map_err(|error| HttpError::Other(error.to_string()));
        if let Some(login) = login {
            let login = if login.contains(':') { login.to_owned() } else { format!("{login}:") };
            let basic = format!("Basic {}", STANDARD.encode(percent_decode_str(&login).collect::<Vec<_>>()));
            request.headers_mut().entry(AUTHORIZATION).or_insert(value(&basic)?);
        }
        // This replaces any `Host` that a run has chosen.
        request.headers_mut().insert(HOST, value(host)?);
        self.0.send(request, to, limit).await
    }
}

/// The maximum size of a response body, in bytes.
const MAX_BODY_BYTES: usize = 1 << 20;

const AGENT: &str = concat!("meridian/", env!("CARGO_PKG_VERSION"));

/// The maximum number of redirects that a GET follows.
const MAX_REDIRECTS: usize = 3;

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    #[test]
    fn the_log_gets_no_more_than_the_origin() {
        assert_eq!(redacted("https://me:secret@hooks.example:8443/T0/secret?key=secret"), "https://hooks.example:8443");
        assert_eq!([redacted("http://se cret"), redacted("keys.json")], ["a bad URL", "keys.json"]);
    }

    #[test]
    fn a_redirect_does_not_leave_tls() {
        let to = |location| redirected(&"https://id.example/old".parse().unwrap(), location).map(|to| to.to_string());
        assert_eq!(to("/new").unwrap(), "https://id.example/new");
        assert_eq!(to("https://other.example/new").unwrap(), "https://other.example/new");
        assert_eq!([to("http://id.example/new"), to("file:///keys")], [None, None]);
    }

    #[test]
    fn a_redirect_takes_the_login_to_no_other_host() {
        let from = "https://me:secret@id.example/a/old".parse().unwrap();
        let to = |location| redirected(&from, location).unwrap().to_string();
        assert_eq!(to("new"), "https://me:secret@id.example/a/new");
        for location in ["//other.example/new", "/\\other.example/new", "https://other.example/new"] {
            assert_eq!(to(location), "https://other.example/new");
        }
    }

    /// Sends a request for a name that does not resolve to a local server, which answers with `answer`.
    async fn pinned(scheme: &str, answer: &str) -> Result<Response<Bytes>, HttpError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (to, client) = ([listener.local_addr().unwrap()], Client::default());
        let server = async {
            let mut stream = listener.accept().await.unwrap().0;
            stream.read_u8().await.unwrap();
            _ = stream.write_all(answer.as_bytes()).await;
            std::future::pending().await
        };
        let request = Request::get(format!("{scheme}://pinned.invalid/")).body(Bytes::new()).unwrap();
        tokio::select! {
            response = client.send(request, &to, 2) => response,
            never = server => never,
        }
    }

    #[tokio::test]
    async fn a_request_goes_to_the_given_address_and_its_response_is_limited() {
        assert_eq!(pinned("http", "HTTP/1.1 200 -\r\ncontent-length: 2\r\n\r\n{}").await.unwrap().body(), "{}");
        for rest in ["content-length: 3\r\n\r\nabc", "transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"] {
            let response = pinned("http", &format!("HTTP/1.1 200 -\r\n{rest}")).await;
            assert!(matches!(response, Err(HttpError::TooLarge(2))), "{response:?}");
        }
        let headers = format!("HTTP/1.1 200 -\r\ncontent-length: 0\r\na: {}\r\n\r\n", "a".repeat(300 << 10));
        assert!(pinned("http", &headers).await.is_err());
    }

    #[tokio::test]
    async fn https_is_never_sent_in_plain_text() {
        assert!(pinned("https", "HTTP/1.1 200 -\r\ncontent-length: 0\r\n\r\n").await.is_err());
    }

    #[tokio::test]
    async fn the_user_of_a_url_is_sent_as_a_login_and_a_page_may_have_moved() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = async |answer: &str| {
            let (mut stream, mut head) = (listener.accept().await.unwrap().0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(format!("HTTP/1.1 {answer}\r\ncontent-length: 2\r\n\r\n{{}}").as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap()
        };
        let server = async { [serve("301 -\r\nlocation: /new").await, serve("200 -").await] };
        let url = format!("http://me:p%40ss@{address}/old");
        let (page, [_, second]) = tokio::join!(fetch(&url, Duration::from_secs(60)), server);
        assert_eq!(page.unwrap(), b"{}");
        for line in
            ["GET /new ", &format!("host: {address}\r"), "authorization: Basic bWU6cEBzcw==", "user-agent: meridian/"]
        {
            assert!(second.contains(line), "{line}: {second}");
        }
    }
}
