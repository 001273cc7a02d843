//! Converts between Temporal failures and Nexus JSON failures.

use std::sync::LazyLock;

use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};
use proto::temporal::api::{
    common::v1::Payloads,
    enums::v1::NexusHandlerErrorRetryBehavior as Retry,
    failure::v1::{ApplicationFailureInfo, Failure, NexusHandlerFailureInfo, failure::FailureInfo},
    nexus::v1 as api,
};
use serde_json::{Value, json};

use crate::{headers::JSON, payloads};

/// The handler error types, each with its HTTP status and whether it is retryable.
const TYPES: [(&str, u16, bool); 11] = [
    ("BAD_REQUEST", 400, false),
    ("UNAUTHENTICATED", 401, false),
    ("UNAUTHORIZED", 403, false),
    ("NOT_FOUND", 404, false),
    ("REQUEST_TIMEOUT", 408, true),
    ("CONFLICT", 409, false),
    ("RESOURCE_EXHAUSTED", 429, true),
    ("INTERNAL", 500, true),
    ("NOT_IMPLEMENTED", 501, false),
    ("UNAVAILABLE", 503, true),
    ("UPSTREAM_TIMEOUT", 520, true),
];

/// The handler error for an HTTP status. Unlisted statuses map to the general type of their class.
pub fn handler_error(status: u16, message: impl Into<String>) -> Failure {
    let of_class = if (400..500).contains(&status) { "BAD_REQUEST" } else { "INTERNAL" };
    let kind = TYPES.iter().find(|(_, known, _)| *known == status).map_or(of_class, |(kind, ..)| kind);
    Failure { message: message.into(), failure_info: Some(handler_failure_info(kind, None)), ..Failure::default() }
}

