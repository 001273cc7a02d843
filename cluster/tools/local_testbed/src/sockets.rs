//! Ports, listeners and single HTTP requests.

use std::{
    error::Error,
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use http::{
    Method, Request, StatusCode,
    header::{CONTENT_TYPE, HOST},
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::sleep,
};

/// Where a member listens. Port 0 asks for a free one. A witness uses only the first.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Sockets {
    /// For gRPC.
    pub grpc: SocketAddr,
    /// For health checks, the HTTP API and the console.
    pub http: SocketAddr,
    /// For metrics.
    pub metrics: SocketAddr,
}

impl Sockets {
    /// A free port that only this machine reaches.
    pub const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    /// Free ports.
    pub const FREE: Self = Self { grpc: Self::ANY_PORT, http: Self::ANY_PORT, metrics: Self::ANY_PORT };

    /// Chooses the free ports, and returns sockets that keep other programs from getting them while the member is down.
    /// They do not listen, so connections are refused meanwhile. Only Linux lets the member bind beside them.
    pub(crate) fn reserve(&mut self) -> Result<Vec<TcpSocket>, String> {
        let bind = |address: SocketAddr| -> io::Result<_> {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            Ok((socket.local_addr()?, socket))
        };
        let mut reserved = Vec::new();
        for address in [&mut self.grpc, &mut self.http, &mut self.metrics] {
            let (bound, socket) = bind(*address).map_err(|error| cannot_listen(*address, &error))?;
            *address = bound;
            reserved.extend(cfg!(target_os = "linux").then_some(socket));
        }
        Ok(reserved)
    }
}

/// The address at which this machine reaches a socket.
#[must_use]
pub fn dialled(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.to_string()
}

/// Serves each connection in a task of its own, for as long as the process runs. Returns the bound address.
///
/// # Errors
///
/// The address cannot be bound.
pub async fn listen<F>(
    address: SocketAddr,
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> Result<SocketAddr, String>
where
    F: Future<Output: Send> + Send + 'static,
{
    let listener = TcpListener::bind(address).await.map_err(|error| cannot_listen(address, &error))?;
    let bound = listener.local_addr().map_err(|error| cannot_listen(address, &error))?;
    tokio::spawn(async move {
        loop {
            match listener.accept().await.and_then(|(stream, _)| stream.set_nodelay(true).map(|()| stream)) {
                Ok(stream) => drop(tokio::spawn(serve(stream))),
                Err(_) => sleep(ACCEPT_BACKOFF).await,
            }
        }
    });
    Ok(bound)
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> String {
    format!("cannot listen on {address}: {error}{}", if address.port() == 0 { "" } else { "; try another --port" })
}

pub(crate) async fn request(
    address: &str,
    method: Method,
    path: &str,
    json: String,
) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(TcpStream::connect(address).await?)).await?;
    tokio::spawn(connection);
    let request =
        Request::builder().method(method).uri(path).header(HOST, address).header(CONTENT_TYPE, "application/json");
    let response = sender.send_request(request.body(Full::<Bytes>::from(json))?).await?;
    Ok((response.status(), Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await?.to_bytes()))
}

pub(crate) const MAX_BODY_BYTES: usize = 64 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
