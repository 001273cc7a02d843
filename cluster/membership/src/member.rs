//! One host of a cluster.

use std::net::SocketAddr;

use config::Services;
use replicator_types::time::Timestamp;
use uuid::Uuid;

/// One process of a cluster, with whatever services it runs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Member {
    /// This life of the process: a new id at each start.
    pub id: Uuid,
    /// The name of the machine.
    pub host: String,
    /// Where the other members call it: `host:port` of its internal gRPC. It is one address for all services. A
    /// restarted process keeps it, and so gets the same keys again.
    pub address: String,
    /// Where it receives gossip.
    pub gossip: SocketAddr,
    /// What it runs.
    pub services: Services,
    /// When this life began.
    pub started: Timestamp,
    /// Whether it takes keys.
    pub presence: Presence,
}

impl Member {
    /// Whether it is there and answers, but gets no keys any more.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.presence != Presence::Whole
    }
}

/// Whether a member takes keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Presence {
    /// It does.
    Whole,
    /// It does not, for as long as an operator wants.
    Draining,
    /// It does not, because it is about to stop. Calls that others hold open for it have to end.
    Leaving,
}
