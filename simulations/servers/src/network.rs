//! The simulated network: sites that dial each other, with latency and faults.
//!
//! A connection is two byte streams with the guarantees of TCP: in order, delayed, never duplicated. While a link is
//! cut its bytes wait, as if retransmitted, and arrive after it is repaired, unless an end closes the connection first.
//! Datagrams are lost instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use cluster::adapters::endpoint;
use http::Uri;
use hyper_util::rt::TokioIo;
use simulations::random::{Random, Range};
use tokio::time::{Instant, sleep_until};
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

use crate::{
    gate::Gate,
    host::Background,
    wire::{ArrivalFn, Stream, Wire},
};

/// A network endpoint.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Site {
    /// A host of a cluster.
    Host(usize, usize),
    /// Clients, workers and operators near a cluster.
    Callers(usize),
}

/// The network. Clones share state.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

/// Accepts incoming connections.
type Accept = Arc<dyn Fn(Stream) + Send + Sync>;

/// Receives datagrams.
pub(crate) type Inbox = Arc<dyn Fn(Bytes) + Send + Sync>;

struct State {
    random: Random,
    begin: Instant,
    /// The listeners at each address. With several hosts, each dial reaches one of them.
    listening: BTreeMap<(String, Site), Accept>,
    inboxes: BTreeMap<SocketAddr, (Site, Inbox)>,
    gates: BTreeMap<(Site, Site), Gate>,
    /// The latency from one site to another, without the jitter.
    latencies: BTreeMap<(Site, Site), Duration>,
    /// The sites that cannot dial another cluster, because they have started without a name server.
    without_addresses: BTreeSet<Site>,
    /// Connections that are not known to be closed.
    open: Vec<Connection>,
    trace: Trace,
}

struct Connection {
    from: Site,
    to: Site,
    there: Wire,
    back: Wire,
}

/// What went over the network.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Trace {
    /// A hash of every byte, with its time and route, in order.
    pub(crate) hash: u64,
    /// Bytes.
    pub(crate) bytes: u64,
    /// Connections that were opened.
    pub(crate) connections: u64,
}

impl Network {
    /// An empty network.
    pub(crate) fn new(random: Random) -> Self {
        let (listening, inboxes, gates, latencies, without_addresses, open) = Default::default();
        let (begin, trace) = (Instant::now(), Trace { hash: OFFSET, ..Trace::default() });
        Self(Arc::new(Mutex::new(State {
            random,
            begin,
            listening,
            inboxes,
            gates,
            latencies,
            without_addresses,
            open,
            trace,
        })))
    }

    /// The traffic so far.
    pub(crate) fn trace(&self) -> Trace {
        self.lock().trace
    }

    /// Listens at an address, alongside other sites that do.
    pub(crate) fn listen(&self, site: Site, address: &str, accept: Accept) {
        self.lock().listening.insert((address.to_owned(), site), accept);
    }

    /// Binds a datagram address, replacing any earlier receiver.
    pub(crate) fn bind_datagrams(&self, site: Site, address: SocketAddr, inbox: Inbox) {
        self.lock().inboxes.insert(address, (site, inbox));
    }

    /// Sends a datagram from a site. Returns its receiver and arrival time, unless it is lost.
    pub(crate) fn send(&self, from: Site, to: SocketAddr, datagram: &[u8]) -> Option<(Inbox, Instant)> {
        let mut state = self.lock();
        let (site, inbox) = state.inboxes.get(&to).cloned()?;
        let begin = state.begin;
        state.trace.record(begin.elapsed(), from, site, 0, datagram);
        let is_cut = state.gates.get(&(from, site)).is_some_and(Gate::is_closed);
        if is_cut || state.random.chance(LOST_DATAGRAMS) {
            return None;
        }
        let arrives = state.arrival(from, site);
        Some((inbox, arrives))
    }

    /// Removes a site's listeners and breaks its connections.
    pub(crate) fn remove_site(&self, site: Site) {
        let mut state = self.lock();
        let listeners: Vec<_> = state.listening.extract_if(.., |(_, at), _| *at == site).collect();
        let inboxes: Vec<_> = state.inboxes.extract_if(.., |_, (at, _)| *at == site).collect();
        let gone: Vec<Connection> = state.open.extract_if(.., |open| open.from == site || open.to == site).collect();
        // Unlock first: a dropped value may own an end of a connection, whose drop calls into the network.
        drop(state);
        drop((listeners, inboxes));
        gone.iter().for_each(Connection::cut);
    }

    /// Cuts the link from one site to another while it is closed.
    pub(crate) fn gate(&self, from: Site, to: Site) -> Gate {
        self.lock().gates.entry((from, to)).or_default().clone()
    }

    /// Decides anew whether a site lacks the addresses of other clusters. `lacks_them` gets the answer so far.
    pub(crate) fn set_lacks_addresses(&self, site: Site, lacks_them: impl FnOnce(bool) -> bool) {
        let sites = &mut self.lock().without_addresses;
        if lacks_them(sites.remove(&site)) {
            sites.insert(site);
        }
    }

