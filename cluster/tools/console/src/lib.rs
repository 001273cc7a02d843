//! The web console for operators, served on a cluster's HTTP port. Pages work without JavaScript; a short script
//! refreshes them and draws the charts.
//!
//! A page makes the same gRPC calls as the CLI, with the identity of the signed-in user (`channel`). Every change is a
//! form submission, accepted only from the console's own pages.

pub mod demo;
mod request;

mod branches;
mod canaries;
mod channel;
mod charts;
mod deployment;
mod drills;
mod evacuations;
mod event_details;
mod failover_log;
mod failovers;
mod map;
mod migrations;
mod namespaces;
mod operations;
mod overview;
mod policies;
mod readiness;
mod rewinds;
mod run_history;
mod runs;
mod selection;
mod sites;
mod stopping;
mod traffic;
mod usage;
mod view;

use std::{convert::Infallible, sync::Arc, time::Duration};

use ::channel::Transport;
use askama::Template;
use bytes::Bytes;
use environment::{Clock, Spawner};
use futures_util::{future::BoxFuture, stream};
use http::{
    HeaderMap, Method, Request, Response, StatusCode,
    header::{
        ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, HOST, LOCATION, ORIGIN, SET_COOKIE,
    },
};
use http_body_util::{BodyExt as _, Full, Limited, StreamBody, combinators::UnsyncBoxBody};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use replicator_types::time::Timestamp;
use tokio::time::sleep;
use tonic::{Code, Status, body::Body, service::interceptor::InterceptedService};

use self::{
    channel::{User, UserChannel},
    failovers::Failovers,
    view::{Frame, View},
};
use crate::request::{BASE_PATH, PageRequest, encoded};

/// An HTTP response of the console.
pub type HttpResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Serves the console's pages. Clones share all state.
#[derive(Clone)]
pub struct Console {
    services: Transport,
    /// Whether requests with this `Host` header are allowed.
    allows_host: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// Whether the console is served only over TLS.
    is_secure: bool,
    failovers: Failovers,
    spawn: Spawner,
    clock: Clock,
    /// The URL of Temporal's Web UI.
    web_ui: Option<String>,
    demo: Option<Arc<dyn demo::Controls>>,
}

impl Console {
    /// Create a console that calls these services.
    #[must_use]
    pub fn new(
        services: Transport,
        allows_host: Arc<dyn Fn(&str) -> bool + Send + Sync>,
        is_secure: bool,
        spawn: Spawner,
        clock: Clock,
    ) -> Self {
        Self {
            services,
            allows_host,
            is_secure,
            failovers: Failovers::default(),
            spawn,
            clock,
            web_ui: None,
            demo: None,
        }
    }

    /// Link to Temporal's Web UI at this URL.
    #[must_use]
    pub fn with_web_ui(self, web_ui: Option<String>) -> Self {
        Self { web_ui, ..self }
    }

    /// Show the controls of `meridian demo` on the first page.
    #[must_use]
    pub fn with_demo(self, controls: Arc<dyn demo::Controls>) -> Self {
        Self { demo: Some(controls), ..self }
    }

