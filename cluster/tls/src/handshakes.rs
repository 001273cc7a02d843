//! Incoming connections. Handshakes run concurrently, so a slow caller does not block the others.

use std::{
    collections::VecDeque,
    future::Future,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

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
pub struct Secured {
    stream: TlsStream<TcpStream>,
    /// The caller.
    pub caller: Caller,
}

/// A stream of connections that have completed their handshakes.
pub struct Handshakes(mpsc::Receiver<Secured>);

/// Background work.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs background work.
pub type Spawner = Arc<dyn Fn(Task) + Send + Sync>;

/// A callback for refused callers.
pub type Refused = Arc<dyn Fn(SocketAddr, Reason) + Send + Sync>;

impl Handshakes {
    /// Accept connections until this is dropped.
    #[must_use]
    pub fn accept(listener: TcpListener, server: Server, spawn: Spawner, refused: Refused) -> Self {
        let (done, shaken) = mpsc::channel(READY);
        let accepting = Accepting { listener, server, spawn: spawn.clone(), refused, done };
        spawn(Box::pin(accepting.run()));
        Self(shaken)
    }
}

impl Stream for Handshakes {
    type Item = io::Result<Secured>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context).map(|secured| secured.map(Ok))
    }
}

struct Accepting {
    listener: TcpListener,
    server: Server,
    spawn: Spawner,
    refused: Refused,
    done: mpsc::Sender<Secured>,
}

impl Accepting {
    async fn run(self) {
        // Handshakes in progress, oldest first. Dropping a sender aborts its handshake.
        let mut under_way = VecDeque::<oneshot::Sender<()>>::new();
        loop {
            let accepted = select! {
                biased;
                () = self.done.closed() => return,
                accepted = self.listener.accept() => accepted,
            };
            let Ok((stream, address)) = accepted else {
                // The caller is gone already, or there are too many connections. Keep listening in both cases.
                sleep(PAUSE).await;
                continue;
            };
            if under_way.len() == MOST {
                under_way.retain(|handshake| !handshake.is_closed());
            }
            if under_way.len() == MOST {
                // A legitimate caller needs milliseconds, so the oldest handshake is the least likely to be legitimate.
                under_way.pop_front();
            }
            let (sender, given_up) = oneshot::channel();
            under_way.push_back(sender);
            let (server, refused, done) = (self.server.clone(), self.refused.clone(), self.done.clone());
            (self.spawn)(Box::pin(async move {
                let shaken = select! {
                    biased;
                    shaken = shake(stream, &server, H2) => shaken,
                    _ = given_up => return refused(address, Reason::Crowded),
                };
                match shaken {
                    Ok(stream) => {
                        // An error means that the receiver of connections is gone.
                        let _ = done.send(Secured::new(stream, address)).await;
                    }
                    Err(reason) => refused(address, reason),
                }
            }));
        }
    }
}

impl Secured {
    /// Performs the handshake of one HTTP/1.1 connection.
    ///
    /// # Errors
    ///
    /// Why the caller is refused.
    pub async fn by_http1(stream: TcpStream, address: SocketAddr, server: &Server) -> Result<Self, Reason> {
        shake(stream, server, HTTP1).await.map(|stream| Self::new(stream, address))
    }

    fn new(stream: TlsStream<TcpStream>, address: SocketAddr) -> Self {
        let shown = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let caller = Caller { address, names: shown.map(Names::of) };
        Self { stream, caller }
    }
}

async fn shake(stream: TcpStream, server: &Server, protocol: &[u8]) -> Result<TlsStream<TcpStream>, Reason> {
    // Without `TCP_NODELAY`, responses are delayed. This fails if the caller is gone, and then so does the handshake.
    let _ = stream.set_nodelay(true);
    let shaken = async {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let mut face = ServerConfig::clone(&server.face(start.client_hello().server_name()));
        face.alpn_protocols = vec![protocol.to_vec()];
        start.into_stream(Arc::new(face)).await
    };
    match timeout(PATIENCE, shaken).await {
        Ok(shaken) => shaken.map_err(|error: io::Error| reason(&error)),
        Err(_) => Err(Reason::Slow),
    }
}

impl Connected for Secured {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Secured {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Secured {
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
const MOST: usize = 512;

/// Maximum number of connections waiting to be consumed.
const READY: usize = 64;

/// The timeout of a handshake.
const PATIENCE: Duration = Duration::from_secs(10);

/// The delay after a failed accept.
const PAUSE: Duration = Duration::from_millis(50);
