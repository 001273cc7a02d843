//! Errors as HTTP responses.

use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{CONTENT_TYPE, WWW_AUTHENTICATE},
};
use http_body_util::Full;
use prost::Message as _;
use prost_reflect::DynamicMessage;
use proto::google::rpc;
use serde_json::{Value, json};
use tonic::{Code, Status};

use crate::{
    format::{Format, JSON},
    routes::POOL,
    writing::write,
};

/// An error response that does not come from a method.
#[must_use]
pub fn error_response(code: Code, text: &str) -> Response<Full<Bytes>> {
    status_response(&Status::new(code, text), Format { is_pretty: false, has_shorthand: true })
}

/// Converts a method's gRPC status to a response.
pub(crate) fn status_response(status: &Status, format: Format) -> Response<Full<Bytes>> {
    let mut response = json_response(http_status(status.code()), &body(status, format), format);
    if status.code() == Code::Unauthenticated
        && let Ok(text) = HeaderValue::from_str(status.message())
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, text);
    }
    response
}

/// Builds a JSON response.
pub(crate) fn json_response(status: StatusCode, tree: &Value, format: Format) -> Response<Full<Bytes>> {
    let text = if format.is_pretty { format!("{tree:#}") } else { tree.to_string() };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// `google.rpc.Status`, with its details if they can be read.
fn body(status: &Status, format: Format) -> Value {
    let whole = || {
        let details = rpc::Status::decode(status.details()).ok().filter(|status| !status.details.is_empty())?;
        let kind = POOL.get_message_by_name("google.rpc.Status")?;
        let message = DynamicMessage::decode(kind, details.encode_to_vec().as_slice()).ok()?;
        write(&message, format.has_shorthand).ok()?.get_mut("details").map(Value::take)
    };
    let mut tree = json!({"code": status.code() as i32, "message": status.message()});
    if let Some(details) = whole() {
        tree["details"] = details;
    }
    tree
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        // The client closed the request. This status has no name in the standard.
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
