//! Outgoing gRPC connections, with or without TLS.

use std::{io, sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use tls::{Client, Clients, LogLimiter, TlsStream, reason};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, lookup_host},
    time::timeout,
};
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::{Service, service_fn};
use tracing::warn;

use crate::names::Names;

/// Opens a channel to `host:port`. The channel connects on first use, and reconnects when needed.
pub type Connector = Arc<dyn Fn(&str) -> Channel + Send + Sync>;

/// Dials with TLS wherever `client_for` returns a client.
pub fn tls_connector(client_for: impl Fn(&str) -> Option<Client> + Send + Sync + 'static) -> Connector {
    let (log_limiter, names) = (Arc::new(LogLimiter::default()), Arc::new(Names::default()));
    Arc::new(move |address| match (endpoint(address), client_for(address)) {
        (Ok(endpoint), None) => {
            let names = names.clone();
            endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
                let names = names.clone();
                async move { connect_tcp(&names, &uri).await.map(TokioIo::new) }
            }))
        }
        (Ok(endpoint), Some(client)) => {
            let dialer = TlsDialer {
                client,
                address: address.to_owned(),
                log_limiter: Some(log_limiter.clone()),
                names: names.clone(),
            };
            dialer.origin(endpoint).connect_with_connector_lazy(dialer.dial())
        }
        (Err(_), _) => nowhere(),
    })
}

/// Dials other clusters and witnesses. `peers` may get further entries, so each connection of a channel looks its client up.
#[must_use]
pub fn peer_connector(peers: Clients) -> Connector {
    let (log_limiter, names) = (Arc::new(LogLimiter::default()), Arc::new(Names::default()));
    Arc::new(move |address| {
        let Ok(endpoint) = endpoint(address) else { return nowhere() };
        let dialer = PeerDialer {
            peers: peers.clone(),
            address: address.to_owned(),
            log_limiter: log_limiter.clone(),
            names: names.clone(),
        };
        let endpoint = match dialer.with_tls() {
            Some(tls) => tls.origin(endpoint),
            None => endpoint,
        };
        endpoint.connect_with_connector_lazy(service_fn(move |uri| dialer.clone().connect(uri)))
    })
}

/// Addresses are validated earlier. An invalid one gets a channel to a host that does not exist.
fn nowhere() -> Channel {
    Endpoint::from_static("http://invalid.invalid:1").connect_lazy()
}

/// Dials a peer, with TLS if the peer has an entry by then.
#[derive(Clone)]
struct PeerDialer {
    peers: Clients,
    address: String,
    log_limiter: Arc<LogLimiter>,
    names: Arc<Names>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl PeerDialer {
    fn with_tls(&self) -> Option<TlsDialer> {
        Some(TlsDialer {
            client: self.peers.for_address(&self.address)?,
            address: self.address.clone(),
            log_limiter: Some(self.log_limiter.clone()),
            names: self.names.clone(),
        })
    }

    async fn connect(self, uri: Uri) -> io::Result<TokioIo<Box<dyn Stream>>> {
        if let Some(tls) = self.with_tls() {
            return Ok(TokioIo::new(Box::new(tls.dial().call(uri).await?.into_inner())));
        }
        // Where other peers have TLS, this peer's entry is probably missing. A call would only say that it was cancelled.
        if !self.peers.all().is_empty() && requires_tls(connect_tcp(&self.names, &uri).await?).await {
            return Err(io::Error::other(format!(
                "{} requires TLS, but the caller has no entry for it in global.tls.remoteClusters; a new entry takes effect \
                 within global.tls.refreshInterval",
                self.address
            )));
        }
        Ok(TokioIo::new(Box::new(connect_tcp(&self.names, &uri).await?)))
    }
}

/// Whether a server answers the HTTP/2 preface with a TLS alert.
async fn requires_tls(mut stream: TcpStream) -> bool {
    let first_byte = async {
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
        stream.read_u8().await
    };
    matches!(timeout(PROBE_TIMEOUT, first_byte).await, Ok(Ok(TLS_ALERT)))
}

/// Dials an address with TLS.
#[derive(Clone)]
struct TlsDialer {
    client: Client,
    /// The address that is dialled.
    address: String,
    /// Rate-limits the logging of failures; `None` if the caller sees them anyway.
    log_limiter: Option<Arc<LogLimiter>>,
    names: Arc<Names>,
}

impl TlsDialer {
    /// Makes calls use `https` as their scheme.
    fn origin(&self, endpoint: Endpoint) -> Endpoint {
        match format!("https://{}", self.address).parse() {
            Ok(origin) => endpoint.origin(origin),
            Err(_) => endpoint,
        }
    }

