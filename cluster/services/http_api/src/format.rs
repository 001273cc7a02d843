//! The JSON format that a caller sends, and the one that it accepts.

use http::{HeaderMap, HeaderValue, header::HeaderName};

/// A JSON format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Format {
    /// Whether the JSON is pretty-printed.
    pub(crate) is_pretty: bool,
    /// Whether a payload is written as the value in it, where that is lossless.
    pub(crate) has_shorthand: bool,
}

impl Format {
    /// The format that a header selects, using Temporal's media types.
    pub(crate) fn from_header(headers: &HeaderMap, header: HeaderName) -> Self {
        let text = headers.get(header).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let options = text.split([';', ',']).next().unwrap_or_default().trim();
        let has = |option: &str| options.split('+').skip(1).any(|named| named == option);
        Self { is_pretty: has("pretty"), has_shorthand: !has("no-payload-shorthand") }
    }

    /// Applies the format options in a request's query.
    pub(crate) fn with_query(self, query: &[(String, String)]) -> Self {
        let asks = |name: &str| query.iter().any(|(asked, _)| asked == name);
        Self {
            is_pretty: self.is_pretty || asks("pretty"),
            has_shorthand: self.has_shorthand && !asks("noPayloadShorthand"),
        }
    }
}

/// The media type of every response.
pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");

#[cfg(test)]
mod tests {
    use http::header::ACCEPT;

    use super::*;

    #[test]
    fn forms_by_media_type_and_query() {
        let check = |accepted: &str, query: &[&str], is_pretty, has_shorthand| {
            let headers = HeaderMap::from_iter([(ACCEPT, accepted.parse().unwrap())]);
            let query: Vec<_> = query.iter().map(|name| ((*name).to_owned(), String::new())).collect();
            let expected = Format { is_pretty, has_shorthand };
            assert_eq!(Format::from_header(&headers, ACCEPT).with_query(&query), expected, "{accepted} {query:?}");
        };
        check("application/json", &[], false, true);
        check("*/*", &["query"], false, true);
        check("application/json+pretty", &[], true, true);
        check("application/json+no-payload-shorthand", &[], false, false);
        check("application/json+pretty+no-payload-shorthand; charset=utf-8", &[], true, false);
        check("application/json", &["pretty", "noPayloadShorthand"], true, false);
    }
}
