//! Everything that a cluster needs from the world, and the only place that uses the real world.
//!
//! A cluster gets time, randomness, tasks and channels from here, so it can also run in a simulated world. A simulator
//! gives it another clock and another network, and kills a host by dropping its tasks. So nothing else in this crate
//! reads a clock, draws random numbers, spawns a task or dials. The lints check that (`clippy.toml`).

#![allow(clippy::disallowed_methods, reason = "this is the place")]

use std::{
    future::Future,
    hash::{BuildHasher, RandomState},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use frontend::{Allowed, Entrance, Limits};
use membership::Socket;
use replicator::{time::Timestamp, workflow::transaction::limits};
use rustix::time::{ClockId, clock_gettime};
pub(crate) use system::dial::secured;
pub use system::dial::{Connector, LARGEST_HEADERS, endpoint};
use system::wall_clock;
use tracing::{Instrument, Span};

pub use crate::failover::quorum_member::SteadyClock;

/// Returns the present time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// What runs in the background.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs something in the background.
pub type Spawner = Arc<dyn Fn(Task) + Send + Sync>;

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
