//! Everything that a cluster needs from its environment, and the only place that uses the real environment.
//!
//! A cluster gets time, randomness, tasks and channels from here, so it can also run in a simulated world. Nothing else in
//! the server dials. The package `environment` has the types of the clocks and of the spawner, which every layer needs.

#![allow(clippy::disallowed_methods, reason = "this module wraps the real environment")]

mod memory;
pub mod process;
pub mod web;

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use authorization::ApiKeys;
use environment::{Clock, MonotonicClock, Spawner};
use frontend::{AccessControl, AllowedDestinations, Limits};
use membership::Socket;
use os::wall_clock;
use replicator::{time::Timestamp, workflow::transaction::limits};
use rustix::time::{ClockId, clock_gettime};
use store::release::Release;
use tracing::{Instrument, Span};

pub use os::dial::{
    CONNECTION_WINDOW_BYTES, Connector, MAX_HEADER_BYTES, STREAM_WINDOW_BYTES, endpoint, tls_connector,
};

pub use crate::web::{HttpClient, HttpError};

/// Ends the process without a shutdown, and starts it again.
pub type Restart = Arc<dyn Fn() + Send + Sync>;

/// The dependencies that are injected when a cluster starts.
#[derive(Clone)]
pub struct Ports {
    /// The wall clock.
    pub now: Clock,
    /// A monotonic clock that keeps running while the machine is suspended.
    pub monotonic: MonotonicClock,
    /// The random seed. It must differ for every process incarnation of a cluster.
    pub seed: u64,
    /// Spawns the cluster's tasks.
    pub spawn: Spawner,
    /// Connects to peers.
    pub connect: Connector,
    /// Connects to the other processes of the cluster.
    pub connect_internal: Connector,
    /// The current rate limits and other dynamic settings.
    pub limits: Limits,
    /// The initial limits for runs.
    pub run_limits: limits::Limits,
    /// The currently allowed destinations of callbacks and Nexus requests.
    pub allowed: AllowedDestinations,
    /// Whether the dynamic configuration protects a namespace from deletion, by its name.
    pub is_protected: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// The dynamic settings that should be the same in all clusters, by key.
    pub settings: Arc<dyn Fn() -> BTreeMap<String, String> + Send + Sync>,
    /// When each certificate that the process presents expires, by its configuration key.
    pub certificates: Arc<dyn Fn() -> BTreeMap<String, Timestamp> + Send + Sync>,
    /// The host name that operators know this machine by.
    pub host: String,
    /// The bytes of memory that the cluster's budgets are derived from.
    pub memory: usize,
    /// Access control for the public port.
    pub access_control: AccessControl,
    /// The current API keys for Temporal clusters.
    pub api_keys: ApiKeys,
    /// The socket for gossip with the other processes of the cluster; `None` if there are none.
    pub gossip: Option<Arc<dyn Socket>>,
    /// Sends the requests of runs to Nexus handlers and callback receivers.
    pub http: Arc<dyn HttpClient>,
    /// Restarts the process.
    pub restart: Restart,
    /// The release that the process runs.
    pub release: &'static Release,
}

impl Ports {
    /// The real environment. The cluster's tasks log within `span`.
    #[must_use]
    pub fn real(span: Span) -> Self {
        Self {
            now: Arc::new(wall_clock),
            monotonic: Arc::new(monotonic_clock),
            seed: RandomState::new().hash_one(wall_clock().0),
            spawn: Arc::new(move |task| drop(tokio::spawn(task.instrument(span.clone())))),
            connect: tls_connector(|_| None),
            connect_internal: tls_connector(|_| None),
            limits: Arc::new(|_, _| None),
            run_limits: limits::Limits::default(),
            allowed: Arc::new(Arc::default),
            is_protected: Arc::new(|_| false),
            settings: Arc::new(BTreeMap::new),
            certificates: Arc::new(BTreeMap::new),
            host: host(),
            memory: memory::available(memory::of_machine(), &|path| std::fs::read_to_string(path).ok()),
            access_control: AccessControl::default(),
            api_keys: ApiKeys::default(),
            gossip: None,
            http: Arc::new(web::Client::default()),
            restart: Arc::new(|| crate::process::restart(None)),
            release: Release::current(),
        }
    }
}

/// The operating system's host name.
fn host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    if name.is_empty() { "localhost".to_owned() } else { name.to_owned() }
}

/// The time since boot, as far as the operating system counts it.
fn monotonic_clock() -> Duration {
    #[cfg(target_os = "linux")]
    let clock = ClockId::Boottime;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::Monotonic;
    let time = clock_gettime(clock);
    // The nanoseconds are below one billion, and neither field is negative.
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}
