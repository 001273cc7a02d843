//! A request of the public API over HTTP.

use std::{
    convert::Infallible,
    pin::pin,
    task::{Context, Waker},
};

use bytes::Bytes;
use http::{Request, Response};
use http_api::{HttpApi, Policy};
use http_body_util::Full;
use tonic::{Status, body::Body};

/// A line with the verb and the path, and the body after it.
pub fn http(data: &[u8]) {
    let (line, body) = match data.iter().position(|byte| *byte == b'\n') {
        Some(end) => (&data[..end], &data[end + 1..]),
        None => (data, &[][..]),
    };
    let Some((verb, path)) = str::from_utf8(line).ok().and_then(|line| line.split_once(' ')) else { return };
    let request = Request::builder().method(verb).uri(path).body(Full::new(Bytes::copy_from_slice(body)));
    let Ok(request) = request else { return };
    // Requests that reach a method are refused there: the methods are a separate entry point.
    let services = tower::service_fn(async |_: Request<Body>| -> Result<Response<Body>, Infallible> {
        Ok(Status::unimplemented("nothing is here").into_http())
    });
    let policy =
        Policy { version: "1.32.0", headers: Vec::new(), origins: Vec::new(), allows_host: Box::new(|_| true) };
    let api = HttpApi::new(services, policy);
    let mut response = pin!(api.handle(request));
    // Nothing here blocks.
    while response.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {}
}
