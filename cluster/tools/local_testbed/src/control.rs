//! `/faults`: the HTTP endpoint of `meridian dev --faults`, and its client. It is served by the parent, so it outlives any member.

use std::{convert::Infallible, fmt, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, Response, StatusCode,
    header::{CONTENT_TYPE, ORIGIN},
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use scenario::{Action, parse_fault};
use scenario_runner::Injector;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    local::{Local, check_supported},
    sockets::{self, MAX_BODY_BYTES},
};

/// The response to every successful request.
#[derive(Deserialize, Serialize)]
pub struct InEffect {
    faults: Vec<String>,
}

#[derive(Clone)]
struct Control {
    local: Arc<Local>,
    injector: Injector,
}

/// Starts serving, and returns the bound address.
///
/// # Errors
///
/// The address cannot be bound.
pub async fn listen(address: SocketAddr, local: Arc<Local>) -> Result<SocketAddr, String> {
    let control = Control { injector: Injector::new(local.clone()), local };
    sockets::listen(address, move |stream| {
        let control = control.clone();
        http1::Builder::new()
            .serve_connection(TokioIo::new(stream), service_fn(move |request| control.clone().serve(request)))
    })
    .await
}

/// Sends a step to the endpoint, or without one only asks what is in effect.
///
/// # Errors
///
/// The endpoint does not respond, or refuses the step.
pub async fn send(address: &str, step: Option<Value>) -> Result<InEffect, String> {
    let absent = |why: &dyn fmt::Display| {
        format!("{address} takes no faults ({why}); start `meridian dev --faults`, or use another --endpoint")
    };
    let (method, body) = step.map_or((Method::GET, String::new()), |step| (Method::POST, step.to_string()));
    let response =
        timeout(REQUEST_TIMEOUT, sockets::request(address, method, PATH, body)).await.map_err(|it| absent(&it))?;
    let (status, body) = response.map_err(|it| absent(&it))?;
    let document: Value = serde_json::from_slice(&body).unwrap_or_default();
    match document["error"].as_str() {
        Some(error) => Err(error.into()),
        None => serde_json::from_value(document).map_err(|_| absent(&status)),
    }
}

impl Control {
    async fn serve(self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
        let (status, document) = match self.handle(request).await {
            Ok(()) => (
                StatusCode::OK,
                json!(InEffect { faults: self.injector.faults().0.iter().map(ToString::to_string).collect() }),
            ),
            Err((status, error)) => (status, json!({"error": error})),
        };
        let mut response = Response::new(Full::from(format!("{document}\n")));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(response)
    }

    async fn handle(&self, request: Request<Incoming>) -> Result<(), (StatusCode, String)> {
        let action = match *request.method() {
            _ if request.uri().path() != PATH => {
                return Err((StatusCode::NOT_FOUND, format!("the only path is {PATH}")));
            }
            _ if request.headers().contains_key(ORIGIN) => {
                return Err((StatusCode::FORBIDDEN, "web pages may not inject faults".into()));
            }
            Method::GET => return Ok(()),
            Method::DELETE => Action::Repair(None),
            Method::POST => self.parse(request.into_body()).await.map_err(|error| (StatusCode::BAD_REQUEST, error))?,
            _ => return Err((StatusCode::METHOD_NOT_ALLOWED, "use GET, POST or DELETE".into())),
        };
        // A caller that disconnects must not leave a restore half done.
        let injector = self.injector.clone();
        let done = tokio::spawn(async move { injector.perform(&action).await }).await;
        done.unwrap_or_else(|error| Err(error.to_string())).map_err(|error| (StatusCode::CONFLICT, error))
    }

    async fn parse(&self, body: Incoming) -> Result<Action, String> {
        let body = Limited::new(body, MAX_BODY_BYTES)
            .collect()
            .await
            .map_err(|error| format!("cannot read the body: {error}"))?;
        let action =
            parse_fault(&String::from_utf8_lossy(&body.to_bytes()), &self.local.deployment).map_err(|problems| {
                let lines = problems
                    .iter()
                    .map(|it| format!("{}: {}", if it.path.is_empty() { "the fault" } else { &it.path }, it.text));
                Vec::from_iter(lines).join("; ")
            })?;
        check_supported(&action).map(|()| action)
    }
}

impl fmt::Display for InEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", if self.faults.is_empty() { "No fault is in effect." } else { "In effect:" })?;
        self.faults.iter().try_for_each(|fault| writeln!(f, "  {fault}"))
    }
}

const PATH: &str = "/faults";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
