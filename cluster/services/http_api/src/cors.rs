//! CORS: browser pages of the origins that the operator allows may read responses and make changes.

use bytes::Bytes;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
        ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
    },
    request::Parts,
};
use http_body_util::Full;

/// The CORS state of a request.
pub(crate) struct Cors {
    /// The request's origin, if it is allowed.
    allowed: Option<HeaderValue>,
    /// Whether any origin is allowed. If so, responses vary by origin.
    has_any: bool,
    /// For a preflight request, the headers that the page wants to send.
    preflight: Option<Option<HeaderValue>>,
}

impl Cors {
    pub(crate) fn from_request(head: &Parts, all: &[String]) -> Self {
        let header = |name: HeaderName| head.headers.get(name);
        let is_known = |origin: &&HeaderValue| all.iter().any(|known| known.as_bytes() == origin.as_bytes());
        let is_preflight = head.method == Method::OPTIONS && header(ACCESS_CONTROL_REQUEST_METHOD).is_some();
        Self {
            allowed: header(ORIGIN).filter(is_known).cloned(),
            has_any: !all.is_empty(),
            preflight: is_preflight.then(|| header(ACCESS_CONTROL_REQUEST_HEADERS).cloned()),
        }
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.allowed.is_some()
    }

    /// The response to a preflight request from an allowed origin.
    pub(crate) fn preflight_response(&self) -> Option<Response<Full<Bytes>>> {
        let (headers, _) = (self.preflight.as_ref()?, self.allowed.as_ref()?);
        let mut response = Response::new(Full::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let all = response.headers_mut();
        all.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, PUT, DELETE"));
        all.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
        if let Some(headers) = headers {
            all.insert(ACCESS_CONTROL_ALLOW_HEADERS, headers.clone());
        }
        Some(self.add_headers(response))
    }

    /// Adds the headers that tell the browser whether the page may read a response.
    pub(crate) fn add_headers(&self, mut response: Response<Full<Bytes>>) -> Response<Full<Bytes>> {
        let headers: &mut HeaderMap = response.headers_mut();
        if self.has_any {
            headers.insert(VARY, HeaderValue::from_static("Origin"));
        }
        if let Some(origin) = &self.allowed {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        }
        response
    }
}