    /// Whether a request is for the console. A request for `/` that does not accept HTML goes to the API.
    pub fn handles<T>(request: &Request<T>) -> bool {
        let path = request.uri().path();
        let wants_page = || text(request.headers(), ACCEPT.as_str()).is_some_and(|kinds| kinds.contains("text/html"));
        (path == "/" && wants_page())
            || path.strip_prefix(BASE_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Handle a request. The future is boxed because an unboxed one would be compiled by the crate that polls it.
    pub fn serve(&self, request: Request<Body>) -> BoxFuture<'_, HttpResponse> {
        Box::pin(self.route(request))
    }

    async fn route(&self, request: Request<Body>) -> HttpResponse {
        let (head, body) = request.into_parts();
        let host =
            head.uri.authority().map(|host| host.as_str().to_owned()).or_else(|| text(&head.headers, HOST.as_str()));
        if !(self.allows_host)(host.as_deref().unwrap_or_default()) {
            return refusal(&Status::permission_denied(
                "this host name is not allowed: add it to frontend.httpAllowedHosts",
            ));
        }
        let path = head.uri.path();
        if path == "/" {
            return redirect(BASE_PATH);
        }
        if let Some((_, kind, text)) = ASSETS.iter().find(|(name, ..)| path.strip_prefix("/console/") == Some(name)) {
            return asset(kind, text);
        }
        let user = User { token: token(&head.headers), connection: head.extensions.clone() };
        let channel: UserChannel = InterceptedService::new(self.services.clone(), user);
        if head.method == Method::GET || head.method == Method::HEAD {
            let page_request = PageRequest::new(path, head.uri.query().unwrap_or_default().as_bytes());
            if page_request.field("live") == "1" {
                return self.clone().live(channel, page_request);
            }
            if let [section, id] = &page_request.path[..]
                && section == "drills"
            {
                return drills::evidence(channel, id)
                    .await
                    .map_or_else(|status| refusal(&status), |page| html(StatusCode::OK, page));
            }
            let view = self.show(channel.clone(), &page_request).await;
            let frame = frame(&channel, page_request, view.as_ref().err()).await;
            return match view {
                Ok(view) => html(StatusCode::OK, view.page(&frame)),
                Err(status) => framed_refusal(&status, &frame),
            };
        }
        if head.method != Method::POST || !is_same_origin(&head.headers, host.as_deref()) {
            return refusal(&Status::permission_denied("changes are accepted only from the console's own pages"));
        }
        let form = match Limited::new(body, MAX_FORM_BYTES).collect().await {
            Ok(form) => form.to_bytes(),
            Err(error) => return refusal(&Status::invalid_argument(format!("the form cannot be read: {error}"))),
        };
        let page_request = PageRequest::new(path, &form);
        match self.act(channel.clone(), &page_request).await {
            Ok(response) => response,
            Err(status) => framed_refusal(&status, &frame(&channel, page_request, Some(&status)).await),
        }
    }

    async fn show(&self, channel: UserChannel, page_request: &PageRequest) -> Result<View, Status> {
        let now = (self.clock)();
        let path: Vec<&str> = page_request.path.iter().map(String::as_str).collect();
        match path[..] {
            [] => overview::show(channel, page_request, now, self.demo.as_ref().map(|demo| demo.panel())).await,
            ["doctor"] => overview::doctor(channel).await,
            ["charts"] => charts::show(channel, page_request.field("range") == "day").await,
            ["clusters", name] => evacuations::progress(channel, name).await,
            ["clusters", name, action @ ("evacuate" | "failback")] => {
                evacuations::plan(channel, name, action, page_request).await
            }
            ["usage"] => usage::show(channel).await,
            ["migrations"] => migrations::show(channel).await,
            ["drill-plan"] => drills::plan(channel, page_request).await,
            ["namespaces", name] => namespaces::show(channel, name, now).await,
            ["namespaces", name, "policy"] => policies::edit(channel, name, page_request).await,
            ["namespaces", name, "plan"] => failovers::plan(channel, name, page_request).await,
            ["namespaces", name, "move"] => self.failovers.show(channel, name, page_request.field("id"), now).await,
            ["namespaces", name, "rewind"] => rewinds::show(channel, name, page_request, now).await,
            ["namespaces", name, "diverged"] => runs::diverged(channel, name, page_request).await,
            ["namespaces", name, "workflows"] => runs::show(channel, name, page_request, self.web_ui.as_deref()).await,
            ["quarantine"] => operations::quarantine(channel).await,
            ["quarantine", id] => operations::confirm_skip(id),
            ["drills"] => drills::list(channel).await,
            ["journal"] => operations::journal(channel).await,
            ["hosts"] => operations::hosts(channel).await,
            ["sign-in"] => View::fixed("Sign in", &SignIn { why: "" }),
            _ => Err(Status::not_found("page not found")),
        }
    }

    /// Handle a form submission. Returns a redirect to the next page.
    async fn act(&self, channel: UserChannel, page_request: &PageRequest) -> Result<HttpResponse, Status> {
        let now = (self.clock)();
        let path: Vec<&str> = page_request.path.iter().map(String::as_str).collect();
        match path[..] {
            ["namespaces", name, "move"] => {
                let id = self.failovers.begin(channel, name, page_request, &self.spawn).await?;
                Ok(redirect(&format!("{BASE_PATH}/namespaces/{}/move?id={id}", encoded(name))))
            }
            ["namespaces", name, "abort"] => {
                // Another namespace of the group may be the one that is moving.
                let moving = page_request.field("moving");
                failovers::abort(channel, if moving.is_empty() { name } else { moving }).await?;
                Ok(redirect(&format!("{BASE_PATH}/namespaces/{}/move", encoded(name))))
            }
            ["namespaces", name, action @ ("rewind" | "stop-rewind")] => {
                match action {
                    "rewind" => rewinds::start(channel, name, page_request, now).await?,
                    _ => rewinds::stop(channel, name, page_request).await?,
                }
                let job = encoded(page_request.field("job"));
                Ok(redirect(&format!("{BASE_PATH}/namespaces/{}/rewind?job={job}", encoded(name))))
            }
            ["namespaces", name, action] => {
                change_namespace(channel, name, action, page_request, now).await?;
                Ok(redirect(&format!("{BASE_PATH}/namespaces/{}", encoded(name))))
            }
            ["clusters", name, action @ ("evacuate" | "failback" | "abort")] => {
                evacuations::act(channel, name, action, page_request).await?;
                Ok(redirect(&format!("{BASE_PATH}/clusters/{}", encoded(name))))
            }
            ["drills", action @ ("start" | "abort" | "unschedule")] => {
                drills::act(channel, action, page_request).await?;
                Ok(redirect("/console/drills"))
            }
            ["demo"] => {
                self.demo
                    .as_ref()
                    .ok_or_else(|| Status::not_found("form not found"))?
                    .press(page_request.field("key"))
                    .await?;
                Ok(redirect(BASE_PATH))
            }
            ["quarantine", id, action @ ("retry" | "skip")] => {
                operations::retry_or_skip(channel, id, action == "skip").await?;
                Ok(redirect("/console/quarantine"))
            }
            ["sign-in"] => {
                let token = utf8_percent_encode(page_request.field("token").trim(), NON_ALPHANUMERIC).to_string();
                let mut response = redirect(BASE_PATH);
                let secure = if self.is_secure { "; Secure" } else { "" };
                let cookie = format!("{TOKEN_COOKIE}={token}; Path={BASE_PATH}; HttpOnly; SameSite=Strict{secure}");
                let cookie = cookie.parse().map_err(|_| Status::invalid_argument("invalid token"))?;
                response.headers_mut().insert(SET_COOKIE, cookie);
                Ok(response)
            }
            _ => Err(Status::not_found("form not found")),
        }
    }

    /// Stream a page's body as server-sent events: one for each change, and an empty one to show that nothing has changed.
    /// While the page cannot be rendered there are none, and the browser says that it is out of date.
    fn live(self, channel: UserChannel, page_request: PageRequest) -> HttpResponse {
        let events = stream::unfold(
            (self, channel, page_request, None),
            |(console, channel, page_request, before)| async move {
                if before.is_some() {
                    sleep(REFRESH_INTERVAL).await;
                }
                let before: String = before.unwrap_or_default();
                let (event, body) = match console.show(channel.clone(), &page_request).await {
                    Ok(view) if view.body == before => ("event: unchanged\ndata: 0\n\n".to_owned(), before),
                    Ok(view) => {
                        (format!("data: {}\n\n", serde_json::to_string(&view.body).unwrap_or_default()), view.body)
                    }
                    Err(_) => (":\n\n".to_owned(), before),
                };
                Some((
                    Ok::<_, Infallible>(hyper::body::Frame::data(Bytes::from(event))),
                    (console, channel, page_request, Some(body)),
                ))
            },
        );
        let body = StreamBody::new(events).boxed_unsync();
        let response = Response::builder().header(CONTENT_TYPE, "text/event-stream").header(CACHE_CONTROL, "no-store");
        response.body(body).expect("the headers are constants")
    }
}

/// Handle a form that leads back to the page of its namespace.
async fn change_namespace(
    channel: UserChannel,
    name: &str,
    action: &str,
    form: &PageRequest,
    now: Timestamp,
) -> Result<(), Status> {
    match action {
        "policy" => policies::set(channel, name, form).await,
        "canary" => canaries::start(channel, name, form).await,
        "abort-canary" => canaries::abort(channel, name).await,
        "hold" => stopping::hold(channel, name, form, now).await,
        "release" => stopping::release(channel, name, form).await,
        "protect" | "unprotect" => stopping::protect(channel, name, action == "protect").await,
        "soft-delete" => stopping::soft_delete(channel, name, form).await,
        "restore" => stopping::restore(channel, name).await,
        _ => Err(Status::not_found("form not found")),
    }
}

/// Whether a form was submitted from one of the console's own pages, according to the browser's headers.
fn is_same_origin(headers: &HeaderMap, host: Option<&str>) -> bool {
    match text(headers, "sec-fetch-site") {
        Some(site) => site == "same-origin",
        None => text(headers, ORIGIN.as_str())
            .zip(host)
            .is_some_and(|(origin, host)| origin.split_once("://").is_some_and(|(_, from)| from == host)),
    }
}

/// The authorization header for the token that the user signed in with.
fn token(headers: &HeaderMap) -> Option<tonic::metadata::MetadataValue<tonic::metadata::Ascii>> {
    let cookies = text(headers, COOKIE.as_str())?;
    let pairs = cookies.split(';').filter_map(|cookie| cookie.trim().split_once('='));
    let (_, token) = pairs.into_iter().find(|(name, token)| *name == TOKEN_COOKIE && !token.is_empty())?;
    format!("Bearer {}", percent_decode_str(token).decode_utf8().ok()?).parse().ok()
}

pub(crate) fn text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned)
}

