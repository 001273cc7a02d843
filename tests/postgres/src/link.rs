//! The faults of a proxy between a client and a PostgreSQL or MariaDB server. It can act as a pooler that accepts
//! only what it knows, report an error after a successful commit, or drop all traffic from some point on.

use std::{
    collections::VecDeque,
    io,
    net::TcpStream,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use scratch_ports::proxy::{self, Action, Proxy};

mod mariadb;
mod postgres;

pub use self::{
    mariadb::AMBIGUOUS_ERRORS as MARIADB_AMBIGUOUS_ERRORS, postgres::AMBIGUOUS_ERRORS as POSTGRES_AMBIGUOUS_ERRORS,
};

/// A proxy to a server, on its own port.
#[derive(Debug)]
pub struct Link {
    proxy: Proxy,
    socket: PathBuf,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether to drop all traffic from the next commit on.
    loses_commit: AtomicBool,
    injected_errors: Mutex<VecDeque<AmbiguousError>>,
    /// The delay of each response, in microseconds.
    late: AtomicU64,
}

/// An error that a client receives in place of its commit's success, leaving the outcome unknown.
#[derive(Clone, Copy, Debug)]
pub struct AmbiguousError {
    /// The severity, in PostgreSQL's terms. After anything but an `ERROR` the connection is closed.
    pub severity: &'static str,
    /// The SQLSTATE, for MariaDB preceded by the error number: `1053 08S01`.
    pub code: &'static str,
    /// The error message.
    pub text: &'static str,
}

/// The wire protocol state of one connection.
trait Protocol: Send + 'static {
    /// Reads one client message. The inner error is an encoded error response to send to the client.
    fn read_client(&mut self, from: &mut TcpStream) -> io::Result<Result<Vec<u8>, Vec<u8>>>;

    /// Whether a message requests a commit.
    fn is_commit(&mut self, message: &[u8]) -> bool;

    /// Reads one server message.
    fn read_server(from: &mut TcpStream) -> io::Result<Vec<u8>>;

    /// Whether a message is the last of the response to a commit.
    fn is_last(message: &[u8]) -> bool;

    /// Encodes the error that replaces a response whose last message is `end`.
    fn encode_error(injected: AmbiguousError, end: &[u8]) -> Vec<u8>;
}

impl Link {
    /// Starts a proxy to the PostgreSQL server whose socket is in `folder`.
    ///
    /// # Panics
    ///
    /// If there is no free port.
    #[must_use]
    pub fn to_postgres(folder: &Path) -> Self {
        Self::to(folder.join(".s.PGSQL.5432"), postgres::Client::default)
    }

    /// Starts a proxy to the MariaDB server at `socket`.
    ///
    /// # Panics
    ///
    /// If there is no free port.
    #[must_use]
    pub fn to_mariadb(socket: &Path) -> Self {
        Self::to(socket.to_owned(), || mariadb::Client)
    }

    fn to<P: Protocol>(socket: PathBuf, client: impl Fn() -> P + Send + 'static) -> Self {
        let state = Arc::<State>::default();
        let shared = Arc::clone(&state);
        let proxy = Proxy::speaking(&[socket.display().to_string()], move |proxy| {
            let requests =
                Connection { proxy: proxy.clone(), state: Arc::clone(&shared), is_committing: Arc::default() };
            let responses = requests.clone();
            let mut protocol = client();
            proxy::Protocol {
                requests: Box::new(move |from| requests.read_request(from, &mut protocol)),
                responses: Box::new(move |from| responses.read_response::<P>(from)),
            }
        });
        Self { proxy, socket, state }
    }

    /// Forwards new connections to the server whose socket is in `folder`, as after a DNS change.
    ///
    /// # Panics
    ///
    /// If a proxy thread has panicked.
    pub fn redirect_to(&self, folder: &Path) {
        self.proxy.redirect_to(folder.join(self.socket.file_name().expect("a socket")).display().to_string());
    }

    /// The proxy's local port.
    ///
    /// # Panics
    ///
    /// If the proxy's address has none.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.proxy.address().parse::<std::net::SocketAddr>().expect("a local address").port()
    }

    /// Delays every later response by `time`.
    ///
    /// # Panics
    ///
    /// If `time` in microseconds overflows a `u64`.
    pub fn delay(&self, time: Duration) {
        self.state.late.store(time.as_micros().try_into().expect("a short time"), Ordering::SeqCst);
    }

    /// Silently drops all later traffic in both directions. Connections stay open.
    pub fn lose_everything(&self) {
        self.proxy.clog();
    }

    /// Drops all traffic from the next commit on, including that commit.
    pub fn lose_the_next_commit(&self) {
        self.state.loses_commit.store(true, Ordering::SeqCst);
    }

    /// Whether all traffic is being dropped.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.proxy.is_clogged()
    }

    /// Lets the next commit succeed, but responds to it with this error.
    ///
    /// # Panics
    ///
    /// If a proxy thread has panicked.
    pub fn inject_error(&self, injected: AmbiguousError) {
        self.state.injected_errors.lock().expect("no panic here").push_back(injected);
    }

    /// The number of injected errors that have not been sent yet.
    ///
    /// # Panics
    ///
    /// If a proxy thread has panicked.
    #[must_use]
    pub fn pending_errors(&self) -> usize {
        self.state.injected_errors.lock().expect("no panic here").len()
    }
}

/// What both directions of a connection share.
#[derive(Clone)]
struct Connection {
    proxy: Proxy,
    state: Arc<State>,
    /// Whether the client waits for the response to a commit.
    is_committing: Arc<AtomicBool>,
}

impl Connection {
    fn read_request(&self, client: &mut TcpStream, protocol: &mut impl Protocol) -> io::Result<Action> {
        let message = match protocol.read_client(client)? {
            Ok(message) => message,
            Err(refusal) => return Ok(Action::Refuse(refusal)),
        };
        if protocol.is_commit(&message) {
            if self.state.loses_commit.load(Ordering::SeqCst) {
                self.proxy.clog();
            }
            self.is_committing.store(true, Ordering::SeqCst);
        }
        Ok(Action::Forward(message))
    }

    fn read_response<P: Protocol>(&self, server: &mut TcpStream) -> io::Result<Action> {
        let message = P::read_server(server)?;
        let is_last = P::is_last(&message);
        if is_last {
            thread::sleep(Duration::from_micros(self.state.late.load(Ordering::SeqCst)));
        }
        let mut injected_errors = self.state.injected_errors.lock().expect("no panic here");
        let answers_commit = self.is_committing.load(Ordering::SeqCst);
        if is_last {
            self.is_committing.store(false, Ordering::SeqCst);
        }
        Ok(match injected_errors.front().copied() {
            Some(injected) if answers_commit && is_last => {
                injected_errors.pop_front();
                let error = P::encode_error(injected, &message);
                if injected.severity == "ERROR" { Action::Forward(error) } else { Action::ForwardLast(error) }
            }
            Some(_) if answers_commit => Action::Forward(Vec::new()),
            _ => Action::Forward(message),
        })
    }
}

/// Reads `count` more bytes and appends them to `message`.
fn read_more(from: &mut impl io::Read, message: &mut Vec<u8>, count: usize) -> io::Result<()> {
    let before = message.len();
    message.resize(before + count, 0);
    from.read_exact(&mut message[before..])
}
