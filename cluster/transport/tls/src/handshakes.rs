//! Incoming connections. Handshakes run concurrently, so a slow caller does not block the others.

use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use environment::Spawner;
use futures_util::Stream;
use rustls::{ServerConfig, server::Acceptor};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    select,
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tonic::transport::server::Connected;

use crate::{Names, Reason, Server, reason};

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The client's address.
    pub address: SocketAddr,
    /// The names in the client's verified certificate; `None` if it presented none.
    pub names: Option<Names>,
}

/// A connection after its handshake.
pub struct TlsConnection {
    stream: TlsStream<TcpStream>,
    /// The caller.
    pub caller: Caller,
}

/// A stream of connections that have completed their handshakes.
pub struct Handshakes(mpsc::Receiver<TlsConnection>);

/// A callback for refused callers.
pub type OnRefused = Arc<dyn Fn(SocketAddr, Reason) + Send + Sync>;

impl Handshakes {
    /// Accept connections until this is dropped.
    #[must_use]
    pub fn accept(listener: TcpListener, server: Server, spawn: Spawner, refused: OnRefused) -> Self {
        let (done, established) = mpsc::channel(MAX_READY_CONNECTIONS);
        let accepting = AcceptLoop { listener, server, spawn: spawn.clone(), refused, done };
        spawn(Box::pin(accepting.run()));
        Self(established)
    }
}

impl Stream for Handshakes {
    type Item = io::Result<TlsConnection>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context).map(|connection| connection.map(Ok))
    }
}

struct AcceptLoop {
    listener: TcpListener,
    server: Server,
    spawn: Spawner,
    refused: OnRefused,
    done: mpsc::Sender<TlsConnection>,
}

impl AcceptLoop {
    async fn run(self) {
        // Handshakes in progress, oldest first. Dropping a sender aborts its handshake.
        let mut in_progress = VecDeque::<oneshot::Sender<()>>::new();
        loop {
            let accepted = select! {
                biased;
                () = self.done.closed() => return,
                accepted = self.listener.accept() => accepted,
            };
            let Ok((stream, address)) = accepted else {
                // The caller is gone already, or there are too many connections. Keep listening in both cases.
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            if in_progress.len() == MAX_HANDSHAKES {
                in_progress.retain(|handshake| !handshake.is_closed());
            }
            if in_progress.len() == MAX_HANDSHAKES {
                // A legitimate caller needs milliseconds, so the oldest handshake is the least likely to be legitimate.
                in_progress.pop_front();
            }
            let (sender, aborted) = oneshot::channel();
            in_progress.push_back(sender);
            let (server, refused, done) = (self.server.clone(), self.refused.clone(), self.done.clone());
            (self.spawn)(Box::pin(async move {
                let established = select! {
                    biased;
                    established = handshake(stream, &server, H2) => established,
                    _ = aborted => return refused(address, Reason::Throttled),
                };
                match established {
                    Ok(stream) => {
                        // An error means that the receiver of connections is gone.
                        let _ = done.send(TlsConnection::new(stream, address)).await;
                    }
                    Err(reason) => refused(address, reason),
                }
            }));
        }
    }
}

impl TlsConnection {
    /// Performs the handshake of one HTTP/1.1 connection.
    ///
    /// # Errors
    ///
    /// Why the caller is refused.
    pub async fn accept_http1(stream: TcpStream, address: SocketAddr, server: &Server) -> Result<Self, Reason> {
        handshake(stream, server, HTTP1).await.map(|stream| Self::new(stream, address))
    }

    fn new(stream: TlsStream<TcpStream>, address: SocketAddr) -> Self {
        let presented = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let caller = Caller { address, names: presented.map(Names::from_certificate) };
        Self { stream, caller }
    }
}

async fn handshake(stream: TcpStream, server: &Server, protocol: &[u8]) -> Result<TlsStream<TcpStream>, Reason> {
    // Without `TCP_NODELAY`, responses are delayed. This fails if the caller is gone, and then so does the handshake.
    let _ = stream.set_nodelay(true);
    let established = async {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let mut config = ServerConfig::clone(&server.server_config(start.client_hello().server_name()));
        config.alpn_protocols = vec![protocol.to_vec()];
        start.into_stream(Arc::new(config)).await
    };
    match timeout(HANDSHAKE_TIMEOUT, established).await {
        Ok(established) => established.map_err(|error: io::Error| reason(&error)),
        Err(_) => Err(Reason::TimedOut),
    }
}

impl Connected for TlsConnection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// ALPN protocol names.
const H2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// Maximum number of handshakes in progress.
const MAX_HANDSHAKES: usize = 512;

/// Maximum number of connections waiting to be consumed.
const MAX_READY_CONNECTIONS: usize = 64;

/// The timeout of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay after a failed accept.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
