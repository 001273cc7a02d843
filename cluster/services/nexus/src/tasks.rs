//! Builds handler requests for a run's operations, and interprets the handler's response for the run.

#![allow(deprecated, reason = "older workers use `operation_id` and `operation_error`")]

use std::{collections::BTreeMap, time::Duration};

use proto::{
    meridian::nexus::v1::{Outcome, Reference, dispatch_response::Answer},
    temporal::api::{
        common::v1::Link,
        failure::v1::{Failure, failure::FailureInfo},
        history::v1::NexusOperationScheduledEventAttributes as Scheduled,
        nexus::v1::{
            CancelOperationRequest, Request, StartOperationRequest, request, response,
            start_operation_response::Variant as Started,
        },
    },
};
use replicator_types::{io::Delivery, nexus::MAX_TOKEN_LENGTH, search::value::null_payload};

use crate::{
    callback_token::{self, TokenForm},
    failures::{self, handler_error},
    headers::CALLBACK_TOKEN,
    links,
};

/// The request to start an operation. `callback` is the URL to which its completion is to be reported.
#[must_use]
pub fn start(
    operation: &Scheduled,
    (reference, form): (&Reference, TokenForm<'_>),
    link: &Link,
    timeout: Option<Duration>,
    callback: String,
) -> Request {
    let start = StartOperationRequest {
        service: operation.service.clone(),
        operation: operation.operation.clone(),
        request_id: operation.request_id.clone(),
        callback,
        payload: Some(operation.input.clone().unwrap_or_else(null_payload)),
        callback_header: callback_token::headers(reference, form),
        links: links::write(link).into_iter().collect(),
    };
    let mut request = request(operation, request::Variant::StartOperation(start));
    if let Some(timeout) = timeout {
        request.header.entry("operation-timeout".into()).or_insert_with(|| format!("{}ms", timeout.as_millis()));
    }
    request
}

/// The request to cancel an operation.
#[must_use]
pub fn cancel(operation: &Scheduled, token: &str) -> Request {
    request(operation, cancellation(&operation.service, &operation.operation, token))
}

pub(crate) fn cancellation(service: &str, operation: &str, token: &str) -> request::Variant {
    request::Variant::CancelOperation(CancelOperationRequest {
        service: service.into(),
        operation: operation.into(),
        operation_id: token.into(),
        operation_token: token.into(),
    })
}

fn request(operation: &Scheduled, variant: request::Variant) -> Request {
    Request {
        header: operation.nexus_header.clone(),
        capabilities: Some(request::Capabilities { temporal_failure_responses: true }),
        endpoint: operation.endpoint.clone(),
        variant: Some(variant),
        scheduled_time: None,
    }
}

/// The operation that the headers of a callback refer to.
///
/// # Errors
///
/// A handler error, if they refer to none.
pub fn reference(header: &BTreeMap<String, String>) -> Result<Reference, Box<Failure>> {
    (header.get(CALLBACK_TOKEN).and_then(|token| callback_token::decode(token)))
        .filter(|named| !named.request_id.is_empty())
        .ok_or_else(|| handler_error(400, "invalid callback token").into())
}

/// The operation that the headers of a callback refer to, if their token has Temporal's form.
#[must_use]
pub fn temporal_reference(header: &BTreeMap<String, String>) -> Option<Reference> {
    callback_token::decode_temporal(header.get(CALLBACK_TOKEN)?)
}

/// Classifies a handler error as retryable or not.
#[must_use]
pub fn failed(error: Failure) -> Delivery {
    if failures::is_retryable(&error) { Delivery::Failed(error) } else { Delivery::Refused(error) }
}

/// Interprets a handler's response. `is_start` means that the request was to start an operation, not to cancel one.
#[must_use]
pub fn delivery(answer: Answer, is_start: bool) -> Delivery {
    let started = match answer {
        Answer::Failure(error) => return failed(error),
        Answer::Error(error) => return failed(failures::from_legacy_error(&error)),
        Answer::Silence(why) => return failed(handler_error(520, why)),
        Answer::Response(_) if !is_start => return Delivery::Accepted,
        Answer::Response(response) => match response.variant {
            Some(response::Variant::StartOperation(started)) => started.variant,
            _ => None,
        },
    };
    let unsuccessful = |is_canceled, failure| {
        Delivery::Ended(Outcome { result: None, failure: Some(failure), is_canceled }, Vec::new())
    };
    match started {
        Some(Started::SyncSuccess(done)) => {
            Delivery::Ended(Outcome { result: done.payload, ..Outcome::default() }, links::read_all(&done.links))
        }
        Some(Started::AsyncSuccess(begun)) if (1..=MAX_TOKEN_LENGTH).contains(&begun.operation_token.len()) => {
            Delivery::Started(begun.operation_token, links::read_all(&begun.links))
        }
        Some(Started::AsyncSuccess(_)) => {
            failed(handler_error(400, format!("the operation token must have 1 to {MAX_TOKEN_LENGTH} bytes")))
        }
        Some(Started::Failure(failure)) => unsuccessful(is_cancellation(&failure), failure),
        Some(Started::OperationError(error)) => {
            let failure = failures::read(&failures::write_legacy(&error.failure.unwrap_or_default()));
            unsuccessful(error.operation_state == "canceled", failure)
        }
        None => failed(handler_error(500, "the handler's answer says nothing of the operation")),
    }
}

pub(crate) fn is_cancellation(failure: &Failure) -> bool {
    matches!(failure.failure_info, Some(FailureInfo::CanceledFailureInfo(_)))
}

/// The protocol's name for the state of an operation that ended without a result.
pub(crate) fn state(is_canceled: bool) -> &'static str {
    if is_canceled { "canceled" } else { "failed" }
}
