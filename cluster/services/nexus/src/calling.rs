//! Outbound HTTP requests to handlers and callback receivers, and the interpretation of their responses.

use std::{
    collections::BTreeMap,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use http::{Request, Response, request::Builder};
use proto::{
    meridian::nexus::v1::{Completion, Outcome},
    temporal::api::{
        common::v1::callback,
        failure::v1::{Failure, failure::FailureInfo},
        nexus::v1::{self as api, request::Variant},
    },
};
use replicator_types::{io::Delivery, nexus::MAX_TOKEN_LENGTH};
use serde_json::Value;

use crate::{
    failures::{self, handler_error},
    headers::{self, escaped, text},
    links, payloads,
    tasks::{failed, state},
};

/// Builds a request to the handler at `url`, which must respond within `timeout`.
///
/// # Errors
///
/// Why the request cannot be encoded as HTTP.
pub fn request(url: &str, request: &api::Request, timeout: Duration) -> Result<Request<Bytes>, String> {
    let path =
        |service: &str, operation: &str| match [service, operation].iter().any(|name| matches!(*name, "" | "." | ".."))
        {
            // These names would resolve to other paths on that server.
            true => Err(format!("{service:?} and {operation:?} are no names of a service and an operation")),
            false => Ok(format!("{}/{}/{}", url.trim_end_matches('/'), escaped(service), escaped(operation))),
        };
    let head = post(&request.header).header("request-timeout", format!("{}ms", timeout.as_millis()));
    let mut head = head.header(headers::FAILURE_SUPPORT, "true");
    match request.variant.as_ref().ok_or("it asks for nothing")? {
        Variant::StartOperation(start) => {
            for (name, value) in &start.callback_header {
                head = head.header(format!("{}{name}", headers::CALLBACK_PREFIX), value);
            }
            let url = format!("{}?callback={}", path(&start.service, &start.operation)?, escaped(&start.callback));
            finish(
                head.uri(url).header(headers::REQUEST_ID, &start.request_id),
                &start.links,
                payloads::write(start.payload.as_ref()),
            )
        }
        Variant::CancelOperation(cancel) => {
            let head = head.uri(format!("{}/cancel", path(&cancel.service, &cancel.operation)?));
            finish(head.header(headers::TOKEN, &cancel.operation_token), &[], Default::default())
        }
    }
}

/// Builds the request that delivers a callback.
///
/// # Errors
///
/// Why the request cannot be encoded as HTTP.
pub fn callback(to: &callback::Nexus, completion: &Completion) -> Result<Request<Bytes>, String> {
    let mut head = post(&to.header).uri(&to.url);
    if let Some(seconds) = completion.start_time.and_then(|time| u32::try_from(time.seconds).ok()) {
        head =
            head.header(headers::START_TIME, httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds.into())));
    }
    if let Some(time) = completion.close_time {
        head = head.header(headers::CLOSE_TIME, time.to_string());
    }
    let outcome = completion.outcome.clone().unwrap_or_default();
    let (state, body) = match &outcome.failure {
        None => ("succeeded", payloads::write(outcome.result.as_ref())),
        Some(failure) => {
            (state(outcome.is_canceled), (headers::JSON.into(), failures::write(failure).to_string().into()))
        }
    };
    let links: Vec<_> = completion.links.iter().filter_map(links::write).collect();
    finish(head.header(headers::STATE, state), &links, body)
}

fn post(given: &BTreeMap<String, String>) -> Builder {
    let is_ours =
        |name: &str| headers::is_transport_header(name) || [headers::STATE, headers::REQUEST_ID].contains(&name);
    let given = given.iter().filter(|(name, _)| !is_ours(name));
    given.fold(Request::builder().method("POST"), |head, (name, value)| head.header(name, value))
}

fn finish(head: Builder, links: &[api::Link], (kind, body): (String, Bytes)) -> Result<Request<Bytes>, String> {
    let head = links.iter().fold(head, |head, link| head.header(headers::LINK, links::header(link)));
    let head = if kind.is_empty() { head } else { head.header(headers::CONTENT_TYPE, kind) };
    head.body(body).map_err(|error| error.to_string())
}

/// Interprets a response. `is_start` means that the request was to start an operation.
#[must_use]
pub fn delivery(response: &Response<Bytes>, is_start: bool) -> Delivery {
    let (head, body) = (response.headers(), response.body());
    let links = || links::read_all(&links::from_headers(head));
    let unreadable = |why: &str| failed(handler_error(500, format!("the response cannot be read: {why}")));
    match (response.status().as_u16(), is_start) {
        (200..300, false) => Delivery::Accepted,
        (200, true) => match payloads::read(text(head, headers::CONTENT_TYPE), body.clone()) {
            Ok(result) => Delivery::Ended(Outcome { result: Some(result), ..Outcome::default() }, links()),
            Err(why) => unreadable(why),
        },
        (201, true) => {
            let info: Value = serde_json::from_slice(body).unwrap_or_default();
            let token = info["token"].as_str().or(info["id"].as_str());
            match token.filter(|token| (1..=MAX_TOKEN_LENGTH).contains(&token.len())) {
                Some(token) => Delivery::Started(token.into(), links()),
                None => unreadable(&format!("it has no token of 1 to {MAX_TOKEN_LENGTH} bytes")),
            }
        }
        (424, true) => {
            let Some(json) = serde_json::from_slice(body).ok().filter(Value::is_object) else {
                return unreadable("it has no failure");
            };
            let is_canceled = text(head, headers::STATE) == "canceled" || json["details"]["state"] == "canceled";
            Delivery::Ended(Outcome { result: None, failure: Some(failures::read(&json)), is_canceled }, Vec::new())
        }
        _ => failed(error(response)),
    }
}

/// Converts a response to a handler error.
fn error(response: &Response<Bytes>) -> Failure {
    let status = response.status();
    let mut error = match failures::parse(response.body()) {
        Some(reported) if failures::handler_info(&reported).is_some() => reported,
        reported => Failure {
            cause: reported.map(Box::new),
            ..handler_error(status.as_u16(), format!("the destination answers {status}"))
        },
    };
    if let Some(FailureInfo::NexusHandlerFailureInfo(info)) = &mut error.failure_info
        && let Ok(is_retryable) = text(response.headers(), headers::RETRYABLE).parse()
    {
        info.set_retry_behavior(failures::behavior(Some(is_retryable)));
    }
    error
}