#[derive(Template)]
#[template(path = "sign-in.html")]
struct SignIn<'a> {
    why: &'a str,
}

#[derive(Template)]
#[template(path = "refusal.html")]
struct Refusal<'a> {
    why: &'a str,
}

/// The frame of a page. The server is not asked for its name again if it has just turned the user away.
async fn frame(channel: &UserChannel, page_request: PageRequest, failure: Option<&Status>) -> Frame {
    let is_turned_away = failure.is_some_and(|it| matches!(it.code(), Code::Unauthenticated | Code::PermissionDenied));
    let cluster = if is_turned_away { None } else { deployment::cluster_name(channel).await };
    Frame { cluster, path: page_request.path }
}

fn refusal(status: &Status) -> HttpResponse {
    framed_refusal(status, &Frame::default())
}

fn framed_refusal(status: &Status, frame: &Frame) -> HttpResponse {
    let why = status.message();
    let (code, view) = match status.code() {
        Code::Unauthenticated => (StatusCode::UNAUTHORIZED, View::fixed("Sign in", &SignIn { why })),
        Code::PermissionDenied => (StatusCode::FORBIDDEN, View::fixed("Not allowed", &SignIn { why })),
        Code::NotFound => (StatusCode::NOT_FOUND, View::fixed("Not found", &Refusal { why })),
        Code::InvalidArgument => (StatusCode::BAD_REQUEST, View::fixed("Invalid request", &Refusal { why })),
        Code::FailedPrecondition | Code::Aborted | Code::AlreadyExists => {
            (StatusCode::CONFLICT, View::fixed("Refused", &Refusal { why }))
        }
        _ => (StatusCode::SERVICE_UNAVAILABLE, View::fixed("Unavailable", &Refusal { why })),
    };
    html(code, view.map_or_else(|status| status.message().to_owned(), |view| view.page(frame)))
}

