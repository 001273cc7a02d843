//! The headers of the protocol, and the parts of its paths.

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
/// A start names the headers of its callback with this before them.
pub(crate) const OF_CALLBACK: &str = "nexus-callback-";
/// Names the operation that a callback is about.
pub(crate) const CALLBACK_TOKEN: &str = "temporal-callback-token";
/// The caller understands failures that have causes.
pub(crate) const KNOWS_CAUSES: &str = "temporal-nexus-failure-support";

pub(crate) const JSON: &str = "application/json";

/// The text of a header; empty if there is none.
pub(crate) fn text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether a header is about the connection or the body. Those are not passed on.
pub(crate) fn is_of_transport(name: &str) -> bool {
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

/// A text as one part of a path.
pub(crate) fn escaped(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The parts of a path.
pub(crate) fn parts(path: &str) -> Vec<String> {
    path.split('/').skip(1).map(|part| percent_decode_str(part).decode_utf8_lossy().into_owned()).collect()
}

/// A parameter of a query; empty if there is none.
pub(crate) fn parameter(query: &str, name: &str) -> String {
    let found = form_urlencoded::parse(query.as_bytes()).find(|(known, _)| known == name);
    found.map(|(_, value)| value.into_owned()).unwrap_or_default()
}
