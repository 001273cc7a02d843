//! A server's plain HTTP endpoints: health and metrics.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

/// The HTTP address of the cluster with this gRPC address: ten ports higher, in `meridian dev`, in the examples and in
/// the tests.
///
/// # Panics
///
/// When the address is not `host:port`.
#[must_use]
pub fn http(grpc: &str) -> String {
    let (host, port) = grpc.rsplit_once(':').expect("a port");
    format!("{host}:{}", port.parse::<u16>().expect("a number") + 10)
}

/// The metrics address of the cluster with this gRPC address.
#[must_use]
pub fn metrics(grpc: &str) -> String {
    http(&http(grpc))
}

/// Fetches a page. Returns its status code and body.
///
/// # Panics
///
/// When the connection fails, or the response is not HTTP.
#[must_use]
pub fn page(address: &str, path: &str) -> (u16, String) {
    ask(address, "GET", path, &[], "")
}

/// Sends a request and returns the status code and body. The `host` header defaults to the address.
///
/// # Panics
///
/// As [`page`].
#[must_use]
pub fn ask(address: &str, verb: &str, path: &str, headers: &[(&str, &str)], body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap_or_else(|error| panic!("connect to {address}: {error}"));
    // With HTTP/1.0, responses are not chunked and end when the connection closes.
    let mut request = format!("{verb} {path} HTTP/1.0\r\ncontent-length: {}\r\n", body.len());
    if !headers.iter().any(|(name, _)| *name == "host") {
        request += &format!("host: {address}\r\n");
    }
    headers.iter().for_each(|(name, value)| request += &format!("{name}: {value}\r\n"));
    write!(stream, "{request}\r\n{body}").expect("ask");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("an answer");
    let code = response.split(' ').nth(1).and_then(|code| code.parse().ok());
    let text = response.split_once("\r\n\r\n").map(|(_, text)| text.to_owned());
    (code.expect("a code"), text.expect("a page"))
}

/// A snapshot of a server's metrics.
#[derive(Clone, Debug)]
pub struct Metrics(String);

impl Metrics {
    /// Reads `/metrics` at an address.
    ///
    /// # Panics
    ///
    /// When the request fails.
    #[must_use]
    pub fn read(address: &str) -> Self {
        let (code, text) = page(address, "/metrics");
        assert_eq!(code, 200, "{text}");
        Self(text)
    }

    /// The sum over all series of this name that have these labels, whatever others they have.
    #[must_use]
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let series = self.0.lines().filter_map(|line| {
            let rest = line.strip_prefix(name).filter(|rest| rest.starts_with(['{', ' ']))?;
            let (of, value) = rest.rsplit_once(' ')?;
            let has = |(label, value): &(&str, &str)| {
                let text = format!("{label}=\"{value}\"");
                of.contains(&format!("{{{text}")) || of.contains(&format!(",{text}"))
            };
            labels.iter().all(has).then(|| value.parse::<f64>().ok())?
        });
        series.sum()
    }

    /// The full text, for diagnosing an unexpected value.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_summed_by_name_and_labels() {
        let text = "# TYPE a counter\na{x=\"1\",y=\"2\"} 3\na{x=\"1\",y=\"4\"} 5\na_b{x=\"1\"} 7\na 9\n";
        let metrics = Metrics(text.to_owned());
        assert_eq!(metrics.sum("a", &[]), 17.0);
        assert_eq!(metrics.sum("a", &[("x", "1")]), 8.0);
        assert_eq!(metrics.sum("a", &[("y", "4"), ("x", "1")]), 5.0);
        assert_eq!(metrics.sum("a", &[("z", "1")]), 0.0);
    }
}
