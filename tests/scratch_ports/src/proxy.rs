//! The fault-injecting proxy of the tests in Rust: a link that a test can cut, clog or slow down. A [`Protocol`] adds the faults that
//! need to know the messages.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    os::{fd::OwnedFd, unix::net::UnixStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// Forwards bytes to a server, or to one of several, unless it is cut. Clones share the link.
#[derive(Clone, Debug)]
pub struct Proxy {
    address: String,
    link: Arc<Link>,
}

#[derive(Debug, Default)]
struct Link {
    /// Each is `host:port`, or the absolute path of a socket.
    targets: Mutex<Vec<String>>,
    is_cut: AtomicBool,
    /// Whether forwarding is stalled.
    is_clogged: AtomicBool,
    /// The one-way latency, in microseconds.
    latency: AtomicU64,
    /// The bytes forwarded in both directions.
    bytes: AtomicU64,
    /// Both ends of every accepted connection.
    open: Mutex<Vec<TcpStream>>,
}

/// How the two directions of one connection are read.
pub struct Protocol {
    /// Reads from the client.
    pub requests: Reader,
    /// Reads from the server.
    pub responses: Reader,
}

/// Reads one message, and says what becomes of it.
pub type Reader = Box<dyn FnMut(&mut TcpStream) -> io::Result<Action> + Send>;

/// What the proxy does after it has read a message.
pub enum Action {
    /// Sends these bytes on. They may be none.
    Forward(Vec<u8>),
    /// Sends these bytes on, and closes the connection.
    ForwardLast(Vec<u8>),
    /// Sends these bytes back.
    Answer(Vec<u8>),
    /// Sends these bytes back, and closes the connection.
    Refuse(Vec<u8>),
}

impl Protocol {
    fn bytes() -> Self {
        let reader = || -> Reader {
            let mut buffer = vec![0; 64 << 10];
            Box::new(move |from| match from.read(&mut buffer)? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                count => Ok(Action::Forward(buffer[..count].to_vec())),
            })
        };
        Self { requests: reader(), responses: reader() }
    }
}

impl Proxy {
    /// A link to the server at `address`, initially healthy.
    ///
    /// # Panics
    ///
    /// When there is no free port.
    #[must_use]
    pub fn to(address: &str) -> Self {
        Self::to_any(&[address.to_owned()])
    }

    /// A link that picks round-robin among the servers that accept a connection, like a load balancer.
    ///
    /// # Panics
    ///
    /// As [`Self::to`].
    #[must_use]
    pub fn to_any(addresses: &[String]) -> Self {
        Self::speaking(addresses, |_| Protocol::bytes())
    }

    /// A link whose connections are read by the protocol that `connect` returns for each.
    ///
    /// # Panics
    ///
    /// As [`Self::to`].
    pub fn speaking(addresses: &[String], connect: impl Fn(&Self) -> Protocol + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let link = Arc::new(Link { targets: Mutex::new(addresses.to_vec()), ..Link::default() });
        let proxy = Self { address, link };
        let accepting = proxy.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                // Drop the connection, like a router that has no route.
                let _ = accepting.link.forward(client, connect(&accepting));
            }
        });
        proxy
    }

    /// Forwards new connections to another server, as after a change in DNS.
    ///
    /// # Panics
    ///
    /// When a proxy thread has panicked.
    pub fn redirect_to(&self, address: String) {
        *self.link.targets.lock().expect("no panic here") = vec![address];
    }

    /// Whether [`Self::clog`] is in effect.
    #[must_use]
    pub fn is_clogged(&self) -> bool {
        self.link.is_clogged.load(Ordering::SeqCst)
    }

    /// The listen address, as `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Closes all connections and rejects new ones.
    ///
    /// # Panics
    ///
    /// When a proxy thread has panicked.
    pub fn cut(&self) {
        let mut open = self.link.open.lock().expect("no panic here");
        self.link.is_cut.store(true, Ordering::SeqCst);
        for end in open.drain(..) {
            let _ = end.shutdown(Shutdown::Both);
        }
    }

    /// Silently stalls all traffic: connections stay open, and bytes are held back.
    pub fn clog(&self) {
        self.link.is_clogged.store(true, Ordering::SeqCst);
    }

    /// Sets the one-way latency, without limiting the bytes in flight.
    ///
    /// # Panics
    ///
    /// When the latency in microseconds overflows a `u64`.
    pub fn set_latency(&self, latency: Duration) {
        self.link.latency.store(latency.as_micros().try_into().expect("a short time"), Ordering::SeqCst);
    }

    /// The bytes that it has forwarded, in both directions.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.link.bytes.load(Ordering::SeqCst)
    }

    /// Accepts new connections again, and forwards the bytes that were held back.
    pub fn heal(&self) {
        self.link.is_cut.store(false, Ordering::SeqCst);
        self.link.is_clogged.store(false, Ordering::SeqCst);
    }
}