fn handler_failure_info(kind: &str, is_retryable: Option<bool>) -> FailureInfo {
    let retry_behavior = behavior(is_retryable).into();
    FailureInfo::NexusHandlerFailureInfo(NexusHandlerFailureInfo { r#type: kind.into(), retry_behavior })
}

pub(crate) fn behavior(is_retryable: Option<bool>) -> Retry {
    match is_retryable {
        None => Retry::Unspecified,
        Some(true) => Retry::Retryable,
        Some(false) => Retry::NonRetryable,
    }
}

pub(crate) fn handler_info(failure: &Failure) -> Option<&NexusHandlerFailureInfo> {
    match &failure.failure_info {
        Some(FailureInfo::NexusHandlerFailureInfo(info)) => Some(info),
        _ => None,
    }
}

/// The retry behavior that a handler has set explicitly, if any.
pub(crate) fn retry_override(failure: &Failure) -> Option<bool> {
    let explicit = handler_info(failure)?.retry_behavior();
    (explicit != Retry::Unspecified).then_some(explicit == Retry::Retryable)
}

fn row(failure: &Failure) -> Option<&'static (&'static str, u16, bool)> {
    let info = handler_info(failure)?;
    TYPES.iter().find(|(kind, ..)| *kind == info.r#type)
}

/// The HTTP status of a handler error.
pub(crate) fn status(failure: &Failure) -> u16 {
    row(failure).map_or(500, |(_, status, _)| *status)
}

/// Whether a request is retried after a handler error.
pub(crate) fn is_retryable(failure: &Failure) -> bool {
    retry_override(failure).unwrap_or_else(|| row(failure).is_none_or(|(.., is_retryable)| *is_retryable))
}

/// Converts a handler error from an older worker.
pub(crate) fn from_legacy_error(error: &api::HandlerError) -> Failure {
    let info = NexusHandlerFailureInfo { r#type: error.error_type.clone(), retry_behavior: error.retry_behavior };
    Failure {
        cause: error.failure.as_ref().map(|failure| Box::new(read(&write_legacy(failure)))),
        failure_info: Some(FailureInfo::NexusHandlerFailureInfo(info)),
        ..Failure::default()
    }
}

/// Converts a failure from an older worker to JSON.
pub(crate) fn write_legacy(failure: &api::Failure) -> Value {
    let details = serde_json::from_slice(&failure.details).unwrap_or_default();
    object(
        &failure.message,
        &failure.stack_trace,
        json!(failure.metadata),
        details,
        failure.cause.as_deref().map(write_legacy),
    )
}

/// Converts a failure to JSON.
pub(crate) fn write(failure: &Failure) -> Value {
    write_part(failure, true)
}

/// Older callers read causes from the details. Only the first failure with such details includes them.
fn write_part(failure: &Failure, with_causes: bool) -> Value {
    let (kind, details) = match handler_info(failure) {
        Some(info) => (
            HANDLER_ERROR.into(),
            without_empty_fields(json!({"type": info.r#type, "retryableOverride": retry_override(failure)})),
        ),
        None => {
            let rest = Failure {
                source: failure.source.clone(),
                encoded_attributes: failure.encoded_attributes.clone(),
                failure_info: failure.failure_info.clone(),
                cause: failure.cause.as_ref().filter(|_| with_causes).cloned(),
                ..Failure::default()
            };
            let rest = DynamicMessage::decode(DESCRIPTOR.clone(), rest.encode_to_vec().as_slice());
            (Failure::full_name(), rest.ok().and_then(|rest| serde_json::to_value(rest).ok()).unwrap_or_default())
        }
    };
    let cause = failure.cause.as_deref().map(|cause| write_part(cause, with_causes && kind == HANDLER_ERROR));
    object(&failure.message, &failure.stack_trace, json!({"type": kind}), details, cause)
}

/// The error for a failed or canceled operation, for callers that understand causes.
pub(crate) fn operation_error(state: &str, cause: Value) -> Value {
    object(
        "operation error",
        "",
        json!({"type": OPERATION_ERROR, UNWRAP: "true"}),
        json!({"state": state}),
        Some(cause),
    )
}

fn object(message: &str, stack_trace: &str, metadata: Value, details: Value, cause: Option<Value>) -> Value {
    let mut object = json!({"message": message, "stackTrace": stack_trace});
    (object["metadata"], object["details"], object["cause"]) = (metadata, details, cause.unwrap_or_default());
    without_empty_fields(object)
}

/// Removes the empty fields of an object.
fn without_empty_fields(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != "" && *value != json!({}));
    }
    object
}

/// Parses the failure in a body.
pub(crate) fn parse(body: &[u8]) -> Option<Failure> {
    serde_json::from_slice(body).ok().filter(Value::is_object).as_ref().map(read)
}

/// Converts JSON to a failure. Anything unrecognized is kept in the details.
pub(crate) fn read(json: &Value) -> Failure {
    // JSON may nest deeper than an event can. The decoder cuts the chain.
    let whole = read_part(json);
    prost::Message::decode(&*prost::Message::encode_to_vec(&whole)).unwrap_or(whole)
}

fn read_part(json: &Value) -> Failure {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (metadata, details) = (&json["metadata"], &json["details"]);
    let cause = json["cause"].is_object().then(|| read_part(&json["cause"]));
    let with = |info| Failure { failure_info: Some(info), ..Failure::default() };
    let foreign = || {
        // Same field order as Temporal's server.
        let rest = without_empty_fields(json!({"metadata": metadata, "details": details}));
        let fields = ["metadata", "details"].map(|name| Some(format!("\"{name}\":{}", rest.get(name)?)));
        let rest = format!("{{{}}}", Vec::from_iter(fields.into_iter().flatten()).join(","));
        let details = payloads::read(JSON, rest.into()).ok().map(|rest| Payloads { payloads: vec![rest] });
        with(FailureInfo::ApplicationFailureInfo(ApplicationFailureInfo {
            r#type: "NexusFailure".into(),
            details,
            ..Default::default()
        }))
    };
    let known = match text(&metadata["type"]).as_str() {
        OPERATION_ERROR if metadata[UNWRAP] == "true" && cause.is_some() => return cause.unwrap_or_default(),
        OPERATION_ERROR => {
            let info =
                ApplicationFailureInfo { r#type: "OperationError".into(), non_retryable: true, ..Default::default() };
            with(FailureInfo::ApplicationFailureInfo(info))
        }
        HANDLER_ERROR => with(handler_failure_info(&text(&details["type"]), details["retryableOverride"].as_bool())),
        kind if details.is_null() && (metadata.is_null() || kind == Failure::full_name()) => Failure::default(),
        kind if kind == Failure::full_name() => {
            let options = DeserializeOptions::new().deny_unknown_fields(false);
            let ours = DynamicMessage::deserialize_with_options(DESCRIPTOR.clone(), details, &options);
            ours.ok().and_then(|ours| ours.transcode_to().ok()).unwrap_or_else(foreign)
        }
        _ => foreign(),
    };
    Failure {
        message: text(&json["message"]),
        stack_trace: json["stackTrace"].as_str().map_or(known.stack_trace, str::to_owned),
        cause: cause.map(Box::new).or(known.cause),
        ..known
    }
}

const HANDLER_ERROR: &str = "nexus.HandlerError";
const OPERATION_ERROR: &str = "nexus.OperationError";

/// Marks an operation error that only carries its cause.
const UNWRAP: &str = "unwrap-error";

static DESCRIPTOR: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).expect("the generated descriptors are valid");
    pool.get_message_by_name(&Failure::full_name()).expect("the API has failures")
});
