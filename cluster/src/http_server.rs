//! HTTP endpoints: the monitoring pages (`/healthz`, `/readyz` and `/metrics`), and the public API.

use std::{convert::Infallible, future::Future, sync::Arc};

use console::{Console, HttpResponse};
use environment::Spawner;
use futures_util::future::BoxFuture;
use http::{Method, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_api::{HttpApi, error_response};
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use network::deadlines;
use nexus::serving::Route;
use nexus_calls::NexusService;
use tls::{OnRefused, Server, TlsConnection};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    select,
    time::timeout,
};
use tokio_util::task::TaskTracker;
use tonic::{Code, body::Body, service::Routes, transport::server::Connected};

/// The response to a GET: a status, a content type and a body.
pub(crate) type Page = (StatusCode, &'static str, String);

/// Returns the page at a path; `None` if there is none.
pub(crate) type Pages = Arc<dyn Fn(&str) -> Option<BoxFuture<'static, Page>> + Send + Sync>;

/// The public API over HTTP.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) methods: HttpApi<Routes>,
    /// If gRPC uses TLS, so does the HTTP API; the monitoring pages do not need it.
    pub(crate) tls: Option<(Server, OnRefused)>,
    /// The in-flight calls. Once the tracker is closed, new calls are rejected.
    pub(crate) calls: TaskTracker,
    /// Serves Nexus requests and callbacks.
    pub(crate) nexus: NexusService,
    /// The operator console.
    pub(crate) console: Console,
}

/// What is served on a socket.
#[derive(Clone)]
pub(crate) struct Site {
    pub(crate) pages: Pages,
    /// `None`: only the pages.
    pub(crate) api: Option<Api>,
}

/// Serves a socket until `stop`. Open connections are then dropped; monitoring systems reconnect.
pub(crate) async fn serve(listener: TcpListener, site: Site, spawn: Spawner, stop: impl Future<Output = ()>) {
    let mut stop = std::pin::pin!(stop);
    loop {
        let accepted = select! {
            () = &mut stop => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, from)) = accepted else {
            // The caller may be gone, or there are too many connections. Neither is a reason to stop listening.
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let site = site.clone();
        spawn(Box::pin(async move {
            let tls = site.api.as_ref().and_then(|api| api.tls.clone());
            match tls {
                Some((server, refused)) if asks_for_tls(&stream).await => {
                    match TlsConnection::accept_http1(stream, from, &server).await {
                        Ok(stream) => site.serve_connection(stream, true).await,
                        Err(reason) => refused(from, reason),
                    }
                }
                tls => site.serve_connection(stream, tls.is_none()).await,
            }
        }));
    }
}

impl Site {
    /// Serves the requests of a connection. `has_api`: API requests are served too.
    async fn serve_connection<S>(self, stream: S, has_api: bool)
    where
        S: AsyncRead + AsyncWrite + Connected + Unpin + Send,
    {
        let (site, caller) = (&self, stream.connect_info());
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(caller.clone());
            async move { Ok::<_, Infallible>(site.handle(deadlines::limit_body(request.map(Body::new)), has_api).await) }
        });
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(deadlines::REQUEST_TIMEOUT);
        // A connection that the caller aborts is not a server error.
        let _broken = server.serve_connection(TokioIo::new(stream), service).await;
    }

    async fn handle(&self, request: Request<Body>, has_api: bool) -> HttpResponse {
        let (head, body) = request.into_parts();
        let (body, _received) = match &self.api {
            Some(api) => {
                let (body, received) = api.nexus.frontend.count_body(body);
                (body, Some(received))
            }
            None => (body, None),
        };
        let request = Request::from_parts(head, body);
        let (status, kind, text) = match ((self.pages)(request.uri().path()), &self.api) {
            (Some(page), _) if [Method::GET, Method::HEAD].contains(request.method()) => page.await,
            (Some(_), _) => (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET\n".to_owned()),
            (None, Some(api)) if has_api && Console::handles(&request) => {
                return api.console.serve(request).await;
            }
            (None, Some(api)) if has_api => return api.handle(request).await.map(|body| body.boxed_unsync()),
            (None, Some(_)) => {
                let refused = error_response(Code::PermissionDenied, "the API is only served over TLS: use https");
                return refused.map(|body| body.boxed_unsync());
            }
            (None, None) => (StatusCode::NOT_FOUND, TEXT, "not found\n".to_owned()),
        };
        let response = Response::builder().status(status).header(CONTENT_TYPE, kind);
        response.body(Full::from(text).boxed_unsync()).expect("the parts are constants")
    }
}

impl Api {
    async fn handle(&self, request: Request<Body>) -> http_api::HttpResponse {
        if self.calls.is_closed() {
            return error_response(Code::Unavailable, "the server is stopping");
        }
        let Some(route) = Route::from_path(request.uri().path()) else {
            return self.calls.track_future(self.methods.handle(request)).await;
        };
        let (head, body) = request.into_parts();
        let response = match self.methods.admit(&head, false) {
            Ok(()) => self.calls.track_future(self.nexus.handle_http(route, head, body)).await,
            Err(status) => Err(nexus_calls::error_of(&status).into()),
        };
        response.unwrap_or_else(|error| nexus::serving::error_response(&error)).map(Full::new)
    }
}

/// Whether a connection starts with a TLS handshake rather than a request.
async fn asks_for_tls(stream: &TcpStream) -> bool {
    let mut first = [0];
    matches!(timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut first)).await, Ok(Ok(1))) && first == [HANDSHAKE]
}

/// Plain text.
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";

/// The first byte of a TLS handshake. No HTTP request starts with it.
const HANDSHAKE: u8 = 22;

/// How long a caller may take to send its first byte.
const FIRST_BYTE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The delay after a failed accept.
const ACCEPT_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(50);