    /// Sets the latency from one site to another.
    pub(crate) fn set_latency(&self, from: Site, to: Site, latency: Duration) {
        self.lock().latencies.insert((from, to), latency);
    }

    /// Resets the connections between two sites.
    pub(crate) fn reset(&self, one: Site, other: Site) {
        let is_between =
            |open: &Connection| (open.from, open.to) == (one, other) || (open.from, open.to) == (other, one);
        let gone: Vec<Connection> = self.lock().open.extract_if(.., |open| is_between(open)).collect();
        gone.iter().for_each(Connection::cut);
    }

    /// A channel to an address, as the servers dial their peers.
    pub(crate) fn channel(&self, from: Site, address: &str, background: Background) -> Channel {
        let endpoint = endpoint(address).or_else(|_| endpoint("nobody:1")).expect("an address");
        self.open_lazily(from, endpoint, background)
    }

    /// A channel that connects on its first use.
    pub(crate) fn open_lazily(&self, from: Site, endpoint: Endpoint, background: Background) -> Channel {
        let network = self.clone();
        let dial = service_fn(move |uri: Uri| network.clone().dial(from, &uri));
        endpoint.executor(background).connect_with_connector_lazy(dial)
    }

    /// A channel that is connected.
    pub(crate) async fn open(&self, from: Site, endpoint: Endpoint, background: Background) -> Result<Channel, Error> {
        let network = self.clone();
        let dial = service_fn(move |uri: Uri| network.clone().dial(from, &uri));
        endpoint.executor(background).connect_with_connector(dial).await
    }

    fn dial(self, from: Site, uri: &Uri) -> Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>> {
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        Box::pin(async move {
            let Some(to) = self.lock().any_at(&address) else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let is_other_cluster = matches!((from, to), (Site::Host(own, _), Site::Host(other, _)) if own != other);
            if is_other_cluster && self.lock().without_addresses.contains(&from) {
                return Err(io::ErrorKind::HostUnreachable.into());
            }
            let arrives = self.lock().arrival(from, to);
            sleep_until(arrives).await;
            self.gate(from, to).opened().await;
            self.gate(to, from).opened().await;
            // The listener may be gone by now.
            let Some(accept) = self.lock().listening.get(&(address, to)).cloned() else {
                return Err(io::ErrorKind::ConnectionRefused.into());
            };
            let (ours, theirs) = self.connect(from, to);
            accept(theirs);
            let arrives = self.lock().arrival(to, from);
            sleep_until(arrives).await;
            Ok(TokioIo::new(ours))
        })
    }

    fn connect(&self, from: Site, to: Site) -> (Stream, Stream) {
        let (there, back) = (Wire::default(), Wire::default());
        let number = {
            let mut state = self.lock();
            state.open.push(Connection { from, to, there: there.clone(), back: back.clone() });
            state.trace.connections += 1;
            state.trace.connections
        };
        let ours = Stream::new(back.clone(), there.clone(), self.gate(to, from), self.arrival_fn(from, to, number));
        (ours, Stream::new(there, back, self.gate(from, to), self.arrival_fn(to, from, number)))
    }

    fn arrival_fn(&self, from: Site, to: Site, connection: u64) -> ArrivalFn {
        let network = self.clone();
        Arc::new(move |bytes| {
            let mut state = network.lock();
            let begin = state.begin;
            state.trace.record(begin.elapsed(), from, to, connection, bytes);
            state.arrival(from, to)
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Picks one of the sites that listen at an address.
    fn any_at(&mut self, address: &str) -> Option<Site> {
        let here = self.listening.keys().filter(|(at, _)| at == address).map(|(_, site)| *site);
        let here: Vec<Site> = here.collect();
        match here[..] {
            [] => None,
            [one] => Some(one),
            _ => Some(*self.random.pick(&here)),
        }
    }

    /// The arrival time of bytes that are sent now.
    fn arrival(&mut self, from: Site, to: Site) -> Instant {
        Instant::now() + self.random.duration(JITTER) + self.latencies.get(&(from, to)).copied().unwrap_or_default()
    }
}

impl Connection {
    fn cut(&self) {
        self.there.cut();
        self.back.cut();
    }
}

impl Trace {
    fn record(&mut self, at: Duration, from: Site, to: Site, connection: u64, bytes: &[u8]) {
        self.bytes += bytes.len() as u64;
        let site = |site| match site {
            Site::Host(cluster, number) => cluster as u64 | (number as u64) << 16,
            Site::Callers(number) => number as u64 | 1 << 32,
        };
        let at = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
        for number in [at, site(from), site(to), connection, bytes.len() as u64] {
            self.add(&number.to_le_bytes());
        }
        self.add(bytes);
    }

    /// FNV-1a.
    fn add(&mut self, bytes: &[u8]) {
        self.hash = bytes.iter().fold(self.hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME));
    }
}

/// Added to the latency of every message.
const JITTER: Range = Range::millis(0, 2);

/// Datagrams lost per million.
const LOST_DATAGRAMS: u32 = 10_000;

const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;
