//! The protocol's headers, and helpers for its paths.

use http::HeaderMap;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

pub(crate) const CONTENT_TYPE: &str = "content-type";
pub(crate) const LINK: &str = "nexus-link";
pub(crate) const REQUEST_ID: &str = "nexus-request-id";
pub(crate) const RETRYABLE: &str = "nexus-request-retryable";
pub(crate) const STATE: &str = "nexus-operation-state";
pub(crate) const TOKEN: &str = "nexus-operation-token";
pub(crate) const START_TIME: &str = "nexus-operation-start-time";
pub(crate) const CLOSE_TIME: &str = "nexus-operation-close-time";
/// The prefix of the callback's headers in a start request.
pub(crate) const CALLBACK_PREFIX: &str = "nexus-callback-";
/// Identifies the operation that a callback completes.
pub(crate) const CALLBACK_TOKEN: &str = "temporal-callback-token";
/// Indicates that the caller understands failures with causes.
pub(crate) const FAILURE_SUPPORT: &str = "temporal-nexus-failure-support";

pub(crate) const JSON: &str = "application/json";

/// The value of a header; empty if it is missing.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether a header describes the connection or the body. Such headers are not forwarded.
pub(crate) fn is_transport_header(name: &str) -> bool {
    let named = [
        "accept-encoding",
        "connection",
        "expect",
        "host",
        "keep-alive",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];
    named.contains(&name) || name.starts_with("content-") || name.starts_with("proxy-")
}

/// Percent-encodes text as one path segment.
pub(crate) fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The decoded segments of a path.
pub(crate) fn parts(path: &str) -> Vec<String> {
    path.split('/').skip(1).map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned()).collect()
}

/// A query parameter; empty if it is missing.
pub(crate) fn parameter(query: &str, name: &str) -> String {
    let found = form_urlencoded::parse(query.as_bytes()).find(|(known, _)| known == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}
