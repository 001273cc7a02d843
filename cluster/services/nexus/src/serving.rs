//! Inbound HTTP requests from callers and handlers, and the responses to them.

#![allow(deprecated, reason = "older workers use `operation_error`")]

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, request::Parts};
use proto::{
    meridian::nexus::v1::{Completion, Outcome, Reference, dispatch_response::Answer},
    temporal::api::{
        failure::v1::Failure,
        nexus::v1::{self as api, request, response, start_operation_response::Variant as Started},
    },
};
use serde_json::{Value, json};

use crate::{
    failures::{self, handler_error},
    headers::{self, parameter, text},
    links, payloads, tasks,
};

/// The target of a path.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Route {
    /// A handler. The rest of the path selects the operation and the action.
    Handler(Handler, Vec<String>),
    /// The run that waits for an operation. The token determines its namespace, regardless of the path.
    Callback,
}

/// How a path names a handler.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Handler {
    /// By the id of an endpoint.
    Endpoint(String),
    /// By the namespace and task queue that its workers poll.
    Queue(api::endpoint_target::Worker),
}

impl Route {
    /// Returns `None` if the path is not a Nexus path.
    #[must_use]
    pub fn from_path(path: &str) -> Option<Self> {
        let parts = path.contains("/nexus").then(|| headers::parts(path))?;
        match parts.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["nexus", "callback"] | ["namespaces", _, "nexus", "callback"] => Some(Self::Callback),
            ["nexus", "endpoints", id, "services", ..] => {
                Some(Self::Handler(Handler::Endpoint(id.into()), parts[4..].into()))
            }
            ["namespaces", namespace, "task-queues", queue, "nexus-services", ..] => {
                let workers = api::endpoint_target::Worker { namespace: namespace.into(), task_queue: queue.into() };
                Some(Self::Handler(Handler::Queue(workers), parts[5..].into()))
            }
            _ => None,
        }
    }
}

/// Parses a caller's request to a handler.
///
/// # Errors
///
/// A handler error that says what is wrong.
pub fn request(path: &[String], head: &Parts, body: Bytes) -> Result<api::Request, Box<Failure>> {
    let query = head.uri.query().unwrap_or_default();
    let mut header = forwarded_headers(head);
    let variant = match path {
        [service, operation] => {
            let of_callback = |(name, value): (&String, &String)| {
                Some((name.strip_prefix(headers::CALLBACK_PREFIX)?.to_owned(), value.clone()))
            };
            request::Variant::StartOperation(api::StartOperationRequest {
                service: service.clone(),
                operation: operation.clone(),
                request_id: text(&head.headers, headers::REQUEST_ID).into(),
                callback: parameter(query, "callback"),
                payload: Some(payloads::read(text(&head.headers, headers::CONTENT_TYPE), body).map_err(bad_request)?),
                callback_header: header.iter().filter_map(of_callback).collect(),
                links: links::from_headers(&head.headers),
            })
        }
        [service, operation, verb] if verb == "cancel" => {
            let token = header.remove(headers::TOKEN).unwrap_or_else(|| parameter(query, "token"));
            if token.is_empty() {
                return Err(bad_request("missing operation token"));
            }
            tasks::cancellation(service, operation, &token)
        }
        [service, operation, token, verb] if verb == "cancel" => tasks::cancellation(service, operation, token),
        _ => return Err(handler_error(404, "the path names no service and operation").into()),
    };
    let capabilities = request::Capabilities {
        temporal_failure_responses: header.remove(headers::FAILURE_SUPPORT).is_some_and(|said| said == "true"),
    };
    // A worker must not be able to act as its caller.
    let is_secret = |name: &str| name.starts_with("authorization") || name.starts_with("meridian-") || name == "cookie";
    header.retain(|name, _| !name.starts_with(headers::CALLBACK_PREFIX) && !is_secret(name));
    Ok(api::Request { header, capabilities: Some(capabilities), variant: Some(variant), ..api::Request::default() })
}

/// Parses a handler's completion callback for an operation.
///
/// # Errors
///
/// A handler error that says what is wrong.
pub fn completion(head: &Parts, body: Bytes) -> Result<(Reference, Completion), Box<Failure>> {
    let header = |name| text(&head.headers, name);
    let outcome = match header(headers::STATE) {
        "succeeded" => Outcome {
            result: Some(payloads::read(header(headers::CONTENT_TYPE), body).map_err(bad_request)?),
            ..Outcome::default()
        },
        state @ ("failed" | "canceled") => {
            let failure = failures::parse(&body).ok_or_else(|| bad_request("the body is no failure"))?;
            Outcome { result: None, failure: Some(failure), is_canceled: state == "canceled" }
        }
        state => return Err(bad_request(format!("invalid request operation state: {state:?}"))),
    };
    let completion = Completion {
        outcome: Some(outcome),
        close_time: header(headers::CLOSE_TIME).parse().ok(),
        operation_token: header(headers::TOKEN).into(),
        start_time: httpdate::parse_http_date(header(headers::START_TIME)).ok().and_then(timestamp),
        links: links::read_all(&links::from_headers(&head.headers)),
    };
    Ok((tasks::reference(&forwarded_headers(head))?, completion))
}

