//! A link between servers that a test can cut.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// Forwards bytes to a server, or to one of several, unless it is cut.
#[derive(Debug)]
pub struct Proxy {
    address: String,
    link: Arc<Link>,
}

#[derive(Debug)]
struct Link {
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
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let own = listener.local_addr().expect("an address").to_string();
        let link = Arc::new(Link {
            is_cut: AtomicBool::new(false),
            is_clogged: AtomicBool::new(false),
            latency: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            open: Mutex::new(Vec::new()),
        });
        let (mut targets, passes) = (addresses.to_vec(), Arc::clone(&link));
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                targets.rotate_left(1);
                // Drop the connection, like a router that has no route.
                let _ = passes.forward(client, &targets);
            }
        });
        Self { address: own, link }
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
    fn forward(self: &Arc<Self>, client: TcpStream, targets: &[String]) -> io::Result<()> {
        let mut open = self.open.lock().expect("no panic here");
        if self.is_cut.load(Ordering::SeqCst) {
            return client.shutdown(Shutdown::Both);
        }
        let server = targets.iter().map(TcpStream::connect).find_map(Result::ok);
        let server = server.ok_or(io::ErrorKind::ConnectionRefused)?;
        for end in [&client, &server] {
            end.set_nodelay(true)?;
            open.push(end.try_clone()?);
        }
        for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            let link = Arc::clone(self);
            thread::spawn(move || carry(from, to, &link));
        }
        Ok(())
    }
}

/// Forwards bytes in one direction until either end closes, and then closes both.
fn carry(mut from: TcpStream, mut to: TcpStream, link: &Link) {
    let (in_flight, arriving) = mpsc::channel::<(Instant, Vec<u8>)>();
    let mut end = to.try_clone();
    let arrives = thread::spawn(move || {
        while let (Ok(end), Ok((due, bytes))) = (&mut end, arriving.recv()) {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if end.write_all(&bytes).is_err() {
                break;
            }
        }
    });
    let mut buffer = [0; 64 << 10];
    while let Ok(count) = from.read(&mut buffer) {
        while link.is_clogged.load(Ordering::SeqCst) {
            thread::sleep(Duration::from_millis(5));
        }
        link.bytes.fetch_add(count as u64, Ordering::SeqCst);
        let latency = Duration::from_micros(link.latency.load(Ordering::SeqCst));
        // Without latency, a second thread would only add overhead.
        let is_sent = match latency.is_zero() {
            true => to.write_all(&buffer[..count]).is_ok(),
            false => in_flight.send((Instant::now() + latency, buffer[..count].to_vec())).is_ok(),
        };
        if count == 0 || !is_sent {
            break;
        }
    }
    drop(in_flight);
    let _ = arrives.join();
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
