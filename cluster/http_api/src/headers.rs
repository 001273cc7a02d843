//! Selects the HTTP request headers that are forwarded to the gRPC call.

use http::{HeaderMap, HeaderName, HeaderValue, header::CONTENT_TYPE};

/// Builds the headers of the gRPC call. `more` are additional names from the configuration; a trailing `*` matches by
/// prefix. `version` is this server's version, used as the client version of a caller that sends none.
pub(crate) fn of_call(given: &HeaderMap, more: &[String], version: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in given {
        let named = match name.as_str().strip_prefix(METADATA) {
            Some(rest) => HeaderName::try_from(rest).ok().filter(|name| !is_of_transport(name.as_str())),
            None => Some(name.clone()).filter(|name| goes_on(name.as_str(), more)),
        };
        if let Some(named) = named {
            headers.append(named, value.clone());
        }
    }
    for (name, usual) in [("client-name", "temporal-server-http"), ("client-version", version)] {
        headers.entry(name).or_insert(HeaderValue::from_static(usual));
    }
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("te", HeaderValue::from_static("trailers"));
    headers
}

fn goes_on(name: &str, more: &[String]) -> bool {
    let is_meant = |pattern: &String| match pattern.strip_suffix('*') {
        Some(start) => name.get(..start.len()).is_some_and(|begins| begins.eq_ignore_ascii_case(start)),
        None => pattern.eq_ignore_ascii_case(name),
    };
    ALWAYS.contains(&name) || !is_of_transport(name) && more.iter().any(is_meant)
}

/// Whether a header belongs to the transport. The caller may not set those: the gRPC call has its own.
fn is_of_transport(name: &str) -> bool {
    name.starts_with("grpc-") || ["connection", "content-length", "content-type", "host", "te"].contains(&name)
}

/// Headers with this prefix are forwarded without it.
const METADATA: &str = "grpc-metadata-";

/// Headers that are always forwarded.
const ALWAYS: [&str; 9] = [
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
    fn check(given: &[(&str, &str)], more: &[&str], expected: &[(&str, &str)]) {
        let headers = |all: &[(&str, &str)]| {
            let all = all.iter().map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()));
            all.collect::<HeaderMap>()
        };
        let more: Vec<_> = more.iter().map(|&name| name.to_owned()).collect();
        let mut call = of_call(&headers(given), &more, "1.32.0");
        assert_eq!(call.remove("content-type").unwrap(), "application/grpc");
        assert_eq!(call.remove("te").unwrap(), "trailers");
        assert_eq!(call, headers(expected), "{given:?}");
    }

    #[test]
    fn callers_who_say_nothing_are_named() {
        check(
            &[("accept", "x"), ("cookie", "x")],
            &[],
            &[("client-name", "temporal-server-http"), ("client-version", "1.32.0")],
        );
    }

    #[test]
    fn what_goes_on() {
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
    fn how_the_call_is_sent_is_not_the_callers_affair() {
        let own = [("client-name", "mine"), ("client-version", "1.2.3")];
        let strange = [("grpc-metadata-grpc-encoding", "gzip"), ("grpc-metadata-content-type", "text/html")];
        check(&[own, strange].concat(), &["*"], &own);
    }
}