fn timestamp(time: SystemTime) -> Option<prost_types::Timestamp> {
    let seconds = time.duration_since(UNIX_EPOCH).ok()?.as_secs().try_into().ok()?;
    Some(prost_types::Timestamp { seconds, nanos: 0 })
}

fn forwarded_headers(head: &Parts) -> BTreeMap<String, String> {
    let names = head.headers.keys().map(http::HeaderName::as_str).filter(|name| !headers::is_transport_header(name));
    names.map(|name| (name.to_owned(), text(&head.headers, name).to_owned())).collect()
}

fn bad_request(why: impl Into<String>) -> Box<Failure> {
    handler_error(400, why).into()
}

/// Converts a worker's response to an HTTP response for the caller. `supports_causes` means that the caller has declared
/// that it understands failures with causes.
#[must_use]
pub fn response(answer: Answer, supports_causes: bool) -> Response<Bytes> {
    let unsuccessful = |state: &str, cause: Value| {
        let failure = if supports_causes { failures::operation_error(state, cause) } else { cause };
        with_header(json(424, &failure), headers::STATE, state)
    };
    let of_handler = |error: &Failure, cause: Option<Value>| match cause.filter(|_| !supports_causes) {
        Some(cause) => error_response(error).map(|_| cause.to_string().into()),
        None => error_response(error),
    };
    let linked = |response, all: &[api::Link]| {
        all.iter().fold(response, |response, link| with_header(response, headers::LINK, &links::header(link)))
    };
    let failed = match answer {
        Answer::Failure(error) => of_handler(&error, error.cause.as_deref().map(failures::write)),
        Answer::Error(error) => {
            of_handler(&failures::from_legacy_error(&error), error.failure.as_ref().map(failures::write_legacy))
        }
        Answer::Silence(why) => error_response(&handler_error(520, why)),
        Answer::Response(response) => match response.variant {
            Some(response::Variant::CancelOperation(_)) => return plain(202, Default::default()),
            Some(response::Variant::StartOperation(api::StartOperationResponse { variant: Some(started) })) => {
                match started {
                    Started::SyncSuccess(done) => {
                        let answer = with_header(
                            plain(200, payloads::write(done.payload.as_ref())),
                            headers::STATE,
                            "succeeded",
                        );
                        return linked(answer, &done.links);
                    }
                    Started::AsyncSuccess(begun) => {
                        return linked(
                            json(201, &json!({"token": begun.operation_token, "state": "running"})),
                            &begun.links,
                        );
                    }
                    Started::Failure(failure) => {
                        unsuccessful(tasks::state(tasks::is_cancellation(&failure)), failures::write(&failure))
                    }
                    Started::OperationError(error) => {
                        unsuccessful(&error.operation_state, failures::write_legacy(&error.failure.unwrap_or_default()))
                    }
                }
            }
            _ => error_response(&handler_error(500, "the handler's answer is empty")),
        },
    };
    with_header(failed, "temporal-nexus-failure-source", "worker")
}

/// A handler error as a response.
#[must_use]
pub fn error_response(error: &Failure) -> Response<Bytes> {
    let is_retryable = failures::retry_override(error).map(|value| value.to_string()).unwrap_or_default();
    with_header(json(failures::status(error), &failures::write(error)), headers::RETRYABLE, &is_retryable)
}

fn json(status: u16, body: &Value) -> Response<Bytes> {
    plain(status, (headers::JSON.into(), body.to_string().into()))
}

fn plain(status: u16, (kind, body): (String, Bytes)) -> Response<Bytes> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).expect("it has three digits");
    with_header(response, headers::CONTENT_TYPE, &kind)
}

/// Adds a header, unless the value is empty or a worker supplied an invalid one.
fn with_header(mut response: Response<Bytes>, name: &'static str, value: &str) -> Response<Bytes> {
    if let Some(value) = HeaderValue::from_str(value).ok().filter(|value| !value.is_empty()) {
        // The map has capacity for thousands of headers.
        let _ = response.headers_mut().try_append(name, value);
    }
    response
}
