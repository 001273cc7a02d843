//! Selects the HTTP request headers that are forwarded to the gRPC call.

use http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};

/// Builds the headers of the gRPC call. `extra` are additional names from the configuration; a trailing `*` matches by
/// prefix. `version` is this server's version, used as the client version of a caller that sends none.
pub(crate) fn for_grpc_call(given: &HeaderMap, extra: &[String], version: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let named = match name.as_str().strip_prefix(METADATA_PREFIX) {
            Some(rest) => HeaderName::try_from(rest).ok().filter(|name| !is_transport_header(name.as_str())),
            None => Some(name.clone()).filter(|name| is_forwarded(name.as_str(), extra)),
        };
        if let Some(named) = named {
            headers.append(named, value.clone());
        }
    }
    for (name, default) in [("client-name", "temporal-server-http"), ("client-version", version)] {
        headers.entry(name).or_insert(HeaderValue::from_static(default));
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("te", HeaderValue::from_static("trailers"));
    headers
}

fn is_forwarded(name: &str, extra: &[String]) -> bool {
    let is_meant = |pattern: &String| match pattern.strip_suffix('*') {
        Some(start) => name.get(..start.len()).is_some_and(|begins| begins.eq_ignore_ascii_case(start)),
        None => pattern.eq_ignore_ascii_case(name),
    };
    ALWAYS_FORWARDED.contains(&name) || !is_transport_header(name) && extra.iter().any(is_meant)
}

/// Whether a header belongs to the transport. The caller may not set those: the gRPC call has its own.
fn is_transport_header(name: &str) -> bool {
    name.starts_with("grpc-") || ["connection", "content-length", "content-type", "host", "te"].contains(&name)
}

/// Headers with this prefix are forwarded without it.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// Headers that are always forwarded.
const ALWAYS_FORWARDED: [&str; 9] = [
    "authorization",
    "authorization-extras",
    "client-name",
    "client-version",
    // The caller's timeout.
    "grpc-timeout",
    "traceparent",
    "tracestate",
    "x-forwarded-for",
    "x-forwarded-host",
];

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the headers of the call, except for those that every call has.
    fn check(given: &[(&str, &str)], extra: &[&str], expected: &[(&str, &str)]) {
        let headers = |all: &[(&str, &str)]| {
            let all = all.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()));
            all.collect::<HeaderMap>()
        };
        let extra: Vec<_> = extra.iter().map(|&name| name.to_owned()).collect();
        let mut call = for_grpc_call(&headers(given), &extra, "1.32.0");
        assert_eq!(call.remove("content-type").unwrap(), "application/grpc");
        assert_eq!(call.remove("te").unwrap(), "trailers");
        assert_eq!(call, headers(expected), "{given:?}");
    }

    #[test]
    fn client_name_and_version_have_defaults() {
        check(
            &[("accept", "x"), ("cookie", "x")],
            &[],
            &[("client-name", "temporal-server-http"), ("client-version", "1.32.0")],
        );
    }

    #[test]
    fn forwarded_headers() {
        let own = [("client-name", "mine"), ("client-version", "1.2.3")];
        let known = [("authorization", "Bearer x"), ("authorization-extras", "y"), ("x-forwarded-for", "z")];
        check(&[own, [known[0], known[1]]].concat(), &[], &[own, [known[0], known[1]]].concat());
        check(&[own, [known[2], ("x-own", "no")]].concat(), &[], &[own[0], own[1], known[2]]);
        check(&[own[0], own[1], ("grpc-metadata-x-own", "1")], &[], &[own[0], own[1], ("x-own", "1")]);
        check(
            &[own[0], own[1], ("x-own", "1"), ("x-team-a", "2"), ("x-tea", "3")],
            &["X-Own", "X-Team-*"],
            &[own[0], own[1], ("x-own", "1"), ("x-team-a", "2")],
        );
    }

    #[test]
    fn callers_cannot_set_transport_headers() {
        let own = [("client-name", "mine"), ("client-version", "1.2.3")];
        let strange = [("grpc-metadata-grpc-encoding", "gzip"), ("grpc-metadata-content-type", "text/html")];
        check(&[own, strange].concat(), &["*"], &own);
    }
}