    fn dial(
        &self,
    ) -> impl Service<Uri, Response = TokioIo<TlsStream<TcpStream>>, Error = io::Error, Future: Send> + Send + use<>
    {
        let dialer = self.clone();
        service_fn(move |uri: Uri| {
            let dialer = dialer.clone();
            // A channel polls this only while a call waits. Without a task of its own, a handshake would stall when
            // that call is cancelled, and the next call would get a connection that the server has abandoned.
            let connected = tokio::spawn(async move { timeout(CONNECT_TIMEOUT, dialer.connect(&uri)).await });
            async move { connected.await??.map(TokioIo::new) }
        })
    }

    async fn connect(&self, uri: &Uri) -> io::Result<TlsStream<TcpStream>> {
        let stream = connect_tcp(&self.names, uri).await?;
        self.client.connect(uri.host().unwrap_or_default(), stream).await.map_err(|error| {
            let reason = reason(&error);
            if let Some(withheld) = self.log_limiter.as_ref().and_then(|log_limiter| log_limiter.admit(reason.as_str()))
            {
                warn!(address = self.address, %reason, withheld, "TLS handshake failed: one side rejected the other");
            }
            match self.log_limiter {
                Some(_) => io::Error::other(format!("the TLS handshake with {} failed: {reason}", self.address)),
                None => io::Error::other(reason.to_string()),
            }
        })
    }
}

async fn connect_tcp(names: &Names, uri: &Uri) -> io::Result<TcpStream> {
    let name = format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
    let addresses = names.resolve(&name, async { lookup_host(&name).await.map(Vec::from_iter) }).await?;
    let stream = TcpStream::connect(addresses.as_slice()).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The endpoint settings for dialling `host:port`.
///
/// # Errors
///
/// The address is invalid.
pub fn endpoint(address: &str) -> Result<Endpoint, Error> {
    let parts = Uri::builder().scheme("http").authority(address).path_and_query("/").build();
    // An invalid port would be ignored, and port 80 dialled instead.
    let uri = parts.ok().filter(|uri| uri.port_u16().is_some_and(|port| port != 0));
    let endpoint = Endpoint::from_shared(uri.map(|uri| uri.to_string()).unwrap_or_default())?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .keep_alive_while_idle(true)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE))
}

/// Connects immediately, for callers that need to know whether the server is reachable.
///
/// # Errors
///
/// The connection fails.
pub async fn connect_now(endpoint: Endpoint, address: &str, tls_client: Option<Client>) -> Result<Channel, Error> {
    match tls_client {
        None => endpoint.connect().await,
        Some(client) => {
            let dialer = TlsDialer { client, address: address.to_owned(), log_limiter: None, names: Arc::default() };
            dialer.origin(endpoint).connect_with_connector(dialer.dial()).await
        }
    }
}

/// Like [`connect_now`], but on first use.
#[must_use]
pub fn connect_lazily(endpoint: Endpoint, address: &str, tls_client: Option<Client>) -> Channel {
    let Some(client) = tls_client else { return endpoint.connect_lazy() };
    let dialer = TlsDialer { client, address: address.to_owned(), log_limiter: None, names: Arc::default() };
    dialer.origin(endpoint).connect_with_connector_lazy(dialer.dial())
}

/// Maximum header bytes of one request or response, as HTTP/2 counts them. Credentials and traces can be long. A
/// message may be four times as large, so headers are not what fills a host's memory.
pub const MAX_HEADER_BYTES: u32 = 1 << 20;

/// The HTTP/2 flow-control window of a connection. It also limits the small DATA frames that are not yet read, to one
/// for each 512 bytes: beyond that, h2 closes the connection as an attack. Thousands of replication streams may each send
/// a frame at the same time, so the window cannot be adaptive, which begins with 64 KiB.
pub const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;

/// The window of one call.
pub const STREAM_WINDOW_BYTES: u32 = 8 << 20;

/// A peer that does not respond within this time is considered down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The first byte of a TLS record that has an alert.
const TLS_ALERT: u8 = 21;

/// If a peer disappears, that is noticed after twice this time. Temporal's frontends refuse pings that come more often
/// than every ten seconds.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
