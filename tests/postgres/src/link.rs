//! Somebody between a client and a server of PostgreSQL or MariaDB: a pooler that takes what it knows and no more, says after a
//! commit that something broke, or a way on which everything is lost from some moment on.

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

pub use self::{mariadb::DOUBTS as MARIADB_DOUBTS, postgres::DOUBTS as POSTGRES_DOUBTS};

/// A way to a server, at a port of its own.
#[derive(Debug)]
pub struct Link {
    port: u16,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The socket to which new connections lead.
    server: Mutex<PathBuf>,
    is_lost: AtomicBool,
    /// Whether it is to be so from the next commit on.
    loses_commit: AtomicBool,
    doubts: Mutex<VecDeque<Doubt>>,
    /// How much later each answer comes, in microseconds.
    late: AtomicU64,
}

/// What a client is told instead of the success of its commit.
#[derive(Clone, Copy, Debug)]
pub struct Doubt {
    /// How bad it is, in the words of PostgreSQL. After anything but an `ERROR` the connection is closed.
    pub severity: &'static str,
    /// The code, for MariaDB with its number in front: `1053 08S01`.
    pub code: &'static str,
    /// The text.
    pub text: &'static str,
}

/// One side of a protocol, for one connection.
trait Protocol: Send + 'static {
    /// Read one message of the client. An error that is to be told to it comes as bytes.
    fn read_client(&mut self, from: &mut TcpStream) -> io::Result<Result<Vec<u8>, Vec<u8>>>;

    /// Whether a message asks for a commit.
    fn is_commit(&mut self, message: &[u8]) -> bool;

    /// Read one message of a server.
    fn read_server(from: &mut UnixStream) -> io::Result<Vec<u8>>;

    /// Whether it is the last of an answer to a commit.
    fn is_last(message: &[u8]) -> bool;

    /// What a client is told instead of an answer with this end.
    fn doubt(doubt: Doubt, end: &[u8]) -> Vec<u8>;
}

impl Link {
    /// A way to a server of PostgreSQL by the folder of its socket.
    ///
    /// # Panics
    ///
    /// When there is no free port.
    #[must_use]
    pub fn to_postgres(folder: &Path) -> Self {
        Self::to(folder.join(".s.PGSQL.5432"), postgres::Client::default)
    }

    /// A way to a server of MariaDB by its socket.
    ///
    /// # Panics
    ///
    /// When there is no free port.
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
                // Refusing is what a way without a server does.
                let _ = pass(stream, &server, client(), &passes);
            }
        });
        Self { port, state }
    }

    /// New connections lead to the server whose socket is in this folder, as after a change of DNS.
    ///
    /// # Panics
    ///
    /// When a thread of the link has.
    pub fn lead_to(&self, folder: &Path) {
        let mut server = self.state.server.lock().expect("whole");
        *server = folder.join(server.file_name().expect("a socket"));
    }

    /// Its port on this machine.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// From now on each answer comes so much later.
    ///
    /// # Panics
    ///
    /// When that is longer than the age of the world.
    pub fn delay(&self, time: Duration) {
        self.state.late.store(time.as_micros().try_into().expect("a short time"), Ordering::SeqCst);
    }

    /// From now on everything is lost, either way, and nobody is told: connections stay.
    pub fn lose_everything(&self) {
        self.state.is_lost.store(true, Ordering::SeqCst);
    }

    /// The same from the next commit on, which is lost as well.
    pub fn lose_the_next_commit(&self) {
        self.state.loses_commit.store(true, Ordering::SeqCst);
    }

    /// Whether everything is lost.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.state.is_lost.load(Ordering::SeqCst)
    }

    /// Answer the next commit with this, after it went through.
    ///
    /// # Panics
    ///
    /// Never, unless a thread of it did.
    pub fn doubt(&self, doubt: Doubt) {
        self.state.doubts.lock().expect("no panic here").push_back(doubt);
    }

    /// How many doubts nobody was told yet.
    ///
    /// # Panics
    ///
    /// Never, unless a thread of it did.
    #[must_use]
    pub fn doubts(&self) -> usize {
        self.state.doubts.lock().expect("no panic here").len()
    }
}

fn pass<P: Protocol>(client: TcpStream, server: &Path, protocol: P, state: &Arc<State>) -> io::Result<()> {
    let server = UnixStream::connect(server)?;
    client.set_nodelay(true)?;
    let commits = Arc::new(AtomicBool::new(false));
    let ends = (client.try_clone()?, server.try_clone()?);
    let (noted, lost) = (Arc::clone(&commits), Arc::clone(state));
    thread::spawn(move || until_lost(ends, &lost, |client, server| ask(client, server, protocol, &noted, &lost)));
    let lost = Arc::clone(state);
    thread::spawn(move || {
        until_lost((client, server), &lost, |client, server| answer::<P>(client, server, &commits, &lost))
    });
    Ok(())
}

/// Carry messages one way until an end is gone; then both are, unless everything is lost: then nobody hears of it.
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

fn ask(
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

fn answer<P: Protocol>(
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
        let mut doubts = state.doubts.lock().expect("no panic here");
        let doubt = doubts.front().copied().filter(|_| commits.load(Ordering::SeqCst));
        if P::is_last(&message) {
            commits.store(false, Ordering::SeqCst);
        }
        match doubt {
            None => client.write_all(&message)?,
            Some(doubt) if P::is_last(&message) => {
                doubts.pop_front();
                client.write_all(&P::doubt(doubt, &message))?;
                if doubt.severity != "ERROR" {
                    return Ok(());
                }
            }
            Some(_) => {}
        }
    }
}

/// Read so many bytes behind those that are there.
fn read_more(from: &mut impl io::Read, message: &mut Vec<u8>, count: usize) -> io::Result<()> {
    let before = message.len();
    message.resize(before + count, 0);
    from.read_exact(&mut message[before..])
}
