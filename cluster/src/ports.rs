//! Everything that a cluster needs from the world, and the only place that uses the real world.
//!
//! A cluster gets time, randomness, tasks and channels from here, so it can also run in a simulated world. A simulator
//! gives it another clock and another network, and kills a host by dropping its tasks. So nothing else in this crate
//! reads a clock, draws random numbers, spawns a task or dials. The lints check that (`clippy.toml`).

#![allow(clippy::disallowed_methods, reason = "this is the place")]

use std::{
    future::Future,
    hash::{BuildHasher, RandomState},
    io,
    pin::Pin,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use frontend::{Allowed, Entrance, Limits};
use hyper_util::rt::TokioIo;
use membership::Socket;
use replicator::{time::Timestamp, workflow::limits};
use rustix::time::{ClockId, clock_gettime};
use tls::{Client, Quiet, TlsStream, reason};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::{Service, service_fn};
use tracing::{Instrument, Span, warn};

pub use crate::quorum_member::SteadyClock;

/// Returns the present time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// What runs in the background.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs something in the background.
pub type Spawner = Arc<dyn Fn(Task) + Send + Sync>;

/// Opens a channel to `host:port`. It connects when it is used, and again when it must.
pub type Connector = Arc<dyn Fn(&str) -> Channel + Send + Sync>;

/// What comes in at the start of a cluster.
#[derive(Clone)]
pub struct Ports {
    /// The clock.
    pub now: Clock,
    /// A clock that nobody sets and that goes on while the machine sleeps.
    pub steady: SteadyClock,
    /// Where chance begins; no two lives of a cluster may have the same.
    pub seed: u64,
    /// Runs its tasks.
    pub spawn: Spawner,
    /// Reaches its peers.
    pub connect: Connector,
    /// Reaches the other processes of the cluster.
    pub inside: Connector,
    /// How many calls are answered, now.
    pub limits: Limits,
    /// How large runs may grow, at first.
    pub run_limits: limits::Limits,
    /// Where callbacks and the requests of Nexus operations may go, now.
    pub allowed: Allowed,
    /// What operators call this machine.
    pub host: String,
    /// What stands before the public port.
    pub entrance: Entrance,
    /// Carries gossip with the other processes of the cluster; `None`: there are none.
    pub gossip: Option<Arc<dyn Socket>>,
}

impl Ports {
    /// The real world. What the cluster's tasks log is marked with `span`.
    #[must_use]
    pub fn real(span: Span) -> Self {
        Self {
            now: Arc::new(wall_clock),
            steady: Arc::new(steady_clock),
            seed: RandomState::new().hash_one(wall_clock().0),
            spawn: Arc::new(move |task| drop(tokio::spawn(task.instrument(span.clone())))),
            connect: secured(|_| None),
            inside: secured(|_| None),
            limits: Arc::new(|_, _| None),
            run_limits: limits::Limits::default(),
            allowed: Arc::new(Arc::default),
            host: host(),
            entrance: Entrance::default(),
            gossip: None,
        }
    }
}

/// The name of this machine, as its system has it.
fn host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "localhost".to_owned() } else { name.to_owned() }
}

/// Time since the machine was started, as far as its system counts that.
fn steady_clock() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    // Below a thousand million, both are positive.
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// The time.
pub(crate) fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::ZERO + since
}

/// Dials with TLS wherever `caller` returns a client.
pub(crate) fn secured(caller: impl Fn(&str) -> Option<Client> + Send + Sync + 'static) -> Connector {
    let quiet = Arc::new(Quiet::default());
    Arc::new(move |address| match (endpoint(address), caller(address)) {
        (Ok(endpoint), None) => endpoint.connect_lazy(),
        (Ok(endpoint), Some(client)) => {
            let way = Way { client, address: address.to_owned(), quiet: Some(quiet.clone()) };
            way.origin(endpoint).connect_with_connector_lazy(way.dial())
        }
        // Addresses are checked earlier. If one is wrong anyway, it leads to a host that does not exist.
        (Err(_), _) => Endpoint::from_static("http://invalid.invalid:1").connect_lazy(),
    })
}

/// A way by TLS.
#[derive(Clone)]
struct Way {
    client: Client,
    /// The address that is dialled.
    address: String,
    /// Logs failures; `None`: the caller learns of them anyway.
    quiet: Option<Arc<Quiet>>,
}

impl Way {
    /// Let calls name `https` as their scheme.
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
        let way = self.clone();
        service_fn(move |uri: Uri| {
            let way = way.clone();
            async move { way.connect(&uri).await.map(TokioIo::new) }
        })
    }

    async fn connect(&self, uri: &Uri) -> io::Result<TlsStream<TcpStream>> {
        let host = uri.host().unwrap_or_default();
        let stream = TcpStream::connect((host.trim_matches(['[', ']']), uri.port_u16().unwrap_or(443))).await?;
        stream.set_nodelay(true)?;
        self.client.connect(host, stream).await.map_err(|error| {
            let reason = reason(&error);
            if let Some(withheld) = self.quiet.as_ref().and_then(|quiet| quiet.may_say(reason.as_str())) {
                warn!(address = self.address, %reason, withheld, "no connection: the other side is refused, or refuses");
            }
            io::Error::other(reason.to_string())
        })
    }
}

/// How `host:port` is dialled.
///
/// # Errors
///
/// When it is no address.
pub fn endpoint(address: &str) -> Result<Endpoint, Error> {
    let parts = Uri::builder().scheme("http").authority(address).path_and_query("/").build();
    // An invalid port would be ignored, and port 80 dialled instead.
    let uri = parts.ok().filter(|uri| uri.port_u16().is_some_and(|port| port != 0));
    let endpoint = Endpoint::from_shared(uri.map(|uri| uri.to_string()).unwrap_or_default())?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_max_header_list_size(LARGEST_HEADERS)
        .keep_alive_while_idle(true)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE))
}

/// Connect at once, for callers that need to know whether the server answers.
pub(crate) async fn connect_now(endpoint: Endpoint, address: &str, by: Option<Client>) -> Result<Channel, Error> {
    match by {
        None => endpoint.connect().await,
        Some(client) => {
            let way = Way { client, address: address.to_owned(), quiet: None };
            way.origin(endpoint).connect_with_connector(way.dial()).await
        }
    }
}

/// Bytes of the headers of one call or answer, as HTTP/2 counts them. Credentials and traces can be long; a message may be four
/// times as large, so headers are not what fills a host's memory.
pub const LARGEST_HEADERS: u32 = 1 << 20;

/// A peer that does not answer within this is down for now.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// If a peer disappears, that is noticed after twice this time. Temporal's frontends refuse pings that come more often
/// than every ten seconds.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
