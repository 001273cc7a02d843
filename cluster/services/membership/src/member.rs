//! One host of a cluster.

use std::net::SocketAddr;

use config::Services;
use replicator_types::time::Timestamp;
use uuid::Uuid;

/// One process of a cluster, with whatever services it runs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Member {
    /// Identifies the process incarnation: a new id at each start.
    pub id: Uuid,
    /// The name of the machine.
    pub host: String,
    /// The `host:port` of the member's internal gRPC endpoint, shared by all its services. A restarted process keeps
    /// the address, and so owns the same keys again.
    pub address: String,
    /// The address at which the member receives gossip.
    pub gossip: SocketAddr,
    /// The services that the member runs.
    pub services: Services,
    /// When this process incarnation started, or just after its predecessor did, if that is later.
    pub started: Timestamp,
    /// Whether the member is assigned keys.
    pub presence: Presence,
    /// The release that the member runs.
    pub release: MemberRelease,
}

/// What a member says of its release. A member that says nothing has format 0, and is refused.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct MemberRelease {
    /// The release number.
    pub version: Box<str>,
    /// The newest data format that the release supports.
    pub format: u32,
}

impl Member {
    /// Whether the member still serves calls but is no longer assigned keys.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.presence != Presence::Active
    }
}

/// Whether a member is assigned keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Presence {
    /// The member is assigned keys.
    Active,
    /// The member is assigned no keys, for as long as an operator wants.
    Draining,
    /// The member is assigned no keys, because it is about to stop. Calls that other hosts hold open for it must end.
    Leaving,
}