fn html(code: StatusCode, page: String) -> HttpResponse {
    let response = Response::builder().status(code).header(CONTENT_TYPE, "text/html; charset=utf-8");
    let response = response.header(CONTENT_SECURITY_POLICY, POLICY).header(CACHE_CONTROL, "no-store");
    response.header("x-content-type-options", "nosniff").body(full_body(page)).expect("the headers are constants")
}

fn asset(kind: &str, text: &'static str) -> HttpResponse {
    let response = Response::builder().header(CONTENT_TYPE, kind).header(CACHE_CONTROL, "no-cache");
    response.body(full_body(text)).expect("the headers are constants")
}

/// A redirect to `to`.
fn redirect(to: &str) -> HttpResponse {
    let response = Response::builder().status(StatusCode::SEE_OTHER).header(LOCATION, to);
    response.body(full_body("")).expect("a path is a valid header value")
}

fn full_body(text: impl Into<Bytes>) -> UnsyncBoxBody<Bytes, Infallible> {
    Full::new(text.into()).boxed_unsync()
}

/// The static files: name, content type and content.
const ASSETS: [(&str, &str, &str); 5] = [
    ("console.css", CSS, include_str!("../templates/console.css")),
    ("console.js", SCRIPT, include_str!("../templates/console.js")),
    ("charts.js", SCRIPT, include_str!("../templates/charts.js")),
    ("uplot.css", CSS, include_str!("../vendor/uplot/uPlot.min.css")),
    ("uplot.js", SCRIPT, include_str!("../vendor/uplot/uPlot.iife.min.js")),
];

const CSS: &str = "text/css; charset=utf-8";

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The name of the cookie that holds the user's token.
const TOKEN_COOKIE: &str = "meridian-token";

/// The content security policy: what pages may load, and where forms may be submitted.
const POLICY: &str = "default-src 'none'; style-src 'self' 'unsafe-inline'; script-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// How often a live page is checked for changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum size of a form, in bytes.
const MAX_FORM_BYTES: usize = 64 << 10;