impl Link {
    fn forward(self: &Arc<Self>, client: TcpStream, protocol: Protocol) -> io::Result<()> {
        let mut open = self.open.lock().expect("no panic here");
        let mut targets = self.targets.lock().expect("no panic here");
        targets.rotate_left(1);
        if self.is_cut.load(Ordering::SeqCst) {
            return client.shutdown(Shutdown::Both);
        }
        let server = targets.iter().find_map(|target| connect(target).ok());
        let server = server.ok_or(io::ErrorKind::ConnectionRefused)?;
        client.set_nodelay(true)?;
        open.extend([client.try_clone()?, server.try_clone()?]);
        let (to_client, to_server) = (Writer::of(&client)?, Writer::of(&server)?);
        let directions = [
            (client, protocol.requests, [to_client.clone(), to_server.clone()]),
            (server, protocol.responses, [to_server, to_client]),
        ];
        for (from, read, writers) in directions {
            let link = Arc::clone(self);
            thread::spawn(move || carry(from, read, writers, &link));
        }
        Ok(())
    }
}

/// Writes whole messages to one end, for both directions.
#[derive(Clone)]
struct Writer(Arc<Mutex<TcpStream>>);

impl Writer {
    fn of(end: &TcpStream) -> io::Result<Self> {
        Ok(Self(Arc::new(Mutex::new(end.try_clone()?))))
    }

    /// Returns whether the end is still open.
    fn send(&self, bytes: &[u8]) -> bool {
        self.0.lock().expect("no panic here").write_all(bytes).is_ok()
    }
}

/// Both kinds of socket are read, written and shut down by the same system calls, so one type serves for both.
fn connect(target: &str) -> io::Result<TcpStream> {
    if target.starts_with('/') {
        return Ok(OwnedFd::from(UnixStream::connect(target)?).into());
    }
    let server = TcpStream::connect(target)?;
    server.set_nodelay(true)?;
    Ok(server)
}

/// Forwards messages in one direction until either end closes, and then closes both. A clogged link holds the close back too.
fn carry(mut from: TcpStream, mut read: Reader, [back, to]: [Writer; 2], link: &Link) {
    let (in_flight, arriving) = mpsc::channel::<(Instant, Vec<u8>)>();
    let end = to.clone();
    let arrives = thread::spawn(move || {
        while let Ok((due, bytes)) = arriving.recv() {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if !end.send(&bytes) {
                break;
            }
        }
    });
    loop {
        let action = read(&mut from);
        while link.is_clogged.load(Ordering::SeqCst) {
            thread::sleep(Duration::from_millis(5));
        }
        let (bytes, is_last) = match action {
            Ok(Action::Forward(bytes)) => (bytes, false),
            Ok(Action::ForwardLast(bytes)) => (bytes, true),
            Ok(Action::Answer(bytes)) => {
                back.send(&bytes);
                continue;
            }
            Ok(Action::Refuse(bytes)) => {
                back.send(&bytes);
                break;
            }
            Err(_) => break,
        };
        link.bytes.fetch_add(bytes.len() as u64, Ordering::SeqCst);
        let latency = Duration::from_micros(link.latency.load(Ordering::SeqCst));
        // Without latency, a second thread would only add overhead.
        let is_sent = match latency.is_zero() {
            true => to.send(&bytes),
            false => in_flight.send((Instant::now() + latency, bytes)).is_ok(),
        };
        if is_last || !is_sent {
            break;
        }
    }
    drop(in_flight);
    let _ = arrives.join();
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.0.lock().expect("no panic here").shutdown(Shutdown::Both);
}
