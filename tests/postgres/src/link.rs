//! A fault-injecting proxy between a client and a PostgreSQL or MariaDB server. It can act as a pooler that accepts
//! only what it knows, report an error after a successful commit, or drop all traffic from some point on.

use std::{
    collections::VecDeque,
    io::{self, Write as _},
    net::{Shutdown, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

mod mariadb;
mod postgres;

pub use self::{
    mariadb::AMBIGUOUS_ERRORS as MARIADB_AMBIGUOUS_ERRORS, postgres::AMBIGUOUS_ERRORS as POSTGRES_AMBIGUOUS_ERRORS,
};

/// A proxy to a server, on its own port.
#[derive(Debug)]
pub struct Link {
    port: u16,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The socket that new connections are forwarded to.
    server: Mutex<PathBuf>,
    is_lost: AtomicBool,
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
    fn read_server(from: &mut UnixStream) -> io::Result<Vec<u8>>;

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

    fn to<P: Protocol>(server: PathBuf, client: impl Fn() -> P + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        let state = Arc::new(State { server: Mutex::new(server), ..State::default() });
        let passes = Arc::clone(&state);
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let server = passes.server.lock().expect("whole").clone();
                // If the server is unreachable, the client's connection is dropped.
                let _ = forward(stream, &server, client(), &passes);
            }
        });
        Self { port, state }
    }

    /// Forwards new connections to the server whose socket is in `folder`, as after a DNS change.
    ///
    /// # Panics
    ///
    /// If a proxy thread has panicked.
    pub fn redirect_to(&self, folder: &Path) {
        let mut server = self.state.server.lock().expect("whole");
        *server = folder.join(server.file_name().expect("a socket"));
    }

    /// The proxy's local port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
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
        self.state.is_lost.store(true, Ordering::SeqCst);
    }

    /// Drops all traffic from the next commit on, including that commit.
    pub fn lose_the_next_commit(&self) {
        self.state.loses_commit.store(true, Ordering::SeqCst);
    }

    /// Whether all traffic is being dropped.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.state.is_lost.load(Ordering::SeqCst)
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

fn forward<P: Protocol>(client: TcpStream, server: &Path, protocol: P, state: &Arc<State>) -> io::Result<()> {
    let server = UnixStream::connect(server)?;
    client.set_nodelay(true)?;
    let commits = Arc::new(AtomicBool::new(false));
    let ends = (client.try_clone()?, server.try_clone()?);
    let (noted, lost) = (Arc::clone(&commits), Arc::clone(state));
    thread::spawn(move || {
        until_lost(ends, &lost, |client, server| forward_requests(client, server, protocol, &noted, &lost))
    });
    let lost = Arc::clone(state);
    thread::spawn(move || {
        until_lost((client, server), &lost, |client, server| forward_responses::<P>(client, server, &commits, &lost))
    });
    Ok(())
}

/// Forwards messages in one direction until either end closes, and then closes both. While traffic is being dropped,
/// neither end sees the close.
fn until_lost(
    (mut client, mut server): (TcpStream, UnixStream),
    state: &State,
    carry: impl FnOnce(&mut TcpStream, &mut UnixStream) -> io::Result<()>,
) {
    let _ = carry(&mut client, &mut server);
    while state.is_lost.load(Ordering::SeqCst) {
        thread::park();
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = server.shutdown(Shutdown::Both);
}

fn forward_requests(
    client: &mut TcpStream,
    server: &mut UnixStream,
    mut protocol: impl Protocol,
    commits: &AtomicBool,
    state: &State,
) -> io::Result<()> {
    loop {
        match protocol.read_client(client)? {
            _ if state.is_lost.load(Ordering::SeqCst) => {}
            Ok(message) => {
                let is_commit = protocol.is_commit(&message);
                if is_commit && state.loses_commit.load(Ordering::SeqCst) {
                    state.is_lost.store(true, Ordering::SeqCst);
                    continue;
                }
                commits.fetch_or(is_commit, Ordering::SeqCst);
                server.write_all(&message)?;
            }
            Err(refusal) => return client.write_all(&refusal),
        }
    }
}

fn forward_responses<P: Protocol>(
    client: &mut TcpStream,
    server: &mut UnixStream,
    commits: &AtomicBool,
    state: &State,
) -> io::Result<()> {
    loop {
        let message = P::read_server(server)?;
        if state.is_lost.load(Ordering::SeqCst) {
            continue;
        }
        if P::is_last(&message) {
            thread::sleep(Duration::from_micros(state.late.load(Ordering::SeqCst)));
        }
        let mut injected_errors = state.injected_errors.lock().expect("no panic here");
        let injected = injected_errors.front().copied().filter(|_| commits.load(Ordering::SeqCst));
        if P::is_last(&message) {
            commits.store(false, Ordering::SeqCst);
        }
        match injected {
            None => client.write_all(&message)?,
            Some(injected) if P::is_last(&message) => {
                injected_errors.pop_front();
                client.write_all(&P::encode_error(injected, &message))?;
                if injected.severity != "ERROR" {
                    return Ok(());
                }
            }
            Some(_) => {}
        }
    }
}

/// Reads `count` more bytes and appends them to `message`.
fn read_more(from: &mut impl io::Read, message: &mut Vec<u8>, count: usize) -> io::Result<()> {
    let before = message.len();
    message.resize(before + count, 0);
    from.read_exact(&mut message[before..])
}
